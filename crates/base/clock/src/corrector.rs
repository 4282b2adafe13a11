//! Decides which wall clock time a node uses (ADR 0049).
//!
//! A system clock that jumps ahead makes retention delete fresh records, and one that jumps back produces
//! timestamps that expire too early. Each node therefore periodically asks other nodes for their time, and
//! passes the responses of one such *round* to [`ClockCorrector::decide`], which maintains two values:
//!
//! - The *confirmed time* is the last time on which a majority of the system clocks agreed, advanced by the
//!   monotonic clock. Timestamps use it whenever the system clock departs from it by more than
//!   [`TOLERANCE_MS`].
//! - The *deletion limit* exists only while the time is uncertain. It is the earliest time that could be
//!   correct, and deletions use it so that nothing expires too early. Timestamps cannot use it, because they
//!   would then be too old.
//!
//! Both are stored as a [`ClockOffset`] from the monotonic clock, so they advance without being updated.
//! Throughout this file, `now` is the monotonic time, `machine` is the time of the system clock, and `own` is
//! the system clock as an offset. A *vote* is the system clock of one node, including this one.

use ottla_types::Millis;

use crate::{ClockOffset, ClockRound, Connectivity, TOLERANCE_MS};

/// Milliseconds after which a node that is not isolated trusts its unconfirmed system clock, provided that no
/// other node contradicts it. Otherwise the last running node of a cluster would never apply retention, and
/// would fill its disks.
const TRUST_UNCONFIRMED_AFTER_MS: i64 = 3_600_000;
/// The deletion limit of a node that knows nothing about the time yet. It prevents all expiry by age.
const UNKNOWN: ClockOffset = ClockOffset(i64::MIN);

/// The state from which a node derives its corrected wall clock time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockCorrector {
    /// The last confirmed time. If there is none, the node follows its system clock.
    confirmed: Option<ClockOffset>,
    /// While the time is uncertain, the latest time that deletions may assume.
    deletion_limit: Option<ClockOffset>,
    /// Milliseconds by which the system clock was ahead of the other nodes in the last round.
    skew_ms: i64,
    /// Monotonic time since which the system clock has been neither confirmed nor contradicted.
    undisputed_since: Option<Millis>,
    stale_file_times: Option<StaleFileTimes>,
}

/// The range of modification times that files may have received while the system clock was behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StaleFileTimes {
    from: Millis,
    to: Millis,
    /// The corrected time at which the system clock was last seen to be behind.
    until: Millis,
}

impl Default for ClockCorrector {
    fn default() -> Self {
        Self {
            confirmed: None,
            deletion_limit: Some(UNKNOWN),
            skew_ms: 0,
            undisputed_since: None,
            stale_file_times: None,
        }
    }
}

impl ClockCorrector {
    /// Returns the time to use for timestamps. This is the system clock's time, unless it differs from the
    /// confirmed time by more than the tolerance.
    pub fn wall(&self, now: Millis, machine: Millis) -> Millis {
        match self.confirmed {
            Some(confirmed) if !confirmed.agrees(ClockOffset::of(machine, now)) => confirmed.at(now),
            _ => machine,
        }
    }

    /// Returns the time to use for deletions: the earliest time that could be correct, or zero if nothing is
    /// known yet.
    pub fn earliest(&self, now: Millis, machine: Millis) -> Millis {
        let wall = self.wall(now, machine);
        self.deletion_limit.map_or(wall, |limit| limit.at(now).max(Millis(0)).min(wall))
    }

    /// Returns the latest corrected time at which a file with this modification time may have been written.
    /// The kernel takes modification times from the system clock, so they are too old while that clock is
    /// behind.
    pub fn file_time(&self, modified: Millis) -> Millis {
        match self.stale_file_times {
            Some(lag) if (lag.from..=lag.to).contains(&modified) => modified.max(lag.until),
            _ => modified,
        }
    }

    /// Returns the last confirmed time, if there is one.
    pub fn confirmed(&self) -> Option<ClockOffset> {
        self.confirmed
    }

