//! Tracks a broker's connectivity with the real [`Standing`], so that an isolated broker fences itself.
//!
//! Simulates `standing.rs` of `ottla-membership`. To probe another broker, it requests that broker's whole
//! metadata image.

use ottla_metadata::Image;
use ottla_replica_core::standing::{Standing, StandingSettings, is_left_out};
use ottla_types::{Millis, NodeId};

use super::{Asked, Broker};
use crate::{
    PlantedFault,
    env::Env,
    message::Message,
    quorum::{Controller, SESSION_MS},
};

/// Time between two ticks.
const TICK_MS: i64 = 50;

pub(super) struct OwnStanding(pub(super) Standing);

impl Default for OwnStanding {
    fn default() -> Self {
        let settings = StandingSettings { session_ms: SESSION_MS, explicit_lag_ms: None, tick_ms: TICK_MS };
        Self(Standing::new(settings, Millis(0)))
    }
}

impl Broker {
    /// True if this broker's session with the controller is valid, which it must be to run the balancer.
    pub(crate) fn has_session(&self, now: Millis) -> bool {
        self.standing.0.has_session(now, self.image.position.offset)
    }

    /// True if this broker has fenced itself, and therefore serves no clients.
    pub(crate) fn is_aside(&self) -> bool {
        self.standing.0.aside().is_some()
    }

    /// Passes the voters that this node's own controller knows to the connectivity tracker.
    pub(crate) fn learn_voters(&mut self, controller: &Controller) {
        if self.standing.0.is_in_doubt() {
            self.standing.0.set_voters(self.id, &controller.voters());
        }
    }

    pub(super) fn tick_standing(&mut self, env: &mut Env<'_>) {
        if self.next_tick.is_none_or(|at| at > env.now) {
            return;
        }
        self.next_tick = Some(env.now.plus(TICK_MS));
        let has_ended = |_, _| env.has(PlantedFault::TakeSilentForDead);
        let fetched = |broker| self.fetchers.get(&broker)?.core.last_response();
        for broker in self.standing.0.tick_with(env.now, self.id, &self.image, &has_ended, &fetched) {
            Asked::send(env, broker, |id| Message::Metadata { id });
        }
    }

    pub(super) fn probe_answered(&mut self, from: NodeId, image: &Image) {
        self.standing.0.answered(from);
        let unfenced = image.alive_brokers().map(|broker| broker.id).collect();
        if image.position.offset > self.image.position.offset && is_left_out(self.id, unfenced) {
            self.standing.0.seen_fenced(from);
        }
    }
}
