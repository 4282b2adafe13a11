//! Keys and values as text, JSON and hex.

use std::fmt::Write as _;

use maud::{Markup, Render, html};
use serde::de::IgnoredAny;

/// Bytes of a key or value that a list shows.
const PREVIEW_BYTES: usize = 160;
/// Deepest indentation of JSON, in levels.
const MAX_INDENT: usize = 16;

/// The beginning of a key or value.
pub(crate) struct Preview(Option<(Vec<u8>, bool)>);

impl Preview {
    pub(crate) fn of(bytes: Option<&[u8]>) -> Self {
        Self(
            bytes
                .map(|bytes| (bytes[..bytes.len().min(PREVIEW_BYTES)].to_vec(), bytes.len() > PREVIEW_BYTES)),
        )
    }
}

impl Render for Preview {
    fn render(&self) -> Markup {
        let Some((bytes, is_cut)) = &self.0 else { return html! { span.hint { "null" } } };
        html! {
            @match as_text(bytes, *is_cut) {
                Some("") => span.hint { "empty" },
                Some(text) => code { (text) @if *is_cut { "…" } },
                None => code.hint { "0x" @for byte in bytes.iter().take(24) { (format!("{byte:02x}")) } @if bytes.len() > 24 { "…" } },
            }
        }
    }
}

/// Returns bytes as text, unless they are binary. If they were cut, half a character may be at their end.
pub(crate) fn as_text(bytes: &[u8], is_cut: bool) -> Option<&str> {
    let text = match str::from_utf8(bytes) {
        Err(error) if is_cut && error.error_len().is_none() => {
            str::from_utf8(&bytes[..error.valid_up_to()]).ok()?
        }
        whole => whole.ok()?,
    };
    (!text.contains(|c: char| c.is_control() && !c.is_ascii_whitespace())).then_some(text)
}

/// Indents JSON. Keys keep their order, and numbers their digits. `None` for another text.
pub(crate) fn as_json(bytes: &[u8]) -> Option<String> {
    let text = str::from_utf8(bytes).ok().filter(|text| serde_json::from_str::<IgnoredAny>(text).is_ok())?;
    let mut out = String::new();
    let mut depth = 0;
    let mut in_string = false;
    let mut is_escaped = false;
    let new_line = |out: &mut String, depth: usize| out.extend(["\n", &"  ".repeat(depth.min(MAX_INDENT))]);
    for c in text.chars() {
        if in_string {
            in_string = is_escaped || c != '"';
            is_escaped = !is_escaped && c == '\\';
            out.push(c);
            continue;
        }
        if matches!(c, '}' | ']') {
            depth -= 1;
            out.truncate(out.trim_end().len());
            if !out.ends_with(['{', '[']) {
                new_line(&mut out, depth);
            }
        }
        out.extend((!c.is_whitespace()).then_some(c));
        depth += usize::from(matches!(c, '{' | '['));
        match c {
            '{' | '[' | ',' => new_line(&mut out, depth),
            ':' => out.push(' '),
            _ => in_string = c == '"',
        }
    }
    Some(out)
}

/// Returns lines with a position, 16 bytes, and their ASCII characters.
pub(crate) fn as_hex(bytes: &[u8]) -> String {
    let mut out = String::new();
    for (line, bytes) in bytes.chunks(16).enumerate() {
        let digits: String = bytes.iter().map(|byte| format!("{byte:02x} ")).collect();
        let letters =
            bytes.iter().map(|byte| if (b' '..=b'~').contains(byte) { char::from(*byte) } else { '.' });
        let _ = writeln!(out, "{:06x}  {digits:48} {}", line * 16, letters.collect::<String>());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_only_spaces_when_it_indents_json() {
        let text = r#"{"z" :1.10e400,"a\"[":[ ],"b":[1,{"c":"\\"}]}"#;
        let shown = "{\n  \"z\": 1.10e400,\n  \"a\\\"[\": [],\n  \"b\": [\n    1,\n    {\n      \"c\": \"\\\\\"\n    }\n  ]\n}";
        assert_eq!(as_json(text.as_bytes()).as_deref(), Some(shown));
        assert_eq!([as_json(b"]"), as_json(b"{} x"), as_json(b"")], [None, None, None]);
    }

    #[test]
    fn finds_text_when_only_a_cut_breaks_a_character() {
        assert_eq!(
            [as_text(b"a\xc3", true), as_text(b"a\xc3", false), as_text(b"\0a", false)],
            [Some("a"), None, None]
        );
    }
}
