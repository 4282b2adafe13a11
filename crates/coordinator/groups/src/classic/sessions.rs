//! Heartbeats, sessions, leaving members, and who may commit offsets.

use std::sync::Arc;

use ottla_types::ErrorCode;

use super::ClassicGroup;
use crate::{
    ClassicGroupState, ClassicTimer, Heartbeat, LeavingMember, LeftMember, OffsetCommit,
    turn::DecisionContext,
};

impl ClassicGroup {
    /// Handles a heartbeat. The returned code tells the member whether it must rejoin.
    pub(crate) fn heartbeat(
        &mut self,
        context: &mut DecisionContext<'_>,
        heartbeat: &Heartbeat,
    ) -> ErrorCode {
        if let Err(error) = self.validate_member(&heartbeat.member_id, heartbeat.group_instance_id.as_ref()) {
            return error;
        }
        if heartbeat.generation_id != self.generation {
            return ErrorCode::ILLEGAL_GENERATION;
        }
        self.restart_session(context, &heartbeat.member_id);
        match self.state {
            ClassicGroupState::PreparingRebalance => ErrorCode::REBALANCE_IN_PROGRESS,
            // Members already send heartbeats while they wait for their assignments.
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => ErrorCode::NONE,
            ClassicGroupState::Empty => ErrorCode::UNKNOWN_MEMBER_ID,
        }
    }

    pub(super) fn restart_session(&self, context: &mut DecisionContext<'_>, member_id: &Arc<str>) {
        let session_ms = i64::from(self.members[member_id].session_timeout_ms);
        context.set_timer(self.timer(ClassicTimer::Session(member_id.clone())), session_ms);
    }

    /// Removes a member whose session timed out, or a handed-out id that was not used.
    pub(crate) fn on_session_timeout(&mut self, context: &mut DecisionContext<'_>, member_id: &Arc<str>) {
        if self.pending_member_ids.remove(member_id) {
            return self.complete_join_if_all_joined(context);
        }
        if self.members.get(member_id).is_some_and(|member| !member.may_skip_heartbeats()) {
            context.log(format!(
                "Member {member_id} in group {} has failed, removing it from the group",
                self.id
            ));
            self.remove_member(context, member_id);
            self.rebalance_after_leave(context);
        }
    }

    /// Removes members that leave, or static members that an operator names by instance id.
    pub(crate) fn leave(
        &mut self,
        context: &mut DecisionContext<'_>,
        members: Vec<LeavingMember>,
    ) -> Vec<LeftMember> {
        let leave = |leaving: LeavingMember| LeftMember {
            error: self.leave_one(context, &leaving),
            ..LeftMember::unknown(leaving)
        };
        let left: Vec<LeftMember> = members.into_iter().map(leave).collect();
        if left.iter().any(|member| member.error == ErrorCode::NONE) {
            self.rebalance_after_leave(context);
        }
        left
    }

    /// Removes one member or pending member id, without starting a rebalance.
    fn leave_one(&mut self, context: &mut DecisionContext<'_>, leaving: &LeavingMember) -> ErrorCode {
        let member_id = if leaving.member_id.is_empty() {
            let known =
                leaving.group_instance_id.as_ref().and_then(|instance| self.static_members.get(instance));
            let Some(member_id) = known else { return ErrorCode::UNKNOWN_MEMBER_ID };
            member_id.clone()
        } else {
            leaving.member_id.clone()
        };
        if !self.pending_member_ids.contains(&member_id)
            && let Err(error) = self.validate_member(&member_id, leaving.group_instance_id.as_ref())
        {
            return error;
        }
        self.remove_member(context, &member_id);
        ErrorCode::NONE
    }

    fn rebalance_after_leave(&mut self, context: &mut DecisionContext<'_>) {
        if self.state != ClassicGroupState::Empty {
            self.rebalance(context, "a member left");
        }
    }

    /// Checks that the client may commit offsets: it must be a member of the current generation, or the group
    /// must be empty. A transactional commit may omit the member id (KIP-447).
    pub(crate) fn validate_commit(
        &self,
        commit: &OffsetCommit,
        in_transaction: bool,
    ) -> Result<(), ErrorCode> {
        if commit.generation_id < 0 && self.state == ClassicGroupState::Empty {
            return Ok(());
        }
        if commit.generation_id < 0 && commit.member_id.is_empty() && commit.group_instance_id.is_none() {
            return if in_transaction { Ok(()) } else { Err(ErrorCode::UNKNOWN_MEMBER_ID) };
        }
        self.validate_member(&commit.member_id, commit.group_instance_id.as_ref())?;
        if commit.generation_id != self.generation {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        // The member has joined the new generation but does not know its assignment. It may no longer own the
        // partitions that it commits.
        if self.state == ClassicGroupState::CompletingRebalance && !in_transaction {
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        Ok(())
    }

    /// Restarts the session of a member that commits, as a heartbeat does.
    pub(crate) fn restart_session_after_commit(
        &self,
        context: &mut DecisionContext<'_>,
        member_id: &Arc<str>,
    ) {
        if matches!(self.state, ClassicGroupState::Stable | ClassicGroupState::PreparingRebalance)
            && self.members.contains_key(member_id)
        {
            self.restart_session(context, member_id);
        }
    }
}
