//! The decisions of a tiered partition's leader: which segment to upload next, where retention moves the log
//! start, and which remote segments to delete.
//!
//! Each rule compares the leader's log with the partition's entries in the *catalog*, this broker's view of
//! `__remote_log_metadata`. Remote segments of different leaders can overlap, and after an unclean election
//! they can hold different records, so a segment counts only as far as its leader epochs match the log's
//! (`shared_end`).
//!
//! A deposed leader may still be making these decisions, and its writes may arrive late. Each rule must
//! therefore be safe when any former leader applies it, and with any outdated catalog.

use std::{ops::Range, sync::Arc};

use ottla_storage_core::{
    Lineage,
    retention::{RetentionLimits, RetentionLog, RetentionSegment},
};
use ottla_types::{LeaderEpoch, Millis, Offset};

use crate::{PartitionSegments, RemoteSegment, SegmentState};

/// The leader's log.
#[derive(Clone, Copy, Debug)]
pub struct LocalLog<'a> {
    /// The log's offsets and epochs.
    pub lineage: &'a Lineage,
    /// The log's segments on disk, in ascending order. The last one is active.
    pub segments: &'a [RetentionSegment],
    /// Only records before this offset are uploaded.
    pub last_stable_offset: Offset,
}

/// How long an upload is delayed (KIP-1241). A sealed segment is uploaded when it reaches one of the limits.
/// A negative limit does not apply, and if neither applies, the segment is uploaded at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyLag {
    /// Age of the segment's newest record, in ms.
    pub ms: i64,
    /// Size of the later segments, in bytes.
    pub bytes: i64,
}

impl LocalLog<'_> {
    /// Returns the segments from the one that contains `offset`.
    pub fn segments_from(&self, offset: Offset) -> &[RetentionSegment] {
        let after = self.segments.partition_point(|segment| segment.base <= offset);
        &self.segments[after.saturating_sub(1)..]
    }

    /// Returns the size of the records from `offset` on, roughly.
    fn bytes_from(&self, offset: Offset) -> u64 {
        let Some((first, later)) = self.segments_from(offset).split_first() else { return 0 };
        let end = later.first().map_or(self.lineage.log_end, |next| next.base);
        let rest = share_of(first.size, &(first.base..end), offset.max(first.base)..end);
        rest + later.iter().map(|segment| segment.size).sum::<u64>()
    }
}

/// Estimates the size of a part of a segment, in proportion to its offsets. This avoids counting records
/// twice where segments of different leaders overlap.
fn share_of(size: u64, whole: &Range<Offset>, part: Range<Offset>) -> u64 {
    let [whole, part] = [whole, &part].map(|range| u128::try_from(range.end - range.start).unwrap_or(0));
    (u128::from(size) * part).checked_div(whole).map_or(size, |share| share as u64)
}

impl CopyLag {
    /// True if `segment` has reached one of the limits. `later` are the local segments after it.
    fn is_over(self, segment: &RetentionSegment, later: &[RetentionSegment], now: Millis) -> bool {
        // A timestamp in the future must not hold back the upload.
        let age = now.0.saturating_sub(segment.newest.0);
        let is_old = self.ms >= 0 && !(0..self.ms).contains(&age);
        let has_enough_later_bytes = |limit| later.iter().map(|segment| segment.size).sum::<u64>() >= limit;
        // Without a size limit, the age decides. Without either limit, the upload is not delayed.
        is_old || u64::try_from(self.bytes).map_or(self.ms < 0, has_enough_later_bytes)
    }
}

impl PartitionSegments {
    /// Returns the base offset of the local segment to upload next. `now` is the wall-clock time.
    pub fn next_copy(&self, log: &LocalLog<'_>, lag: CopyLag, now: Millis) -> Option<Offset> {
        let (segment, later) = log.segments_from(self.copied_end(log.lineage)).split_first()?;
        let is_stable = later.first()?.base <= log.last_stable_offset;
        (is_stable && lag.is_over(segment, later, now)).then_some(segment.base)
    }

