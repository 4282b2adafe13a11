//! Committed offsets that a mirror replicates from its source cluster (ADR 0079).
//!
//! A *mirror* replicates topics from another cluster. So that consumers can later move to this cluster and
//! continue where they were, it sends [`CommitMirroredOffsets`] to the group coordinator, which stores the
//! offsets and flags them as `is_mirrored`. It refuses a partition that the group already consumes in this
//! cluster, so that it never overwrites the progress of local consumers.
//!
//! A mirrored offset would expire like any other if the source group stopped committing. The mirror therefore
//! keeps sending it, and the coordinator *renews* it from time to time by writing a new commit timestamp.

use ottla_state_machine::{Ctx, Decision, RequestToken};
use ottla_types::ErrorCode;

use super::{GroupDecision, Groups};
use crate::{
    CommitMirroredOffsets, CommitPartition, CommitTopic, CommittedOffset, GroupResponse, OffsetCommitResult,
    Record,
    group::{Group, GroupMembership},
    offsets,
    turn::DecisionContext,
};

/// How many times per retention period an unchanged offset is rewritten, so that it does not expire.
const RENEWALS_PER_RETENTION: i64 = 8;

impl Groups {
    /// Handles [`CommitMirroredOffsets`].
    pub(super) fn commit_mirrored_offsets(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        request: &CommitMirroredOffsets,
    ) -> GroupDecision {
        let response = |error, topics| {
            GroupResponse::OffsetCommit(OffsetCommitResult { error, topics, first_commit_group: None })
        };
        let group = self.groups.get(&request.commit.group_id);
        if group.is_some_and(|group| matches!(group.members, GroupMembership::Share(_))) {
            return Decision::answer(from, response(ErrorCode::INCONSISTENT_GROUP_PROTOCOL, Vec::new()));
        }
        if let Err(error) = offsets::check_size(&request.commit) {
            return Decision::answer(from, response(error, Vec::new()));
        }
        let mut context = self.shared.begin_decision(ctx);
        let mut errors = Vec::new();
        for topic in &request.commit.topics {
            let results = topic
                .partitions
                .iter()
                .map(|partition| commit_mirrored_offset(&mut context, group, request, topic, partition));
            errors.push(results.collect());
        }
        if !context.records.is_empty() {
            context.check_expiry_within(&request.commit.group_id, context.config.offsets_retention_ms);
        }
        context.respond(from, response(ErrorCode::NONE, errors));
        context.finish()
    }
}

/// Adds the record of one mirrored offset, unless the stored offset is the same and needs no renewal. Refuses
/// the offset if the group consumes the topic in this cluster, or has committed here since mirroring began.
fn commit_mirrored_offset(
    context: &mut DecisionContext<'_>,
    group: Option<&Group>,
    request: &CommitMirroredOffsets,
    topic: &CommitTopic,
    mirrored: &CommitPartition,
) -> ErrorCode {
    let partition = mirrored.partition;
    let old = group.and_then(|group| group.offsets.current(&context.cluster.image, &topic.name, partition));
    let is_read_here = group.is_some_and(|Group { members, offsets, .. }| {
        (!members.is_empty() && members.is_subscribed_to(&topic.name))
            || offsets.is_unstable(&topic.name, partition)
    });
    if is_read_here || old.is_some_and(|old| !old.is_mirrored && old.commit_timestamp_ms >= request.since_ms)
    {
        return ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC;
    }
    let group = request.commit.group_id.clone();
    if mirrored.offset < 0 {
        context.records.extend(old.map(|_| Record::OffsetTombstone {
            group,
            topic: topic.name.clone(),
            partition,
        }));
        return ErrorCode::NONE;
    }
    if mirrored.metadata.encode_utf16().count() > context.config.offset_metadata_max_bytes {
        return ErrorCode::OFFSET_METADATA_TOO_LARGE;
    }
    let now = context.wall_ms();
    let value = CommittedOffset {
        offset: mirrored.offset,
        leader_epoch: mirrored.leader_epoch,
        metadata: mirrored.metadata.clone(),
        commit_timestamp_ms: now,
        expire_timestamp_ms: None,
        topic_id: topic.topic_id,
        is_mirrored: true,
    };
    // The stored offset is current if it differs only in its commit timestamp and needs no renewal.
    let is_current = old.is_some_and(|old| {
        now.saturating_sub(old.commit_timestamp_ms)
            < context.config.offsets_retention_ms / RENEWALS_PER_RETENTION
            && value == CommittedOffset { commit_timestamp_ms: now, ..old.clone() }
    });
    if !is_current {
        context.records.push(Record::Offset { group, topic: topic.name.clone(), partition, value });
    }
    ErrorCode::NONE
}
