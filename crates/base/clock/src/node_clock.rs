//! The corrected clock that all components of a node read.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use ottla_types::{Clock, Millis};

use crate::{ClockCorrector, ClockOffset, ClockRound};

/// The system clock, as corrected by a [`ClockCorrector`]. Reading it takes no lock.
pub struct NodeClock {
    machine: Arc<dyn Clock>,
    corrector: ArcSwap<ClockCorrector>,
}

impl NodeClock {
    /// Returns a clock that follows `machine`. Nothing expires before the first [`decide`](Self::decide).
    pub fn new(machine: Arc<dyn Clock>) -> Self {
        Self { machine, corrector: ArcSwap::default() }
    }

    /// Returns a copy of the current state.
    pub fn corrector(&self) -> ClockCorrector {
        **self.corrector.load()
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
        self.change(|corrector, now, machine| corrector.decide(now, machine, round));
    }

    fn change(&self, change: impl Fn(&mut ClockCorrector, Millis, Millis)) {
        self.corrector.rcu(|corrector| {
            let mut corrector = **corrector;
            change(&mut corrector, self.ticks(), self.machine.wall());
            corrector
        });
    }
}

impl Clock for NodeClock {
    fn wall(&self) -> Millis {
        let corrector = self.corrector.load();
        let machine = self.machine.wall();
        // Without a confirmed time, as on a single node, there is no need to read the monotonic clock.
        if corrector.confirmed().is_none() { machine } else { corrector.wall(self.ticks(), machine) }
    }

    fn earliest(&self) -> Millis {
        self.corrector.load().earliest(self.ticks(), self.machine.wall())
    }

    fn uncorrected(&self) -> Millis {
        self.machine.wall()
    }

    fn file_time(&self, modified: Millis) -> Millis {
        // The system clock may have jumped back since the last periodic call of `observe`.
        let mut corrector = self.corrector();
        corrector.observe(self.ticks(), self.machine.wall());
        corrector.file_time(modified)
    }

    fn monotonic(&self) -> Duration {
        self.machine.monotonic()
    }
}
