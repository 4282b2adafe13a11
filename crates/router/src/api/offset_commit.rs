//! OffsetCommit (8), versions 2–10.
//!
//! Unknown topics and partitions are refused here, and the others are passed to the group coordinator. As in
//! Kafka, the topic id is stored with the offset even if the request identifies the topic by name.
//!
//! Versions: 2 to 4 have a retention time, which Ottla applies; 6 adds leader epochs (KIP-320); 7 static
//! members (KIP-345); 9 member epochs (KIP-848), and an error for a group that does not exist; 10 topic ids
//! (KIP-516).

use ottla_codec::messages::{
    offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic},
};
use ottla_coordinator_manager::groups::{
    CommitPartition, CommitTopic, OffsetCommit as Commit, OffsetCommitResult,
};

use crate::{
    coordinators::groups::commit_reply,
    prelude::*,
    repeats::merge_repeats,
    topics::topic_ref::{TopicRef, take_refused},
};

pub(crate) struct OffsetCommit {
    pub(crate) image: Arc<ImageCell>,
    pub(crate) coordinators: Arc<Coordinators>,
}

impl Handler for OffsetCommit {
    type Request = OffsetCommitRequest;
    type Response = OffsetCommitResponse;
    const VERSIONS: RangeInclusive<i16> = 2..=10;
    const IS_LINEAR: bool = true;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        if !ctx.allows(Operation::Read, Resource::group(&request.group_id)) {
            let topics = refused(&request.topics, ErrorCode::GROUP_AUTHORIZATION_FAILED);
            return Authorization::refuse(OffsetCommitResponse::default().with_topics(topics));
        }
        let image = self.image.load();
        let by_id = has_topic_ids(ctx.api_version);
        let denied = take_refused(&mut request.topics, |topic| {
            let named = TopicRef::new(by_id, TopicId(topic.topic_id), &topic.name);
            named.check(ctx, Operation::Read, &image)
        });
        Authorization::without(denied, |response: &mut OffsetCommitResponse, denied| {
            response.topics.extend(denied.into_iter().flat_map(|(topic, code)| refused(&[topic], code)));
            merge_topics(response);
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let version = ctx.api_version;
        let (topics, mut response) =
            split_known_partitions(&self.image.load(), has_topic_ids(version), &request.topics);
        if topics.is_empty() {
            merge_topics(&mut response);
            return Reply::Now(response);
        }
        let commit = Commit {
            group_id: shared(&request.group_id),
            generation_id: request.generation_id_or_member_epoch,
            member_id: shared(&request.member_id),
            group_instance_id: request.group_instance_id.as_ref().map(shared),
            retention_time_ms: Some(request.retention_time_ms).filter(|retention| *retention != -1),
            knows_member_epochs: knows_member_epochs(version),
            topics,
        };
        let pending = self.coordinators.submit_for(Some(&ctx.creator()), &request.group_id, commit);
        commit_reply(&self.coordinators, pending).map(move |outcome| {
            fill_in(&mut response, outcome);
            response
        })
    }
}

/// Returns the same error for all partitions.
pub(super) fn refused(
    topics: &[OffsetCommitRequestTopic],
    code: ErrorCode,
) -> Vec<OffsetCommitResponseTopic> {
    topics.iter().map(|topic| topic_response(topic, |_| code.0)).collect()
}

/// Returns the entry of a topic, in which `code` gives the error code for a partition index.
fn topic_response(topic: &OffsetCommitRequestTopic, code: impl Fn(i32) -> i16) -> OffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        let index = partition.partition_index;
        OffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(code(index))
    });
    OffsetCommitResponseTopic::default()
        .with_name(topic.name.clone())
        .with_topic_id(topic.topic_id)
        .with_partitions(partitions.collect())
}

fn knows_member_epochs(version: i16) -> bool {
    version >= 9
}

fn has_topic_ids(version: i16) -> bool {
    version >= 10
}

