//! Tracks a broker's connectivity with the real [`Connectivity`], so that an isolated broker fences itself.
//!
//! Simulates `connectivity.rs` of `ottla-membership`. To probe another broker, it requests that broker's
//! whole metadata image.

use ottla_metadata::Image;
use ottla_replica_core::connectivity::{Connectivity, ConnectivitySettings, is_only_others_unfenced};
use ottla_types::{Millis, NodeId};

use super::{Broker, InFlightRequest};
use crate::{
    InjectedBug,
    env::Env,
    message::Message,
    quorum::{Controller, SESSION_MS},
};

/// Time between two ticks.
const TICK_MS: i64 = 50;

pub(super) struct OwnConnectivity(pub(super) Connectivity);

impl Default for OwnConnectivity {
    fn default() -> Self {
        let settings =
            ConnectivitySettings { session_ms: SESSION_MS, explicit_lag_ms: None, tick_ms: TICK_MS };
        Self(Connectivity::new(settings, Millis(0)))
    }
}

impl Broker {
    /// True if this broker's session with the controller is valid, which it must be to run the balancer.
    pub(crate) fn has_session(&self, now: Millis) -> bool {
        self.connectivity.0.has_session(now, self.image.position.offset)
    }

    /// True if this broker has fenced itself, and therefore serves no clients.
    pub(crate) fn is_self_fenced(&self) -> bool {
        self.connectivity.0.self_fence_reason().is_some()
    }

    /// Passes the voters that this node's own controller knows to the connectivity tracker.
    pub(crate) fn learn_voters(&mut self, controller: &Controller) {
        if self.connectivity.0.heartbeats_are_failing() {
            self.connectivity.0.set_voters(self.id, &controller.voters());
        }
    }

    pub(super) fn tick_connectivity(&mut self, env: &mut Env<'_>) {
        if self.next_tick.is_none_or(|at| at > env.now) {
            return;
        }
        self.next_tick = Some(env.now.plus(TICK_MS));
        let has_ended = |_, _| env.has_bug(InjectedBug::TakeSilentForDead);
        let fetched = |broker| self.fetchers.get(&broker)?.core.last_response();
        for broker in self.connectivity.0.tick_with(env.now, self.id, &self.image, &has_ended, &fetched) {
            InFlightRequest::send(env, broker, |id| Message::Metadata { id });
        }
    }

    pub(super) fn probe_answered(&mut self, from: NodeId, image: &Image) {
        self.connectivity.0.on_probe_response(from);
        let unfenced = image.alive_brokers().map(|broker| broker.id).collect();
        if image.position.offset > self.image.position.offset && is_only_others_unfenced(self.id, unfenced) {
            self.connectivity.0.record_fenced_by(from);
        }
    }
}
