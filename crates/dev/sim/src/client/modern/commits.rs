//! Offset commits that carry the member's epoch.

use std::sync::Arc;

use ottla_groups::{CommitPartition, CommitTopic, GroupResponse, OffsetCommit};
use ottla_state_machine::CoreRequest as _;
use ottla_types::ErrorCode;

use super::ModernMember;
use crate::{
    env::{Env, Observation},
    member_state::{Assignable, Source},
};

/// True if `answer` is an OffsetCommit response without any error.
pub(super) fn is_accepted(answer: &GroupResponse) -> bool {
    let GroupResponse::OffsetCommit(answer) = answer else { return false };
    answer.topics.iter().flatten().chain([&answer.error]).all(|error| *error == ErrorCode::NONE)
}

impl ModernMember {
    /// Commits offsets for the partitions and active tasks in use. The member does not wait for the response.
    pub(super) fn commit(&mut self, env: &mut Env<'_>) {
        let image = &self.cluster.image;
        let offset = env.now.0;
        let entry = |item: Assignable| {
            let topic = match &item.source {
                Source::Topic(id) => image.topic_by_id(*id)?,
                Source::Subtopology(name) => image.topic(name)?,
            };
            let partition = item.partition;
            let metadata = Arc::from("");
            let partitions = vec![CommitPartition { partition, offset, leader_epoch: -1, metadata }];
            Some(CommitTopic { name: topic.name.clone(), topic_id: topic.id, partitions })
        };
        let active = self.holding.used().into_iter().filter(|item| !item.is_standby);
        let topics: Vec<CommitTopic> = active.filter_map(entry).collect();
        if topics.is_empty() {
            return;
        }
        let commit = OffsetCommit {
            group_id: self.settings.group.into(),
            generation_id: self.holding.epoch,
            member_id: self.member_id.clone(),
            group_instance_id: None,
            retention_time_ms: None,
            knows_member_epochs: true,
            topics,
        };
        if let Some(id) = self.send(env, commit.command()) {
            env.note(Observation::Commits { id });
        }
    }
}
