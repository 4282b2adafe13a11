//! Converts the records of Streams groups to and from Kafka's schemas for `__consumer_offsets`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_codec::{
    StrBytes,
    persisted::offsets::{
        Record as Stored, streams_group_current_member_assignment_value::TaskIds,
        streams_group_member_metadata_value as member, streams_group_metadata_value::LastAssignmentConfig,
        streams_group_target_assignment_member_value as target, streams_group_topology_value as topology, *,
    },
    text::wire,
};
use ottla_types::CollectTree;

use super::{Encoded, decode_shared, member_state, target_epoch, text, with_epochs};
use crate::{
    Record,
    types::{
        modern::{CurrentAssignment, GroupEpoch, MemberMetadata, ModernRecord},
        streams::{
            AssignorSettings, CopartitionGroup, Endpoint, Process, Role, Streams, StreamsMetadata,
            Subtopology, Task, TopicInfo, Topology,
        },
    },
};

const ROLES: [Role; 3] = [Role::Active, Role::Standby, Role::Warmup];
/// The number that encodes the first member state. Consumer groups start at 0 instead.
const FIRST_STATE: i8 = 1;
const STANDBY_REPLICAS: &str = "num.standby.replicas";
const RACK_AWARE_TAGS: &str = "rack.aware.assignment.tags";

/// Returns the key and the value of a record, the latter in schema version 0.
pub(super) fn encode(group: StrBytes, record: &ModernRecord<Streams>) -> Encoded {
    let stored = match record {
        ModernRecord::Epoch(value) => Stored::StreamsGroupMetadata(
            StreamsGroupMetadataKey::default().with_group_id(group),
            value.as_ref().map(encode_epoch),
        ),
        ModernRecord::TargetEpoch(value) => Stored::StreamsGroupTargetAssignmentMetadata(
            StreamsGroupTargetAssignmentMetadataKey::default().with_group_id(group),
            value.map(|it| {
                StreamsGroupTargetAssignmentMetadataValue::default()
                    .with_assignment_epoch(it.epoch)
                    .with_assignment_timestamp(it.computed_at_ms)
            }),
        ),
        ModernRecord::Member(id, value) => Stored::StreamsGroupMemberMetadata(
            StreamsGroupMemberMetadataKey::default().with_group_id(group).with_member_id(wire(id)),
            value.as_deref().map(encode_member),
        ),
        ModernRecord::Target(id, value) => Stored::StreamsGroupTargetAssignmentMember(
            StreamsGroupTargetAssignmentMemberKey::default().with_group_id(group).with_member_id(wire(id)),
            value.as_deref().map(encode_target),
        ),
        ModernRecord::Current(id, value) => Stored::StreamsGroupCurrentMemberAssignment(
            StreamsGroupCurrentMemberAssignmentKey::default().with_group_id(group).with_member_id(wire(id)),
            value.as_deref().map(encode_current),
        ),
        ModernRecord::Specific(value) => Stored::StreamsGroupTopology(
            StreamsGroupTopologyKey::default().with_group_id(group),
            value.as_deref().map(encode_topology),
        ),
    };
    stored.encode(0)
}

/// Returns `None` for records of other types.
pub(super) fn decode(stored: &Stored) -> Option<Record> {
    let (group, record) = match stored {
        Stored::StreamsGroupMetadata(key, value) => {
            (&key.group_id, ModernRecord::Epoch(value.as_ref().map(decode_epoch)))
        }
        Stored::StreamsGroupTargetAssignmentMetadata(key, value) => {
            let epoch = value.as_ref().map(|it| target_epoch(it.assignment_epoch, it.assignment_timestamp));
            (&key.group_id, ModernRecord::TargetEpoch(epoch))
        }
        Stored::StreamsGroupMemberMetadata(key, value) => {
            (&key.group_id, ModernRecord::Member(text(&key.member_id), decode_shared(value, decode_member)))
        }
        Stored::StreamsGroupTargetAssignmentMember(key, value) => {
            (&key.group_id, ModernRecord::Target(text(&key.member_id), decode_shared(value, decode_target)))
        }
        Stored::StreamsGroupCurrentMemberAssignment(key, value) => {
            (&key.group_id, ModernRecord::Current(text(&key.member_id), decode_shared(value, decode_current)))
        }
        Stored::StreamsGroupTopology(key, value) => {
            (&key.group_id, ModernRecord::Specific(decode_shared(value, decode_topology)))
        }
        _ => return None,
    };
    Some(Record::Streams(text(group), record))
}

/// The record always says that no topology description is stored, so that Kafka, too, requests the
/// description again after a coordinator change.
fn encode_epoch(value: &GroupEpoch<Streams>) -> StreamsGroupMetadataValue {
    let config =
        |key, value: String| LastAssignmentConfig::default().with_key(wire(key)).with_value(wire(&value));
    let configs = value.metadata.settings.as_ref().map(|settings| {
        let tags = Some(settings.rack_aware_tags.join(",")).filter(|tags| !tags.is_empty());
        let tags = tags.map(|tags| config(RACK_AWARE_TAGS, tags));
        [config(STANDBY_REPLICAS, settings.standby_replicas.to_string())].into_iter().chain(tags).collect()
    });
    StreamsGroupMetadataValue::default()
        .with_epoch(value.epoch)
        .with_metadata_hash(value.topics_hash)
        .with_validated_topology_epoch(value.metadata.validated_topology_epoch.unwrap_or(-1))
        .with_last_assignment_configs(configs)
}

