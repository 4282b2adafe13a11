//! Detects that a broker is isolated from its cluster, and which other brokers it cannot reach (ADR 0048).
//!
//! An isolated broker would otherwise keep serving clients from outdated metadata, and acknowledge `acks=1`
//! records that are later lost. `ottla-membership` feeds [`Connectivity`] with heartbeat responses and a
//! periodic tick, and sends the *probes* that the tick returns: requests that check whether another broker
//! responds. No probes are sent as long as fetches and heartbeats get responses.
//!
//! **The session.** Each heartbeat that the controller accepts renews this broker's session. Without a
//! renewal, the broker reacts in two steps:
//!
//! 1. After half a session timeout, heartbeats count as *failing*. The broker probes the other brokers, whose
//!    metadata may show that the controller has fenced it.
//! 2. After a whole session timeout, the session has *lapsed*. The broker stops the jobs that only one node
//!    may run at a time. If it also has a [`SelfFenceReason`], it *fences itself*: it closes client
//!    connections, so that its clients go elsewhere. The timeout alone is no such reason, because a loss of
//!    the controller quorum would then stop all partitions.
//!
//! **Links to other brokers.** A leader that has not answered this broker's fetches for a third of the
//! session timeout is *suspected*, and is probed. If it stays silent, the heartbeats report it as
//! unreachable. The controller can then move the leadership of its partitions to other brokers, which is
//! called a *handover*.
//!
//! [`Connectivity::has_session`] uses real time, because the controller does not wait for a paused broker.
//! Probing, self-fencing and reports count only the time in which this process runs, so that a pause of the
//! process is not mistaken for a network failure.

mod fields;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ottla_codec::messages::BrokerHeartbeatResponse;
use ottla_metadata::Image;
use ottla_types::{ErrorCode, Millis, NodeId, Offset};

pub use fields::{CONNECTIVITY_TAG, ReachabilityReport, SessionGrant};

/// Settings of a [`Connectivity`], in ms.
#[derive(Clone, Copy, Debug)]
pub struct ConnectivitySettings {
    /// The session timeout to assume until a controller reports its own.
    pub session_ms: i64,
    /// `replica.lag.time.max.ms`, if the operator has set it.
    pub explicit_lag_ms: Option<i64>,
    /// Time between two calls of [`Connectivity::tick_with`]. More time counts as a pause of the process.
    pub tick_ms: i64,
}

/// What this broker knows about another registered broker.
#[derive(Clone, Copy, Debug)]
pub struct OtherBroker {
    /// Id of the broker.
    pub id: NodeId,
    /// Epoch of its registration.
    pub epoch: i64,
    /// True if this broker's image shows it as fenced.
    pub is_fenced: bool,
    /// True if its process is known to have exited, so that it cannot be leading on the other side of a
    /// network partition.
    pub has_ended: bool,
    /// Time of its last response to a fetcher. `None` if this broker follows none of its partitions.
    pub last_fetch_response: Option<Millis>,
}

/// Reason why a broker without a session fences itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SelfFenceReason {
    /// The metadata of the broker with this id shows that the controller has fenced this one.
    #[error("the metadata of broker {0} shows it as fenced")]
    Fenced(NodeId),
    /// The broker was unregistered, or another process has its id.
    #[error("the controller no longer knows this process")]
    Replaced,
    /// The controller has moved leadership away from this broker, but the metadata with the new leaders does
    /// not arrive.
    #[error("other brokers have taken over its partitions, and the new metadata does not arrive")]
    Outdated,
    /// At least half of the brokers that may be running do not respond.
    #[error("it cannot reach {silent} of the {all} brokers")]
    Minority {
        /// Number of brokers that do not answer.
        silent: usize,
        /// Number of brokers that may be running, including this one.
        all: usize,
    },
}

/// A broker whose responses are monitored.
#[derive(Clone, Copy, Debug)]
struct MonitoredBroker {
    broker: OtherBroker,
    silent_ms: i64,
}

