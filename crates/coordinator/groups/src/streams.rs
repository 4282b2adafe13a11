//! Streams groups (KIP-1071). [`modern`] has the rules for epochs and assignments.

mod assignor;
mod descriptions;
mod heartbeat;
mod inputs;

use std::{
    collections::{BTreeMap, HashMap},
    mem,
    sync::Arc,
};

use ottla_config::ModernGroupLimits;

use crate::{
    Command, CommitTopic, GroupType, GroupsConfig, Record, memory,
    modern::{
        self, ComputedAssignment, GroupConfigKeys, GroupTypeRules, ModernGroup, ModernRecord, ModernTimer,
    },
    turn::DecisionContext,
};
use descriptions::Description;

pub use crate::types::streams::*;

pub(crate) type StreamsGroup = ModernGroup<Streams>;

/// The state that only a Streams group has. Only the topology is written to the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct StreamsState {
    topology: Option<Arc<Topology>>,
    /// The subtopology that reads each topic.
    subtopology_by_topic: HashMap<Arc<str>, Arc<str>>,
    configured: Option<Arc<ConfiguredTopology>>,
    /// The member that requested a shutdown of the whole application.
    shutdown_requested_by: Option<Arc<str>>,
    /// Changes whenever the endpoints or their tasks change.
    endpoints_epoch: i32,
    task_offsets: BTreeMap<Arc<str>, TaskOffsets>,
    description: Description,
}

impl StreamsGroup {
    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.is_empty() && self.type_state.subtopology_by_topic.contains_key(topic)
    }

    /// Prepares a group that has just been loaded from the log.
    pub(crate) fn start_leading(&mut self, context: &mut DecisionContext<'_>) {
        self.expel_inconsistent(context);
        // Members still hold an endpoints epoch from the previous coordinator, and would keep their stale
        // endpoints if ours happened to be equal, so start from a random value.
        self.type_state.endpoints_epoch = ((context.ctx.rng)() >> 34) as i32;
    }

    pub(crate) fn on_timer(&mut self, context: &mut DecisionContext<'_>, timer: &ModernTimer) {
        if let Some((ids, reason)) = self.overdue_members(context, timer) {
            self.remove(context, &ids, reason);
        } else if *timer == ModernTimer::InitialDelay && self.type_state.configured.is_some() {
            self.assign(context);
        }
    }

    fn metadata(&self) -> Option<&StreamsMetadata> {
        self.epoch.as_ref().map(|epoch| &epoch.metadata)
    }
}

/// Estimates the memory usage of a topology in bytes.
pub(crate) fn topology_memory(topology: &Topology) -> usize {
    let internal = |topic: &TopicInfo| {
        memory::texts(topic.configs.iter().flat_map(|(key, value)| [key, value]).chain([&topic.name]))
    };
    let subtopology = |(id, it): (&Arc<str>, &Subtopology)| {
        let topics: usize =
            it.changelog_topics.iter().chain(&it.repartition_source_topics).map(internal).sum();
        let names = it.source_topics.iter().chain(&it.repartition_sink_topics).chain([id]);
        2 * size_of::<Subtopology>() + topics + memory::texts(names)
    };
    // Doubled, because the configured topology duplicates most of the data.
    2 * (memory::MEMBER_MAPS + topology.subtopologies.iter().map(subtopology).sum::<usize>())
}

impl GroupTypeRules for Streams {
    type State = StreamsState;
    const TYPE: GroupType = GroupType::Streams;
    const KEYS: GroupConfigKeys = GroupConfigKeys {
        session_timeout: "streams.session.timeout.ms",
        heartbeat_interval: "streams.heartbeat.interval.ms",
        assignment_interval: "streams.assignment.interval.ms",
        offload: "streams.assignor.offload.enable",
    };

    fn config(config: &GroupsConfig) -> &ModernGroupLimits {
        &config.streams.modern
    }

    fn details_memory(process: &Process) -> usize {
        let tags = process.tags.iter().flat_map(|(key, value)| [key, value]);
        memory::texts(tags.chain([&process.process_id]).chain(process.endpoint.iter().map(|it| &it.host)))
    }

    fn state_memory(state: &StreamsState) -> usize {
        let offsets: usize =
            state.task_offsets.values().map(|it| it.offsets.len() + it.end_offsets.len()).sum();
        let description = if let Description::Stored(bytes) = &state.description { bytes.len() } else { 0 };
        state.topology.as_deref().map_or(0, topology_memory) + 2 * memory::ENTRY * offsets + description
    }

