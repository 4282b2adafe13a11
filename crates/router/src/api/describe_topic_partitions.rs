//! DescribeTopicPartitions (75), version 0 (KIP-966).
//!
//! The response lists topics sorted by name, with at most `response_partition_limit` partitions in total.
//! `next_cursor` names the topic and the partition at which the client's next request continues.
//!
//! The error is INVALID_REQUEST if the cursor's partition is negative, or if the request lists topics and the
//! cursor's topic is not among them.

use ottla_codec::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use ottla_metadata::{Partition, Topic};
use ottla_types::is_internal_topic;

use super::metadata;
use crate::prelude::*;

pub(crate) struct DescribeTopicPartitions {
    pub(crate) image: Arc<ImageCell>,
    /// `max.request.partition.size.limit`.
    pub(crate) limit: i32,
}

impl Handler for DescribeTopicPartitions {
    type Request = DescribeTopicPartitionsRequest;
    type Response = DescribeTopicPartitionsResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let image = self.image.load();
        let (first_topic, start) = match &request.cursor {
            Some(cursor) => (cursor.topic_name.as_str(), cursor.partition_index),
            None => ("", 0),
        };
        let lacks_cursor_topic = !request.topics.is_empty()
            && request.topics.iter().all(|topic| topic.name.as_str() != first_topic);
        if request.cursor.is_some() && (lacks_cursor_topic || start < 0) {
            return Reply::Now(refused(&request));
        }
        let mut names: Vec<&str> = if request.topics.is_empty() {
            image.topics.iter().map(|topic| &*topic.name).collect()
        } else {
            request.topics.iter().map(|topic| topic.name.as_str()).collect()
        };
        names.retain(|name| *name >= first_topic);
        names.sort_unstable();
        names.dedup();
        // A client that requests all topics gets those that it may see.
        let is_hidden = |name: &mut &str| match request.topics.is_empty() {
            true => !ctx.would_allow(Operation::Describe, Resource::topic(name)),
            false => !ctx.allows(Operation::Describe, Resource::topic(name)),
        };
        let hidden: Vec<&str> = names.extract_if(.., is_hidden).collect();
        let mut left = request.response_partition_limit.clamp(1, self.limit.max(1));
        let mut response = DescribeTopicPartitionsResponse::default();
        for name in names {
            if left == 0 {
                response.next_cursor = Some(cursor(name, 0));
                break;
            }
            let Some(topic) = image.topic(name) else {
                response.topics.push(unknown(ctx, name));
                continue;
            };
            let from = if name == first_topic { start } else { 0 };
            let end = topic.partition_count().min(from.saturating_add(left));
            response.topics.push(describe(&image, ctx, topic, from, end));
            left -= (end - from).max(0);
            if end < topic.partition_count() {
                response.next_cursor = Some(cursor(name, end));
                break;
            }
        }
        if !request.topics.is_empty() {
            let denied = hidden.into_iter().map(|name| failed(name, ErrorCode::TOPIC_AUTHORIZATION_FAILED));
            response.topics.extend(denied);
        }
        Reply::Now(response)
    }
}

/// Returns INVALID_REQUEST for each requested topic, because the response has no top-level error.
fn refused(request: &DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let topics = request.topics.iter().map(|topic| failed(&topic.name, ErrorCode::INVALID_REQUEST));
    DescribeTopicPartitionsResponse::default().with_topics(topics.collect())
}

fn cursor(topic: &str, partition: i32) -> Cursor {
    Cursor::default().with_topic_name(topic_name(topic)).with_partition_index(partition)
}

fn topic_name(name: &str) -> TopicName {
    TopicName(wire(name))
}

fn failed(name: &str, code: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default().with_error_code(code.0).with_name(Some(topic_name(name)))
}

fn unknown(ctx: &RequestContext, name: &str) -> DescribeTopicPartitionsResponseTopic {
    let code = metadata::check_name(name).err().unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    failed(name, code).with_topic_authorized_operations(ctx.authorized_operations(Resource::topic(name)))
}

fn describe(
    image: &Image,
    ctx: &RequestContext,
    topic: &Topic,
    from: i32,
    to: i32,
) -> DescribeTopicPartitionsResponseTopic {
    let page = topic.iter().filter(|(index, _)| (from..to).contains(index));
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(topic_name(&topic.name)))
        .with_topic_id(topic.id.0)
        .with_is_internal(is_internal_topic(&topic.name))
        .with_topic_authorized_operations(ctx.authorized_operations(Resource::topic(&topic.name)))
        .with_partitions(
            page.map(|(index, partition)| describe_partition(image, ctx, index, partition)).collect(),
        )
}

fn describe_partition(
    image: &Image,
    ctx: &RequestContext,
    index: i32,
    partition: &Partition,
) -> DescribeTopicPartitionsResponsePartition {
    let ids = |nodes: &[i32]| nodes.iter().map(|id| BrokerId(*id)).collect::<Vec<_>>();
    let (leader, code) = metadata::leader(image, ctx, partition);
    DescribeTopicPartitionsResponsePartition::default()
        .with_error_code(code.0)
        .with_partition_index(index)
        .with_leader_id(BrokerId(leader))
        .with_leader_epoch(partition.leader_epoch)
        .with_replica_nodes(ids(&partition.replicas))
        .with_isr_nodes(ids(&partition.isr))
        // An empty list, never null: the Java client treats null as an error.
        .with_eligible_leader_replicas(Some(ids(&partition.elr)))
        // Kafka lists only the last leader here, and its tools and tests rely on that.
        .with_last_known_elr(Some(ids(partition.last_known_leader().as_slice())))
        .with_offline_replicas(ids(&metadata::offline(image, ctx, partition)))
}
