//! Dispatches commands to Streams groups.

use ottla_state_machine::{Ctx, Decision, RequestToken};
use ottla_types::ApiError;

use super::{GroupDecision, Groups};
use crate::{
    GroupResponse, GroupType,
    group::GroupMembership,
    streams::{StreamsCommand, StreamsGroup},
};

impl Groups {
    /// Handles a command for a Streams group, and returns the records to write and the responses to send.
    ///
    /// `ctx` supplies only time and randomness. The `context` that the closures receive wraps it, adds the
    /// coordinator's config and timers, and collects the records and responses.
    pub(crate) fn decide_streams(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        command: StreamsCommand,
    ) -> GroupDecision {
        match command {
            StreamsCommand::Heartbeat(heartbeat) => {
                if let Err(error) = heartbeat.check() {
                    return Decision::answer(from, GroupResponse::StreamsHeartbeat(Err(error)));
                }
                let id = &heartbeat.member.group_id;
                let is_new = !self.groups.contains_key(&heartbeat.member.group_id);
                let (mut decision, result) = self.change_group(ctx, id, |group, context| {
                    group.prepare_for_heartbeat(context, GroupType::Streams, &heartbeat.member, is_new)?;
                    match &mut group.members {
                        GroupMembership::Streams(group) => group.on_heartbeat(context, &heartbeat, is_new),
                        _ => Err(GroupType::Streams.mismatch(id)),
                    }
                });
                decision.responses.push((from, GroupResponse::StreamsHeartbeat(result)));
                decision
            }
            StreamsCommand::Describe(group) => {
                let described = self.streams_group(&group.0).map(|group| group.describe_application());
                Decision::answer(from, GroupResponse::StreamsDescribe(described))
            }
            StreamsCommand::UpdateDescription(update) => {
                let group = update.check().and(self.streams_group(&update.group_id));
                let stored = group.and_then(|group| group.store_description(update));
                Decision::answer(from, GroupResponse::DescriptionUpdate(stored))
            }
            // A target assignment has been computed. This is not a client request, so it has no response.
            StreamsCommand::Assigned(assigned) => {
                self.change_existing_group(ctx, &assigned.group_id.clone(), |group, context| {
                    if let GroupMembership::Streams(group) = &mut group.members {
                        group.apply_computed_assignment(context, assigned);
                    }
                })
            }
        }
    }

    fn streams_group(&mut self, id: &str) -> Result<&mut StreamsGroup, ApiError> {
        // Called only for its error, so that a missing group is not reported as one of another type.
        self.members_of(id)?;
        match self.members_mut(id) {
            Some(GroupMembership::Streams(group)) => Ok(group),
            _ => Err(GroupType::Streams.mismatch(id)),
        }
    }
}
