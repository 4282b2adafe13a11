//! Detects trends in a group's offsets and lag, which distinguish a stuck group from a slow one.
//!
//! Producers choose the timestamps, so an old unread record does not prove that a group has stalled. Each
//! broker therefore samples its groups periodically (`history.rs` in `ottla-exporter`), and evaluates the
//! samples here when it reports to the diagnosis:
//!
//! - [`OffsetTracker`] tells whether a committed offset, or the start offset of a share partition, has
//!   changed recently, which means within [`LAG_THRESHOLD_MS`].
//! - [`grows`] tells whether a group's lag has kept growing for minutes.
//! - [`is_left_unread`] tells whether records arrive for a group without members, and nobody consumes them.

use std::{
    collections::{HashMap, VecDeque},
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use ottla_report::progress::OffsetMovement;

use crate::LAG_THRESHOLD_MS;

/// Maximum number of offsets that a broker tracks, which takes about 4 MB. For further offsets, the motion is
/// unknown.
const MAX_WATCHED: usize = 100_000;

/// A group's id, a topic, and a partition.
type Key<'a> = (&'a str, &'a str, i32);

/// The watched offsets, by the hashes of their keys. All times are monotonic.
#[derive(Default)]
pub struct OffsetTracker(HashMap<u64, TrackedOffset>);

/// The last observed value of an offset. All times are in seconds.
struct TrackedOffset {
    offset: i64,
    /// The time of the last observed change.
    moved: Option<u32>,
    /// The time since which the offset has been unchanged and behind the end of the log.
    waits_since: u32,
    sampled: u32,
}

fn hash(key: Key<'_>) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

fn is_recent(seconds: u32, now: Duration) -> bool {
    (now.as_secs() as i64 - i64::from(seconds)) * 1000 < LAG_THRESHOLD_MS
}

/// True if a lag keeps growing. `points` has pairs of a time in seconds and a lag in records, oldest first.
///
/// Even a growing lag drops with each commit, so whole minutes are compared instead of single samples. The
/// lowest lag of the last minute must exceed the lowest lag of the minute before, and also all values of the
/// minute that ended 2, 10 or 30 minutes ago.
#[must_use]
pub fn grows(points: &VecDeque<(u32, f32)>) -> bool {
    let Some(&(now, _)) = points.back() else { return false };
    let minute = |back: u32| {
        let aged = points.iter().rev().map(move |(time, lag)| (now.saturating_sub(*time) / 60, *lag));
        aged.skip_while(move |it| it.0 < back).take_while(move |it| it.0 == back).map(|it| it.1)
    };
    let lowest = minute(0).fold(f32::MAX, f32::min);
    let is_below = |lag: Option<f32>| lag.is_some_and(|lag| lag < lowest);
    is_below(minute(1).reduce(f32::min))
        && [2, 10, 30].into_iter().any(|back| is_below(minute(back).reduce(f32::max)))
}

/// True if the lag is higher than at some earlier point, and has not fallen in the last ten minutes. Unlike
/// [`grows`], this also detects unread records in a topic with very little traffic. `points` is as in
/// [`grows`].
#[must_use]
pub fn is_left_unread(points: &[(u32, f32)]) -> bool {
    /// Maximum time in seconds between the commits of a consumer that is not a group member, such as a Flink
    /// job.
    const COMMIT_SECONDS: u32 = 600;
    let Some(&(now, last)) = points.last() else { return false };
    let mut recent = points.windows(2).filter(|pair| now.saturating_sub(pair[1].0) < COMMIT_SECONDS);
    points.iter().any(|(_, lag)| *lag < last) && recent.all(|pair| pair[0].1 <= pair[1].1)
}

impl OffsetTracker {
    /// Records a sample of an offset.
    pub fn record(&mut self, key: Key<'_>, offset: i64, has_lag: bool, now: Duration) {
        let key = hash(key);
        if self.0.len() >= MAX_WATCHED && !self.0.contains_key(&key) {
            return;
        }
        let now = now.as_secs() as u32;
        let first = TrackedOffset { offset, moved: None, waits_since: now, sampled: now };
        let tracked = self.0.entry(key).or_insert(first);
        if tracked.offset != offset {
            tracked.moved = Some(now);
        }
        if tracked.offset != offset || !has_lag {
            tracked.waits_since = now;
        }
        tracked.offset = offset;
        tracked.sampled = now;
    }

    /// Forgets the offsets without a recent sample.
    pub fn expire(&mut self, now: Duration) {
        self.0.retain(|_, tracked| is_recent(tracked.sampled, now));
    }

    /// Returns the motion of an offset whose current value is `offset`: `Moves` if it has changed recently,
    /// `Still` if it has stayed the same for [`LAG_THRESHOLD_MS`] despite lag, and otherwise `Unknown`.
    #[must_use]
    pub fn movement(&self, key: Key<'_>, offset: i64, now: Duration) -> OffsetMovement {
        match self.0.get(&hash(key)) {
            Some(tracked) if tracked.offset != offset => OffsetMovement::Moves,
            Some(tracked) if tracked.moved.is_some_and(|moved| is_recent(moved, now)) => {
                OffsetMovement::Moves
            }
            Some(tracked) if !is_recent(tracked.waits_since, now) => OffsetMovement::Still,
            _ => OffsetMovement::Unknown,
        }
    }
}
