//! Decides when a leader scrubs its partition. All times are monotonic.

use ottla_types::{LeaderEpoch, Millis};

/// Number of task intervals after which a partition with missing segments is scrubbed again. An operator may
/// have restored the objects.
const RETRY_INTERVALS: i64 = 10;

/// The state in which a leader has looked for gaps. A new gap can only come with another state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Basis {
    /// The epoch of the leader.
    pub leader_epoch: LeaderEpoch,
    /// Number of times that the catalog has dropped facts.
    pub resets: u64,
}

/// The scrubs of one partition.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    basis: Option<Basis>,
    has_new_gap: bool,
    missing: usize,
    since: Millis,
    /// A random number that spreads the first scrubs over the interval. `None` after the first one.
    jitter: Option<u64>,
}

impl Schedule {
    /// Creates the schedule of a partition that this broker leads from `now` on.
    pub fn new(now: Millis, random: u64) -> Self {
        Self { basis: None, has_new_gap: false, missing: 0, since: now, jitter: Some(random) }
    }

    /// Looks for a gap if the basis has changed. `has_gap` walks all segments.
    pub fn look(&mut self, basis: Basis, has_gap: impl FnOnce() -> bool) {
        if self.basis.replace(basis) != Some(basis) {
            self.has_new_gap = has_gap();
        }
    }

    /// True if no scrub has tried to fill a gap yet. Expiry must wait: it could take the gap for a deletion.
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

    /// Notes the end of a scrub that began on `basis`.
    pub fn scrubbed(&mut self, basis: Basis, missing: usize, now: Millis) {
        if self.basis == Some(basis) {
            *self = Self { basis: self.basis, has_new_gap: false, missing, since: now, jitter: None };
        }
    }
}
