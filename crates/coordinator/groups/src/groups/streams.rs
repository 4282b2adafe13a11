//! Dispatches commands to Streams groups.

use ottla_state_machine::{Ctx, Decision, Token};
use ottla_types::ApiError;

use super::{Decided, Groups};
use crate::{
    Answer, GroupType,
    group::Members,
    streams::{StreamsCommand, StreamsGroup},
};

impl Groups {
    pub(crate) fn decide_streams(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: Token,
        command: StreamsCommand,
    ) -> Decided {
        match command {
            StreamsCommand::Heartbeat(heartbeat) => {
                if let Err(error) = heartbeat.check() {
                    return Decision::answer(from, Answer::StreamsHeartbeat(Err(error)));
                }
                let id = &heartbeat.member.group_id;
                let is_new = !self.groups.contains_key(&heartbeat.member.group_id);
                let (mut decision, answer) = self.change(ctx, id, |group, turn| {
                    group.open_modern(turn, GroupType::Streams, &heartbeat.member, is_new)?;
                    match &mut group.members {
                        Members::Streams(group) => group.on_heartbeat(turn, &heartbeat, is_new),
                        _ => Err(GroupType::Streams.mismatch(id)),
                    }
                });
                decision.answers.push((from, Answer::StreamsHeartbeat(answer)));
                decision
            }
            StreamsCommand::Describe(group) => {
                let described = self.streams_group(&group.0).map(|group| group.describe_application());
                Decision::answer(from, Answer::StreamsDescribe(described))
            }
            StreamsCommand::UpdateDescription(update) => {
                let group = update.check().and(self.streams_group(&update.group_id));
                let stored = group.and_then(|group| group.store_description(update));
                Decision::answer(from, Answer::DescriptionUpdate(stored))
            }
            StreamsCommand::Assigned(assigned) => {
                self.on_group(ctx, &assigned.group_id.clone(), |group, turn| {
                    if let Members::Streams(group) = &mut group.members {
                        group.assigned(turn, assigned);
                    }
                })
            }
        }
    }

    fn streams_group(&mut self, id: &str) -> Result<&mut StreamsGroup, ApiError> {
        self.members_of(id)?;
        match self.groups.get_mut(id).map(|group| &mut group.members) {
            Some(Members::Streams(group)) => Ok(group),
            _ => Err(GroupType::Streams.mismatch(id)),
        }
    }
}
