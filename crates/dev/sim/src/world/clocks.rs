//! In some runs, the wall clock of one machine steps by days. Each node runs the real [`Keeper`].
//!
//! A round of questions takes no time here. It reaches the running nodes to which no link is cut.

use std::collections::BTreeMap;

use ottla_clock::{Company, Keeper, Origin, Reading, Round};
use ottla_types::{Millis, NodeId};

use super::World;
use crate::{
    PlantedFault,
    env::Addr,
    oracle::{Violation, wrong},
    rng::Rng,
    skew::Skew,
};

/// Microseconds between two rounds of a node whose clock is confirmed. Other nodes ask at each event.
const INTERVAL_US: u64 = 3_000_000;
/// Microseconds between two steps of the wrong clock.
const STEP_US: u64 = 7_000_000;
/// Size of a step in milliseconds.
const STEP_MS: i64 = 30 * 86_400_000;
/// Largest error of a node's time in milliseconds. A larger one fails the check.
const MAX_ERROR_MS: i64 = 60_000;

/// The times of a node or a client during one event.
pub(super) struct Times {
    pub(super) wall: Millis,
    pub(super) earliest: Millis,
}

/// The clocks of the running nodes.
pub(super) struct Clocks {
    /// Chooses the wrong machine and its steps. `None` in a run without steps.
    seed: Option<u64>,
    /// Each node's keeper, with the time of its next round.
    keepers: BTreeMap<NodeId, (Keeper, u64)>,
}

impl Clocks {
    pub(super) fn new(seed: Option<u64>) -> Self {
        Self { seed, keepers: BTreeMap::new() }
    }

    /// Forgets all that a process knew.
    pub(super) fn end(&mut self, id: NodeId) {
        self.keepers.remove(&id);
    }
}

impl World {
    /// Returns the times of a node or a client, and checks that a node does not follow a wrong machine.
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
            wrong("clock", format!("node {id} deletes {} ms too early", times.earliest.since(truth)))?;
        }
        if keeper.confirmed().is_some() && times.wall.since(truth).abs() > MAX_ERROR_MS {
            wrong(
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

    fn clock_round(&self, id: NodeId, now: Millis) -> Round {
        let mut round = Round::default();
        if self.fault == Some(PlantedFault::BelieveMachine) {
            return Round { company: Company::Alone, ..round };
        }
        for (&other, node) in self.nodes.iter().filter(|(other, _)| **other != id) {
            if !node.up || self.paused(other).is_some() || !self.network.joins(id, other) {
                round.silent += 1;
                continue;
            }
            let confirmed = self.clocks.keepers.get(&other).and_then(|(keeper, _)| keeper.confirmed());
            round.company = Company::Working;
            round.readings.push(Reading {
                machine: Origin::of(self.machine_time(other), now),
                confirmed: confirmed.map(|theirs| Origin::of(theirs.at(node.skew.local(self.now)), now)),
            });
        }
        round
    }
}
