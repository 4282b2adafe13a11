//! DescribeShareGroupOffsets (90), versions 0–1 (KIP-932).
//!
//! Start offsets come from the share coordinators. A partition without stored state has the start offset -1.
//! As in Kafka, the same is returned if its share coordinator fails with an error.
//!
//! Versions: 1 adds the lag (KIP-1226), which is the number of records at or after the start offset whose
//! delivery is not complete.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use futures::future::join_all;
use ottla_codec::messages::{
    DescribeShareGroupOffsetsRequest as Request, DescribeShareGroupOffsetsResponse as Response,
    describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic as NamedTopic,
    describe_share_group_offsets_response::{
        DescribeShareGroupOffsetsResponseGroup as Group,
        DescribeShareGroupOffsetsResponsePartition as Partition,
        DescribeShareGroupOffsetsResponseTopic as Topic,
    },
};
use ottla_coordinator_manager::{
    PendingResponse, ShareStateClient,
    groups::share::{InitializedPartitions, StateTopic},
};
use ottla_share_core::MAX_GROUP_ID_BYTES;
use ottla_share_state::{ShareKey, StateSummary, UNKNOWN_START};
use ottla_types::Offset;
use tokio::time::Instant;

use crate::{
    coordinators::modern::{LARGE_GROUP_RESPONSES, ModernGroups},
    prelude::*,
    text::explanation,
    topics::log_ends::{OffsetLookup, PartitionOffsets},
};

/// Maximum number of state summaries that one request reads concurrently.
const SUMMARIES_AT_ONCE: usize = 256;
/// Time after which a request stops reading state summaries, and returns -1 as the start offset of the
/// remaining partitions.
const SUMMARIES_TIMEOUT: Duration = Duration::from_secs(30);

type Summaries = BTreeMap<ShareKey, StateSummary>;

pub(crate) struct DescribeShareGroupOffsets {
    pub(crate) groups: ModernGroups,
    pub(crate) state_client: Arc<ShareStateClient>,
    pub(crate) log_ends: Arc<OffsetLookup>,
}

/// One group of the request. If the client wants all of its partitions, `all` is the pending query for them
/// to the group coordinator.
struct RequestedGroup {
    group: Group,
    all: Option<PendingResponse<BTreeMap<TopicId, StateTopic>>>,
}

impl Handler for DescribeShareGroupOffsets {
    type Request = Request;
    type Response = Response;
    const VERSIONS: RangeInclusive<i16> = 0..=1;

    fn authorize(&self, _: &RequestContext, _: &mut Request) -> Authorization<Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Request) -> Reply<Response> {
        // Brokers skip the ACL checks, because they use this API to find the share groups of the partitions
        // that they lead.
        let ctx = &super::share_group_describe::authorization_context(ctx);
        let image = self.groups.image.get();
        // Drop repeated requests for all partitions of a group, which could cause a huge response.
        let mut seen = HashSet::new();
        let named = request.groups.into_iter();
        let named = named.filter(|group| group.topics.is_some() || seen.insert(group.group_id.clone()));
        let requested: Vec<RequestedGroup> =
            named.map(|group| self.requested_group(ctx, group.group_id, group.topics)).collect();
        let ctx = ctx.clone();
        let state_client = self.state_client.clone();
        let log_ends = self.log_ends.clone();
        Reply::later(async move {
            let mut groups = Vec::with_capacity(requested.len());
            for RequestedGroup { mut group, all } in requested {
                if let Some(all) = all {
                    match all.outcome().await {
                        Ok(all) => {
                            group.topics = LARGE_GROUP_RESPONSES.run(|| visible_topics(&ctx, &image, &all))
                        }
                        Err(code) => {
                            group.error_code = code.0;
                            group.error_message = explanation(&code.into());
                        }
                    }
                }
                groups.push(group);
            }
            let summaries =
                summaries(&state_client, LARGE_GROUP_RESPONSES.run(|| keys(&groups, &image))).await;
            let with_lag: BTreeSet<TopicPartitionId> = summaries
                .iter()
                .filter(|(_, summary)| shows_lag(ctx.api_version) && has_lag(summary))
                .map(|(key, _)| key.partition)
                .collect();
            let high_watermarks = log_ends.high_watermarks(&image, with_lag).await;
            LARGE_GROUP_RESPONSES
                .run(|| groups.iter_mut().for_each(|group| fill(group, &summaries, &high_watermarks)));
            Response::default().with_groups(groups)
        })
    }
}

