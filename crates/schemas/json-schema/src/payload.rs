//! Parses a JSON payload into a compact tree of values, with limits on its depth and size.

use std::{borrow::Cow, fmt};

use ottla_schema_format::{Invalid, limits::MAX_DEPTH};
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Number, Value};

use crate::{
    graph::BYTES_PER_STEP,
    value::{Kind, float, normal},
};

/// Maximum number of values and keys in a payload. One with more is refused, which bounds its memory.
pub(crate) const MAX_VALUES: usize = 200_000;

/// A value in a payload. It takes 24 bytes, whereas `serde_json::Value` takes over 600 bytes for each object.
#[derive(PartialEq, Eq, Hash)]
pub(crate) enum PayloadValue<'a> {
    Null,
    Bool(bool),
    Number(Number),
    String(Cow<'a, str>),
    Array(Box<[Self]>),
    /// Key-value pairs, sorted by key. If a key is repeated, its last value wins.
    Object(Box<[[Self; 2]]>),
}

impl PayloadValue<'_> {
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Null => Kind::Null,
            Self::Bool(_) => Kind::Boolean,
            Self::Number(number) if float(number).fract() == 0.0 => Kind::Integer,
            Self::Number(_) => Kind::Fraction,
            Self::String(_) => Kind::String,
            Self::Array(_) => Kind::Array,
            Self::Object(_) => Kind::Object,
        }
    }

    /// Returns the text of a string. Other values have an empty one.
    pub(crate) fn text(&self) -> &str {
        if let Self::String(text) = self { text } else { "" }
    }

    /// Returns the number of items or members.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Array(items) => items.len(),
            Self::Object(members) => members.len(),
            _ => 0,
        }
    }

    /// Returns the number that bounds apply to.
    pub(crate) fn measure(&self) -> f64 {
        match self {
            Self::Number(number) => float(number),
            Self::String(text) => text.chars().count() as f64,
            _ => self.len() as f64,
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Self> {
        let Self::Object(members) = self else { return None };
        members.binary_search_by(|[key, _]| key.text().cmp(name)).ok().map(|at| &members[at][1])
    }

    /// Compares this with a value from a schema. The work depends only on the size of the schema's value.
    pub(crate) fn equals(&self, other: &Value) -> bool {
        match (self, other) {
            (Self::Null, Value::Null) => true,
            (Self::Bool(own), Value::Bool(other)) => own == other,
            (Self::Number(own), Value::Number(other)) => own == other,
            (Self::String(own), Value::String(other)) => own == other,
            (Self::Array(own), Value::Array(other)) => {
                own.len() == other.len() && own.iter().zip(other).all(|(own, other)| own.equals(other))
            }
            (Self::Object(own), Value::Object(other)) => {
                own.len() == other.len()
                    && other.iter().all(|(name, other)| self.get(name).is_some_and(|own| own.equals(other)))
            }
            _ => false,
        }
    }

    /// Returns the cost of one pass over the whole value in *steps*, the unit of a validation's work budget.
    /// Each value or key costs one step, plus one for every [`BYTES_PER_STEP`] bytes of its text.
    pub(crate) fn steps(&self) -> usize {
        1 + match self {
            Self::Array(items) => items.iter().map(Self::steps).sum(),
            Self::Object(members) => members.as_flattened().iter().map(Self::steps).sum(),
            _ => self.text().len() / BYTES_PER_STEP,
        }
    }
}

impl<'a> Deserialize<'a> for PayloadValue<'a> {
    fn deserialize<D: Deserializer<'a>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Builder)
    }
}

struct Builder;

impl<'a> Visitor<'a> for Builder {
    type Value = PayloadValue<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<PayloadValue<'a>, E> {
        Ok(PayloadValue::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<PayloadValue<'a>, E> {
        Ok(PayloadValue::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<PayloadValue<'a>, E> {
        Ok(PayloadValue::Number(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<PayloadValue<'a>, E> {
        Ok(PayloadValue::Number(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<PayloadValue<'a>, E> {
        Ok(normal(value).map_or(PayloadValue::Null, PayloadValue::Number))
    }

    fn visit_borrowed_str<E>(self, text: &'a str) -> Result<PayloadValue<'a>, E> {
        Ok(PayloadValue::String(text.into()))
    }

    fn visit_str<E>(self, text: &str) -> Result<PayloadValue<'a>, E> {
        Ok(PayloadValue::String(text.to_owned().into()))
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut from: A) -> Result<PayloadValue<'a>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = from.next_element()? {
            items.push(item);
        }
        Ok(PayloadValue::Array(items.into()))
    }

    fn visit_map<A: MapAccess<'a>>(self, mut from: A) -> Result<PayloadValue<'a>, A::Error> {
        let mut members: Vec<[PayloadValue<'a>; 2]> = Vec::new();
        while let Some(member) = from.next_entry::<PayloadValue<'a>, PayloadValue<'a>>()? {
            members.push(member.into());
        }
        // The last value of a repeated key must win, but `dedup_by` keeps the first. Reversing puts the last
        // value first, and the stable sort preserves that order.
        members.reverse();
        members.sort_by(|a, b| a[0].text().cmp(b[0].text()));
        members.dedup_by(|a, b| a[0] == b[0]);
        Ok(PayloadValue::Object(members.into()))
    }
}

/// Calls `each` for each byte, and tells it whether the byte is outside of all strings.
fn scan(text: &[u8], mut each: impl FnMut(u8, bool)) {
    let mut in_string = false;
    let mut is_escaped = false;
    for &byte in text {
        in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        each(byte, !in_string);
    }
}

/// Parses a payload, if its depth and its size are within the limits.
pub(crate) fn parse(payload: &[u8]) -> Result<PayloadValue<'_>, Invalid> {
    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut values = 0;
    scan(payload, |byte, is_outside| match byte {
        b'[' | b'{' if is_outside => {
            depth += 1;
            deepest = deepest.max(depth);
            values += 1;
        }
        b']' | b'}' if is_outside => depth = depth.saturating_sub(1),
        b',' | b':' if is_outside => values += 1,
        _ => {}
    });
    if deepest > MAX_DEPTH {
        return Err(Invalid(format!("The payload is nested deeper than {MAX_DEPTH} levels.")));
    }
    if values > MAX_VALUES {
        return Err(Invalid(format!(
            "The payload has too many values: over {MAX_VALUES} with its keys. Split it into several records."
        )));
    }
    serde_json::from_slice(payload)
        .map_err(|error| Invalid(format!("The payload is not valid JSON: {error}.")))
}

/// Strips the whitespace from valid JSON, preserving the order of keys and the digits of numbers.
pub(crate) fn compact(json: &[u8]) -> Vec<u8> {
    let mut compact = Vec::with_capacity(json.len());
    scan(json, |byte, is_outside| {
        if !(is_outside && byte.is_ascii_whitespace()) {
            compact.push(byte);
        }
    });
    compact
}
