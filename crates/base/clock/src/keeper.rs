//! Decides which time a node keeps. `now` is always the monotonic time, and `machine` the machine's wall
//! clock.

use ottla_types::Millis;

use crate::{Company, Origin, Round, TOLERANCE_MS};

/// Time in milliseconds after which a working node believes a clock that no other node contradicts. Without
/// this limit, the last node of a cluster would fill its disks.
const PATIENCE_MS: i64 = 3_600_000;
/// The limit of a node that knows nothing about the time.
const UNKNOWN: Origin = Origin(i64::MIN);

/// The time of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keeper {
    /// The last confirmed time. Without one, the node follows its machine.
    confirmed: Option<Origin>,
    /// Deletions assume no later time than this, while the time is in doubt.
    limit: Option<Origin>,
    /// Milliseconds by which the machine was ahead of the others in the last round.
    skew_ms: i64,
    /// Monotonic time since which the machine is neither confirmed nor contradicted.
    undisputed_since: Option<Millis>,
    lag: Option<Lag>,
}

/// The times that the machine has given to files while its clock was behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lag {
    from: Millis,
    to: Millis,
    /// The true time at which the clock was last seen behind.
    until: Millis,
}

impl Default for Keeper {
    fn default() -> Self {
        Self { confirmed: None, limit: Some(UNKNOWN), skew_ms: 0, undisputed_since: None, lag: None }
    }
}

impl Keeper {
    /// Returns the time for timestamps. This is the machine's, unless that has left the confirmed time.
    pub fn wall(&self, now: Millis, machine: Millis) -> Millis {
        match self.confirmed {
            Some(confirmed) if !confirmed.agrees(Origin::of(machine, now)) => confirmed.at(now),
            _ => machine,
        }
    }

    /// Returns the time for deletions: the earliest that may be true. Zero if nothing is known.
    pub fn earliest(&self, now: Millis, machine: Millis) -> Millis {
        let wall = self.wall(now, machine);
        self.limit.map_or(wall, |limit| limit.at(now).max(Millis(0)).min(wall))
    }

    /// Returns the latest time at which the machine may have written a file with this modification time.
    pub fn file_time(&self, modified: Millis) -> Millis {
        match self.lag {
            Some(lag) if (lag.from..=lag.to).contains(&modified) => modified.max(lag.until),
            _ => modified,
        }
    }

    /// Returns the time that this node keeps, if it was ever confirmed.
    pub fn confirmed(&self) -> Option<Origin> {
        self.confirmed
    }

    /// Returns the milliseconds by which the machine is ahead of the other nodes. Negative if it is behind.
    pub fn skew_ms(&self) -> i64 {
        self.skew_ms
    }

    /// True if the machine disagrees with the other nodes.
    pub fn is_skewed(&self) -> bool {
        self.skew_ms.unsigned_abs() > TOLERANCE_MS
    }

    /// True if nothing expires by age, because no other node has told its time since the start.
    pub fn is_paused(&self) -> bool {
        self.limit == Some(UNKNOWN)
    }

    /// Notes the machine's clock for [`file_time`](Self::file_time). Call it every few seconds.
    pub fn observe(&mut self, now: Millis, machine: Millis) {
        let wall = self.wall(now, machine);
        if machine < wall {
            let margin_ms = TOLERANCE_MS.cast_signed();
            let from = machine.plus(-margin_ms);
            let to = machine.plus(margin_ms);
            let until = wall.plus(margin_ms);
            let old = self.lag.unwrap_or(Lag { from, to, until });
            self.lag = Some(Lag { from: from.min(old.from), to: to.max(old.to), until });
        }
    }

    /// Takes the result of a round.
    pub fn decide(&mut self, now: Millis, machine: Millis, round: &Round) {
        let own = Origin::of(machine, now);
        if round.company == Company::Alone {
            *self = Self { limit: None, lag: self.lag, ..Self::default() };
            return;
        }
        let agreed = round.majority(own).or_else(|| self.has_waited(now, own, round).then_some(own));
        match agreed {
            Some(agreed) => {
                self.confirmed = Some(if own.agrees(agreed) { own } else { agreed });
                self.limit = None;
                self.undisputed_since = None;
            }
            None => self.doubt(own, round),
        }
        let farthest = round.votes(own).max_by_key(|vote| vote.0.abs_diff(own.0));
        self.skew_ms = own.0.saturating_sub(agreed.or(self.confirmed).or(farthest).unwrap_or(own).0);
    }

    /// True if no other node has contradicted the unconfirmed machine for [`PATIENCE_MS`].
    fn has_waited(&mut self, now: Millis, own: Origin, round: &Round) -> bool {
        let waits = round.company == Company::Working
            && self.confirmed.is_none_or(|confirmed| !confirmed.agrees(own))
            && round.votes(own).all(|vote| vote.agrees(own));
        self.undisputed_since = waits.then(|| self.undisputed_since.unwrap_or(now));
        self.undisputed_since.is_some_and(|since| now.since(since) >= PATIENCE_MS)
    }

    /// Without a majority, keeps the confirmed time of this node or of another, and otherwise deletes less.
    fn doubt(&mut self, own: Origin, round: &Round) {
        if round.readings.is_empty()
            && let Some(confirmed) = self.confirmed.take_if(|it| own > *it && !own.agrees(*it))
        {
            // The machine has probably slept. Records with the old time would expire too early, so only
            // deletions keep that time.
            self.limit = Some(self.limit.map_or(confirmed, |limit| limit.min(confirmed)));
            return;
        }
        let of_others = round.readings.iter().filter_map(|reading| reading.confirmed).min();
        self.confirmed = self.confirmed.or(of_others);
        self.limit = match self.confirmed {
            Some(confirmed) if round.votes(own).any(|vote| vote.agrees(confirmed)) => None,
            // A node that was alone until now has no limit, and goes on from its present time.
            None if round.readings.is_empty() => self.limit.or(Some(own)),
            _ => round.votes(own).min(),
        };
    }
}

#[cfg(test)]
mod tests;
