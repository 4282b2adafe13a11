//! Sends raft's messages to other controllers.
//!
//! For each other member of the quorum, there is a queue, and a task that sends the queued messages over one
//! connection, many in one request. If a queue is full or its connection fails, its messages are dropped:
//! raft repeats important messages, and old messages are useless.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use bytes::Bytes;
use ottla_codec::{
    messages::{OttlaRaftEndpoint, OttlaRaftRequest},
    text::wire,
};
use ottla_controller_core::Controller;
use ottla_metrics::Channel;
use ottla_net::peer::{Connections, Peer, PeerError, PeerOptions, PeerSecurity};
use ottla_raft::{Handle, Message, MessageType, Transport, VoterEndpoint, encode_message, node_of};
use ottla_service::Task;
use ottla_types::{Backoff, ErrorCode, NodeId, WarnOnce, warn_once};
use parking_lot::Mutex;
use tokio::{runtime::Handle as Runtime, sync::mpsc};
use tracing::debug;
use uuid::Uuid;

use self::announce::announce;
use crate::JOIN_REMEDY;

mod announce;

/// Maximum number of messages that wait for a member. Further ones are dropped.
const QUEUE: usize = 512;
/// Maximum size of the messages in one request, in bytes. A single longer message is sent alone.
const REQUEST_BYTES: usize = 4 << 20;
/// Timeout for connecting and for an answer. A member that takes longer counts as unreachable.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum speed of the network, in bytes per second, from which the timeout for a snapshot is computed. With
/// a shorter timeout, slow networks would never transfer a whole snapshot.
const MIN_SNAPSHOT_RATE: u64 = 256 << 10;

/// Identity that this controller sends to the others.
#[derive(Clone)]
pub struct Identity {
    /// `cluster.id`.
    pub cluster_id: Arc<str>,
    /// `node.id`.
    pub node_id: NodeId,
    /// `directory.id` of the metadata log's dir.
    pub directory_id: Uuid,
    /// Advertised controller listeners.
    pub endpoints: Vec<VoterEndpoint>,
    /// Counts the messages to other controllers.
    pub metrics: Arc<Channel>,
    /// Protection of connections to other controllers.
    pub security: Arc<PeerSecurity>,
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
            sender_raft_id: raft_id,
            ..OttlaRaftRequest::default()
        }
    }

    /// Creates a set of connections to other controllers.
    pub(super) fn connections<K: Eq + std::hash::Hash>(&self) -> Connections<K> {
        let options = PeerOptions {
            client_id: format!("raft-client-{}", self.node_id).into(),
            request_timeout: TIMEOUT,
            setup_timeout: TIMEOUT,
            backoff: Backoff::from_millis(10, 60),
            max_response_bytes: 1 << 20,
            metrics: self.metrics.clone(),
            security: self.security.clone(),
            ..PeerOptions::default()
        };
        // Answers are small and need no buffers.
        Connections::new(options, 0)
    }

    /// Returns the endpoint whose listener has the same name as this node's, or else the first endpoint.
    pub(super) fn choose<'a>(&self, endpoints: &'a [VoterEndpoint]) -> Option<&'a VoterEndpoint> {
        let own = self.endpoints.first().map(|own| &own.name);
        endpoints.iter().find(|endpoint| Some(&endpoint.name) == own).or(endpoints.first())
    }
}

/// Sends messages to the other members of the quorum.
pub struct Sender(Arc<Inner>);

struct Inner {
    identity: Identity,
    runtime: Runtime,
    /// Queues by the member's id in raft.
    queues: Mutex<HashMap<u64, mpsc::Sender<Message>>>,
    /// Endpoints by the member's id in raft.
    endpoints: Mutex<HashMap<u64, Vec<VoterEndpoint>>>,
    connections: Connections<u64>,
    /// `controller.quorum.bootstrap.servers`.
    bootstrap: Vec<(String, u16)>,
    /// Set as soon as the driver runs.
    quorum: OnceLock<Handle<Controller>>,
}

impl Sender {
    /// Creates a sender without any connection. The caller must be within the runtime.
    pub fn new(identity: Identity, bootstrap: Vec<(String, u16)>) -> Self {
        Self(Arc::new(Inner {
            connections: identity.connections(),
            identity,
            runtime: Runtime::current(),
            queues: Mutex::default(),
            endpoints: Mutex::default(),
            bootstrap,
            quorum: OnceLock::new(),
        }))
    }

    /// Returns the transport for the quorum's driver.
    pub fn transport(&self) -> impl Transport {
        QueuedTransport(self.0.clone())
    }

    /// Sets the quorum that learns which messages did not arrive. Starts a task that searches for a leader
    /// whenever there is none.
    pub fn connect(&self, quorum: &Handle<Controller>) {
        let _ = self.0.quorum.set(quorum.clone());
        Task::start_on(&self.0.runtime, "raft-announcer", announce(Arc::downgrade(&self.0), quorum.clone()))
            .detach();
    }
}

struct QueuedTransport(Arc<Inner>);

