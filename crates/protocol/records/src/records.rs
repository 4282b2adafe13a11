//! Reads the records of a batch, compressed or not, without allocations per record.

use crate::{
    batch::Batch,
    error::{BatchError, RecordError},
    record::{self, RecordView},
    skip,
    source::{Base, Cursor, Source},
};

/// Maximum size of a record in bytes, if memory is ample. Larger records are refused. By default, producers
/// can send them only compressed, because `socket.request.max.bytes` is smaller.
pub const DEFAULT_RECORD_LIMIT: usize = 128 << 20;

/// Returns the maximum size in bytes of a record that this process decompresses into memory. On a node with
/// little memory, it is four times the memory pool for decompression, which is an eighth of the memory
/// budget.
pub fn record_limit() -> usize {
    DEFAULT_RECORD_LIMIT.min(crate::compression::memory_limit().saturating_mul(4))
}

/// Maximum size of a record that [`Entries`] keeps in memory, in bytes. Larger records are read piece by
/// piece.
const MAX_HELD_BYTES: usize = 256 << 10;

/// A reader of the records of a batch. Each record is borrowed until the next call.
///
/// ```
/// # use ottla_records::{Batch, BatchBuilder, BatchError};
/// # fn main() -> Result<(), BatchError> {
/// let mut builder = BatchBuilder::new(0);
/// builder.append(1000, None, Some(b"hello"), &[]);
/// let batch = Batch::parse(&builder.build(), 0)?;
/// let mut records = batch.records()?;
/// while let Some(record) = records.try_next()? {
///     assert_eq!((record.offset, record.timestamp, record.value), (0, 1000, Some(&b"hello"[..])));
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Records<'a> {
    cursor: Cursor<'a>,
    base: Base,
    limit: usize,
}

impl<'a> Records<'a> {
    pub(crate) fn new(batch: &'a Batch, limit: usize) -> Result<Self, BatchError> {
        Self::bounded(batch, limit, u64::MAX, limit)
    }

    /// Refuses records of more than `limit` bytes, payloads of more than `total` decompressed bytes, and
    /// blocks of more than `block`.
    pub(crate) fn bounded(
        batch: &'a Batch,
        limit: usize,
        total: u64,
        block: usize,
    ) -> Result<Self, BatchError> {
        let cursor = Cursor::new(&batch.header, batch.payload(), total, block)?;
        Ok(Self { base: cursor.base(), cursor, limit })
    }

    /// Returns the next record, or `None` after the last one.
    ///
    /// # Errors
    /// [`BatchError::Record`], [`BatchError::TooFewRecords`], [`BatchError::TrailingBytes`],
    /// [`BatchError::Decompress`], and [`BatchError::TooLarge`] for a record above the limit. Do not call
    /// this method again after an error.
    #[inline]
    pub fn try_next(&mut self) -> Result<Option<RecordView<'_>>, BatchError> {
        let index = self.cursor.index;
        if index == self.cursor.count {
            return self.cursor.check_end().map(|()| None);
        }
        let found = self.cursor.locate(self.limit)?;
        let is_compressed = self.cursor.is_compressed();
        let Some((at, len)) = found.filter(|(_, len)| *len <= self.limit || !is_compressed) else {
            return Err(BatchError::TooLarge { limit: self.limit as u64 });
        };
        let fields =
            record::parse(self.cursor.take(at, len)).map_err(|error| BatchError::Record { index, error })?;
        Ok(Some(self.base.view(fields)))
    }

    /// Skips the next record if [`try_next`](Self::try_next) would refuse its size, and returns its entry.
    ///
    /// # Errors
    /// As `try_next`. Here [`BatchError::TooLarge`] means that a compressed block is too large, which cannot
    /// be skipped.
    pub fn skip_large(&mut self) -> Result<Option<Entry>, BatchError> {
        if !self.cursor.is_compressed()
            || self.cursor.index == self.cursor.count
            || self.cursor.locate(self.limit)?.is_some_and(|(_, len)| len <= self.limit)
        {
            return Ok(None);
        }
        Ok(Some(Entry::new(self.base, skip::skip_large_record(&mut self.cursor)?)))
    }
}