impl DescribeShareGroupOffsets {
    /// Authorizes one group of the request. If it names no topics, asks the group coordinator for all its
    /// partitions.
    fn requested_group(
        &self,
        ctx: &RequestContext,
        id: GroupId,
        topics: Option<Vec<NamedTopic>>,
    ) -> RequestedGroup {
        let mut group = Group::default();
        let mut all = None;
        match (self.groups.check(ctx, Operation::Describe, &id), topics) {
            (Err(code), _) => group.error_code = code.0,
            (Ok(()), Some(topics)) => group.topics = named_topics(ctx, &self.groups.image.load(), topics),
            (Ok(()), None) => {
                all = Some(self.groups.coordinators.submit(&id, InitializedPartitions(shared(&id))));
            }
        }
        RequestedGroup { group: group.with_group_id(id), all }
    }
}

/// Returns the topics of a request in Kafka's order: existing ones, unknown ones, denied ones.
fn named_topics(ctx: &RequestContext, image: &Image, mut named: Vec<NamedTopic>) -> Vec<Topic> {
    let denied = ctx.take_denied(Operation::Describe, &mut named, |topic| Resource::topic(&topic.topic_name));
    let allowed = named.into_iter().map(|named| {
        let id = image.topic(&named.topic_name).map(|topic| topic.id.0).unwrap_or_default();
        without_state(named.topic_name, &named.partitions).with_topic_id(id)
    });
    let mut topics: Vec<Topic> = allowed.collect();
    topics.sort_by_key(|topic| topic.topic_id.is_nil());
    for named in denied {
        let mut topic = without_state(named.topic_name, &named.partitions);
        for partition in &mut topic.partitions {
            fail(partition, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        }
        topics.push(topic);
    }
    topics
}

/// Returns the topics of a group that exist, and that the client may describe.
fn visible_topics(ctx: &RequestContext, image: &Image, all: &BTreeMap<TopicId, StateTopic>) -> Vec<Topic> {
    let topics = all.iter().filter_map(|(id, topic)| {
        let name = &image.topic_by_id(*id)?.name;
        let partitions: Vec<i32> = topic.partitions.iter().copied().collect();
        let is_visible = ctx.would_allow(Operation::Describe, Resource::topic(name));
        is_visible.then(|| without_state(TopicName(wire(name)), &partitions).with_topic_id(id.0))
    });
    topics.collect()
}

fn without_state(name: TopicName, indexes: &[i32]) -> Topic {
    let partition =
        |index: &i32| Partition::default().with_partition_index(*index).with_start_offset(UNKNOWN_START);
    Topic::default().with_topic_name(name).with_partitions(indexes.iter().map(partition).collect())
}

fn fail(partition: &mut Partition, code: ErrorCode) {
    partition.error_code = code.0;
    partition.error_message = explanation(&code.into());
}

/// Returns the distinct share partitions whose partitions exist. Denied topics have no id.
fn keys(groups: &[Group], image: &Image) -> Vec<ShareKey> {
    let mut keys = BTreeSet::new();
    for group in groups.iter().filter(|group| (1..=MAX_GROUP_ID_BYTES).contains(&group.group_id.len())) {
        let id = shared(&group.group_id);
        for topic in &group.topics {
            let Some(image_topic) = image.topic_by_id(TopicId(topic.topic_id)) else { continue };
            let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
            keys.extend(indexes.filter(|index| image_topic.partition(*index).is_some()).map(|partition| {
                ShareKey {
                    group: id.clone(),
                    partition: TopicPartitionId { topic: image_topic.id, partition },
                }
            }));
        }
    }
    keys.into_iter().collect()
}

/// Reads the state summaries from the share coordinators, omitting the share partitions that fail.
async fn summaries(state_client: &Arc<ShareStateClient>, keys: Vec<ShareKey>) -> Summaries {
    let mut summaries = Summaries::new();
    let deadline = Instant::now() + SUMMARIES_TIMEOUT;
    for keys in keys.chunks(SUMMARIES_AT_ONCE) {
        let requests: Vec<_> = keys.iter().map(|key| state_client.summary(key)).collect();
        let results = join_all(requests).await;
        summaries
            .extend(keys.iter().zip(results).filter_map(|(key, summary)| Some((key.clone(), summary.ok()?))));
        if Instant::now() >= deadline {
            break;
        }
        // Local coordinators may respond immediately, so yield to avoid starving other connections.
        ottla_service::yield_now().await;
    }
    summaries
}

/// True if the start offset and the number of finished records are known.
fn has_lag(summary: &StateSummary) -> bool {
    summary.start != UNKNOWN_START && summary.finished != -1
}

/// True if the response has the lag (KIP-1226). Brokers query each other with version 0, which avoids looking
/// up the high watermarks.
fn shows_lag(version: i16) -> bool {
    version >= 1
}

/// Writes start offsets and lags into the partitions of a group.
fn fill(group: &mut Group, summaries: &Summaries, high_watermarks: &PartitionOffsets) {
    let id = shared(&group.group_id);
    for topic in &mut group.topics {
        for partition in &mut topic.partitions {
            let tp =
                TopicPartitionId { topic: TopicId(topic.topic_id), partition: partition.partition_index };
            if let Some(summary) = summaries.get(&ShareKey { group: id.clone(), partition: tp }) {
                let end = if has_lag(summary) { high_watermarks.get(&tp).copied() } else { None };
                fill_partition(partition, summary, end);
            }
        }
    }
}

fn fill_partition(partition: &mut Partition, summary: &StateSummary, end: Option<Result<Offset, ErrorCode>>) {
    match end.transpose() {
        Ok(end) => {
            let done = summary.start.saturating_add(summary.finished.into());
            partition.lag = end.map_or(-1, |end| end.saturating_sub(done).max(0));
            partition.start_offset = summary.start;
            partition.leader_epoch = summary.leader_epoch;
        }
        Err(code) => fail(partition, code),
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::encode_response;

    use super::*;
    use crate::testing::{allowing, context, image_with_topics, topic_partition};

    fn named(name: &str, partitions: &[i32]) -> NamedTopic {
        NamedTopic::default().with_topic_name(TopicName(wire(name))).with_partitions(partitions.to_vec())
    }

    fn group(topics: Vec<Topic>) -> Group {
        Group::default().with_group_id(GroupId(wire("g"))).with_topics(topics)
    }

    #[test]
    fn asks_once_for_each_partition_that_exists() {
        let image = image_with_topics(&["a"], 2);
        let requests = vec![named("none", &[0]), named("a", &[1, 1, 2, -1]), named("a", &[1])];
        let topics = named_topics(&context(90, 1), &image, requests);
        assert_eq!(
            topics.iter().map(|topic| topic.topic_name.as_str()).collect::<Vec<_>>(),
            ["a", "a", "none"]
        );
        let key = ShareKey { group: "g".into(), partition: topic_partition(1, 1) };
        assert_eq!(keys(&[group(topics)], &image), [key]);
    }

    #[test]
    fn hides_topics_when_client_may_not_describe_them() {
        let image = image_with_topics(&["mine", "secret"], 1);
        let ctx = RequestContext { authorizer: allowing(Operation::Describe, "mine"), ..context(90, 1) };
        let topics = named_topics(&ctx, &image, vec![named("secret", &[0])]);
        assert_eq!(topics[0].partitions[0].error_code, ErrorCode::TOPIC_AUTHORIZATION_FAILED.0);
        assert!(topics[0].topic_id.is_nil() && keys(&[group(topics)], &image).is_empty());
        let all = [1, 2, 3].map(|topic| (topic_partition(topic, 0).topic, StateTopic::default()));
        let all = visible_topics(&ctx, &image, &all.into());
        assert_eq!(all.iter().map(|topic| topic.topic_name.as_str()).collect::<Vec<_>>(), ["mine"]);
    }

    #[test]
    fn subtracts_finished_records_from_the_lag() {
        let image = image_with_topics(&["a"], 4);
        let mut group = group(named_topics(&context(90, 1), &image, vec![named("a", &[0, 1, 2, 3])]));
        let summary = |partition, finished| {
            let key = ShareKey { group: "g".into(), partition: topic_partition(1, partition) };
            (key, StateSummary { state_epoch: 1, leader_epoch: 7, start: 10, finished })
        };
        let high_watermarks = [(0, Ok(100)), (1, Ok(100)), (2, Err(ErrorCode::NOT_LEADER_OR_FOLLOWER))];
        let high_watermarks = PartitionOffsets::from(
            high_watermarks.map(|(partition, end)| (topic_partition(1, partition), end)),
        );
        fill(&mut group, &Summaries::from([summary(0, 5), summary(1, -1), summary(2, 0)]), &high_watermarks);
        let found = group.topics[0].partitions.iter();
        let found: Vec<_> =
            found.map(|it| (it.start_offset, it.leader_epoch, it.lag, it.error_code)).collect();
        assert_eq!(found, [(10, 7, 85, 0), (10, 7, -1, 0), (-1, 0, -1, 6), (-1, 0, -1, 0)]);
        let response = Response::default().with_groups(vec![group]);
        for version in DescribeShareGroupOffsets::VERSIONS {
            encode_response(90, version, 1, &response).expect("version 0 leaves the lag out");
        }
    }
}
