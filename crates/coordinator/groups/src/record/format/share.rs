//! Converts the records of share groups to and from Kafka's schemas for `__consumer_offsets`.

use std::{collections::BTreeSet, sync::Arc};

use ottla_codec::{
    StrBytes,
    persisted::offsets::{
        Record as Stored,
        share_group_current_member_assignment_value::TopicPartitions,
        share_group_state_partition_metadata_value::{TopicInfo, TopicPartitionsInfo},
        share_group_target_assignment_member_value::TopicPartition,
        *,
    },
    text::wire,
};
use ottla_types::{CollectTree, TopicId, TopicPartitionId};

use super::{Encoded, decode_shared, partition_ids, per_topic, target_epoch, text};
use crate::{
    Record,
    types::{
        modern::{CurrentAssignment, GroupEpoch, MemberMetadata, ModernRecord},
        share::{Share, StatePartitions, StateTopic},
    },
};

/// Returns the key and the value of a record, the latter in schema version 0.
pub(super) fn encode(group: StrBytes, record: &ModernRecord<Share>) -> Encoded {
    let stored = match record {
        ModernRecord::Epoch(value) => Stored::ShareGroupMetadata(
            ShareGroupMetadataKey::default().with_group_id(group),
            (value.as_ref()).map(|it| {
                ShareGroupMetadataValue::default().with_epoch(it.epoch).with_metadata_hash(it.topics_hash)
            }),
        ),
        ModernRecord::TargetEpoch(value) => Stored::ShareGroupTargetAssignmentMetadata(
            ShareGroupTargetAssignmentMetadataKey::default().with_group_id(group),
            value.map(|it| {
                ShareGroupTargetAssignmentMetadataValue::default()
                    .with_assignment_epoch(it.epoch)
                    .with_assignment_timestamp(it.computed_at_ms)
            }),
        ),
        ModernRecord::Member(id, value) => Stored::ShareGroupMemberMetadata(
            ShareGroupMemberMetadataKey::default().with_group_id(group).with_member_id(wire(id)),
            value.as_deref().map(encode_member),
        ),
        ModernRecord::Target(id, value) => Stored::ShareGroupTargetAssignmentMember(
            ShareGroupTargetAssignmentMemberKey::default().with_group_id(group).with_member_id(wire(id)),
            value.as_deref().map(encode_target),
        ),
        ModernRecord::Current(id, value) => Stored::ShareGroupCurrentMemberAssignment(
            ShareGroupCurrentMemberAssignmentKey::default().with_group_id(group).with_member_id(wire(id)),
            value.as_deref().map(encode_current),
        ),
        ModernRecord::Specific(value) => Stored::ShareGroupStatePartitionMetadata(
            ShareGroupStatePartitionMetadataKey::default().with_group_id(group),
            value.as_deref().map(encode_partitions),
        ),
    };
    stored.encode(0)
}

/// Returns `None` for records of other types.
pub(super) fn decode(stored: &Stored) -> Option<Record> {
    let (group, record): (_, ModernRecord<Share>) = match stored {
        Stored::ShareGroupMetadata(key, value) => {
            let epoch = (value.as_ref()).map(|it| GroupEpoch {
                epoch: it.epoch,
                topics_hash: it.metadata_hash,
                metadata: (),
            });
            (&key.group_id, ModernRecord::Epoch(epoch))
        }
        Stored::ShareGroupTargetAssignmentMetadata(key, value) => {
            let epoch = value.as_ref().map(|it| target_epoch(it.assignment_epoch, it.assignment_timestamp));
            (&key.group_id, ModernRecord::TargetEpoch(epoch))
        }
        Stored::ShareGroupMemberMetadata(key, value) => {
            (&key.group_id, ModernRecord::Member(text(&key.member_id), decode_shared(value, decode_member)))
        }
        Stored::ShareGroupTargetAssignmentMember(key, value) => {
            (&key.group_id, ModernRecord::Target(text(&key.member_id), decode_shared(value, decode_target)))
        }
        Stored::ShareGroupCurrentMemberAssignment(key, value) => {
            (&key.group_id, ModernRecord::Current(text(&key.member_id), decode_shared(value, decode_current)))
        }
        Stored::ShareGroupStatePartitionMetadata(key, value) => {
            (&key.group_id, ModernRecord::Specific(decode_shared(value, decode_partitions)))
        }
        _ => return None,
    };
    Some(Record::Share(text(group), record))
}

fn encode_target(target: &BTreeSet<TopicPartitionId>) -> ShareGroupTargetAssignmentMemberValue {
    let entry = |id, partitions| TopicPartition::default().with_topic_id(id).with_partitions(partitions);
    ShareGroupTargetAssignmentMemberValue::default().with_topic_partitions(per_topic(target.iter(), entry))
}

fn decode_target(value: &ShareGroupTargetAssignmentMemberValue) -> BTreeSet<TopicPartitionId> {
    value.topic_partitions.iter().flat_map(|it| partition_ids(it.topic_id, &it.partitions)).collect()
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
    let entry = |id, partitions| TopicPartitions::default().with_topic_id(id).with_partitions(partitions);
    ShareGroupCurrentMemberAssignmentValue::default()
        .with_member_epoch(current.epoch)
        .with_previous_member_epoch(current.previous_epoch)
        .with_state(current.state as i8)
        .with_assigned_partitions(per_topic(current.assigned.keys(), entry))
}

/// Decodes a current assignment as stable, which is the only state that members of share groups have.
fn decode_current(value: &ShareGroupCurrentMemberAssignmentValue) -> CurrentAssignment<Share> {
    let assigned = value.assigned_partitions.iter().flat_map(|it| partition_ids(it.topic_id, &it.partitions));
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
