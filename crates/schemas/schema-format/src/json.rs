//! A JSON value that preserves the order of its keys and the digits of its numbers.
//!
//! A schema's GUID is a hash of its printed text, so printing must change neither. serde_json's `Value` sorts
//! keys and rounds numbers, and the Cargo features that prevent this would affect all crates. This module
//! therefore lets serde_json validate the text, but builds its own value.

use std::{collections::HashMap, fmt};

use serde::de::IgnoredAny;

use crate::{Invalid, limits::MAX_DEPTH, tokens::tokens};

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
    /// Parses a text. A repeated key keeps its first position and its last value, as in Java.
    ///
    /// # Errors
    /// The text is not valid JSON, or is nested deeper than [`MAX_DEPTH`].
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        serde_json::from_str::<IgnoredAny>(text).map_err(no_json)?;
        let is_separator = |token: &str| matches!(token.trim_ascii(), "" | "," | ":");
        let mut rest = tokens(text).map(|(_, token)| token).filter(|token| !is_separator(token));
        Self::take(rest.next().unwrap_or_default(), &mut rest, MAX_DEPTH)
    }

    /// Parses the value that begins with the token `first`, in a text that is known to be valid.
    fn take(first: &str, rest: &mut dyn Iterator<Item = &str>, depth_left: usize) -> Result<Self, Invalid> {
        let string = |token: &str| serde_json::from_str(token).map_err(no_json);
        Ok(match first {
            "[" | "{" if depth_left == 0 => {
                return Err(Invalid(format!("The JSON is nested deeper than {MAX_DEPTH} levels.")));
            }
            "[" => {
                let mut items = Vec::new();
                while let Some(first) = rest.next().filter(|token| *token != "]") {
                    items.push(Self::take(first, rest, depth_left - 1)?);
                }
                // With their spare capacity, nested arrays would take 64 times the size of their text.
                items.shrink_to_fit();
                Self::Array(items)
            }
            "{" => {
                let mut members = Vec::new();
                while let Some(key) = rest.next().filter(|token| *token != "}")
                    && let Some(first) = rest.next()
                {
                    members.push((string(key)?, Self::take(first, rest, depth_left - 1)?));
                }
                Self::Object(without_repetitions(members))
            }
            "null" => Self::Null,
            "true" | "false" => Self::Bool(first == "true"),
            _ if first.starts_with('"') => Self::String(string(first)?),
            digits => Self::Number(digits.to_owned()),
        })
    }

    /// Returns the member with this key, if this is an object. The search is linear.
    pub fn get(&self, key: &str) -> Option<&Self> {
        let Self::Object(members) = self else { return None };
        members.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// Applies [`sort_members`] to all objects in this value.
    pub fn sort_keys(&mut self) {
        match self {
            Self::Array(items) => items.iter_mut().for_each(Self::sort_keys),
            Self::Object(members) => sort_members(members),
            _ => {}
        }
    }

    /// Returns the text, if this is a string.
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }
}

/// Sorts members, and those of all objects in them, by the UTF-16 code units of their keys, as Java does.
pub fn sort_members(members: &mut [(String, Json)]) {
    members.sort_unstable_by(|a, b| a.0.encode_utf16().cmp(b.0.encode_utf16()));
    members.iter_mut().for_each(|(_, value)| value.sort_keys());
}

fn no_json(error: serde_json::Error) -> Invalid {
    Invalid(format!("The text is not valid JSON: {error}."))
}

/// Returns the keys of an object in their order, each with the unchanged text of its value.
///
/// # Errors
/// The text is not valid JSON, or is not an object.
pub fn members(text: &str) -> Result<Vec<(String, &str)>, serde_json::Error> {
    let Some(parts) = split(text, '{', '}', [':', ',']).filter(|parts| parts.len().is_multiple_of(2)) else {
        // Parse the whole text again, because only that gives an error with the right line and column.
        let error = serde_json::from_str::<HashMap<String, IgnoredAny>>(text).err();
        return Err(error.unwrap_or_else(|| serde::de::Error::custom("expected an object")));
    };
    parts.as_chunks().0.iter().map(|&[key, value]| Ok((serde_json::from_str(key)?, value))).collect()
}

