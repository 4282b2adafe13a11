//! Corrections for message bodies that Kafka can read, but the decoders of the `kafka-protocol` crate cannot.
//!
//! Ottla must accept whatever Kafka accepts, but cannot change those decoders. The guard, which checks each
//! body before it is decoded, therefore records the differences in [`Corrections`], and the decoder then
//! reads the body through [`Corrected`]. There are two kinds:
//!
//! - A null or a presence byte in an unusual encoding is overwritten in a copy of the body, because the usual
//!   encoding has the same length.
//! - A string that is not UTF-8 gets U+FFFD for its malformed parts, which can make it longer. It therefore
//!   stays in the body, and the replacement is handed to the decoder when it reads at that position.

use std::vec;

use bytes::{Buf, Bytes};
use kafka_protocol::protocol::buf::ByteBuf;

use crate::text;

/// Changes to a body before it is decoded. Well-formed bodies need no changes and no allocation.
///
/// Kafka accepts two things that kafka-protocol's decoders refuse: strings that are not UTF-8, and nulls
/// encoded as negative numbers other than -1.
#[derive(Debug, Default)]
pub struct Corrections {
    /// The body with every null in the form that the decoders expect, or `None` if all nulls have that form.
    nulls: Option<Vec<u8>>,
    /// The strings that are not UTF-8, in the order of the body.
    strings: Vec<Replaced>,
    /// The replacements of these strings, one after the other.
    text: String,
}

/// A string that is not UTF-8.
#[derive(Debug, Clone, Copy)]
struct Replaced {
    /// The number of bytes from the string's first byte to the end of the body.
    remaining: usize,
    /// The length of the replacement in bytes.
    len: usize,
}

impl Corrections {
    /// Overwrites the length or presence byte at `at` in `body` with `normal`, which has the same length.
    pub(super) fn overwrite(&mut self, body: &[u8], at: usize, normal: &[u8]) {
        let copy = self.nulls.get_or_insert_with(|| body.to_vec());
        copy[at..at + normal.len()].copy_from_slice(normal);
    }

    /// Replaces the malformed string `body[at..end]`. Returns the length of the new text in bytes.
    pub(super) fn replace(&mut self, body: &[u8], at: usize, end: usize) -> usize {
        let before = self.text.len();
        text::replace_malformed(&body[at..end], &mut self.text);
        let len = self.text.len() - before;
        self.strings.push(Replaced { remaining: body.len() - at, len });
        len
    }

    /// Returns a reader of `body` with the corrections applied. `body` must be the one that was checked.
    pub(crate) fn apply(self, body: Bytes) -> Corrected {
        Corrected {
            rest: self.nulls.map_or(body, Bytes::from),
            strings: self.strings.into_iter(),
            text: self.text.into(),
        }
    }
}

/// A body that is read with its [`Corrections`]. Strings and records are slices of the body or of the new
/// text.
#[derive(Debug)]
pub(crate) struct Corrected {
    /// The rest of the body that is not read yet.
    pub(crate) rest: Bytes,
    strings: vec::IntoIter<Replaced>,
    text: Bytes,
}

impl Buf for Corrected {
    fn remaining(&self) -> usize {
        self.rest.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.rest
    }

    fn advance(&mut self, count: usize) {
        self.rest.advance(count);
    }
}

impl ByteBuf for Corrected {
    fn peek_bytes(&mut self, range: std::ops::Range<usize>) -> Bytes {
        self.rest.slice(range)
    }

    /// Returns the next `size` bytes. Decoders read strings with this call, so this function also replaces
    /// malformed strings. It finds these strings by their position.
    fn get_bytes(&mut self, size: usize) -> Bytes {
        let remaining = self.rest.len();
        let bytes = self.rest.split_to(size);
        match self.strings.as_slice().first() {
            Some(string) if string.remaining == remaining => {
                let text = self.text.split_to(string.len);
                self.strings.next();
                text
            }
            _ => bytes,
        }
    }
}
