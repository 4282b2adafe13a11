//! Builds *excerpts*: batches that contain only the acquired records of a stored batch (ADR 0063).
//!
//! A group with retry backoff or per-key ordering returns to the same batch many times, and sending the whole
//! batch each time would waste bandwidth. To a consumer, an excerpt looks like a compacted batch, because its
//! records keep their offsets and timestamps. It is uncompressed and has no producer id. This module does no
//! I/O.

mod cache;
#[cfg(test)]
mod tests;

use std::ops::Range;

use ottla_records::{Batch, BatchBuilder, BatchHeader, Codec, RecordView, TimestampType};
use ottla_types::Offset;

pub(crate) use cache::{BatchId, Cache};

/// Size in bytes at which a page of an unpacked batch is full. Building an excerpt reads whole pages.
const PAGE_BYTES: usize = 2 << 10;
/// Maximum size in bytes of a tiny batch, and the maximum average size of its records.
const TINY_BATCH: usize = 1 << 10;
const TINY_RECORD: usize = 46;
/// Maximum number of records in a compressed tiny batch. Tiny batches are not cached, so such a batch may be
/// decompressed once for each of its records.
const TINY_COMPRESSED: usize = 8;
/// Bytes that a codec adds to records that it cannot compress.
const FRAME_BYTES: usize = 32;

/// True if the header makes up a large part of a batch. Such batches are always turned into excerpts, so that
/// they can be joined under one header.
pub(crate) fn is_tiny(header: &BatchHeader) -> bool {
    let records = usize::try_from(header.records_count).unwrap_or(0);
    let frame = match header.compression() {
        Ok(Codec::None) => 0,
        Ok(_) if records <= TINY_COMPRESSED => FRAME_BYTES,
        _ => return false,
    };
    header.size_in_bytes() <= TINY_BATCH.min(BatchHeader::LEN + frame + records * TINY_RECORD)
}

/// A range of a batch's records, split into small uncompressed batches (*pages*), so that one record can be
/// found without decoding the whole batch.
#[derive(Debug)]
pub(crate) struct UnpackedBatch {
    /// The pages have all records with these offsets.
    offsets: Range<Offset>,
    pages: Vec<Batch>,
    /// The memory of the pages.
    pub(crate) bytes: usize,
}

impl UnpackedBatch {
    /// Unpacks the records from `from` on, as far as they fit into `max_bytes`. `None` if one is malformed.
    pub(crate) fn unpack(batch: &Batch, from: Offset, max_bytes: usize) -> Option<Self> {
        let mut unpacked = Self { offsets: from..batch.header.next_offset(), pages: Vec::new(), bytes: 0 };
        let mut page = builder(&batch.header, from);
        each_record(batch, |record| {
            if record.offset < from {
                return true;
            }
            if page.size_in_bytes() >= PAGE_BYTES {
                unpacked.add(std::mem::replace(&mut page, builder(&batch.header, record.offset)));
            }
            if unpacked.bytes + size_with(&page, record) > max_bytes {
                unpacked.offsets.end = record.offset;
                return false;
            }
            page.append_copy(record);
            true
        })?;
        unpacked.add(page);
        Some(unpacked)
    }

    fn add(&mut self, page: BatchBuilder) {
        self.bytes += page.size_in_bytes() + 2 * size_of::<Batch>();
        // The copy drops the builder's spare capacity.
        self.pages.extend(Batch::parse(&page.build().to_vec().into(), 0));
    }

    /// Returns the pages, if they have all records with the `wanted` offsets.
    pub(crate) fn pages_with(&self, wanted: &[Range<Offset>]) -> Option<&[Batch]> {
        let span = span(wanted)?;
        (self.offsets.start <= span.start && span.end <= self.offsets.end).then_some(&self.pages)
    }
}

/// Returns a batch with the `wanted` offsets of the stored batch that has this header. `sources` is either
/// that batch or its pages. Returns `None` if the stored batch is malformed or smaller than the excerpt.
pub(crate) fn excerpt(header: &BatchHeader, sources: &[Batch], wanted: &[Range<Offset>]) -> Option<Batch> {
    let span = span(wanted)?;
    // Returns the first wanted offset at or after `from`, or `Offset::MAX` if there is none.
    let next_wanted = |from: Offset| {
        let next = wanted.get(wanted.partition_point(|offsets| offsets.end <= from));
        next.map_or(Offset::MAX, |offsets| offsets.start.max(from))
    };
    let mut excerpt = builder(header, span.start);
    let mut fits = true;
    let mut next = span.start;
    // Decode only the sources that contain a wanted offset.
    while fits
        && let Some(source) = sources.get(sources.partition_point(|it| it.header.next_offset() <= next))
    {
        each_record(source, |record| {
            if next_wanted(record.offset) == record.offset {
                fits = size_with(&excerpt, record) <= header.size_in_bytes();
                if fits {
                    excerpt.append_copy(record);
                }
            }
            // Stop when the excerpt would be too large, or after the last wanted record.
            fits && record.offset + 1 < span.end
        })?;
        next = next_wanted(source.header.next_offset());
    }
    fits.then(|| Batch::parse(&excerpt.last_offset(span.end - 1).build(), 0).ok())?
}

/// Joins consecutive excerpts whose header fields are compatible, because a batch header is larger than a
/// small record.
pub(crate) fn join(mut excerpts: &[Batch]) -> Vec<bytes::Bytes> {
    let mut joined = Vec::new();
    while let Some(first) = excerpts.first() {
        let is_compatible = |next: &&Batch| {
            next.header.partition_leader_epoch == first.header.partition_leader_epoch
                && append_time(&next.header) == append_time(&first.header)
                && next.header.last_offset() - first.header.base_offset <= i32::MAX.into()
        };
        // Split off the leading excerpts that can share one header.
        let compatible;
        (compatible, excerpts) = excerpts.split_at(excerpts.iter().take_while(is_compatible).count());
        let mut joined_batch = builder(&first.header, first.header.base_offset);
        for excerpt in compatible {
            each_record(excerpt, |record| {
                joined_batch.append_copy(record);
                true
            });
            joined_batch = joined_batch.last_offset(excerpt.header.last_offset());
        }
        joined.push(joined_batch.build());
    }
    joined
}

/// Calls `visit` for each record until it returns false. `None` if a record is malformed or out of order.
fn each_record(batch: &Batch, mut visit: impl FnMut(&RecordView<'_>) -> bool) -> Option<()> {
    let mut records = batch.records().ok()?;
    let mut possible = batch.header.base_offset..batch.header.next_offset();
    while let Some(record) = records.try_next().ok()? {
        if !possible.contains(&record.offset) {
            return None;
        }
        possible.start = record.offset + 1;
        if !visit(&record) {
            break;
        }
    }
    Some(())
}

/// Starts a batch with those fields of `header` that consumers expose to applications.
fn builder(header: &BatchHeader, base_offset: Offset) -> BatchBuilder {
    let builder = BatchBuilder::new(base_offset).leader_epoch(header.partition_leader_epoch);
    match append_time(header) {
        Some(time) => builder.log_append_time(time),
        None => builder,
    }
}

fn append_time(header: &BatchHeader) -> Option<i64> {
    (header.timestamp_type() == TimestampType::LogAppendTime).then_some(header.max_timestamp)
}

fn size_with(builder: &BatchBuilder, record: &RecordView<'_>) -> usize {
    builder.size_with(record.timestamp, record.key, record.value, record.headers)
}

fn span(ranges: &[Range<Offset>]) -> Option<Range<Offset>> {
    Some(ranges.first()?.start..ranges.last()?.end)
}
