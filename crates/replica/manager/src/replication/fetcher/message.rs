//! Builds a follower's requests and parses the responses.

use bytes::Bytes;
use ottla_codec::messages::{
    BrokerId, FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse,
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, TopicName,
    fetch_request::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState},
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic},
};
use ottla_replica_core::fetcher::SessionRequest;
use ottla_storage_core::EpochEnd;
use ottla_types::{ErrorCode, LeaderEpoch, NodeId, Offset, TopicId, TopicPartition, TopicPartitionId};

use crate::registry::ReplicaRegistry;

/// Builds a Fetch request as Kafka 4.4's followers send it.
pub(super) fn fetch(registry: &ReplicaRegistry, broker_epoch: i64, request: &SessionRequest) -> FetchRequest {
    let config = registry.config();
    let limits = &config.replica_fetch;
    let mut topics: Vec<FetchTopic> = Vec::new();
    for ((key, fetch), max_bytes) in request.partitions.iter().zip(&request.partition_max_bytes) {
        let partition = FetchPartition::default()
            .with_partition(key.partition)
            .with_current_leader_epoch(fetch.leader_epoch)
            .with_fetch_offset(fetch.offset)
            .with_last_fetched_epoch(fetch.last_epoch)
            .with_log_start_offset(fetch.log_start)
            .with_partition_max_bytes(i32::try_from(*max_bytes).unwrap_or(i32::MAX));
        match topics.last_mut() {
            Some(topic) if topic.topic_id == key.topic.0 => topic.partitions.push(partition),
            _ => {
                topics.push(FetchTopic::default().with_topic_id(key.topic.0).with_partitions(vec![partition]))
            }
        }
    }
    let forgotten = request.forgotten.chunk_by(|a, b| a.topic == b.topic).map(|keys| {
        let partitions = keys.iter().map(|key| key.partition).collect();
        ForgottenTopic::default().with_topic_id(keys[0].topic.0).with_partitions(partitions)
    });
    let state =
        ReplicaState::default().with_replica_id(BrokerId(registry.node)).with_replica_epoch(broker_epoch);
    FetchRequest::default()
        .with_replica_state(state)
        .with_max_wait_ms(if request.is_ahead { 0 } else { limits.wait_max_ms })
        .with_min_bytes(limits.min_bytes)
        .with_max_bytes(i32::try_from(request.max_bytes).unwrap_or(i32::MAX))
        .with_session_id(request.session_id)
        .with_session_epoch(request.session_epoch)
        .with_topics(topics)
        .with_forgotten_topics_data(forgotten.collect())
}

/// One partition of a Fetch response.
#[derive(Clone, Debug)]
pub(super) struct FetchedPartition {
    pub(super) key: TopicPartitionId,
    pub(super) error: ErrorCode,
    pub(super) high_watermark: Offset,
    pub(super) log_start: Offset,
    pub(super) diverging: Option<EpochEnd>,
    pub(super) records: Bytes,
}

/// Returns the bytes of each partition with records.
pub(super) fn sizes(response: &FetchResponse) -> Vec<(TopicPartitionId, usize)> {
    let sizes = response.responses.iter().flat_map(|topic| {
        topic.partitions.iter().filter_map(|partition| {
            let key =
                TopicPartitionId { topic: TopicId(topic.topic_id), partition: partition.partition_index };
            let bytes = partition.records.as_ref()?.len();
            (bytes > 0).then_some((key, bytes))
        })
    });
    sizes.collect()
}

/// Returns the partitions of a Fetch response in their order.
pub(super) fn fetched_partitions(response: FetchResponse) -> impl Iterator<Item = FetchedPartition> {
    response.responses.into_iter().flat_map(|topic| {
        let id = TopicId(topic.topic_id);
        topic.partitions.into_iter().map(move |partition| {
            let end = &partition.diverging_epoch;
            FetchedPartition {
                key: TopicPartitionId { topic: id, partition: partition.partition_index },
                error: ErrorCode(partition.error_code),
                high_watermark: partition.high_watermark,
                log_start: partition.log_start_offset,
                diverging: (end.epoch >= 0)
                    .then_some(EpochEnd { epoch: end.epoch, end_offset: end.end_offset }),
                records: partition.records.unwrap_or_default(),
            }
        })
    })
}

/// Timestamp that requests the first offset of a log.
pub(super) const EARLIEST: i64 = -2;
/// Timestamp that requests the offset after the last record.
pub(super) const LATEST: i64 = -1;
/// Timestamp that requests the first offset on the leader's disk (KIP-405).
pub(super) const EARLIEST_LOCAL: i64 = -4;
/// Timestamp that requests the first offset that is not in remote storage (KIP-1023).
pub(super) const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// Builds a ListOffsets request for partitions with their leader epochs and timestamps.
pub(super) fn list_offsets(
    node: NodeId,
    partitions: &[(&TopicPartition, LeaderEpoch, i64)],
) -> ListOffsetsRequest {
    let topics = partitions.chunk_by(|(a, ..), (b, ..)| a.topic == b.topic).map(|queries| {
        let partitions = queries.iter().map(|(name, leader_epoch, timestamp)| {
            ListOffsetsPartition::default()
                .with_partition_index(name.partition)
                .with_current_leader_epoch(*leader_epoch)
                .with_timestamp(*timestamp)
        });
        let name = TopicName(queries[0].0.topic.to_string().into());
        ListOffsetsTopic::default().with_name(name).with_partitions(partitions.collect())
    });
    ListOffsetsRequest::default().with_replica_id(BrokerId(node)).with_topics(topics.collect())
}

/// Reads a partition's offset and its epoch from a ListOffsets response. `None` if the leader has found none.
pub(super) fn offset_of(
    response: &ListOffsetsResponse,
    name: &TopicPartition,
) -> Option<(Offset, LeaderEpoch)> {
    let topics = response.topics.iter().filter(|topic| **topic.name == *name.topic);
    let partition = topics
        .flat_map(|topic| &topic.partitions)
        .find(|partition| partition.partition_index == name.partition)?;
    (partition.error_code == 0 && partition.offset >= 0).then_some((partition.offset, partition.leader_epoch))
}

/// Builds an OffsetForLeaderEpoch request, which asks the leader of `leader_epoch` where `epoch` ends.
pub(super) fn end_of_epoch(
    node: NodeId,
    name: &TopicPartition,
    leader_epoch: LeaderEpoch,
    epoch: LeaderEpoch,
) -> OffsetForLeaderEpochRequest {
    let partition = OffsetForLeaderPartition::default()
        .with_partition(name.partition)
        .with_current_leader_epoch(leader_epoch)
        .with_leader_epoch(epoch);
    let topic = OffsetForLeaderTopic::default()
        .with_topic(TopicName(name.topic.to_string().into()))
        .with_partitions(vec![partition]);
    OffsetForLeaderEpochRequest::default().with_replica_id(BrokerId(node)).with_topics(vec![topic])
}

/// Parses the response to [`end_of_epoch`]. `None` after an error.
pub(super) fn epoch_end(response: &OffsetForLeaderEpochResponse) -> Option<EpochEnd> {
    let partition =
        response.topics.first()?.partitions.first().filter(|partition| partition.error_code == 0)?;
    Some(EpochEnd { epoch: partition.leader_epoch, end_offset: partition.end_offset })
}
