//! Committed offsets that a mirror replicates from its source cluster (ADR 0079).
//!
//! A mirrored offset would expire like any other if the source group stopped committing, so it is *renewed*:
//! written again with a new commit timestamp.

use ottla_state_machine::{Ctx, Decision, RequestToken};
use ottla_types::{ErrorCode, TopicPartition};

use super::{GroupDecision, Groups};
use crate::{
    CapMirroredOffsets, CommitMirroredOffsets, CommitPartition, CommitTopic, CommittedOffset, GroupResponse,
    OffsetCommitResult, Record,
    group::{Group, GroupMembership},
    offsets,
    turn::DecisionContext,
};

impl CommitMirroredOffsets {
    /// How many times per retention period an unchanged offset is rewritten, so that it does not expire.
    pub const RENEWALS_PER_RETENTION: i64 = 8;
}

fn needs_renewal(turn: &DecisionContext<'_, '_>, old: &CommittedOffset) -> bool {
    let age_ms = turn.wall_ms().saturating_sub(old.commit_timestamp_ms);
    old.is_mirrored
        && age_ms >= turn.config.offsets_retention_ms / CommitMirroredOffsets::RENEWALS_PER_RETENTION
}

impl Groups {
    /// Handles [`CommitMirroredOffsets`].
    pub(super) fn copy_offsets(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        copy: &CommitMirroredOffsets,
    ) -> GroupDecision {
        let answer = |error, topics| {
            GroupResponse::OffsetCommit(OffsetCommitResult { error, topics, first_commit_group: None })
        };
        let group = self.groups.get(&copy.commit.group_id);
        if group.is_some_and(|group| matches!(group.members, GroupMembership::Share(_))) {
            return Decision::answer(from, answer(ErrorCode::INCONSISTENT_GROUP_PROTOCOL, Vec::new()));
        }
        if let Err(error) = offsets::check_size(&copy.commit) {
            return Decision::answer(from, answer(error, Vec::new()));
        }
        let mut turn = self.shared.turn(ctx);
        let mut errors = Vec::new();
        for topic in &copy.commit.topics {
            let results = topic.partitions.iter().map(|one| copy_one(&mut turn, group, copy, topic, one));
            errors.push(results.collect());
        }
        if !turn.records.is_empty() {
            turn.check_expiry_within(&copy.commit.group_id, turn.config.offsets_retention_ms);
        }
        turn.answer(from, answer(ErrorCode::NONE, errors));
        turn.finish()
    }

    /// Handles [`CapMirroredOffsets`].
    pub(super) fn lower_offsets(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        lower: &CapMirroredOffsets,
    ) -> GroupDecision {
        let mut turn = self.shared.turn(ctx);
        let offsets = self.groups.get(&lower.group_id).map(|group| &group.offsets);
        for (topic, partition, old) in offsets.into_iter().flat_map(|it| it.iter()) {
            let at = TopicPartition::new(topic.clone(), partition);
            let Some(&end) = lower.ends.get(&at) else { continue };
            let mut value = old.clone();
            if end < old.offset {
                value = CommittedOffset { offset: end, leader_epoch: -1, ..value };
            }
            // Do not renew an offset that an open transaction is about to replace, because the renewal would
            // come later in the log and override the transaction's offset.
            if needs_renewal(&turn, old) && offsets.is_some_and(|it| !it.is_unstable(topic, partition)) {
                value.commit_timestamp_ms = turn.wall_ms();
            }
            if value != *old {
                let group = lower.group_id.clone();
                turn.records.push(Record::Offset { group, topic: at.topic, partition, value });
            }
        }
        turn.answer(from, GroupResponse::Done(ErrorCode::NONE));
        turn.finish()
    }
}

/// Adds the record of one mirrored offset, unless the stored offset is the same and needs no renewal. Refuses
/// the offset if the group consumes the topic in this cluster, or has committed here since mirroring began.
fn copy_one(
    turn: &mut DecisionContext<'_, '_>,
    group: Option<&Group>,
    copy: &CommitMirroredOffsets,
    topic: &CommitTopic,
    wanted: &CommitPartition,
) -> ErrorCode {
    let partition = wanted.partition;
    let old = group.and_then(|group| group.offsets.get(&topic.name, partition));
    let is_read_here = group.is_some_and(|Group { members, offsets, .. }| {
        (!members.is_empty() && members.is_subscribed_to(&topic.name))
            || offsets.is_unstable(&topic.name, partition)
    });
    if is_read_here || old.is_some_and(|old| !old.is_mirrored && old.commit_timestamp_ms >= copy.since_ms) {
        return ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC;
    }
    if wanted.metadata.encode_utf16().count() > turn.config.offset_metadata_max_bytes {
        return ErrorCode::OFFSET_METADATA_TOO_LARGE;
    }
    let now = turn.wall_ms();
    let value = CommittedOffset {
        offset: wanted.offset,
        leader_epoch: wanted.leader_epoch,
        metadata: wanted.metadata.clone(),
        commit_timestamp_ms: now,
        expire_timestamp_ms: None,
        topic_id: topic.topic_id,
        is_mirrored: true,
    };
    let is_current = old.is_some_and(|old| {
        !needs_renewal(turn, old) && value == CommittedOffset { commit_timestamp_ms: now, ..old.clone() }
    });
    if !is_current {
        let group = copy.commit.group_id.clone();
        turn.records.push(Record::Offset { group, topic: topic.name.clone(), partition, value });
    }
    ErrorCode::NONE
}
