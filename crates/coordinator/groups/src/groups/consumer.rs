//! Dispatches commands to consumer groups.

use ottla_state_machine::{Ctx, Decision, RequestToken};
use ottla_types::ApiError;

use super::{GroupDecision, Groups};
use crate::{
    GroupResponse, GroupType,
    consumer::{ConsumerCommand, ConsumerHeartbeat, ConsumerHeartbeatResult, DescribedConsumerGroup},
    group::{Group, GroupMembership},
    turn::DecisionContext,
};

impl Groups {
    pub(crate) fn decide_consumer(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        command: ConsumerCommand,
    ) -> GroupDecision {
        match command {
            ConsumerCommand::Heartbeat(heartbeat) => {
                if let Err(error) = heartbeat.check(&self.shared.config) {
                    return Decision::answer(from, GroupResponse::ConsumerHeartbeat(Err(error)));
                }
                let id = heartbeat.member.group_id.clone();
                let is_new = !self.groups.contains_key(&heartbeat.member.group_id);
                let (mut decision, result) = self.change_group(ctx, &id, |group, context| {
                    group.consumer_heartbeat(context, heartbeat, is_new)
                });
                decision.responses.push((from, GroupResponse::ConsumerHeartbeat(result)));
                decision
            }
            ConsumerCommand::Describe(group) => {
                Decision::answer(from, GroupResponse::ConsumerDescribe(self.describe_consumers(&group.0)))
            }
            ConsumerCommand::Assigned(assigned) => {
                self.change_existing_group(ctx, &assigned.group_id.clone(), |group, context| {
                    if let GroupMembership::Consumer(group) = &mut group.members {
                        group.apply_computed_assignment(context, assigned);
                    }
                })
            }
            ConsumerCommand::Resolved(resolved) => {
                self.change_existing_group(ctx, &resolved.group_id.clone(), |group, context| {
                    if let GroupMembership::Consumer(group) = &mut group.members {
                        group.resolved(context, resolved);
                    }
                })
            }
        }
    }

    fn describe_consumers(&self, id: &str) -> Result<DescribedConsumerGroup, ApiError> {
        let GroupMembership::Consumer(group) = self.members_of(id)? else {
            return Err(GroupType::Consumer.mismatch(id));
        };
        Ok(DescribedConsumerGroup {
            group: group.describe(),
            assignor: group.type_state.assignor(&self.shared.config),
        })
    }
}

impl Group {
    /// Handles a ConsumerGroupHeartbeat. A member that joins a classic group with members upgrades it to a
    /// consumer group. `is_new` is true if the group did not exist before this request.
    fn consumer_heartbeat(
        &mut self,
        context: &mut DecisionContext<'_>,
        heartbeat: ConsumerHeartbeat,
        is_new: bool,
    ) -> Result<ConsumerHeartbeatResult, ApiError> {
        let member = &heartbeat.member;
        if member.joins() && !is_new && !self.members.is_empty() {
            self.upgrade(context)?;
        }
        self.prepare_for_heartbeat(context, GroupType::Consumer, member, is_new)?;
        let GroupMembership::Consumer(group) = &mut self.members else {
            return Err(GroupType::Consumer.mismatch(&self.id));
        };
        if !member.leaves() {
            return group.heartbeat(context, heartbeat);
        }
        if group.leave(context, member)? {
            self.remove_consumers(context, std::slice::from_ref(&member.member_id), "it has left");
        }
        Ok(member.leave_response())
    }
}
