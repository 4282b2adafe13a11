//! The text of a payload.

use ottla_schema_format::{Invalid, limits::MAX_DEPTH};
use serde_json::Value;

use crate::memory::Memory;

/// Maximum bytes of memory for a parsed payload, apart from its strings. A larger one is refused.
const MAX_PARSED_BYTES: usize = 32 << 20;
/// The memory of a value, with the spare room of its array or object.
const VALUE_BYTES: usize = 2 * size_of::<Value>();
/// The memory of the smallest `BTreeMap`, which has room for eleven members.
const OBJECT_BYTES: usize = 11 * (size_of::<String>() + size_of::<Value>());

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

/// Parses a payload, if its depth and its memory are within the limits.
pub(crate) fn parse(payload: &[u8], memory: &mut Memory) -> Result<Value, Invalid> {
    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut bytes = 0;
    scan(payload, |byte, is_outside| match byte {
        b'[' | b'{' if is_outside => {
            depth += 1;
            deepest = deepest.max(depth);
            bytes += if byte == b'{' { OBJECT_BYTES } else { 2 * VALUE_BYTES };
        }
        b']' | b'}' if is_outside => depth = depth.saturating_sub(1),
        b',' | b':' if is_outside => bytes += VALUE_BYTES,
        _ => {}
    });
    if deepest > MAX_DEPTH {
        return Err(Invalid(format!("The payload is nested deeper than {MAX_DEPTH} levels.")));
    }
    if bytes > MAX_PARSED_BYTES {
        return Err(Invalid("The payload has too many values. Split it into several records.".into()));
    }
    memory.reserve(bytes + payload.len());
    serde_json::from_slice(payload)
        .map_err(|error| Invalid(format!("The payload is no valid JSON: {error}.")))
}

/// Returns valid JSON without its white space. Keys keep their order, and numbers their digits.
pub(crate) fn compact(json: &[u8]) -> Vec<u8> {
    let mut compact = Vec::with_capacity(json.len());
    scan(json, |byte, is_outside| {
        if !(is_outside && byte.is_ascii_whitespace()) {
            compact.push(byte);
        }
    });
    compact
}
