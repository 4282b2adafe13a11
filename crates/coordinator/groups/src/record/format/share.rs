//! Converts the records of share groups to and from Kafka's schemas for `__consumer_offsets`.

use std::{collections::BTreeMap, sync::Arc};

use ottla_codec::{
    StrBytes,
    persisted::offsets::{
        Record as OffsetsTopicRecord,
        share_group_current_member_assignment_value::TopicPartitions,
        share_group_state_partition_metadata_value::{TopicInfo, TopicPartitionsInfo},
        share_group_target_assignment_member_value::TopicPartition,
        *,
    },
    text::wire,
};
use ottla_types::{CollectTree, TopicId, TopicPartitionId};
use uuid::Uuid;

use super::{Encoded, text};
use crate::{
    Record,
    types::{
        modern::{CurrentAssignment, GroupEpoch, MemberMetadata, ModernRecord, TargetEpoch},
        share::{Share, StatePartitions, StateTopic},
    },
};

/// Returns the key and the value of a record, the latter in schema version 0.
pub(super) fn encode(group: StrBytes, record: &ModernRecord<Share>) -> Encoded {
    let stored = match record {
        ModernRecord::Epoch(value) => OffsetsTopicRecord::ShareGroupMetadata(
            ShareGroupMetadataKey::default().with_group_id(group),
            (value.as_ref()).map(|it| {
                ShareGroupMetadataValue::default().with_epoch(it.epoch).with_metadata_hash(it.topics_hash)
            }),
        ),
        ModernRecord::TargetEpoch(value) => OffsetsTopicRecord::ShareGroupTargetAssignmentMetadata(
            ShareGroupTargetAssignmentMetadataKey::default().with_group_id(group),
            value.map(|it| {
                ShareGroupTargetAssignmentMetadataValue::default()
                    .with_assignment_epoch(it.epoch)
                    .with_assignment_timestamp(it.computed_at_ms)
            }),
        ),
        ModernRecord::Member(id, value) => OffsetsTopicRecord::ShareGroupMemberMetadata(
            ShareGroupMemberMetadataKey::default().with_group_id(group).with_member_id(wire(id)),
            value.as_deref().map(encode_member),
        ),
        ModernRecord::Target(id, value) => OffsetsTopicRecord::ShareGroupTargetAssignmentMember(
            ShareGroupTargetAssignmentMemberKey::default().with_group_id(group).with_member_id(wire(id)),
            value.as_ref().map(|tps| {
                let topics = by_topic(tps.iter()).into_iter();
                let topics =
                    topics.map(|(id, it)| TopicPartition::default().with_topic_id(id).with_partitions(it));
                ShareGroupTargetAssignmentMemberValue::default().with_topic_partitions(topics.collect())
            }),
        ),
        ModernRecord::Current(id, value) => OffsetsTopicRecord::ShareGroupCurrentMemberAssignment(
            ShareGroupCurrentMemberAssignmentKey::default().with_group_id(group).with_member_id(wire(id)),
            value.as_deref().map(encode_current),
        ),
        ModernRecord::Specific(value) => OffsetsTopicRecord::ShareGroupStatePartitionMetadata(
            ShareGroupStatePartitionMetadataKey::default().with_group_id(group),
            value.as_deref().map(encode_partitions),
        ),
    };
    stored.encode(0)
}

/// Returns `None` for records of other types.
pub(super) fn decode(stored: &OffsetsTopicRecord) -> Option<Record> {
    let (group, record): (_, ModernRecord<Share>) = match stored {
        OffsetsTopicRecord::ShareGroupMetadata(key, value) => {
            let epoch = (value.as_ref()).map(|it| GroupEpoch {
                epoch: it.epoch,
                topics_hash: it.metadata_hash,
                metadata: (),
            });
            (&key.group_id, ModernRecord::Epoch(epoch))
        }
        OffsetsTopicRecord::ShareGroupTargetAssignmentMetadata(key, value) => {
            let epoch = (value.as_ref()).map(|it| TargetEpoch {
                epoch: it.assignment_epoch,
                computed_at_ms: it.assignment_timestamp,
            });
            (&key.group_id, ModernRecord::TargetEpoch(epoch))
        }
        OffsetsTopicRecord::ShareGroupMemberMetadata(key, value) => (
            &key.group_id,
            ModernRecord::Member(text(&key.member_id), value.as_ref().map(decode_member).map(Arc::new)),
        ),
        OffsetsTopicRecord::ShareGroupTargetAssignmentMember(key, value) => {
            let target = value.as_ref().map(|value| {
                Arc::new(
                    value.topic_partitions.iter().flat_map(|it| tps(it.topic_id, &it.partitions)).collect(),
                )
            });
            (&key.group_id, ModernRecord::Target(text(&key.member_id), target))
        }
        OffsetsTopicRecord::ShareGroupCurrentMemberAssignment(key, value) => (
            &key.group_id,
            ModernRecord::Current(text(&key.member_id), value.as_ref().map(decode_current).map(Arc::new)),
        ),
        OffsetsTopicRecord::ShareGroupStatePartitionMetadata(key, value) => {
            (&key.group_id, ModernRecord::Specific(value.as_ref().map(decode_partitions).map(Arc::new)))
        }
        _ => return None,
    };
    Some(Record::Share(text(group), record))
}

