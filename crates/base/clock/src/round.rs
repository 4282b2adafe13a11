//! The clock readings that one round of requests has collected from other nodes, and the majority vote on
//! them.

use ottla_types::{Millis, SharedSort as _};

/// Maximum difference in milliseconds at which two clocks still agree. A larger jump must be confirmed by a
/// majority.
pub const TOLERANCE_MS: u64 = 10_000;
/// Maximum round-trip time of a reading in milliseconds. Slower responses are ignored.
const MAX_TRIP_MS: i64 = 4_000;

/// A wall clock, represented as its offset in milliseconds from this node's monotonic clock. The offset
/// changes only when the wall clock jumps, so readings taken at different moments can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClockOffset(pub i64);

impl ClockOffset {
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
pub struct ClockReading {
    /// The node's uncorrected system clock. Only these clocks vote, because corrected clocks would confirm
    /// each other's errors.
    pub machine: ClockOffset,
    /// The node's confirmed time, if it has one.
    pub confirmed: Option<ClockOffset>,
}

impl ClockReading {
    /// Creates a reading from a response. `sent` and `now` are the monotonic times of the request and the
    /// response. Returns `None` if the response took too long, for example because this process was paused.
    pub fn new(sent: Millis, now: Millis, machine: Millis, confirmed: Option<Millis>) -> Option<Self> {
        let trip_ms = now.since(sent);
        let offset_of = |wall| ClockOffset::of(wall, sent.plus(trip_ms / 2));
        (trip_ms <= MAX_TRIP_MS)
            .then(|| Self { machine: offset_of(machine), confirmed: confirmed.map(offset_of) })
    }
}

/// A node's connectivity to the rest of its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Connectivity {
    /// The node has no other node to compare with. It is either the whole cluster, or the only controller,
    /// which cannot authenticate to brokers.
    Alone,
    /// The node is the active controller or can reach another node, so it may be accepting writes that fill
    /// its disks.
    Connected,
    /// The node is isolated: no other node responds.
    #[default]
    Isolated,
}

/// The result of one round of requests for the other nodes' clocks.
#[derive(Clone, Debug, Default)]
pub struct ClockRound {
    /// This node's connectivity during the round.
    pub connectivity: Connectivity,
    /// One reading for each node that reported its time.
    pub readings: Vec<ClockReading>,
    /// Number of nodes that did not respond in time.
    pub silent: usize,
}

impl ClockRound {
    /// Returns the time on which more than half of all system clocks, and at least two, agree. Nodes that did
    /// not respond count against the majority. `own` is this node's system clock.
    pub fn majority(&self, own: ClockOffset) -> Option<ClockOffset> {
        let mut votes: Vec<_> = self.votes(own).collect();
        votes.shared_sort_by_key(|vote| *vote);
        let median = votes[(votes.len() - 1) / 2];
        let agreeing = votes.iter().filter(|vote| vote.agrees(median)).count();
        (agreeing >= 2 && 2 * agreeing > votes.len() + self.silent).then_some(median)
    }

    pub(crate) fn votes(&self, own: ClockOffset) -> impl Iterator<Item = ClockOffset> {
        self.readings.iter().map(|reading| reading.machine).chain([own])
    }
}
