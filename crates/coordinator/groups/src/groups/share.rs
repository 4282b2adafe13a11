//! Dispatches commands to share groups.

use std::{collections::BTreeMap, sync::Arc};

use ottla_state_machine::{Ctx, Decision, RequestToken};
use ottla_types::ApiError;

use super::{GroupDecision, Groups};
use crate::{
    GroupResponse, GroupType,
    group::{Group, GroupMembership},
    modern::{DescribedModernGroup, ModernTimer},
    share::{
        AlterShareOffsets, DeleteShareOffsets, DescribeShareGroup, HasShareMember, InitializedPartitions,
        ShareCommand, ShareGroup, ShareHeartbeat,
        jobs::{AdminRequest, PendingAdminRequest},
    },
    turn::DecisionContext,
};

impl Groups {
    pub(crate) fn decide_share(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        command: ShareCommand,
    ) -> GroupDecision {
        match command {
            ShareCommand::Heartbeat(heartbeat) => self.share_heartbeat(ctx, from, &heartbeat),
            ShareCommand::Describe(DescribeShareGroup(id)) => {
                let described = |group: &ShareGroup| DescribedModernGroup {
                    state: group.shown_state(),
                    ..group.describe()
                };
                Decision::answer(from, GroupResponse::ShareDescribe(self.share_group(&id).map(described)))
            }
            ShareCommand::HasMember(HasShareMember { group_id, member_id }) => {
                let has = self.share_group(&group_id).is_ok_and(|it| it.profiles.contains_key(&member_id));
                Decision::answer(from, GroupResponse::ShareMember(Ok(has)))
            }
            ShareCommand::Partitions(InitializedPartitions(id)) => {
                let topics =
                    self.share_group(&id).map(|it| it.type_state.state_partitions().initialized.clone());
                let mut topics = topics.unwrap_or_default();
                topics.retain(|id, _| self.shared.cluster.image.topic_by_id(*id).is_some());
                Decision::answer(from, GroupResponse::SharePartitions(topics))
            }
            ShareCommand::AlterOffsets(alter) => self.alter_share_offsets(ctx, from, alter),
            ShareCommand::DeleteOffsets(DeleteShareOffsets { group_id, topics }) => self.ask_share(
                ctx,
                &group_id,
                PendingAdminRequest { from, request: AdminRequest::DeleteOffsets(topics) },
            ),
            ShareCommand::Assigned(assigned) => {
                self.on_group(ctx, &assigned.group_id.clone(), |group, turn| {
                    group.on_share(turn, |group, turn| group.assigned(turn, assigned));
                })
            }
            ShareCommand::StateChanged(result) => {
                self.on_group(ctx, &result.group_id.clone(), |group, turn| {
                    group.on_share(turn, |group, turn| group.finish_job(turn, result));
                })
            }
        }
    }

    pub(crate) fn share_group(&self, id: &str) -> Result<&ShareGroup, ApiError> {
        match self.members_of(id)? {
            GroupMembership::Share(group) => Ok(&**group),
            _ => Err(GroupType::Share.mismatch(id)),
        }
    }

    /// Deletes the state of a share group's partitions, and then the group.
    pub(crate) fn delete_share_group(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        id: &Arc<str>,
    ) -> GroupDecision {
        self.ask_share(ctx, id, PendingAdminRequest { from, request: AdminRequest::DeleteGroup })
    }

    /// Handles AlterShareGroupOffsets. A missing group is created, unless the request has no partitions.
    fn alter_share_offsets(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        alter: AlterShareOffsets,
    ) -> GroupDecision {
        let AlterShareOffsets { group_id, mut topics } = alter;
        topics.retain(|_, topic| !topic.partitions.is_empty());
        let is_new = !self.groups.contains_key(&group_id);
        if is_new && topics.is_empty() {
            return Decision::answer(from, GroupResponse::ShareOffsetsAlter(Ok(BTreeMap::new())));
        }
        let asked = PendingAdminRequest { from, request: AdminRequest::AlterOffsets(topics) };
        if !is_new {
            return self.ask_share(ctx, &group_id, asked);
        }
        let create = |group: &mut Group, turn: &mut DecisionContext<'_, '_>| {
            group.members = GroupMembership::new(GroupType::Share, &group.id);
            group.on_share(turn, |group, turn| group.enqueue(turn, asked));
            Ok(())
        };
        self.change(ctx, &group_id, create).0
    }

    /// Queues a request that needs the share coordinators in its group.
    fn ask_share(&mut self, ctx: &mut Ctx<'_>, id: &Arc<str>, asked: PendingAdminRequest) -> GroupDecision {
        if let Err(error) = self.share_group(id) {
            return Decision::answer(asked.from, asked.request.refusal(error));
        }
        self.on_group(ctx, id, |group, turn| group.on_share(turn, |group, turn| group.enqueue(turn, asked)))
    }

    /// Handles a ShareGroupHeartbeat. Only errors are returned here, because the group itself sends or delays
    /// a successful response.
    fn share_heartbeat(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        beat: &ShareHeartbeat,
    ) -> GroupDecision {
        if let Err(error) = beat.check() {
            return Decision::answer(from, GroupResponse::ShareHeartbeat(Err(error)));
        }
        let is_new = !self.groups.contains_key(&beat.member.group_id);
        let (mut decision, result) = self.change(ctx, &beat.member.group_id, |group: &mut Group, turn| {
            group.open_modern(turn, GroupType::Share, &beat.member, is_new)?;
            match &mut group.members {
                GroupMembership::Share(group) => group.heartbeat(turn, from, beat),
                _ => Err(GroupType::Share.mismatch(&beat.member.group_id)),
            }
        });
        decision
            .responses
            .extend(result.err().map(|error| (from, GroupResponse::ShareHeartbeat(Err(error)))));
        decision
    }
}

impl Group {
    /// Runs `rule` on a share group. Then starts the next job for the share coordinators, and completes the
    /// delayed joins that no longer need to wait. Deletes the group if a DeleteGroups request has no state
    /// left to delete.
    fn on_share(
        &mut self,
        turn: &mut DecisionContext<'_, '_>,
        rule: impl FnOnce(&mut ShareGroup, &mut DecisionContext<'_, '_>),
    ) {
        let GroupMembership::Share(group) = &mut self.members else { return };
        rule(group, turn);
        match group.advance(turn) {
            Some(deleter) => {
                let error = self.delete(turn);
                turn.answer(deleter, GroupResponse::Done(error));
            }
            None => group.answer_joins(turn, false),
        }
    }

    pub(crate) fn on_share_timer(&mut self, turn: &mut DecisionContext<'_, '_>, timer: &ModernTimer) {
        self.on_share(turn, |group, turn| {
            if *timer == ModernTimer::DelayedJoins {
                group.answer_joins(turn, true);
            } else if let Some((ids, reason)) = group.overdue(turn, timer) {
                group.remove(turn, &ids, reason);
            }
        });
    }
}
