//! Validates a StreamsGroupHeartbeat request, and copies its fields out of the frame for the coordinator.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use ottla_codec::messages::{
    StreamsGroupHeartbeatRequest as Request, streams_group_heartbeat_request as sent,
};
use ottla_coordinator_manager::groups::{
    modern::JOIN_EPOCH,
    streams::{
        CopartitionGroup, Endpoint, MAX_SUBTOPOLOGY_ID, OffsetsByTask, Role, StreamsHeartbeat, Subtopology,
        Task, TopicInfo, Topology,
    },
};
use ottla_types::is_internal_topic;

use crate::{
    api::metadata::check_name,
    coordinators::modern::{may_describe, member_heartbeat},
    prelude::*,
};

/// True if clients of the version can describe their topology.
fn knows_descriptions(version: i16) -> bool {
    version >= 1
}

/// Returns the heartbeat for the coordinator, which does all other checks.
pub(super) fn heartbeat(ctx: &RequestContext, request: &Request) -> Result<StreamsHeartbeat, ApiError> {
    if let Some(topology) = &request.topology {
        check_topics(ctx, topology)?;
    }
    let member = member_heartbeat!(ctx, request);
    let owned = owned_tasks(request);
    if owned.is_err() {
        // As in Kafka, an error in the member's own fields is reported first.
        StreamsHeartbeat::check_member(&member)?;
    }
    let endpoint = request.user_endpoint.as_ref();
    Ok(StreamsHeartbeat {
        member,
        endpoints_epoch: request.endpoint_information_epoch,
        owned: owned?,
        topology: request.topology.as_ref().map(topology).transpose()?.map(Arc::new),
        process_id: request.process_id.as_ref().map(shared),
        endpoint: endpoint.map(|endpoint| Endpoint { host: shared(&endpoint.host), port: endpoint.port }),
        tags: request.client_tags.as_ref().map(|tags| Arc::new(tags.iter().map(pair).collect())),
        task_offsets: request.task_offsets.as_deref().map(offsets),
        task_end_offsets: request.task_end_offsets.as_deref().map(offsets),
        shutdown_application: request.shutdown_application,
        knows_descriptions: knows_descriptions(ctx.api_version),
    })
}

/// Checks the names of a topology's topics, and that the client may describe them.
fn check_topics(ctx: &RequestContext, topology: &sent::Topology) -> Result<(), ApiError> {
    let names = topology.subtopologies.iter().flat_map(|subtopology| {
        let internal =
            subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
        subtopology
            .source_topics
            .iter()
            .chain(&subtopology.repartition_sink_topics)
            .chain(internal.map(|topic| &topic.name))
    });
    let mut seen = HashSet::new();
    let names: Vec<&str> = names.map(|name| name.as_str()).filter(|name| seen.insert(*name)).collect();
    let prohibited: Vec<&str> = names.iter().copied().filter(|name| is_internal_topic(name)).collect();
    if !prohibited.is_empty() {
        let names = prohibited.join(",");
        let text = format!("Use of Kafka internal topics {names} in a Kafka Streams topology is prohibited.");
        return Err(ApiError::new(ErrorCode::STREAMS_INVALID_TOPOLOGY, text));
    }
    let invalid: Vec<&str> = names.iter().copied().filter(|name| check_name(name).is_err()).collect();
    if !invalid.is_empty() {
        let text = format!("Topic names {} are not valid topic names.", invalid.join(","));
        return Err(ApiError::new(ErrorCode::STREAMS_INVALID_TOPOLOGY, text));
    }
    match may_describe(ctx, names.into_iter()) {
        true => Ok(()),
        false => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED.into()),
    }
}

/// Merges the active, standby and warm-up tasks that the member owns into one set.
fn owned_tasks(request: &Request) -> Result<Option<BTreeSet<Task>>, ApiError> {
    let lists = [
        (Role::Active, "ActiveTasks", &request.active_tasks),
        (Role::Standby, "StandbyTasks", &request.standby_tasks),
        (Role::Warmup, "WarmupTasks", &request.warmup_tasks),
    ];
    if lists.iter().all(|(.., list)| list.is_none()) {
        return Ok(None);
    }
    let mut tasks = BTreeSet::new();
    let joins = request.member_epoch == JOIN_EPOCH;
    for (role, field, list) in lists {
        let Some(list) = list.as_ref().filter(|list| !joins || list.is_empty()) else {
            let text = match joins {
                true => format!("{field} must be empty when (re-)joining."),
                false => "If one task-type is non-null, all must be non-null.".to_owned(),
            };
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, text));
        };
        for ids in list {
            let id = subtopology_id(&ids.subtopology_id)?;
            tasks.extend(ids.partitions.iter().map(|&partition| Task::new(role, &id, partition)));
        }
    }
    Ok(Some(tasks))
}

/// Copies a subtopology id for use in a set of tasks. Its length is limited because every comparison in that
/// set reads the id.
fn subtopology_id(id: &StrBytes) -> Result<Arc<str>, ApiError> {
    if id.as_str().len() > MAX_SUBTOPOLOGY_ID {
        let text = format!("The id of a subtopology has more than {MAX_SUBTOPOLOGY_ID} bytes.");
        return Err(ApiError::new(ErrorCode::INVALID_REQUEST, text));
    }
    Ok(shared(id))
}

