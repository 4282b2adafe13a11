//! Online migration (KIP-848): upgrades a classic group to a consumer group, or downgrades it, as members of
//! the two protocols join and leave.
//!
//! - A classic group is upgraded when a member joins with ConsumerGroupHeartbeat. Its classic members stay,
//!   so the consumer group also handles JoinGroup and LeaveGroup.
//! - A consumer group is downgraded when only classic members remain, either because the last member of the
//!   consumer protocol was removed, or because a static classic member replaced it.
//!   `group.consumer.migration.policy` must allow this, and the classic members must share a protocol.
//!
//! The type changes in memory before the records are appended, and the change is undone if the log refuses
//! them. That can happen to a downgrade because a classic group is stored in a single record, which may be
//! too large. The next removal of a member then skips the downgrade (`skips_downgrade`), so that it can
//! succeed.

use std::sync::Arc;

use ottla_state_machine::RequestToken;
use ottla_types::{ApiError, ErrorCode};

use super::{Group, GroupMembership};
use crate::{
    GroupResponse, GroupSnapshot, JoinGroup, LeavingMember, LeftMember,
    classic::{CONSUMER, ClassicGroup},
    consumer::{
        embedded::ClassicSubscription,
        migration::{downgraded, upgraded},
    },
    modern::ModernTimer,
    turn::DecisionContext,
};

impl Group {
    /// Turns a classic group with members into a consumer group. Does nothing for other types.
    pub(crate) fn upgrade(&mut self, context: &mut DecisionContext<'_>) -> Result<(), ApiError> {
        let GroupMembership::Classic(classic) = &self.members else { return Ok(()) };
        let group = upgraded(classic, context).map_err(|reason| {
            let message =
                format!("Cannot upgrade classic group {} to consumer group because {reason}.", self.id);
            ApiError::new(ErrorCode::GROUP_ID_NOT_FOUND, message)
        })?;
        context.log(format!("Upgrading classic group {} to a consumer group", self.id));
        self.change_type(context, GroupMembership::Consumer(Box::new(group)));
        Ok(())
    }

    /// Removes the members that are overdue after a timer has expired, which may downgrade the group.
    pub(crate) fn on_consumer_timer(&mut self, context: &mut DecisionContext<'_>, timer: &ModernTimer) {
        if let GroupMembership::Consumer(group) = &self.members
            && let Some((ids, reason)) = group.overdue_members(context, timer)
        {
            self.remove_consumers(context, &ids, reason);
        }
    }

    /// Removes members of a consumer group; `ids` are sorted. If only classic members stay, the group becomes
    /// a classic group.
    pub(crate) fn remove_consumers(
        &mut self,
        context: &mut DecisionContext<'_>,
        ids: &[Arc<str>],
        reason: &str,
    ) {
        debug_assert!(ids.is_sorted(), "the ids are sorted for the binary search");
        let GroupMembership::Consumer(group) = &mut self.members else { return };
        let remaining_member = group.member_metadata.iter().find(|(id, _)| ids.binary_search(id).is_err());
        let classic = remaining_member.and_then(|(_, metadata)| metadata.details.classic.as_ref());
        let protocol = match classic {
            // 0: no member joins in place of the leaving ones.
            Some(classic) if group.may_downgrade_without(context, ids, 0) => {
                group.shared_protocol(&classic.protocols)
            }
            _ => None,
        };
        let Some(protocol) = protocol else {
            group.type_state.skips_downgrade = false;
            return group.remove(context, ids, reason);
        };
        // The record of the downgraded group still contains the leaving members. If the coordinator fails
        // over before the rebalance completes, their sessions expire and trigger it again.
        if let Some(classic) = self.downgrade(context, &protocol) {
            classic.rebalance_without(context, ids);
        }
    }

