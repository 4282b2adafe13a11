//! Kafka's encoding of the records. Writes what Kafka 4.4 writes, and reads what every older broker wrote.

mod consumer;
mod share;
mod streams;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use ottla_codec::{
    DecodeError, EncodeError, StrBytes,
    persisted::{
        control::{ControlType, EndTxnMarker, encode_marker},
        offsets::{
            GroupMetadataKey, GroupMetadataValue, LegacyOffsetCommitKey, OffsetCommitKey, OffsetCommitValue,
            Record as OffsetsTopicRecord, decode_key, decode_versioned, encode_key, encode_versioned,
            group_metadata_value::MemberMetadata, read_version,
        },
        versioned::RecordKey,
    },
    text::wire,
};
use ottla_types::{TopicId, TopicPartitionId};
use uuid::Uuid;

use super::{CommittedOffset, GroupSnapshot, MemberSnapshot, Record, RecordError};
use crate::{modern::TargetEpoch, types::modern::MemberState};

/// Version in which group values are written. Older brokers cannot read later versions (KIP-915).
const GROUP_VERSION: i16 = 3;
/// Version in which offset values are written: the first one with a topic id.
const OFFSET_VERSION: i16 = 4;
/// Version of an offset's value with an expiry time.
const EXPIRING_OFFSET_VERSION: i16 = 1;
/// An empty tagged field with this tag marks an offset that a mirror has replicated. Kafka ignores it.
const MIRRORED_TAG: i32 = 10_000;

/// The key and the value of a record. A tombstone has no value.
type Encoded = Result<(Bytes, Option<Bytes>), EncodeError>;

impl Record {
    /// Returns key and value. A tombstone has no value.
    ///
    /// # Errors
    /// If a name is too long for the format.
    pub fn encode(&self) -> Result<(Bytes, Option<Bytes>), RecordError> {
        self.try_encode().map_err(|_| RecordError("a name is longer than a record can hold"))
    }

    fn try_encode(&self) -> Encoded {
        Ok(match self {
            Self::Offset { group, topic, partition, value } => {
                (offset_key(group, topic, *partition)?, Some(encode_offset(value)?))
            }
            Self::OffsetTombstone { group, topic, partition } => {
                (offset_key(group, topic, *partition)?, None)
            }
            Self::Group { group, value } => (group_key(group)?, Some(encode_group(value)?)),
            Self::GroupTombstone { group } => (group_key(group)?, None),
            Self::Consumer(group, record) => consumer::encode(wire(group), record)?,
            Self::Streams(group, record) => streams::encode(wire(group), record)?,
            Self::Share(group, record) => share::encode(wire(group), record)?,
            Self::TransactionalOffset { offset, .. } => offset.try_encode()?,
            Self::TransactionEnd { marker, .. } => {
                let kind = if marker.commit { ControlType::Commit } else { ControlType::Abort };
                let value = encode_marker(&EndTxnMarker { coordinator_epoch: marker.coordinator_epoch });
                (Bytes::copy_from_slice(&kind.key()), Some(Bytes::copy_from_slice(&value)))
            }
        })
    }

    /// Decodes a record. Returns `None` for types of record that Kafka 4.4 does not have.
    ///
    /// # Errors
    /// If key or value are malformed or have an unknown version.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, RecordError> {
        Self::try_decode(key, value).map_err(|_| RecordError("malformed, or of an unknown version"))
    }

    fn try_decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, DecodeError> {
        let record = match read_version(key)? {
            LegacyOffsetCommitKey::TYPE => {
                let key: LegacyOffsetCommitKey = decode_key(key)?;
                decode_offset(text(&key.group), text(&key.topic), key.partition, value)?
            }
            OffsetCommitKey::TYPE => {
                let key: OffsetCommitKey = decode_key(key)?;
                decode_offset(text(&key.group), text(&key.topic), key.partition, value)?
            }
            GroupMetadataKey::TYPE => {
                let key: GroupMetadataKey = decode_key(key)?;
                decode_group(text(&key.group), value)?
            }
            other if OffsetsTopicRecord::names(other).is_none() => return Ok(None),
            _ => return Ok(decode_modern(&OffsetsTopicRecord::decode(key, value)?, value)),
        };
        Ok(Some(record))
    }
}

/// Returns a record of a consumer group, Streams group or share group. `value` is the encoded value.
fn decode_modern(stored: &OffsetsTopicRecord, value: Option<&[u8]>) -> Option<Record> {
    consumer::decode(stored, value).or_else(|| streams::decode(stored)).or_else(|| share::decode(stored))
}

/// Decodes a member's state. `first` is the number of the first state in this record type. An unknown number
/// is treated as `Unreleased`, so that the member is reconciled again.
fn member_state(number: i8, first: i8) -> MemberState {
    match number.wrapping_sub(first) {
        0 => MemberState::Stable,
        1 => MemberState::Unrevoked,
        _ => MemberState::Unreleased,
    }
}

/// Returns partitions with the epochs of their assignment. Brokers before Kafka 4.3 wrote no such epochs.
fn with_epochs(partitions: &[i32], epochs: Option<&Vec<i32>>, member_epoch: i32) -> Vec<(i32, i32)> {
    let epochs = epochs.filter(|epochs| epochs.len() == partitions.len());
    let epoch = |index: usize| epochs.map_or(member_epoch.max(0), |epochs| epochs[index]);
    partitions.iter().enumerate().map(|(index, partition)| (*partition, epoch(index))).collect()
}

