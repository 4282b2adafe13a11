//! Records, requests and answers of share groups.
//!
//! The caller checks ACLs and the length of the group id. All questions go to the shard of the group id.
//! [`DeleteGroup`](crate::DeleteGroup) also deletes a share group, with the state of its partitions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_types::{ApiError, Offset, TopicId, TopicPartitionId};

use super::modern::{Assigned, Described, GroupKind, MemberAnswer, MemberHeartbeat};

/// The name of the only assignor.
pub const ASSIGNOR: &str = "simple";

/// The type of share groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share;

impl GroupKind for Share {
    type Assignable = TopicPartitionId;
    type Details = TopicNames;
    type Metadata = ();
    type Own = Option<Arc<StatePartitions>>;

    fn is_tombstone(own: &Self::Own) -> bool {
        own.is_none()
    }
}

/// The topics that a member reads.
pub type TopicNames = Arc<BTreeSet<Arc<str>>>;

/// The record of a group's partitions that have state at the share coordinators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatePartitions {
    /// Partitions that may have state. No member has got them.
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
    /// The question of a partition's leader for a member.
    HasMember(HasShareMember),
    /// DescribeShareGroupOffsets (90) without topics.
    Partitions(InitializedPartitions),
    /// AlterShareGroupOffsets (91).
    AlterOffsets(AlterShareOffsets),
    /// DeleteShareGroupOffsets (92).
    DeleteOffsets(DeleteShareOffsets),
    /// A target assignment is ready. Not answered.
    Assigned(Assigned<Share>),
    /// The share coordinators have answered. Not answered.
    StateChanged(StateChanged),
}

/// `ShareGroupHeartbeat` (76). The coordinator checks all fields.
///
/// The answer to a join waits for the state of the member's partitions, but less than a second.
#[derive(Clone, Debug, Default)]
pub struct ShareHeartbeat {
    /// The member. `instance_id` and `rebalance_timeout_ms` must be `None`.
    pub member: MemberHeartbeat,
    /// Names of topics to read; `None` if unchanged.
    pub topics: Option<TopicNames>,
}

/// Answer to ShareGroupHeartbeat.
pub type ShareAnswer = MemberAnswer<Share>;

/// Describes the share group of this id. The error is `GROUP_ID_NOT_FOUND`, also for other types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeShareGroup(pub Arc<str>);

/// A described share group. Its state is `Empty` or `Stable`, and its assignor is [`ASSIGNOR`]. The topics of
/// a member are its `profile.details`.
pub type DescribedShareGroup = Described<Share>;

impl DescribedShareGroup {
    /// True if a member has the partition. Its state was created before that.
    #[must_use]
    pub fn has_assigned(&self, partition: TopicPartitionId) -> bool {
        self.members.iter().any(|member| member.current.assigned.contains_key(&partition))
    }
}

/// Asks whether a share group has a member. The answer is false if there is no such share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HasShareMember {
    /// The group.
    pub group_id: Arc<str>,
    /// The member.
    pub member_id: Arc<str>,
}

/// Asks for the partitions that have state for the group of this id. Their offsets are at the share
/// coordinators.
///
/// The answer has only topics that exist. As in Kafka, it is empty if there is no such share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitializedPartitions(pub Arc<str>);

/// `AlterShareGroupOffsets` (91). Creates the group if it does not exist.
///
/// The answer comes when the share coordinators have the offsets. It has the partitions that failed. Errors
/// of the whole request are `NON_EMPTY_GROUP`, and `GROUP_ID_NOT_FOUND` for another type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterShareOffsets {
    /// The group; not empty.
    pub group_id: Arc<str>,
    /// The offsets. The caller has answered for topics and partitions that do not exist. Ask also without
    /// topics, because the group is checked.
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

/// Answer to [`AlterShareOffsets`]: the partitions that failed.
pub type AlterOffsetsAnswer = Result<BTreeMap<TopicPartitionId, ApiError>, ApiError>;

/// `DeleteShareGroupOffsets` (92).
///
/// The answer comes when the state is deleted. It has the topics that failed, with
/// `UNKNOWN_TOPIC_OR_PARTITION` for a topic without state. Errors of the whole request are `NON_EMPTY_GROUP`
/// and `GROUP_ID_NOT_FOUND`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteShareOffsets {
    /// The group; not empty.
    pub group_id: Arc<str>,
    /// The topics. The caller has answered for topics that do not exist. Ask also without topics, because
    /// the group is checked.
    pub topics: BTreeSet<TopicId>,
}

/// Answer to [`DeleteShareOffsets`]: the topics that failed.
pub type DeleteOffsetsAnswer = Result<BTreeMap<TopicId, ApiError>, ApiError>;

/// Requests to the share coordinators, in any order. The driver submits [`done`](Self::done) when each one
/// has succeeded or failed. A group waits for that command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWork {
    /// The group.
    pub group_id: Arc<str>,
    /// Identifies the work. The group ignores a result that it does not wait for.
    pub(crate) job: u64,
    /// The request for each partition; not empty.
    pub changes: BTreeMap<TopicPartitionId, StateChange>,
}

/// A request about the state of one share partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateChange {
    /// InitializeShareGroupState (83).
    Initialize {
        /// Higher than in all earlier requests of the group.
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
