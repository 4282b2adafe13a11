//! The sync phase: members wait until the leader sends all assignments.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use ottla_state_machine::RequestToken;
use ottla_types::ErrorCode;

use super::ClassicGroup;
use crate::{ClassicGroupState, ClassicTimer, GroupResponse, SyncGroup, SyncResult, turn::DecisionContext};

impl ClassicGroup {
    /// Handles a SyncGroup. The leader's request carries the assignments of all members.
    pub(crate) fn sync(&mut self, context: &mut DecisionContext<'_>, from: RequestToken, sync: SyncGroup) {
        if let Err(error) = self.validate_sync(&sync) {
            return context.refuse_sync(from, error);
        }
        match self.state {
            ClassicGroupState::Empty => context.refuse_sync(from, ErrorCode::UNKNOWN_MEMBER_ID),
            ClassicGroupState::PreparingRebalance => {
                context.refuse_sync(from, ErrorCode::REBALANCE_IN_PROGRESS)
            }
            ClassicGroupState::CompletingRebalance => {
                self.mark_synced(context, &sync.member_id);
                let member = self.members.get_mut(&sync.member_id).expect("the sync has been validated");
                if let Some(older) = member.sync.replace(from) {
                    context.refuse_sync(older, ErrorCode::REBALANCE_IN_PROGRESS);
                }
                if self.is_leader(&sync.member_id) {
                    self.stabilize(context, sync.assignments);
                }
            }
            ClassicGroupState::Stable => {
                self.mark_synced(context, &sync.member_id);
                self.answer_assignment(context, from, &sync.member_id);
                // The member measures its session from this response and keeps using its partitions for that
                // long, so the coordinator must not expire it earlier.
                self.restart_session(context, &sync.member_id);
            }
        }
    }

    fn validate_sync(&self, sync: &SyncGroup) -> Result<(), ErrorCode> {
        self.validate_member(&sync.member_id, sync.group_instance_id.as_ref())?;
        if sync.generation_id != self.generation {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        // KIP-559: a member that expects another protocol would misread the assignment.
        let differs = |requested: &Option<Arc<str>>, actual: &Option<Arc<str>>| {
            requested.is_some() && requested != actual
        };
        if differs(&sync.protocol_type, &self.protocol_type) || differs(&sync.protocol_name, &self.protocol) {
            // After a downgrade, the member may still name its first protocol, which the consumer group
            // confirmed to it. Make it rejoin, because clients treat `INCONSISTENT_GROUP_PROTOCOL` as fatal
            // (KAFKA-21858).
            return Err(match self.is_converted {
                true => ErrorCode::REBALANCE_IN_PROGRESS,
                false => ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
            });
        }
        Ok(())
    }

    /// Makes the group stable with the leader's assignments, writes the group's record, and completes all
    /// pending SyncGroup requests. Members without an assignment get an empty one.
    fn stabilize(&mut self, context: &mut DecisionContext<'_>, assignments: Vec<(Arc<str>, Bytes)>) {
        let mut assignments: HashMap<Arc<str>, Bytes> = assignments.into_iter().collect();
        for member in self.members.values_mut() {
            member.assignment = assignments.remove(&member.id).unwrap_or_default();
        }
        context.log(format!(
            "Assignment received from leader {} for group {} for generation {}; the group has {} members",
            self.leader(),
            self.id,
            self.generation,
            self.members.len()
        ));
        context.records.push(self.record());
        self.enter_state(ClassicGroupState::Stable, context.wall_ms());
        for (id, waiting) in self.take_syncs() {
            self.answer_assignment(context, waiting, &id);
            self.restart_session(context, &id);
        }
    }

    /// Takes the pending SyncGroup requests, each with its member id.
    fn take_syncs(&mut self) -> Vec<(Arc<str>, RequestToken)> {
        self.members
            .values_mut()
            .filter_map(|member| Some((member.id.clone(), member.sync.take()?)))
            .collect()
    }

    fn answer_assignment(&self, context: &mut DecisionContext<'_>, to: RequestToken, member_id: &str) {
        let response = SyncResult {
            error: ErrorCode::NONE,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            assignment: self.members[member_id].assignment.clone(),
        };
        context.respond(to, GroupResponse::Sync(response));
    }

    fn mark_synced(&mut self, context: &mut DecisionContext<'_>, member_id: &str) {
        self.pending_syncs.remove(member_id);
        if self.pending_syncs.is_empty() {
            context.timers.cancel(&self.timer(ClassicTimer::Sync));
        }
    }

    /// Cancels the sync phase: clears all assignments and fails the waiting requests.
    pub(super) fn fail_syncs(&mut self, context: &mut DecisionContext<'_>, error: ErrorCode) {
        self.members.values_mut().for_each(|member| member.assignment = Bytes::new());
        for (id, waiting) in self.take_syncs() {
            context.refuse_sync(waiting, error);
            self.restart_session(context, &id);
        }
    }

    /// Handles the timeout of the sync phase: removes the members that have not sent SyncGroup, and starts a
    /// rebalance.
    pub(crate) fn on_sync_timeout(&mut self, context: &mut DecisionContext<'_>) {
        if !matches!(self.state, ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable)
            || self.pending_syncs.is_empty()
        {
            return;
        }
        for member_id in std::mem::take(&mut self.pending_syncs) {
            self.remove_member(context, &member_id);
        }
        self.prepare_rebalance(context, "members did not sync in time");
    }

    /// Cancels a generation whose record the log refused. All members must join again.
    pub(super) fn cancel_generation(&mut self, context: &mut DecisionContext<'_>) {
        if self.state == ClassicGroupState::Stable {
            for member in self.members.values_mut() {
                member.assignment = Bytes::new();
            }
            self.prepare_rebalance(context, "the assignment could not be stored");
        }
    }
}
