//! Recovery of a log after a restart: where it ends, and whether it has lost records (docs/adr/0024).
//!
//! A crash may take records that were never synced. That is normal, and the log then ends earlier. Missing
//! records that were synced are a [`Loss`]. A replica with a loss must not lead until it has them again.

mod markers;
mod report;

use std::ops::Range;

use ottla_types::Offset;

pub use markers::{LostMarkers, Outcomes, Substitute, Substitutes};
pub use report::{
    Epochs, LogReport, REPORTS_TAG, decode_epochs, decode_reports, encode_epochs, encode_reports,
};

/// Tag of a private field in a partition of AlterPartition. The field has a leader epoch in four bytes, which
/// the log or the bucket has used already. The controller gives the leader a higher one (docs/adr/0041).
pub const USED_EPOCH_TAG: i32 = 0x4f54;

/// Smallest gap that a log cannot avoid. A segment holds offsets up to `i32::MAX` after its base offset, so a
/// far batch begins a new segment.
const FAR: Offset = i32::MAX as Offset / 2;

/// Records that a log once had, and has no more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The log had all records before this offset. [`Offset::MAX`] if the whole log is gone without a trace.
    pub synced: Offset,
    /// First missing offset, if the log still has later records. These stay until a leader can replace them.
    pub hole: Option<Offset>,
}

impl Loss {
    /// Combines the loss of an earlier start with the one of this start, for a log that ends at `log_end`.
    pub fn merge(earlier: Option<Self>, now: Option<Self>, log_end: Offset) -> Option<Self> {
        let both = || earlier.iter().chain(&now);
        let hole = both().filter_map(|loss| loss.hole).min().filter(|hole| *hole < log_end);
        let synced = match earlier {
            // A log with a hole takes no records. A later recovery point only covers the remains of a crash.
            Some(Self { synced, hole: Some(_) }) => synced,
            _ => both().map(|loss| loss.synced).max()?,
        };
        Some(Self { synced, hole })
    }
}

/// Facts about a log from before the restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expected {
    /// Records before this offset were deleted on purpose.
    pub start: Offset,
    /// Recovery point: records before this offset were on disk.
    pub synced: Offset,
    /// Origin of gaps between segments.
    pub gaps: Gaps,
}

/// Knowledge about the gaps that compaction has left between segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gaps {
    /// A checkpoint knows all of them. Another gap behind the recovery point ends the log.
    Known,
    /// There is no checkpoint. Gaps up to this offset count as normal. Later ones count as a loss, but remove
    /// no records, because they might be normal, too.
    NormalUpTo(Offset),
}

/// A segment file, as the verification has found it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// Base offset.
    pub base: Offset,
    /// Offset after its last valid batch, or after the gap that a checkpoint knows there.
    pub end: Offset,
    /// True if it has no valid batch.
    pub empty: bool,
    /// True if other bytes follow the valid batches.
    pub torn: bool,
}

/// Result of [`judge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Judgement {
    /// Number of segments that stay, from the oldest on. The others must be removed.
    pub keep: usize,
    /// The loss, if records are missing that a crash cannot have taken.
    pub loss: Option<Loss>,
}

/// Decides where a log ends. `segments` are in the order of their base offsets.
pub fn judge(expected: &Expected, segments: &[Segment]) -> Judgement {
    let (mut keep, holes) = usable(expected, segments);
    let hole = holes.first().map(|hole| hole.start);
    // A log does not end in a gap: it continues after its last record.
    while hole.is_some_and(|hole| keep > 0 && segments[keep - 1].empty && segments[keep - 1].base > hole) {
        keep -= 1;
    }
    let last = segments[..keep].last();
    let hole = hole.filter(|hole| last.is_some_and(|last| last.base > *hole));
    let end = last.map_or(expected.start, |last| last.end.max(expected.start));
    let synced = hole.map_or(expected.synced, |hole| expected.synced.max(hole));
    Judgement { keep, loss: (hole.is_some() || end < synced).then_some(Loss { synced, hole }) }
}

/// Returns the lost offsets before the last of these segments, in ascending order.
pub fn holes(expected: &Expected, segments: &[Segment]) -> Vec<Range<Offset>> {
    usable(expected, segments).1
}

/// Returns the number of segments before the end of the log, and the missing offsets among them.
fn usable(expected: &Expected, segments: &[Segment]) -> (usize, Vec<Range<Offset>>) {
    let mut end = Offset::MIN;
    let mut after_torn = false;
    let mut holes = Vec::new();
    for (place, segment) in segments.iter().enumerate() {
        // A power cut has restored a file that a truncation had removed.
        let overlaps = segment.base < end && segment.torn && segment.empty;
        let missing = end.max(expected.start);
        let is_gap = segment.base > missing && (after_torn || !is_normal(expected, missing, segment.base));
        let is_torn = after_torn && segment.base > expected.start;
        let may_cut = missing >= expected.synced;
        if overlaps || may_cut && (is_torn || is_gap && expected.gaps == Gaps::Known) {
            return (place, holes);
        }
        if is_gap {
            holes.push(missing..segment.base);
        }
        end = end.max(segment.end);
        after_torn = segment.torn;
    }
    (segments.len(), holes)
}

fn is_normal(expected: &Expected, from: Offset, to: Offset) -> bool {
    to.saturating_sub(from) >= FAR || matches!(expected.gaps, Gaps::NormalUpTo(normal) if to <= normal)
}

#[cfg(test)]
mod tests;
