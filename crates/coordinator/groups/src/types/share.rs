//! Records, requests and responses of share groups.
//!
//! The caller checks ACLs and the length of the group id, and submits each request to the shard that owns the
//! group id. A share group is deleted by the common [`DeleteGroup`](crate::DeleteGroup) request, which also
//! deletes the state of its partitions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_types::{ApiError, Offset, TopicId, TopicPartitionId};

use super::modern::{
    ComputedAssignment, DescribedModernGroup, GroupKind, MemberHeartbeat, MemberHeartbeatResult,
};

/// The name of the only assignor.
pub const ASSIGNOR: &str = "simple";

/// Marker type for share groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share;

impl GroupKind for Share {
    type Assignable = TopicPartitionId;
    type Details = TopicNames;
    type Metadata = ();
    type SpecificRecord = Option<Arc<StatePartitions>>;

    fn is_tombstone(record: &Self::SpecificRecord) -> bool {
        record.is_none()
    }
}

/// The topics that a member reads.
pub type TopicNames = Arc<BTreeSet<Arc<str>>>;

/// The record that tracks which of a group's partitions have state at the share coordinators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatePartitions {
    /// Partitions whose initialization is not confirmed, so that they may or may not have state. They have
    /// not been assigned to any member.
    pub initializing: BTreeMap<TopicId, StateTopic>,
    /// Partitions that have state. Only these are assigned.
    pub initialized: BTreeMap<TopicId, StateTopic>,
    /// Topics whose state is being deleted, with their names.
    pub deleting: BTreeMap<TopicId, Arc<str>>,
}

/// Partitions of one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateTopic {
    /// The topic's name.
    pub name: Arc<str>,
    /// The partitions.
    pub partitions: BTreeSet<i32>,
}

/// A request or event for a share group.
#[derive(Clone, Debug)]
pub enum ShareCommand {
    /// ShareGroupHeartbeat (76).
    Heartbeat(ShareHeartbeat),
    /// ShareGroupDescribe (77).
    Describe(DescribeShareGroup),
    /// A partition leader's query whether the group has a given member.
    HasMember(HasShareMember),
    /// DescribeShareGroupOffsets (90) without topics.
    Partitions(InitializedPartitions),
    /// AlterShareGroupOffsets (91).
    AlterOffsets(AlterShareOffsets),
    /// DeleteShareGroupOffsets (92).
    DeleteOffsets(DeleteShareOffsets),
    /// A target assignment has been computed. This event has no response.
    Assigned(ComputedAssignment<Share>),
    /// The share coordinators have responded. This event has no response.
    StateChanged(StateChanged),
}

/// `ShareGroupHeartbeat` (76). The coordinator checks all fields.
///
/// The response to a join is delayed until the member's partitions are initialized, but for less than a
/// second.
#[derive(Clone, Debug, Default)]
pub struct ShareHeartbeat {
    /// The member. `instance_id` and `rebalance_timeout_ms` must be `None`.
    pub member: MemberHeartbeat,
    /// Names of topics to read; `None` if unchanged.
    pub topics: Option<TopicNames>,
}

/// Response to ShareGroupHeartbeat.
pub type ShareHeartbeatResult = MemberHeartbeatResult<Share>;

/// Describes the share group with this id. Fails with `GROUP_ID_NOT_FOUND` if the group does not exist or has
/// another type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeShareGroup(pub Arc<str>);

/// A described share group. Its state is `Empty` or `Stable`, and its assignor is [`ASSIGNOR`]. The topics of
/// a member are the `details` of its metadata.
pub type DescribedShareGroup = DescribedModernGroup<Share>;

impl DescribedShareGroup {
    /// True if the partition is assigned to a member, which implies that its state has been initialized.
    #[must_use]
    pub fn has_assigned(&self, partition: TopicPartitionId) -> bool {
        self.members.iter().any(|member| member.current.assigned.contains_key(&partition))
    }
}

/// Queries whether a share group has a member. The result is false if there is no such share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HasShareMember {
    /// The group.
    pub group_id: Arc<str>,
    /// The member.
    pub member_id: Arc<str>,
}

/// Lists the partitions that have state for the group with this id. Their offsets are stored by the share
/// coordinators.
///
/// The result only includes topics that exist. As in Kafka, it is empty if there is no such share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitializedPartitions(pub Arc<str>);

/// `AlterShareGroupOffsets` (91). Creates the group if it does not exist.
///
/// The response is sent once the share coordinators have stored the offsets, and lists the partitions that
/// failed. The whole request fails with `NON_EMPTY_GROUP`, or with `GROUP_ID_NOT_FOUND` if the group has
/// another type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterShareOffsets {
    /// The group; not empty.
    pub group_id: Arc<str>,
    /// The offsets. The caller has already rejected topics and partitions that do not exist, and must submit
    /// the request even if none are left, because the group still has to be checked.
    pub topics: BTreeMap<TopicId, StartOffsets>,
}

/// New start offsets for one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StartOffsets {
    /// The topic's name.
    pub name: Arc<str>,
    /// The start offsets by partition.
    pub partitions: BTreeMap<i32, Offset>,
}

/// Response to [`AlterShareOffsets`]: the partitions that failed.
pub type AlterOffsetsResult = Result<BTreeMap<TopicPartitionId, ApiError>, ApiError>;

/// `DeleteShareGroupOffsets` (92).
///
/// The response is sent once the state is deleted, and lists the topics that failed, with
/// `UNKNOWN_TOPIC_OR_PARTITION` for a topic without state. The whole request can fail with `NON_EMPTY_GROUP`
/// or `GROUP_ID_NOT_FOUND`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteShareOffsets {
    /// The group; not empty.
    pub group_id: Arc<str>,
    /// The topics. The caller has already rejected topics that do not exist, and must submit the request even
    /// if none are left, because the group still has to be checked.
    pub topics: BTreeSet<TopicId>,
}

/// Response to [`DeleteShareOffsets`]: the topics that failed.
pub type DeleteOffsetsResult = Result<BTreeMap<TopicId, ApiError>, ApiError>;

/// Requests that the driver sends to the share coordinators, in any order. Once all of them have succeeded or
/// failed, the driver must submit [`done`](Self::done), because the group waits for that command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWork {
    /// The group.
    pub group_id: Arc<str>,
    /// Identifies the work, so that the group can ignore a result that it is not waiting for.
    pub(crate) job: u64,
    /// The request for each partition; not empty.
    pub changes: BTreeMap<TopicPartitionId, StateChange>,
}

/// A request about the state of one share partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateChange {
    /// InitializeShareGroupState (83).
    Initialize {
        /// The state epoch, which is higher than in all earlier requests of the group.
        state_epoch: i32,
        /// The start offset. With -1, the first fetch chooses it.
        start: Offset,
    },
    /// DeleteShareGroupState (86).
    Delete,
}

/// The result of [`StateWork`].
#[derive(Clone, Debug)]
pub struct StateChanged {
    pub(crate) group_id: Arc<str>,
    pub(crate) job: u64,
    pub(crate) errors: BTreeMap<TopicPartitionId, ApiError>,
}
