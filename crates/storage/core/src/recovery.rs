//! Decides where a log ends after a restart, and whether it has lost records (docs/adr/0081).
//!
//! At startup, the storage layer verifies the segment files, and passes the results to [`plan_recovery`]
//! together with what the log should contain. That expectation usually comes from the log's *checkpoint*, a
//! description of its segments and its recovery point that Ottla keeps in RocksDB.
//!
//! A crash may lose records after the recovery point, which were never synced. That is expected: the log ends
//! at the first torn write or missing range, and later segments are dropped. Missing records before the
//! recovery point are a [`LogLoss`]:
//!
//! - If only the oldest segments are missing, the log starts later (`Start`).
//! - Otherwise, if no file has any data, the log is empty, as on a new disk (`End`).
//! - Otherwise the log is `Closed`: its files stay unchanged and unused until the missing ones are restored,
//!   the partition is replicated again, or an operator accepts the loss. The latter is a *salvage*, which
//!   fills the missing offsets with empty batches.
//!
//! A *gap* is a range of offsets between two segments that neither contains. Compaction leaves legitimate
//! gaps, and [`GapPolicy`] tells them from lost files.

mod loss;
mod markers;

use std::ops::Range;

use ottla_types::Offset;

pub use loss::LogLoss;
pub use markers::{KnownOutcomes, LostMarkers, SyntheticMarker, SyntheticMarkers, placeholder_batches};

/// Gaps between segments of at least this many offsets are legitimate, unless a checkpoint shows
/// otherwise. A segment can only hold offsets up to `i32::MAX` beyond its base offset, so a batch that is too
/// far ahead starts a new segment.
const FAR: Offset = i32::MAX as Offset / 2;

/// What was known about a log before the restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpectedLog {
    /// Records before this offset were deleted on purpose.
    pub start: Offset,
    /// Recovery point: records before this offset were on disk.
    pub synced: Offset,
    /// How to interpret gaps between segments.
    pub gaps: GapPolicy,
}

/// What is known about the gaps that compaction has left between segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapPolicy {
    /// A checkpoint lists all of them. Any other gap at or after the recovery point is an effect of the
    /// crash, and the log ends there.
    Known,
    /// There is no checkpoint. Gaps up to this offset count as legitimate. A later gap might be legitimate
    /// too, so the log is not truncated there, but left unchanged and [closed](LogLoss::Closed).
    NormalUpTo(Offset),
}

/// The result of verifying a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifiedSegment {
    /// Base offset.
    pub base: Offset,
    /// Offset after its last valid batch. If the checkpoint lists a gap at that point, the offset after the
    /// gap.
    pub end: Offset,
    /// True if it has no valid batch.
    pub empty: bool,
    /// True if invalid bytes follow the valid batches, as after a torn write.
    pub torn: bool,
}

/// Result of [`plan_recovery`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryPlan {
    /// Number of segments to keep, starting with the oldest. The others are leftovers of a crash.
    pub keep: usize,
    /// The missing offsets before the first segment.
    pub lost_start: Option<Range<Offset>>,
    /// The missing offsets between the segments, in ascending order.
    pub gaps: Vec<Range<Offset>>,
    /// The missing offsets after the last segment.
    pub lost_end: Option<Range<Offset>>,
    /// The loss, if records are missing that a crash cannot explain.
    pub loss: Option<LogLoss>,
}

impl RecoveryPlan {
    /// Returns all missing offsets, in ascending order.
    pub fn missing(&self) -> impl Iterator<Item = &Range<Offset>> {
        self.lost_start.iter().chain(&self.gaps).chain(&self.lost_end)
    }

    /// Returns the loss that remains after a salvage has filled the gaps. `log_end` is the end of the
    /// salvaged log.
    pub fn salvaged(&self, earlier: Option<LogLoss>, log_end: Offset) -> LogLoss {
        let gap = self.gaps.first().map_or(log_end, |gap| gap.start);
        LogLoss::salvaged(earlier, self.lost_start.as_ref().map(|lost| lost.start), gap)
    }
}

