//! The handle through which the rest of the process talks to this controller's member of the metadata quorum.
//!
//! The member runs on its own thread, the *driver*. A [`Handle`] never waits for that thread: it puts
//! commands, raft messages and network events into the driver's queue, and reads the status that the driver
//! publishes. It also keeps three kinds of state itself:
//!
//! - The progress of observers that fetch the metadata log, for `DescribeQuorum`.
//! - The connection that carried each controller's last message. If the leader's connection closes, the
//!   member starts an election without waiting for a timeout.
//! - Which process counts as a static voter ([`Claims`]). Raft identifies members by a *raft id*, which
//!   normally includes the directory id, but a static voter has a *plain* raft id that is derived from the
//!   node id alone. Two processes with that node id could vote twice in one term, so the messages of only one
//!   are accepted.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        mpsc::{SyncSender, TrySendError},
    },
};

use ottla_state_machine::StateMachine;
use ottla_types::{ApiError, ErrorCode, Millis, NodeId, Offset};
use parking_lot::Mutex;
use raft::eraftpb::Message;
use tokio::sync::{oneshot, watch};
use uuid::Uuid;

use crate::{
    PeerConnections, PeerInfo, QuorumView, ReplicaView, Status, SubmitError, VoterChange, claims::Claims,
    node_of, raft_id, stranded::MAX_OBSERVERS,
};

/// Time in milliseconds after which a silent observer is no longer listed.
const OBSERVER_EXPIRY_MS: i64 = 300_000;
/// Each observer's requests are reported to the driver at most once in this interval, in milliseconds.
const OBSERVER_NOTICE_MS: i64 = 250;

/// Reason for refusing all messages of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectedSender {
    /// Another process uses the same node id. Static voters have no other identity, so two such processes
    /// could elect two leaders.
    DuplicateNodeId,
}

pub(crate) type Reply<M> = oneshot::Sender<Result<<M as StateMachine>::Response, SubmitError>>;
pub(crate) type VoterChangeReply = oneshot::Sender<Result<(), ApiError>>;

/// Events for the driver's thread.
pub(crate) enum Event<M: StateMachine> {
    Command(M::Command, Reply<M>),
    Change(VoterChange, VoterChangeReply),
    /// A raft message from another member.
    Step(Box<Message>),
    /// A node has reported its identity and addresses, and its raft id.
    PeerAnnounced(PeerInfo, u64),
    /// The connection that carried this node's last message was closed.
    Lost(NodeId),
    /// A second process uses this plain raft id. The driver sends a request to the voter's address, because
    /// the process that responds there counts as the voter.
    Contested(u64),
    ObserverAsked(NodeId),
    Unreachable(u64),
    SnapshotSent(u64, bool),
    Snapshot,
    Stop,
}

/// State that handles and the driver share.
#[derive(Default)]
pub(crate) struct HandleState {
    view: Mutex<Arc<QuorumView>>,
    observers: Mutex<HashMap<(NodeId, Uuid), Observer>>,
    /// The connection that carried each peer's last message.
    connections: Mutex<PeerConnections<PeerInfo>>,
    claims: Mutex<Claims>,
    /// The start of the current interval, and the observers that were reported to the driver in it.
    reported_observers: Mutex<(Millis, HashSet<NodeId>)>,
}

impl HandleState {
    pub(crate) fn set_view(&self, view: QuorumView) {
        *self.view.lock() = Arc::new(view);
    }
}

/// The progress of an observer as of its last fetch, for `DescribeQuorum`.
#[derive(Clone, Copy)]
struct Observer {
    log_end: Offset,
    fetched: Millis,
    /// End offset of the leader's log at the time `fetched`.
    leader_end_at_fetch: Offset,
    caught_up: Millis,
}

/// Sends commands to the driver. Cheap to clone.
pub struct Handle<M: StateMachine> {
    pub(crate) events: SyncSender<Event<M>>,
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) shared: Arc<HandleState>,
    pub(crate) raft_id: u64,
    pub(crate) directory_id: Uuid,
}

impl<M: StateMachine> Clone for Handle<M> {
    fn clone(&self) -> Self {
        Self {
            events: self.events.clone(),
            status: self.status.clone(),
            shared: self.shared.clone(),
            raft_id: self.raft_id,
            directory_id: self.directory_id,
        }
    }
}

