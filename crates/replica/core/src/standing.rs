//! A broker's standing in its cluster: its session, and the other brokers that it reaches (ADR 0048).
//!
//! The standing decides three things:
//! - whether the broker may run jobs that only one node may do;
//! - whether the broker steps aside, so that its clients go elsewhere;
//! - which leaders its heartbeats report as unreachable.
//!
//! The session ends in real time, because the controller does not wait for a paused broker. Silence counts
//! only while this process runs. A broker sends no probe while its fetches and heartbeats get answers.

mod fields;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ottla_codec::messages::BrokerHeartbeatResponse;
use ottla_metadata::Image;
use ottla_types::{ErrorCode, Millis, NodeId, Offset};

pub use fields::{ReachReport, STANDING_TAG, SessionGrant};

/// Settings of a [`Standing`], in ms.
#[derive(Clone, Copy, Debug)]
pub struct StandingSettings {
    /// The session timeout, until a controller tells its own.
    pub session_ms: i64,
    /// `replica.lag.time.max.ms`, if the operator has set it.
    pub explicit_lag_ms: Option<i64>,
    /// Time between two calls of [`Standing::tick_with`]. More time counts as a pause of the process.
    pub tick_ms: i64,
}

/// Facts about another registered broker.
#[derive(Clone, Copy, Debug)]
pub struct OtherBroker {
    /// Id of the broker.
    pub id: NodeId,
    /// Epoch of its registration.
    pub epoch: i64,
    /// True if this broker's image shows it as fenced.
    pub is_fenced: bool,
    /// True if its process is known to have ended. So it cannot lead behind a cut.
    pub has_ended: bool,
    /// Time of its last response to a fetcher. `None` if this broker follows none of its partitions.
    pub fetched: Option<Millis>,
}

/// Reason why a broker without a session steps aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Aside {
    /// The metadata of the broker with this id shows that the controller has fenced this one.
    #[error("the metadata of broker {0} shows it as fenced")]
    Fenced(NodeId),
    /// The broker was unregistered, or another process has its id.
    #[error("the controller no longer knows this process")]
    Replaced,
    /// The broker has handed partitions over, and does not get the metadata that names them.
    #[error("other brokers have taken over its partitions, and the new metadata does not arrive")]
    Outdated,
    /// The brokers that do not answer are at least half of all that may run.
    #[error("it cannot reach {silent} of the {all} brokers")]
    Minority {
        /// Number of brokers that do not answer.
        silent: usize,
        /// Number of brokers that may run, with this one.
        all: usize,
    },
}

/// A broker from which an answer is expected.
#[derive(Clone, Copy, Debug)]
struct Watched {
    broker: OtherBroker,
    silent_ms: i64,
}

/// The standing of one broker.
#[derive(Debug)]
pub struct Standing {
    settings: StandingSettings,
    /// Time at which the last accepted heartbeat was sent. `None` before the first one.
    renewed: Option<Millis>,
    /// Metadata offset that the image must reach after a timeout or a hand-over, before the session counts.
    needed_offset: Offset,
    /// Metadata offset that has the last hand-over of this broker's partitions.
    hand_over_offset: Offset,
    /// See [`SessionGrant::is_unreachable`].
    is_unreachable: bool,
    /// Age of the session's last renewal, without the pauses of this process.
    unconfirmed_ms: i64,
    last_tick: Millis,
    watched: BTreeMap<NodeId, Watched>,
    /// The first proof that the cluster goes on without this broker, since the session is in doubt.
    proof: Option<Aside>,
    /// The other voters of the quorum. `None` unless this node is a voter.
    other_voters: Option<Vec<NodeId>>,
}

/// True if clients can go to unfenced brokers, and `node` is none of them.
pub fn is_left_out(node: NodeId, unfenced: Vec<NodeId>) -> bool {
    !unfenced.is_empty() && !unfenced.contains(&node)
}

impl Standing {
    /// Creates the standing of a broker that starts.
    pub fn new(settings: StandingSettings, now: Millis) -> Self {
        Self {
            settings,
            renewed: None,
            needed_offset: -1,
            hand_over_offset: -1,
            is_unreachable: false,
            unconfirmed_ms: 0,
            last_tick: now,
            watched: BTreeMap::new(),
            proof: None,
            other_voters: None,
        }
    }

    /// Takes the response to a heartbeat that was sent at `sent`.
    pub fn heartbeat_answered(&mut self, sent: Millis, now: Millis, answer: &BrokerHeartbeatResponse) {
        match ErrorCode(answer.error_code) {
            ErrorCode::NONE if !answer.is_fenced => {
                let grant = answer.unknown_tagged_fields.get(&STANDING_TAG);
                self.renew(sent, now, grant.and_then(|field| SessionGrant::decode(field)));
            }
            // With a successor, the id is not fenced, so no probe would show this.
            ErrorCode::STALE_BROKER_EPOCH | ErrorCode::BROKER_ID_NOT_REGISTERED => {
                self.proof.get_or_insert(Aside::Replaced);
            }
            _ => {}
        }
    }