/// Decides where a log ends, and whether it can be opened. `segments` are in the order of their base offsets.
pub fn plan_recovery(expected: &ExpectedLog, segments: &[VerifiedSegment]) -> RecoveryPlan {
    debug_assert!(segments.is_sorted_by_key(|segment| segment.base), "the segments ascend");
    let (mut keep, mut gaps) = usable_segments(expected, segments);
    // A gap before the first segment means that the oldest segments are lost.
    let has_lost_start = gaps.first().zip(segments.first()).is_some_and(|(gap, first)| gap.end == first.base);
    let lost_start = has_lost_start.then(|| gaps.remove(0));
    // A log must not end in a gap, so drop empty segments after one. Appends continue after the last record.
    while gaps.first().is_some_and(|gap| segments[keep - 1].empty && segments[keep - 1].base > gap.start) {
        keep -= 1;
    }
    let end = segments[..keep].last().map_or(expected.start, |last| last.end.max(expected.start));
    gaps.retain(|gap| gap.end <= end);
    debug_assert!(gaps.is_sorted_by_key(|gap| gap.start), "the gaps ascend");
    let lost_end = (end < expected.synced).then_some(end..expected.synced);
    let loss = if gaps.is_empty() && lost_end.is_none() {
        lost_start.as_ref().map(|lost| LogLoss::Start { former_start: lost.start })
    } else if segments.iter().all(|segment| segment.empty && !segment.torn) {
        keep = 0;
        Some(LogLoss::End)
    } else {
        Some(LogLoss::Closed { end, missing: gaps.iter().map(|gap| gap.end - gap.start).sum() })
    };
    RecoveryPlan { keep, lost_start, gaps, lost_end, loss }
}

/// Returns the number of leading segments that belong to the log, and the ranges of missing offsets among
/// them. `end` is the offset that the previous segments have reached, and `first_needed` the first one that
/// the log needs after them.
fn usable_segments(expected: &ExpectedLog, segments: &[VerifiedSegment]) -> (usize, Vec<Range<Offset>>) {
    let mut end = Offset::MIN;
    let mut after_torn = false;
    let mut gaps = Vec::new();
    for (index, segment) in segments.iter().enumerate() {
        // A power failure has brought back a file that a truncation had removed. It begins within the
        // previous segment, and has no valid batch.
        let overlaps = segment.base < end && segment.torn && segment.empty;
        let first_needed = end.max(expected.start);
        // Offsets are missing before this segment. After a torn write, no such gap is legitimate.
        let is_gap = segment.base > first_needed
            && (after_torn || !is_legitimate_gap(expected, first_needed, segment.base));
        // The previous segment ends in a torn write, which matters only after the log start.
        let follows_torn_write = after_torn && segment.base > expected.start;
        // If everything from here on was unsynced, a torn write or a gap is an effect of the crash, and ends
        // the log. Otherwise the gap is recorded as lost offsets.
        let may_truncate = first_needed >= expected.synced;
        if overlaps || may_truncate && (follows_torn_write || is_gap && expected.gaps == GapPolicy::Known) {
            return (index, gaps);
        }
        if is_gap {
            gaps.push(first_needed..segment.base);
        }
        end = end.max(segment.end);
        after_torn = segment.torn;
    }
    (segments.len(), gaps)
}

/// True if the gap `from..to` is legitimate, and not a sign of lost records.
fn is_legitimate_gap(expected: &ExpectedLog, from: Offset, to: Offset) -> bool {
    let is_far = to.saturating_sub(from) >= FAR;
    match expected.gaps {
        // Each segment's `end` already includes the gaps that the checkpoint lists, even the far ones. A
        // remaining gap among the synced records is therefore a lost segment.
        GapPolicy::Known => is_far && from >= expected.synced,
        GapPolicy::NormalUpTo(normal) => is_far || to <= normal,
    }
}

#[cfg(test)]
mod tests;
