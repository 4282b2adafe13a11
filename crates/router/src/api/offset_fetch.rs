//! OffsetFetch (9), versions 1–10.
//!
//! A partition without a committed offset has offset -1 and no error, even if the group does not exist.
//!
//! Versions: 2 accepts null for all topics, and adds a top-level error; 5 adds leader epochs (KIP-320); 7
//! `require_stable` (KIP-447); 8 several groups (KIP-709); 9 member id and epoch, which only groups of the
//! consumer protocol need; 10 topic ids (KIP-516). In version 1, an error is set on every partition, because
//! an empty response would mean that nothing is committed.
//!
//! Unlike in Kafka, a response that tells the client to retry also lists the partitions; see
//! [`retriable_partitions`].

mod restored;

use ottla_codec::messages::{
    offset_fetch_request::OffsetFetchRequestGroup,
    offset_fetch_response::{
        OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
        OffsetFetchResponseTopic, OffsetFetchResponseTopics,
    },
};
use ottla_coordinator_manager::groups::{
    FetchTopic, FetchedPartition, FetchedTopic, OffsetFetch as Fetch, OffsetFetchResult,
};
use ottla_types::Clock;

use crate::{
    coordinators::groups::ask_all,
    prelude::*,
    repeats::{distinct, merge_repeats},
};

/// librdkafka's special offset that means "fetch the committed offset from the coordinator". If the
/// assignment changes while the request is in flight, librdkafka starts each unstable partition at the offset
/// in the response. With -1, it would apply `auto.offset.reset`, and so skip or repeat records.
const STORED_OFFSET: i64 = -1000;

