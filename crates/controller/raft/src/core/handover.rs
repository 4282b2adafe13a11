//! Hands the leadership over when most observers reach a follower, but not the leader (ADR 0047).
//!
//! An observer that cannot reach the leader requests the metadata log from the other controllers. A follower
//! reports such a request to the leader in a message of type `MsgUnreachable`, whose `index` field carries
//! the observer's node id. These messages are never passed to raft-rs.

use ottla_state_machine::StateMachine;
use ottla_types::NodeId;
use raft::{
    INVALID_ID,
    eraftpb::{Message, MessageType},
};

use super::Core;
use crate::node_of;

/// Minimum time in milliseconds between two handovers by one member. Until then, the member keeps leading.
const HANDOVER_INTERVAL_MS: i64 = 60_000;

impl<M: StateMachine> Core<M> {
    /// Reports that an observer has asked this member for the metadata log, with or without success.
    pub fn record_observer_request(&mut self, observer: NodeId) {
        let raft = &self.raw_node.raft;
        if self.is_leader() {
            self.stranded.record_leader_contact(observer, self.timers.awake);
        } else if raft.leader_id != INVALID_ID {
            self.own_messages.push(Message {
                msg_type: MessageType::MsgUnreachable.into(),
                from: self.raft_id,
                to: raft.leader_id,
                term: raft.term,
                index: observer.unsigned_abs().into(),
                ..Message::default()
            });
        }
    }

    /// Records a follower's report about an observer.
    pub(super) fn record_observer_report(&mut self, report: &Message) {
        if self.is_leader()
            && report.term == self.raw_node.raft.term
            && self.conf_state().voters.contains(&report.from)
            && let Ok(observer) = NodeId::try_from(report.index)
        {
            self.stranded.record_follower_contact(observer, report.from, self.timers.awake);
        }
    }

    /// Tells a follower to campaign immediately if most observers cannot reach this leader.
    pub(super) fn hand_over_if_stranded(&mut self) {
        let now = self.timers.awake;
        let raft = &self.raw_node.raft;
        let is_caught_up = |id: &u64| {
            raft.prs().get(*id).is_some_and(|it| it.recent_active && it.matched == raft.raft_log.last_index())
        };
        let voters = self.raw_node.store().conf_state().voters.iter().copied();
        let Some((to, observers)) = self.stranded.better_leader(voters.filter(is_caught_up), now) else {
            return;
        };
        if now < self.next_handover {
            return;
        }
        self.next_handover = now.plus(HANDOVER_INTERVAL_MS);
        tracing::warn!(
            "Handing over the leadership of the metadata quorum to node {}: brokers {observers:?} reach other \
             controllers, but not this one. Check the network between them and this node",
            node_of(to).unwrap_or(-1)
        );
        self.raw_node.raft.send_timeout_now(to);
        self.forget_leader();
    }
}
