//! Lets a follower poll for raft messages while the leader cannot connect to it (ADR 0056).
//!
//! Each controller sends raft messages over its own outgoing connections, so a firewall that blocks only the
//! leader's connections would cause an election, which it does not in Kafka. A follower that stops receiving
//! requests from its leader therefore sends *polls*: ordinary requests with one additional tagged field. The
//! leader returns its pending messages in the response. Only a leader serves polls, so, as in Kafka, a
//! controller leads only while the voters can connect to it.

use std::{sync::Weak, time::Duration};

use bytes::Bytes;
use ottla_codec::{
    Encodable, api, decode,
    messages::{OttlaRaftRequest, OttlaRaftResponse},
};
use ottla_controller_core::Controller;
use ottla_raft::{Handle, node_of, raft_id};
use ottla_types::NodeId;
use tokio::time::{Instant, sleep_until};
use tracing::debug;
use uuid::Uuid;

use super::{Sender, SenderState, deliver};

/// Tag of an empty field that marks a request as a poll. In the response, the same field contains the request
/// that the leader would have sent.
pub(super) const POLL_TAG: i32 = 1;
/// Maximum interval between polls, and thus the maximum delay that polling adds to the leader's messages.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Placeholder connection id for polled messages. It replaces the leader's broken connection as the one last
/// used, so that closing the broken connection does not trigger an election.
const POLL_CONNECTION_ID: u64 = u64::MAX;

/// The last request that this node received from the leader.
#[derive(Clone, Copy)]
pub(super) struct LastLeaderRequest {
    raft_id: u64,
    /// When to start polling, unless another request arrives first.
    poll_from: Instant,
}

impl Sender {
    /// Records a request that the quorum has accepted. If it is a poll, adds the pending messages to
    /// `response`.
    pub fn on_request_accepted(&self, request: &OttlaRaftRequest, response: &mut OttlaRaftResponse) {
        let Self(sender) = self;
        let from = request.sender_raft_id.cast_unsigned();
        // Ignore a raft id that the sender's node id and directory id cannot produce.
        let valid_raft_ids =
            [Uuid::nil(), request.from_directory_id].map(|directory| raft_id(request.from, directory));
        if !valid_raft_ids.contains(&from) {
            return;
        }
        if sender.follows(from) {
            // At least two heartbeats are due within this delay, and an election takes at least twice as long
            // to begin.
            let poll_from = Instant::now() + sender.identity.timeout / 4;
            *sender.last_leader_request.lock() = Some(LastLeaderRequest { raft_id: from, poll_from });
        }
        if !request.unknown_tagged_fields.contains_key(&POLL_TAG)
            || sender.leader() != Some(sender.identity.node_id)
        {
            return;
        }
        let Some(member) = sender.routes.lock().get(&from).map(|route| route.member.clone()) else { return };
        let messages = member.answer_poll(sender, request.from_directory_id);
        let mut field = Vec::new();
        if !messages.is_empty() && sender.request(from, messages).encode(&mut field, 0).is_ok() {
            response.unknown_tagged_fields.insert(POLL_TAG, field.into());
        }
    }
}

impl SenderState {
    fn leader(&self) -> Option<NodeId> {
        self.quorum.get()?.status().borrow().leader
    }

    /// True if the member with this raft id is this node's leader.
    fn follows(&self, member: u64) -> bool {
        self.leader() == node_of(member)
    }

    /// True if requests to this member should be polls. A voter that knows no leader also polls with its vote
    /// requests, because any member may be a leader that cannot connect to it.
    pub(super) fn should_poll(&self, member: u64) -> bool {
        self.leader().is_none() || self.silent_leader() == Some(member)
    }

    /// Returns the leader's raft id if requests from it have stopped arriving.
    fn silent_leader(&self) -> Option<u64> {
        let last_request = (*self.last_leader_request.lock())?;
        (last_request.poll_from <= Instant::now() && self.follows(last_request.raft_id))
            .then_some(last_request.raft_id)
    }

    /// Passes the messages in a poll's response to the quorum, after the same checks as for a request.
    pub(super) fn deliver_polled(&self, leader: u64, mut field: Bytes) {
        let Some(quorum) = self.quorum.get() else { return };
        // The sender may be the leader that this node is looking for, so let polling continue without a
        // delay.
        if self.leader().is_none() {
            *self.last_leader_request.lock() =
                Some(LastLeaderRequest { raft_id: leader, poll_from: Instant::now() });
        }
        let request = decode::<OttlaRaftRequest>(api::OTTLA_RAFT, 0, &mut field).ok().filter(|request| {
            *request.cluster_id == *self.identity.cluster_id
                && Some(request.from) == node_of(leader)
                && request.to == self.identity.node_id
        });
        if request.is_none_or(|request| deliver(quorum, POLL_CONNECTION_ID, &request).is_err()) {
            debug!("Refused the polled messages of controller {}", node_of(leader).unwrap_or(-1));
        }
    }
}

/// Sends requests to a silent leader, so that its messages can return in the responses.
pub(super) async fn poll(sender: Weak<SenderState>, quorum: Handle<Controller>) {
    let own = node_of(quorum.raft_id());
    let mut status = quorum.status();
    while status.wait_for(|status| status.leader.is_some() && status.leader != own).await.is_ok() {
        let Some(sender) = sender.upgrade() else { return };
        if let Some(leader) = sender.silent_leader() {
            sender.probe(leader);
        }
        let soon = Instant::now() + POLL_INTERVAL;
        let next =
            sender.last_leader_request.lock().map_or(soon, |last_request| last_request.poll_from.max(soon));
        drop(sender);
        sleep_until(next).await;
    }
}