impl<M: StateMachine> Handle<M> {
    /// Queues a command immediately, in the order of the calls, and returns a future for its answer.
    ///
    /// The answer comes once the command's records are committed and the new state is published. The command
    /// is carried out even if the future is never polled.
    pub fn submit(
        &self,
        command: M::Command,
    ) -> impl Future<Output = Result<M::Response, SubmitError>> + Send + use<M>
    where
        M::Response: Send,
    {
        let (reply, response) = oneshot::channel();
        let queued = self.events.try_send(Event::Command(command, reply)).map_err(|error| match error {
            TrySendError::Full(_) => SubmitError::Busy,
            TrySendError::Disconnected(_) => SubmitError::Stopped,
        });
        async move {
            queued?;
            response.await.unwrap_or(Err(SubmitError::Stopped))
        }
    }

    /// Queues a change of the voters immediately, and returns a future for its answer. The answer comes when
    /// the change is committed. If [`VoterChange::Add`] does not wait for the commit, the answer comes when
    /// the new voter has caught up.
    ///
    /// # Errors
    /// - `NOT_LEADER_OR_FOLLOWER`: this node does not lead.
    /// - `UNSUPPORTED_VERSION`: the voters are static.
    /// - `DUPLICATE_VOTER`, `VOTER_NOT_FOUND`, `INVALID_REQUEST`.
    /// - `REQUEST_TIMED_OUT`: another change is pending, or the new voter did not catch up in time.
    pub fn change_voters(
        &self,
        change: VoterChange,
    ) -> impl Future<Output = Result<(), ApiError>> + Send + use<M> {
        let (reply, response) = oneshot::channel();
        let queued = self.events.try_send(Event::Change(change, reply)).is_ok();
        async move {
            let gone = || {
                ApiError::new(
                    ErrorCode::NOT_LEADER_OR_FOLLOWER,
                    "The metadata quorum does not accept requests now",
                )
            };
            if !queued {
                return Err(gone());
            }
            response.await.unwrap_or_else(|_| Err(gone()))
        }
    }

    /// Queues a message from another member. Drops the message if the queue is full. Raft tolerates lost
    /// messages.
    pub fn step(&self, message: Message) {
        self.notify(Event::Step(Box::new(message)));
    }

    /// Accepts messages that a peer of the same cluster sent over `connection`. A node that is not a member
    /// yet announces itself with an empty list. Messages with the raft id of another node are dropped.
    ///
    /// `sender_raft_id` is the raft id that the peer reports for itself.
    ///
    /// # Errors
    /// If the sender must not use this node id. In this case, no message was accepted.
    pub fn deliver(
        &self,
        connection: u64,
        sender: PeerInfo,
        sender_raft_id: u64,
        messages: Vec<Message>,
    ) -> Result<(), RejectedSender> {
        let plain = raft_id(sender.id, Uuid::nil());
        // A node with `controller.quorum.voters` has the plain raft id, which is derived from the node id
        // alone, whatever its directory is.
        let is_plain = sender_raft_id == plain;
        let recorded = self.conflicting_voter_directory(&sender);
        if is_plain && !self.shared.claims.lock().admit(sender.id, sender.directory_id, recorded) {
            self.notify(Event::Contested(plain));
            return Err(RejectedSender::DuplicateNodeId);
        }
        // If the voter with this node id has a different directory, this connection says nothing about that
        // voter and is not tracked.
        let previous = match recorded {
            Some(_) if !is_plain => None,
            _ => self.shared.connections.lock().record_message(connection, sender.id, sender.clone()),
        };
        let own = raft_id(sender.id, sender.directory_id);
        // Accept the raft id that includes the sender's directory, and the plain one only if the sender has
        // claimed it.
        let valid_raft_ids = [if is_plain { plain } else { own }, own];
        let mut messages =
            messages.into_iter().filter(|message| valid_raft_ids.contains(&message.from)).peekable();
        // Pass the sender's identity on if it has changed, or if the request has no messages. A node that is
        // not a member yet repeats such empty requests until a leader adds it.
        if previous.as_ref() != Some(&sender) || messages.peek().is_none() {
            self.notify(Event::PeerAnnounced(sender, sender_raft_id));
        }
        messages.for_each(|one| self.step(one));
        Ok(())
    }

    /// Returns the directory that the log has for the sender's node id, if the sender has another directory.
    fn conflicting_voter_directory(&self, sender: &PeerInfo) -> Option<Uuid> {
        let has_other_directory = |voter: &&ReplicaView| {
            voter.id == sender.id && !voter.directory_id.is_nil() && voter.directory_id != sender.directory_id
        };
        if self.status.borrow().kraft_version == 0 {
            return None;
        }
        self.shared.view.lock().voters.iter().find(has_other_directory).map(|voter| voter.directory_id)
    }

