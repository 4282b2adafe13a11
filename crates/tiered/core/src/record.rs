//! Records of `__remote_log_metadata` in Kafka's encoding.

use std::sync::Arc;

use bytes::Bytes;
use ottla_codec::{
    Decodable, Encodable, StrBytes,
    persisted::remote::{
        RemoteLogSegmentMetadataRecord, RemoteLogSegmentMetadataUpdateRecord,
        remote_log_segment_metadata_record as added, remote_log_segment_metadata_update_record as changed,
    },
};
use ottla_types::{LeaderEpoch, Millis, NodeId, Offset, TopicId, TopicPartitionId, is_topic_name, murmur2};

use crate::{FormatError, RemoteSegment, SegmentId, SegmentState, require};

/// Version of the frame. It precedes the type and the version of each record. All three are varints of one
/// byte.
const FRAME: u8 = 1;
/// Type of [`SegmentRecord::Added`].
const ADDED: u8 = 0;
/// Type of [`SegmentRecord::Changed`].
const CHANGED: u8 = 1;

/// The broker id in records that imply nothing about the log's offsets: a retirement, or the placeholder for
/// a corrupt segment that a restore has discarded.
pub(crate) const NO_BROKER: NodeId = -1;

/// A record of `__remote_log_metadata`, which describes one event in the life of a remote segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SegmentRecord {
    /// The upload of a segment has started.
    Added(RemoteSegment),
    /// The state of a segment has changed.
    Changed(SegmentStateChange),
}

/// A new state of a remote segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentStateChange {
    /// The segment.
    pub id: SegmentId,
    /// Name of the segment's topic.
    pub topic: Arc<str>,
    /// The segment's partition.
    pub partition: TopicPartitionId,
    /// The new state. Never [`SegmentState::CopyStarted`].
    pub state: SegmentState,
    /// Replaces [`RemoteSegment::custom`].
    pub custom: Option<Bytes>,
    /// The broker that has changed the state.
    pub broker: NodeId,
    /// Wall clock of the change.
    pub at: Millis,
}

impl SegmentRecord {
    /// Returns the record with which `broker` changes the state of `segment`.
    pub fn change(segment: &RemoteSegment, state: SegmentState, broker: NodeId, at: Millis) -> Self {
        let RemoteSegment { id, partition, .. } = *segment;
        let custom = segment.custom.clone();
        let topic = Arc::clone(&segment.topic);
        Self::Changed(SegmentStateChange { id, topic, partition, state, custom, broker, at })
    }

    /// Returns the record that starts the deletion of a segment which the log start has not passed. Unlike an
    /// ordinary deletion, it does not advance the catalog's deleted end, so later leaders do not mistake a
    /// gap before the segment for deleted records.
    pub fn retirement(segment: &RemoteSegment, at: Millis) -> Self {
        Self::change(segment, SegmentState::DeleteStarted, NO_BROKER, at)
    }

    /// Returns the partition of the segment.
    pub fn partition(&self) -> TopicPartitionId {
        match self {
            Self::Added(segment) => segment.partition,
            Self::Changed(change) => change.partition,
        }
    }

    /// Returns the value of the record. The record has no key.
    pub fn encode(&self) -> Bytes {
        match self {
            Self::Added(segment) => frame(ADDED, &write_added(segment)),
            Self::Changed(change) => frame(CHANGED, &write_changed(change)),
        }
    }

    /// Decodes a value. Returns `None` for types that brokers do not write.
    ///
    /// # Errors
    /// If the value is malformed, or its offsets or epochs are impossible.
    pub fn decode(value: &[u8]) -> Result<Option<Self>, FormatError> {
        match value {
            [FRAME, ADDED, 0, body @ ..] => Ok(Some(Self::Added(read_added(read_body(body)?)?))),
            [FRAME, CHANGED, 0, body @ ..] => Ok(Some(Self::Changed(read_changed(read_body(body)?)?))),
            [FRAME, ADDED | CHANGED, version, ..] => {
                Err(FormatError(format!("the record has the unknown version {version}")))
            }
            [FRAME, _, _, ..] => Ok(None),
            _ => Err(FormatError("the record does not begin with a frame of version 1".to_owned())),
        }
    }
}

/// Returns the partition of `__remote_log_metadata` that has the records of `partition`. `count` is positive.
pub fn metadata_partition(partition: TopicPartitionId, count: i32) -> i32 {
    let (high, low) = partition.topic.0.as_u64_pair();
    // This is Java's `Objects.hash` of two longs and an int.
    let fold = |half: u64| (half ^ (half >> 32)) as u32;
    let parts = [fold(low), fold(high), partition.partition.cast_unsigned()];
    let hash = parts.into_iter().fold(1u32, |hash, part| hash.wrapping_mul(31).wrapping_add(part));
    (murmur2(&hash.to_be_bytes()) & 0x7fff_ffff).cast_signed() % count.max(1)
}

fn frame(kind: u8, body: &impl Encodable) -> Bytes {
    let mut value = vec![FRAME, kind, 0];
    body.encode(&mut value, 0).expect("version 0 has all fields, and topic names are short");
    value.into()
}

fn read_body<T: Decodable>(body: &[u8]) -> Result<T, FormatError> {
    let mut body = Bytes::copy_from_slice(body);
    let record =
        T::decode(&mut body, 0).map_err(|error| FormatError(format!("the record is malformed: {error}")))?;
    require(body.is_empty(), "bytes follow the record")?;
    Ok(record)
}

