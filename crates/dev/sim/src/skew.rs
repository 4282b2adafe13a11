//! Clock skew and drift of nodes. The *true time* is the simulation's own virtual time, from which each
//! node's clocks deviate.

use ottla_types::Millis;

use crate::rng::Rng;

/// A clock that runs slightly fast or slow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Skew {
    /// Speed in thousandths of the true speed.
    rate: i64,
    /// Error of the wall clock in milliseconds.
    wall_ms: i64,
}

impl Skew {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        Self { rate: rng.between(950, 1050), wall_ms: rng.between(-5_000, 5_000) }
    }

    pub(crate) const TRUE: Self = Self { rate: 1000, wall_ms: 0 };

    /// Returns the local monotonic clock at the true time `us`.
    pub(crate) fn local(self, us: u64) -> Millis {
        let us = i64::try_from(us).expect("runs are short");
        Millis(1_000_000 + us * self.rate / 1_000_000)
    }

    pub(crate) fn wall(self, us: u64) -> Millis {
        let us = i64::try_from(us).expect("runs are short");
        Millis(1_700_000_000_000 + us / 1000 + self.wall_ms)
    }

    /// Returns the first true time at which the local clock shows `at`.
    pub(crate) fn when(self, at: Millis) -> u64 {
        let local = (at.0 - 1_000_000).max(0);
        ((local * 1_000_000 + self.rate - 1) / self.rate).unsigned_abs()
    }
}
