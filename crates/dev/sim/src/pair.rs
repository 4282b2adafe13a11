//! Two clusters that take turns mirroring each other (docs/adr/0079).
//!
//! Each cluster is a [`World`] with its own faults and its own oracle. Both advance on the same virtual
//! clock, and a simulated link carries the messages between them. `operator` moves the applications back and
//! forth, and `checks` compares the clusters.

mod checks;
mod operator;
mod tool;

use crate::{
    INTERVENTION_DELAY_US, InjectedBug, RECOVERY_TIMEOUT_US,
    mirroring::{MirrorCounts, OUTSIDE, PendingRequests},
    oracle::{Violation, violation},
    remedies,
    rng::Rng,
    world::World,
};

/// The longest virtual time in microseconds for which faults may delay one step of the operator. After that,
/// fault injection is suspended until the step succeeds.
const TROUBLE_US: i64 = 5_000_000;
/// Virtual time in microseconds between two attempts of the operator.
const POLL_US: u64 = 250_000;

/// The result of one attempt at an operator's step. The inner error says why it must be retried, and the
/// outer one fails the run.
type Attempt = Result<Result<(), String>, Violation>;

pub(crate) struct Pair<'a> {
    worlds: &'a mut [World],
    /// The index of the cluster that mirrors the other one, or is about to. The tool talks to this cluster.
    standby: usize,
    rng: Rng,
    bug: Option<InjectedBug>,
    /// Delay of the link in microseconds.
    link_delay_us: u64,
    /// The link loses all messages before this time.
    cut_until: u64,
    next_cut: u64,
    /// The tool's outstanding requests.
    awaited: PendingRequests,
    checks: checks::Checks,
}

impl<'a> Pair<'a> {
    /// Runs two new worlds through this number of cutovers.
    pub(crate) fn run(
        worlds: &'a mut [World],
        cutovers: u64,
        bug: Option<InjectedBug>,
    ) -> Result<MirrorCounts, Violation> {
        worlds[1].separate_ids();
        let mut rng = Rng::new(worlds[0].rng.next());
        let link_delay_us = rng.below(40_000);
        let awaited = PendingRequests::default();
        let checks = checks::Checks::default();
        let mut pair =
            Self { worlds, standby: 1, rng, bug, link_delay_us, cut_until: 0, next_cut: 0, awaited, checks };
        pair.operate(cutovers)?;
        Ok(pair.checks.counts)
    }

    fn now(&self) -> u64 {
        self.worlds[0].now
    }

    fn standby(&mut self) -> &mut World {
        &mut self.worlds[self.standby]
    }

    fn source(&mut self) -> &mut World {
        &mut self.worlds[1 - self.standby]
    }

    fn say(&mut self, text: &str) {
        self.standby().trace_line(OUTSIDE, text);
    }

    /// Runs the next event of either cluster.
    fn step(&mut self) -> Result<(), Violation> {
        let side = usize::from(self.worlds[1].next_event() < self.worlds[0].next_event());
        self.worlds[side].step()?;
        let now = self.worlds[side].now;
        self.worlds[1 - side].now = now;
        if self.next_cut <= now && self.worlds[side].known.has_random_faults {
            self.next_cut = now + self.rng.below(6_000_000);
            let us = self.rng.below(1_200_000);
            self.cut_link(us);
        }
        for (from, to, message) in std::mem::take(&mut self.worlds[side].outbox) {
            if to == OUTSIDE && side == self.standby {
                self.awaited.offer(from, &message);
            } else if to > OUTSIDE && self.cut_until <= now {
                self.worlds[1 - side].admit(self.link_delay_us, (OUTSIDE + from, to - OUTSIDE), message);
            }
        }
        let notes = std::mem::take(&mut self.worlds[side].observed);
        notes.iter().try_for_each(|(node, note)| self.checks.on(self.worlds, side, *node, note))
    }

    fn cut_link(&mut self, us: u64) {
        self.cut_until = self.cut_until.max(self.now() + us);
        self.say(&format!("the link is cut for {} ms", us / 1000));
    }

    /// Runs both clusters for this time, or until the tool has all its responses.
    fn run_for(&mut self, us: u64) -> Result<(), Violation> {
        let until = self.now() + us;
        while self.now() < until && !self.awaited.is_complete() {
            self.step()?;
        }
        Ok(())
    }

    /// Retries `attempt` until it succeeds. Fails `check` if that takes too long even with the faults
    /// suspended.
    fn until(
        &mut self,
        check: &'static str,
        mut attempt: impl FnMut(&mut Self) -> Attempt,
    ) -> Result<(), Violation> {
        let had_faults = self.worlds[0].known.has_random_faults;
        let calm = self.now() + self.rng.between(TROUBLE_US / 5, TROUBLE_US).unsigned_abs();
        while let Err(reason) = attempt(self)? {
            self.say(&format!("waits for {check}: {reason}"));
            let now = self.now();
            if now > calm + RECOVERY_TIMEOUT_US {
                return violation(check, reason);
            } else if now > calm && self.worlds[0].known.has_random_faults {
                self.worlds.iter_mut().for_each(World::suspend_faults);
            } else if now > calm + INTERVENTION_DELAY_US {
                self.worlds.iter_mut().for_each(remedies::apply);
            }
            self.run_for(POLL_US)?;
        }
        if had_faults {
            self.worlds.iter_mut().for_each(World::resume_faults);
        }
        Ok(())
    }
}
