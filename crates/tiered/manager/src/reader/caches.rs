//! Answers reads from the caches, and asks them for downloads. It has no clock and no tasks.

use std::{
    ops::Range,
    sync::Arc,
    task::{Poll, ready},
};

use bytes::Bytes;
use ottla_replica_manager::{RemoteRead, RemoteRecords};
use ottla_storage_core::Lineage;
use ottla_tiered_core::{Found, RemoteSegment, SegmentId, Segments};
use ottla_types::{LeaderEpoch, Millis, Offset, TopicPartitionId};

use super::{
    CHUNK_BYTES, IDLE_MS, UNREAD_IDLE_MS,
    aborted::{Walk, WalkId, has_later_aborts},
    cache::{Cache, Damaged, Failure, MIN_ENTRY_BYTES},
    chain::{Chain, weight},
    memo::Memo,
    objects::{Batches, Layout},
    spans::Span,
    streams::Streams,
};

/// A segment and the number of one of its chunks.
pub(super) type ChunkId = (SegmentId, usize);

/// The first segment of a read, the log's version, and the read's first offset.
pub(super) type ReadId = (SegmentId, LeaderEpoch, Offset);

/// Stands for the last chunk of a segment, while the number of its chunks is unknown.
const LAST_CHUNK: usize = usize::MAX;

/// Reason why a request fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Unreadable {
    /// An object is missing or damaged. Its download has reported that.
    Damaged,
    /// No segment has these offsets.
    Gap(Range<Offset>),
}

impl From<Damaged> for Unreadable {
    fn from(_: Damaged) -> Self {
        Self::Damaged
    }
}

impl From<Range<Offset>> for Unreadable {
    fn from(offsets: Range<Offset>) -> Self {
        Self::Gap(offsets)
    }
}

/// The answer to a request, unless it waits for a download.
pub(super) type Answer<T> = Poll<Result<T, Unreadable>>;

/// Returns the log's latest epoch. Memos have it in their keys, as a new leader may have other records.
pub(super) fn version(log: &Lineage) -> LeaderEpoch {
    log.epochs.latest().map_or(-1, |(epoch, _)| epoch)
}

/// The batches for one read.
#[derive(Default)]
pub(super) struct Gathered {
    pub(super) records: RemoteRecords,
    pub(super) bytes: usize,
    pub(super) is_transactional: bool,
    /// The segments that the read has passed, each with the offsets that the log shares with it.
    pub(super) segments: Vec<(Arc<Layout>, Range<Offset>)>,
    /// The spans of the batches, each with true if it is spent.
    spans: Vec<(Span, bool)>,
}

/// All that the reader keeps between calls.
///
/// A request may need more downloads than fit into a cache together. The memos let it go on where it was.
#[derive(Default)]
pub(super) struct Caches {
    pub(super) layouts: Cache<SegmentId, Arc<Layout>, Arc<RemoteSegment>>,
    pub(super) chunks: Cache<Span, Arc<Batches>, Arc<Layout>>,
    /// The offset after the last chunk of each recent span. An index is too sparse to tell it.
    ends: Memo<ChunkId, Offset>,
    /// The offset that each unfinished search for a timestamp has reached.
    pub(super) searches: Memo<(TopicPartitionId, LeaderEpoch, i64), Offset>,
    /// Searches for the markers of transactions that are open where the log leaves a segment.
    pub(super) walks: Memo<WalkId, Walk>,
    /// The unfinished walk that each read waits for.
    pub(super) awaited: Memo<ReadId, WalkId>,
    streams: Streams,
}

/// Returns the job for a segment's layout, with a guess at its memory.
fn layout_job(segment: &Arc<RemoteSegment>) -> (&Arc<RemoteSegment>, u64) {
    (segment, u64::from(segment.size) / 1000)
}

impl Caches {
    /// Returns the layout of a segment, or demands it.
    pub(super) fn layout(&mut self, segment: &Arc<RemoteSegment>, now: Millis) -> Answer<Arc<Layout>> {
        let layout = ready!(self.layouts.demand(segment.id, layout_job(segment), segment.partition, now))?;
        self.layouts.set_spent(segment.id, true, now);
        Poll::Ready(Ok(layout))
    }

    /// Returns the batches of a span, or demands them.
    fn batches(&mut self, layout: &Arc<Layout>, span: Span, now: Millis) -> Answer<Arc<Batches>> {
        let job = (layout, layout.span_bytes(span));
        self.chunks.demand(span, job, layout.segment.partition, now).map_err(Unreadable::from)
    }

