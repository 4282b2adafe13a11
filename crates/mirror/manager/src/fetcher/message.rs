//! Builds a mirror's Fetch requests and reads the responses. Each topic has a different id in the two
//! clusters, so the ids are translated in both directions.

use std::{collections::HashMap, ops::RangeInclusive, sync::Arc};

use ottla_client::topic_name;
use ottla_codec::messages::{
    FetchRequest, FetchResponse, TopicName,
    fetch_request::{FetchPartition, FetchTopic, ForgottenTopic},
    fetch_response::PartitionData,
};
use ottla_replica_core::fetcher::SessionRequest;
use ottla_types::{TopicId, TopicPartitionId};

use super::PartitionToMirror;

/// First version that reports the log start (KIP-107). Before version 7, there are no sessions, so every
/// request is a full one.
const LOG_START: i16 = 5;
/// First version that names topics by id (KIP-516).
const TOPIC_IDS: i16 = 13;

/// Maps the topics of a fetcher between their local ids and their names and ids at the source.
#[derive(Default)]
pub(super) struct TopicIdMap {
    /// Name and id at the source, by local id.
    at_source: HashMap<TopicId, (TopicName, TopicId)>,
    by_name: HashMap<Arc<str>, TopicId>,
    by_source_id: HashMap<TopicId, TopicId>,
}

impl TopicIdMap {
    pub(super) fn from_partitions(jobs: &[PartitionToMirror]) -> Self {
        let mut map = Self::default();
        for PartitionToMirror { led, source_id, .. } in jobs {
            map.insert(led.replica.id().topic, &led.replica.name().topic, *source_id);
        }
        map
    }

    pub(super) fn insert(&mut self, id: TopicId, name: &Arc<str>, source_id: TopicId) {
        self.at_source.entry(id).or_insert_with(|| (topic_name(name), source_id));
        self.by_name.insert(name.clone(), id);
        self.by_source_id.insert(source_id, id);
    }

    pub(super) fn versions(&self) -> RangeInclusive<i16> {
        LOG_START..=if self.by_source_id.contains_key(&TopicId::ZERO) { TOPIC_IDS - 1 } else { TOPIC_IDS }
    }

    /// Returns the name and id fields that identify a topic. The one that this Fetch version does not use is
    /// empty.
    fn topic_name_and_id(&self, version: i16, topic: TopicId) -> (TopicName, TopicId) {
        let (name, id) = self.at_source.get(&topic).cloned().unwrap_or_default();
        if version >= TOPIC_IDS { (TopicName::default(), id) } else { (name, TopicId::ZERO) }
    }

    pub(super) fn request(&self, version: i16, request: &SessionRequest, wait_ms: i32) -> FetchRequest {
        let size = |bytes: usize| i32::try_from(bytes).unwrap_or(i32::MAX);
        let mut limits = request.partition_max_bytes.iter();
        let topics = request.partitions.chunk_by(|a, b| a.0.topic == b.0.topic).map(|topic_partitions| {
            let partitions = topic_partitions.iter().zip(&mut limits).map(|((key, fetch), limit)| {
                FetchPartition::default()
                    .with_partition(key.partition)
                    .with_current_leader_epoch(fetch.leader_epoch)
                    .with_fetch_offset(fetch.offset)
                    .with_partition_max_bytes(size(*limit))
            });
            let (name, id) = self.topic_name_and_id(version, topic_partitions[0].0.topic);
            FetchTopic::default().with_topic(name).with_topic_id(id.0).with_partitions(partitions.collect())
        });
        let forgotten = request.forgotten.chunk_by(|a, b| a.topic == b.topic).map(|keys| {
            let (name, id) = self.topic_name_and_id(version, keys[0].topic);
            let partitions = keys.iter().map(|key| key.partition).collect();
            ForgottenTopic::default().with_topic(name).with_topic_id(id.0).with_partitions(partitions)
        });
        FetchRequest::default()
            .with_max_wait_ms(wait_ms)
            .with_min_bytes(1)
            .with_max_bytes(size(request.max_bytes))
            .with_session_id(request.session_id)
            .with_session_epoch(request.session_epoch)
            .with_topics(topics.collect())
            .with_forgotten_topics_data(forgotten.collect())
    }

    /// Returns the partitions of a response by their local ids.
    pub(super) fn partitions(&self, response: FetchResponse) -> Vec<(TopicPartitionId, PartitionData)> {
        let mut partitions = Vec::new();
        for topic_response in response.responses {
            let topic = match topic_response.topic_id.is_nil() {
                true => self.by_name.get(topic_response.topic.as_str()),
                false => self.by_source_id.get(&TopicId(topic_response.topic_id)),
            };
            let Some(&topic) = topic else { continue };
            let keyed =
                |data: PartitionData| (TopicPartitionId { topic, partition: data.partition_index }, data);
            partitions.extend(topic_response.partitions.into_iter().map(keyed));
        }
        partitions
    }
}
