//! The clocks of other nodes, as one round of questions has found them.

use ottla_types::{Millis, SharedSort as _};

/// Largest difference in milliseconds between clocks that agree. A larger step needs a majority.
pub const TOLERANCE_MS: u64 = 10_000;
/// Longest round trip of a reading in milliseconds. A slower answer does not count.
const MAX_TRIP_MS: i64 = 4_000;

/// A wall clock, as its time in milliseconds when this node's monotonic clock was zero. Only a step changes
/// this value, so readings of different moments can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin(pub i64);

impl Origin {
    /// Returns the clock that shows `wall` at the monotonic time `now`.
    pub fn of(wall: Millis, now: Millis) -> Self {
        Self(wall.since(now))
    }

    /// Returns the clock's time at the monotonic time `now`.
    pub fn at(self, now: Millis) -> Millis {
        now.plus(self.0)
    }

    /// True if the clocks differ by [`TOLERANCE_MS`] at most.
    pub fn agrees(self, other: Self) -> bool {
        self.0.abs_diff(other.0) <= TOLERANCE_MS
    }
}

/// The clocks of one other node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The clock of the node's machine. Only these clocks vote, so an error cannot confirm itself.
    pub machine: Origin,
    /// The time that the node keeps, if it was ever confirmed.
    pub confirmed: Option<Origin>,
}

impl Reading {
    /// Returns the reading of an answer. `sent` and `now` are the monotonic times of question and answer.
    /// `None` if the answer took too long, for example because this process stood still.
    pub fn new(sent: Millis, now: Millis, machine: Millis, confirmed: Option<Millis>) -> Option<Self> {
        let trip_ms = now.since(sent);
        let origin = |wall| Origin::of(wall, sent.plus(trip_ms / 2));
        (trip_ms <= MAX_TRIP_MS).then(|| Self { machine: origin(machine), confirmed: confirmed.map(origin) })
    }
}

/// The place of a node in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Company {
    /// The node is the whole cluster, or its only controller, which has no login for brokers.
    Alone,
    /// The node is the active controller, or reaches another node. So its disks may be filling.
    Working,
    /// No other node answers.
    #[default]
    CutOff,
}

/// The result of one round of questions.
#[derive(Clone, Debug, Default)]
pub struct Round {
    /// The place of this node.
    pub company: Company,
    /// One reading for each node that has told its time.
    pub readings: Vec<Reading>,
    /// Number of nodes without an answer in time.
    pub silent: usize,
}

impl Round {
    /// Returns the time of more than half of the machines, and of two at least. `own` is this machine's
    /// clock.
    pub fn majority(&self, own: Origin) -> Option<Origin> {
        let mut votes: Vec<_> = self.votes(own).collect();
        votes.shared_sort_by_key(|vote| *vote);
        let median = votes[(votes.len() - 1) / 2];
        let agreeing = votes.iter().filter(|vote| vote.agrees(median)).count();
        (agreeing >= 2 && 2 * agreeing > votes.len() + self.silent).then_some(median)
    }

    pub(crate) fn votes(&self, own: Origin) -> impl Iterator<Item = Origin> {
        self.readings.iter().map(|reading| reading.machine).chain([own])
    }
}