/// Returns the ids of some partitions of a topic.
fn partition_ids(topic: Uuid, partitions: &[i32]) -> impl Iterator<Item = TopicPartitionId> {
    partitions.iter().map(move |&partition| TopicPartitionId { topic: TopicId(topic), partition })
}

/// Returns one entry for each topic, which `entry` builds from the topic's id and partitions.
fn per_topic<'a, T>(
    ids: impl Iterator<Item = &'a TopicPartitionId>,
    entry: fn(Uuid, Vec<i32>) -> T,
) -> Vec<T> {
    let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    ids.for_each(|id| topics.entry(id.topic.0).or_default().push(id.partition));
    topics.into_iter().map(|(topic, partitions)| entry(topic, partitions)).collect()
}

fn target_epoch(epoch: i32, computed_at_ms: i64) -> TargetEpoch {
    TargetEpoch { epoch, computed_at_ms }
}

/// Decodes a record's value, unless the record is a tombstone.
fn decode_shared<V, T>(value: &Option<V>, decode: fn(&V) -> T) -> Option<Arc<T>> {
    value.as_ref().map(decode).map(Arc::new)
}

fn text(bytes: &StrBytes) -> Arc<str> {
    Arc::from(bytes.as_str())
}

fn offset_key(group: &str, topic: &str, partition: i32) -> Result<Bytes, EncodeError> {
    let key =
        OffsetCommitKey::default().with_group(wire(group)).with_topic(wire(topic)).with_partition(partition);
    encode_key(&key)
}

fn group_key(group: &str) -> Result<Bytes, EncodeError> {
    encode_key(&GroupMetadataKey::default().with_group(wire(group)))
}

fn encode_offset(value: &CommittedOffset) -> Result<Bytes, EncodeError> {
    let record = OffsetCommitValue::default()
        .with_offset(value.offset)
        .with_metadata(wire(&value.metadata))
        .with_commit_timestamp(value.commit_timestamp_ms);
    match value.expire_timestamp_ms {
        Some(at) => encode_versioned(EXPIRING_OFFSET_VERSION, &record.with_expire_timestamp(at)),
        None => {
            let mut record = record.with_leader_epoch(value.leader_epoch).with_topic_id(value.topic_id.0);
            if value.is_mirrored {
                record.unknown_tagged_fields.insert(MIRRORED_TAG, Bytes::new());
            }
            encode_versioned(OFFSET_VERSION, &record)
        }
    }
}

fn encode_group(value: &GroupSnapshot) -> Result<Bytes, EncodeError> {
    let member = |member: &MemberSnapshot| {
        MemberMetadata::default()
            .with_member_id(wire(&member.member_id))
            .with_group_instance_id(member.group_instance_id.as_deref().map(wire))
            .with_client_id(wire(&member.client_id))
            .with_client_host(wire(&member.client_host))
            .with_rebalance_timeout(member.rebalance_timeout_ms)
            .with_session_timeout(member.session_timeout_ms)
            .with_subscription(member.subscription.clone())
            .with_assignment(member.assignment.clone())
    };
    let record = GroupMetadataValue::default()
        .with_protocol_type(wire(&value.protocol_type))
        .with_generation(value.generation)
        .with_protocol(value.protocol.as_deref().map(wire))
        .with_leader(value.leader.as_deref().map(wire))
        .with_current_state_timestamp(value.state_since_ms.unwrap_or(-1))
        .with_members(value.members.iter().map(member).collect());
    encode_versioned(GROUP_VERSION, &record)
}

fn decode_offset(
    group: Arc<str>,
    topic: Arc<str>,
    partition: i32,
    value: Option<&[u8]>,
) -> Result<Record, DecodeError> {
    let Some(value) = value else { return Ok(Record::OffsetTombstone { group, topic, partition }) };
    let value: OffsetCommitValue = decode_versioned(value)?;
    let value = CommittedOffset {
        offset: value.offset,
        leader_epoch: value.leader_epoch,
        metadata: text(&value.metadata),
        commit_timestamp_ms: value.commit_timestamp,
        expire_timestamp_ms: Some(value.expire_timestamp).filter(|at| *at != -1),
        topic_id: TopicId(value.topic_id),
        is_mirrored: value.unknown_tagged_fields.contains_key(&MIRRORED_TAG),
    };
    Ok(Record::Offset { group, topic, partition, value })
}

fn decode_group(group: Arc<str>, value: Option<&[u8]>) -> Result<Record, DecodeError> {
    let Some(value) = value else { return Ok(Record::GroupTombstone { group }) };
    let value: GroupMetadataValue = decode_versioned(value)?;
    let member = |member: &MemberMetadata| MemberSnapshot {
        member_id: text(&member.member_id),
        group_instance_id: member.group_instance_id.as_ref().map(text),
        client_id: text(&member.client_id),
        client_host: text(&member.client_host),
        // Version 0 has no rebalance timeout. The session timeout was used for both.
        rebalance_timeout_ms: match member.rebalance_timeout {
            -1 => member.session_timeout,
            given => given,
        },
        session_timeout_ms: member.session_timeout,
        subscription: member.subscription.clone(),
        assignment: member.assignment.clone(),
    };
    let value = GroupSnapshot {
        protocol_type: text(&value.protocol_type),
        generation: value.generation,
        protocol: value.protocol.as_ref().map(text),
        leader: value.leader.as_ref().map(text),
        state_since_ms: Some(value.current_state_timestamp).filter(|at| *at != -1),
        members: value.members.iter().map(member).collect(),
    };
    Ok(Record::Group { group, value })
}

#[cfg(test)]
mod tests;