/// A record without its key, value and headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Offset in the partition.
    pub offset: i64,
    /// Offset minus the batch's base offset, as written.
    pub offset_delta: i32,
    /// Timestamp in milliseconds. The append time if the batch has the timestamp type LogAppendTime.
    pub timestamp: i64,
    /// True if the record has a key.
    pub has_key: bool,
    /// Size of the record in bytes, without its length field.
    pub size: usize,
}

impl Entry {
    #[inline(always)]
    fn new(base: Base, summary: skip::RecordSummary) -> Self {
        Self {
            offset: base.offset(summary.offset_delta),
            offset_delta: summary.offset_delta,
            timestamp: base.timestamp(summary.timestamp_delta),
            has_key: summary.has_key,
            size: summary.size,
        }
    }
}

/// A reader of the records of a batch, without their keys and values. Checks every field, and needs little
/// memory even for large records.
#[derive(Debug)]
pub struct Entries<'a> {
    cursor: Cursor<'a>,
    base: Base,
}

impl<'a> Entries<'a> {
    /// Refuses payloads of more than `limit` decompressed bytes, and blocks of more than `block`.
    pub(crate) fn new(batch: &'a Batch, limit: u64, block: usize) -> Result<Self, BatchError> {
        let cursor = Cursor::new(&batch.header, batch.payload(), limit, block)?;
        Ok(Self { base: cursor.base(), cursor })
    }

    /// Decompresses into a separate memory mapping, which is returned to the kernel when the reader is
    /// dropped. Call it before the first read.
    pub(crate) fn use_own_mapping(&mut self) {
        if let Source::Stream(stream) = &mut self.cursor.source {
            stream.window = crate::compression::Buffer::mapped();
        }
    }

    /// Returns the next record, or `None` after the last one.
    ///
    /// # Errors
    /// As [`Records::try_next`].
    #[inline]
    pub fn try_next(&mut self) -> Result<Option<Entry>, BatchError> {
        let index = self.cursor.index;
        if index == self.cursor.count {
            return self.cursor.check_end().map(|()| None);
        }
        let summary = match self.cursor.locate(MAX_HELD_BYTES)? {
            Some((at, len)) => {
                let fields = record::parse(self.cursor.take(at, len));
                fields
                    .map(|fields| skip::RecordSummary::of(&fields, len))
                    .map_err(|error| self.error(index, error))?
            }
            None => skip::skip_large_record(&mut self.cursor)?,
        };
        Ok(Some(Entry::new(self.base, summary)))
    }

    /// Calls `each` with the index and entry of every remaining record. This is the fastest way to read them
    /// all.
    ///
    /// # Errors
    /// As [`Records::try_next`].
    pub fn for_each(mut self, mut each: impl FnMut(i32, Entry)) -> Result<(), BatchError> {
        loop {
            let base = self.base;
            // Reads all records that are complete in the payload or in the decompressed chunk.
            self.cursor.for_each_complete_record(|index, fields, size| {
                each(index, Entry::new(base, skip::RecordSummary::of(fields, size)));
            })?;
            // The next record continues in the next chunk, or is malformed, or does not exist.
            let index = self.cursor.index;
            match self.try_next()? {
                Some(entry) => each(index, entry),
                None => return Ok(()),
            }
        }
    }

    /// Same as [`for_each`](Self::for_each), and also passes each record. Passes `None` for a compressed
    /// record of more than `max_held_bytes` bytes that is not in memory.
    pub(crate) fn for_each_record(
        mut self,
        max_held_bytes: usize,
        mut each: impl FnMut(i32, Entry, Option<&RecordView<'_>>),
    ) -> Result<(), BatchError> {
        let base = self.base;
        loop {
            self.cursor.for_each_complete_record(|index, fields, size| {
                each(
                    index,
                    Entry::new(base, skip::RecordSummary::of(fields, size)),
                    Some(&base.view(*fields)),
                );
            })?;
            let index = self.cursor.index;
            if index == self.cursor.count {
                return self.cursor.check_end();
            }
            // If `locate` succeeds, the record is complete in the window, and the next iteration reads it.
            if self.cursor.locate(max_held_bytes)?.is_none() {
                each(index, Entry::new(base, skip::skip_large_record(&mut self.cursor)?), None);
            }
        }
    }

    #[cold]
    fn error(&self, index: i32, error: RecordError) -> BatchError {
        BatchError::Record { index, error }
    }
}

#[cfg(test)]
mod tests;