/// Returns the offsets to pass to the coordinator, and the preliminary response. Partitions whose result
/// depends on the coordinator have the placeholder code [`PENDING_CODE`].
pub(super) fn split_known_partitions(
    image: &Image,
    by_id: bool,
    topics: &[OffsetCommitRequestTopic],
) -> (Vec<CommitTopic>, OffsetCommitResponse) {
    let mut commits = Vec::with_capacity(topics.len());
    let mut topic_responses = Vec::with_capacity(topics.len());
    for topic in topics {
        let image_topic = TopicRef::new(by_id, TopicId(topic.topic_id), &topic.name).find(image);
        // As in Kafka, a known topic without partitions is not in the response.
        if image_topic.is_ok() && topic.partitions.is_empty() {
            continue;
        }
        let code = |partition: i32| match &image_topic {
            Err(error) => error.0,
            Ok(image_topic) if image_topic.partition(partition).is_none() => {
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0
            }
            Ok(_) => PENDING_CODE,
        };
        topic_responses.push(topic_response(topic, code));
        let to_commit =
            topic.partitions.iter().filter(|partition| code(partition.partition_index) == PENDING_CODE);
        let to_commit: Vec<CommitPartition> = to_commit.map(commit).collect();
        if let Ok(image_topic) = &image_topic
            && !to_commit.is_empty()
        {
            commits.push(CommitTopic {
                name: image_topic.name.clone(),
                topic_id: image_topic.id,
                partitions: to_commit,
            });
        }
    }
    (commits, OffsetCommitResponse::default().with_topics(topic_responses))
}

/// Placeholder for the coordinator's code. Kafka has no such code.
const PENDING_CODE: i16 = i16::MAX;

fn commit(partition: &OffsetCommitRequestPartition) -> CommitPartition {
    CommitPartition {
        partition: partition.partition_index,
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: partition.committed_metadata.as_ref().map(shared).unwrap_or_default(),
    }
}

/// Replaces the placeholders with the coordinator's codes, which have the same order.
pub(super) fn fill_in(response: &mut OffsetCommitResponse, outcome: Outcome<OffsetCommitResult>) {
    let result = outcome.unwrap_or_else(|error| OffsetCommitResult {
        error,
        topics: Vec::new(),
        first_commit_group: None,
    });
    let has_refusals = response.topics.iter().any(|topic| {
        topic.partitions.is_empty()
            || topic.partitions.iter().any(|partition| partition.error_code != PENDING_CODE)
    });
    let mut codes = result.topics.into_iter().flatten();
    let partitions = response.topics.iter_mut().flat_map(|topic| topic.partitions.iter_mut());
    for pending_partition in partitions.filter(|partition| partition.error_code == PENDING_CODE) {
        pending_partition.error_code = codes.next().unwrap_or(result.error).0;
    }
    if has_refusals {
        merge_topics(response);
    }
}

/// Merges the entries of each topic. Kafka does so only if it has refused part of the request without
/// involving the coordinator.
pub(super) fn merge_topics(response: &mut OffsetCommitResponse) {
    response.topics = merge_repeats(
        std::mem::take(&mut response.topics),
        |topic| (topic.topic_id, topic.name.clone()),
        |first, repeat| first.partitions.extend(repeat.partitions),
    );
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::TopicName;

    use super::*;
    use crate::{testing::recorded, text::wire};

    /// Responses of Kafka 4.4 to a member of an unknown group.
    const UNKNOWN_GROUP: [(i16, ErrorCode, &str); 2] = [
        (8, ErrorCode::ILLEGAL_GENERATION, "0000000002027402000000000016000000"),
        (9, ErrorCode::GROUP_ID_NOT_FOUND, "0000000002027402000000000045000000"),
    ];

    #[test]
    fn refuses_unknown_groups_as_kafka_does() {
        for (version, error, body) in UNKNOWN_GROUP {
            let open = OffsetCommitResponsePartition::default().with_error_code(PENDING_CODE);
            let topic = OffsetCommitResponseTopic::default();
            let topic = topic.with_name(TopicName(wire("t"))).with_partitions(vec![open]);
            let mut ours = OffsetCommitResponse::default().with_topics(vec![topic]);
            let answer = OffsetCommitResult { error, topics: Vec::new(), first_commit_group: None };
            fill_in(&mut ours, Ok(answer));
            recorded::check(8, version, &ours, body);
        }
    }

    #[test]
    fn refuses_unknown_topics_without_the_coordinator() {
        let partition = OffsetCommitRequestPartition::default();
        let topic = OffsetCommitRequestTopic::default()
            .with_name(TopicName(wire("t")))
            .with_partitions(vec![partition]);
        for (version, error) in
            [(9, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION), (10, ErrorCode::UNKNOWN_TOPIC_ID)]
        {
            let (commits, answer) =
                split_known_partitions(&Image::new(), has_topic_ids(version), std::slice::from_ref(&topic));
            assert!(commits.is_empty());
            assert_eq!(answer.topics[0].partitions[0].error_code, error.0);
        }
    }
}
