//! The verified contents of a segment's objects, as the caches keep them.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use ottla_tiered_core::{FormatError, RemoteSegment, SegmentId, indexes::Indexes, manifest::Manifest};
use ottla_types::Offset;

/// Consecutive chunks of a segment, which are downloaded together and cached as one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Span {
    pub(super) segment: SegmentId,
    pub(super) start: usize,
    /// The number of its last chunk, plus one.
    pub(super) end: usize,
}

impl Span {
    pub(super) fn numbers(self) -> Range<usize> {
        self.start..self.end
    }
}

/// The manifest and the indexes of a segment.
pub(super) struct SegmentLayout {
    pub(super) segment: Arc<RemoteSegment>,
    pub(super) manifest: Manifest,
    pub(super) indexes: Indexes,
}

/// The batches of a span.
pub(super) struct Batches {
    bytes: Bytes,
    infos: Vec<BatchInfo>,
}

/// The metadata of one batch.
struct BatchInfo {
    offsets: Range<Offset>,
    max_timestamp: i64,
    /// Position of its first byte in the span.
    position: u32,
    is_transactional: bool,
}

/// Consecutive batches of a span. There may be none.
pub(super) struct BatchRun {
    pub(super) bytes: Bytes,
    /// The offset after the last batch, or 0 if there are no batches.
    pub(super) end: Offset,
    pub(super) is_transactional: bool,
    /// True if further wanted batches of the span did not fit.
    pub(super) has_more: bool,
}

impl SegmentLayout {
    /// Returns the size of a span in bytes.
    pub(super) fn span_bytes(&self, span: Span) -> u64 {
        let bytes = self.indexes.chunks.join(span.numbers()).bytes;
        bytes.end - bytes.start
    }
}

impl Batches {
    /// Decompresses and verifies the downloaded bytes of a span. This reads every byte, so it must not run on
    /// an async worker.
    pub(super) fn verify(layout: &SegmentLayout, span: Span, stored: Bytes) -> Result<Self, FormatError> {
        let chunk = layout.indexes.chunks.join(span.numbers());
        let bytes = layout.manifest.unpack(chunk.bytes.clone(), stored)?;
        let mut infos = Vec::new();
        chunk.verify(&layout.segment, &bytes, |position, header| {
            infos.push(BatchInfo {
                offsets: header.base_offset..header.next_offset(),
                max_timestamp: header.max_timestamp,
                // The cast is safe because a segment's size fits into 32 bits.
                position: position as u32,
                is_transactional: header.is_transactional(),
            });
        })?;
        infos.shrink_to_fit();
        Ok(Self { bytes, infos })
    }

    /// Returns the memory that this value uses, in bytes.
    pub(super) fn memory(&self) -> u64 {
        (self.bytes.len() + size_of_val(self.infos.as_slice())) as u64
    }

    /// Returns the offset after the last batch.
    pub(super) fn end(&self) -> Offset {
        self.infos.last().map_or(0, |info| info.offsets.end)
    }

    /// Returns the byte position of a batch, or the size of the span if `batch` is past the last one.
    fn position(&self, batch: usize) -> usize {
        self.infos.get(batch).map_or(self.bytes.len(), |info| info.position as usize)
    }

    /// Returns the numbers of the batches that end in `offsets`, and begin before `before`.
    fn select(&self, offsets: &Range<Offset>, before: Offset) -> Range<usize> {
        let first = self.infos.partition_point(|info| info.offsets.end <= offsets.start);
        let is_wanted = |info: &BatchInfo| info.offsets.start < before && info.offsets.end <= offsets.end;
        first..first + self.infos[first..].partition_point(is_wanted)
    }

    /// Returns as many batches of [`select`](Self::select) as fit into `max_bytes`. With `at_least_one`, the
    /// first batch is returned even if it is larger.
    pub(super) fn fitting_run(
        &self,
        offsets: &Range<Offset>,
        before: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> BatchRun {
        let wanted = self.select(offsets, before);
        let start = self.position(wanted.start);
        let fits = |batch: &usize| {
            self.position(batch + 1) - start <= max_bytes || (at_least_one && *batch == wanted.start)
        };
        let end = wanted.clone().find(|batch| !fits(batch)).unwrap_or(wanted.end);
        let infos = &self.infos[wanted.start..end];
        BatchRun {
            bytes: self.bytes.slice(start..self.position(end)),
            end: infos.last().map_or(0, |info| info.offsets.end),
            is_transactional: infos.iter().any(|info| info.is_transactional),
            has_more: end < wanted.end,
        }
    }

    /// Returns the first batch in `offsets` that has this timestamp or a later one, and the offset after it.
    pub(super) fn first_at(&self, offsets: &Range<Offset>, timestamp: i64) -> Option<(Bytes, Offset)> {
        let batch =
            self.select(offsets, offsets.end).find(|at| self.infos[*at].max_timestamp >= timestamp)?;
        Some((
            self.bytes.slice(self.position(batch)..self.position(batch + 1)),
            self.infos[batch].offsets.end,
        ))
    }
}
