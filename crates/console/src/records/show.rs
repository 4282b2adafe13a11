//! Renders keys and values as text, JSON or hex. The limits apply to the generated HTML, because markup and
//! escaping make it much larger than the data.

use std::fmt::Write as _;

use maud::{Html, Output, ToHtml, html};
use ottla_record_text::{as_text, json};
use ottla_schema_format::tokens::{TokenKind, tokens};

/// Bytes of a key or value that a list shows.
const PREVIEW_BYTES: usize = 160;
/// The same limit for binary data.
const PREVIEW_BINARY: usize = 64;
/// Bytes of a key, value or header that a record's page shows. The rest is only in the download.
const MAX_SHOWN: usize = 128 << 10;

/// The beginning of a key or value, and whether it was truncated. `None` stands for null.
pub(crate) struct Preview(Option<(Vec<u8>, bool)>);

impl Preview {
    pub(crate) fn of(bytes: Option<&[u8]>) -> Self {
        Self(
            bytes
                .map(|bytes| (bytes[..bytes.len().min(PREVIEW_BYTES)].to_vec(), bytes.len() > PREVIEW_BYTES)),
        )
    }
}

impl ToHtml for Preview {
    fn append_html_to(&self, output: &mut Output) {
        output.push(self.to_html());
    }

    fn to_html(&self) -> Html {
        let Some((bytes, is_truncated)) = &self.0 else { return html! { span.hint { "null" } } };
        let mut out = Printer::new(usize::MAX);
        match as_text(bytes, *is_truncated) {
            Some("") => return html! { span.hint { "empty" } },
            Some(text) if json::looks_like_json(bytes) => {
                tokens(text).for_each(|(kind, token)| out.token(kind, token))
            }
            Some(text) => out.text(text),
            None => {
                let digits = bytes.iter().take(PREVIEW_BINARY).map(|byte| format!("{byte:02x}"));
                return html! { code.hint { "0x" (digits.collect::<String>()) @if bytes.len() > PREVIEW_BINARY { "…" } } };
            }
        }
        html! { code.data { (Html::from_already_escaped(out.html)) @if *is_truncated { "…" } } }
    }
}

/// A key, value or header, rendered for a record's page.
pub(crate) struct RenderedBytes {
    pub format: &'static str,
    pub content: Html,
    pub is_truncated: bool,
}

impl RenderedBytes {
    /// Renders at most about `max_bytes` bytes of HTML. The format is detected automatically, unless
    /// `requested_format` is `text` or `hex`.
    pub(crate) fn of(all: &[u8], requested_format: &str, max_bytes: usize) -> Self {
        let bytes = &all[..all.len().min(MAX_SHOWN)];
        let is_long = all.len() > MAX_SHOWN;
        let mut out = Printer::new(max_bytes);
        let format = match (requested_format, as_text(bytes, is_long)) {
            ("text", _) => "text",
            ("hex", _) | (_, None) => "hex",
            _ if str::from_utf8(all).is_ok_and(json::is_valid) => "JSON",
            _ => "text",
        };
        match format {
            "hex" => out.hex(bytes),
            "JSON" => out.json(&String::from_utf8_lossy(bytes)),
            _ => out.text(&String::from_utf8_lossy(bytes)),
        }
        Self {
            format,
            content: Html::from_already_escaped(out.html),
            is_truncated: is_long || out.is_truncated,
        }
    }
}

/// Writes escaped text until its size limit is reached.
struct Printer {
    html: String,
    max_bytes: usize,
    is_truncated: bool,
}

impl Printer {
    fn new(max_bytes: usize) -> Self {
        Self { html: String::new(), max_bytes, is_truncated: false }
    }

    fn text(&mut self, text: &str) {
        let mut escaped = String::new();
        for c in text.chars() {
            if self.html.len() >= self.max_bytes {
                return self.is_truncated = true;
            }
            escaped = c.to_html_with_buffer(escaped).into_string();
            self.html += &escaped;
        }
    }

    /// Writes a token with syntax highlighting. Short tags without attributes leave more of the size limit
    /// for the record.
    fn token(&mut self, kind: TokenKind, token: &str) {
        let tag = match kind {
            TokenKind::Punctuation | TokenKind::Space => return self.text(token),
            TokenKind::Name => 'b',
            TokenKind::Text => 'i',
            TokenKind::Literal => 'u',
        };
        let _ = write!(self.html, "<{tag}>");
        self.text(token);
        let _ = write!(self.html, "</{tag}>");
    }

    fn json(&mut self, text: &str) {
        for (kind, token) in json::indented_tokens(text) {
            self.token(kind, token);
            if self.is_truncated {
                break;
            }
        }
    }

    /// Writes lines with a position, 16 bytes, and their ASCII characters.
    fn hex(&mut self, bytes: &[u8]) {
        for (line, bytes) in bytes.chunks(16).enumerate() {
            let digits: String = bytes.iter().map(|byte| format!("{byte:02x} ")).collect();
            let letters =
                bytes.iter().map(|byte| if (b' '..=b'~').contains(byte) { char::from(*byte) } else { '.' });
            self.text(&format!("{:06x}  {digits:48} {}\n", line * 16, letters.collect::<String>()));
            if self.is_truncated {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_only_spaces_when_it_indents_json() {
        let text = r#"{"z" :1.10e400,"a\"[":[ ],"b":[1,{"c":"<\\"}]}"#;
        let shown = "{\n  <b>'z'</b>: <u>1.10e400</u>,\n  <b>'a\\'['</b>: [],\n  <b>'b'</b>: [\n    <u>1</u>,\n    \
                     {\n      <b>'c'</b>: <i>'&lt;\\\\'</i>\n    }\n  ]\n}";
        assert_eq!(
            RenderedBytes::of(text.as_bytes(), "", 1000).content.into_string(),
            shown.replace('\'', "&quot;")
        );
        assert_eq!(
            ["]", "{} x", ""].map(|text| RenderedBytes::of(text.as_bytes(), "", 1000).format),
            ["text"; 3]
        );
    }

    #[test]
    fn keeps_its_room_when_markup_inflates() {
        for value in ["\"".repeat(900), "\0".repeat(900), "[".repeat(99_000) + &"]".repeat(99_000)] {
            let shown = RenderedBytes::of(value.as_bytes(), "", 1000);
            assert!(shown.is_truncated && shown.content.into_string().len() < 1050);
        }
    }
}
