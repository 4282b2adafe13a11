//! Decides when a leader scrubs its partition, which means comparing the catalog with the objects in the
//! bucket. A new gap, a range of offsets before the local log that no remote segment holds, makes a scrub due
//! at once. All times are monotonic.

use ottla_types::{LeaderEpoch, Millis};

/// Number of task intervals after which a partition with missing segments is scrubbed again. An operator may
/// have restored the objects.
const RETRY_INTERVALS: i64 = 10;

/// The conditions under which a leader last checked for gaps. A new gap can appear only when they change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GapCheckKey {
    /// The epoch of the leader.
    pub leader_epoch: LeaderEpoch,
    /// Number of times that the catalog has been reset, which may drop segments.
    pub resets: u64,
}

/// The scrubs of one partition.
#[derive(Clone, Copy, Debug)]
pub struct ScrubSchedule {
    last_check: Option<GapCheckKey>,
    has_new_gap: bool,
    missing: usize,
    since: Millis,
    /// A random number that spreads the first scrubs over the interval. `None` after the first one.
    jitter: Option<u64>,
}

impl ScrubSchedule {
    /// Creates the schedule of a partition that this broker leads from `now` on.
    pub fn new(now: Millis, random: u64) -> Self {
        Self { last_check: None, has_new_gap: false, missing: 0, since: now, jitter: Some(random) }
    }

    /// Checks for a gap, but only if `key` has changed, because `has_gap` iterates over all segments.
    pub fn check_for_gap(&mut self, key: GapCheckKey, has_gap: impl FnOnce() -> bool) {
        if self.last_check.replace(key) != Some(key) {
            self.has_new_gap = has_gap();
        }
    }

    /// True if there is a gap that no scrub has tried to fill yet. Expiry must wait meanwhile, because it
    /// could mistake the gap for a deletion.
    pub fn has_new_gap(&self) -> bool {
        self.has_new_gap
    }

    /// Returns the number of missing segments at the last scrub.
    pub fn missing(&self) -> usize {
        self.missing
    }

    /// True if a scrub is due.
    pub fn is_due(&self, now: Millis, interval_ms: i64, task_interval_ms: i64) -> bool {
        let pause_ms = match self.jitter {
            Some(random) => random.cast_signed().rem_euclid(interval_ms.max(1)),
            None if self.missing > 0 => interval_ms.min(task_interval_ms.saturating_mul(RETRY_INTERVALS)),
            None => interval_ms,
        };
        self.has_new_gap || now.since(self.since) >= pause_ms
    }

    /// Records the end of a scrub that began under the conditions `key`. If they have changed since then,
    /// the scrub does not count.
    pub fn on_scrub_finished(&mut self, key: GapCheckKey, missing: usize, now: Millis) {
        if self.last_check == Some(key) {
            *self =
                Self { last_check: self.last_check, has_new_gap: false, missing, since: now, jitter: None };
        }
    }
}
