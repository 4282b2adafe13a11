//! Sends raft's messages to other controllers.
//!
//! Ottla's controllers replicate the metadata with raft-rs instead of KRaft's pull-based protocol, and push
//! its messages to each other in requests of the private API OttlaRaft. The *driver*, which is the thread
//! that runs raft, must not block, so it only queues messages here. Members are addressed by their *raft id*,
//! a number that is derived from the node id and the id of the metadata directory.
//!
//! Each of the other members has a queue, and a task that sends the queued messages over one connection,
//! batching many into one request (`route.rs`). If a queue is full or its connection fails, the messages are
//! dropped, because raft resends important messages and stale ones are useless. The other submodules handle
//! special situations:
//!
//! - `backlog.rs`: during a long transfer, heartbeats and votes use a second connection. The path that a
//!   message takes is called its *lane*.
//! - `poll.rs`: if a leader's connection to a follower fails, the follower polls the leader for its messages.
//! - `announce.rs`: a node that knows no leader sends its address to all controllers, so that a leader can
//!   contact it.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use ottla_codec::{
    messages::{OttlaRaftRequest, ottla_raft_request::OttlaRaftEndpoint},
    text::wire,
};
use ottla_controller_core::Controller;
use ottla_metrics::ChannelCounts;
use ottla_net::peer::{Connections, Network, Peer, PeerId, PeerOptions, PeerSecurity};
use ottla_raft::{Handle, Message, Transport, VoterEndpoint, node_of};
use ottla_service::Task;
use ottla_types::{Backoff, ErrorCode, NodeId};
use parking_lot::Mutex;
use tokio::runtime::Handle as Runtime;
use uuid::Uuid;

pub use self::inbound::deliver;
use self::{
    announce::announce,
    backlog::Lane,
    poll::{LastLeaderRequest, poll},
    route::Route,
};
use crate::JOIN_REMEDY;

mod announce;
mod backlog;
mod inbound;
mod poll;
mod route;

/// Identity that this controller sends to the others.
#[derive(Clone)]
pub struct Identity {
    /// `cluster.id`.
    pub cluster_id: Arc<str>,
    /// `node.id`.
    pub node_id: NodeId,
    /// `directory.id` of the directory that holds the metadata log.
    pub directory_id: Uuid,
    /// Advertised controller listeners.
    pub endpoints: Vec<VoterEndpoint>,
    /// Time without progress after which a connection is closed. A follower starts an election when its
    /// leader closes the connection, so this time must not be shorter than the fetch timeout.
    pub timeout: Duration,
    /// Counts the messages to other controllers.
    pub metrics: Arc<ChannelCounts>,
    /// TLS and authentication settings for connections to other controllers.
    pub security: Arc<PeerSecurity>,
    /// Addresses and states of this node's peers.
    pub network: Arc<Network>,
}

impl Identity {
    /// Builds a request with messages to node `to`. `raft_id` is this member's id in raft.
    fn request(&self, raft_id: u64, to: NodeId, messages: Vec<Bytes>) -> OttlaRaftRequest {
        let endpoint = |at: &VoterEndpoint| OttlaRaftEndpoint {
            name: wire(&at.name),
            host: wire(&at.host),
            port: at.port,
            ..OttlaRaftEndpoint::default()
        };
        OttlaRaftRequest {
            cluster_id: wire(&self.cluster_id),
            from: self.node_id,
            from_directory_id: self.directory_id,
            to,
            endpoints: self.endpoints.iter().map(endpoint).collect(),
            messages,
            sender_raft_id: raft_id.cast_signed(),
            ..OttlaRaftRequest::default()
        }
    }

    /// Creates a set of connections to other controllers.
    pub(super) fn connections<K: Eq + std::hash::Hash>(&self) -> Connections<K> {
        let options = PeerOptions {
            client_id: format!("raft-client-{}", self.node_id).into(),
            request_timeout: self.timeout,
            setup_timeout: self.timeout,
            backoff: Backoff::from_millis(10, 60),
            metrics: self.metrics.clone(),
            security: self.security.clone(),
            network: self.network.clone(),
            ..PeerOptions::default()
        };
        // No response buffers are kept, because only responses to polls can be large.
        Connections::new(options, 0)
    }

    /// Returns the endpoint whose listener has the same name as this node's, or else the first endpoint.
    pub(super) fn choose_endpoint<'a>(&self, endpoints: &'a [VoterEndpoint]) -> Option<&'a VoterEndpoint> {
        let own = self.endpoints.first().map(|own| &own.name);
        endpoints.iter().find(|endpoint| Some(&endpoint.name) == own).or(endpoints.first())
    }
}