/// The session state of one broker, and its connectivity to the others.
#[derive(Debug)]
pub struct Connectivity {
    settings: ConnectivitySettings,
    /// Time at which the last accepted heartbeat was sent. `None` before the first one.
    renewed: Option<Millis>,
    /// Metadata offset that the image must reach, after a session timeout or a leadership handover, before
    /// the session is valid again.
    needed_offset: Offset,
    /// Metadata offset of the last handover of this broker's partitions to other leaders.
    hand_over_offset: Offset,
    /// See [`SessionGrant::is_unreachable`].
    is_unreachable: bool,
    /// Age of the session's last renewal, without the pauses of this process.
    unconfirmed_ms: i64,
    last_tick: Millis,
    monitored: BTreeMap<NodeId, MonitoredBroker>,
    /// The first evidence, since heartbeats began to fail, that the cluster continues without this broker.
    fence_evidence: Option<SelfFenceReason>,
    /// The other voters of the quorum. `None` unless this node is a voter.
    other_voters: Option<Vec<NodeId>>,
}

/// True if there are unfenced brokers to which clients can go, and `node` is not one of them.
pub fn is_only_others_unfenced(node: NodeId, unfenced: Vec<NodeId>) -> bool {
    !unfenced.is_empty() && !unfenced.contains(&node)
}

impl Connectivity {
    /// Creates the state of a broker that is starting.
    pub fn new(settings: ConnectivitySettings, now: Millis) -> Self {
        Self {
            settings,
            renewed: None,
            needed_offset: -1,
            hand_over_offset: -1,
            is_unreachable: false,
            unconfirmed_ms: 0,
            last_tick: now,
            monitored: BTreeMap::new(),
            fence_evidence: None,
            other_voters: None,
        }
    }

    /// Processes the response to a heartbeat that was sent at `sent`.
    pub fn on_heartbeat_response(&mut self, sent: Millis, now: Millis, response: &BrokerHeartbeatResponse) {
        match ErrorCode(response.error_code) {
            ErrorCode::NONE if !response.is_fenced => {
                let grant = response.unknown_tagged_fields.get(&CONNECTIVITY_TAG);
                self.renew(sent, now, grant.and_then(|field| SessionGrant::decode(field)));
            }
            // If another process has taken over the broker id, that id is not fenced, so no probe would
            // reveal this.
            ErrorCode::STALE_BROKER_EPOCH | ErrorCode::BROKER_ID_NOT_REGISTERED => {
                self.fence_evidence.get_or_insert(SelfFenceReason::Replaced);
            }
            _ => {}
        }
    }

