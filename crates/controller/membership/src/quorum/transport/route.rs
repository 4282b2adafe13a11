//! Queues this controller's raft messages for one other member of the quorum, sends them, and reports the
//! outcome to raft.
//!
//! A [`Route`] has one queue for each [`Lane`], which is a path to the member. [`Backlog`] chooses the lane
//! for each message:
//!
//! - `Main` is the usual connection, and `Bypass` is a second one on which heartbeats and votes overtake a
//!   long transfer. Each has a task that sends the queued messages in batches, one request at a time.
//! - `Poll` is used while this node leads but its requests do not reach the member. The member then sends
//!   requests that are marked as *polls*, and the queued messages are returned in the responses.
//!
//! Messages that cannot be delivered are dropped, because raft resends what is still needed.
//!
//! Two processes can have the same node id, for example if a controller was replaced and the old one is still
//! running. Each response therefore contains the directory id of the responding process, and only the process
//! that responds at the member's address may collect messages by polling.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use ottla_codec::messages::{OttlaRaftRequest, OttlaRaftResponse};
use ottla_net::peer::PeerError;
use ottla_raft::{Message, encode_message, node_of};
use ottla_service::Task;
use ottla_types::{ErrorCode, WarnOnce, warn_once};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tracing::debug;
use uuid::Uuid;

use super::{
    SenderState,
    backlog::{Backlog, Lane, is_snapshot, payload},
    explain_refusal,
    poll::POLL_TAG,
};

/// Maximum number of messages that wait for a connection. Further ones are dropped.
const QUEUE_CAPACITY: usize = 512;
/// Size of the messages in one request, in bytes, after which no further message is added.
const REQUEST_BYTES: usize = 1 << 20;
/// Delay after a refusal, because an immediate retry would be refused too.
const REFUSAL_PAUSE: Duration = Duration::from_millis(500);

/// A message, or `None` for an empty request that only finds out which process responds.
type Item = Option<Message>;

/// The queues to one member. Their tasks end when the route is dropped and the queues are empty.
pub(super) struct Route {
    pub(super) member: Arc<Member>,
    queues: HashMap<Lane, mpsc::Sender<Item>>,
}

/// State that a route shares with its tasks.
pub(super) struct Member {
    raft_id: u64,
    backlog: Mutex<Backlog>,
    /// The queue of [`Lane::Poll`], which has no task.
    poll_queue: Mutex<mpsc::Receiver<Item>>,
    /// Directory id of the last process that has answered at the member's address.
    directory: Mutex<Option<Uuid>>,
    warnings: WarnOnce,
}

impl Route {
    pub(super) fn new(raft_id: u64) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE_CAPACITY);
        let member = Member {
            raft_id,
            backlog: Mutex::default(),
            poll_queue: Mutex::new(waiting),
            directory: Mutex::default(),
            warnings: WarnOnce::default(),
        };
        Self { member: Arc::new(member), queues: HashMap::from([(Lane::Poll, queue)]) }
    }

    /// Queues a message or drops it.
    pub(super) fn send(&mut self, sender: &Arc<SenderState>, message: Message) {
        let Some(lane) = self.member.backlog.lock().admit(&message) else { return };
        if let Err(refused) = self.queue(sender, lane).try_send(Some(message)) {
            // The message could not be queued, so report it as undelivered.
            self.member.report_delivery(sender, refused.into_inner().as_slice(), false);
        }
        if lane == Lane::Poll {
            // Keep probing, because only an outgoing request can show that the connection works again.
            self.probe(sender);
        }
    }

    /// Queues a request without messages, unless the queue is full.
    pub(super) fn probe(&mut self, sender: &Arc<SenderState>) {
        let _ = self.queue(sender, Lane::Main).try_send(None);
    }

    /// Returns a lane's queue. Creates the queue and starts its task on first use.
    fn queue(&mut self, sender: &Arc<SenderState>, lane: Lane) -> &mpsc::Sender<Item> {
        self.queues.entry(lane).or_insert_with(|| {
            let (queue, waiting) = mpsc::channel(QUEUE_CAPACITY);
            let sending = self.member.clone().send_queued(Arc::downgrade(sender), lane, waiting);
            Task::start_on(&sender.runtime, "raft-sender", sending).detach();
            queue
        })
    }
}

impl Member {
    /// The task of one lane: sends the queued messages, one request at a time, and reports whether they were
    /// delivered.
    async fn send_queued(
        self: Arc<Self>,
        sender: Weak<SenderState>,
        lane: Lane,
        mut queue: mpsc::Receiver<Item>,
    ) {
        let node = node_of(self.raft_id).unwrap_or(-1);
        while let Some(first) = queue.recv().await {
            let Some(sender) = sender.upgrade() else { return };
            let (mut messages, encoded) = take_batch(first, &mut queue);
            self.backlog.lock().record_request();
            let response = self
                .send_request(&sender, lane, encoded)
                .await
                .map(|response| ErrorCode(response.error_code));
            match response {
                // A refusal or a failed authentication also shows that requests reach the member.
                Ok(_) | Err(PeerError::AuthenticationFailed(_)) => self.end_polls(&sender),
                Err(_) => self.backlog.lock().record_failure(),
            }
            let delivered = matches!(response, Ok(ErrorCode::NONE));
            match response {
                Ok(ErrorCode::NONE) => _ = self.warnings.resolve(),
                Ok(code) => {
                    let why = explain_refusal(code);
                    warn_once!(
                        self.warnings,
                        "Controller {node} refused messages of the metadata quorum: {why}"
                    );
                    tokio::time::sleep(REFUSAL_PAUSE).await;
                }
                Err(PeerError::Unsupported { theirs: None, .. }) => warn_once!(
                    self.warnings,
                    "Controller {node} runs Kafka, so it cannot vote in Ottla's quorum. Switch the other \
                     controllers too, or start Ottla on its directory"
                ),
                Err(error) => debug!("Controller {node} cannot be reached: {error}"),
            }
            if !delivered {
                // The messages that were queued in the meantime are stale, so drop them too.
                messages.extend(drain(&mut queue));
            } else if lane == Lane::Bypass {
                self.backlog.lock().record_bypass_response();
            }
            self.report_delivery(&sender, &messages, delivered);
        }
    }

