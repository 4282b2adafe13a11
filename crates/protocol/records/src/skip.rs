//! Reads a large record field by field, without keeping it in memory.

use crate::{
    error::{BatchError, RecordError},
    record::Fields,
    source::{Cursor, Source, Stream},
    varint::{self, MAX_VARLONG},
};

/// Bytes charged against the decompression limit for each record header, because skipping a header takes
/// about as long as decompressing this many bytes.
const HEADER_COST: u64 = 32;

/// The small fields of a record, without key, value and headers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordSummary {
    pub(crate) timestamp_delta: i64,
    pub(crate) offset_delta: i32,
    pub(crate) has_key: bool,
    pub(crate) size: usize,
}

impl RecordSummary {
    #[inline(always)]
    pub(crate) fn of(fields: &Fields<'_>, size: usize) -> Self {
        Self {
            timestamp_delta: fields.timestamp_delta,
            offset_delta: fields.offset_delta,
            has_key: fields.key.is_some(),
            size,
        }
    }
}

/// Skips the next record of a compressed batch. Keeps at most one chunk in memory, and makes the same checks
/// as [`crate::record::parse`].
pub(crate) fn skip_large_record(cursor: &mut Cursor<'_>) -> Result<RecordSummary, BatchError> {
    let index = cursor.index;
    let Source::Stream(stream) = &mut cursor.source else {
        unreachable!("uncompressed records need no skipping");
    };
    let mut reader = Reader { stream, left: usize::MAX, index };
    let size = reader.read_number(varint::read_i32)?;
    reader.left = usize::try_from(size).map_err(|_| reader.error(RecordError::PastEnd))?;
    let size = reader.left;
    let summary = reader.body(size)?;
    cursor.index += 1;
    Ok(summary)
}

/// Reads the fields of one record from a stream, without passing the end of the record.
struct Reader<'r, 'a> {
    stream: &'r mut Stream<'a>,
    /// Unread bytes of the record.
    left: usize,
    index: i32,
}

impl Reader<'_, '_> {
    fn body(&mut self, size: usize) -> Result<RecordSummary, BatchError> {
        // The fields are attributes, timestamp delta, offset delta, key, value and headers.
        self.skip(1)?;
        let timestamp_delta = self.read_number(varint::read_i64)?;
        let offset_delta = self.read_number(varint::read_i32)?;
        let has_key = self.skip_field()?;
        self.skip_field()?;
        let headers = self.read_number(varint::read_i32)?;
        if usize::try_from(headers).map_or(true, |headers| headers > self.left / 2) {
            return Err(self.error(RecordError::HeaderCount));
        }
        self.stream.spend(u64::from(headers.unsigned_abs()) * HEADER_COST)?;
        for _ in 0..headers {
            if !self.skip_field()? {
                return Err(self.error(RecordError::HeaderKey));
            }
            self.skip_field()?;
        }
        if self.left == 0 {
            Ok(RecordSummary { timestamp_delta, offset_delta, has_key, size })
        } else {
            Err(self.error(RecordError::Size))
        }
    }

    /// Reads a number. First decompresses enough bytes for the longest possible number.
    fn read_number<N>(
        &mut self,
        read: fn(&[u8], &mut usize) -> Result<N, RecordError>,
    ) -> Result<N, BatchError> {
        while self.stream.window.bytes().len() < MAX_VARLONG.min(self.left)
            && self.stream.decompress_chunk()?
        {}
        let bytes = self.stream.window.bytes();
        let bytes = &bytes[..bytes.len().min(self.left)];
        let mut at = 0;
        let number = read(bytes, &mut at).map_err(|error| BatchError::Record { index: self.index, error })?;
        self.stream.window.consume(at);
        self.left -= at;
        Ok(number)
    }

    /// Skips a length and that many bytes. Returns false for null.
    fn skip_field(&mut self) -> Result<bool, BatchError> {
        match usize::try_from(self.read_number(varint::read_i32)?) {
            Ok(len) => self.skip(len).map(|()| true),
            Err(_) => Ok(false),
        }
    }

    fn skip(&mut self, mut len: usize) -> Result<(), BatchError> {
        self.left = self.left.checked_sub(len).ok_or_else(|| self.error(RecordError::PastEnd))?;
        loop {
            let available = self.stream.window.bytes().len().min(len);
            self.stream.window.consume(available);
            len -= available;
            if len == 0 {
                return Ok(());
            }
            if !self.stream.decompress_chunk()? {
                return Err(self.error(RecordError::PastEnd));
            }
        }
    }

    fn error(&self, error: RecordError) -> BatchError {
        BatchError::Record { index: self.index, error }
    }
}