    /// Reports that a connection was closed. If the leader's last message came over this connection, its
    /// process has probably ended.
    pub fn connection_closed(&self, connection: u64) {
        let Some((node, _)) = self.shared.connections.lock().record_close(connection) else { return };
        self.shared.claims.lock().record_silence(node);
        self.notify(Event::Lost(node));
    }

    /// Reports that the process with this directory has answered at a member's address. `to` is its raft id.
    pub fn record_response(&self, to: u64, directory_id: Uuid) {
        if let Some(node) = static_voter(to) {
            self.shared.claims.lock().record_response(node, directory_id);
        }
    }

    /// Reports that messages to a member were not delivered. `to` is its raft id.
    pub fn report_unreachable(&self, to: u64) {
        if let Some(node) = static_voter(to) {
            self.shared.claims.lock().record_silence(node);
        }
        self.notify(Event::Unreachable(to));
    }

    /// Reports whether a snapshot reached a member. `to` is its raft id.
    pub fn report_snapshot(&self, to: u64, delivered: bool) {
        self.notify(Event::SnapshotSent(to, delivered));
    }

    /// Queues an event, or drops it if the queue is full. That is safe because raft resends its messages, and
    /// timeouts make up for lost reports.
    fn notify(&self, event: Event<M>) {
        if self.events.try_send(event).is_err() {
            tracing::debug!("Dropped an event for the metadata quorum: its queue is full");
        }
    }

    /// Requests a snapshot of the committed state.
    pub fn request_snapshot(&self) -> Result<(), SubmitError> {
        self.events.try_send(Event::Snapshot).map_err(|_| SubmitError::Busy)
    }

    /// Returns the state of the quorum, to read or to watch.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// Returns this member's raft id.
    pub fn raft_id(&self) -> u64 {
        self.raft_id
    }

    /// Returns the id of this member's metadata directory.
    pub fn directory_id(&self) -> Uuid {
        self.directory_id
    }

    /// Reports that an observer has asked for the metadata log at `now`, on the monotonic clock.
    pub fn record_observer_request(&self, id: NodeId, now: Millis) {
        let (since, reported) = &mut *self.shared.reported_observers.lock();
        if now.since(*since) >= OBSERVER_NOTICE_MS {
            *since = now;
            reported.clear();
        }
        if id >= 0 && reported.len() < MAX_OBSERVERS && reported.insert(id) {
            self.notify(Event::ObserverAsked(id));
        }
    }

    /// Records that an observer fetched the metadata log from `offset` at `now`, wall clock.
    pub fn record_observer_fetch(&self, id: NodeId, directory_id: Uuid, offset: Offset, now: Millis) {
        if id < 0 {
            return;
        }
        let end = self.status.borrow().high_watermark;
        let mut observers = self.shared.observers.lock();
        if observers.len() >= MAX_OBSERVERS && !observers.contains_key(&(id, directory_id)) {
            observers.retain(|_, observer| now.since(observer.fetched) < OBSERVER_EXPIRY_MS);
            if observers.len() >= MAX_OBSERVERS {
                return;
            }
        }
        let before = observers.get(&(id, directory_id));
        let caught_up = match before {
            _ if offset >= end => now,
            // The observer now has all records that the log had at the observer's previous fetch.
            Some(before) if offset >= before.leader_end_at_fetch => before.fetched.max(before.caught_up),
            Some(before) => before.caught_up,
            None => Millis(-1),
        };
        let observer = Observer { log_end: offset, fetched: now, leader_end_at_fetch: end, caught_up };
        observers.insert((id, directory_id), observer);
    }

    /// Returns voters and observers, their log ends and last contacts. Complete only on the leader.
    pub fn quorum(&self) -> QuorumView {
        let mut view = QuorumView::clone(&self.shared.view.lock());
        {
            let status = self.status.borrow();
            view.leader = status.leader;
            view.epoch = status.epoch;
            view.high_watermark = status.high_watermark;
            // The stored view may be older than the status. A single voter has no timer that would update it.
            let leader =
                view.voters.iter_mut().find(|voter| status.is_active && Some(voter.id) == status.leader);
            if let Some(leader) = leader {
                leader.log_end = leader.log_end.max(status.high_watermark);
            }
        }
        let observers = self.shared.observers.lock();
        let newest = observers.values().map(|observer| observer.fetched).max().unwrap_or(Millis(-1));
        for ((id, directory_id), observer) in &*observers {
            let is_this_observer =
                |replica: &ReplicaView| (replica.id, replica.directory_id) == (*id, *directory_id);
            // Measure the age from the latest fetch of any observer, because this function is not given the
            // time.
            let stale = newest.since(observer.fetched) > OBSERVER_EXPIRY_MS;
            if stale
                || view.voters.iter().any(is_this_observer)
                || view.observers.iter().any(is_this_observer)
            {
                continue;
            }
            view.observers.push(ReplicaView {
                id: *id,
                directory_id: *directory_id,
                log_end: observer.log_end,
                last_fetch: observer.fetched,
                last_caught_up: observer.caught_up,
                endpoints: Vec::new(),
            });
        }
        view.observers.sort_by_key(|replica| replica.id);
        view
    }
}

