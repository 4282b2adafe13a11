//! Converts the records of consumer groups to and from Kafka's schemas for `__consumer_offsets`.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use ottla_codec::{
    StrBytes,
    persisted::offsets::{
        Record as OffsetsTopicRecord,
        consumer_group_current_member_assignment_value::TopicPartitions,
        consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol},
        consumer_group_target_assignment_member_value::TopicPartition,
        *,
    },
    text::wire,
};
use ottla_types::{TopicId, TopicPartitionId};

use super::{Encoded, member_state, text, with_epochs};
use crate::{
    Protocol, Record,
    types::{
        consumer::{ClassicDetails, Consumer, ConsumerGroupRecord, ResolvedRegex, Subscription},
        modern::{CurrentAssignment, GroupEpoch, MemberMetadata, ModernRecord, TargetEpoch},
    },
};

/// The number that encodes the first member state. Streams groups start at 1 instead.
const FIRST_STATE: i8 = 0;

/// Returns the key and the value of a record, the latter in schema version 0.
pub(super) fn encode(group: StrBytes, record: &ModernRecord<Consumer>) -> Encoded {
    let stored = match record {
        ModernRecord::Epoch(value) => OffsetsTopicRecord::ConsumerGroupMetadata(
            ConsumerGroupMetadataKey::default().with_group_id(group),
            (value.as_ref()).map(|it| {
                ConsumerGroupMetadataValue::default().with_epoch(it.epoch).with_metadata_hash(it.topics_hash)
            }),
        ),
        ModernRecord::TargetEpoch(value) => OffsetsTopicRecord::ConsumerGroupTargetAssignmentMetadata(
            ConsumerGroupTargetAssignmentMetadataKey::default().with_group_id(group),
            value.map(|it| {
                ConsumerGroupTargetAssignmentMetadataValue::default()
                    .with_assignment_epoch(it.epoch)
                    .with_assignment_timestamp(it.computed_at_ms)
            }),
        ),
        ModernRecord::Member(id, value) => OffsetsTopicRecord::ConsumerGroupMemberMetadata(
            ConsumerGroupMemberMetadataKey::default().with_group_id(group).with_member_id(wire(id)),
            value.as_deref().map(encode_member),
        ),
        ModernRecord::Target(id, value) => OffsetsTopicRecord::ConsumerGroupTargetAssignmentMember(
            ConsumerGroupTargetAssignmentMemberKey::default().with_group_id(group).with_member_id(wire(id)),
            value.as_ref().map(|tps| {
                // A target assignment has no epochs, so 0 is only a placeholder.
                let topics = by_topic(tps.iter().map(|tp| (tp, &0))).into_iter();
                let topics = topics.map(|it| {
                    TopicPartition::default().with_topic_id(it.topic_id).with_partitions(it.partitions)
                });
                ConsumerGroupTargetAssignmentMemberValue::default().with_topic_partitions(topics.collect())
            }),
        ),
        ModernRecord::Current(id, value) => OffsetsTopicRecord::ConsumerGroupCurrentMemberAssignment(
            ConsumerGroupCurrentMemberAssignmentKey::default().with_group_id(group).with_member_id(wire(id)),
            value.as_deref().map(encode_current),
        ),
        ModernRecord::Specific(ConsumerGroupRecord::Regex(regex, value)) => {
            OffsetsTopicRecord::ConsumerGroupRegularExpression(
                ConsumerGroupRegularExpressionKey::default()
                    .with_group_id(group)
                    .with_regular_expression(wire(regex)),
                value.as_deref().map(encode_regex),
            )
        }
        ModernRecord::Specific(ConsumerGroupRecord::LegacyPartitionMetadata(value)) => {
            return Ok((
                encode_key(&ConsumerGroupPartitionMetadataKey::default().with_group_id(group))?,
                value.clone(),
            ));
        }
    };
    stored.encode(0)
}

/// Returns `None` for records of other types. `raw` is the encoded value.
pub(super) fn decode(stored: &OffsetsTopicRecord, raw: Option<&[u8]>) -> Option<Record> {
    let (group, record) = match stored {
        OffsetsTopicRecord::ConsumerGroupMetadata(key, value) => {
            let epoch = value.as_ref().map(|it| GroupEpoch {
                epoch: it.epoch,
                topics_hash: it.metadata_hash,
                metadata: (),
            });
            (&key.group_id, ModernRecord::Epoch(epoch))
        }
        OffsetsTopicRecord::ConsumerGroupTargetAssignmentMetadata(key, value) => {
            let epoch = (value.as_ref()).map(|it| TargetEpoch {
                epoch: it.assignment_epoch,
                computed_at_ms: it.assignment_timestamp,
            });
            (&key.group_id, ModernRecord::TargetEpoch(epoch))
        }
        OffsetsTopicRecord::ConsumerGroupMemberMetadata(key, value) => (
            &key.group_id,
            ModernRecord::Member(text(&key.member_id), value.as_ref().map(decode_member).map(Arc::new)),
        ),
        OffsetsTopicRecord::ConsumerGroupTargetAssignmentMember(key, value) => {
            let tps = value.as_ref().map(|value| {
                let topics = value.topic_partitions.iter();
                Arc::new(
                    topics.flat_map(|it| it.partitions.iter().map(|index| tp(it.topic_id, *index))).collect(),
                )
            });
            (&key.group_id, ModernRecord::Target(text(&key.member_id), tps))
        }
        OffsetsTopicRecord::ConsumerGroupCurrentMemberAssignment(key, value) => (
            &key.group_id,
            ModernRecord::Current(text(&key.member_id), value.as_ref().map(decode_current).map(Arc::new)),
        ),
        OffsetsTopicRecord::ConsumerGroupRegularExpression(key, value) => {
            let resolved = value.as_ref().map(|it| ResolvedRegex {
                topics: it.topics.iter().map(text).collect(),
                metadata_offset: it.version,
                resolved_at_ms: it.timestamp,
            });
            (
                &key.group_id,
                ModernRecord::Specific(ConsumerGroupRecord::Regex(
                    text(&key.regular_expression),
                    resolved.map(Arc::new),
                )),
            )
        }
        OffsetsTopicRecord::ConsumerGroupPartitionMetadata(key, _) => (
            &key.group_id,
            ModernRecord::Specific(ConsumerGroupRecord::LegacyPartitionMetadata(
                raw.map(Bytes::copy_from_slice),
            )),
        ),
        _ => return None,
    };
    Some(Record::Consumer(text(group), record))
}