/// Returns the unchanged text of each item, if the text is a valid array.
pub fn items(text: &str) -> Option<Vec<&str>> {
    split(text, '[', ']', [',', ','])
}

/// Returns the raw texts of the values between two brackets, where the two `separators` must alternate.
///
/// serde_json's `RawValue` would do this, but enabling its Cargo feature lets any JSON input nest beyond the
/// parser's depth limit.
fn split(text: &str, open: char, close: char, separators: [char; 2]) -> Option<Vec<&str>> {
    let inner = text.trim_matches(WHITE_SPACE).strip_prefix(open)?.strip_suffix(close)?;
    let mut rest = inner.trim_matches(WHITE_SPACE);
    let mut parts = Vec::new();
    while !rest.is_empty() {
        if let Some(last) = parts.len().checked_sub(1) {
            rest = rest.strip_prefix(separators[last % 2])?.trim_start_matches(WHITE_SPACE);
        }
        let (value, after) = rest.split_at_checked(plain_string_len(rest).or_else(|| value_len(rest))?)?;
        parts.push(value);
        rest = after.trim_start_matches(WHITE_SPACE);
    }
    Some(parts)
}

/// Returns the length in bytes of the value at the start of a text.
fn value_len(text: &str) -> Option<usize> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    Some(values.byte_offset())
}

/// Returns the length in bytes of the string at the start of a text, if it has only the most common escapes.
///
/// This is a fast path. A stored schema has an escaped quote every few bytes, and serde_json spent a fifth of
/// the loading time on skipping them.
fn plain_string_len(text: &str) -> Option<usize> {
    let mut bytes = text.strip_prefix('"')?.bytes();
    loop {
        match bytes.next()? {
            b'"' => return Some(text.len() - bytes.len()),
            b'\\' if !matches!(bytes.next()?, b'"' | b'\\' | b'n') => return None,
            ..b' ' => return None,
            _ => {}
        }
    }
}

/// Merges members with the same key, keeping the first position and the last value.
fn without_repetitions(all: Vec<(String, Json)>) -> Vec<(String, Json)> {
    let mut members: Vec<(String, Json)> = Vec::with_capacity(all.len());
    let mut positions = HashMap::new();
    for (key, value) in all {
        let position = *positions.entry(key.clone()).or_insert(members.len());
        match members.get_mut(position) {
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
    fn keeps_no_spare_room_when_containers_are_small() {
        let Ok(Json::Array(items)) = Json::parse(r#"[{"":0}]"#) else { panic!("an array") };
        let Json::Object(members) = &items[0] else { panic!("an object") };
        assert_eq!((items.capacity(), members.capacity()), (1, 1));
    }

    #[test]
    fn refuses_text_when_it_is_broken_or_too_deep() {
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        assert!(Json::parse(&nested(MAX_DEPTH)).is_ok());
        for text in ["", "{", "1 2", "[01]", r#"["\ud800"]"#, &nested(MAX_DEPTH + 1), &nested(100_000)] {
            assert!(Json::parse(text).is_err(), "{text:.20}");
        }
    }

    /// Any crate could enable serde_json's feature `raw_value`. Each string under this key would then be
    /// parsed with a fresh depth limit.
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
            let read = items(&array).map(|all| all.into_iter().map(value).collect::<Vec<_>>());
            prop_assert_eq!(read, serde_json::from_str(&array).ok());
            for text in [array, format!("[{text},[{inner}] ] "), text, inner] {
                let printed = Json::parse(&text).ok().map(|json| json.to_string());
                prop_assert_eq!(printed.as_deref().map(value), serde_json::from_str(&text).ok());
            }
        }

        #[test]
        fn ends_a_plain_string_where_the_library_does(text in r#""(\\|"|n|u|ö|\t){0,8}"#) {
            prop_assert!(plain_string_len(&text).is_none_or(|len| value_len(&text) == Some(len)));
        }

        #[test]
        fn prints_the_same_string_when_it_has_escapes(text in "[\\x00-\\x7fö😀]*") {
            let printed = Json::String(text.clone()).to_string();
            prop_assert_eq!(serde_json::from_str::<String>(&printed).unwrap(), text);
        }
    }
}