fn tps(topic: Uuid, partitions: &[i32]) -> impl Iterator<Item = TopicPartitionId> {
    partitions.iter().map(move |&partition| TopicPartitionId { topic: TopicId(topic), partition })
}

fn by_topic<'a>(tps: impl Iterator<Item = &'a TopicPartitionId>) -> BTreeMap<Uuid, Vec<i32>> {
    let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    tps.for_each(|tp| topics.entry(tp.topic.0).or_default().push(tp.partition));
    topics
}

fn encode_member(metadata: &MemberMetadata<Share>) -> ShareGroupMemberMetadataValue {
    ShareGroupMemberMetadataValue::default()
        .with_rack_id(metadata.rack_id.as_deref().map(wire))
        .with_client_id(wire(&metadata.client_id))
        .with_client_host(wire(&metadata.client_host))
        .with_subscribed_topic_names(metadata.details.iter().map(|topic| wire(topic)).collect())
}

fn decode_member(value: &ShareGroupMemberMetadataValue) -> MemberMetadata<Share> {
    MemberMetadata {
        rack_id: value.rack_id.as_ref().map(text),
        client_id: text(&value.client_id),
        client_host: text(&value.client_host),
        details: Arc::new(value.subscribed_topic_names.iter().map(text).collect()),
        ..MemberMetadata::default()
    }
}

fn encode_current(current: &CurrentAssignment<Share>) -> ShareGroupCurrentMemberAssignmentValue {
    let topics = by_topic(current.assigned.keys()).into_iter();
    let topics = topics.map(|(id, it)| TopicPartitions::default().with_topic_id(id).with_partitions(it));
    ShareGroupCurrentMemberAssignmentValue::default()
        .with_member_epoch(current.epoch)
        .with_previous_member_epoch(current.previous_epoch)
        .with_state(current.state as i8)
        .with_assigned_partitions(topics.collect())
}

/// Decodes a current assignment as stable, which is the only state that members of share groups have.
fn decode_current(value: &ShareGroupCurrentMemberAssignmentValue) -> CurrentAssignment<Share> {
    let assigned = value.assigned_partitions.iter().flat_map(|it| tps(it.topic_id, &it.partitions));
    CurrentAssignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        assigned: assigned.map(|tp| (tp, 0)).collect_tree(),
        ..CurrentAssignment::default()
    }
}

fn encode_partitions(state: &StatePartitions) -> ShareGroupStatePartitionMetadataValue {
    let topic = |(id, topic): (&TopicId, &StateTopic)| {
        TopicPartitionsInfo::default()
            .with_topic_id(id.0)
            .with_topic_name(wire(&topic.name))
            .with_partitions(topic.partitions.iter().copied().collect())
    };
    let deleting = state
        .deleting
        .iter()
        .map(|(id, name)| TopicInfo::default().with_topic_id(id.0).with_topic_name(wire(name)));
    ShareGroupStatePartitionMetadataValue::default()
        .with_initializing_topics(state.initializing.iter().map(topic).collect())
        .with_initialized_topics(state.initialized.iter().map(topic).collect())
        .with_deleting_topics(deleting.collect())
}

fn decode_partitions(value: &ShareGroupStatePartitionMetadataValue) -> StatePartitions {
    let topic = |it: &TopicPartitionsInfo| {
        let partitions = it.partitions.iter().copied().collect_tree();
        (TopicId(it.topic_id), StateTopic { name: text(&it.topic_name), partitions })
    };
    StatePartitions {
        initializing: value.initializing_topics.iter().map(topic).collect_tree(),
        initialized: value.initialized_topics.iter().map(topic).collect_tree(),
        deleting: value
            .deleting_topics
            .iter()
            .map(|it| (TopicId(it.topic_id), text(&it.topic_name)))
            .collect_tree(),
    }
}
