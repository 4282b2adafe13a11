//! OffsetDelete (47), version 0.
//!
//! Deletes a group's committed offsets for topics that none of its members consumes (KIP-496). Partitions
//! that do not exist are refused here, and all others are passed to the group coordinator.

use ottla_codec::messages::{
    offset_delete_request::OffsetDeleteRequestTopic,
    offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic},
};
use ottla_coordinator_manager::groups::{OffsetDelete as Delete, OffsetDeleteResult, OffsetDeleteTopic};

use crate::{coordinators::groups::ask, prelude::*, repeats::merge_repeats};

pub(crate) struct OffsetDelete {
    pub(crate) image: Arc<ImageCell>,
    pub(crate) coordinators: Arc<Coordinators>,
}

impl Handler for OffsetDelete {
    type Request = OffsetDeleteRequest;
    type Response = OffsetDeleteResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        if let Err(code) = ctx.check(Operation::Delete, Resource::group(&request.group_id)) {
            return Authorization::refuse(OffsetDeleteResponse::default().with_error_code(code.0));
        }
        let topics = &mut request.topics;
        let denied = ctx.take_denied(Operation::Read, topics, |topic| Resource::topic(&topic.name));
        Authorization::without(denied, |response: &mut OffsetDeleteResponse, denied| {
            // A response with a group-level error lists no topics.
            if response.error_code != ErrorCode::NONE.0 {
                return;
            }
            response.topics.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| partition.partition_index).collect();
                topic_response(((topic.name, partitions), ErrorCode::TOPIC_AUTHORIZATION_FAILED))
            }));
        })
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let (known, unknown) = split(&self.image.load(), &request.topics);
        let topic = |(name, partitions): &(TopicName, Vec<i32>)| OffsetDeleteTopic {
            name: shared(name),
            partitions: partitions.clone(),
        };
        // As in Kafka, the coordinator checks the group even if no partition exists.
        let delete =
            Delete { group_id: shared(&request.group_id), topics: known.iter().map(topic).collect() };
        ask(&self.coordinators, &request.group_id, delete)
            .map(move |outcome| response(known, unknown, outcome))
    }
}

/// Partitions by topic, in the order of the request.
type Topics = Vec<(TopicName, Vec<i32>)>;

/// Returns the partitions that exist, and the others.
fn split(image: &Image, topics: &[OffsetDeleteRequestTopic]) -> (Topics, Topics) {
    let mut known = Topics::new();
    let mut unknown = Topics::new();
    for requested in topics {
        let topic = image.topic(&requested.name);
        let exists = |partition: &i32| topic.is_some_and(|topic| topic.partition(*partition).is_some());
        let partitions = requested.partitions.iter().map(|partition| partition.partition_index);
        let (existing, missing): (Vec<i32>, Vec<i32>) = partitions.partition(exists);
        // Kafka's response has an unknown topic even if the request names no partition of it.
        if !missing.is_empty() || topic.is_none() {
            unknown.push((requested.name.clone(), missing));
        }
        if !existing.is_empty() {
            known.push((requested.name.clone(), existing));
        }
    }
    (known, unknown)
}

/// Returns the error of the group, or the errors of all partitions. Partitions that do not exist come first.
fn response(known: Topics, unknown: Topics, outcome: Outcome<OffsetDeleteResult>) -> OffsetDeleteResponse {
    let result = outcome.unwrap_or_else(|error| OffsetDeleteResult { error, topics: Vec::new() });
    if result.error != ErrorCode::NONE {
        return OffsetDeleteResponse::default().with_error_code(result.error.0);
    }
    // Kafka merges topics that the request names twice only if a part of the request is unknown.
    let should_merge = !unknown.is_empty();
    let unknown = unknown.into_iter().map(|topic| (topic, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    let mut topics: Vec<_> =
        unknown.chain(known.into_iter().zip(result.topics)).map(topic_response).collect();
    if should_merge {
        topics =
            merge_repeats(topics, |it| it.name.clone(), |first, it| first.partitions.extend(it.partitions));
    }
    OffsetDeleteResponse::default().with_topics(topics)
}

/// Returns the same error for all partitions of a topic.
fn topic_response(
    ((name, partitions), code): ((TopicName, Vec<i32>), ErrorCode),
) -> OffsetDeleteResponseTopic {
    let partition =
        |index| OffsetDeleteResponsePartition::default().with_partition_index(index).with_error_code(code.0);
    OffsetDeleteResponseTopic::default()
        .with_name(name)
        .with_partitions(partitions.into_iter().map(partition).collect())
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::offset_delete_request::OffsetDeleteRequestPartition;

    use super::*;
    use crate::{testing::recorded, text::wire};

    fn name(name: &str) -> TopicName {
        TopicName(wire(name))
    }

    /// Compares with a response of Kafka 4.4 to a group without members.
    fn check(known: Topics, unknown: Topics, body: &str) {
        let topics = vec![ErrorCode::NONE; known.len()];
        let ours = response(known, unknown, Ok(OffsetDeleteResult { error: ErrorCode::NONE, topics }));
        recorded::check(47, 0, &ours, body);
    }

    #[test]
    fn returns_only_the_error_when_the_group_is_unknown() {
        let result = OffsetDeleteResult { error: ErrorCode::GROUP_ID_NOT_FOUND, topics: Vec::new() };
        let ours = response(vec![], vec![(name("t"), vec![0])], Ok(result));
        recorded::check(47, 0, &ours, "00450000000000000000");
    }

    #[test]
    fn merges_topics_only_when_a_partition_is_unknown() {
        let twice = || vec![(name("t"), vec![0]), (name("t"), vec![1, 1])];
        let separate = "000000000000000000020001740000000100000000000000017400000002000000010000000000010000";
        check(twice(), vec![], separate);
        let merged = "000000000000000000020001750000000100000000000300017400000003000000000000000000010000000000010000";
        check(twice(), vec![(name("u"), vec![0])], merged);
        let missing = "0000000000000000000100017400000002000000090003000000000000";
        check(vec![(name("t"), vec![0])], vec![(name("t"), vec![9])], missing);
    }

    #[test]
    fn asks_coordinator_only_about_existing_partitions() {
        let partition = OffsetDeleteRequestPartition::default().with_partition_index(3);
        let topic = OffsetDeleteRequestTopic::default().with_name(name("t")).with_partitions(vec![partition]);
        let (known, unknown) = split(&Image::new(), &[topic]);
        assert_eq!((known, unknown), (vec![], vec![(name("t"), vec![3])]));
    }
}
