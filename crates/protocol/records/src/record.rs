//! A view of one record. Its fields are slices of the batch.

use crate::{error::RecordError, varint};

/// A record, borrowed from the batch or from a decompressed chunk of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordView<'a> {
    /// Offset in the partition.
    pub offset: i64,
    /// Timestamp in milliseconds. The append time if the batch has the timestamp type LogAppendTime.
    pub timestamp: i64,
    /// Attributes. Kafka does not use any bit yet.
    pub attributes: u8,
    /// Key, if the record has one.
    pub key: Option<&'a [u8]>,
    /// Value. `None` for a tombstone.
    pub value: Option<&'a [u8]>,
    /// Headers in their order. Keys may occur more than once.
    pub headers: Headers<'a>,
}

impl RecordView<'_> {
    /// Returns the bytes of the key, the value and the encoded headers.
    pub fn size(&self) -> usize {
        self.key.map_or(0, <[u8]>::len) + self.value.map_or(0, <[u8]>::len) + self.headers.bytes.len()
    }
}

/// A header of a record. The key should be UTF-8, but neither Kafka nor Ottla checks that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header<'a> {
    /// Key.
    pub key: &'a [u8],
    /// Value, if the header has one.
    pub value: Option<&'a [u8]>,
}

/// An iterator over the headers of a record. The bytes were checked before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Headers<'a> {
    bytes: &'a [u8],
    left: u32,
}

impl Headers<'_> {
    /// True if no headers are left.
    pub fn is_empty(&self) -> bool {
        self.left == 0
    }

    /// Returns the first `count` headers.
    #[must_use]
    pub fn first(self, count: usize) -> Self {
        Self { left: count.min(self.left as usize) as u32, ..self }
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = Header<'a>;

    fn next(&mut self) -> Option<Header<'a>> {
        self.left = self.left.checked_sub(1)?;
        let mut at = 0;
        // `parse` has checked all headers, so these reads cannot fail.
        let key = field(self.bytes, &mut at).ok()??;
        let value = field(self.bytes, &mut at).ok()?;
        self.bytes = self.bytes.get(at..).unwrap_or_default();
        Some(Header { key, value })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left as usize, Some(self.left as usize))
    }
}

impl ExactSizeIterator for Headers<'_> {}

/// The fields of a record as written: offset and timestamp are deltas.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fields<'a> {
    pub(crate) attributes: u8,
    pub(crate) timestamp_delta: i64,
    pub(crate) offset_delta: i32,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) headers: Headers<'a>,
}

/// Parses a record without its length field. `body` must contain nothing else.
#[inline(always)]
pub(crate) fn parse(body: &[u8]) -> Result<Fields<'_>, RecordError> {
    let attributes = *body.first().ok_or(RecordError::PastEnd)?;
    let mut at = 1;
    let timestamp_delta = varint::read_i64(body, &mut at)?;
    let offset_delta = varint::read_i32(body, &mut at)?;
    let key = field(body, &mut at)?;
    let value = field(body, &mut at)?;
    let count = varint::read_i32(body, &mut at)?;
    let headers = headers(body.get(at..).unwrap_or_default(), count)?;
    Ok(Fields { attributes, timestamp_delta, offset_delta, key, value, headers })
}

/// Reads a length and that many bytes. A negative length means null.
#[inline(always)]
fn field<'a>(bytes: &'a [u8], at: &mut usize) -> Result<Option<&'a [u8]>, RecordError> {
    let Ok(len) = usize::try_from(varint::read_i32(bytes, at)?) else {
        return Ok(None);
    };
    let field = bytes.get(*at..).and_then(|rest| rest.get(..len)).ok_or(RecordError::PastEnd)?;
    *at += len;
    Ok(Some(field))
}

/// Checks that `bytes` consist of exactly `count` headers.
#[inline(always)]
fn headers(bytes: &[u8], count: i32) -> Result<Headers<'_>, RecordError> {
    if count == 0 {
        return if bytes.is_empty() { Ok(Headers::default()) } else { Err(RecordError::Size) };
    }
    walk_headers(bytes, count)
}

fn walk_headers(bytes: &[u8], count: i32) -> Result<Headers<'_>, RecordError> {
    let left = u32::try_from(count).map_err(|_| RecordError::HeaderCount)?;
    // A header has at least two bytes.
    if left as usize > bytes.len() / 2 {
        return Err(RecordError::HeaderCount);
    }
    let mut at = 0;
    for _ in 0..left {
        if field(bytes, &mut at)?.is_none() {
            return Err(RecordError::HeaderKey);
        }
        field(bytes, &mut at)?;
    }
    if at == bytes.len() { Ok(Headers { bytes, left }) } else { Err(RecordError::Size) }
}
