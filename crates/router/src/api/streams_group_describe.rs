//! StreamsGroupDescribe (89), versions 0–1 (KIP-1071).
//!
//! Versions: 1 adds the topology's description (KIP-1331) and the assignor's name.

use ottla_codec::messages::{
    StreamsGroupDescribeRequest as Request, StreamsGroupDescribeResponse as Response,
    streams_group_describe_response::{
        Assignment, DescribedGroup, Endpoint, KeyValue, Member, Subtopology, TaskIds, TaskOffset, TopicInfo,
        Topology,
    },
};
use ottla_coordinator_manager::groups::{
    modern::MemberView,
    streams::{
        self, DescribeStreamsGroup, DescribedStreamsGroup, OffsetsByTask, Role, Streams, Task, TaskOffsets,
    },
};

use crate::{
    api::streams_group_topology_description_update::decode_description,
    coordinators::modern::{GroupResult, LARGE_GROUP_RESPONSES, ModernGroups, may_describe, tasks_with},
    prelude::*,
    text::wire_option,
};

/// Name of the only assignor.
const STICKY: &str = "sticky";
/// Topology description status: no member has sent a description.
const NOT_STORED: i8 = 1;
/// Topology description status: the response contains the description.
const AVAILABLE: i8 = 3;

pub(crate) struct StreamsGroupDescribe(pub(crate) ModernGroups);

impl Handler for StreamsGroupDescribe {
    type Request = Request;
    type Response = Response;
    const VERSIONS: RangeInclusive<i16> = 0..=1;

    fn authorize(&self, _: &RequestContext, _: &mut Request) -> Authorization<Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Request) -> Reply<Response> {
        let results = self.0.describe(ctx, &request.group_ids, DescribeStreamsGroup);
        let describer = GroupDescriber {
            ctx: ctx.clone(),
            with_operations: request.include_authorized_operations,
            with_description: request.include_topology_description,
        };
        results.map(move |results| {
            let groups = LARGE_GROUP_RESPONSES
                .run(|| results.into_iter().map(|one| describer.describe(one)).collect());
            Response::default().with_groups(groups)
        })
    }
}

/// Describes groups for one client.
struct GroupDescriber {
    ctx: RequestContext,
    with_operations: bool,
    with_description: bool,
}

impl GroupDescriber {
    fn describe(&self, result: GroupResult<DescribedStreamsGroup>) -> DescribedGroup {
        let (id, group) = result;
        let described = group.and_then(|group| self.group(&id, group)).unwrap_or_else(|error| {
            DescribedGroup::default().with_error_code(error.code.0).with_error_message(message(&error))
        });
        described.with_group_id(id)
    }

    fn group(&self, id: &str, described: DescribedStreamsGroup) -> Result<DescribedGroup, ApiError> {
        let subtopologies = described.topology.iter().flat_map(|topology| topology.subtopologies.values());
        if !may_describe(&self.ctx, subtopologies.flat_map(topic_names)) {
            let text = "The described group uses topics that the client is not authorized to describe.";
            return Err(ApiError::new(ErrorCode::TOPIC_AUTHORIZATION_FAILED, text));
        }
        let members =
            described.group.members.iter().map(|one| member(one, described.task_offsets.get(&one.id)));
        let mut group = DescribedGroup::default()
            .with_group_state(wire(described.group.state.name()))
            .with_group_epoch(described.group.epoch)
            .with_assignment_epoch(described.group.target_epoch)
            .with_topology(topology(&described))
            .with_members(members.collect())
            .with_assignor_name(Some(wire(STICKY)));
        if self.with_operations {
            group.authorized_operations = self.ctx.authorized_operations(Resource::group(id));
        }
        if self.with_description {
            group.topology_description = described.description.and_then(decode_description);
            group.topology_description_status =
                if group.topology_description.is_some() { AVAILABLE } else { NOT_STORED };
        }
        Ok(group)
    }
}

fn topic_names(subtopology: &streams::Subtopology) -> impl Iterator<Item = &str> {
    let internal = subtopology.repartition_source_topics.iter().chain(&subtopology.changelog_topics);
    let others = subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics);
    others.chain(internal.map(|topic| &topic.name)).map(|name| &**name)
}

/// Returns the topology. As in Kafka, it has the derived partition counts only when it is ready.
fn topology(described: &DescribedStreamsGroup) -> Option<Topology> {
    let sent = described.topology.as_ref()?;
    let subtopologies: Vec<Subtopology> =
        match described.configured.as_ref().filter(|it| it.problem.is_none()) {
            Some(ready) => {
                ready.subtopologies.iter().map(|(id, part)| subtopology(id, &part.topics)).collect()
            }
            None => sent.subtopologies.iter().map(|(id, part)| subtopology(id, part)).collect(),
        };
    Some(Topology::default().with_epoch(sent.epoch).with_subtopologies(Some(subtopologies)))
}

fn subtopology(id: &str, part: &streams::Subtopology) -> Subtopology {
    Subtopology::default()
        .with_subtopology_id(wire(id))
        .with_source_topics(sorted_names(&part.source_topics))
        .with_repartition_sink_topics(sorted_names(&part.repartition_sink_topics))
        .with_state_changelog_topics(sorted_topics(&part.changelog_topics))
        .with_repartition_source_topics(sorted_topics(&part.repartition_source_topics))
}

fn sorted_names(names: &[Arc<str>]) -> Vec<TopicName> {
    let mut names: Vec<TopicName> = names.iter().map(|name| TopicName(wire(name))).collect();
    names.sort();
    names
}

