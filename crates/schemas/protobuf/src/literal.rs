//! Literals in `.proto` text: strings, numbers and default values.

use std::fmt::Write as _;

use ottla_schema_format::Invalid;

use crate::{
    descriptor::Field,
    link::Linker,
    refuse,
    types::{Kind, Scalar},
};

/// Returns a quoted string literal. Non-ASCII text is not escaped, so that it stays readable.
pub(crate) fn quote(bytes: &[u8]) -> String {
    let mut out = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character == '\'' || !(character.is_ascii() || character.is_control()) {
                out.push(character);
            } else {
                escape(&mut out, character.encode_utf8(&mut [0; 4]).as_bytes());
            }
        }
        escape(&mut out, chunk.invalid());
    }
    out + "\""
}

/// Appends bytes with the escapes that protoc writes.
fn escape(out: &mut String, bytes: &[u8]) {
    for &byte in bytes {
        _ = match byte {
            b' '..=b'~' | b'\n' | b'\r' | b'\t' => write!(out, "{}", byte.escape_ascii()),
            _ => write!(out, "\\{byte:03o}"),
        };
    }
}

/// Decodes a string with C-style escapes. Returns `None` if an escape is malformed.
pub(crate) fn unescape(text: &str) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let mut rest = text;
    while let Some((plain, after)) = rest.split_once('\\') {
        out.extend(plain.bytes());
        rest = after;
        out.push(match *rest.as_bytes().first()? {
            b'0'..=b'7' => digits(&mut rest, 8, 3)?,
            b'x' | b'X' => {
                rest = &rest[1..];
                digits(&mut rest, 16, 2)?
            }
            letter => {
                let place = b"abfnrtv?\\'\"".iter().position(|&known| known == letter)?;
                rest = &rest[1..];
                b"\x07\x08\x0C\n\r\t\x0B?\\'\""[place]
            }
        });
    }
    out.extend(rest.bytes());
    Some(out)
}

fn digits(rest: &mut &str, radix: u32, at_most: usize) -> Option<u8> {
    let (digits, after) = rest.split_at(rest.chars().take(at_most).take_while(|c| c.is_digit(radix)).count());
    *rest = after;
    u8::from_str_radix(digits, radix).ok()
}

/// Returns the shortest literal for a floating-point number.
pub(crate) fn float(value: f64) -> String {
    if value.is_nan() { "nan".into() } else { format!("{value:?}") }
}

/// Converts an `f32` to the `f64` with the same decimal digits: 0.1, not 0.10000000149011612.
pub(crate) fn widen(value: f32) -> f64 {
    let short = value.to_string().parse::<f64>().ok().filter(|&short| short as f32 == value);
    short.unwrap_or(value.into())
}

/// Returns a field's default value as a descriptor stores it, in a canonical form with one spelling per
/// value.
pub(crate) fn default_value(
    linker: &Linker<'_>,
    field: &Field,
    kind: Kind,
) -> Result<Option<String>, Invalid> {
    let Some(text) = &field.default_value else { return Ok(None) };
    let value = match kind {
        Kind::Scalar(Scalar::String) => Some(text.clone()),
        Kind::Scalar(Scalar::Bytes) => unescape(text).map(|bytes| {
            let mut out = String::new();
            escape(&mut out, &bytes);
            out
        }),
        Kind::Scalar(Scalar::Double) => text.parse().ok().map(float),
        Kind::Scalar(Scalar::Float) => text.parse::<f64>().ok().map(|value| float(widen(value as f32))),
        Kind::Scalar(Scalar::Bool) => text.parse::<bool>().ok().map(|value| value.to_string()),
        Kind::Scalar(_) => text.parse::<i128>().ok().map(|value| value.to_string()),
        Kind::Enum(index) => {
            let constants = &linker.types.enums[index].constants;
            linker.names.charge_steps(constants.len() / 16)?;
            constants.iter().any(|(name, _)| name == text).then(|| text.clone())
        }
        Kind::Message(_) | Kind::Group(_) => None,
    };
    if value.is_none() {
        refuse!("The default '{text:.200}' of the field {} does not fit its type.", field.name);
    }
    Ok(value)
}
