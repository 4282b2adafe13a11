//! JSON that keeps the order of its keys and the digits of its numbers.
//!
//! A schema's GUID is a hash of its printed text, so printing must change neither. serde_json does the
//! parsing. Its own value sorts keys and rounds numbers. Its features against that would affect all crates.

use std::{collections::HashMap, fmt};

use serde::de::IgnoredAny;

use crate::{Invalid, limits::MAX_DEPTH};

const WHITE_SPACE: [char; 4] = [' ', '\t', '\n', '\r'];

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
        serde_json::from_str::<IgnoredAny>(text).map_err(no_json)?;
        Self::of_valid(text.trim_matches(WHITE_SPACE), MAX_DEPTH)
    }

    /// Each level reads its text once more, because only the text shows the digits of a number.
    fn of_valid(text: &str, depth_left: usize) -> Result<Self, Invalid> {
        let inner = |text| Self::of_valid(text, depth_left - 1);
        Ok(match text.bytes().next() {
            Some(b'[' | b'{') if depth_left == 0 => {
                return Err(Invalid(format!("The JSON is nested deeper than {MAX_DEPTH} levels.")));
            }
            Some(b'[') => {
                let items = parts(text, ['[', ']'], &[',']).expect("the text is a valid array");
                Self::Array(items.into_iter().map(inner).collect::<Result<_, _>>()?)
            }
            Some(b'{') => {
                let members = without_repetitions(members(text).map_err(no_json)?);
                let members = members.into_iter().map(|(key, text)| Ok((key, inner(text)?)));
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

/// Returns the keys of an object in their order, each with the unchanged text of its value.
///
/// # Errors
/// The text is no JSON, or no object.
pub fn members(text: &str) -> Result<Vec<(String, &str)>, serde_json::Error> {
    let Some(parts) = parts(text, ['{', '}'], &[':', ',']) else {
        // Only the whole text gives an error with the right line and column.
        let error = serde_json::from_str::<HashMap<String, IgnoredAny>>(text).err();
        return Err(error.unwrap_or_else(|| serde::de::Error::custom("expected an object")));
    };
    parts.chunks_exact(2).map(|pair| Ok((serde_json::from_str(pair[0])?, pair[1]))).collect()
}

/// Returns the values between two brackets. `separators` has the signs after the values of one item.
///
/// serde_json's `RawValue` would do this. But its feature lets any JSON nest beyond the parser's limit.
fn parts<'a>(text: &'a str, [open, close]: [char; 2], separators: &[char]) -> Option<Vec<&'a str>> {
    let inner = text.trim_matches(WHITE_SPACE).strip_prefix(open)?.strip_suffix(close)?;
    let mut rest = inner.trim_matches(WHITE_SPACE);
    let mut parts = Vec::new();
    while !rest.is_empty() {
        if let Some(last) = parts.len().checked_sub(1) {
            rest = rest.strip_prefix(separators[last % separators.len()])?.trim_start_matches(WHITE_SPACE);
        }
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let (value, after) = rest.split_at_checked(values.byte_offset())?;
        parts.push(value);
        rest = after.trim_start_matches(WHITE_SPACE);
    }
    parts.len().is_multiple_of(separators.len()).then_some(parts)
}

fn without_repetitions(all: Vec<(String, &str)>) -> Vec<(String, &str)> {
    let mut members: Vec<(String, &str)> = Vec::new();
    let mut places = HashMap::new();
    for (key, value) in all {
        let place = *places.entry(key.clone()).or_insert(members.len());
        match members.get_mut(place) {
            Some(earlier) => earlier.1 = value,
            None => members.push((key, value)),
        }
    }
    members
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

    /// Any crate could switch the feature `raw_value` on. Each string with this key would get a new limit.
    #[test]
    fn keeps_a_string_when_it_has_the_key_of_raw_values() {
        let text = r#"{"$serde_json::private::RawValue":"[]"}"#;
        assert!(serde_json::from_str::<serde_json::Value>(text).unwrap().is_object());
    }

    proptest! {
        #[test]
        fn splits_an_object_only_when_the_library_reads_it(
            inner in r#"( ?("a"|"ö}"|1) ?[:,]? ?(-1.5e3|1|"x,"|true|\[1, \{\}\]|\{"b":2\}|\[|\})? ?,?){0,3}"#,
        ) {
            let text = format!(" {{{inner}}}");
            let value = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
            let read = |all: Vec<(String, &str)>| all.into_iter().map(|it| (it.0, value(it.1))).collect();
            prop_assert_eq!(members(&text).ok().map(read), serde_json::from_str::<serde_json::Map<_, _>>(&text).ok());
            let array = format!("[{inner}]");
            let printed = Json::parse(&array).ok().map(|json| json.to_string());
            prop_assert_eq!(printed.as_deref().map(value), serde_json::from_str(&array).ok());
        }

        #[test]
        fn prints_the_same_string_when_it_has_escapes(text in "[\\x00-\\x7fö😀]*") {
            let printed = Json::String(text.clone()).to_string();
            prop_assert_eq!(serde_json::from_str::<String>(&printed).unwrap(), text);
        }
    }
}