    fn record(group: Arc<str>, record: ModernRecord<Self>) -> Record {
        Record::Streams(group, record)
    }

    fn command(assigned: ComputedAssignment<Self>) -> Command {
        Command::Streams(StreamsCommand::Assigned(assigned))
    }

    fn apply(state: &mut StreamsState, topology: Self::SpecificRecord) -> Self::SpecificRecord {
        state.subtopology_by_topic.clear();
        for (id, subtopology) in topology.iter().flat_map(|topology| &topology.subtopologies) {
            let repartitioned = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
            let topics = subtopology.source_topics.iter().chain(repartitioned);
            state.subtopology_by_topic.extend(topics.map(|topic| (topic.clone(), id.clone())));
        }
        state.configured = None;
        state.description = Description::default();
        mem::replace(&mut state.topology, topology)
    }

    fn specific_records(state: &StreamsState) -> Vec<[Self::SpecificRecord; 2]> {
        state.topology.iter().map(|topology| [Some(topology.clone()), None]).collect()
    }

    fn reset_cached_state(state: &mut StreamsState) {
        state.configured = None;
    }

    fn clean_up(group: &mut StreamsGroup, _: &mut DecisionContext<'_>, gone: &[Arc<str>]) -> i64 {
        for id in gone {
            group.type_state.task_offsets.remove(id);
        }
        if group.is_empty() {
            group.type_state.shutdown_requested_by = None;
        }
        group.topics_hash()
    }

    fn assignor(group: &StreamsGroup, _: &DecisionContext<'_>) -> modern::Assignor<Self> {
        // While the topology is not ready, every member gets an empty assignment.
        let Some(topology) =
            group.type_state.configured.clone().filter(|topology| topology.problem.is_none())
        else {
            return modern::Assignor {
                size: 0,
                assign: Box::new(|members| vec![Default::default(); members.len()]),
            };
        };
        let settings = group.metadata().and_then(|metadata| metadata.settings.clone()).unwrap_or_default();
        let offsets = group.type_state.task_offsets.clone();
        let tasks = topology.subtopologies.values().map(|it| usize::try_from(it.tasks).unwrap_or(0));
        let reports = offsets.values().map(|reported| reported.offsets.len());
        let size = tasks.map(|tasks| tasks + group.len()).chain(reports).sum();
        let assign = Box::new(move |members: &[_]| assignor::assign(members, &topology, &settings, &offsets));
        modern::Assignor { size, assign }
    }

    /// The members of one process share their state on disk, so a process may hold at most one copy of a
    /// task, in any role.
    fn must_wait(group: &StreamsGroup, member_id: &str, task: &Task) -> bool {
        let process = |id: &str| {
            group.member_metadata.get(id).map(|member_metadata| &member_metadata.details.process_id)
        };
        // A corrupt log may lack the metadata of a member. Such a member could be in any process.
        let may_share = |other: &Arc<str>| process(other).is_none_or(|it| Some(it) == process(member_id));
        let is_in_same_process = |copy: &Task| group.other_holders(member_id, copy).any(may_share);
        // An active copy waits for its owner in any process. Every copy also waits for the other members of
        // its own process that hold the task, in the same role or in another.
        (task.role == Role::Active && group.other_holders(member_id, task).next().is_some())
            || is_in_same_process(task)
            || Self::other_roles(task).any(|copy| is_in_same_process(&copy))
    }

    fn is_exclusive(task: &Task) -> bool {
        task.role == Role::Active
    }

    fn other_roles(task: &Task) -> impl Iterator<Item = Task> {
        let roles = [Role::Active, Role::Standby, Role::Warmup].into_iter().filter(|role| *role != task.role);
        roles.map(|role| Task { role, ..task.clone() })
    }

    fn required_for_commit(state: &StreamsState, topic: &CommitTopic, partition: i32) -> Option<Task> {
        Some(Task::new(Role::Active, state.subtopology_by_topic.get(&topic.name)?, partition))
    }

    fn is_ready(group: &StreamsGroup) -> bool {
        let validated = group.metadata().and_then(|metadata| metadata.validated_topology_epoch);
        group.type_state.topology.as_ref().is_some_and(|topology| Some(topology.epoch) == validated)
    }
}
