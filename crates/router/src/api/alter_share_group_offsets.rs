//! AlterShareGroupOffsets (91), version 0 (KIP-932).
//!
//! Sets the start offsets of a share group that has no members, and creates the group if it does not exist.

use std::collections::BTreeMap;

use ottla_codec::messages::{
    AlterShareGroupOffsetsRequest as Request, AlterShareGroupOffsetsResponse as Response,
    alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic as NamedTopic,
    alter_share_group_offsets_response::{
        AlterShareGroupOffsetsResponsePartition as Partition, AlterShareGroupOffsetsResponseTopic as Topic,
    },
};
use ottla_coordinator_manager::groups::share::{AlterShareOffsets, StartOffsets};
use ottla_share_core::MAX_GROUP_ID_BYTES;
use ottla_share_state::UNKNOWN_START;

use crate::{
    coordinators::{
        groups::ask_as_client,
        modern::{LARGE_GROUP_RESPONSES, ModernGroups, flatten},
    },
    prelude::*,
    text::explanation,
};

pub(crate) struct AlterShareGroupOffsets(pub(crate) ModernGroups);

impl Handler for AlterShareGroupOffsets {
    type Request = Request;
    type Response = Response;
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    fn authorize(&self, _: &RequestContext, _: &mut Request) -> Authorization<Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Request) -> Reply<Response> {
        if let Err(code) = self.0.check(ctx, Operation::Read, &request.group_id) {
            return Reply::Now(refusal(&code.into()));
        }
        if !(1..=MAX_GROUP_ID_BYTES).contains(&request.group_id.len()) {
            return Reply::Now(refusal(&ErrorCode::INVALID_GROUP_ID.into()));
        }
        let ValidatedOffsets { results, offsets } =
            ValidatedOffsets::new(ctx, &self.0.image.get(), request.topics);
        let command = AlterShareOffsets { group_id: shared(&request.group_id), topics: offsets };
        ask_as_client(ctx, &self.0.coordinators, &request.group_id, command).map(
            move |outcome| match flatten(outcome) {
                Ok(failed) => LARGE_GROUP_RESPONSES.run(|| response(results, &failed)),
                Err(error) => refusal(&error),
            },
        )
    }
}

/// The result of validating each requested partition, and the offsets that passed validation.
#[derive(Default)]
struct ValidatedOffsets {
    results: Vec<Topic>,
    offsets: BTreeMap<TopicId, StartOffsets>,
}

impl ValidatedOffsets {
    /// Checks that each partition exists, that the client may read it, and that its offset is valid.
    fn new(ctx: &RequestContext, image: &Image, topics: Vec<NamedTopic>) -> Self {
        let mut validated = Self::default();
        for named in topics {
            let image_topic = match ctx.allows(Operation::Read, Resource::topic(&named.topic_name)) {
                true => image.topic(&named.topic_name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
                false => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            };
            let mut result =
                Topic::default().with_topic_id(image_topic.map(|topic| topic.id.0).unwrap_or_default());
            for requested in &named.partitions {
                let mut partition = Partition::default().with_partition_index(requested.partition_index);
                match image_topic {
                    Err(code) => fail(&mut partition, &code.into()),
                    Ok(topic) if topic.partition(requested.partition_index).is_none() => {
                        fail(&mut partition, &ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.into());
                    }
                    Ok(_) if requested.start_offset < UNKNOWN_START => {
                        let text = "The start offset must not be below -1.";
                        fail(&mut partition, &ApiError::new(ErrorCode::INVALID_REQUEST, text));
                    }
                    Ok(topic) => {
                        let new = || StartOffsets { name: topic.name.clone(), partitions: BTreeMap::new() };
                        let offsets = validated.offsets.entry(topic.id).or_insert_with(new);
                        offsets.partitions.insert(requested.partition_index, requested.start_offset);
                    }
                }
                result.partitions.push(partition);
            }
            // As in Kafka, a refused topic appears in the response only if it has partitions to carry the
            // error.
            if image_topic.is_ok() || !result.partitions.is_empty() {
                validated.results.push(result.with_topic_name(named.topic_name));
            }
        }
        // Sort refused topics first, which are the ones without an id.
        validated.results.sort_by_key(|topic| !topic.topic_id.is_nil());
        validated
    }
}

fn fail(partition: &mut Partition, error: &ApiError) {
    partition.error_code = error.code.0;
    partition.error_message = explanation(error);
}

fn refusal(error: &ApiError) -> Response {
    Response::default().with_error_code(error.code.0).with_error_message(explanation(error))
}

/// Adds the errors of the share coordinators to the results.
fn response(mut results: Vec<Topic>, failed: &BTreeMap<TopicPartitionId, ApiError>) -> Response {
    for result in &mut results {
        let topic = TopicId(result.topic_id);
        for partition in &mut result.partitions {
            if let Some(error) = failed.get(&TopicPartitionId { topic, partition: partition.partition_index })
            {
                fail(partition, error);
            }
        }
    }
    Response::default().with_responses(results)
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::{
        TopicName, alter_share_group_offsets_request::AlterShareGroupOffsetsRequestPartition as Wanted,
    };

    use super::*;
    use crate::{
        testing::{allowing, context, image_with_topics, topic_partition},
        text::wire,
    };

    fn named(name: &str, offsets: &[(i32, i64)]) -> NamedTopic {
        let requested = |&(index, offset): &(i32, i64)| {
            Wanted::default().with_partition_index(index).with_start_offset(offset)
        };
        let topic = NamedTopic::default().with_topic_name(TopicName(wire(name)));
        topic.with_partitions(offsets.iter().map(requested).collect())
    }

    fn codes(topics: &[Topic]) -> Vec<(&str, Vec<i16>)> {
        let codes = |topic: &Topic| topic.partitions.iter().map(|it| it.error_code).collect::<Vec<_>>();
        topics.iter().map(|topic| (topic.topic_name.as_str(), codes(topic))).collect()
    }

    #[test]
    fn passes_on_only_offsets_of_existing_partitions() {
        let topics = vec![named("t", &[(0, 5), (1, 6), (2, -2), (3, 7), (-1, 8)]), named("none", &[(0, 5)])];
        let validated = ValidatedOffsets::new(&context(91, 0), &image_with_topics(&["t"], 3), topics);
        let offsets = StartOffsets { name: "t".into(), partitions: [(0, 5), (1, 6)].into() };
        assert_eq!(validated.offsets, BTreeMap::from([(topic_partition(1, 0).topic, offsets)]));
        let failed = BTreeMap::from([(topic_partition(1, 1), ErrorCode::COORDINATOR_NOT_AVAILABLE.into())]);
        let response = response(validated.results, &failed);
        assert_eq!(codes(&response.responses), [("none", vec![3]), ("t", vec![0, 15, 42, 3, 3])]);
    }

    #[test]
    fn hides_topics_when_client_may_not_read_them() {
        let ctx = RequestContext { authorizer: allowing(Operation::Describe, "t"), ..context(91, 0) };
        let topics = vec![named("t", &[(0, 5)]), named("none", &[(0, 5)])];
        let validated = ValidatedOffsets::new(&ctx, &image_with_topics(&["t"], 1), topics);
        assert_eq!(codes(&validated.results), [("t", vec![29]), ("none", vec![29])]);
        assert!(validated.offsets.is_empty() && validated.results[0].topic_id.is_nil());
    }
}
