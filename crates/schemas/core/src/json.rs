//! Reads and writes JSON objects member by member.
//!
//! Compaction compares the bytes of keys, so the order of members matters. serde_json's value sorts them.

use std::{
    collections::BTreeMap,
    fmt::{Display, Write as _},
};

use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

/// Returns a string with quotes and escapes.
pub(crate) fn quoted(text: &str) -> String {
    serde_json::to_string(text).expect("each string has a form in JSON")
}

/// Returns the array of items that are JSON already.
pub(crate) fn array(items: impl IntoIterator<Item = String>) -> String {
    format!("[{}]", items.into_iter().collect::<Vec<_>>().join(","))
}

/// An object that is being written. Its names need no escapes.
pub(crate) struct Object(String);

impl Object {
    pub(crate) fn new() -> Self {
        Self(String::new())
    }

    /// Adds members that are JSON already, with commas between them.
    pub(crate) fn members(mut self, members: &dyn Display) -> Self {
        self.0.push(if self.0.is_empty() { '{' } else { ',' });
        write!(self.0, "{members}").expect("a string takes all");
        self
    }

    /// Adds a number, a boolean, or a value that is JSON already.
    pub(crate) fn raw(self, name: &str, value: &dyn Display) -> Self {
        self.members(&format_args!("\"{name}\":{value}"))
    }

    /// Adds a value that is JSON already, if there is one.
    pub(crate) fn optional(self, name: &str, value: Option<&str>) -> Self {
        match value {
            Some(value) => self.raw(name, &value),
            None => self,
        }
    }

    pub(crate) fn text(self, name: &str, value: &str) -> Self {
        self.raw(name, &quoted(value))
    }

    pub(crate) fn end(self) -> String {
        if self.0.is_empty() { "{}".into() } else { self.0 + "}" }
    }
}

/// The members of an object, which are parsed only on demand. A null counts as absent.
pub(crate) struct Members<'a>(BTreeMap<String, &'a RawValue>);

impl<'a> Members<'a> {
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(bytes).map(Self)
    }

    /// Removes a member, and returns its JSON.
    pub(crate) fn take_raw(&mut self, name: &str) -> Option<&'a str> {
        self.0.remove(name).map(RawValue::get).filter(|json| *json != "null")
    }

    /// Removes a member, and returns its value. The error is a sentence that names the member.
    pub(crate) fn take<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>, String> {
        let value = self.take_raw(name).map(serde_json::from_str).transpose();
        value.map_err(|error| {
            format!("The field '{name}' is not valid: {error:.200}.", error = error.to_string())
        })
    }

    /// Returns the remaining members in the form of [`Object::members`], if there are any.
    pub(crate) fn rest(self) -> Option<Box<str>> {
        let members: Vec<_> =
            self.0.iter().map(|(name, value)| format!("{}:{value}", quoted(name))).collect();
        (!members.is_empty()).then(|| members.join(",").into())
    }
}