    /// Notes that the controller has accepted a heartbeat of the unfenced broker. The heartbeat was sent at
    /// `sent`. Kafka's controllers send no `grant`.
    fn renew(&mut self, sent: Millis, now: Millis, grant: Option<SessionGrant>) {
        if let Some(grant) = grant {
            if !self.is_renewed(now) {
                self.needed_offset = grant.metadata_offset;
            }
            self.hand_over_offset = self.hand_over_offset.max(grant.hand_over_offset);
            self.needed_offset = self.needed_offset.max(grant.hand_over_offset);
            self.is_unreachable = grant.is_unreachable;
            self.settings.session_ms = grant.timeout_ms.into();
        }
        self.renewed = Some(sent);
    }

    fn is_renewed(&self, now: Millis) -> bool {
        self.renewed.is_none_or(|at| now.since(at) < self.settings.session_ms)
    }

    /// True if the session has not timed out at the controller. After a timeout, the image at `offset` must
    /// also have the changes that this broker has missed.
    pub fn has_session(&self, now: Millis, offset: Offset) -> bool {
        self.is_renewed(now) && offset >= self.needed_offset
    }

    /// Returns the end of the session, and the metadata offset that it needs. Within these bounds,
    /// [`has_session`](Self::has_session) holds.
    pub fn session_bounds(&self) -> (Millis, Offset) {
        (self.renewed.map_or(Millis(i64::MAX), |at| at.plus(self.settings.session_ms)), self.needed_offset)
    }

    /// True if metadata that probably names other leaders is on its way: the broker has handed partitions
    /// over, or its session has ended while the process was paused. Records with `acks=1` would be lost.
    ///
    /// After a pause, this lasts for at most half a session timeout, because the quorum may be down.
    pub fn awaits_metadata(&self, now: Millis, offset: Offset) -> bool {
        offset < self.hand_over_offset || !(self.has_session(now, offset) || self.is_in_doubt())
    }

    /// True if heartbeats have failed for so long that probes must ask whether this broker is fenced.
    pub fn is_in_doubt(&self) -> bool {
        self.unconfirmed_ms >= self.settings.session_ms / 2
    }

    fn has_lapsed(&self) -> bool {
        self.unconfirmed_ms >= self.settings.session_ms
    }

    /// Returns the silence in ms after which a broker is probed.
    fn suspect_ms(&self) -> i64 {
        self.settings.session_ms / 3
    }

    /// Lets time pass for the broker `node` with its image. Returns the brokers to probe. The last two
    /// arguments return the fields of [`OtherBroker`] with the same names.
    pub fn tick_with(
        &mut self,
        now: Millis,
        node: NodeId,
        image: &Image,
        has_ended: &dyn Fn(NodeId, i64) -> bool,
        fetched: &dyn Fn(NodeId) -> Option<Millis>,
    ) -> Vec<NodeId> {
        let others = image.brokers.values().filter(|broker| broker.id != node).map(|broker| OtherBroker {
            id: broker.id,
            epoch: broker.epoch,
            is_fenced: broker.fenced,
            has_ended: has_ended(broker.id, broker.epoch),
            fetched: fetched(broker.id),
        });
        let due = self.tick(now, image.position.offset, &others.collect::<Vec<_>>());
        if is_left_out(node, image.alive_brokers().map(|broker| broker.id).collect()) {
            self.seen_fenced(node);
        }
        due
    }

    fn tick(&mut self, now: Millis, offset: Offset, others: &[OtherBroker]) -> Vec<NodeId> {
        let passed = now.since(std::mem::replace(&mut self.last_tick, now)).clamp(0, self.settings.tick_ms);
        self.age_session(now, offset, passed);
        let leaders = self.watched.values().filter(|one| one.broker.fetched.is_some());
        let suspicion = leaders.map(|one| one.silent_ms + passed).max().filter(|ms| *ms > self.suspect_ms());
        let watch = |it: &OtherBroker| Some((it.id, self.watch(it, now, passed, suspicion)?));
        self.watched = others.iter().filter_map(watch).collect();
        let is_due = |one: &&Watched| {
            self.is_in_doubt() || (!one.broker.is_fenced && one.silent_ms >= self.suspect_ms())
        };
        self.watched.values().filter(is_due).map(|one| one.broker.id).collect()
    }

    fn age_session(&mut self, now: Millis, offset: Offset, passed: i64) {
        let had_lapsed = self.has_lapsed();
        self.unconfirmed_ms += passed;
        if offset >= self.needed_offset {
            self.unconfirmed_ms = self.unconfirmed_ms.min(self.renewed.map_or(0, |at| now.since(at)));
        }
        if !self.is_in_doubt() {
            self.proof = None;
        } else if offset < self.hand_over_offset {
            self.proof.get_or_insert(Aside::Outdated);
        }
        if had_lapsed && !self.has_lapsed() {
            // A broker that was cut off itself must not blame the others for that time.
            let limit = self.suspect_ms();
            self.watched.values_mut().for_each(|one| one.silent_ms = one.silent_ms.min(limit));
        }
    }