    /// Returns the log start offset after applying retention at the wall-clock time `now`. Only uploaded
    /// records expire. The size limit covers the remote segments and the local ones that are not uploaded
    /// yet.
    pub fn retained_start(&self, log: &LocalLog<'_>, limits: RetentionLimits, now: Millis) -> Offset {
        let log_start = self.start_after_deleted(log.lineage);
        let log_end = log.lineage.log_end;
        let mut segments = Vec::new();
        let mut end = log_start;
        let copied_end = self.copied_end(log.lineage);
        let max_bytes = self.bytes(SegmentState::CopyFinished) + log.bytes_from(copied_end);
        // The number of bytes above `retention.bytes`, or `None` if nothing expires by size. It is an upper
        // bound, because overlapping segments are counted twice, and serves only to end the loop early.
        let mut excess = u64::try_from(limits.bytes).ok().and_then(|limit| max_bytes.checked_sub(limit));
        for range in
            self.entry_ranges(log.lineage, log_start).take_while(|range| range.offsets.start < copied_end)
        {
            let entry = range.entry;
            let base = if segments.is_empty() { entry.offsets.start } else { range.offsets.start };
            end = range.offsets.end.min(copied_end);
            let size = share_of(entry.size.into(), &entry.offsets, base..end);
            if segments.is_empty() {
                // If the excess is smaller than the oldest segment, nothing expires by size.
                excess = excess.filter(|excess| *excess >= size);
            }
            segments.push(RetentionSegment { base, size, newest: Millis(entry.max_timestamp) });
            let is_old = limits.ms >= 0 && now.0.saturating_sub(entry.max_timestamp) > limits.ms;
            if excess.is_none() && !is_old && size > 0 {
                // This segment is retained, so the later ones do not matter. Most calls stop here at the
                // first segment.
                break;
            }
        }
        let limits = RetentionLimits { bytes: excess.map_or(-1, |_| limits.bytes), ..limits };
        let size = log.bytes_from(end);
        // One last segment that never expires represents all later records, so that they count toward the
        // size limit.
        segments.push(RetentionSegment { base: end, size, newest: Millis(i64::MAX) });
        // Retention stops at the high watermark, so lowering it protects the records that are not uploaded.
        let high_watermark = end.min(log.last_stable_offset);
        let retention_log = RetentionLog { segments: &segments, log_start, log_end, high_watermark };
        retention_log.expired(limits, now).map_or(log_start, |expired| expired.log_start)
    }

    /// Returns the log start offset after skipping the segments that an earlier leader has deleted, since
    /// this replica may not have learned of that leader's log start. Local records are never skipped.
    fn start_after_deleted(&self, log: &Lineage) -> Offset {
        let limit = self.deleted_end().min(log.local_start);
        let mut start = log.log_start;
        let mut end = log.log_start;
        // Segments are deleted oldest first, so the log begins after the last gap below `limit`.
        for range in self.entry_ranges(log, start).take_while(|range| range.offsets.start < limit) {
            if range.offsets.start > end {
                start = range.offsets.start;
            }
            end = range.offsets.end;
        }
        if end < limit { limit } else { start }
    }

    /// Returns the segments that the leader of `leader_epoch` should start deleting, oldest first: those
    /// before the log start offset, which must already be persisted, and failed uploads.
    ///
    /// An upload that began before `abandoned_before` is considered failed. It could still finish, and
    /// replicas could then rely on it, so it is deleted only if other segments hold its records.
    pub fn obsolete(
        &self,
        log: &Lineage,
        leader_epoch: LeaderEpoch,
        abandoned_before: Millis,
    ) -> Vec<(Arc<RemoteSegment>, SegmentState)> {
        let expired = self.finished().take_while(|segment| segment.offsets.end <= log.log_start);
        let expired = expired.map(|segment| (segment, SegmentState::CopyFinished));
        // True if all unexpired records of an unfinished upload belong to the log, and finished segments hold
        // them too.
        let is_replaced = |segment: &RemoteSegment| {
            let mut end = segment.offsets.start.max(log.log_start);
            while end < segment.offsets.end
                && let Some(range) = self.find(log, end)
            {
                end = range.offsets.end;
            }
            let belongs_to_log = segment.offsets.end <= log.log_start.max(segment.shared_end(log));
            belongs_to_log && end >= segment.offsets.end
        };
        let failed =
            self.copying().filter(|segment| segment.started < abandoned_before && is_replaced(segment));
        let failed = failed.map(|segment| (segment, SegmentState::CopyStarted));
        // Leave segments with later epochs alone, because a later leader may have different records at the
        // same offsets.
        let has_no_later_epoch =
            |segment: &RemoteSegment| segment.epochs.iter().all(|(epoch, _)| *epoch <= leader_epoch);
        expired.chain(failed).filter(|(segment, _)| has_no_later_epoch(segment)).collect()
    }

    /// True if an [`obsolete`](Self::obsolete) segment has unexpired records of the log and its deletion has
    /// not begun. Such an unfinished upload is kept if its objects are intact, because a restore test (a
    /// temporary cluster that reads the same bucket) takes it for a finished one and may be reading it.
    pub fn is_kept_if_intact(&self, log: &Lineage, segment: &RemoteSegment) -> bool {
        let is_live = segment.offsets.end > log.log_start && segment.shared_end(log) == segment.offsets.end;
        is_live && self.state(segment.id).is_some_and(|state| state < SegmentState::DeleteStarted)
    }
}
