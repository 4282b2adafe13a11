//! State of the quorum for `DescribeQuorum`: its replicas, and how far each one lags.

use ottla_state_machine::{Ctx, StateMachine};
use ottla_types::{LeaderEpoch, Millis, NodeId, Offset};
use uuid::Uuid;

use super::{Core, epoch_of};
use crate::{VoterEndpoint, ids::node_of};

/// Last contact with a member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contact {
    /// Time of the last message, on the clock [`Timers::awake`](super::time::Timers::awake).
    pub(super) at: Millis,
    /// Wall-clock time of the last message. `None` if the member has sent none to this leader.
    wall: Option<Millis>,
    /// Wall-clock time at which the member last had the leader's whole log.
    caught_up: Option<Millis>,
}

impl Contact {
    /// True if the member has sent a message to this leader.
    pub(super) fn has_sent(&self) -> bool {
        self.wall.is_some()
    }
}

/// A member or observer that replicates the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaView {
    /// Node id.
    pub id: NodeId,
    /// Id of its metadata directory; nil if unknown.
    pub directory_id: Uuid,
    /// End offset of its log; -1 if unknown.
    pub log_end: Offset,
    /// Time of its last message, wall clock; -1 if none came.
    pub last_fetch: Millis,
    /// Time at which it last had the whole log, wall clock; -1 if never.
    pub last_caught_up: Millis,
    /// Controller listeners; empty for observers.
    pub endpoints: Vec<VoterEndpoint>,
}

/// The quorum as one member sees it. Only the leader knows all fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuorumView {
    /// Node id of the leader.
    pub leader: Option<NodeId>,
    /// Leader epoch, which is the raft term.
    pub epoch: LeaderEpoch,
    /// First offset that is not committed.
    pub high_watermark: Offset,
    /// `kraft.version`.
    pub kraft_version: i16,
    /// Voters, sorted by node id.
    pub voters: Vec<ReplicaView>,
    /// Replicas without a vote.
    pub observers: Vec<ReplicaView>,
}

impl<M: StateMachine> Core<M> {
    /// Returns this member's view of the quorum. A follower does not know the progress of the other voters.
    pub fn quorum(&self, wall: Millis) -> QuorumView {
        let mut voters: Vec<_> = self
            .membership
            .voters
            .iter()
            .map(|voter| {
                let raft_id = self.raft_id_of(voter.id, voter.directory_id);
                let endpoints = voter.endpoints.clone();
                ReplicaView { endpoints, ..self.replica_view(raft_id, voter.id, voter.directory_id, wall) }
            })
            .collect();
        voters.sort_by_key(|voter| voter.id);
        // A learner that never sent a message to this leader may be gone for good. Kafka does not list such
        // learners either.
        let has_sent_message =
            |raft_id: &u64| self.contacts.get(raft_id).is_some_and(|contact| contact.wall.is_some());
        let is_listed =
            |raft_id: &&u64| **raft_id == self.raft_id || (self.is_leader() && has_sent_message(raft_id));
        let learners = self.conf_state().learners.iter().filter(is_listed);
        let observers = learners.filter_map(|raft_id| {
            let directory = self.voter_changes.peer(*raft_id).map_or(Uuid::nil(), |peer| peer.directory_id);
            Some(self.replica_view(*raft_id, node_of(*raft_id)?, directory, wall))
        });
        QuorumView {
            leader: self.leader(),
            epoch: epoch_of(self.raw_node.raft.term),
            high_watermark: self.high_watermark,
            kraft_version: self.membership.kraft_version,
            voters,
            observers: observers.collect(),
        }
    }

    /// Returns the number of members that have sent a message to this leader.
    pub(crate) fn members_heard(&self) -> usize {
        self.contacts.values().filter(|contact| contact.has_sent()).count()
    }

    /// Returns the state of one replica. Only the leader knows the progress of the others.
    fn replica_view(&self, raft_id: u64, id: NodeId, directory_id: Uuid, wall: Millis) -> ReplicaView {
        let (log_end, fetched, caught_up) = if raft_id == self.raft_id {
            (self.log.end(), Some(wall), Some(wall))
        } else if self.is_leader() {
            let matched = self.raw_node.raft.prs().get(raft_id).map_or(0, |progress| progress.matched);
            let contact = self.contacts.get(&raft_id);
            let end =
                contact.and_then(|contact| contact.wall).map_or(-1, |_| self.end_offset_after_entry(matched));
            (end, contact.and_then(|contact| contact.wall), contact.and_then(|contact| contact.caught_up))
        } else {
            (-1, None, None)
        };
        ReplicaView {
            id,
            directory_id,
            log_end,
            last_fetch: fetched.unwrap_or(Millis(-1)),
            last_caught_up: caught_up.unwrap_or(Millis(-1)),
            endpoints: Vec::new(),
        }
    }

    /// Returns the end of the metadata log after the entry with this raft index. Old entries are not
    /// remembered; for these, returns the offset at which raft's log begins.
    pub(super) fn end_offset_after_entry(&self, index: u64) -> Offset {
        let at = self.end_offsets.partition_point(|(known, _)| *known <= index);
        match at.checked_sub(1) {
            Some(at) => self.end_offsets[at].1,
            None => self.raw_node.store().compaction_point().offset,
        }
    }

    /// Resets the contact times of all members when this member becomes leader.
    pub(super) fn reset_contacts(&mut self) {
        self.contacts.clear();
        let conf = self.raw_node.store().conf_state();
        let contact = Contact { at: self.timers.awake, wall: None, caught_up: None };
        self.contacts.extend(conf.voters.iter().chain(&conf.learners).map(|raft_id| (*raft_id, contact)));
    }

    /// Records a message from a member. Only the leader needs the times.
    pub(super) fn record_contact(&mut self, from: u64, ctx: &Ctx<'_>) {
        if !self.is_leader() {
            return;
        }
        let Some(progress) = self.raw_node.raft.prs().get(from) else { return };
        let caught_up = progress.matched >= self.raw_node.raft.raft_log.last_index();
        let contact = self.contacts.entry(from).or_insert(Contact {
            at: self.timers.awake,
            wall: None,
            caught_up: None,
        });
        contact.at = self.timers.awake;
        contact.wall = Some(ctx.wall);
        if caught_up {
            contact.caught_up = Some(ctx.wall);
        }
    }
}
