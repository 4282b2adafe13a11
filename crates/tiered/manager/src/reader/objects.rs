//! The verified contents of a segment's objects, as the caches keep them.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use ottla_tiered_core::{FormatError, RemoteSegment, SegmentId, indexes::Indexes, manifest::Manifest};
use ottla_types::Offset;

/// Consecutive chunks of a segment. They are one download, and one value in the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Span {
    pub(super) segment: SegmentId,
    pub(super) start: usize,
    /// The number after that of its last chunk.
    pub(super) end: usize,
}

impl Span {
    pub(super) fn numbers(self) -> Range<usize> {
        self.start..self.end
    }
}

/// The manifest and the indexes of a segment.
pub(super) struct Layout {
    pub(super) segment: Arc<RemoteSegment>,
    pub(super) manifest: Manifest,
    pub(super) indexes: Indexes,
}

/// The batches of a span.
pub(super) struct Batches {
    bytes: Bytes,
    marks: Vec<Mark>,
}

/// Facts about one batch.
struct Mark {
    offsets: Range<Offset>,
    max_timestamp: i64,
    /// Position of its first byte in the span.
    position: u32,
    is_transactional: bool,
}

/// Consecutive batches of a span. There may be none.
pub(super) struct Run {
    pub(super) bytes: Bytes,
    /// The offset after its last batch. 0 without batches.
    pub(super) end: Offset,
    pub(super) is_transactional: bool,
    /// True if further wanted batches of the span did not fit.
    pub(super) is_cut: bool,
}

impl Layout {
    /// Returns the size of a span in bytes.
    pub(super) fn span_bytes(&self, span: Span) -> u64 {
        let bytes = self.indexes.chunks.join(span.numbers()).bytes;
        bytes.end - bytes.start
    }
}

impl Batches {
    /// Unpacks and checks the downloaded bytes of a span. This reads each byte, so no worker may call it.
    pub(super) fn verify(layout: &Layout, span: Span, stored: Bytes) -> Result<Self, FormatError> {
        let chunk = layout.indexes.chunks.join(span.numbers());
        let bytes = layout.manifest.unpack(chunk.bytes.clone(), stored)?;
        let mut marks = Vec::new();
        chunk.verify(&layout.segment, &bytes, |position, header| {
            marks.push(Mark {
                offsets: header.base_offset..header.next_offset(),
                max_timestamp: header.max_timestamp,
                // The size of a segment has 32 bits.
                position: position as u32,
                is_transactional: header.is_transactional(),
            });
        })?;
        marks.shrink_to_fit();
        Ok(Self { bytes, marks })
    }

    /// Returns the memory of this value in bytes.
    pub(super) fn memory(&self) -> u64 {
        (self.bytes.len() + size_of_val(self.marks.as_slice())) as u64
    }

    /// Returns the offset after the last batch.
    pub(super) fn end(&self) -> Offset {
        self.marks.last().map_or(0, |mark| mark.offsets.end)
    }

    /// Returns the position of a batch. After the last one, it is the size of the span.
    fn position(&self, batch: usize) -> usize {
        self.marks.get(batch).map_or(self.bytes.len(), |mark| mark.position as usize)
    }

    /// Returns the numbers of the batches that end in `offsets`, and begin before `before`.
    fn select(&self, offsets: &Range<Offset>, before: Offset) -> Range<usize> {
        let first = self.marks.partition_point(|mark| mark.offsets.end <= offsets.start);
        let is_wanted = |mark: &Mark| mark.offsets.start < before && mark.offsets.end <= offsets.end;
        first..first + self.marks[first..].partition_point(is_wanted)
    }

    /// Returns the first batches of [`select`](Self::select) that fit into `max_bytes`. With `at_least_one`,
    /// the first batch always fits.
    pub(super) fn run(
        &self,
        offsets: &Range<Offset>,
        before: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Run {
        let wanted = self.select(offsets, before);
        let start = self.position(wanted.start);
        let fits = |batch: &usize| {
            self.position(batch + 1) - start <= max_bytes || (at_least_one && *batch == wanted.start)
        };
        let end = wanted.clone().find(|batch| !fits(batch)).unwrap_or(wanted.end);
        let marks = &self.marks[wanted.start..end];
        Run {
            bytes: self.bytes.slice(start..self.position(end)),
            end: marks.last().map_or(0, |mark| mark.offsets.end),
            is_transactional: marks.iter().any(|mark| mark.is_transactional),
            is_cut: end < wanted.end,
        }
    }

    /// Returns the first batch in `offsets` that has this timestamp or a later one, and the offset after it.
    pub(super) fn first_at(&self, offsets: &Range<Offset>, timestamp: i64) -> Option<(Bytes, Offset)> {
        let batch =
            self.select(offsets, offsets.end).find(|at| self.marks[*at].max_timestamp >= timestamp)?;
        Some((
            self.bytes.slice(self.position(batch)..self.position(batch + 1)),
            self.marks[batch].offsets.end,
        ))
    }
}