    /// Records that the controller has accepted a heartbeat of the unfenced broker. The heartbeat was sent at
    /// `sent`. Kafka's controllers send no `grant`.
    fn renew(&mut self, sent: Millis, now: Millis, grant: Option<SessionGrant>) {
        if let Some(grant) = grant {
            // The session had expired, so the image must catch up before the session counts again.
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

    /// True if new metadata is on its way that probably names other leaders, so that records written with
    /// `acks=1` would be lost. This is the case if the broker's partitions were handed over, or if its
    /// session has expired while the process was paused.
    ///
    /// After a pause, this lasts for at most half a session timeout, because the quorum may be down.
    pub fn awaits_metadata(&self, now: Millis, offset: Offset) -> bool {
        offset < self.hand_over_offset || !(self.has_session(now, offset) || self.heartbeats_are_failing())
    }

    /// True if heartbeats have failed for so long that this broker must probe the others to find out whether
    /// it is fenced.
    pub fn heartbeats_are_failing(&self) -> bool {
        self.unconfirmed_ms >= self.settings.session_ms / 2
    }

    /// True if the session has not been confirmed for a whole session timeout, not counting process pauses.
    fn has_lapsed(&self) -> bool {
        self.unconfirmed_ms >= self.settings.session_ms
    }

    /// Returns the time in ms without a response after which a broker is probed.
    fn suspect_ms(&self) -> i64 {
        self.settings.session_ms / 3
    }

    /// Advances the timers of the broker `node`, using its current metadata image. Returns the brokers to
    /// probe. The last two arguments return the fields of [`OtherBroker`] with the same names.
    pub fn tick_with(
        &mut self,
        now: Millis,
        node: NodeId,
        image: &Image,
        has_ended: &dyn Fn(NodeId, i64) -> bool,
        last_fetch_response: &dyn Fn(NodeId) -> Option<Millis>,
    ) -> Vec<NodeId> {
        let others = image.brokers.values().filter(|broker| broker.id != node).map(|broker| OtherBroker {
            id: broker.id,
            epoch: broker.epoch,
            is_fenced: broker.fenced,
            has_ended: has_ended(broker.id, broker.epoch),
            last_fetch_response: last_fetch_response(broker.id),
        });
        let due = self.tick(now, image.position.offset, &others.collect::<Vec<_>>());
        // This broker's own image can also show that it is fenced.
        if is_only_others_unfenced(node, image.alive_brokers().map(|broker| broker.id).collect()) {
            self.record_fenced_by(node);
        }
        due
    }

    /// Advances the session's age and the silence of the other brokers. Returns the brokers to probe.
    fn tick(&mut self, now: Millis, offset: Offset, others: &[OtherBroker]) -> Vec<NodeId> {
        let elapsed_ms =
            now.since(std::mem::replace(&mut self.last_tick, now)).clamp(0, self.settings.tick_ms);
        self.age_session(now, offset, elapsed_ms);
        let leaders =
            self.monitored.values().filter(|monitored| monitored.broker.last_fetch_response.is_some());
        // The longest silence of a leader that this broker follows, if that leader is suspected.
        let suspect_silent_ms = leaders
            .map(|monitored| monitored.silent_ms + elapsed_ms)
            .max()
            .filter(|ms| *ms > self.suspect_ms());
        let watch = |it: &OtherBroker| {
            Some((it.id, self.next_monitoring_state(it, now, elapsed_ms, suspect_silent_ms)?))
        };
        self.monitored = others.iter().filter_map(watch).collect();
        let is_due = |monitored: &&MonitoredBroker| {
            self.heartbeats_are_failing()
                || (!monitored.broker.is_fenced && monitored.silent_ms >= self.suspect_ms())
        };
        self.monitored.values().filter(is_due).map(|monitored| monitored.broker.id).collect()
    }

    /// Adds `elapsed_ms` ms to the session's age, and updates the evidence for self-fencing. A renewal counts
    /// only once the image at `offset` has the changes that this broker has missed.
    fn age_session(&mut self, now: Millis, offset: Offset, elapsed_ms: i64) {
        let had_lapsed = self.has_lapsed();
        self.unconfirmed_ms += elapsed_ms;
        if offset >= self.needed_offset {
            self.unconfirmed_ms = self.unconfirmed_ms.min(self.renewed.map_or(0, |at| now.since(at)));
        }
        if !self.heartbeats_are_failing() {
            self.fence_evidence = None;
        } else if offset < self.hand_over_offset {
            self.fence_evidence.get_or_insert(SelfFenceReason::Outdated);
        }
        if had_lapsed && !self.has_lapsed() {
            // This broker was isolated itself, so it must not count that time as silence of the others.
            let limit = self.suspect_ms();
            self.monitored
                .values_mut()
                .for_each(|monitored| monitored.silent_ms = monitored.silent_ms.min(limit));
        }
    }

    /// Returns the next monitoring state of another broker. `None` if no response is expected from it.
    ///
    /// `suspect_silent_ms` is the time in ms for which a suspected leader has been silent. Its possible
    /// successors are then probed too, because a handover would not help if they are just as silent, for
    /// example because all handshakes are slow.
    fn next_monitoring_state(
        &self,
        broker: &OtherBroker,
        now: Millis,
        elapsed_ms: i64,
        suspect_silent_ms: Option<i64>,
    ) -> Option<MonitoredBroker> {
        let previous = self.monitored.get(&broker.id);
        // Two session timeouts of silence, while our own session is valid, mean that the link to that broker
        // is broken, because the controller would have fenced a dead broker by now. A restart does not fix a
        // link, so the silence keeps counting even if that broker gets a new epoch or is fenced.
        let is_link_broken =
            !self.has_lapsed() && previous.is_some_and(|it| it.silent_ms >= 2 * self.settings.session_ms);
        // Otherwise, the count of silence restarts when that broker restarts, or is fenced or unfenced.
        let previous = previous.filter(|previous| {
            is_link_broken
                || (previous.broker.epoch == broker.epoch && previous.broker.is_fenced == broker.is_fenced)
        });
        let silent_ms = match previous {
            Some(previous) => previous.silent_ms + elapsed_ms,
            // The network partition that has stopped the heartbeats has probably made this broker unreachable
            // too.
            None if self.heartbeats_are_failing() => self.settings.session_ms / 2,
            // A possible successor of a suspected leader starts as suspected, so that it is probed at once.
            None if broker.last_fetch_response.is_none() => {
                suspect_silent_ms.map_or(0, |ms| ms.min(self.suspect_ms() + elapsed_ms))
            }
            None => 0,
        };
        // After a network partition, a fetch response is not enough, because only a probe reveals whether
        // this broker was fenced in the meantime.
        let needs_probe = self.has_lapsed() && silent_ms >= self.settings.session_ms;
        let silent_ms = match broker.last_fetch_response {
            Some(at) if !needs_probe => silent_ms.min(now.since(at)),
            _ => silent_ms,
        };
        let is_monitored = if broker.is_fenced {
            // Our image may be outdated, so a broker that it shows as fenced may be unfenced by now.
            self.has_lapsed() || is_link_broken
        } else {
            // A silent broker is still monitored after it has lost its leaderships, so that it is not elected
            // again.
            let expects_response = self.heartbeats_are_failing()
                || broker.last_fetch_response.is_some()
                || suspect_silent_ms.is_some();
            expects_response || silent_ms >= self.suspect_ms()
        };
        is_monitored.then_some(MonitoredBroker { broker: *broker, silent_ms })
    }

    /// Records that a broker has responded to a probe.
    pub fn on_probe_response(&mut self, id: NodeId) {
        if let Some(monitored) = self.monitored.get_mut(&id) {
            monitored.silent_ms = 0;
        }
    }

    /// Records that the metadata of the broker `reporter` shows this broker as fenced, and another one as
    /// unfenced. That metadata must not be older than this broker's image.
    pub fn record_fenced_by(&mut self, reporter: NodeId) {
        self.fence_evidence.get_or_insert(SelfFenceReason::Fenced(reporter));
    }

    /// Sets the voters of the quorum, as the controller on this `node` knows them.
    pub fn set_voters(&mut self, node: NodeId, voters: &[NodeId]) {
        self.other_voters =
            voters.contains(&node).then(|| voters.iter().copied().filter(|id| *id != node).collect());
    }

    /// True if this node is a voter of the controller quorum, and together with the voters that respond makes
    /// up at least half of all voters. Any majority that fences this broker then includes one of them, so a
    /// probe would reveal the fencing, and there is no need to guess from the number of silent brokers.
    fn reaches_half_of_voters(&self) -> bool {
        let Some(others) = &self.other_voters else { return false };
        let is_responding = |monitored: &&MonitoredBroker| {
            !monitored.broker.is_fenced && monitored.silent_ms < self.settings.session_ms
        };
        let reached = others.iter().filter_map(|id| self.monitored.get(id)).filter(is_responding).count() + 1;
        // `reached` includes this node and `others` does not, so exactly half of all voters is enough.
        2 * reached > others.len()
    }

    /// Returns the reason why this broker must fence itself, so that its clients go elsewhere. `None` if it
    /// may serve them.
    pub fn self_fence_reason(&self) -> Option<SelfFenceReason> {
        if !self.has_lapsed() {
            return None;
        }
        let running = self
            .monitored
            .values()
            .filter(|monitored| !monitored.broker.is_fenced && !monitored.broker.has_ended);
        let all = running.clone().count() + 1;
        let silent = running.filter(|monitored| monitored.silent_ms >= self.settings.session_ms).count();
        let may_be_replaced = 2 * silent >= all && !self.reaches_half_of_voters();
        self.fence_evidence.or(may_be_replaced.then_some(SelfFenceReason::Minority { silent, all }))
    }

    /// Returns the report for the next heartbeat. After the controller has said that a follower cannot reach
    /// this broker, `unreplicated` is an empty set. The caller must add the topics whose `acks=1` or `acks=0`
    /// records a handover would lose.
    pub fn report(&self) -> ReachabilityReport {
        let ConnectivitySettings { session_ms, explicit_lag_ms, .. } = self.settings;
        // The report should reach the controller before the leader removes its followers from the ISR for
        // lagging.
        let limit =
            explicit_lag_ms.map_or(session_ms, |lag| (lag / 2).max(session_ms * 2 / 3).min(session_ms));
        let is_reported = |monitored: &&MonitoredBroker| monitored.silent_ms >= limit && !self.has_lapsed();
        ReachabilityReport {
            unreachable: self
                .monitored
                .values()
                .filter(is_reported)
                .map(|monitored| monitored.broker.id)
                .collect(),
            keeps_followers: explicit_lag_ms.is_some(),
            unreplicated: self.is_unreachable.then(BTreeSet::new),
        }
    }
}
