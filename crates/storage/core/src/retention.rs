//! The rules of retention (`cleanup.policy=delete`): which of a log's oldest segments to delete.
//!
//! Only whole segments are deleted, oldest first. The rules are those of Kafka's
//! `UnifiedLog.deleteOldSegments`, except for empty segments and logs without records.

use ottla_types::{Millis, Offset};

/// A timestamp counts as being in the future if it is more than this many milliseconds ahead of the clock.
const CLOCK_SKEW_MS: i64 = 60_000;

/// State of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionSegment {
    /// Base offset.
    pub base: Offset,
    /// Size in bytes.
    pub size: u64,
    /// Greatest timestamp of its records. Without timestamps, the time of the last write, as in Kafka.
    pub newest: Millis,
}

/// State of a log.
#[derive(Clone, Copy, Debug)]
pub struct RetentionLog<'a> {
    /// Segments in ascending order. The last one is active.
    pub segments: &'a [RetentionSegment],
    /// First readable offset.
    pub log_start: Offset,
    /// Offset of the next record.
    pub log_end: Offset,
    /// Records at or after this offset are never deleted.
    pub high_watermark: Offset,
}

/// Limits of a log. A negative limit does not apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionLimits {
    /// `retention.ms`. A segment is deleted when all its records are older.
    pub ms: i64,
    /// `retention.bytes`. A segment is deleted if the log is still at least this large without it.
    pub bytes: i64,
}

impl RetentionLimits {
    /// Limits of a topic whose `cleanup.policy` does not contain `delete`. Only segments below the log start
    /// are deleted.
    pub const NONE: Self = Self { ms: -1, bytes: -1 };
}

/// Old segments that must be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiredSegments {
    /// The log start after the deletion. All segments before it are deleted.
    pub log_start: Offset,
    /// True if the active segment is deleted, too. The log must be rolled first.
    pub roll: bool,
}

impl RetentionLog<'_> {
    /// Decides which segments to delete at time `now`. Returns `None` if there are none.
    ///
    /// A timestamp in the future has not expired, so its segment and all later ones are retained.
    pub fn expired(&self, limits: RetentionLimits, now: Millis) -> Option<ExpiredSegments> {
        // Segments that lie entirely below the log start are always deleted.
        let mut delete_count =
            self.segments.partition_point(|segment| segment.base <= self.log_start).max(1) - 1;
        if self.log_start == self.log_end && self.deletable(delete_count).is_some() {
            // All records are deleted. Kafka keeps the active segment, but a full disk needs its space.
            delete_count += 1;
        }
        // Apply `retention.bytes` first, and then `retention.ms` to the remaining segments.
        let size: u64 = self.segments[delete_count..].iter().map(|segment| segment.size).sum();
        let mut excess = u64::try_from(limits.bytes).ok().and_then(|limit| size.checked_sub(limit));
        while let Some(left) =
            self.deletable(delete_count).and_then(|segment| excess?.checked_sub(segment.size))
        {
            excess = Some(left);
            delete_count += 1;
        }
        if limits.ms >= 0 {
            delete_count = self.first_unexpired_index(delete_count, |segment| {
                now.0.saturating_sub(segment.newest.0) > limits.ms
            });
        }
        debug_assert!(
            delete_count == 0
                || self.segment_end(delete_count - 1) <= self.high_watermark.max(self.log_start),
            "records at or after the high watermark are never deleted"
        );
        (delete_count > 0).then(|| ExpiredSegments {
            log_start: self.segment_end(delete_count - 1).max(self.log_start),
            roll: delete_count == self.segments.len(),
        })
    }

    /// Decides which segments of a tiered log to delete from the local disk at time `now` (KIP-405). `limits`
    /// are the local retention limits, and `log_start` means the local log start, both in `self` and in the
    /// result. Only segments that end at or before `uploaded_end`, the end of the uploaded data, are deleted.
    ///
    /// An expired active segment is rolled once all other segments can be deleted, so that it can be
    /// uploaded.
    pub fn offloaded(
        &self,
        limits: RetentionLimits,
        now: Millis,
        uploaded_end: Offset,
    ) -> Option<ExpiredSegments> {
        // Retention never deletes past the high watermark, so lowering it protects the segments that are not
        // uploaded yet.
        let high_watermark = self.high_watermark.min(uploaded_end.max(self.log_start));
        let deletable_uploads = Self { high_watermark, ..*self }.expired(limits, now);
        let log_start = deletable_uploads.map_or(self.log_start, |expired| expired.log_start);
        let is_last = self.segments.last().is_some_and(|active| active.base <= log_start);
        let roll = is_last && self.expired(limits, now).is_some_and(|expired| expired.roll);
        (roll || deletable_uploads.is_some()).then_some(ExpiredSegments { log_start, roll })
    }

    /// Returns the oldest non-empty segment at or after the log start, if a timestamp in the future prevents
    /// its time-based deletion.
    pub fn blocked_by_future_timestamp(
        &self,
        limits: RetentionLimits,
        now: Millis,
    ) -> Option<&RetentionSegment> {
        let first = self.segments.partition_point(|segment| segment.base <= self.log_start).max(1) - 1;
        let oldest = self.segments[first..].iter().find(|segment| segment.size > 0)?;
        // Clocks of producers are often a little ahead.
        (limits.ms >= 0 && oldest.newest.since(now) > CLOCK_SKEW_MS).then_some(oldest)
    }

    /// Returns the index of the first segment that time-based retention keeps, searching from index `first`.
    ///
    /// Compaction can leave empty segments, whose age is that of their files. Here, a recent empty segment
    /// does not prevent the deletion of expired segments after it. In Kafka it does, so Kafka's result
    /// depends on whether compaction or retention runs first.
    fn first_unexpired_index(&self, first: usize, is_old: impl Fn(&RetentionSegment) -> bool) -> usize {
        let segments = (first..).map_while(|number| Some((number, self.deletable(number)?)));
        let without_new_records = segments.take_while(|(_, segment)| is_old(segment) || segment.size == 0);
        without_new_records.filter(|(_, segment)| is_old(segment)).last().map_or(first, |(last, _)| last + 1)
    }

    /// Returns a segment if it may be deleted: all its offsets must be below the high watermark. An empty
    /// active segment stays.
    fn deletable(&self, number: usize) -> Option<&RetentionSegment> {
        let segment = self.segments.get(number)?;
        let is_active = number + 1 == self.segments.len();
        (self.segment_end(number) <= self.high_watermark && !(is_active && segment.size == 0))
            .then_some(segment)
    }

    fn segment_end(&self, segment: usize) -> Offset {
        self.segments.get(segment + 1).map_or(self.log_end, |next| next.base)
    }
}
