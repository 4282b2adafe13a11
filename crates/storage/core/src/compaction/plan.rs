//! Decides which segments of a log to clean, and when.

use std::ops::Range;

use ottla_types::{Millis, Offset};

/// State of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentSummary {
    /// Base offset.
    pub base: Offset,
    /// Size in bytes.
    pub size: u64,
    /// Greatest timestamp of the first batch; -1 if there is none.
    pub first_timestamp: i64,
    /// Greatest timestamp; -1 if there is none.
    pub max_timestamp: i64,
}

/// State of a log.
#[derive(Clone, Copy, Debug)]
pub struct LogSummary<'a> {
    /// Segments in ascending order. The last one is active.
    pub segments: &'a [SegmentSummary],
    /// First readable offset.
    pub log_start: Offset,
    /// Offset of the next record.
    pub log_end: Offset,
    /// Last stable offset. Later records may belong to open transactions, so they are not cleaned.
    pub last_stable_offset: Offset,
    /// Offset up to which the log was cleaned before, from `cleaner-offset-checkpoint`.
    pub cleaned_to: Option<Offset>,
}

/// Settings of a topic for compaction. Times are in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CleaningLimits {
    /// `min.cleanable.dirty.ratio`.
    pub min_dirty_ratio: f64,
    /// `min.compaction.lag.ms`.
    pub min_lag_ms: i64,
    /// `max.compaction.lag.ms`.
    pub max_lag_ms: i64,
}

/// The dirty part of a log, and whether it should be cleaned.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DirtyRange {
    /// First offset after the last cleaning.
    pub first_dirty: Offset,
    /// Base offset of the first segment that must not be cleaned.
    pub end: Offset,
    /// Ratio of dirty bytes to all cleanable bytes, from 0 to 1.
    pub ratio: f64,
    /// True if the log should be cleaned now.
    pub due: bool,
}

/// Finds the dirty range of a log at time `now`, and whether it is due for cleaning. Returns `None` if there
/// is nothing to clean.
pub fn assess(log: &LogSummary<'_>, limits: &CleaningLimits, now: Millis) -> Option<DirtyRange> {
    debug_assert!(log.segments.is_sorted_by_key(|segment| segment.base), "the segments ascend");
    let (active, sealed) = log.segments.split_last()?;
    // A cleaner checkpoint outside the log is invalid, in which case the whole log is dirty.
    let first_dirty =
        log.cleaned_to.filter(|to| (log.log_start..=log.log_end).contains(to)).unwrap_or(log.log_start);
    // The index of the segment that contains the first dirty offset.
    let dirty = sealed.partition_point(|segment| segment.base <= first_dirty).saturating_sub(1);
    let too_young = |segment: &SegmentSummary| {
        limits.min_lag_ms > 0 && segment.max_timestamp > now.0.saturating_sub(limits.min_lag_ms)
    };
    let segment_end = |index: usize| sealed.get(index + 1).map_or(active.base, |next| next.base);
    // Count the dirty segments up to the first one that is too young or extends past the last stable offset.
    let cleanable = sealed[dirty..]
        .iter()
        .enumerate()
        .take_while(|(at, segment)| segment_end(dirty + at) <= log.last_stable_offset && !too_young(segment))
        .count();
    let end = sealed.get(dirty + cleanable).map_or(active.base, |segment| segment.base);
    if end <= first_dirty {
        return None;
    }
    let size = |segments: &[SegmentSummary]| segments.iter().map(|segment| segment.size).sum::<u64>();
    let clean = size(&sealed[..dirty]);
    let dirty = &sealed[dirty..dirty + cleanable];
    let dirty_bytes = size(dirty);
    if dirty_bytes == 0 {
        return None;
    }
    let ratio = dirty_bytes as f64 / (clean + dirty_bytes) as f64;
    let oldest = dirty.iter().map(|segment| segment.first_timestamp).filter(|time| *time > 0).min();
    let waited_too_long =
        oldest.is_some_and(|oldest| oldest < now.0.saturating_sub(limits.max_lag_ms.max(0)));
    Some(DirtyRange { first_dirty, end, ratio, due: waited_too_long || ratio > limits.min_dirty_ratio })
}

