//! Drives the real [`Standing`], like `standing.rs` of `ottla-membership`. A probe asks for the whole image.

use ottla_codec::messages::BrokerHeartbeatResponse;
use ottla_metadata::Image;
use ottla_replica_core::standing::{
    OtherBroker, STANDING_TAG, SessionGrant, Standing, StandingSettings, is_left_out,
};
use ottla_types::{Millis, NodeId};

use super::{Broker, fetch::Fetcher};
use crate::{
    PlantedFault,
    env::Env,
    message::Message,
    quorum::{Controller, SESSION_MS},
};

/// Time between two ticks.
const TICK_MS: i64 = 50;

pub(super) fn new(now: Millis) -> Standing {
    Standing::new(StandingSettings { session_ms: SESSION_MS, explicit_lag_ms: None, tick_ms: TICK_MS }, now)
}

impl Broker {
    /// True if this broker may run the balancer.
    pub(crate) fn has_session(&self, now: Millis) -> bool {
        self.standing.has_session(now, self.image.position.offset)
    }

    /// True if this broker serves no client.
    pub(crate) fn is_aside(&self) -> bool {
        self.standing.aside().is_some()
    }

    /// Tells the standing the voters that the controller of the same node knows.
    pub(crate) fn learn_voters(&mut self, controller: &Controller) {
        if self.standing.is_in_doubt() {
            self.standing.set_voters(self.id, &controller.voters());
        }
    }

    pub(super) fn renew_session(&mut self, env: &Env<'_>, sent: Millis, answer: &BrokerHeartbeatResponse) {
        if env.variant.cuts && answer.error_code == 0 && !answer.is_fenced {
            let grant = answer.unknown_tagged_fields.get(&STANDING_TAG);
            self.standing.renew(sent, env.now, grant.and_then(|field| SessionGrant::decode(field)));
        }
    }

    pub(super) fn tick_standing(&mut self, env: &mut Env<'_>) {
        if self.next_tick.is_none_or(|at| at > env.now) {
            return;
        }
        self.next_tick = Some(env.now.plus(TICK_MS));
        let others = self.image.brokers.values().filter(|broker| broker.id != self.id);
        let others = others.map(|broker| OtherBroker {
            id: broker.id,
            epoch: broker.epoch,
            is_fenced: broker.fenced,
            has_ended: env.has(PlantedFault::TakeSilentForDead),
            fetched: self.fetchers.get(&broker.id).and_then(Fetcher::last_response),
        });
        let others: Vec<OtherBroker> = others.collect();
        for broker in self.standing.tick(env.now, self.image.position.offset, &others) {
            let id = env.id();
            env.send(broker, Message::Metadata { id });
        }
        if is_left_out(self.id, self.image.alive_brokers().map(|broker| broker.id).collect()) {
            self.standing.seen_fenced(self.id);
        }
    }

    pub(super) fn probe_answered(&mut self, from: NodeId, image: &Image) {
        self.standing.answered(from);
        let unfenced = image.alive_brokers().map(|broker| broker.id).collect();
        if image.position.offset > self.image.position.offset && is_left_out(self.id, unfenced) {
            self.standing.seen_fenced(from);
        }
    }
}