fn topology(topology: &sent::Topology) -> Result<Topology, ApiError> {
    let mut subtopologies = BTreeMap::new();
    for sent_subtopology in &topology.subtopologies {
        if subtopologies
            .insert(shared(&sent_subtopology.subtopology_id), subtopology(sent_subtopology))
            .is_some()
        {
            let text = format!(
                "Subtopology {} is defined more than once.",
                sent_subtopology.subtopology_id.as_str()
            );
            return Err(ApiError::new(ErrorCode::STREAMS_INVALID_TOPOLOGY, text));
        }
    }
    Ok(Topology { epoch: topology.epoch, subtopologies })
}

fn subtopology(sent_subtopology: &sent::Subtopology) -> Subtopology {
    let names = |names: &[TopicName]| -> Vec<Arc<str>> { names.iter().map(|name| shared(name)).collect() };
    let copartitioned = |group: &sent::CopartitionGroup| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        source_regexes: group.source_topic_regex.clone(),
        repartition_source_topics: group.repartition_source_topics.clone(),
    };
    Subtopology {
        source_topics: names(&sent_subtopology.source_topics),
        source_regexes: sent_subtopology.source_topic_regex.iter().map(shared).collect(),
        changelog_topics: sent_subtopology.state_changelog_topics.iter().map(topic).collect(),
        repartition_sink_topics: names(&sent_subtopology.repartition_sink_topics),
        repartition_source_topics: sent_subtopology.repartition_source_topics.iter().map(topic).collect(),
        copartition_groups: sent_subtopology.copartition_groups.iter().map(copartitioned).collect(),
    }
}

fn topic(topic: &sent::TopicInfo) -> TopicInfo {
    TopicInfo {
        name: shared(&topic.name),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: topic.topic_configs.iter().map(pair).collect(),
    }
}

fn pair(pair: &sent::KeyValue) -> (Arc<str>, Arc<str>) {
    (shared(&pair.key), shared(&pair.value))
}

fn offsets(tasks: &[sent::TaskOffset]) -> Arc<OffsetsByTask> {
    Arc::new(tasks.iter().map(|task| ((shared(&task.subtopology_id), task.partition), task.offset)).collect())
}

#[cfg(test)]
mod tests {
    use ottla_security_core::acl::Operation;

    use super::*;
    use crate::{
        testing::{allowing, context},
        text::wire,
    };

    fn part(id: &str, sources: &[&str], changelog: &str) -> sent::Subtopology {
        sent::Subtopology::default()
            .with_subtopology_id(wire(id))
            .with_source_topics(sources.iter().map(|name| TopicName(wire(name))).collect())
            .with_state_changelog_topics(vec![
                sent::TopicInfo::default().with_name(TopicName(wire(changelog))),
            ])
    }

    fn join(parts: Vec<sent::Subtopology>) -> Request {
        Request::default().with_topology(Some(sent::Topology::default().with_subtopologies(parts)))
    }

    fn error(request: &Request) -> (i16, String) {
        let error = heartbeat(&context(88, 1), request).expect_err("a refusal");
        (error.code.0, error.message.unwrap_or_default().into_owned())
    }

    #[test]
    fn refuses_topology_when_topic_names_are_wrong() {
        let internal = join(vec![part("0", &["a b", "__consumer_offsets"], "__transaction_state")]);
        let text = "Use of Kafka internal topics __consumer_offsets,__transaction_state in a Kafka Streams \
                    topology is prohibited.";
        assert_eq!(error(&internal), (130, text.to_owned()));
        let invalid = join(vec![part("0", &["a b", "in", "a b"], "..")]);
        assert_eq!(error(&invalid), (130, "Topic names a b,.. are not valid topic names.".to_owned()));
    }

    #[test]
    fn refuses_topology_when_ids_repeat() {
        assert_eq!(error(&join(vec![part("0", &["in"], "log"); 2])).0, 130);
    }

    #[test]
    fn refuses_tasks_when_subtopology_id_is_long() {
        let is_valid = |bytes: usize| subtopology_id(&wire(&"0".repeat(bytes))).is_ok();
        assert_eq!([255, 256].map(is_valid), [true, false]);
    }

    #[test]
    fn refuses_topology_when_a_topic_is_forbidden() {
        let ctx = RequestContext { authorizer: allowing(Operation::Describe, "in"), ..context(88, 1) };
        let refusal = |changelog: &str| heartbeat(&ctx, &join(vec![part("0", &["in"], changelog)])).err();
        assert_eq!(refusal("in"), None);
        assert_eq!(refusal("log"), Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED.into()));
    }

    #[test]
    fn needs_all_lists_of_tasks_when_one_is_sent() {
        let ids = sent::TaskIds::default().with_subtopology_id(wire("0")).with_partitions(vec![4]);
        let two = Request::default().with_active_tasks(Some(Vec::new())).with_standby_tasks(Some(vec![ids]));
        let two = two.with_group_id(wire("g").into()).with_member_id(wire("a")).with_rebalance_timeout_ms(1);
        assert_eq!(error(&two), (42, "StandbyTasks must be empty when (re-)joining.".to_owned()));
        let two = two.with_member_epoch(1);
        assert_eq!(error(&two), (42, "If one task-type is non-null, all must be non-null.".to_owned()));
        let task = Task { role: Role::Standby, subtopology: "0".into(), partition: 4 };
        assert_eq!(
            owned_tasks(&two.with_warmup_tasks(Some(Vec::new()))).expect("valid"),
            Some([task].into())
        );
        assert_eq!(owned_tasks(&Request::default()).expect("valid"), None);
    }
}
