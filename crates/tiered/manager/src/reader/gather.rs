//! Serves a fetch of remote records from the cache, and starts the downloads that the next fetches will need.
//!
//! Segments are divided into *chunks* of whole batches, which are downloaded and cached in *spans* of
//! consecutive chunks. Locating them takes the segment's *layout*, its manifest and indexes, which is cached
//! too. A read takes these steps:
//!
//! 1. Look up the *chain*, the consecutive remote segments from the fetch offset on.
//! 2. Gather the batches that are in memory. If the first one is not, queue its download and return
//!    `Pending`, so that the caller retries later.
//! 3. For `read_committed`, add the aborted transactions.
//! 4. Mark the spans that the reader has finished as *spent*, so that they are evicted first, and *protect*
//!    from eviction those that it will come back for.
//! 5. Read ahead. Reads that follow each other form a *stream*, whose read-ahead *window* grows with the
//!    bytes that it has read.

use std::{
    ops::Range,
    sync::Arc,
    task::{Poll, ready},
};

use ottla_replica_manager::{RemoteRead, RemoteRecords};
use ottla_storage_core::Lineage;
use ottla_tiered_core::{PartitionSegments, SegmentRange};
use ottla_types::{Millis, Offset};

use super::{
    CHUNK_BYTES,
    aborted::has_later_aborts,
    cache::MIN_ENTRY_BYTES,
    caches::{CachePoll, Caches, GatheredBatches, LAST_CHUNK, RemoteReadError, latest_epoch, layout_job},
    chain::{Chain, weight},
    objects::SegmentLayout,
    spans::next_span,
};

