//! Recovery of a log after a restart: where it ends, and whether it has lost records (docs/adr/0081).
//!
//! A crash may take records that were never synced. That is normal, and the log then ends earlier. Missing
//! records that were synced are a [`Loss`].

mod loss;
mod markers;

use std::ops::Range;

use ottla_types::Offset;

pub use loss::Loss;
pub use markers::{LostMarkers, Outcomes, Substitute, Substitutes, filler};

/// Smallest gap that a log cannot avoid. A segment holds offsets up to `i32::MAX` after its base offset, so a
/// far batch begins a new segment.
const FAR: Offset = i32::MAX as Offset / 2;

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
    /// There is no checkpoint. Gaps up to this offset count as normal. Later ones close the log, because
    /// they might be normal, too.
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
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Judgement {
    /// Number of segments that stay, from the oldest on. The others are the remains of a crash.
    pub keep: usize,
    /// The missing offsets before the first segment.
    pub lost_start: Option<Range<Offset>>,
    /// The missing offsets between the segments, in ascending order.
    pub gaps: Vec<Range<Offset>>,
    /// The missing offsets after the last segment.
    pub lost_end: Option<Range<Offset>>,
    /// The loss, if records are missing that a crash cannot have taken.
    pub loss: Option<Loss>,
}

impl Judgement {
    /// Returns all missing offsets, in ascending order.
    pub fn missing(&self) -> impl Iterator<Item = &Range<Offset>> {
        self.lost_start.iter().chain(&self.gaps).chain(&self.lost_end)
    }

    /// Returns the loss of the log once its gaps are filled. It then ends at `log_end`.
    pub fn salvaged(&self, earlier: Option<Loss>, log_end: Offset) -> Loss {
        let gap = self.gaps.first().map_or(log_end, |gap| gap.start);
        Loss::salvaged(earlier, self.lost_start.as_ref().map(|lost| lost.start), gap)
    }
}

/// Decides where a log ends, and whether it can be opened. `segments` are in the order of their base offsets.
pub fn judge(expected: &Expected, segments: &[Segment]) -> Judgement {
    debug_assert!(segments.is_sorted_by_key(|segment| segment.base), "the segments ascend");
    let (mut keep, mut gaps) = usable(expected, segments);
    let has_lost_start = gaps.first().zip(segments.first()).is_some_and(|(gap, first)| gap.end == first.base);
    let lost_start = has_lost_start.then(|| gaps.remove(0));
    // A log does not end in a gap: it continues after its last record.
    while gaps.first().is_some_and(|gap| segments[keep - 1].empty && segments[keep - 1].base > gap.start) {
        keep -= 1;
    }
    let end = segments[..keep].last().map_or(expected.start, |last| last.end.max(expected.start));
    gaps.retain(|gap| gap.end <= end);
    debug_assert!(gaps.is_sorted_by_key(|gap| gap.start), "the gaps ascend");
    let lost_end = (end < expected.synced).then_some(end..expected.synced);
    let loss = if gaps.is_empty() && lost_end.is_none() {
        lost_start.as_ref().map(|lost| Loss::Start { former_start: lost.start })
    } else if segments.iter().all(|segment| segment.empty && !segment.torn) {
        keep = 0;
        Some(Loss::End)
    } else {
        Some(Loss::Closed { end, missing: gaps.iter().map(|gap| gap.end - gap.start).sum() })
    };
    Judgement { keep, lost_start, gaps, lost_end, loss }
}

/// Returns the number of segments before the end of the log, and the missing offsets among them.
fn usable(expected: &Expected, segments: &[Segment]) -> (usize, Vec<Range<Offset>>) {
    let mut end = Offset::MIN;
    let mut after_torn = false;
    let mut gaps = Vec::new();
    for (place, segment) in segments.iter().enumerate() {
        // A power cut has restored a file that a truncation had removed.
        let overlaps = segment.base < end && segment.torn && segment.empty;
        let missing = end.max(expected.start);
        let is_gap = segment.base > missing && (after_torn || !is_normal(expected, missing, segment.base));
        let is_torn = after_torn && segment.base > expected.start;
        let may_cut = missing >= expected.synced;
        if overlaps || may_cut && (is_torn || is_gap && expected.gaps == Gaps::Known) {
            return (place, gaps);
        }
        if is_gap {
            gaps.push(missing..segment.base);
        }
        end = end.max(segment.end);
        after_torn = segment.torn;
    }
    (segments.len(), gaps)
}

fn is_normal(expected: &Expected, from: Offset, to: Offset) -> bool {
    to.saturating_sub(from) >= FAR || matches!(expected.gaps, Gaps::NormalUpTo(normal) if to <= normal)
}

#[cfg(test)]
mod tests;