/// Sends messages to the other members of the quorum.
#[derive(Clone)]
pub struct Sender(Arc<SenderState>);

/// The state that a [`Sender`] shares with its tasks.
struct SenderState {
    identity: Identity,
    runtime: Runtime,
    /// Queues by the member's id in raft.
    routes: Mutex<HashMap<u64, Route>>,
    /// Endpoints by the member's id in raft.
    endpoints: Mutex<HashMap<u64, Vec<VoterEndpoint>>>,
    /// Connections by the member's raft id and [`Lane`].
    connections: Connections<(u64, Lane)>,
    /// `controller.quorum.bootstrap.servers`.
    bootstrap: Vec<(String, u16)>,
    last_leader_request: Mutex<Option<LastLeaderRequest>>,
    /// Set as soon as the driver runs.
    quorum: OnceLock<Handle<Controller>>,
}

impl Sender {
    /// Creates a sender without any connection. The caller must be within the runtime.
    pub fn new(identity: Identity, bootstrap: Vec<(String, u16)>) -> Self {
        Self(Arc::new(SenderState {
            connections: identity.connections(),
            identity,
            runtime: Runtime::current(),
            routes: Mutex::default(),
            endpoints: Mutex::default(),
            bootstrap,
            last_leader_request: Mutex::default(),
            quorum: OnceLock::new(),
        }))
    }

    /// Returns the transport for the quorum's driver.
    pub fn transport(&self) -> impl Transport {
        QueuedTransport(self.0.clone())
    }

    /// Sets the quorum to which undelivered messages are reported. Also starts one task that searches for a
    /// leader whenever there is none, and one that polls a silent leader.
    pub fn connect(&self, quorum: &Handle<Controller>) {
        let _ = self.0.quorum.set(quorum.clone());
        Task::start_on(&self.0.runtime, "raft-announcer", announce(Arc::downgrade(&self.0), quorum.clone()))
            .detach();
        Task::start_on(&self.0.runtime, "raft-poller", poll(Arc::downgrade(&self.0), quorum.clone()))
            .detach();
    }
}

/// The [`Transport`] for the quorum's driver. It only queues messages, so it never blocks.
struct QueuedTransport(Arc<SenderState>);

impl Transport for QueuedTransport {
    fn send(&mut self, messages: Vec<Message>) {
        let mut routes = self.0.routes.lock();
        for message in messages {
            routes.entry(message.to).or_insert_with(|| Route::new(message.to)).send(&self.0, message);
        }
    }

    fn probe(&mut self, to: u64) {
        self.0.probe(to);
    }

    fn addresses(&mut self, addresses: Vec<(u64, Vec<VoterEndpoint>)>) {
        let endpoints: HashMap<_, _> = addresses.into_iter().collect();
        // The task of a removed member ends when its queue is empty.
        self.0.routes.lock().retain(|to, _| endpoints.contains_key(to));
        self.0.connections.retain(|(to, _)| endpoints.contains_key(to));
        *self.0.endpoints.lock() = endpoints;
    }
}

/// Explains a refusal and names the remedy.
fn explain_refusal(code: ErrorCode) -> String {
    match code {
        ErrorCode::INCONSISTENT_CLUSTER_ID => {
            format!(
                "it belongs to another cluster than the one this node was formatted for ({code}). {JOIN_REMEDY}"
            )
        }
        ErrorCode::INVALID_VOTER_KEY => {
            format!(
                "another process with this node.id is a member of the quorum ({code}). This node takes its \
                 place once it answers at the voter's address. If it has been replaced itself, stop it"
            )
        }
        code => code.to_string(),
    }
}

impl SenderState {
    /// Queues a request without messages to a known member. Its response shows whether the member is
    /// reachable, and which process runs at its address.
    fn probe(self: &Arc<Self>, to: u64) {
        if self.endpoints.lock().contains_key(&to) {
            self.routes.lock().entry(to).or_insert_with(|| Route::new(to)).probe(self);
        }
    }

    /// Builds a request with messages to the member with this raft id.
    fn request(&self, to: u64, messages: Vec<Bytes>) -> OttlaRaftRequest {
        // `quorum` is set right after the driver has started, so the raft id is 0 for a moment at most.
        let own = self.quorum.get().map_or(0, Handle::raft_id);
        self.identity.request(own, node_of(to).unwrap_or(-1), messages)
    }

    /// Returns the connection to a member at its current address.
    fn peer(&self, to: u64, lane: Lane) -> Option<Peer> {
        let endpoints = self.endpoints.lock();
        let at = self.identity.choose_endpoint(endpoints.get(&to)?)?;
        Some(self.connections.to((to, lane), PeerId::Controller(node_of(to)?), &at.host, at.port))
    }
}
