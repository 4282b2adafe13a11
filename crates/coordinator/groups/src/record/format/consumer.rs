//! Converts the records of consumer groups to and from Kafka's schemas for `__consumer_offsets`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use ottla_codec::{
    StrBytes,
    persisted::offsets::{
        Record as Stored,
        consumer_group_current_member_assignment_value::TopicPartitions,
        consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol},
        consumer_group_target_assignment_member_value::TopicPartition,
        *,
    },
    text::wire,
};
use ottla_types::{TopicId, TopicPartitionId};

use super::{
    Encoded, decode_shared, member_state, partition_ids, per_topic, target_epoch, text, with_epochs,
};
use crate::{
    Protocol, Record,
    types::{
        consumer::{ClassicDetails, Consumer, ConsumerGroupRecord, ResolvedRegex, Subscription},
        modern::{CurrentAssignment, GroupEpoch, MemberMetadata, ModernRecord},
    },
};

/// The number that encodes the first member state. Streams groups start at 1 instead.
const FIRST_STATE: i8 = 0;

/// Returns the key and the value of a record, the latter in schema version 0.
pub(super) fn encode(group: StrBytes, record: &ModernRecord<Consumer>) -> Encoded {
    let stored = match record {
        ModernRecord::Epoch(value) => Stored::ConsumerGroupMetadata(
            ConsumerGroupMetadataKey::default().with_group_id(group),
            (value.as_ref()).map(|it| {
                ConsumerGroupMetadataValue::default().with_epoch(it.epoch).with_metadata_hash(it.topics_hash)
            }),
        ),
        ModernRecord::TargetEpoch(value) => Stored::ConsumerGroupTargetAssignmentMetadata(
            ConsumerGroupTargetAssignmentMetadataKey::default().with_group_id(group),
            value.map(|it| {
                ConsumerGroupTargetAssignmentMetadataValue::default()
                    .with_assignment_epoch(it.epoch)
                    .with_assignment_timestamp(it.computed_at_ms)
            }),
        ),
        ModernRecord::Member(id, value) => Stored::ConsumerGroupMemberMetadata(
            ConsumerGroupMemberMetadataKey::default().with_group_id(group).with_member_id(wire(id)),
            value.as_deref().map(encode_member),
        ),
        ModernRecord::Target(id, value) => Stored::ConsumerGroupTargetAssignmentMember(
            ConsumerGroupTargetAssignmentMemberKey::default().with_group_id(group).with_member_id(wire(id)),
            value.as_deref().map(encode_target),
        ),
        ModernRecord::Current(id, value) => Stored::ConsumerGroupCurrentMemberAssignment(
            ConsumerGroupCurrentMemberAssignmentKey::default().with_group_id(group).with_member_id(wire(id)),
            value.as_deref().map(encode_current),
        ),
        ModernRecord::Specific(ConsumerGroupRecord::Regex(regex, value)) => {
            Stored::ConsumerGroupRegularExpression(
                ConsumerGroupRegularExpressionKey::default()
                    .with_group_id(group)
                    .with_regular_expression(wire(regex)),
                value.as_deref().map(encode_regex),
            )
        }
        ModernRecord::Specific(ConsumerGroupRecord::LegacyPartitionMetadata(value)) => {
            let key = ConsumerGroupPartitionMetadataKey::default().with_group_id(group);
            return Ok((encode_key(&key)?, value.clone()));
        }
    };
    stored.encode(0)
}

/// Returns `None` for records of other types. `raw` is the encoded value.
pub(super) fn decode(stored: &Stored, raw: Option<&[u8]>) -> Option<Record> {
    let (group, record) = match stored {
        Stored::ConsumerGroupMetadata(key, value) => {
            let epoch = value.as_ref().map(|it| GroupEpoch {
                epoch: it.epoch,
                topics_hash: it.metadata_hash,
                metadata: (),
            });
            (&key.group_id, ModernRecord::Epoch(epoch))
        }
        Stored::ConsumerGroupTargetAssignmentMetadata(key, value) => {
            let epoch = value.as_ref().map(|it| target_epoch(it.assignment_epoch, it.assignment_timestamp));
            (&key.group_id, ModernRecord::TargetEpoch(epoch))
        }
        Stored::ConsumerGroupMemberMetadata(key, value) => {
            (&key.group_id, ModernRecord::Member(text(&key.member_id), decode_shared(value, decode_member)))
        }
        Stored::ConsumerGroupTargetAssignmentMember(key, value) => {
            (&key.group_id, ModernRecord::Target(text(&key.member_id), decode_shared(value, decode_target)))
        }
        Stored::ConsumerGroupCurrentMemberAssignment(key, value) => {
            (&key.group_id, ModernRecord::Current(text(&key.member_id), decode_shared(value, decode_current)))
        }
        Stored::ConsumerGroupRegularExpression(key, value) => {
            let regex =
                ConsumerGroupRecord::Regex(text(&key.regular_expression), decode_shared(value, decode_regex));
            (&key.group_id, ModernRecord::Specific(regex))
        }
        Stored::ConsumerGroupPartitionMetadata(key, _) => {
            let legacy = ConsumerGroupRecord::LegacyPartitionMetadata(raw.map(Bytes::copy_from_slice));
            (&key.group_id, ModernRecord::Specific(legacy))
        }
        _ => return None,
    };
    Some(Record::Consumer(text(group), record))
}

fn encode_target(target: &BTreeSet<TopicPartitionId>) -> ConsumerGroupTargetAssignmentMemberValue {
    let entry = |id, partitions| TopicPartition::default().with_topic_id(id).with_partitions(partitions);
    ConsumerGroupTargetAssignmentMemberValue::default().with_topic_partitions(per_topic(target.iter(), entry))
}

fn decode_target(value: &ConsumerGroupTargetAssignmentMemberValue) -> BTreeSet<TopicPartitionId> {
    value.topic_partitions.iter().flat_map(|it| partition_ids(it.topic_id, &it.partitions)).collect()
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
            let id = TopicId(topic.topic_id);
            let partitions =
                with_epochs(&topic.partitions, topic.assignment_epochs.as_ref(), value.member_epoch);
            tps.extend(
                partitions
                    .into_iter()
                    .map(|(partition, epoch)| (TopicPartitionId { topic: id, partition }, epoch)),
            );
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

fn decode_regex(value: &ConsumerGroupRegularExpressionValue) -> ResolvedRegex {
    let topics = value.topics.iter().map(text).collect();
    ResolvedRegex { topics, metadata_offset: value.version, resolved_at_ms: value.timestamp }
}
