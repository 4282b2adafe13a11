//! Reproduces how Java handles JSON: it skips comments, and prints each number from its parsed value instead
//! of its original text.

use std::{
    borrow::Cow,
    fmt::{Debug, LowerExp},
};

use ottla_schema_format::{json::Json, tokens::string_len};
use ottla_types::java_double;

/// Returns the text with spaces in place of `//` and `/* */` comments. Lines and columns stay the same.
pub(crate) fn without_comments(text: &str) -> Cow<'_, str> {
    if !text.contains('/') {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find(['"', '/']) {
        out.push_str(&rest[..at]);
        rest = &rest[at..];
        let comment = comment_len(rest);
        let (token, after) = rest.split_at(comment.unwrap_or_else(|| string_len(rest)));
        match comment {
            Some(_) => out.extend(token.bytes().map(|byte| if byte == b'\n' { '\n' } else { ' ' })),
            None => out.push_str(token),
        }
        rest = after;
    }
    Cow::Owned(out + rest)
}

fn comment_len(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find(['\n', '\r']).unwrap_or(text.len()));
    }
    Some(text.strip_prefix("/*")?.find("*/")? + "/**/".len())
}

/// Returns a value with its numbers formatted as Java prints them: `1.50` becomes `1.5`, and `1e3` becomes
/// `1000.0`.
pub(crate) fn reprinted(value: &Json) -> Json {
    match value {
        Json::Number(digits) if digits == "-0" => Json::Number("0".into()),
        Json::Number(digits) if digits.contains(['.', 'e', 'E']) => {
            double(digits.parse().unwrap_or(f64::NAN))
        }
        Json::Array(items) => Json::Array(items.iter().map(reprinted).collect()),
        Json::Object(members) => {
            Json::Object(members.iter().map(|(key, value)| (key.clone(), reprinted(value))).collect())
        }
        other => other.clone(),
    }
}

/// Returns a double or a float as Java prints it. JSON has no numbers for NaN and infinity, so these are
/// strings.
pub(crate) fn double(value: impl Into<f64> + Copy + Debug + LowerExp) -> Json {
    let text = java_double(value);
    if value.into().is_finite() { Json::Number(text) } else { Json::String(text) }
}

/// Returns the number in a string, as Java reads it. Hexadecimal numbers are not supported.
pub(crate) fn number_in(text: &str) -> Option<f64> {
    let text = text.trim_matches(|c| c <= ' ');
    if matches!(text.strip_prefix(['+', '-']).unwrap_or(text), "NaN" | "Infinity") {
        return text.parse().ok();
    }
    let digits = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
    if digits.contains(['n', 'N']) { None } else { digits.parse().ok() }
}