fn write_added(segment: &RemoteSegment) -> RemoteLogSegmentMetadataRecord {
    let partition = added::TopicIdPartitionEntry::default()
        .with_name(StrBytes::from_string(segment.topic.to_string()))
        .with_id(segment.partition.topic.0)
        .with_partition(segment.partition.partition);
    let id =
        added::RemoteLogSegmentIdEntry::default().with_topic_id_partition(partition).with_id(segment.id.0);
    let epochs = segment.epochs.iter().map(|(epoch, start)| {
        added::SegmentLeaderEpochEntry::default().with_leader_epoch(*epoch).with_offset(*start)
    });
    RemoteLogSegmentMetadataRecord::default()
        .with_remote_log_segment_id(id)
        .with_start_offset(segment.offsets.start)
        .with_end_offset(segment.offsets.end - 1)
        .with_broker_id(segment.broker)
        .with_max_timestamp_ms(segment.max_timestamp)
        .with_event_timestamp_ms(segment.started.0)
        .with_segment_leader_epochs(epochs.collect())
        .with_segment_size_in_bytes(segment.size.cast_signed())
        .with_custom_metadata(segment.custom.clone())
        .with_remote_log_segment_state(SegmentState::CopyStarted as i8)
        .with_txn_index_empty(segment.has_no_aborts)
}

fn read_added(record: RemoteLogSegmentMetadataRecord) -> Result<RemoteSegment, FormatError> {
    // Kafka's brokers also refuse to add a segment in a later state.
    let is_started = record.remote_log_segment_state == SegmentState::CopyStarted as i8;
    require(is_started, "the record adds a segment in another state than COPY_SEGMENT_STARTED")?;
    let id = &record.remote_log_segment_id;
    let topic_partition = &id.topic_id_partition;
    let mut epochs: Vec<_> =
        record.segment_leader_epochs.iter().map(|entry| (entry.leader_epoch, entry.offset)).collect();
    epochs.sort_unstable();
    let segment = RemoteSegment {
        id: SegmentId(id.id),
        topic: Arc::from(topic_partition.name.as_str()),
        partition: TopicPartitionId {
            topic: TopicId(topic_partition.id),
            partition: topic_partition.partition,
        },
        // Kafka's end offset is the last one of the segment.
        offsets: record.start_offset..record.end_offset.wrapping_add(1),
        max_timestamp: record.max_timestamp_ms,
        size: record.segment_size_in_bytes.cast_unsigned(),
        epochs,
        has_no_aborts: record.txn_index_empty,
        custom: record.custom_metadata,
        broker: record.broker_id,
        started: Millis(record.event_timestamp_ms),
    };
    check_segment(&segment)?;
    Ok(segment)
}

fn write_changed(change: &SegmentStateChange) -> RemoteLogSegmentMetadataUpdateRecord {
    let partition = changed::TopicIdPartitionEntry::default()
        .with_name(StrBytes::from_string(change.topic.to_string()))
        .with_id(change.partition.topic.0)
        .with_partition(change.partition.partition);
    let id =
        changed::RemoteLogSegmentIdEntry::default().with_topic_id_partition(partition).with_id(change.id.0);
    RemoteLogSegmentMetadataUpdateRecord::default()
        .with_remote_log_segment_id(id)
        .with_broker_id(change.broker)
        .with_event_timestamp_ms(change.at.0)
        .with_custom_metadata(change.custom.clone())
        .with_remote_log_segment_state(change.state as i8)
}

fn read_changed(record: RemoteLogSegmentMetadataUpdateRecord) -> Result<SegmentStateChange, FormatError> {
    let state = match record.remote_log_segment_state {
        1 => SegmentState::CopyFinished,
        2 => SegmentState::DeleteStarted,
        3 => SegmentState::DeleteFinished,
        other => {
            return Err(FormatError(format!("the record changes a segment to the impossible state {other}")));
        }
    };
    let id = &record.remote_log_segment_id;
    let topic_partition = &id.topic_id_partition;
    check_partition(topic_partition.name.as_str(), topic_partition.partition)?;
    Ok(SegmentStateChange {
        id: SegmentId(id.id),
        topic: Arc::from(topic_partition.name.as_str()),
        partition: TopicPartitionId {
            topic: TopicId(topic_partition.id),
            partition: topic_partition.partition,
        },
        state,
        custom: record.custom_metadata,
        broker: record.broker_id,
        at: Millis(record.event_timestamp_ms),
    })
}

/// Checks a topic name and a partition number. Both become parts of object names.
fn check_partition(topic: &str, partition: i32) -> Result<(), FormatError> {
    require(is_topic_name(topic), "the segment has an illegal topic name")?;
    require(partition >= 0, "the segment has a negative partition number")
}

/// Validates the segment metadata from a record or a manifest.
pub(crate) fn check_segment(segment: &RemoteSegment) -> Result<(), FormatError> {
    check_partition(&segment.topic, segment.partition.partition)?;
    require(segment.offsets.start >= 0 && !segment.offsets.is_empty(), "the segment has impossible offsets")?;
    require(i32::try_from(segment.size).is_ok(), "the segment has an impossible size")?;
    let has_epochs = !segment.epochs.is_empty() && epochs_ascend(&segment.epochs);
    require(has_epochs, "the segment's leader epochs are missing or out of order")
}

/// True if epochs and their first offsets ascend. An epoch without records has the offset of the next one.
pub(crate) fn epochs_ascend(epochs: &[(LeaderEpoch, Offset)]) -> bool {
    epochs.first().is_none_or(|(_, start)| *start >= 0) && epochs.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1)
}

#[cfg(test)]
mod tests;
