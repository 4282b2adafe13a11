//! Dispatches commands to share groups (KIP-932).
//!
//! The delivery state of a share group's partitions is not stored with the group, but by the share
//! coordinators. The group initializes, resets or deletes that state with a *job*: a set of requests that the
//! broker sends in the background, and whose result returns as `ShareCommand::StateChanged`. A group runs one
//! job at a time, so two kinds of requests get their response later:
//!
//! - AlterShareGroupOffsets, DeleteShareGroupOffsets and DeleteGroups are queued in the group until their job
//!   has run.
//! - The heartbeat of a joining member is delayed briefly while its partitions are being initialized.
//!
//! Any event that may unblock these requests goes through `Group::on_share`, which starts the next job and
//! sends the responses that are due.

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
                let has =
                    self.share_group(&group_id).is_ok_and(|it| it.member_metadata.contains_key(&member_id));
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
            ShareCommand::DeleteOffsets(DeleteShareOffsets { group_id, topics }) => self
                .enqueue_admin_request(
                    ctx,
                    &group_id,
                    PendingAdminRequest { from, request: AdminRequest::DeleteOffsets(topics) },
                ),
            ShareCommand::Assigned(assigned) => {
                self.change_existing_group(ctx, &assigned.group_id.clone(), |group, context| {
                    group.on_share(context, |group, context| {
                        group.apply_computed_assignment(context, assigned)
                    });
                })
            }
            ShareCommand::StateChanged(result) => {
                self.change_existing_group(ctx, &result.group_id.clone(), |group, context| {
                    group.on_share(context, |group, context| group.finish_job(context, result));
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
        self.enqueue_admin_request(ctx, id, PendingAdminRequest { from, request: AdminRequest::DeleteGroup })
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
        let pending = PendingAdminRequest { from, request: AdminRequest::AlterOffsets(topics) };
        if !is_new {
            return self.enqueue_admin_request(ctx, &group_id, pending);
        }
        let create = |group: &mut Group, context: &mut DecisionContext<'_>| {
            group.members = GroupMembership::new(GroupType::Share, &group.id);
            group.on_share(context, |group, context| group.enqueue(context, pending));
            Ok(())
        };
        // Only the decision is needed, because `create` cannot fail.
        self.change_group(ctx, &group_id, create).0
    }

    /// Queues an admin request in its share group, where it waits until earlier jobs have finished.
    fn enqueue_admin_request(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: &Arc<str>,
        pending: PendingAdminRequest,
    ) -> GroupDecision {
        if let Err(error) = self.share_group(id) {
            return Decision::answer(pending.from, pending.request.refusal(error));
        }
        self.change_existing_group(ctx, id, |group, context| {
            group.on_share(context, |group, context| group.enqueue(context, pending))
        })
    }

    /// Handles a ShareGroupHeartbeat. Only errors are returned here, because the group itself sends or delays
    /// a successful response.
    fn share_heartbeat(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        heartbeat: &ShareHeartbeat,
    ) -> GroupDecision {
        if let Err(error) = heartbeat.check() {
            return Decision::answer(from, GroupResponse::ShareHeartbeat(Err(error)));
        }
        let is_new = !self.groups.contains_key(&heartbeat.member.group_id);
        let (mut decision, result) =
            self.change_group(ctx, &heartbeat.member.group_id, |group: &mut Group, context| {
                group.prepare_for_heartbeat(context, GroupType::Share, &heartbeat.member, is_new)?;
                match &mut group.members {
                    GroupMembership::Share(group) => group.heartbeat(context, from, heartbeat),
                    _ => Err(GroupType::Share.mismatch(&heartbeat.member.group_id)),
                }
            });
        decision
            .responses
            .extend(result.err().map(|error| (from, GroupResponse::ShareHeartbeat(Err(error)))));
        decision
    }
}

impl Group {
    /// Runs `handle_event` on a share group. Then starts the next job for the share coordinators, and
    /// completes the delayed joins that no longer need to wait. Deletes the group if a DeleteGroups request
    /// has no state left to delete.
    fn on_share(
        &mut self,
        context: &mut DecisionContext<'_>,
        handle_event: impl FnOnce(&mut ShareGroup, &mut DecisionContext<'_>),
    ) {
        let GroupMembership::Share(group) = &mut self.members else { return };
        handle_event(group, context);
        match group.advance(context) {
            Some(delete_request) => {
                let error = self.delete(context);
                context.respond(delete_request, GroupResponse::Done(error));
            }
            // `false`: the delay has not expired, so joins whose partitions are not ready keep waiting.
            None => group.answer_joins(context, false),
        }
    }

    pub(crate) fn on_share_timer(&mut self, context: &mut DecisionContext<'_>, timer: &ModernTimer) {
        self.on_share(context, |group, context| {
            if *timer == ModernTimer::DelayedJoins {
                // `true`: the delay has expired, so respond even if the partitions are not ready.
                group.answer_joins(context, true);
            } else if let Some((ids, reason)) = group.overdue_members(context, timer) {
                group.remove(context, &ids, reason);
            }
        });
    }
}
