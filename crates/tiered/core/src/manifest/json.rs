//! The fields of a manifest, with the names that Aiven's plug-in uses.

use std::collections::BTreeMap;

use ottla_types::{LeaderEpoch, Millis, NodeId, Offset, TopicPartitionId, show_id};
use serde::{Deserialize, Serialize, de::IgnoredAny};

use super::blocks::Blocks;
use crate::{
    FormatError, RemoteSegment,
    indexes::{IndexChecksums, IndexSizes},
    names::parse_segment_id,
    owner::Generation,
    record::check_segment,
    require,
};

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Document {
    pub(super) version: String,
    pub(super) chunk_index: ChunkIndex,
    pub(super) segment_indexes: SegmentIndexes,
    pub(super) compression: bool,
    #[serde(skip_serializing)]
    pub(super) encryption: Option<IgnoredAny>,
    pub(super) remote_log_segment_metadata: Option<Metadata>,
}

/// The sizes of the pieces that the plug-in transforms one by one.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ChunkIndex {
    #[serde(rename = "type")]
    kind: String,
    original_chunk_size: u32,
    pub(super) original_file_size: u32,
    transformed_chunk_size: Option<u32>,
    final_transformed_chunk_size: Option<u32>,
    #[serde(skip_serializing)]
    transformed_chunks: Option<String>,
}

impl ChunkIndex {
    /// Returns the index of `size` unchanged bytes in pieces of `chunk` bytes.
    pub(super) fn fixed(size: u32, chunk: u32) -> Self {
        Self {
            kind: "fixed".to_owned(),
            original_chunk_size: chunk,
            original_file_size: size,
            transformed_chunk_size: Some(chunk),
            final_transformed_chunk_size: Some(size.checked_sub(1).map_or(0, |last| last % chunk + 1)),
            transformed_chunks: None,
        }
    }

    /// Returns the compressed blocks. `None` if the bytes are stored unchanged.
    pub(super) fn blocks(&self, is_compressed: bool) -> Result<Option<Blocks>, FormatError> {
        match (self.kind.as_str(), is_compressed, &self.transformed_chunks) {
            ("fixed", false, _) if self.transformed_chunk_size == Some(self.original_chunk_size) => Ok(None),
            ("variable", true, Some(sizes)) => {
                let blocks = Blocks::decode(sizes, self.original_chunk_size, self.original_file_size);
                blocks
                    .map(Some)
                    .ok_or_else(|| FormatError("the manifest's chunk sizes are malformed".to_owned()))
            }
            _ => Err(FormatError("the manifest's chunk index does not fit its compression".to_owned())),
        }
    }
}

/// The position and size of each index within the index object.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SegmentIndexes {
    offset: IndexLocation,
    timestamp: IndexLocation,
    producer_snapshot: IndexLocation,
    leader_epoch: IndexLocation,
    /// The plug-in needs this key, also if its value is null.
    transaction: Option<IndexLocation>,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
struct IndexLocation {
    position: u64,
    size: u32,
}

impl SegmentIndexes {
    pub(super) fn from_sizes(layout: &IndexSizes) -> Self {
        let mut end = 0;
        let [offset, timestamp, producer_snapshot, leader_epoch, aborted] = layout.sizes().map(|size| {
            let position = end;
            end += u64::from(size);
            IndexLocation { position, size }
        });
        Self {
            offset,
            timestamp,
            producer_snapshot,
            leader_epoch,
            transaction: (aborted.size > 0).then_some(aborted),
        }
    }

    /// Returns the sizes of the parts. The parts must follow each other without gaps.
    pub(super) fn layout(&self, checksums: Option<IndexChecksums>) -> Result<IndexSizes, FormatError> {
        let mut end = 0;
        let locations = [self.offset, self.timestamp, self.producer_snapshot, self.leader_epoch];
        for location in locations.into_iter().chain(self.transaction) {
            require(location.position == end, "the manifest's indexes overlap or have gaps")?;
            end += u64::from(location.size);
        }
        let [offsets, times, producers, epochs] = locations.map(|location| location.size);
        let aborted = self.transaction.map_or(0, |location| location.size);
        Ok(IndexSizes { offsets, times, producers, epochs, aborted, checksums })
    }
}

/// A copy of the record that has added the segment. The plug-in writes it, but never reads it.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Metadata {
    remote_log_segment_id: Id,
    start_offset: Offset,
    /// The last offset of the segment.
    end_offset: Offset,
    max_timestamp_ms: i64,
    broker_id: NodeId,
    event_timestamp_ms: i64,
    segment_leader_epochs: BTreeMap<LeaderEpoch, Offset>,
    #[serde(default)]
    txn_idx_empty: bool,
    /// Our checksums. They are nested here because the plug-in rejects unknown keys at the top level of a
    /// manifest, but ignores this object.
    #[serde(rename = "ottla")]
    pub(super) checksums: Option<IndexChecksums>,
    /// The number of the claim under which the uploading cluster owned the bucket. It is nested here for the
    /// same reason as the checksums.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ottla_generation: Option<Generation>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Id {
    topic_id_partition: TopicIdPartition,
    id: String,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct TopicIdPartition {
    topic_id: String,
    topic_partition: TopicPartition,
}

#[derive(Deserialize, Serialize)]
struct TopicPartition {
    topic: String,
    partition: i32,
}

impl Metadata {
    pub(super) fn from_segment(
        segment: &RemoteSegment,
        checksums: Option<IndexChecksums>,
        generation: Option<Generation>,
    ) -> Self {
        let TopicPartitionId { topic, partition } = segment.partition;
        let topic_partition = TopicPartition { topic: segment.topic.to_string(), partition };
        let topic_id_partition = TopicIdPartition { topic_id: topic.to_string(), topic_partition };
        Self {
            remote_log_segment_id: Id { topic_id_partition, id: show_id(segment.id.0) },
            start_offset: segment.offsets.start,
            end_offset: segment.offsets.end - 1,
            max_timestamp_ms: segment.max_timestamp,
            broker_id: segment.broker,
            event_timestamp_ms: segment.started.0,
            segment_leader_epochs: segment.epochs.iter().copied().collect(),
            txn_idx_empty: segment.has_no_aborts,
            checksums,
            ottla_generation: generation,
        }
    }

    /// Returns the segment, whose batches have `size` bytes.
    pub(super) fn segment(self, size: u32, has_no_aborts: bool) -> Result<RemoteSegment, FormatError> {
        let Id { topic_id_partition: TopicIdPartition { topic_id, topic_partition }, id } =
            self.remote_log_segment_id;
        let (Some(id), Ok(topic)) = (parse_segment_id(&id), topic_id.parse()) else {
            return Err(FormatError("the manifest has a malformed id".to_owned()));
        };
        let segment = RemoteSegment {
            id,
            topic: topic_partition.topic.into(),
            partition: TopicPartitionId { topic, partition: topic_partition.partition },
            offsets: self.start_offset..self.end_offset.wrapping_add(1),
            max_timestamp: self.max_timestamp_ms,
            size,
            epochs: self.segment_leader_epochs.into_iter().collect(),
            has_no_aborts,
            custom: None,
            broker: self.broker_id,
            started: Millis(self.event_timestamp_ms),
        };
        check_segment(&segment)?;
        Ok(segment)
    }
}