pub(crate) struct OffsetFetch {
    pub(crate) image: Arc<ImageCell>,
    pub(crate) coordinators: Arc<Coordinators>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Handler for OffsetFetch {
    type Request = OffsetFetchRequest;
    type Response = OffsetFetchResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=10;

    /// A request for all offsets of a group is `WorkClass::Long`, because the group may have any number of
    /// them.
    fn work(&self, request: RawRequest<'_>) -> WorkClass {
        let names_topics = |(request, _): (OffsetFetchRequest, i16)| {
            request.topics.is_some() && request.groups.iter().all(|group| group.topics.is_some())
        };
        if request.decode_if_small().is_some_and(names_topics) { WorkClass::Query } else { WorkClass::Long }
    }

    /// Authorizes the groups. The handler authorizes their topics.
    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        let version = ctx.api_version;
        if !has_several_groups(version) {
            return Authorization::require(
                ctx,
                Operation::Describe,
                Resource::group(&request.group_id),
                |code| {
                    let query = GroupOffsetsQuery::single(request);
                    query.to_result(&self.image.get(), version, Err(code)).into_single_response(version)
                },
            );
        }
        let denied =
            ctx.take_denied(Operation::Describe, &mut request.groups, |it| Resource::group(&it.group_id));
        Authorization::without(denied, |response: &mut OffsetFetchResponse, denied| {
            let refused =
                OffsetFetchResponseGroup::default().with_error_code(ErrorCode::GROUP_AUTHORIZATION_FAILED.0);
            response.groups.extend(denied.into_iter().map(|it| refused.clone().with_group_id(it.group_id)));
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let version = ctx.api_version;
        let image = self.image.get();
        let stable = request.require_stable;
        let mut query: Vec<GroupOffsetsQuery> = if has_several_groups(version) {
            GroupOffsetsQuery::groups(&image, version, &request.groups)
        } else {
            vec![GroupOffsetsQuery::single(&request)]
        };
        let ctx = ctx.clone();
        let may_describe = move |topic: &str| ctx.allows(Operation::Describe, Resource::topic(topic));
        query.iter_mut().for_each(|query| query.remove_denied(&may_describe));
        let requests = query.iter().map(|query| query.request(stable)).map(|it| (it.group_id.clone(), it));
        let now = self.clock.earliest();
        ask_all(&self.coordinators, requests).map(move |mut outcomes| {
            for result in outcomes.iter_mut().flatten() {
                restored::fill_missing_offsets(&image, now, result);
            }
            let mut all_results = query.iter().zip(outcomes).map(|(query, outcome)| {
                let mut result = query.to_result(&image, version, outcome);
                if query.topics.is_none() {
                    result.topics.retain(|topic| may_describe(&topic.name));
                }
                result
            });
            if has_several_groups(version) {
                OffsetFetchResponse::default()
                    .with_groups(all_results.map(GroupOffsetsResult::into_group_response).collect())
            } else {
                all_results.next().map(|result| result.into_single_response(version)).unwrap_or_default()
            }
        })
    }
}

fn has_unstable_offsets(version: i16) -> bool {
    version >= 7
}

fn has_several_groups(version: i16) -> bool {
    version >= 8
}

fn has_topic_ids(version: i16) -> bool {
    version >= 10
}

fn has_top_level_error(version: i16) -> bool {
    version >= 2
}

/// The request for one group.
struct GroupOffsetsQuery {
    group_id: GroupId,
    /// The requesting member (KIP-848). `None` for admin tools and before version 9.
    member_id: Option<Arc<str>>,
    /// The epoch of that member; -1 for none.
    member_epoch: i32,
    /// Requested topics in order, each with a flag that is false if the topic id is unknown. `None` requests
    /// all topics.
    topics: Option<Vec<(FetchTopic, bool)>>,
    /// Requested topics that the client may not describe. They are not in `topics`.
    denied: Vec<FetchTopic>,
}

impl GroupOffsetsQuery {
    /// Returns the query of a request before version 8, which names a single group.
    fn single(request: &OffsetFetchRequest) -> Self {
        let topics = request.topics.as_ref().map(|topics| {
            let by_name = topics.iter().map(|topic| {
                let partitions = topic.partition_indexes.clone();
                (FetchTopic { name: shared(&topic.name), topic_id: TopicId::ZERO, partitions }, true)
            });
            merged(by_name)
        });
        Self {
            group_id: request.group_id.clone(),
            member_id: None,
            member_epoch: -1,
            topics,
            denied: Vec::new(),
        }
    }

    /// Merges duplicate groups, so that a small request cannot cause a huge response. The member id and epoch
    /// are taken from the first entry.
    fn groups(image: &Image, version: i16, groups: &[OffsetFetchRequestGroup]) -> Vec<Self> {
        let merge = |first: &mut Self, repeat: Self| match (&mut first.topics, repeat.topics) {
            (Some(topics), Some(more)) => topics.extend(more),
            (topics, _) => *topics = None,
        };
        let groups = groups.iter().map(|group| Self::group(image, version, group));
        let mut kept = merge_repeats(groups, |group| group.group_id.clone(), merge);
        for query in &mut kept {
            query.topics = query.topics.take().map(|topics| merged(topics.into_iter()));
        }
        kept
    }

    /// Returns the query for one entry of a request with several groups, resolving topic ids to names.
    fn group(image: &Image, version: i16, group: &OffsetFetchRequestGroup) -> Self {
        let topics = group.topics.as_ref().map(|topics| {
            let each = topics.iter().map(|topic| {
                let topic_id = TopicId(topic.topic_id);
                let name = if has_topic_ids(version) {
                    image.topic_by_id(topic_id).map(|known| known.name.clone())
                } else {
                    Some(shared(&topic.name))
                };
                let known = name.is_some();
                let name = name.unwrap_or_default();
                (FetchTopic { name, topic_id, partitions: topic.partition_indexes.clone() }, known)
            });
            each.collect()
        });
        let member_id = group.member_id.as_ref().map(shared);
        let member_epoch = group.member_epoch;
        Self { group_id: group.group_id.clone(), member_id, member_epoch, topics, denied: Vec::new() }
    }

    /// Moves the topics that the client may not describe to `denied`. An unknown id gets its own error.
    fn remove_denied(&mut self, may_describe: &dyn Fn(&str) -> bool) {
        let Some(topics) = &mut self.topics else { return };
        let denied = topics.extract_if(.., |(topic, known)| *known && !may_describe(&topic.name));
        self.denied = denied.map(|(topic, _)| topic).collect();
    }

    /// Returns the request for the coordinator, without the topics whose id is unknown.
    fn request(&self, require_stable: bool) -> Fetch {
        let known = |topics: &Vec<(FetchTopic, bool)>| {
            topics.iter().filter(|(_, known)| *known).map(|(topic, _)| topic.clone()).collect()
        };
        let topics = self.topics.as_ref().map(known);
        let member_id = self.member_id.clone();
        let member_epoch = self.member_epoch;
        Fetch { group_id: shared(&self.group_id), member_id, member_epoch, topics, require_stable }
    }

    /// Adapts the coordinator's outcome to the request's version, and adds the topics whose id is unknown.
    fn to_result(
        &self,
        image: &Image,
        version: i16,
        outcome: Outcome<OffsetFetchResult>,
    ) -> GroupOffsetsResult {
        let mut result = outcome.unwrap_or_else(|error| OffsetFetchResult { error, topics: Vec::new() });
        let is_unavailable = result.error == ErrorCode::COORDINATOR_NOT_AVAILABLE;
        let must_retry = is_unavailable || result.error == ErrorCode::NOT_COORDINATOR;
        if is_unavailable {
            // Java clients before 3.9 and librdkafka give up after COORDINATOR_NOT_AVAILABLE, but all clients
            // retry this error.
            result.error = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
        }
        let mut topics = match &self.topics {
            // Version 1 has no top-level error, so every partition gets the error.
            Some(requested) if result.error != ErrorCode::NONE && !has_top_level_error(version) => {
                requested.iter().map(|(topic, _)| failed(topic, result.error)).collect()
            }
            Some(requested) if must_retry && has_unstable_offsets(version) => {
                requested.iter().map(|(topic, _)| retriable_partitions(topic)).collect()
            }
            _ if result.error != ErrorCode::NONE => Vec::new(),
            Some(requested) => {
                // As in Kafka, unknown topics come last.
                let unknown = requested.iter().filter(|(_, known)| !known);
                result.topics.extend(unknown.map(|(topic, _)| failed(topic, ErrorCode::UNKNOWN_TOPIC_ID)));
                result.topics
            }
            None if has_topic_ids(version) => {
                // A deleted topic has no id, so the response cannot contain it.
                let named = result.topics.into_iter().filter_map(|topic| {
                    let topic_id = image.topic(&topic.name)?.id;
                    Some(FetchedTopic { topic_id, ..topic })
                });
                named.collect()
            }
            None => result.topics,
        };
        if result.error == ErrorCode::NONE || !has_top_level_error(version) {
            topics
                .extend(self.denied.iter().map(|topic| failed(topic, ErrorCode::TOPIC_AUTHORIZATION_FAILED)));
        }
        GroupOffsetsResult { group_id: self.group_id.clone(), error: result.error, topics }
    }
}

/// Merges duplicate topics and partitions, so that a small request cannot cause a huge response.
fn merged(topics: impl Iterator<Item = (FetchTopic, bool)>) -> Vec<(FetchTopic, bool)> {
    let key = |(topic, _): &(FetchTopic, bool)| (topic.name.clone(), topic.topic_id);
    let mut kept =
        merge_repeats(topics, key, |(first, _), (more, _)| first.partitions.extend(more.partitions));
    for (topic, _) in &mut kept {
        topic.partitions = distinct(&topic.partitions);
    }
    kept
}

fn failed(topic: &FetchTopic, error: ErrorCode) -> FetchedTopic {
    let partitions =
        topic.partitions.iter().map(|partition| FetchedPartition::without_offset(*partition, error));
    FetchedTopic { name: topic.name.clone(), topic_id: topic.topic_id, partitions: partitions.collect() }
}

/// Returns partition results that make librdkafka retry its request.
///
/// After NOT_COORDINATOR, or if its assignment has changed in the meantime, librdkafka retries only if a
/// partition has UNSTABLE_OFFSET_COMMIT. Otherwise the consumer never starts to read. Both cases are more
/// likely here than in Kafka, which responds immediately, because Ottla's coordinator waits for its
/// followers. The Java client and franz-go look only at the group-level error, and Sarama fails whether or
/// not the partitions are listed.
fn retriable_partitions(topic: &FetchTopic) -> FetchedTopic {
    let mut topic = failed(topic, ErrorCode::UNSTABLE_OFFSET_COMMIT);
    for partition in &mut topic.partitions {
        partition.offset = STORED_OFFSET;
    }
    topic
}

/// The response for one group.
struct GroupOffsetsResult {
    group_id: GroupId,
    error: ErrorCode,
    topics: Vec<FetchedTopic>,
}

impl GroupOffsetsResult {
    fn into_group_response(self) -> OffsetFetchResponseGroup {
        let partition = |fetched: &FetchedPartition| {
            OffsetFetchResponsePartitions::default()
                .with_partition_index(fetched.partition)
                .with_committed_offset(fetched.offset)
                .with_committed_leader_epoch(fetched.leader_epoch)
                .with_metadata(Some(wire(&fetched.metadata)))
                .with_error_code(fetched.error.0)
        };
        let topic = |topic: &FetchedTopic| {
            OffsetFetchResponseTopics::default()
                .with_name(TopicName(wire(&topic.name)))
                .with_topic_id(topic.topic_id.0)
                .with_partitions(topic.partitions.iter().map(partition).collect())
        };
        OffsetFetchResponseGroup::default()
            .with_group_id(self.group_id)
            .with_error_code(self.error.0)
            .with_topics(self.topics.iter().map(topic).collect())
    }

    fn into_single_response(self, version: i16) -> OffsetFetchResponse {
        let partition = |fetched: &FetchedPartition| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(fetched.partition)
                .with_committed_offset(fetched.offset)
                .with_committed_leader_epoch(fetched.leader_epoch)
                .with_metadata(Some(wire(&fetched.metadata)))
                .with_error_code(fetched.error.0)
        };
        let topic = |topic: &FetchedTopic| {
            OffsetFetchResponseTopic::default()
                .with_name(TopicName(wire(&topic.name)))
                .with_partitions(topic.partitions.iter().map(partition).collect())
        };
        let error = if has_top_level_error(version) { self.error } else { ErrorCode::NONE };
        OffsetFetchResponse::default()
            .with_error_code(error.0)
            .with_topics(self.topics.iter().map(topic).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::recorded;

    /// Responses of Kafka 4.4 with all offsets of a group. Version 10 has the topic's id.
    const ALL: [(i16, &str); 9] = [
        (2, "000000010001740000000100000000000000000000000300026d6400000000"),
        (3, "00000000000000010001740000000100000000000000000000000300026d6400000000"),
        (4, "00000000000000010001740000000100000000000000000000000300026d6400000000"),
        (5, "0000000000000001000174000000010000000000000000000000030000000400026d6400000000"),
        (6, "000000000202740200000000000000000000000300000004036d6400000000000000"),
        (7, "000000000202740200000000000000000000000300000004036d6400000000000000"),
        (8, "00000000020670726f62650202740200000000000000000000000300000004036d640000000000000000"),
        (9, "00000000020670726f62650202740200000000000000000000000300000004036d640000000000000000"),
        (
            10,
            "00000000020670726f6265028392f8f529af47c38d883ced5abc08bb0200000000000000000000000300000004036d640000000000000000",
        ),
    ];

    #[test]
    fn returns_offsets_as_kafka_does() {
        for (version, body) in ALL {
            let topic_id = "g5L49SmvR8ONiDztWrwIuw".parse().expect("an id");
            let leader_epoch = 4;
            let metadata = "md".into();
            let error = ErrorCode::NONE;
            let partitions = vec![FetchedPartition {
                partition: 0,
                offset: 3,
                leader_epoch,
                metadata,
                client_commit_ms: None,
                error,
            }];
            let topics = vec![FetchedTopic { name: "t".into(), topic_id, partitions }];
            let answered = GroupOffsetsResult { group_id: GroupId(wire("probe")), error, topics };
            let ours = if has_several_groups(version) {
                OffsetFetchResponse::default().with_groups(vec![answered.into_group_response()])
            } else {
                answered.into_single_response(version)
            };
            recorded::check(9, version, &ours, body);
        }
    }

    #[test]
    fn passes_on_the_member_and_returns_its_error() {
        let group = OffsetFetchRequestGroup::default().with_member_id(Some(wire("m"))).with_member_epoch(4);
        let wanted = GroupOffsetsQuery::group(&Image::new(), 9, &group);
        let fetch = wanted.request(false);
        assert_eq!((fetch.member_id.as_deref(), fetch.member_epoch), (Some("m"), 4));
        let error = ErrorCode::STALE_MEMBER_EPOCH;
        let stale = Ok(OffsetFetchResult { error, topics: Vec::new() });
        assert_eq!(wanted.to_result(&Image::new(), 9, stale).into_group_response().error_code, error.0);
    }

    /// Returns the error of the group, and the offset and error of each partition, if a request for two
    /// partitions fails.
    fn failure(version: i16, error: ErrorCode) -> (i16, Vec<(i64, i16)>) {
        let topic = FetchTopic { name: "t".into(), topic_id: TopicId::ZERO, partitions: vec![0, 1] };
        let topics = Some(vec![(topic, true)]);
        let wanted = GroupOffsetsQuery {
            group_id: GroupId(wire("g")),
            member_id: None,
            member_epoch: -1,
            topics,
            denied: Vec::new(),
        };
        let answered = wanted.to_result(&Image::new(), version, Err(error));
        if has_several_groups(version) {
            let group = answered.into_group_response();
            let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
            return (group.error_code, partitions.map(|it| (it.committed_offset, it.error_code)).collect());
        }
        let response = answered.into_single_response(version);
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        (response.error_code, partitions.map(|it| (it.committed_offset, it.error_code)).collect())
    }

    #[test]
    fn version_1_has_the_error_on_every_partition() {
        let error = ErrorCode::NOT_COORDINATOR;
        assert_eq!(failure(1, error), (0, vec![(-1, error.0); 2]));
        assert_eq!(failure(2, error), (error.0, Vec::new()));
    }

    #[test]
    fn lists_partitions_only_when_the_coordinator_is_in_doubt() {
        let unstable = vec![(STORED_OFFSET, ErrorCode::UNSTABLE_OFFSET_COMMIT.0); 2];
        for version in 7..=10 {
            let moved = ErrorCode::NOT_COORDINATOR;
            assert_eq!(failure(version, moved), (moved.0, unstable.clone()));
            let late = failure(version, ErrorCode::COORDINATOR_NOT_AVAILABLE);
            assert_eq!(late, (ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.0, unstable.clone()));
            for error in [ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, ErrorCode::GROUP_AUTHORIZATION_FAILED] {
                assert_eq!(failure(version, error), (error.0, Vec::new()));
            }
        }
    }
}
