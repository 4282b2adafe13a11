//! Records, requests and responses of Streams groups.

mod endpoints;
mod topology;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;

use super::modern::{
    ComputedAssignment, DescribedModernGroup, GroupKind, MemberHeartbeat, MemberHeartbeatResult,
};

pub use endpoints::{EndpointPartitions, Endpoints};
pub use topology::{
    ConfiguredSubtopology, ConfiguredTopology, CopartitionGroup, Subtopology, TopicInfo, Topology,
};

/// Maximum length of a subtopology id in bytes. Longer ids are refused, because every comparison of two tasks
/// reads the id.
pub const MAX_SUBTOPOLOGY_ID: usize = 255;

/// Marker type for Streams groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Streams;

impl GroupKind for Streams {
    type Assignable = Task;
    type Details = Process;
    type Metadata = StreamsMetadata;
    /// The topology; `None` for its tombstone.
    type SpecificRecord = Option<Arc<Topology>>;

    fn is_tombstone(record: &Self::SpecificRecord) -> bool {
        record.is_none()
    }
}

/// One copy of a task. Tasks are sorted by role, then subtopology, then partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Task {
    /// The purpose of this copy.
    pub role: Role,
    /// The id of the subtopology.
    pub subtopology: Arc<str>,
    /// The partition of the subtopology's source topics.
    pub partition: i32,
}

impl Task {
    /// Returns the copy of a task in a role.
    pub fn new(role: Role, subtopology: &Arc<str>, partition: i32) -> Self {
        Self { role, subtopology: subtopology.clone(), partition }
    }
}

/// The purpose of a copy of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Processes the records. At most one member has this copy.
    Active,
    /// Keeps a copy of the state.
    Standby,
    /// Restores the state before the active task moves here. As in Kafka 4.4, the assignor never creates
    /// warm-up tasks.
    Warmup,
}

/// The process that a member runs in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Process {
    /// The epoch of the member's topology.
    pub topology_epoch: i32,
    /// Identifies the process. Its members share their state on disk.
    pub process_id: Arc<str>,
    /// The address for interactive queries.
    pub endpoint: Option<Endpoint>,
    /// `client.tag.*`.
    pub tags: Arc<BTreeMap<Arc<str>, Arc<str>>>,
}

/// An address for interactive queries: `application.server`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// The host.
    pub host: Arc<str>,
    /// The port.
    pub port: u16,
}

/// The inputs of the assignment that are stored in the group's metadata record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsMetadata {
    /// The epoch of the topology, if all its topics exist and have suitable partition counts.
    pub validated_topology_epoch: Option<i32>,
    /// The assignor's settings; `None` in records written by older brokers.
    pub settings: Option<AssignorSettings>,
}

/// The settings of a group that its assignment depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AssignorSettings {
    /// `streams.num.standby.replicas`.
    pub standby_replicas: i32,
    /// `streams.rack.aware.assignment.tags`.
    pub rack_aware_tags: Vec<Arc<str>>,
}

impl AssignorSettings {
    /// Parses a comma-separated list of tags.
    pub(crate) fn tags(list: &str) -> Vec<Arc<str>> {
        list.split(',').map(str::trim).filter(|tag| !tag.is_empty()).map(Arc::from).collect()
    }
}

/// Offsets of the changelogs of tasks, by subtopology and partition.
pub type OffsetsByTask = BTreeMap<(Arc<str>, i32), i64>;

/// The progress of a member's state stores. It is not written to the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskOffsets {
    /// Positions in the changelogs.
    pub offsets: Arc<OffsetsByTask>,
    /// End offsets of the changelogs.
    pub end_offsets: Arc<OffsetsByTask>,
}

/// A request or event for a Streams group.
#[derive(Clone, Debug)]
pub enum StreamsCommand {
    /// StreamsGroupHeartbeat (88).
    Heartbeat(Box<StreamsHeartbeat>),
    /// StreamsGroupDescribe (89).
    Describe(DescribeStreamsGroup),
    /// StreamsGroupTopologyDescriptionUpdate (93).
    UpdateDescription(UpdateDescription),
    /// A target assignment has been computed. This event has no response.
    Assigned(ComputedAssignment<Streams>),
}