    /// Returns the encoded messages for the response to a poll.
    ///
    /// `directory` is the directory id of the polling process, which gets messages only if it is the process
    /// that last responded at the member's address. If no process has responded there yet, the id must be the
    /// one in the metadata log.
    pub(super) fn answer_poll(&self, sender: &SenderState, directory: Uuid) -> Vec<Bytes> {
        let responding_directory = *self.directory.lock();
        if responding_directory.or_else(|| self.recorded_directory(sender)) != Some(directory) {
            return Vec::new();
        }
        self.backlog.lock().record_poll();
        let (messages, encoded) = take_batch(None, &mut self.poll_queue.lock());
        // Messages count as delivered as soon as they are put into the poll's response.
        self.report_delivery(sender, &messages, true);
        encoded
    }

    /// Returns the voter's directory id from the metadata log. A static quorum records none, so there only a
    /// response from the voter's address distinguishes the current process from one that it has replaced.
    fn recorded_directory(&self, sender: &SenderState) -> Option<Uuid> {
        let quorum = Some(sender.quorum.get()?.quorum()).filter(|quorum| quorum.kraft_version > 0)?;
        Some(quorum.voters.iter().find(|voter| Some(voter.id) == node_of(self.raft_id))?.directory_id)
    }

    /// Switches back from polling once the member has responded to an outgoing request. Drops the messages
    /// that are waiting for a poll, and reports them as undelivered if they include entries or a snapshot, so
    /// that raft sends those again.
    fn end_polls(&self, sender: &SenderState) {
        self.backlog.lock().record_response();
        let dropped: Vec<Message> = drain(&mut self.poll_queue.lock()).collect();
        if dropped.iter().any(|message| payload(message).is_some()) {
            self.report_delivery(sender, &dropped, false);
        }
    }

    /// Sends one request. Tells the quorum which process has answered, and passes polled messages on.
    async fn send_request(
        &self,
        sender: &SenderState,
        lane: Lane,
        messages: Vec<Bytes>,
    ) -> Result<OttlaRaftResponse, PeerError> {
        let peer = sender.peer(self.raft_id, lane).ok_or(PeerError::Disconnected)?;
        let mut request = sender.request(self.raft_id, messages);
        let is_poll = sender.should_poll(self.raft_id);
        if is_poll {
            request.unknown_tagged_fields.insert(POLL_TAG, Bytes::new());
        }
        let (_, mut response) = peer.request::<OttlaRaftRequest>(0..=0, |_| request).await?;
        if response.error_code != 0 {
            // Another node may have taken over this address. If the errors persist, the connection is
            // replaced.
            peer.suspect_wrong_node();
        }
        if let Some(quorum) = sender.quorum.get()
            && !response.directory_id.is_nil()
        {
            *self.directory.lock() = Some(response.directory_id);
            quorum.record_response(self.raft_id, response.directory_id);
        }
        if is_poll && let Some(field) = response.unknown_tagged_fields.remove(&POLL_TAG) {
            sender.deliver_polled(self.raft_id, field);
        }
        Ok(response)
    }

    /// Records whether messages that are no longer in flight were delivered.
    fn report_delivery(&self, sender: &SenderState, messages: &[Message], delivered: bool) {
        for payload in messages.iter().filter_map(payload) {
            self.backlog.lock().remove(payload, delivered);
        }
        let Some(quorum) = sender.quorum.get() else { return };
        if messages.iter().any(is_snapshot) {
            quorum.report_snapshot(self.raft_id, delivered);
        }
        if !delivered {
            quorum.report_unreachable(self.raft_id);
        }
    }
}

/// Takes the messages from a queue, without waiting for further ones.
fn drain(queue: &mut mpsc::Receiver<Item>) -> impl Iterator<Item = Message> {
    std::iter::from_fn(|| queue.try_recv().ok()).flatten()
}

/// Returns the messages for the next request, and their encodings.
fn take_batch(first: Item, queue: &mut mpsc::Receiver<Item>) -> (Vec<Message>, Vec<Bytes>) {
    let mut messages = Vec::new();
    let mut encoded = Vec::new();
    let mut bytes = 0;
    for message in first.into_iter().chain(drain(queue)) {
        let encoding = encode_message(&message);
        bytes += encoding.len();
        encoded.push(encoding);
        messages.push(message);
        if bytes >= REQUEST_BYTES {
            break;
        }
    }
    (messages, encoded)
}