impl Caches {
    /// Serves a read if its first batch is in memory, and starts read-ahead.
    pub(super) fn read(
        &mut self,
        segments: &PartitionSegments,
        log: &Lineage,
        read: &RemoteRead,
        now: Millis,
    ) -> CachePoll<RemoteRecords> {
        let chain = Chain::new(segments, log, read.offsets.start);
        let id =
            chain.segments.first().map(|first| (first.segment.id, latest_epoch(log), read.offsets.start));
        if read.wants_aborted
            && let Some(id) = id
        {
            ready!(self.resume_abort_scan(segments, log, id, now));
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

    /// Collects the consecutive batches that are in memory. If the first one is not, queues its download.
    fn gather(&mut self, chain: &Chain, read: &RemoteRead, now: Millis) -> CachePoll<GatheredBatches> {
        let mut out = GatheredBatches::default();
        for SegmentRange { segment, offsets } in &chain.segments {
            if offsets.start >= read.offsets.end {
                break;
            }
            // Skip a segment whose last batch is known to end before the wanted offsets.
            if self.chunk_ends_by((segment.id, LAST_CHUNK), offsets.start, now) {
                continue;
            }
            // Once there are batches to return, do not wait for a download.
            if out.bytes > 0 && self.layouts.peek(segment.id, now).is_none() {
                return Poll::Ready(Ok(out));
            }
            let layout = ready!(self.layout(segment, now))?;
            let is_segment_complete =
                ready!(self.gather_from_segment(&layout, offsets, read, &mut out, now))?;
            // Stop at the end of a segment whose producer snapshot is needed to report aborted transactions.
            let must_end = read.wants_aborted && out.is_transactional && has_later_aborts(&layout, offsets);
            out.segments.push((layout, offsets.clone()));
            if !is_segment_complete || must_end {
                return Poll::Ready(Ok(out));
            }
        }
        // If the wanted offsets hold no batches, the read advances past them. A gap is an error only if there
        // is nothing to return before it.
        if out.bytes == 0 && chain.end >= read.offsets.end {
            out.records.end = read.offsets.end;
        } else if let Some(gap) = chain.gap.clone()
            && out.bytes == 0
        {
            return Poll::Ready(Err(RemoteReadError::Gap(gap)));
        }
        Poll::Ready(Ok(out))
    }

    /// Adds the batches of one segment to `out`. Returns true if it has added all of the segment's batches
    /// that the read wants.
    fn gather_from_segment(
        &mut self,
        layout: &Arc<SegmentLayout>,
        offsets: &Range<Offset>,
        read: &RemoteRead,
        out: &mut GatheredBatches,
        now: Millis,
    ) -> CachePoll<bool> {
        // A new reader may be the first of hundreds, so its first download is small.
        let continues = self.streams.continues(layout.segment.partition, read.offsets.start);
        let span_bytes =
            if continues { self.streams.span_bytes(self.chunks.limits.bytes) } else { CHUNK_BYTES };
        let mut chunk_numbers = self.chunks_from(layout, offsets.start, now);
        while let Some(span) = next_span(&self.chunks, layout, &mut chunk_numbers, span_bytes) {
            let is_first = out.bytes == 0;
            if !is_first && self.chunks.peek(span, now).is_none() {
                return Poll::Ready(Ok(false));
            }
            let batches = ready!(self.batches(layout, span, now))?;
            let bytes_left = read.max_bytes.saturating_sub(out.bytes);
            let run = batches.fitting_run(
                offsets,
                read.offsets.end,
                bytes_left,
                is_first && read.at_least_one_batch,
            );
            if !run.bytes.is_empty() {
                out.bytes += run.bytes.len();
                out.is_transactional |= run.is_transactional;
                out.records.end = run.end;
                out.records.parts.push(run.bytes);
                // The span is spent if the read has taken all of its batches that belong to the log.
                out.spans.push((span, run.end >= batches.end().min(offsets.end)));
            } else if batches.end() <= offsets.start {
                self.chunks.set_spent(span, true, now);
            } else if is_first && run.has_more {
                // Other partitions have filled the response, so the reader will come back for this span.
                self.chunks.protect(span, now);
            }
            if run.has_more || batches.end() >= offsets.end.min(read.offsets.end) {
                return Poll::Ready(Ok(!run.has_more));
            }
        }
        Poll::Ready(Ok(true))
    }

    /// Records that a read at `from` was answered with `served`, or is still waiting, and starts the next
    /// downloads.
    fn read_ahead(&mut self, chain: &Chain, from: Offset, served: Option<&GatheredBatches>, now: Millis) {
        let Some(first) = chain.segments.first() else { return };
        let continues = self.streams.continues(first.segment.partition, from);
        // Spans are handled in reverse, because marking one as spent starts downloads, which could evict the
        // last span before it is protected.
        for (span, is_spent) in served.into_iter().flat_map(|served| served.spans.iter().rev()) {
            // Only a sequential reader is likely to come back for the rest of a partly read span.
            if continues && !is_spent {
                self.chunks.protect(*span, now);
            } else {
                self.chunks.set_spent(*span, *is_spent, now);
            }
        }
        let (next, bytes) =
            served.map_or((from, 0), |served| (served.records.end.max(from), served.bytes as u64));
        let window = self.streams.record_read(
            first.segment.partition,
            (from, next),
            bytes,
            self.chunks.limits.bytes,
            now,
        );
        self.fill_window(chain, next, window, now);
    }

    /// Starts the downloads for the `window` bytes that begin at offset `next`.
    fn fill_window(&mut self, chain: &Chain, next: Offset, window: u64, now: Millis) {
        let span_bytes = self.streams.span_bytes(self.chunks.limits.bytes);
        // The number of bytes from `next` to the span that is considered.
        let mut distance = 0;
        let mut may_start = true;
        // Chunks can only be requested once their layout is cached, so layouts are read twice as far ahead.
        for SegmentRange { segment, offsets } in
            chain.segments.iter().filter(|range| range.offsets.end > next)
        {
            if distance > 2 * window || !self.layouts.read_ahead(segment.id, layout_job(segment), now) {
                return;
            }
            let Some(layout) = self.layouts.peek(segment.id, now) else {
                distance += weight(segment);
                continue;
            };
            let mut chunk_numbers = self.chunks_from(&layout, offsets.start.max(next), now);
            let last = layout.indexes.chunk_of_offset(offsets.end - 1).saturating_add(1);
            chunk_numbers.end = chunk_numbers.end.min(last + 1);
            while let Some(span) = next_span(&self.chunks, &layout, &mut chunk_numbers, span_bytes) {
                let bytes = layout.span_bytes(span);
                // The first span is requested even if the window is empty. Once a span is refused, the loop
                // continues only to measure the distance for the layouts.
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
}