fn decode_epoch(value: &StreamsGroupMetadataValue) -> GroupEpoch<Streams> {
    let config = |key: &str| {
        let mut configs = value.last_assignment_configs.iter().flatten();
        configs.find(|config| config.key.as_str() == key).map(|config| config.value.as_str())
    };
    let settings =
        config(STANDBY_REPLICAS).and_then(|it| it.parse().ok()).map(|standby_replicas| AssignorSettings {
            standby_replicas,
            rack_aware_tags: AssignorSettings::tags(config(RACK_AWARE_TAGS).unwrap_or_default()),
        });
    let validated_topology_epoch = Some(value.validated_topology_epoch).filter(|epoch| *epoch != -1);
    let metadata = StreamsMetadata { validated_topology_epoch, settings };
    GroupEpoch { epoch: value.epoch, topics_hash: value.metadata_hash, metadata }
}

fn encode_member(metadata: &MemberMetadata<Streams>) -> StreamsGroupMemberMetadataValue {
    let process = &metadata.details;
    let endpoint = process
        .endpoint
        .as_ref()
        .map(|it| member::Endpoint::default().with_host(wire(&it.host)).with_port(it.port));
    let tags = process.tags.iter();
    let tags =
        tags.map(|(key, value)| member::KeyValue::default().with_key(wire(key)).with_value(wire(value)));
    StreamsGroupMemberMetadataValue::default()
        .with_instance_id(metadata.instance_id.as_deref().map(wire))
        .with_rack_id(metadata.rack_id.as_deref().map(wire))
        .with_client_id(wire(&metadata.client_id))
        .with_client_host(wire(&metadata.client_host))
        .with_rebalance_timeout_ms(metadata.rebalance_timeout_ms)
        .with_topology_epoch(process.topology_epoch)
        .with_process_id(wire(&process.process_id))
        .with_user_endpoint(endpoint)
        .with_client_tags(tags.collect())
}

fn decode_member(value: &StreamsGroupMemberMetadataValue) -> MemberMetadata<Streams> {
    MemberMetadata {
        instance_id: value.instance_id.as_ref().map(text),
        rack_id: value.rack_id.as_ref().map(text),
        client_id: text(&value.client_id),
        client_host: text(&value.client_host),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        details: Process {
            topology_epoch: value.topology_epoch,
            process_id: text(&value.process_id),
            endpoint: value.user_endpoint.as_ref().map(|it| Endpoint { host: text(&it.host), port: it.port }),
            tags: Arc::new(
                value.client_tags.iter().map(|tag| (text(&tag.key), text(&tag.value))).collect_tree(),
            ),
        },
    }
}

/// Returns the sorted tasks of one role, by subtopology. Only active tasks have epochs.
fn encode_tasks_of_role<'a>(tasks: impl Iterator<Item = (&'a Task, &'a i32)>, role: Role) -> Vec<TaskIds> {
    let tasks: Vec<_> = tasks.filter(|(task, _)| task.role == role).collect();
    debug_assert!(tasks.is_sorted(), "the tasks of a subtopology are neighbors");
    let of_subtopology = |tasks: &[(&Task, &i32)]| {
        TaskIds::default()
            .with_subtopology_id(wire(&tasks[0].0.subtopology))
            .with_partitions(tasks.iter().map(|(task, _)| task.partition).collect())
            .with_assignment_epochs(
                (role == Role::Active).then(|| tasks.iter().map(|(_, epoch)| **epoch).collect()),
            )
    };
    tasks.chunk_by(|(a, _), (b, _)| a.subtopology == b.subtopology).map(of_subtopology).collect()
}

fn encode_target(tasks: &BTreeSet<Task>) -> StreamsGroupTargetAssignmentMemberValue {
    let [active, standby, warmup] = ROLES.map(|role| {
        // A target assignment has no epochs, so 0 is only a placeholder.
        let ids = encode_tasks_of_role(tasks.iter().map(|task| (task, &0)), role).into_iter();
        ids.map(|it| {
            target::TaskIds::default().with_subtopology_id(it.subtopology_id).with_partitions(it.partitions)
        })
        .collect()
    });
    StreamsGroupTargetAssignmentMemberValue::default()
        .with_active_tasks(active)
        .with_standby_tasks(standby)
        .with_warmup_tasks(warmup)
}

fn decode_target(value: &StreamsGroupTargetAssignmentMemberValue) -> BTreeSet<Task> {
    let mut tasks = BTreeSet::new();
    for (role, list) in
        ROLES.into_iter().zip([&value.active_tasks, &value.standby_tasks, &value.warmup_tasks])
    {
        for ids in list {
            let id = text(&ids.subtopology_id);
            tasks.extend(ids.partitions.iter().map(|it| Task::new(role, &id, *it)));
        }
    }
    tasks
}

