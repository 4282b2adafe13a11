//! The reader's caches, which hold downloaded objects and request missing ones. They neither read a clock nor
//! spawn tasks.
//!
//! One cache holds layouts, the parsed manifests and indexes of segments. The other holds [`Span`]s,
//! consecutive chunks of a segment that are downloaded together.

use std::{
    ops::Range,
    sync::Arc,
    task::{Poll, ready},
};

use bytes::Bytes;
use ottla_replica_manager::RemoteRecords;
use ottla_storage_core::{AbortedTransaction, Lineage};
use ottla_tiered_core::{RemoteSegment, SegmentId, SegmentRange};
use ottla_types::{LeaderEpoch, Millis, Offset, TopicPartitionId};

use super::{
    IDLE_MS, UNREAD_IDLE_MS,
    cache::{Cache, Corrupt, DownloadFailure},
    memo::Memo,
    objects::{Batches, SegmentLayout, Span},
    spans::{Chunks, next_span},
    streams::Streams,
};

/// A segment and the number of one of its chunks.
pub(super) type ChunkId = (SegmentId, usize);

/// Identifies a read by its first segment, the log's [`latest_epoch`], and its first offset.
pub(super) type ReadId = (SegmentId, LeaderEpoch, Offset);

/// Placeholder for the number of a segment's last chunk, for use when the chunk count is unknown.
pub(super) const LAST_CHUNK: usize = usize::MAX;

/// Reason why a request fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RemoteReadError {
    /// An object is missing or corrupt. The download has already reported this.
    Corrupt,
    /// No segment has these offsets.
    Gap(Range<Offset>),
}

impl From<Corrupt> for RemoteReadError {
    fn from(_: Corrupt) -> Self {
        Self::Corrupt
    }
}

impl From<Range<Offset>> for RemoteReadError {
    fn from(offsets: Range<Offset>) -> Self {
        Self::Gap(offsets)
    }
}

/// The result of a request, or `Pending` while it waits for a download.
pub(super) type CachePoll<T> = Poll<Result<T, RemoteReadError>>;

/// Returns the log's latest leader epoch. It is part of the keys of memos, because a new leader may have
/// different records at the same offsets.
pub(super) fn latest_epoch(log: &Lineage) -> LeaderEpoch {
    log.epochs.latest().map_or(-1, |(epoch, _)| epoch)
}

/// Identifies an [`AbortScan`] by its first segment, the log's [`latest_epoch`], and the end of the offsets
/// that the log shares with that segment.
pub(super) type AbortScanId = (SegmentId, LeaderEpoch, Offset);

/// A search through later segments for the abort markers of transactions that began before some offset.
#[derive(Clone)]
pub(super) struct AbortScan {
    /// The aborted transactions found so far, ordered by the offsets of their markers.
    pub(super) aborted: Vec<AbortedTransaction>,
    /// The offset at which the search continues, or `Offset::MAX` if no relevant marker can follow.
    pub(super) next: Offset,
}

/// The batches for one read.
#[derive(Default)]
pub(super) struct GatheredBatches {
    pub(super) records: RemoteRecords,
    pub(super) bytes: usize,
    pub(super) is_transactional: bool,
    /// The segments that the read has visited, each with the offsets that the log shares with it.
    pub(super) segments: Vec<(Arc<SegmentLayout>, Range<Offset>)>,
    /// The spans that the batches come from, each with a flag that is true if the span is spent, which means
    /// that the reader no longer needs it.
    pub(super) spans: Vec<(Span, bool)>,
}

/// All state that the reader keeps between calls.
///
/// A request may need more downloads than fit into a cache at once. The memos record its progress, so that it
/// resumes where it stopped.
#[derive(Default)]
pub(super) struct Caches {
    pub(super) layouts: Cache<SegmentId, Arc<SegmentLayout>, Arc<RemoteSegment>>,
    pub(super) chunks: Chunks,
    /// The offset after the last chunk of each recent span. The offset index is too sparse to provide it.
    ends: Memo<ChunkId, Offset>,
    /// The offset that each unfinished search for a timestamp has reached.
    pub(super) searches: Memo<(TopicPartitionId, LeaderEpoch, i64), Offset>,
    /// Searches for the markers of transactions that are still open at the end of the offsets that the log
    /// shares with a segment.
    pub(super) abort_scans: Memo<AbortScanId, AbortScan>,
    /// The unfinished scan that each read waits for.
    pub(super) awaited_scans: Memo<ReadId, AbortScanId>,
    pub(super) streams: Streams,
}