/// Returns the node id of a member whose raft id names no directory.
fn static_voter(member: u64) -> Option<NodeId> {
    node_of(member).filter(|node| raft_id(*node, Uuid::nil()) == member)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, sync_channel};

    use ottla_controller_core::Controller;

    use super::*;

    const LEADER: NodeId = 2;

    fn handle() -> (Handle<Controller>, Receiver<Event<Controller>>) {
        let (events, queue) = sync_channel(100);
        let status = Status { leader: Some(LEADER), ..Status::default() };
        let (_, status) = watch::channel(status);
        (Handle { events, status, shared: Arc::default(), raft_id: 1, directory_id: Uuid::nil() }, queue)
    }

    fn seen(directory: u128) -> PeerInfo {
        PeerInfo { id: LEADER, directory_id: Uuid::from_u128(directory), endpoints: Vec::new() }
    }

    fn lost(queue: &Receiver<Event<Controller>>) -> usize {
        queue.try_iter().filter(|event| matches!(event, Event::Lost(LEADER))).count()
    }

    #[test]
    fn reports_lost_leader_when_its_last_connection_closes() {
        let (handle, queue) = handle();
        for connection in [1, 2] {
            handle.deliver(connection, seen(7), raft_id(LEADER, Uuid::nil()), Vec::new()).expect("accepted");
        }
        handle.connection_closed(3);
        assert_eq!(lost(&queue), 0);
        handle.connection_closed(2);
        assert_eq!(lost(&queue), 1);
        handle.connection_closed(1);
        assert_eq!(lost(&queue), 0);
    }

    #[test]
    fn accepts_static_voter_when_its_old_process_is_gone() {
        let (mut handle, _queue) = handle();
        handle.status = watch::channel(Status { kraft_version: 1, ..Status::default() }).1;
        let plain = raft_id(LEADER, Uuid::nil());
        handle.deliver(1, seen(7), plain, Vec::new()).expect("the voter");
        assert_eq!(handle.deliver(2, seen(8), plain, Vec::new()), Err(RejectedSender::DuplicateNodeId));
        handle.connection_closed(1);
        handle.deliver(2, seen(8), plain, Vec::new()).expect("the voter with a new disk");
    }

    #[test]
    fn updates_only_known_observers_when_the_limit_is_reached() {
        let (handle, _queue) = handle();
        for id in (0..).take(MAX_OBSERVERS + 1) {
            handle.record_observer_fetch(id, Uuid::nil(), 1, Millis(0));
        }
        handle.record_observer_fetch(0, Uuid::nil(), 2, Millis(1));
        let observers = handle.shared.observers.lock();
        assert_eq!(observers.len(), MAX_OBSERVERS);
        assert_eq!(observers[&(0, Uuid::nil())].log_end, 2);
    }

    #[test]
    fn ignores_connection_of_a_node_with_another_directory() {
        let (mut handle, queue) = handle();
        let status = Status { kraft_version: 1, ..handle.status.borrow().clone() };
        handle.status = watch::channel(status).1;
        let voter = ReplicaView {
            id: LEADER,
            directory_id: Uuid::from_u128(7),
            log_end: 0,
            last_fetch: Millis(-1),
            last_caught_up: Millis(-1),
            endpoints: Vec::new(),
        };
        handle.shared.set_view(QuorumView { voters: vec![voter], ..QuorumView::default() });
        let own = |directory| raft_id(LEADER, Uuid::from_u128(directory));
        handle.deliver(1, seen(7), own(7), Vec::new()).expect("the voter");
        handle.deliver(2, seen(8), own(8), Vec::new()).expect("another directory of the node");
        handle.connection_closed(2);
        assert_eq!(lost(&queue), 0);
        handle.connection_closed(1);
        assert_eq!(lost(&queue), 1);
    }
}
