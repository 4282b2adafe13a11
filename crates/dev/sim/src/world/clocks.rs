//! Simulates jumps of one machine's wall clock by days, and checks that the real [`ClockCorrector`] on each
//! node is not misled by them.
//!
//! A round in which a node queries the clocks of the others takes no virtual time here. It reaches all
//! running nodes that are not separated from it by a network partition.

use std::collections::BTreeMap;

use ottla_clock::{ClockCorrector, ClockOffset, ClockReading, ClockRound, Connectivity};
use ottla_types::{Millis, NodeId};

use super::World;
use crate::{
    InjectedBug,
    env::Addr,
    oracle::{Violation, violation},
    rng::Rng,
    skew::Skew,
};

/// Microseconds between two rounds of a node whose time is confirmed. Other nodes run a round at every event.
const INTERVAL_US: u64 = 3_000_000;
/// Microseconds between two jumps of the faulty clock.
const STEP_US: u64 = 7_000_000;
/// The size of a jump in milliseconds.
const STEP_MS: i64 = 30 * 86_400_000;
/// The largest error of a node's time that passes the check, in milliseconds.
const MAX_ERROR_MS: i64 = 60_000;

/// The times of a node or a client during one event.
pub(super) struct Times {
    pub(super) wall: Millis,
    pub(super) earliest: Millis,
}

/// The clocks of the running nodes.
pub(super) struct Clocks {
    /// Determines which machine has the faulty clock, and how it jumps. `None` in a run without jumps.
    seed: Option<u64>,
    /// Each node's keeper, with the time of its next round.
    keepers: BTreeMap<NodeId, (ClockCorrector, u64)>,
}

impl Clocks {
    pub(super) fn new(seed: Option<u64>) -> Self {
        Self { seed, keepers: BTreeMap::new() }
    }

    /// Discards the clock state of a process that has exited.
    pub(super) fn end(&mut self, id: NodeId) {
        self.keepers.remove(&id);
    }
}

impl World {
    /// Returns the times of a node or a client, and checks that a node has not adopted the time of a faulty
    /// clock.
    pub(super) fn times(&mut self, id: Addr) -> Result<Times, Violation> {
        let machine = self.machine_time(id);
        if self.clocks.seed.is_none() || !self.is_up(id) {
            return Ok(Times { wall: machine, earliest: machine });
        }
        let now = self.nodes[&id].skew.local(self.now);
        let (mut keeper, due) = self.clocks.keepers.get(&id).copied().unwrap_or_default();
        if due <= self.now || keeper.confirmed().is_none() {
            keeper.decide(now, machine, &self.clock_round(id, now));
            self.clocks.keepers.insert(id, (keeper, self.now + INTERVAL_US));
        }
        let times = Times { wall: keeper.wall(now, machine), earliest: keeper.earliest(now, machine) };
        let truth = Skew::TRUE.wall(self.now);
        if times.earliest.since(truth) > MAX_ERROR_MS {
            violation("clock", format!("node {id} deletes {} ms too early", times.earliest.since(truth)))?;
        }
        if keeper.confirmed().is_some() && times.wall.since(truth).abs() > MAX_ERROR_MS {
            violation(
                "clock",
                format!("the confirmed time of node {id} is off by {} ms", times.wall.since(truth)),
            )?;
        }
        Ok(times)
    }

    fn machine_time(&self, id: Addr) -> Millis {
        let wall = self.nodes.get(&id).map_or(Skew::TRUE, |node| node.skew).wall(self.now);
        match self.clocks.seed {
            // The node with this id may be a controller, a broker, both, or missing.
            Some(seed) if i64::from(id) == Rng::new(seed).between(1, 4) => {
                wall.plus(STEP_MS * Rng::new(seed ^ (self.now / STEP_US)).between(-1, 1))
            }
            _ => wall,
        }
    }

    fn clock_round(&self, id: NodeId, now: Millis) -> ClockRound {
        let mut round = ClockRound::default();
        if self.bug == Some(InjectedBug::TrustLocalClock) {
            return ClockRound { connectivity: Connectivity::Alone, ..round };
        }
        for (&other, node) in self.nodes.iter().filter(|(other, _)| **other != id) {
            if !node.up || self.paused(other).is_some() || !self.network.is_connected(id, other) {
                round.silent += 1;
                continue;
            }
            let confirmed = self.clocks.keepers.get(&other).and_then(|(keeper, _)| keeper.confirmed());
            round.connectivity = Connectivity::Connected;
            round.readings.push(ClockReading {
                machine: ClockOffset::of(self.machine_time(other), now),
                confirmed: confirmed.map(|theirs| ClockOffset::of(theirs.at(node.skew.local(self.now)), now)),
            });
        }
        round
    }
}
