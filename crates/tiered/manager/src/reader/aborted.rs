//! Finds the aborted transactions that a `read_committed` fetch of remote records must report.
//!
//! They come from each segment's *layout*, its downloaded manifest and indexes. A segment lists an aborted
//! transaction only if it contains the abort marker, which may come many segments after the records. If
//! transactions are still open at the end of a read, an [`AbortScan`] therefore goes through the layouts of
//! later segments until their outcome is known or the local log begins.
//!
//! A layout that is not cached must be downloaded first. The read then returns `Pending`, and the scan's
//! progress is saved, so that the retried read resumes it even if earlier layouts have been evicted.
//!
//! Throughout this file, a segment's `offsets` are those at which it holds the log's records. They end before
//! the segment does if an unclean election has replaced its last records.

use std::{
    ops::Range,
    task::{Poll, ready},
};

use ottla_storage_core::{AbortedTransaction, Lineage};
use ottla_tiered_core::PartitionSegments;
use ottla_types::{Millis, Offset};

use super::{
    caches::{AbortScan, CachePoll, Caches, GatheredBatches, ReadId, latest_epoch},
    chain::next_segment,
    objects::SegmentLayout,
};

/// Returns the aborted transactions of a segment whose markers are in `offsets`.
fn aborted_with_markers_in<'a>(
    layout: &'a SegmentLayout,
    offsets: &Range<Offset>,
) -> &'a [AbortedTransaction] {
    let all = &layout.indexes.aborted;
    let later = &all[all.partition_point(|transaction| transaction.last_offset < offsets.start)..];
    &later[..later.partition_point(|transaction| transaction.last_offset < offsets.end)]
}

/// Adds to `out` the aborted transactions that begin before `end` and whose markers are in `offsets` of a
/// segment. Returns true if no later marker in the log can abort a record before `end`.
fn collect_aborted(
    layout: &SegmentLayout,
    offsets: &Range<Offset>,
    end: Offset,
    out: &mut Vec<AbortedTransaction>,
) -> bool {
    for transaction in aborted_with_markers_in(layout, offsets) {
        if transaction.first_offset < end {
            out.push(*transaction);
        }
        // After this marker, no transaction that began before `end` is open any more.
        if transaction.last_stable_offset >= end {
            return true;
        }
    }
    // The producer state describes the end of the segment, so it is useless if the log diverges from the
    // segment before that point.
    let mut open = layout.indexes.producers.iter().filter_map(|(_, producer)| producer.transaction_start());
    offsets.end == layout.segment.offsets.end && offsets.end >= end && open.all(|start| start >= end)
}

/// True if transactions are open at the segment's end that are known to have been aborted later, and the log
/// contains the segment up to that end. Ottla uploads only stable segments, and keeps only aborted
/// transactions open in their producer snapshots.
///
/// A read must stop at the end of such a segment, so that it can report these transactions from that
/// snapshot. The later segment with the marker may not list them, if its uploader had discarded its log and
/// replicated it again.
pub(super) fn has_later_aborts(layout: &SegmentLayout, offsets: &Range<Offset>) -> bool {
    layout.indexes.are_open_aborted
        && offsets.end == layout.segment.offsets.end
        && layout.indexes.producers.open_before(offsets.end).next().is_some()
}

impl Caches {
    /// Continues the scan that a read is waiting for, if any. Until the scan is complete, the read must not
    /// request its own [`SegmentLayout`], because that could evict the layout that the scan needs.
    pub(super) fn resume_abort_scan(
        &mut self,
        segments: &PartitionSegments,
        log: &Lineage,
        id: ReadId,
        now: Millis,
    ) -> Poll<()> {
        if let Some(key) = self.awaited_scans.get(id, now).copied()
            && let Some(mut scan) = self.abort_scans.get(key, now).cloned()
        {
            // `key.2` is the end of the segment's offsets, before which the wanted transactions began.
            let scanned = self.scan_for_aborts(segments, log, &mut scan, key.2, now);
            self.abort_scans.insert(key, scan, now);
            // An error can be ignored here, because a read that still needs the scan runs into it again.
            if scanned.is_pending() {
                return Poll::Pending;
            }
            self.awaited_scans.remove(id);
        }
        Poll::Ready(())
    }

    /// Returns the aborted transactions that overlap the gathered batches, except those whose markers come
    /// after the local log start.
    pub(super) fn aborted(
        &mut self,
        segments: &PartitionSegments,
        log: &Lineage,
        (id, read): (Option<ReadId>, &GatheredBatches),
        now: Millis,
    ) -> CachePoll<Vec<AbortedTransaction>> {
        let end = read.records.end;
        let mut aborted = Vec::new();
        let is_complete =
            read.segments.iter().any(|(layout, offsets)| collect_aborted(layout, offsets, end, &mut aborted));
        if !is_complete && let Some((layout, offsets)) = read.segments.last() {
            // All reads of the segment share one scan.
            let key = (layout.segment.id, latest_epoch(log), offsets.end);
            let cached = self.abort_scans.get(key, now).cloned();
            let mut scan = cached.unwrap_or(AbortScan { aborted: Vec::new(), next: offsets.end });
            let scanned = self.scan_for_aborts(segments, log, &mut scan, offsets.end, now);
            aborted.extend(scan.aborted.iter().filter(|transaction| transaction.first_offset < end));
            self.abort_scans.insert(key, scan, now);
            if let Some(id) = id
                && scanned.is_pending()
            {
                self.awaited_scans.insert(id, key, now);
            }
            ready!(scanned)?;
        }
        if let Some((layout, offsets)) = read.segments.last()
            && has_later_aborts(layout, offsets)
        {
            // Add the aborted transactions that the producer snapshot shows, but that no later segment lists.
            layout.indexes.producers.complete_aborted(offsets.end, end, &mut aborted);
        }
        aborted.retain(|transaction| transaction.last_offset <= log.local_start);
        Poll::Ready(Ok(aborted))
    }

    /// Continues the scan for the transactions that began before `end`. It stops at the local log start at
    /// the latest.
    fn scan_for_aborts(
        &mut self,
        segments: &PartitionSegments,
        log: &Lineage,
        scan: &mut AbortScan,
        end: Offset,
        now: Millis,
    ) -> CachePoll<()> {
        while let Some(range) = next_segment(segments, log, scan.next, |segment| !segment.has_no_aborts)? {
            scan.next = range.offsets.start;
            let layout = ready!(self.layout(&range.segment, now))?;
            let is_complete = collect_aborted(&layout, &range.offsets, end, &mut scan.aborted);
            scan.next = if is_complete { Offset::MAX } else { range.offsets.end };
        }
        scan.next = scan.next.max(log.local_start);
        Poll::Ready(Ok(()))
    }
}