impl Transport for QueuedTransport {
    fn send(&mut self, messages: Vec<Message>) {
        let mut queues = self.0.queues.lock();
        for message in messages {
            let to = message.to;
            let is_snapshot = is_snapshot(&message);
            let queue = queues.entry(to).or_insert_with(|| {
                let (queue, waiting) = mpsc::channel(QUEUE);
                Task::start_on(
                    &self.0.runtime,
                    "raft-sender",
                    send_queued(Arc::downgrade(&self.0), to, waiting),
                )
                .detach();
                queue
            });
            if queue.try_send(message).is_err()
                && is_snapshot
                && let Some(quorum) = self.0.quorum.get()
            {
                quorum.snapshot_sent(to, false);
            }
        }
    }

    fn addresses(&mut self, addresses: Vec<(u64, Vec<VoterEndpoint>)>) {
        let endpoints: HashMap<_, _> = addresses.into_iter().collect();
        // The task of a removed member ends when its queue is empty.
        self.0.queues.lock().retain(|to, _| endpoints.contains_key(to));
        self.0.connections.retain(|to| endpoints.contains_key(to));
        *self.0.endpoints.lock() = endpoints;
    }
}

fn is_snapshot(message: &Message) -> bool {
    message.msg_type == MessageType::MsgSnapshot as i32
}

/// Sends the queued messages of one member.
async fn send_queued(sender: Weak<Inner>, to: u64, mut queue: mpsc::Receiver<Message>) {
    let node = node_of(to).unwrap_or(-1);
    let warnings = WarnOnce::default();
    while let Some(first) = queue.recv().await {
        let Some(sender) = sender.upgrade() else { return };
        let (snapshot, messages) = gather(first, &mut queue);
        let timeout = timeout(snapshot, &messages);
        let peer = sender.peer(to);
        let sent = match &peer {
            Some(peer) => {
                // `quorum` is set right after the driver has started, so the raft id is 0 for a moment at
                // most.
                let raft_id = sender.quorum.get().map_or(0, Handle::raft_id);
                let request = sender.identity.request(raft_id, node, messages);
                let answer = peer.ask_within::<OttlaRaftRequest>(timeout, 0..=0, |_| request).await;
                answer.map(|(_, answer)| answer.error_code)
            }
            None => Err(PeerError::Disconnected),
        };
        let Some(quorum) = sender.quorum.get() else { continue };
        let delivered = matches!(sent, Ok(0));
        if snapshot {
            quorum.snapshot_sent(to, delivered);
        }
        match sent {
            Ok(0) => _ = warnings.ends(),
            Ok(code) => {
                let why = explain(ErrorCode(code));
                warn_once!(warnings, "Controller {node} refused messages of the metadata quorum: {why}");
                quorum.unreachable(to);
                // The next answer would be the same for a while.
                tokio::time::sleep(TIMEOUT).await;
            }
            Err(error) => {
                debug!("Controller {node} cannot be reached: {error}");
                if matches!(error, PeerError::Disconnected | PeerError::Connect(_)) && peer.is_some() {
                    quorum.node_lost(node);
                }
                quorum.unreachable(to);
            }
        }
        if !delivered {
            // The messages that waited meanwhile are outdated.
            while let Ok(message) = queue.try_recv() {
                if is_snapshot(&message) {
                    quorum.snapshot_sent(to, false);
                }
            }
        }
    }
}

/// Explains a refusal and names the remedy.
fn explain(code: ErrorCode) -> String {
    match code {
        ErrorCode::INCONSISTENT_CLUSTER_ID => {
            format!(
                "it belongs to another cluster than the one this node was formatted for ({code}). {JOIN_REMEDY}"
            )
        }
        ErrorCode::INVALID_VOTER_KEY => {
            format!("another process with this node.id is a member of the quorum ({code})")
        }
        code => code.to_string(),
    }
}

/// Returns the time to wait for an answer. A member answers a snapshot only after it has received all of it.
fn timeout(snapshot: bool, messages: &[Bytes]) -> Duration {
    let bytes: usize = messages.iter().map(Bytes::len).sum();
    let sending = if snapshot { bytes as u64 * 1000 / MIN_SNAPSHOT_RATE } else { 0 };
    TIMEOUT + Duration::from_millis(sending)
}

/// Returns the messages for the next request, and true if a snapshot is among them.
fn gather(first: Message, queue: &mut mpsc::Receiver<Message>) -> (bool, Vec<Bytes>) {
    let mut snapshot = is_snapshot(&first);
    let mut messages = vec![encode_message(&first)];
    let mut bytes = messages[0].len();
    while bytes < REQUEST_BYTES
        && let Ok(next) = queue.try_recv()
    {
        snapshot |= is_snapshot(&next);
        let next = encode_message(&next);
        bytes += next.len();
        messages.push(next);
    }
    (snapshot, messages)
}

impl Inner {
    /// Returns the connection to a member at its current address.
    fn peer(&self, to: u64) -> Option<Peer> {
        let endpoints = self.endpoints.lock();
        let at = self.identity.choose(endpoints.get(&to)?)?;
        Some(self.connections.at(to, &at.host, at.port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_longer_for_large_snapshots() {
        let large = [Bytes::from(vec![0; 14 << 20]), Bytes::from(vec![0; 100])];
        assert_eq!(timeout(false, &large), TIMEOUT);
        assert_eq!(timeout(true, &large).as_secs(), 57);
        assert_eq!(timeout(true, &large[1..]), TIMEOUT);
    }
}