    /// Returns the next state of a broker. `None` if no answer of that broker is expected.
    ///
    /// `suspicion` is the silence in ms of a suspected leader. Its possible successors are then probed, too.
    /// If they are just as silent, for example because all handshakes are slow, a hand-over would not help.
    fn watch(
        &self,
        broker: &OtherBroker,
        now: Millis,
        passed: i64,
        suspicion: Option<i64>,
    ) -> Option<Watched> {
        let known = self.watched.get(&broker.id);
        // A dead broker is fenced sooner. So this one has a broken link, and a restart does not mend that.
        let is_cut =
            !self.has_lapsed() && known.is_some_and(|it| it.silent_ms >= 2 * self.settings.session_ms);
        let known = known.filter(|known| {
            is_cut || (known.broker.epoch == broker.epoch && known.broker.is_fenced == broker.is_fenced)
        });
        let silent_ms = match known {
            Some(known) => known.silent_ms + passed,
            // The same cut has probably stopped the heartbeats.
            None if self.is_in_doubt() => self.settings.session_ms / 2,
            None if broker.fetched.is_none() => suspicion.map_or(0, |ms| ms.min(self.suspect_ms() + passed)),
            None => 0,
        };
        // After a cut, only a probe tells whether this broker was fenced meanwhile.
        let needs_probe = self.has_lapsed() && silent_ms >= self.settings.session_ms;
        let silent_ms = match broker.fetched {
            Some(at) if !needs_probe => silent_ms.min(now.since(at)),
            _ => silent_ms,
        };
        let is_watched = if broker.is_fenced {
            // That broker may have returned since this image.
            self.has_lapsed() || is_cut
        } else {
            // A silent broker stays watched when it leads no more, so that it is not elected again.
            let is_asked = self.is_in_doubt() || broker.fetched.is_some() || suspicion.is_some();
            is_asked || silent_ms >= self.suspect_ms()
        };
        is_watched.then_some(Watched { broker: *broker, silent_ms })
    }

    /// Notes that a broker has answered a probe.
    pub fn answered(&mut self, id: NodeId) {
        if let Some(one) = self.watched.get_mut(&id) {
            one.silent_ms = 0;
        }
    }

    /// Notes that the metadata of `witness` shows this broker as fenced, and another one as unfenced. That
    /// metadata must not be older than this broker's image.
    pub fn seen_fenced(&mut self, witness: NodeId) {
        self.proof.get_or_insert(Aside::Fenced(witness));
    }

    /// Notes the voters that the controller of this `node` knows.
    pub fn set_voters(&mut self, node: NodeId, voters: &[NodeId]) {
        self.other_voters =
            voters.contains(&node).then(|| voters.iter().copied().filter(|id| *id != node).collect());
    }

    /// True if half of the voters are this node and brokers that answer. Each quorum then has one of them,
    /// whose metadata would show this broker as fenced.
    fn reaches_half_of_voters(&self) -> bool {
        let Some(others) = &self.other_voters else { return false };
        let answers = |one: &&Watched| !one.broker.is_fenced && one.silent_ms < self.settings.session_ms;
        let reached = others.iter().filter_map(|id| self.watched.get(id)).filter(answers).count() + 1;
        2 * reached > others.len()
    }

    /// Returns the reason why this broker must send its clients elsewhere. `None` if it serves them.
    pub fn aside(&self) -> Option<Aside> {
        if !self.has_lapsed() {
            return None;
        }
        let running = self.watched.values().filter(|one| !one.broker.is_fenced && !one.broker.has_ended);
        let all = running.clone().count() + 1;
        let silent = running.filter(|one| one.silent_ms >= self.settings.session_ms).count();
        let may_be_replaced = 2 * silent >= all && !self.reaches_half_of_voters();
        self.proof.or(may_be_replaced.then_some(Aside::Minority { silent, all }))
    }

    /// Returns the report for the next heartbeat. If it has a list of unreplicated topics, the caller must
    /// fill that list.
    pub fn report(&self) -> ReachReport {
        let StandingSettings { session_ms, explicit_lag_ms, .. } = self.settings;
        // The report should come before the leader removes its followers for their lag.
        let limit =
            explicit_lag_ms.map_or(session_ms, |lag| (lag / 2).max(session_ms * 2 / 3).min(session_ms));
        let is_reported = |one: &&Watched| one.silent_ms >= limit && !self.has_lapsed();
        ReachReport {
            unreachable: self.watched.values().filter(is_reported).map(|one| one.broker.id).collect(),
            keeps_followers: explicit_lag_ms.is_some(),
            unreplicated: self.is_unreachable.then(BTreeSet::new),
        }
    }
}
