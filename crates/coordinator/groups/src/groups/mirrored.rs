//! Committed offsets that a mirror replicates from its source cluster (ADR 0079).
//!
//! A *mirror* replicates topics from another cluster. So that consumers can later move to this cluster and
//! continue where they were, it also sends two commands to the group coordinator:
//!
//! - [`CommitMirroredOffsets`] stores the offsets that a group has committed in the source cluster, and flags
//!   them as `is_mirrored`. It refuses a partition that the group already consumes in this cluster, so that
//!   it never overwrites the progress of local consumers.
//! - [`CapMirroredOffsets`] lowers offsets that lie beyond the end of a mirrored partition, because the group
//!   would otherwise skip the first records that are produced here after mirroring ends.
//!
//! A mirrored offset would expire like any other if the source group stopped committing, so both commands
//! *renew* it from time to time: they write it again with a new commit timestamp.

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

fn needs_renewal(context: &DecisionContext<'_, '_>, old: &CommittedOffset) -> bool {
    let age_ms = context.wall_ms().saturating_sub(old.commit_timestamp_ms);
    old.is_mirrored
        && age_ms >= context.config.offsets_retention_ms / CommitMirroredOffsets::RENEWALS_PER_RETENTION
}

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

    /// Handles [`CapMirroredOffsets`].
    pub(super) fn cap_mirrored_offsets(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        request: &CapMirroredOffsets,
    ) -> GroupDecision {
        let mut context = self.shared.begin_decision(ctx);
        let offsets = self.groups.get(&request.group_id).map(|group| &group.offsets);
        let mut error = ErrorCode::NONE;
        for (topic, partition, old) in offsets.into_iter().flat_map(|it| it.iter()) {
            let at = TopicPartition::new(topic.clone(), partition);
            let Some(&end) = request.ends.get(&at) else { continue };
            // Do not write an offset for which an open transaction has a new value. The record would come
            // later in the log, and would therefore win even after the transaction commits. As the
            // transaction may also abort, an offset beyond the end makes the sender try again.
            if offsets.is_some_and(|it| it.is_unstable(topic, partition)) {
                if end < old.offset {
                    error = ErrorCode::UNSTABLE_OFFSET_COMMIT;
                }
                continue;
            }
            let mut value = old.clone();
            if end < old.offset {
                value = CommittedOffset { offset: end, leader_epoch: -1, ..value };
            }
            if needs_renewal(&context, old) {
                value.commit_timestamp_ms = context.wall_ms();
            }
            if value != *old {
                let group = request.group_id.clone();
                context.records.push(Record::Offset { group, topic: at.topic, partition, value });
            }
        }
        context.respond(from, GroupResponse::Done(error));
        context.finish()
    }
}

/// Adds the record of one mirrored offset, unless the stored offset is the same and needs no renewal. Refuses
/// the offset if the group consumes the topic in this cluster, or has committed here since mirroring began.
fn commit_mirrored_offset(
    context: &mut DecisionContext<'_, '_>,
    group: Option<&Group>,
    request: &CommitMirroredOffsets,
    topic: &CommitTopic,
    mirrored: &CommitPartition,
) -> ErrorCode {
    let partition = mirrored.partition;
    let old = group.and_then(|group| group.offsets.get(&topic.name, partition));
    let is_read_here = group.is_some_and(|Group { members, offsets, .. }| {
        (!members.is_empty() && members.is_subscribed_to(&topic.name))
            || offsets.is_unstable(&topic.name, partition)
    });
    if is_read_here || old.is_some_and(|old| !old.is_mirrored && old.commit_timestamp_ms >= request.since_ms)
    {
        return ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC;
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
        !needs_renewal(context, old) && value == CommittedOffset { commit_timestamp_ms: now, ..old.clone() }
    });
    if !is_current {
        let group = request.commit.group_id.clone();
        context.records.push(Record::Offset { group, topic: topic.name.clone(), partition, value });
    }
    ErrorCode::NONE
}