    /// Replaces the consumer group by a stable classic group with the same members, and returns that group.
    /// The group epoch becomes its generation.
    fn downgrade(
        &mut self,
        context: &mut DecisionContext<'_>,
        protocol: &Arc<str>,
    ) -> Option<&mut ClassicGroup> {
        let GroupMembership::Consumer(group) = &mut self.members else { return None };
        // If the log refuses the downgrade, the undo restores the consumer group with this flag set, so that
        // the downgrade is not retried forever.
        group.type_state.skips_downgrade = true;
        let members = group.members();
        let session_ms = group.session_timeout_ms(context);
        let leader = members.iter().find(|member| member.metadata.details.classic.is_some());
        let image = &context.cluster.image;
        let snapshot = GroupSnapshot {
            protocol_type: CONSUMER.into(),
            generation: group.group_epoch(),
            protocol: Some(protocol.clone()),
            leader: leader.map(|member| member.id.clone()),
            state_since_ms: Some(context.wall_ms()),
            members: members.iter().map(|member| downgraded(member, protocol, session_ms, image)).collect(),
        };
        context.log(format!("Downgrading consumer group {} to a classic group", self.id));
        let classic = ClassicGroup::converted(self.id.clone(), &snapshot);
        self.change_type(context, GroupMembership::Classic(Box::new(classic)));
        if let GroupMembership::Classic(classic) = &mut self.members { Some(classic) } else { None }
    }

    /// Handles a JoinGroup for a consumer group with members.
    pub(crate) fn join_consumer_group(
        &mut self,
        context: &mut DecisionContext<'_>,
        from: RequestToken,
        join: JoinGroup,
    ) -> Result<(), ApiError> {
        let inconsistent = || ApiError::from(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        let GroupMembership::Consumer(group) = &mut self.members else { return Err(inconsistent()) };
        group.check_no_expulsion(context)?;
        let policy = &context.config.consumer;
        if !(policy.allows_upgrade || policy.allows_downgrade) || &*join.protocol_type != CONSUMER {
            return Err(inconsistent());
        } else if !join.is_encodable() {
            return Err(ErrorCode::UNKNOWN_SERVER_ERROR.into());
        }
        let protocol = group.shared_protocol(&join.protocols).ok_or_else(inconsistent)?;
        let subscription = if join.only_asks_for_id() {
            ClassicSubscription::default()
        } else {
            ClassicSubscription::read(join.protocols[0].metadata.clone(), &context.cluster.image)
                .ok_or_else(inconsistent)?
        };
        let replaced = if join.member_id.is_empty() {
            group.static_member(join.group_instance_id.as_ref())
        } else {
            None
        };
        match replaced.cloned() {
            // 1: the joining static member takes the place of `old`.
            Some(old) if group.may_downgrade_without(context, std::slice::from_ref(&old), 1) => {
                // No rebalance is needed if all members own their target, and the topics stay the same.
                let is_settled =
                    group.is_settled() && group.member_metadata[&old].details.topics == subscription.topics;
                let Some(classic) = self.downgrade(context, &protocol) else { return Ok(()) };
                classic.join(context, from, join);
                // Rebalance, because nothing else would bring the assignment up to date (KAFKA-20273).
                if !is_settled {
                    classic.rebalance_without(context, &[]);
                }
            }
            _ => {
                let response = group.classic_join(context, join, &subscription)?;
                context.respond(from, GroupResponse::Join(response));
            }
        }
        Ok(())
    }

    /// Handles a LeaveGroup for a consumer group. Admin tools use it to remove members of either protocol.
    pub(crate) fn leave_consumer_group(
        &mut self,
        context: &mut DecisionContext<'_>,
        leaving: Vec<LeavingMember>,
    ) -> Vec<LeftMember> {
        let GroupMembership::Consumer(group) = &self.members else {
            return leaving.into_iter().map(LeftMember::unknown).collect();
        };
        let mut ids = Vec::new();
        let mut left = Vec::with_capacity(leaving.len());
        for LeavingMember { member_id, group_instance_id } in leaving {
            let by_instance =
                if member_id.is_empty() { group.static_member(group_instance_id.as_ref()) } else { None };
            let id = by_instance.unwrap_or(&member_id);
            let checked = group.check_member(id, group_instance_id.as_ref());
            ids.extend(checked.is_ok().then(|| id.clone()));
            left.push(LeftMember {
                member_id,
                group_instance_id,
                error: checked.err().unwrap_or(ErrorCode::NONE),
            });
        }
        ids.sort();
        ids.dedup();
        if !ids.is_empty() {
            self.remove_consumers(context, &ids, "it has left");
        }
        left
    }
}