/// Divides the segments that begin before `to` into groups. Each group is merged into one segment of at most
/// `max_bytes` bytes, unless a single segment is already larger. Without merging, compacted segments would
/// keep getting smaller.
///
/// `end` is the offset after the last segment. It can be greater than `to`, because a cleaning may end within
/// a segment.
pub fn groups(segments: &[SegmentSummary], to: Offset, end: Offset, max_bytes: u64) -> Vec<Range<usize>> {
    debug_assert!(segments.is_sorted_by_key(|segment| segment.base), "the segments ascend");
    let count = segments.partition_point(|segment| segment.base < to);
    let mut groups = Vec::new();
    let mut from = 0;
    while from < count {
        let base = segments[from].base;
        let mut size = segments[from].size;
        let mut to = from + 1;
        while to < count {
            let next = &segments[to];
            let last_offset = segments.get(to + 1).map_or(end, |after| after.base) - 1;
            // Offsets relative to the base offset must fit into 31 bits.
            let fits = size + next.size <= max_bytes && last_offset - base <= i64::from(i32::MAX);
            if !fits {
                break;
            }
            size += next.size;
            to += 1;
        }
        groups.push(from..to);
        from = to;
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: CleaningLimits =
        CleaningLimits { min_dirty_ratio: 0.5, min_lag_ms: 0, max_lag_ms: i64::MAX };

    /// Five segments of 100 offsets, 10 bytes and 100 ms each. The last one is active.
    fn segments() -> Vec<SegmentSummary> {
        let segment = |n: i64| SegmentSummary {
            base: n * 100,
            size: 10,
            first_timestamp: 1000 + n * 100,
            max_timestamp: 1099 + n * 100,
        };
        (0..5).map(segment).collect()
    }

    fn assessed(
        change: impl FnOnce(&mut LogSummary<'_>),
        limits: CleaningLimits,
        now: i64,
    ) -> Option<DirtyRange> {
        let segments = segments();
        let mut log = LogSummary {
            segments: &segments,
            log_start: 0,
            log_end: 450,
            last_stable_offset: 450,
            cleaned_to: None,
        };
        change(&mut log);
        assess(&log, &limits, Millis(now))
    }

    fn range(found: Option<DirtyRange>) -> Option<(Offset, Offset, f64, bool)> {
        found.map(|d| (d.first_dirty, d.end, d.ratio, d.due))
    }

    #[test]
    fn cleans_sealed_segments_up_to_stable_offset() {
        assert_eq!(range(assessed(|_| {}, LIMITS, 9000)), Some((0, 400, 1.0, true)));
        let with = |stable| range(assessed(|log| log.last_stable_offset = stable, LIMITS, 9000));
        assert_eq!(with(399), Some((0, 300, 1.0, true)));
        assert_eq!(with(300), Some((0, 300, 1.0, true)));
        assert_eq!(with(99), None);
    }

    #[test]
    fn waits_for_dirty_ratio_or_maximum_lag() {
        let cleaned = |to| move |log: &mut LogSummary<'_>| log.cleaned_to = Some(to);
        assert_eq!(range(assessed(cleaned(100), LIMITS, 9000)), Some((100, 400, 0.75, true)));
        assert_eq!(range(assessed(cleaned(200), LIMITS, 9000)), Some((200, 400, 0.5, false)));
        assert_eq!(range(assessed(cleaned(400), LIMITS, 9000)), None);
        let limits = CleaningLimits { max_lag_ms: 500, ..LIMITS };
        assert_eq!(range(assessed(cleaned(200), limits, 1700)), Some((200, 400, 0.5, false)));
        assert_eq!(range(assessed(cleaned(200), limits, 1701)), Some((200, 400, 0.5, true)));
    }

    #[test]
    fn keeps_segments_younger_than_minimum_lag() {
        let limits = CleaningLimits { min_lag_ms: 100, ..LIMITS };
        assert_eq!(range(assessed(|_| {}, limits, 1398)), Some((0, 200, 1.0, true)));
        assert_eq!(range(assessed(|_| {}, limits, 1399)), Some((0, 300, 1.0, true)));
        assert_eq!(range(assessed(|_| {}, limits, 1100)), None);
    }

    #[test]
    fn begins_at_log_start_when_checkpoint_is_invalid() {
        for (cleaned_to, log_start, first) in [(Some(900), 0, 0), (Some(50), 120, 120), (Some(150), 120, 150)]
        {
            let found = assessed(
                |log| {
                    log.cleaned_to = cleaned_to;
                    log.log_start = log_start;
                },
                LIMITS,
                9000,
            );
            assert_eq!(found.map(|d| d.first_dirty), Some(first));
        }
    }

    #[test]
    fn groups_small_segments_up_to_limit() {
        let segments = segments();
        assert_eq!(groups(&segments, 400, 500, 25), [0..2, 2..4]);
        assert_eq!(groups(&segments, 300, 500, 5), [0..1, 1..2, 2..3]);
        assert_eq!(groups(&segments, 250, 500, 25), [0..2, 2..3]);
        assert_eq!(groups(&segments, 0, 500, 1000), []);
    }

    #[test]
    fn groups_at_most_two_billion_offsets() {
        const LIMIT: Offset = 1 << 31;
        let mut segments = segments();
        segments.truncate(2);
        assert_eq!(groups(&segments, 150, LIMIT, 1000), vec![0..segments.len()]);
        // The cleaning ends at 150, but the rest of the segment is copied, too.
        assert_eq!(groups(&segments, 150, LIMIT + 1, 1000), [0..1, 1..2]);
        segments[1].base = LIMIT;
        assert_eq!(groups(&segments, LIMIT + 1, LIMIT + 100, 1000), [0..1, 1..2]);
    }
}