    /// Ends the download of a span.
    pub(super) fn finish_span(
        &mut self,
        layout: &Layout,
        span: Span,
        result: Result<Batches, Failure>,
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
    fn is_before(&mut self, chunk: ChunkId, offset: Offset, now: Millis) -> bool {
        self.ends.get(chunk, now).is_some_and(|end| *end <= offset)
    }

    /// Returns the numbers of the chunks that may have records at or after `offset`.
    fn chunks_from(&mut self, layout: &Layout, offset: Offset, now: Millis) -> Range<usize> {
        let mut first = layout.indexes.chunk_of_offset(offset);
        let count = layout.indexes.chunks.count();
        while first < count && self.is_before((layout.segment.id, first), offset, now) {
            first += 1;
        }
        first..count
    }

    /// Answers a read if its first batch is in memory, and reads ahead.
    pub(super) fn read(
        &mut self,
        segments: &Segments,
        log: &Lineage,
        read: &RemoteRead,
        now: Millis,
    ) -> Answer<RemoteRecords> {
        let chain = Chain::new(segments, log, read.offsets.start);
        let id = chain.found.first().map(|first| (first.segment.id, version(log), read.offsets.start));
        if read.wants_aborted
            && let Some(id) = id
        {
            ready!(self.resume_walk(segments, log, id, now));
        }
        let Poll::Ready(mut gathered) = self.gather(&chain, read, now)? else {
            self.read_ahead(&chain, read.offsets.start, None, now);
            return Poll::Pending;
        };
        if read.wants_aborted && gathered.is_transactional {
            gathered.records.aborted = ready!(self.aborted(segments, log, (id, &gathered), now))?;
        }
        self.read_ahead(&chain, read.offsets.start, Some(&gathered), now);
        Poll::Ready(Ok(gathered.records))
    }

    /// Collects the consecutive batches that are in memory. Demands the first one if it is not.
    fn gather(&mut self, chain: &Chain, read: &RemoteRead, now: Millis) -> Answer<Gathered> {
        let mut out = Gathered::default();
        for Found { segment, offsets } in &chain.found {
            if offsets.start >= read.offsets.end {
                break;
            }
            if self.is_before((segment.id, LAST_CHUNK), offsets.start, now) {
                continue;
            }
            if out.bytes > 0 && self.layouts.peek(segment.id, now).is_none() {
                return Poll::Ready(Ok(out));
            }
            let layout = ready!(self.layout(segment, now))?;
            let is_passed = ready!(self.gather_in(&layout, offsets, read, &mut out, now))?;
            let must_end = read.wants_aborted && out.is_transactional && has_later_aborts(&layout, offsets);
            out.segments.push((layout, offsets.clone()));
            if !is_passed || must_end {
                return Poll::Ready(Ok(out));
            }
        }
        if out.bytes == 0 && chain.end >= read.offsets.end {
            out.records.end = read.offsets.end;
        } else if let Some(gap) = chain.gap.clone()
            && out.bytes == 0
        {
            return Poll::Ready(Err(Unreadable::Gap(gap)));
        }
        Poll::Ready(Ok(out))
    }

    /// Adds the batches of one segment. True if it has added all that are wanted.
    fn gather_in(
        &mut self,
        layout: &Arc<Layout>,
        offsets: &Range<Offset>,
        read: &RemoteRead,
        out: &mut Gathered,
        now: Millis,
    ) -> Answer<bool> {
        // A new reader may be the first of hundreds, so it demands little.
        let continues = self.streams.continues(layout.segment.partition, read.offsets.start);
        let span_bytes =
            if continues { self.streams.span_bytes(self.chunks.limits.bytes) } else { CHUNK_BYTES };
        let mut numbers = self.chunks_from(layout, offsets.start, now);
        while let Some(span) = self.next_span(layout, &mut numbers, span_bytes) {
            let is_first = out.bytes == 0;
            if !is_first && self.chunks.peek(span, now).is_none() {
                return Poll::Ready(Ok(false));
            }
            let batches = ready!(self.batches(layout, span, now))?;
            let room = read.max_bytes.saturating_sub(out.bytes);
            let run = batches.run(offsets, read.offsets.end, room, is_first && read.at_least_one_batch);
            if !run.bytes.is_empty() {
                out.bytes += run.bytes.len();
                out.is_transactional |= run.is_transactional;
                out.records.end = run.end;
                out.records.parts.push(run.bytes);
                out.spans.push((span, run.end >= batches.end().min(offsets.end)));
            } else if batches.end() <= offsets.start {
                self.chunks.set_spent(span, true, now);
            } else if is_first && run.is_cut {
                // Other partitions have filled the response.
                self.chunks.protect(span, now);
            }
            if run.is_cut || batches.end() >= offsets.end.min(read.offsets.end) {
                return Poll::Ready(Ok(!run.is_cut));
            }
        }
        Poll::Ready(Ok(true))
    }

    /// Notes that a read from `from` was answered with `served`, or still waits. Starts the next downloads.
    fn read_ahead(&mut self, chain: &Chain, from: Offset, served: Option<&Gathered>, now: Millis) {
        let Some(first) = chain.found.first() else { return };
        let continues = self.streams.continues(first.segment.partition, from);
        // The last span comes first, because a spent one starts downloads that may evict it.
        for (span, is_spent) in served.into_iter().flat_map(|served| served.spans.iter().rev()) {
            if continues && !is_spent {
                self.chunks.protect(*span, now);
            } else {
                self.chunks.set_spent(*span, *is_spent, now);
            }
        }
        let (next, bytes) =
            served.map_or((from, 0), |served| (served.records.end.max(from), served.bytes as u64));
        let window =
            self.streams.note(first.segment.partition, (from, next), bytes, self.chunks.limits.bytes, now);
        self.fill_window(chain, next, window, now);
    }

    /// Starts the downloads for `window` bytes from the offset `next` on.
    fn fill_window(&mut self, chain: &Chain, next: Offset, window: u64, now: Millis) {
        let span_bytes = self.streams.span_bytes(self.chunks.limits.bytes);
        let mut distance = 0;
        let mut may_start = true;
        // Chunks can only be requested when their layout is there, so layouts are read twice as far ahead.
        for Found { segment, offsets } in chain.found.iter().filter(|found| found.offsets.end > next) {
            if distance > 2 * window || !self.layouts.read_ahead(segment.id, layout_job(segment), now) {
                return;
            }
            let Some(layout) = self.layouts.peek(segment.id, now) else {
                distance += weight(segment);
                continue;
            };
            let mut numbers = self.chunks_from(&layout, offsets.start.max(next), now);
            let last = layout.indexes.chunk_of_offset(offsets.end - 1).saturating_add(1);
            numbers.end = numbers.end.min(last + 1);
            while let Some(span) = self.next_span(&layout, &mut numbers, span_bytes) {
                let bytes = layout.span_bytes(span);
                may_start = may_start
                    && (distance == 0 || distance < window)
                    && self.chunks.read_ahead(span, (&layout, bytes), now);
                distance += bytes.max(MIN_ENTRY_BYTES);
                if distance > 2 * window {
                    return;
                }
            }
        }
    }

    /// Searches one span for a batch with this timestamp or a later one. Returns the batch if there is one,
    /// and the offset at which the search goes on. That is after the start of `found`.
    pub(super) fn search(
        &mut self,
        found: &Found,
        timestamp: i64,
        now: Millis,
    ) -> Answer<(Option<Bytes>, Offset)> {
        let Found { segment, offsets } = found;
        let layout = ready!(self.layout(segment, now))?;
        let mut numbers = self.chunks_from(&layout, offsets.start, now);
        numbers.start = numbers.start.max(layout.indexes.chunk_of_time(timestamp));
        let span_bytes = self.streams.span_bytes(self.chunks.limits.bytes);
        while let Some(span) = self.next_span(&layout, &mut numbers, span_bytes) {
            let batches = ready!(self.batches(&layout, span, now))?;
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

    /// Frees idle memory, and starts downloads that have waited for time to pass.
    pub(super) fn upkeep(&mut self, now: Millis) {
        self.layouts.upkeep(now);
        self.chunks.upkeep(now);
        // A waiting reader may ask again only after a long queue has emptied.
        let is_busy = self.layouts.downloads() != (0, 0) || self.chunks.downloads() != (0, 0);
        let idle_ms = if is_busy { UNREAD_IDLE_MS } else { IDLE_MS };
        self.ends.expire(now, UNREAD_IDLE_MS);
        self.searches.expire(now, idle_ms);
        self.walks.expire(now, idle_ms);
        self.awaited.expire(now, idle_ms);
        self.streams.expire(now);
    }
}