/// Returns the download job for a segment's layout, with an estimate of the layout's size in memory.
pub(super) fn layout_job(segment: &Arc<RemoteSegment>) -> (&Arc<RemoteSegment>, u64) {
    (segment, u64::from(segment.size) / 1000)
}

impl Caches {
    /// Returns the layout of a segment, or demands it.
    pub(super) fn layout(
        &mut self,
        segment: &Arc<RemoteSegment>,
        now: Millis,
    ) -> CachePoll<Arc<SegmentLayout>> {
        let layout = ready!(self.layouts.demand(segment.id, layout_job(segment), segment.partition, now))?;
        // The caller now holds the layout, so the cache may evict it when it needs the memory.
        self.layouts.set_spent(segment.id, true, now);
        Poll::Ready(Ok(layout))
    }

    /// Returns the batches of a span, or demands them.
    pub(super) fn batches(
        &mut self,
        layout: &Arc<SegmentLayout>,
        span: Span,
        now: Millis,
    ) -> CachePoll<Arc<Batches>> {
        let job = (layout, layout.span_bytes(span));
        self.chunks.demand(span, job, layout.segment.partition, now).map_err(RemoteReadError::from)
    }

    /// Ends the download of a span.
    pub(super) fn finish_span(
        &mut self,
        layout: &SegmentLayout,
        span: Span,
        result: Result<Batches, DownloadFailure>,
        now: Millis,
    ) {
        let id = layout.segment.id;
        if let Ok(batches) = &result {
            self.ends.insert((id, span.end - 1), batches.end(), now);
            if span.end == layout.indexes.chunks.count() {
                self.ends.insert((id, LAST_CHUNK), batches.end(), now);
            }
        }
        let result = result.map(|batches| (batches.memory(), batches));
        self.chunks.finish(span, result.map(|(bytes, batches)| (Arc::new(batches), bytes)), now);
    }

    /// True if the chunk is known to have no record at or after `offset`.
    pub(super) fn chunk_ends_by(&mut self, chunk: ChunkId, offset: Offset, now: Millis) -> bool {
        self.ends.get(chunk, now).is_some_and(|end| *end <= offset)
    }

    /// Returns the numbers of the chunks that may have records at or after `offset`.
    pub(super) fn chunks_from(
        &mut self,
        layout: &SegmentLayout,
        offset: Offset,
        now: Millis,
    ) -> Range<usize> {
        let mut first = layout.indexes.chunk_of_offset(offset);
        let count = layout.indexes.chunks.count();
        while first < count && self.chunk_ends_by((layout.segment.id, first), offset, now) {
            first += 1;
        }
        first..count
    }

    /// Searches one span for a batch with this timestamp or a later one. Returns the batch, if any, and the
    /// offset at which the search continues, which is always after the start of `range`.
    pub(super) fn search(
        &mut self,
        range: &SegmentRange,
        timestamp: i64,
        now: Millis,
    ) -> CachePoll<(Option<Bytes>, Offset)> {
        let SegmentRange { segment, offsets } = range;
        let layout = ready!(self.layout(segment, now))?;
        let mut numbers = self.chunks_from(&layout, offsets.start, now);
        numbers.start = numbers.start.max(layout.indexes.chunk_of_time(timestamp));
        let span_bytes = self.streams.span_bytes(self.chunks.limits.bytes);
        while let Some(span) = next_span(&self.chunks, &layout, &mut numbers, span_bytes) {
            let batches = ready!(self.batches(&layout, span, now))?;
            // A search reads each span only once, so the span is spent at once.
            self.chunks.set_spent(span, true, now);
            if let Some((batch, next)) = batches.first_at(offsets, timestamp) {
                return Poll::Ready(Ok((Some(batch), next)));
            }
            if batches.end() > offsets.start {
                return Poll::Ready(Ok((None, batches.end().min(offsets.end))));
            }
        }
        Poll::Ready(Ok((None, offsets.end)))
    }

    /// Frees idle memory, and starts downloads that were waiting for a timer.
    pub(super) fn upkeep(&mut self, now: Millis) {
        self.layouts.upkeep(now);
        self.chunks.upkeep(now);
        // Memos live longer while downloads are pending, because a waiting reader may retry only after a long
        // queue has drained.
        // True if either cache has a queued or running download.
        let is_busy =
            self.layouts.queued_and_running() != (0, 0) || self.chunks.queued_and_running() != (0, 0);
        let idle_ms = if is_busy { UNREAD_IDLE_MS } else { IDLE_MS };
        self.ends.expire(now, UNREAD_IDLE_MS);
        self.searches.expire(now, idle_ms);
        self.abort_scans.expire(now, idle_ms);
        self.awaited_scans.expire(now, idle_ms);
        self.streams.expire(now);
    }
}
