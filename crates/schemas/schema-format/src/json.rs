//! JSON that keeps the order of its keys and the digits of its numbers.
//!
//! A schema's GUID is a hash of its printed text, so printing must change neither. serde_json does the
//! parsing. Its own value sorts keys and rounds numbers. Its features against that would affect all crates.

use std::{collections::HashMap, fmt};

use serde::{
    Deserializer as _,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::{Invalid, limits::MAX_DEPTH};

/// A value. `Display` prints it without white space.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Json {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number as it was written.
    Number(String),
    /// A string without its escapes.
    String(String),
    /// The items of an array.
    Array(Vec<Self>),
    /// The members of an object in their order. Each key occurs once.
    Object(Vec<(String, Self)>),
}

impl Json {
    /// Parses a text. A repeated key keeps its first place and its last value, as in Java.
    ///
    /// # Errors
    /// The text is no JSON, or is nested deeper than [`MAX_DEPTH`].
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        Self::of_raw(serde_json::from_str(text).map_err(no_json)?, MAX_DEPTH)
    }

    /// Each level reads its text once more, because only a raw value shows the digits of a number.
    fn of_raw(raw: &RawValue, depth_left: usize) -> Result<Self, Invalid> {
        let text = raw.get();
        let inner = |raw| Self::of_raw(raw, depth_left - 1);
        Ok(match text.bytes().next() {
            Some(b'[' | b'{') if depth_left == 0 => {
                return Err(Invalid(format!("The JSON is nested deeper than {MAX_DEPTH} levels.")));
            }
            Some(b'[') => {
                let items: Vec<&RawValue> = serde_json::from_str(text).map_err(no_json)?;
                Self::Array(items.into_iter().map(inner).collect::<Result<_, _>>()?)
            }
            Some(b'{') => {
                let members =
                    serde_json::Deserializer::from_str(text).deserialize_map(Members).map_err(no_json)?;
                let members = members.into_iter().map(|(key, raw)| Ok((key, inner(raw)?)));
                Self::Object(members.collect::<Result<_, _>>()?)
            }
            Some(b'"') => Self::String(serde_json::from_str(text).map_err(no_json)?),
            Some(b'n') => Self::Null,
            Some(b't') => Self::Bool(true),
            Some(b'f') => Self::Bool(false),
            _ => Self::Number(text.to_owned()),
        })
    }

    /// Returns the member with this key, if this is an object. It looks at each member.
    pub fn get(&self, key: &str) -> Option<&Self> {
        let Self::Object(members) = self else { return None };
        members.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// Returns the text, if this is a string.
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }
}

fn no_json(error: serde_json::Error) -> Invalid {
    Invalid(format!("The text is no valid JSON: {error}."))
}

struct Members;

impl<'a> Visitor<'a> for Members {
    type Value = Vec<(String, &'a RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> Result<Self::Value, M::Error> {
        let mut members: Self::Value = Vec::new();
        let mut places = HashMap::new();
        while let Some((key, value)) = map.next_entry::<String, &RawValue>()? {
            let place = *places.entry(key.clone()).or_insert(members.len());
            match members.get_mut(place) {
                Some(earlier) => earlier.1 = value,
                None => members.push((key, value)),
            }
        }
        Ok(members)
    }
}

/// Writes a string with quotes and escapes. Hexadecimal digits are capitals, as in Java's output.
pub fn write_string(out: &mut dyn fmt::Write, text: &str) -> fmt::Result {
    out.write_char('"')?;
    let mut rest = text;
    while let Some(at) = rest.bytes().position(|byte| byte < b' ' || byte == b'"' || byte == b'\\') {
        out.write_str(&rest[..at])?;
        match rest.as_bytes()[at] {
            b'"' => out.write_str("\\\"")?,
            b'\\' => out.write_str("\\\\")?,
            b'\n' => out.write_str("\\n")?,
            b'\r' => out.write_str("\\r")?,
            b'\t' => out.write_str("\\t")?,
            0x08 => out.write_str("\\b")?,
            0x0C => out.write_str("\\f")?,
            other => write!(out, "\\u{other:04X}")?,
        }
        rest = &rest[at + 1..];
    }
    out.write_str(rest)?;
    out.write_char('"')
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |index| if index == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(digits) => f.write_str(digits),
            Self::String(text) => write_string(f, text),
            Self::Array(items) => {
                f.write_str("[")?;
                for (index, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", comma(index))?;
                }
                f.write_str("]")
            }
            Self::Object(members) => {
                f.write_str("{")?;
                for (index, (key, value)) in members.iter().enumerate() {
                    f.write_str(comma(index))?;
                    write_string(f, key)?;
                    write!(f, ":{value}")?;
                }
                f.write_str("}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn keeps_order_and_digits_when_it_prints() {
        let text =
            " { \"b\" : [ 1.50 , 1e400 , null ] , \"a\" : true , \"c\" : 1, \"c\": \"\\u001f\\u00f6\" } ";
        let printed = Json::parse(text).unwrap().to_string();
        assert_eq!(printed, r#"{"b":[1.50,1e400,null],"a":true,"c":"\u001Fö"}"#);
    }

    #[test]
    fn refuses_text_when_it_is_broken_or_too_deep() {
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        assert!(Json::parse(&nested(MAX_DEPTH)).is_ok());
        for text in ["", "{", "1 2", "[01]", r#"["\ud800"]"#, &nested(MAX_DEPTH + 1), &nested(100_000)] {
            assert!(Json::parse(text).is_err(), "{text:.20}");
        }
    }

    proptest! {
        #[test]
        fn prints_the_same_string_when_it_has_escapes(text in "[\\x00-\\x7fö😀]*") {
            let printed = Json::String(text.clone()).to_string();
            prop_assert_eq!(serde_json::from_str::<String>(&printed).unwrap(), text);
        }
    }
}
