//! Decodes strings as Kafka does.
//!
//! Kafka uses Java's `new String(bytes, UTF_8)`, which replaces malformed bytes by U+FFFD and never fails.
//! Clients rely on it: some send their client id in Latin-1, and some commit binary offset metadata.

use bytes::Bytes;

use crate::StrBytes;

/// Copies a text into a field of a message.
pub fn wire(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Decodes `bytes` as Java does. Valid UTF-8 is not copied.
pub fn read(bytes: Bytes) -> StrBytes {
    StrBytes::from_utf8(bytes.clone()).unwrap_or_else(|_| {
        let mut text = String::new();
        replace_malformed(&bytes, &mut text);
        StrBytes::from_string(text)
    })
}

/// Appends `bytes` to `text`, with one U+FFFD for every malformed sequence. The new text has at least as many
/// bytes as `bytes`, and at most three times as many.
///
/// Java and [`String::from_utf8_lossy`] agree on the end of malformed sequences, except for encoded
/// surrogates (U+D800 to U+DFFF). Java replaces such a sequence as a whole, Rust replaces each of its bytes.
pub(crate) fn replace_malformed(bytes: &[u8], text: &mut String) {
    let mut rest = bytes;
    while let Some(chunk) = rest.utf8_chunks().next() {
        text.push_str(chunk.valid());
        let malformed = &rest[chunk.valid().len()..];
        let len = match malformed {
            [] => break,
            [0xed, 0xa0..=0xbf, 0x80..=0xbf, ..] => 3,
            [0xed, 0xa0..=0xbf, ..] => 2,
            _ => chunk.invalid().len(),
        };
        text.push(char::REPLACEMENT_CHARACTER);
        rest = &malformed[len..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn java(bytes: &[u8]) -> String {
        read(Bytes::copy_from_slice(bytes)).as_str().to_owned()
    }

    /// Java 17 printed the expected texts.
    #[test]
    fn replaces_each_malformed_sequence_as_java_does() {
        for (bytes, text) in [
            (&b""[..], ""),
            (b"plain", "plain"),
            ("größer 中 🦀".as_bytes(), "größer 中 🦀"),
            (b"M\xfcller", "M\u{fffd}ller"),
            (b"\x0a\x04\x96\x01\xff\x00", "\n\x04\u{fffd}\x01\u{fffd}\0"),
            (b"cut \xe4\xb8", "cut \u{fffd}"),
            (b"cut \xf0\x9f\xa6", "cut \u{fffd}"),
            (b"\xf0\x9f\xa6 \xe4\xb8 ", "\u{fffd} \u{fffd} "),
            (b"overlong \xc0\xaf", "overlong \u{fffd}\u{fffd}"),
            (b"overlong \xe0\x80\xaf", "overlong \u{fffd}\u{fffd}\u{fffd}"),
            (b"beyond \xf4\x90\x80\x80", "beyond \u{fffd}\u{fffd}\u{fffd}\u{fffd}"),
            (b"surrogate \xed\xa0\x80.", "surrogate \u{fffd}."),
            (b"surrogates \xed\xa0\xbd\xed\xb8\x80", "surrogates \u{fffd}\u{fffd}"),
            (b"cut surrogate \xed\xa0", "cut surrogate \u{fffd}"),
            (b"cut surrogate \xed\xa0.", "cut surrogate \u{fffd}."),
        ] {
            assert_eq!(java(bytes), text, "{bytes:02x?}");
        }
    }

    /// Tests all sequences of one to four bytes from `KINDS`, which has bytes of every kind in UTF-8. The
    /// hash comes from Java 17, which decoded and encoded the same sequences. `Arrays.hashCode` computes the
    /// same hash.
    #[test]
    fn agrees_with_java_on_every_short_sequence() {
        const KINDS: [u8; 24] = [
            0x41, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc0, 0xc1, 0xc2, 0xdf, 0xe0, 0xe1, 0xec, 0xed, 0xee,
            0xef, 0xf0, 0xf1, 0xf3, 0xf4, 0xf5, 0xf8, 0xff,
        ];
        let mut hash = 1_i32;
        let mut text = String::new();
        for number in 0..24_usize.pow(4) {
            let bytes = [3, 2, 1, 0].map(|digit| KINDS[number / 24_usize.pow(digit) % 24]);
            for start in (0..4).rev() {
                text.clear();
                replace_malformed(&bytes[start..], &mut text);
                for byte in text.bytes() {
                    hash = hash.wrapping_mul(31).wrapping_add(byte.cast_signed().into());
                }
            }
        }
        assert_eq!(hash, 953_760_889);
    }
}