fn sorted_topics(topics: &[streams::TopicInfo]) -> Vec<TopicInfo> {
    let topic = |topic: &streams::TopicInfo| {
        TopicInfo::default()
            .with_name(TopicName(wire(&topic.name)))
            .with_partitions(topic.partitions)
            .with_replication_factor(topic.replication_factor)
            .with_topic_configs(topic.configs.iter().map(|(key, value)| pair(key, value)).collect())
    };
    let mut topics: Vec<TopicInfo> = topics.iter().map(topic).collect();
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    topics
}

fn pair(key: &str, value: &str) -> KeyValue {
    KeyValue::default().with_key(wire(key)).with_value(wire(value))
}

fn member(member: &MemberView<Streams>, reported: Option<&TaskOffsets>) -> Member {
    let MemberView { id, metadata, current, target } = member;
    let process = &metadata.details;
    let endpoint = |it: &streams::Endpoint| Endpoint::default().with_host(wire(&it.host)).with_port(it.port);
    Member::default()
        .with_member_id(wire(id))
        .with_member_epoch(current.epoch)
        .with_instance_id(wire_option(metadata.instance_id.as_ref()))
        .with_rack_id(wire_option(metadata.rack_id.as_ref()))
        .with_client_id(wire(&metadata.client_id))
        .with_client_host(wire(&metadata.client_host))
        .with_topology_epoch(process.topology_epoch)
        .with_process_id(wire(&process.process_id))
        .with_user_endpoint(process.endpoint.as_ref().map(endpoint))
        .with_client_tags(process.tags.iter().map(|(key, value)| pair(key, value)).collect())
        .with_task_offsets(reported.map(|it| offsets(&it.offsets)).unwrap_or_default())
        .with_task_end_offsets(reported.map(|it| offsets(&it.end_offsets)).unwrap_or_default())
        // As in Kafka, and unlike in ConsumerGroupDescribe, tasks that are pending revocation are omitted.
        .with_assignment(assignment(current.assigned.keys()))
        .with_target_assignment(assignment(target.iter()))
}

fn offsets(tasks: &OffsetsByTask) -> Vec<TaskOffset> {
    let tasks = tasks.iter().map(|((id, partition), offset)| {
        TaskOffset::default().with_subtopology_id(wire(id)).with_partition(*partition).with_offset(*offset)
    });
    tasks.collect()
}

fn assignment<'a>(tasks: impl Iterator<Item = &'a Task> + Clone) -> Assignment {
    let list = |role: Role| -> Vec<TaskIds> {
        let tasks = tasks_with(role, tasks.clone()).into_iter();
        tasks
            .map(|(id, list)| TaskIds::default().with_subtopology_id(wire(id)).with_partitions(list))
            .collect()
    };
    Assignment::default()
        .with_active_tasks(list(Role::Active))
        .with_standby_tasks(list(Role::Standby))
        .with_warmup_tasks(list(Role::Warmup))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ottla_codec::messages::GroupId;
    use ottla_coordinator_manager::groups::{
        modern::{DescribedModernGroup, GroupState},
        streams::{ConfiguredSubtopology, ConfiguredTopology, Status, StatusCode},
    };
    use ottla_security_core::acl::Operation;

    use super::*;
    use crate::testing::{allowing, context};

    /// Returns a group that has only the changelog topic `log`. Its derived partition count is 4.
    fn group(problem: Option<Status>) -> DescribedStreamsGroup {
        let part = |partitions| streams::Subtopology {
            changelog_topics: vec![streams::TopicInfo {
                name: "log".into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        let subtopologies = [("0".into(), ConfiguredSubtopology { tasks: 4, topics: part(4) })].into();
        DescribedStreamsGroup {
            group: DescribedModernGroup {
                state: GroupState::Empty,
                epoch: 2,
                target_epoch: 2,
                members: Vec::new(),
            },
            topology: Some(Arc::new(streams::Topology {
                epoch: 0,
                subtopologies: [("0".into(), part(0))].into(),
            })),
            configured: Some(Arc::new(ConfiguredTopology {
                problem,
                subtopologies,
                missing_topics: Vec::new(),
            })),
            task_offsets: BTreeMap::new(),
            description: None,
        }
    }

    #[test]
    fn shows_partition_counts_only_when_topology_is_ready() {
        let count = |problem| {
            let subtopologies =
                topology(&group(problem)).and_then(|it| it.subtopologies).expect("a topology");
            subtopologies[0].state_changelog_topics[0].partitions
        };
        let missing = Status { code: StatusCode::MissingInternalTopics, detail: "".into() };
        assert_eq!((count(None), count(Some(missing))), (4, 0));
    }

    #[test]
    fn hides_group_when_client_may_not_describe_a_topic() {
        let seen = |topic: &str| {
            let ctx = RequestContext { authorizer: allowing(Operation::Describe, topic), ..context(89, 1) };
            let describer = GroupDescriber { ctx, with_operations: false, with_description: true };
            let group = describer.describe((GroupId(wire("g")), Ok(group(None))));
            (ErrorCode(group.error_code), group.topology.is_some(), group.topology_description_status)
        };
        assert_eq!(seen("log"), (ErrorCode::NONE, true, NOT_STORED));
        assert_eq!(seen("other"), (ErrorCode::TOPIC_AUTHORIZATION_FAILED, false, 0));
    }
}
