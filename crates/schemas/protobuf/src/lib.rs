//! Protobuf support for the schema registry: parses, prints and compares schemas, and validates and converts
//! payloads.
//!
//! A schema arrives either as `.proto` text or as a base64-encoded descriptor, and both are parsed into a
//! `descriptor::File`. The linker then builds tables of the file's types, which all operations on payloads
//! use.

mod built_in;
mod check;
mod compare;
mod descriptor;
mod json;
mod link;
mod literal;
mod names;
mod options;
mod pool;
mod print;
mod serialize;
#[cfg(test)]
mod tests;
mod text;
mod types;
mod wire;

use std::sync::OnceLock;

use ottla_schema_format::{Comparison, Form, Invalid, Policy, Schema, SchemaReference};

use crate::{descriptor::File, link::Linker, pool::Pool, types::TypeTable};

/// Returns early from the current function with an [`Invalid`] that has the formatted message.
macro_rules! refuse {
    ($($text:tt)*) => { return Err(ottla_schema_format::Invalid(format!($($text)*)).into()) };
}
pub(crate) use refuse;

/// Size in bytes above which the stored text is parsed a second time, because printing may have made it
/// exceed a limit.
const LARGE_BYTES: usize = 64 << 10;

/// A schema in proto2 or proto3, with all files that it imports.
#[derive(Debug)]
pub struct Protobuf {
    stored: String,
    normalized: String,
    serialized: String,
    types: TypeTable,
    /// Built lazily, because only the conversion to and from JSON needs it, and most schemas are never used
    /// for that.
    pool: OnceLock<Result<Pool, Invalid>>,
}

impl Protobuf {
    /// Returns the message type that a record's message indexes select, after validating the payload against
    /// it.
    fn checked(&self, indexes: &[usize], payload: &[u8]) -> Result<usize, Invalid> {
        let message = self.message(indexes)?;
        let Err(error) = check::message(&self.types, message, payload) else { return Ok(message) };
        let other = self.types.without_map_entries(indexes).filter(|&other| other != message);
        other.filter(|&other| check::message(&self.types, other, payload).is_ok()).ok_or(error)
    }

    /// Returns the message type that a record's message indexes select.
    ///
    /// Clients disagree about the indexes. The Python client counts the implicit entry message of each map
    /// field, as a descriptor does, whereas clients that count the messages in the schema text do not. A
    /// record does not say which convention its producer used, so both are tried.
    fn message(&self, indexes: &[usize]) -> Result<usize, Invalid> {
        match self.types.with_map_entries(indexes).or_else(|| self.types.without_map_entries(indexes)) {
            Some(message) => Ok(message),
            None => {
                refuse!("The schema has no message at the indexes {:?}.", &indexes[..indexes.len().min(32)])
            }
        }
    }

    fn pool(&self) -> Result<&Pool, Invalid> {
        self.pool.get_or_init(|| Pool::new(&self.types)).as_ref().map_err(Invalid::clone)
    }
}

impl Schema for Protobuf {
    fn parse(text: &str, references: &[SchemaReference<'_>]) -> Result<Self, Invalid> {
        if text.trim().is_empty() {
            refuse!("The schema is empty.");
        }
        let mut linker = Linker::new(references);
        let mut file = linker.add_schema(text)?;
        let mut stored = print::text(&linker, &file, Form::Stored)?;
        // The stored text must be parseable later. A descriptor can violate rules that only the text parser
        // checks, so its printed text is parsed once here.
        if File::is_base64(text) || stored.len() > LARGE_BYTES {
            linker = Linker::new(references);
            file = linker.add_schema(&stored).map_err(|Invalid(error)| {
                Invalid(format!("The schema has no valid form as stored text. {error}"))
            })?;
            stored = print::text(&linker, &file, Form::Stored)?;
        }
        let normalized = print::text(&linker, &file, Form::Normalized)?;
        let serialized = serialize::base64(&linker, file)?;
        Ok(Self { stored, normalized, serialized, types: linker.types, pool: OnceLock::new() })
    }

    fn print(&self, form: Form) -> String {
        match form {
            Form::Stored | Form::Resolved => self.stored.clone(),
            Form::Normalized => self.normalized.clone(),
            Form::Serialized => self.serialized.clone(),
        }
    }

    fn can_read(&self, writer: &Self, _: Policy) -> Comparison {
        compare::schemas(&self.types, &writer.types)
    }

    fn record_name(&self, message: &[usize]) -> Option<String> {
        Some(self.types.messages[self.message(message).ok()?].name.clone())
    }

    fn check(&self, message: &[usize], payload: &[u8]) -> Result<(), Invalid> {
        self.checked(message, payload).map(drop)
    }

    fn decode(&self, message: &[usize], payload: &[u8], max_bytes: usize) -> Result<String, Invalid> {
        let message = self.checked(message, payload)?;
        json::decode(&self.types, self.pool()?, message, payload, max_bytes)
    }

    fn encode(&self, message: &[usize], json: &str) -> Result<Vec<u8>, Invalid> {
        let message = self.message(message)?;
        let payload = json::encode(&self.types, self.pool()?, message, json)?;
        // prost-reflect does not check that required fields are present.
        check::message(&self.types, message, &payload)?;
        Ok(payload)
    }
}
