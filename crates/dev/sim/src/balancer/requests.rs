//! Turns the balancer's actions into commands for the controller, and checks the responses.

use std::collections::{BTreeMap, VecDeque};

use ottla_balancer_core::{Actions, ConfigChange, Resource};
use ottla_codec::{
    messages::{
        AlterPartitionReassignmentsRequest, BrokerId, ElectLeadersRequest, IncrementalAlterConfigsRequest,
        TopicName,
        alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
        elect_leaders_request::TopicPartitions,
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
    },
    text::wire,
};
use ottla_controller_core::{Command, CommandResponse};
use ottla_metadata::ResourceType;
use ottla_types::{ErrorCode, NodeId, TopicPartition};

/// Returns the commands of one step, in order. `shrinks` is an injected bug that makes each reassignment keep
/// only one replica.
pub(super) fn of(actions: &Actions, shrinks: bool) -> VecDeque<Command> {
    let Actions { config_changes, reassignments, elections, .. } = actions;
    let commands = [
        (!config_changes.is_empty()).then(|| configure(config_changes)),
        (!reassignments.is_empty()).then(|| reassign(reassignments, shrinks)),
        (!elections.is_empty()).then(|| elect(elections)),
    ];
    commands.into_iter().flatten().collect()
}

/// True if the response contains no error that requires a retry.
pub(super) fn succeeded(answer: &CommandResponse) -> bool {
    let harmless =
        [ErrorCode::NONE, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::NO_REASSIGNMENT_IN_PROGRESS];
    let is_fine = |code| harmless.contains(&ErrorCode(code));
    match answer {
        CommandResponse::IncrementalAlterConfigs(it) => it.responses.iter().all(|it| is_fine(it.error_code)),
        CommandResponse::AlterPartitionReassignments(it) => {
            it.responses.iter().flat_map(|topic| &topic.partitions).all(|it| is_fine(it.error_code))
        }
        _ => true,
    }
}

pub(crate) fn configure(settings: &[ConfigChange]) -> Command {
    let mut configs: BTreeMap<&Resource, Vec<AlterableConfig>> = BTreeMap::new();
    for ConfigChange { resource, key, value } in settings {
        let config = AlterableConfig::default().with_name(wire(key)).with_value(value.as_deref().map(wire));
        // Operation 0 is SET, and 1 is DELETE.
        configs.entry(resource).or_default().push(config.with_config_operation(value.is_none().into()));
    }
    let resources = configs.into_iter().map(|(resource, configs)| {
        let (kind, name) = match resource {
            Resource::Topic(name) => (ResourceType::TOPIC, wire(name)),
            Resource::Broker(id) => (ResourceType::BROKER, wire(&id.to_string())),
        };
        AlterConfigsResource::default()
            .with_resource_type(kind.0)
            .with_resource_name(name)
            .with_configs(configs)
    });
    let request = IncrementalAlterConfigsRequest::default().with_resources(resources.collect());
    Command::IncrementalAlterConfigs(request)
}

fn reassign(reassignments: &[(TopicPartition, Option<Vec<NodeId>>)], shrinks: bool) -> Command {
    let kept = if shrinks { 1 } else { usize::MAX };
    let topics = reassignments.iter().map(|(name, replicas)| {
        let replicas = replicas.as_ref().map(|ids| ids.iter().take(kept).copied().map(BrokerId).collect());
        let partition =
            ReassignablePartition::default().with_partition_index(name.partition).with_replicas(replicas);
        ReassignableTopic::default().with_name(TopicName(wire(&name.topic))).with_partitions(vec![partition])
    });
    let mut request = AlterPartitionReassignmentsRequest::default().with_topics(topics.collect());
    request.unknown_tagged_fields.insert(ottla_codec::SAFE_CANCEL_TAG, Default::default());
    Command::AlterPartitionReassignments(request.with_allow_replication_factor_change(shrinks))
}

fn elect(elections: &[TopicPartition]) -> Command {
    let topics = elections.iter().map(|name| {
        TopicPartitions::default()
            .with_topic(TopicName(wire(&name.topic)))
            .with_partitions(vec![name.partition])
    });
    // Type 0 elects the preferred leaders.
    let request = ElectLeadersRequest::default().with_election_type(0);
    Command::ElectLeaders(request.with_topic_partitions(Some(topics.collect())))
}
