//! Sends requests to the leader of `_schemas-0`, and to the coordinator of the group that another registry
//! would join.

use std::time::Duration;

use ottla_client::{Client, Destination, Error, PeerOptions};
use ottla_codec::messages::{OttlaSchemasRequest, OttlaSchemasResponse, SchemasAction};
use ottla_membership::broker_client;
use ottla_types::{ErrorCode, NO_LEADER, NodeId, TopicId};
use tokio::{sync::watch, time::sleep};

use crate::{RegistryDependencies, Service, TOPIC};

/// Timeout for a request that the broker can answer immediately.
pub(crate) const QUICK_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a read or an append, including the time that the leader waits before it responds.
const LONG_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for the old leader's response to an append after a leader change. After that, the outcome
/// is unknown.
const OLD_LEADER_GRACE: Duration = Duration::from_secs(1);

/// The topic's id, and its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TopicLeader {
    /// Zero while the topic is missing.
    pub(crate) topic: TopicId,
    pub(crate) leader: NodeId,
}

/// The connections to other brokers. Responses on a connection arrive in order, so reads, end offset requests
/// and writes each have their own.
pub(crate) struct BrokerClients {
    pub(crate) place: watch::Sender<TopicLeader>,
    reads: Client,
    ends: Client,
    writes: Client,
}

/// The reason why a request has failed.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The broker's error code, or `None` if there was no response.
    pub(crate) code: Option<ErrorCode>,
    /// The `end` field of the response.
    pub(crate) end: i64,
    /// The message for users, including the remedy, without a final period.
    pub(crate) reason: String,
}

impl Failure {
    fn unanswered(reason: String) -> Self {
        Self { code: None, end: 0, reason }
    }
}

impl BrokerClients {
    pub(crate) fn new(parts: &RegistryDependencies) -> Self {
        let config = parts.replicas.config();
        let peers = PeerOptions { request_timeout: LONG_TIMEOUT, ..parts.peers.clone() };
        let client = || broker_client(parts.replicas.clone(), peers.clone(), &config.listeners.to_brokers);
        let place = watch::Sender::new(TopicLeader { topic: TopicId::ZERO, leader: NO_LEADER });
        Self { place, reads: client(), ends: client(), writes: client() }
    }

    /// Closes the connections to the leader. Otherwise, the next read would wait behind an abandoned one.
    pub(crate) async fn close(&self) {
        let leader = self.place.borrow().leader;
        self.reads.disconnect(Destination::Broker(leader)).await;
        self.ends.disconnect(Destination::Broker(leader)).await;
    }
}

impl Service {
    pub(crate) fn place(&self) -> TopicLeader {
        *self.link.place.borrow()
    }

    /// Completes when the topic id or the leader differs from `place`.
    pub(crate) async fn moved_from(&self, place: TopicLeader) {
        let _ = self.link.place.subscribe().wait_for(|now| *now != place).await;
    }

    /// Sends a request to the leader, and abandons it if the leader changes.
    pub(crate) async fn ask_leader(
        &self,
        place: TopicLeader,
        request: OttlaSchemasRequest,
    ) -> Result<OttlaSchemasResponse, Failure> {
        if place.leader == NO_LEADER {
            let state = if place.topic == TopicId::ZERO { "does not exist yet" } else { "has no leader" };
            let reason = format!("The topic {TOPIC} {state}. Start all brokers, and read their logs");
            return Err(Failure { code: Some(ErrorCode::LEADER_NOT_AVAILABLE), end: 0, reason });
        }
        let is_append = SchemasAction::of(&request) == Some(SchemasAction::Append);
        let replaced = async {
            self.moved_from(place).await;
            if is_append {
                sleep(OLD_LEADER_GRACE).await;
            }
        };
        tokio::select! {
            biased;
            answer = self.ask(place.leader, OttlaSchemasRequest { topic_id: place.topic.0, ..request }) => answer,
            () = replaced => Err(Failure::unanswered(format!("The leader of {TOPIC} has changed"))),
        }
    }

    /// Sends a request to a broker, which may be this one.
    pub(crate) async fn ask(
        &self,
        broker: NodeId,
        request: OttlaSchemasRequest,
    ) -> Result<OttlaSchemasResponse, Failure> {
        let (client, left) = match SchemasAction::of(&request) {
            Some(SchemasAction::Read) => (&self.link.reads, LONG_TIMEOUT),
            Some(SchemasAction::FindEnd) => (&self.link.ends, QUICK_TIMEOUT),
            Some(SchemasAction::Append) => (&self.link.writes, LONG_TIMEOUT),
            Some(SchemasAction::CheckGroup) | None => (&self.link.writes, QUICK_TIMEOUT),
        };
        let response = if broker == self.parts.replicas.node() {
            (self.parts.ask_here)(request).await
        } else {
            let answer = client.once("OttlaSchemas", Destination::Broker(broker), left, |_| request).await;
            answer.map_err(|error| unanswered(broker, &error))?.1
        };
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok(response),
            code => Err(Failure { code: Some(code), end: response.end, reason: explain(broker, code) }),
        }
    }
}

fn unanswered(broker: NodeId, error: &Error) -> Failure {
    if !matches!(error, Error::Unsupported { .. }) {
        return Failure::unanswered(format!("The request to broker {broker} failed: {error}"));
    }
    let reason = format!(
        "Broker {broker} is Kafka, or an Ottla without a schema registry. Upgrade the brokers that lead \
         {TOPIC} and __consumer_offsets"
    );
    Failure { code: Some(ErrorCode::UNSUPPORTED_VERSION), end: 0, reason }
}

fn explain(broker: NodeId, code: ErrorCode) -> String {
    let remedy = match code {
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            "Allow ClusterAction on the cluster for the brokers' principal"
        }
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => {
            "Raise max.message.bytes and segment.bytes of _schemas"
        }
        ErrorCode::NOT_ENOUGH_REPLICAS | ErrorCode::REQUEST_TIMED_OUT => {
            "Check the in-sync replicas of _schemas, and their disks"
        }
        ErrorCode::STALE_BROKER_EPOCH => "It has lost its session with the controllers. Check them",
        _ => "Check that broker's log",
    };
    format!("Broker {broker} answered {code}. {remedy}")
}