fn tp(topic: uuid::Uuid, partition: i32) -> TopicPartitionId {
    TopicPartitionId { topic: TopicId(topic), partition }
}

/// Returns sorted partitions with their epochs, by topic.
fn by_topic<'a>(tps: impl Iterator<Item = (&'a TopicPartitionId, &'a i32)>) -> Vec<TopicPartitions> {
    let tps: Vec<_> = tps.collect();
    debug_assert!(tps.is_sorted(), "the partitions of a topic are neighbors");
    let of_topic = |tps: &[(&TopicPartitionId, &i32)]| {
        TopicPartitions::default()
            .with_topic_id(tps[0].0.topic.0)
            .with_partitions(tps.iter().map(|(tp, _)| tp.partition).collect())
            .with_assignment_epochs(Some(tps.iter().map(|(_, epoch)| **epoch).collect()))
    };
    tps.chunk_by(|(a, _), (b, _)| a.topic == b.topic).map(of_topic).collect()
}

fn encode_current(current: &CurrentAssignment<Consumer>) -> ConsumerGroupCurrentMemberAssignmentValue {
    ConsumerGroupCurrentMemberAssignmentValue::default()
        .with_member_epoch(current.epoch)
        .with_previous_member_epoch(current.previous_epoch)
        .with_state(current.state as i8)
        .with_assigned_partitions(by_topic(current.assigned.iter()))
        .with_partitions_pending_revocation(by_topic(current.revoking.iter()))
}

fn decode_current(value: &ConsumerGroupCurrentMemberAssignmentValue) -> CurrentAssignment<Consumer> {
    let tps = |topics: &[TopicPartitions]| {
        let mut tps = BTreeMap::new();
        for topic in topics {
            let partitions =
                with_epochs(&topic.partitions, topic.assignment_epochs.as_ref(), value.member_epoch);
            tps.extend(partitions.into_iter().map(|(index, epoch)| (tp(topic.topic_id, index), epoch)));
        }
        tps
    };
    CurrentAssignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: member_state(value.state, FIRST_STATE),
        assigned: tps(&value.assigned_partitions),
        revoking: tps(&value.partitions_pending_revocation),
    }
}

fn encode_member(metadata: &MemberMetadata<Consumer>) -> ConsumerGroupMemberMetadataValue {
    let protocol = |it: &Protocol| {
        ClassicProtocol::default().with_name(wire(&it.name)).with_metadata(it.metadata.clone())
    };
    let classic = metadata.details.classic.as_ref().map(|classic| {
        ClassicMemberMetadata::default()
            .with_session_timeout_ms(classic.session_timeout_ms)
            .with_supported_protocols(classic.protocols.iter().map(protocol).collect())
    });
    ConsumerGroupMemberMetadataValue::default()
        .with_instance_id(metadata.instance_id.as_deref().map(wire))
        .with_rack_id(metadata.rack_id.as_deref().map(wire))
        .with_client_id(wire(&metadata.client_id))
        .with_client_host(wire(&metadata.client_host))
        .with_subscribed_topic_names(metadata.details.topics.iter().map(|topic| wire(topic)).collect())
        .with_subscribed_topic_regex(Some(wire(&metadata.details.regex)))
        .with_rebalance_timeout_ms(metadata.rebalance_timeout_ms)
        .with_server_assignor(metadata.details.assignor.as_deref().map(wire))
        .with_classic_member_metadata(classic)
}

fn decode_member(value: &ConsumerGroupMemberMetadataValue) -> MemberMetadata<Consumer> {
    let protocol = |it: &ClassicProtocol| Protocol { name: text(&it.name), metadata: it.metadata.clone() };
    let classic = value.classic_member_metadata.as_ref().map(|classic| ClassicDetails {
        session_timeout_ms: classic.session_timeout_ms,
        protocols: classic.supported_protocols.iter().map(protocol).collect(),
    });
    MemberMetadata {
        instance_id: value.instance_id.as_ref().map(text),
        rack_id: value.rack_id.as_ref().map(text),
        client_id: text(&value.client_id),
        client_host: text(&value.client_host),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        details: Subscription {
            topics: Arc::new(value.subscribed_topic_names.iter().map(text).collect()),
            regex: value.subscribed_topic_regex.as_ref().map(text).unwrap_or_default(),
            assignor: value.server_assignor.as_ref().map(text),
            classic: classic.map(Arc::new),
        },
    }
}

fn encode_regex(resolved: &ResolvedRegex) -> ConsumerGroupRegularExpressionValue {
    ConsumerGroupRegularExpressionValue::default()
        .with_topics(resolved.topics.iter().map(|topic| wire(topic)).collect())
        .with_version(resolved.metadata_offset)
        .with_timestamp(resolved.resolved_at_ms)
}