/// `StreamsGroupHeartbeat` (88). `None` means unchanged since the last heartbeat.
#[derive(Clone, Debug, Default)]
pub struct StreamsHeartbeat {
    /// The member.
    pub member: MemberHeartbeat,
    /// The epoch of the endpoint information that the member received last.
    pub endpoints_epoch: i32,
    /// The topology; only in a join.
    pub topology: Option<Arc<Topology>>,
    /// The tasks that the member owns. The caller refuses a request that has only some of the three lists
    /// (active, standby and warm-up tasks).
    pub owned: Option<BTreeSet<Task>>,
    /// See [`Process::process_id`].
    pub process_id: Option<Arc<str>>,
    /// See [`Process::endpoint`].
    pub endpoint: Option<Endpoint>,
    /// See [`Process::tags`].
    pub tags: Option<Arc<BTreeMap<Arc<str>, Arc<str>>>>,
    /// See [`TaskOffsets::offsets`].
    pub task_offsets: Option<Arc<OffsetsByTask>>,
    /// See [`TaskOffsets::end_offsets`].
    pub task_end_offsets: Option<Arc<OffsetsByTask>>,
    /// True if the member requests a shutdown of the whole application.
    pub shutdown_application: bool,
    /// True in version 1, where the client supports topology descriptions and
    /// [`StatusCode::MissingClientTags`].
    pub knows_descriptions: bool,
}

/// Response to StreamsGroupHeartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsHeartbeatResult {
    /// Epoch and tasks.
    pub member: MemberHeartbeatResult<Streams>,
    /// Problems of the group or the member. Each is repeated in every response until it is resolved.
    pub status: Vec<Status>,
    /// Internal topics that the caller creates, with the client's permissions.
    pub missing_topics: Vec<TopicInfo>,
    /// The current epoch of the endpoint information.
    pub endpoints_epoch: i32,
    /// The endpoints, if the member sent a different epoch.
    pub endpoints: Option<Endpoints>,
    /// Time in milliseconds between two reports of task offsets; 0 after a leave.
    pub task_offset_interval_ms: i32,
    /// Lag in records up to which a copy counts as caught up; -1 after a leave.
    pub acceptable_recovery_lag: i64,
    /// True if the member should send the topology description (KIP-1331).
    pub wants_description: bool,
}

/// A condition that prevents a member from running its tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The kind of problem.
    pub code: StatusCode,
    /// The text for the user.
    pub detail: Arc<str>,
}

/// Kinds of problems, with their numbers on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusCode {
    /// The member's topology is older than the group's.
    StaleTopology = 0,
    /// Source topics do not exist.
    MissingSourceTopics = 1,
    /// Topics have incompatible partition counts.
    IncorrectlyPartitionedTopics = 2,
    /// Internal topics do not exist yet.
    MissingInternalTopics = 3,
    /// A member has asked all members to stop.
    ShutdownApplication = 4,
    /// The next assignment waits for a delay or an interval.
    AssignmentDelayed = 5,
    /// The member lacks tags that the assignor needs.
    MissingClientTags = 6,
}

/// Describes the Streams group with this id. Fails with `GROUP_ID_NOT_FOUND` if the group does not exist or
/// has another type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeStreamsGroup(pub Arc<str>);

/// A described Streams group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedStreamsGroup {
    /// State and members.
    pub group: DescribedModernGroup<Streams>,
    /// The topology, as the first member has sent it.
    pub topology: Option<Arc<Topology>>,
    /// The topology with partition counts. `None` before the first heartbeat at this coordinator.
    pub configured: Option<Arc<ConfiguredTopology>>,
    /// The offsets that members have reported, by member id.
    pub task_offsets: BTreeMap<Arc<str>, TaskOffsets>,
    /// See [`UpdateDescription::description`]. `None` if none is stored.
    pub description: Option<Bytes>,
}

/// `StreamsGroupTopologyDescriptionUpdate` (93). The caller refuses it if the broker keeps no descriptions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateDescription {
    /// The group.
    pub group_id: Arc<str>,
    /// The member that sends the description.
    pub member_id: Arc<str>,
    /// The epoch of the described topology.
    pub topology_epoch: i32,
    /// The description, in an encoding that the caller chooses. The coordinator keeps up to 1 MiB in memory.
    pub description: Bytes,
}
