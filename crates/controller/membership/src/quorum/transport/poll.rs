//! Carries a leader's messages in its responses while its own connection to a follower fails (ADR 0056).
//!
//! A *poll* is a follower's usual request with one more field. Only a leader answers it. So a controller
//! leads only while the voters can connect to it, as in Kafka.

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

use super::{Inner, Sender, deliver};

/// Tag of an empty field that makes a request a poll. In the response, the field has the request that the
/// leader would have sent.
pub(super) const POLL_TAG: i32 = 1;
/// Longest time between two polls. The leader's messages wait that long.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Stands for the connection of polled messages. The end of the leader's broken connection then starts no
/// election.
const POLLED: u64 = u64::MAX;

/// The leader's last own request to this node.
#[derive(Clone, Copy)]
pub(super) struct Heard {
    raft_id: u64,
    /// Time of the first poll, unless another request arrives.
    poll_from: Instant,
}

impl Sender {
    /// Notes a request that the quorum has accepted. The response to a poll gets the waiting messages.
    pub fn accepted(&self, request: &OttlaRaftRequest, response: &mut OttlaRaftResponse) {
        let Self(sender) = self;
        let from = request.sender_raft_id.cast_unsigned();
        let names =
            [Uuid::nil(), request.from_directory_id].map(|directory| raft_id(request.from, directory));
        if !names.contains(&from) {
            return;
        }
        if sender.follows(from) {
            // Heartbeats come at least twice in this time, and no election begins before twice this time.
            let poll_from = Instant::now() + sender.identity.timeout / 4;
            *sender.heard.lock() = Some(Heard { raft_id: from, poll_from });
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

impl Inner {
    fn leader(&self) -> Option<NodeId> {
        self.quorum.get()?.status().borrow().leader
    }

    /// True if the member with this raft id is this node's leader.
    fn follows(&self, member: u64) -> bool {
        self.leader() == node_of(member)
    }

    /// True if requests to this member are polls. A voter that knows no leader polls with its requests for
    /// votes, because any member may be a leader that cannot connect to it.
    pub(super) fn polls(&self, member: u64) -> bool {
        self.leader().is_none() || self.silent_leader() == Some(member)
    }

    /// Returns the leader's raft id if its own requests have stopped.
    fn silent_leader(&self) -> Option<u64> {
        let heard = (*self.heard.lock())?;
        (heard.poll_from <= Instant::now() && self.follows(heard.raft_id)).then_some(heard.raft_id)
    }

    /// Passes the messages in the response to a poll to the quorum, with the checks of a request.
    pub(super) fn deliver_polled(&self, leader: u64, mut field: Bytes) {
        let Some(quorum) = self.quorum.get() else { return };
        if self.leader().is_none() {
            *self.heard.lock() = Some(Heard { raft_id: leader, poll_from: Instant::now() });
        }
        let request = decode::<OttlaRaftRequest>(api::OTTLA_RAFT, 0, &mut field).ok().filter(|request| {
            *request.cluster_id == *self.identity.cluster_id
                && Some(request.from) == node_of(leader)
                && request.to == self.identity.node_id
        });
        if request.is_none_or(|request| deliver(quorum, POLLED, &request).is_err()) {
            debug!("Refused the polled messages of controller {}", node_of(leader).unwrap_or(-1));
        }
    }
}

/// Sends requests to a silent leader, so that its messages can return in the responses.
pub(super) async fn poll(sender: Weak<Inner>, quorum: Handle<Controller>) {
    let own = node_of(quorum.raft_id());
    let mut status = quorum.status();
    while status.wait_for(|status| status.leader.is_some() && status.leader != own).await.is_ok() {
        let Some(sender) = sender.upgrade() else { return };
        if let Some(leader) = sender.silent_leader() {
            sender.probe(leader);
        }
        let soon = Instant::now() + POLL_INTERVAL;
        let next = sender.heard.lock().map_or(soon, |heard| heard.poll_from.max(soon));
        drop(sender);
        sleep_until(next).await;
    }
}