fn encode_current(current: &CurrentAssignment<Streams>) -> StreamsGroupCurrentMemberAssignmentValue {
    StreamsGroupCurrentMemberAssignmentValue::default()
        .with_member_epoch(current.epoch)
        .with_previous_member_epoch(current.previous_epoch)
        .with_state(FIRST_STATE + current.state as i8)
        .with_active_tasks(encode_tasks_of_role(current.assigned.iter(), Role::Active))
        .with_standby_tasks(encode_tasks_of_role(current.assigned.iter(), Role::Standby))
        .with_warmup_tasks(encode_tasks_of_role(current.assigned.iter(), Role::Warmup))
        .with_active_tasks_pending_revocation(encode_tasks_of_role(current.revoking.iter(), Role::Active))
        .with_standby_tasks_pending_revocation(encode_tasks_of_role(current.revoking.iter(), Role::Standby))
        .with_warmup_tasks_pending_revocation(encode_tasks_of_role(current.revoking.iter(), Role::Warmup))
}

fn decode_current(value: &StreamsGroupCurrentMemberAssignmentValue) -> CurrentAssignment<Streams> {
    let tasks = |lists: [&Vec<TaskIds>; 3]| {
        let mut tasks = BTreeMap::new();
        for (role, ids) in
            ROLES.into_iter().zip(lists).flat_map(|(role, list)| list.iter().map(move |ids| (role, ids)))
        {
            let id = text(&ids.subtopology_id);
            for (partition, epoch) in
                with_epochs(&ids.partitions, ids.assignment_epochs.as_ref(), value.member_epoch)
            {
                let epoch = if role == Role::Active { epoch } else { 0 };
                tasks.insert(Task::new(role, &id, partition), epoch);
            }
        }
        tasks
    };
    CurrentAssignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: member_state(value.state, FIRST_STATE),
        assigned: tasks([&value.active_tasks, &value.standby_tasks, &value.warmup_tasks]),
        revoking: tasks([
            &value.active_tasks_pending_revocation,
            &value.standby_tasks_pending_revocation,
            &value.warmup_tasks_pending_revocation,
        ]),
    }
}

fn encode_topology(value: &Topology) -> StreamsGroupTopologyValue {
    let names = |names: &[Arc<str>]| names.iter().map(|name| wire(name)).collect();
    let topic = |topic: &TopicInfo| {
        let configs = topic.configs.iter();
        let configs = configs
            .map(|(key, value)| topology::TopicConfig::default().with_key(wire(key)).with_value(wire(value)));
        topology::TopicInfo::default()
            .with_name(wire(&topic.name))
            .with_partitions(topic.partitions)
            .with_replication_factor(topic.replication_factor)
            .with_topic_configs(configs.collect())
    };
    let group = |group: &CopartitionGroup| {
        topology::CopartitionGroup::default()
            .with_source_topics(group.source_topics.clone())
            .with_source_topic_regex(group.source_regexes.clone())
            .with_repartition_source_topics(group.repartition_source_topics.clone())
    };
    let subtopologies = value.subtopologies.iter().map(|(id, it)| {
        topology::Subtopology::default()
            .with_subtopology_id(wire(id))
            .with_source_topics(names(&it.source_topics))
            .with_source_topic_regex(names(&it.source_regexes))
            .with_state_changelog_topics(it.changelog_topics.iter().map(topic).collect())
            .with_repartition_sink_topics(names(&it.repartition_sink_topics))
            .with_repartition_source_topics(it.repartition_source_topics.iter().map(topic).collect())
            .with_copartition_groups(it.copartition_groups.iter().map(group).collect())
    });
    StreamsGroupTopologyValue::default().with_epoch(value.epoch).with_subtopologies(subtopologies.collect())
}

fn decode_topology(value: &StreamsGroupTopologyValue) -> Topology {
    let topic = |topic: &topology::TopicInfo| TopicInfo {
        name: text(&topic.name),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: topic.topic_configs.iter().map(|config| (text(&config.key), text(&config.value))).collect(),
    };
    let group = |group: &topology::CopartitionGroup| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        source_regexes: group.source_topic_regex.clone(),
        repartition_source_topics: group.repartition_source_topics.clone(),
    };
    let subtopology = |it: &topology::Subtopology| Subtopology {
        source_topics: it.source_topics.iter().map(text).collect(),
        source_regexes: it.source_topic_regex.iter().map(text).collect(),
        changelog_topics: it.state_changelog_topics.iter().map(topic).collect(),
        repartition_sink_topics: it.repartition_sink_topics.iter().map(text).collect(),
        repartition_source_topics: it.repartition_source_topics.iter().map(topic).collect(),
        copartition_groups: it.copartition_groups.iter().map(group).collect(),
    };
    let subtopologies =
        value.subtopologies.iter().map(|it| (text(&it.subtopology_id), subtopology(it))).collect_tree();
    Topology { epoch: value.epoch, subtopologies }
}