    /// Returns the milliseconds by which the system clock is ahead of the other nodes. Negative if it is
    /// behind.
    pub fn skew_ms(&self) -> i64 {
        self.skew_ms
    }

    /// True if the system clock differs from the other nodes by more than the tolerance.
    pub fn is_skewed(&self) -> bool {
        self.skew_ms.unsigned_abs() > TOLERANCE_MS
    }

    /// True if expiry by age is paused, because no other node has reported its time since startup.
    pub fn is_expiry_paused(&self) -> bool {
        self.deletion_limit == Some(UNKNOWN)
    }

    /// Records whether the system clock is behind, for [`file_time`](Self::file_time). Call it every few
    /// seconds.
    pub fn observe(&mut self, now: Millis, machine: Millis) {
        let wall = self.wall(now, machine);
        if machine < wall {
            let margin_ms = TOLERANCE_MS.cast_signed();
            let from = machine.plus(-margin_ms);
            let to = machine.plus(margin_ms);
            let until = wall.plus(margin_ms);
            let old = self.stale_file_times.unwrap_or(StaleFileTimes { from, to, until });
            self.stale_file_times =
                Some(StaleFileTimes { from: from.min(old.from), to: to.max(old.to), until });
        }
    }

    /// Updates the confirmed time, the deletion limit and the skew from one round of clock readings.
    pub fn decide(&mut self, now: Millis, machine: Millis, round: &ClockRound) {
        let own = ClockOffset::of(machine, now);
        if round.connectivity == Connectivity::Alone {
            // With no other node to compare with, the system clock is trusted.
            *self = Self { deletion_limit: None, stale_file_times: self.stale_file_times, ..Self::default() };
            return;
        }
        let agreed = round.majority(own).or_else(|| self.check_undisputed(now, own, round).then_some(own));
        match agreed {
            Some(agreed) => {
                self.confirmed = Some(if own.agrees(agreed) { own } else { agreed });
                self.deletion_limit = None;
                self.undisputed_since = None;
            }
            None => self.apply_without_majority(own, round),
        }
        let farthest = round.votes(own).max_by_key(|vote| vote.0.abs_diff(own.0));
        self.skew_ms = own.0.saturating_sub(agreed.or(self.confirmed).or(farthest).unwrap_or(own).0);
    }

    /// True if the system clock has been unconfirmed for [`TRUST_UNCONFIRMED_AFTER_MS`], and no other node
    /// has contradicted it in that time.
    fn check_undisputed(&mut self, now: Millis, own: ClockOffset, round: &ClockRound) -> bool {
        let waits = round.connectivity == Connectivity::Connected
            && self.confirmed.is_none_or(|confirmed| !confirmed.agrees(own))
            && round.votes(own).all(|vote| vote.agrees(own));
        self.undisputed_since = waits.then(|| self.undisputed_since.unwrap_or(now));
        self.undisputed_since.is_some_and(|since| now.since(since) >= TRUST_UNCONFIRMED_AFTER_MS)
    }

    /// Handles a round without a majority. The node keeps its own confirmed time or adopts that of another
    /// node. If no system clock agrees with that time, deletions are limited to the earliest clock.
    fn apply_without_majority(&mut self, own: ClockOffset, round: &ClockRound) {
        if round.readings.is_empty()
            && let Some(confirmed) = self.confirmed.take_if(|it| own > *it && !own.agrees(*it))
        {
            // The system clock has jumped ahead and no other node responds, so the host was probably
            // suspended. Records stamped with the old time would expire too early, so only deletions keep
            // using that time.
            self.deletion_limit = Some(self.deletion_limit.map_or(confirmed, |limit| limit.min(confirmed)));
            return;
        }
        let of_others = round.readings.iter().filter_map(|reading| reading.confirmed).min();
        self.confirmed = self.confirmed.or(of_others);
        self.deletion_limit = match self.confirmed {
            Some(confirmed) if round.votes(own).any(|vote| vote.agrees(confirmed)) => None,
            // A node that was alone until now has no limit yet, and continues from its current time.
            None if round.readings.is_empty() => self.deletion_limit.or(Some(own)),
            _ => round.votes(own).min(),
        };
    }
}

#[cfg(test)]
mod tests;
