//! Requests of the classic protocol. They go to classic groups, and to classic members of consumer groups.

use std::sync::Arc;

use ottla_state_machine::{Ctx, Decision, RequestToken};
use ottla_types::{ApiError, ErrorCode};

use super::{GroupDecision, Groups};
use crate::{
    ClassicCommand, DescribedGroup, GroupResponse, GroupSnapshot, GroupType, Heartbeat, JoinGroup,
    JoinResult, LeaveGroup, LeaveResult, LeftMember, Record, SyncGroup, SyncResult,
    group::{Group, GroupMembership},
    turn::DecisionContext,
};

impl Groups {
    pub(crate) fn decide_classic(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        command: ClassicCommand,
    ) -> GroupDecision {
        match command {
            ClassicCommand::Join(join) => self.join(ctx, from, join),
            ClassicCommand::Sync(sync) => self.sync(ctx, from, sync),
            ClassicCommand::Heartbeat(heartbeat) => self.heartbeat(ctx, from, &heartbeat),
            ClassicCommand::Leave(leave) => self.leave(ctx, from, leave),
            ClassicCommand::Describe(group) => {
                Decision::answer(from, GroupResponse::Describe(self.describe(&group.0)))
            }
        }
    }

    /// Handles a JoinGroup. A new member creates the group if it does not exist.
    fn join(&mut self, ctx: &mut Ctx<'_>, from: RequestToken, join: JoinGroup) -> GroupDecision {
        let id = join.group_id.clone();
        let member_id = join.member_id.clone();
        let refuse =
            |error| Decision::answer(from, GroupResponse::Join(JoinResult::refusal(&member_id, error)));
        // As in Kafka, an error from a group of another type does not echo the member id.
        let refuse_without_id =
            |error| Decision::answer(from, GroupResponse::Join(JoinResult::refusal(&Arc::default(), error)));
        let members = self.groups.get(&id).map(|group| &group.members);
        match members {
            _ if id.is_empty() => return refuse(ErrorCode::INVALID_GROUP_ID),
            _ if !self.shared.config.allows_session(join.session_timeout_ms) => {
                return refuse(ErrorCode::INVALID_SESSION_TIMEOUT);
            }
            Some(GroupMembership::Classic(_)) => {}
            // A consumer group with members may admit classic members. An empty consumer or Streams group is
            // treated like a missing one, and becomes a classic group.
            Some(GroupMembership::Consumer(group)) if !group.is_empty() => {}
            Some(other) if other.group_type() == GroupType::Share || !other.is_empty() => {
                return refuse_without_id(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
            }
            _ if !member_id.is_empty() => return refuse(ErrorCode::UNKNOWN_MEMBER_ID),
            _ => {}
        }
        let is_new = members.is_none();
        self.group_or_new(&id);
        match self.change_group(ctx, &id, |group, context| group.join(context, from, join, is_new)) {
            (decision, Ok(())) => decision,
            (_, Err(error)) => refuse_without_id(error.code),
        }
    }

    fn sync(&mut self, ctx: &mut Ctx<'_>, from: RequestToken, sync: SyncGroup) -> GroupDecision {
        let id = sync.group_id.clone();
        match self.check_group_exists(&id) {
            Ok(()) => self.change_existing_group(ctx, &id, |group, context| match &mut group.members {
                GroupMembership::Classic(group) => group.sync(context, from, sync),
                GroupMembership::Consumer(group) => {
                    let result = group.classic_sync(context, sync).unwrap_or_else(SyncResult::refusal);
                    context.respond(from, GroupResponse::Sync(result));
                }
                _ => context.refuse_sync(from, ErrorCode::UNKNOWN_MEMBER_ID),
            }),
            Err(error) => Decision::answer(from, GroupResponse::Sync(SyncResult::refusal(error))),
        }
    }

    fn heartbeat(&mut self, ctx: &mut Ctx<'_>, from: RequestToken, heartbeat: &Heartbeat) -> GroupDecision {
        match self.check_group_exists(&heartbeat.group_id) {
            Ok(()) => self.change_existing_group(ctx, &heartbeat.group_id, |group, context| {
                let error = match &mut group.members {
                    GroupMembership::Classic(group) => group.heartbeat(context, heartbeat),
                    GroupMembership::Consumer(group) => group.classic_heartbeat(context, heartbeat),
                    _ => ErrorCode::UNKNOWN_MEMBER_ID,
                };
                context.respond(from, GroupResponse::Heartbeat(error));
            }),
            Err(error) => Decision::answer(from, GroupResponse::Heartbeat(error)),
        }
    }

    fn leave(&mut self, ctx: &mut Ctx<'_>, from: RequestToken, leave: LeaveGroup) -> GroupDecision {
        let left = |members| GroupResponse::Leave(LeaveResult { error: ErrorCode::NONE, members });
        let refused = |error| GroupResponse::Leave(LeaveResult { error, members: Vec::new() });
        let unknown = |leave: LeaveGroup| leave.members.into_iter().map(LeftMember::unknown).collect();
        let id = leave.group_id.clone();
        match self.check_group_exists(&id) {
            Ok(()) => self.change_existing_group(ctx, &id, |group, context| {
                let members = match &mut group.members {
                    GroupMembership::Classic(group) => group.leave(context, leave.members),
                    // Members cannot leave while the removal of inconsistent members is pending.
                    GroupMembership::Consumer(modern) => match modern.check_no_expulsion(context) {
                        Ok(()) => group.leave_consumer_group(context, leave.members),
                        Err(error) => return context.respond(from, refused(error.code)),
                    },
                    _ => unknown(leave),
                };
                context.respond(from, left(members));
            }),
            Err(ErrorCode::UNKNOWN_MEMBER_ID) => Decision::answer(from, left(unknown(leave))),
            Err(error) => Decision::answer(from, refused(error)),
        }
    }

    fn describe(&self, id: &Arc<str>) -> Result<DescribedGroup, ApiError> {
        match self.members_of(id)? {
            GroupMembership::Classic(group) => Ok(group.describe()),
            _ => Err(GroupType::Classic.mismatch(id)),
        }
    }

    /// Checks that the group of a member's request exists. The errors are `INVALID_GROUP_ID` for an empty id
    /// and `UNKNOWN_MEMBER_ID` for an unknown group.
    fn check_group_exists(&self, id: &Arc<str>) -> Result<(), ErrorCode> {
        if id.is_empty() {
            Err(ErrorCode::INVALID_GROUP_ID)
        } else if self.groups.contains_key(id) {
            Ok(())
        } else {
            Err(ErrorCode::UNKNOWN_MEMBER_ID)
        }
    }
}

impl Group {
    /// Handles a JoinGroup. A group of another type without members becomes a classic group.
    fn join(
        &mut self,
        context: &mut DecisionContext<'_>,
        from: RequestToken,
        join: JoinGroup,
        mut is_new: bool,
    ) -> Result<(), ApiError> {
        if self.members.group_type() != GroupType::Classic {
            if !self.members.is_empty() {
                return self.join_consumer_group(context, from, join);
            }
            self.change_type(context, GroupMembership::new(GroupType::Classic, &self.id));
            is_new = true;
        }
        let before = context.records.len();
        if let GroupMembership::Classic(group) = &mut self.members {
            group.join(context, from, join);
        }
        if is_new && context.records.len() == before {
            // Kafka writes the record of a new group on the first JoinGroup, even if the member is refused.
            // The next expiry check deletes the group if it is still empty.
            let value = GroupSnapshot { state_since_ms: Some(context.wall_ms()), ..GroupSnapshot::default() };
            context.records.push(Record::Group { group: self.id.clone(), value });
        }
        Ok(())
    }
}
