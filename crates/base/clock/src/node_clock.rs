//! The corrected clock that all components of a node read.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use ottla_types::{Clock, Millis};

use crate::{ClockCorrector, ClockOffset, ClockRound};

/// The system clock, as corrected by a [`ClockCorrector`]. Reading it takes no lock.
pub struct NodeClock {
    machine: Arc<dyn Clock>,
    keeper: ArcSwap<ClockCorrector>,
}

impl NodeClock {
    /// Returns a clock that follows `machine`. Nothing expires before the first [`decide`](Self::decide).
    pub fn new(machine: Arc<dyn Clock>) -> Self {
        Self { machine, keeper: ArcSwap::default() }
    }

    /// Returns a copy of the current state.
    pub fn corrector(&self) -> ClockCorrector {
        **self.keeper.load()
    }

    /// Returns the system clock without any correction.
    pub fn machine(&self) -> ClockOffset {
        ClockOffset::of(self.machine.wall(), self.ticks())
    }

    /// Calls [`ClockCorrector::observe`].
    pub fn observe(&self) {
        self.change(ClockCorrector::observe);
    }

    /// Calls [`ClockCorrector::decide`].
    pub fn decide(&self, round: &ClockRound) {
        self.change(|keeper, now, machine| keeper.decide(now, machine, round));
    }

    fn change(&self, change: impl Fn(&mut ClockCorrector, Millis, Millis)) {
        self.keeper.rcu(|keeper| {
            let mut keeper = **keeper;
            change(&mut keeper, self.ticks(), self.machine.wall());
            keeper
        });
    }
}

impl Clock for NodeClock {
    fn wall(&self) -> Millis {
        let keeper = self.keeper.load();
        let machine = self.machine.wall();
        // Without a confirmed time, as on a single node, there is no need to read the monotonic clock.
        if keeper.confirmed().is_none() { machine } else { keeper.wall(self.ticks(), machine) }
    }

    fn earliest(&self) -> Millis {
        self.keeper.load().earliest(self.ticks(), self.machine.wall())
    }

    fn uncorrected(&self) -> Millis {
        self.machine.wall()
    }

    fn file_time(&self, modified: Millis) -> Millis {
        // The system clock may have jumped back since the last periodic call of `observe`.
        let mut keeper = self.corrector();
        keeper.observe(self.ticks(), self.machine.wall());
        keeper.file_time(modified)
    }

    fn monotonic(&self) -> Duration {
        self.machine.monotonic()
    }
}
