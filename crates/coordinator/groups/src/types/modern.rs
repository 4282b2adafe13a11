//! Records, requests and responses that are common to all modern groups (consumer, Streams and share groups).

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    hash::Hash,
    sync::Arc,
};

/// Member epoch of a heartbeat that joins the group.
pub const JOIN_EPOCH: i32 = 0;
/// Member epoch of a heartbeat that leaves the group.
pub const LEAVE_EPOCH: i32 = -1;
/// Member epoch of a static member that leaves temporarily. Its assignment stays reserved.
pub const STATIC_LEAVE_EPOCH: i32 = -2;

/// A type of modern group. It is implemented by marker types, which only select the associated data types.
pub trait GroupKind: Clone + Debug + Default + Eq + Send + Sync + 'static {
    /// A partition, or a task of a streams group. Comments on generic code say "partition" for both.
    type Assignable: Clone + Debug + Ord + Hash + Send + Sync;
    /// The part of a [`MemberMetadata`] that only this type has.
    type Details: Clone + Debug + Default + Eq + Send + Sync;
    /// The part of a [`GroupEpoch`] that only this type has.
    type Metadata: Clone + Debug + Default + Eq + Send + Sync;
    /// Records that only this type has.
    type SpecificRecord: Clone + Debug + Eq + Send + Sync;

    /// True if the record is a tombstone.
    fn is_tombstone(specific: &Self::SpecificRecord) -> bool;
}

/// A member's target assignment: the partitions that it should own once reconciliation is complete.
pub type TargetAssignment<K> = Arc<BTreeSet<<K as GroupKind>::Assignable>>;

/// One record of a modern group, without the group id. `None` is a tombstone. Ids are member ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ModernRecord<K: GroupKind> {
    /// The epoch of the group.
    Epoch(Option<GroupEpoch<K>>),
    /// The epoch of the target assignment.
    TargetEpoch(Option<TargetEpoch>),
    /// A member's metadata.
    Member(Arc<str>, Option<Arc<MemberMetadata<K>>>),
    /// A member's target assignment.
    Target(Arc<str>, Option<TargetAssignment<K>>),
    /// A member's current assignment.
    Current(Arc<str>, Option<Arc<CurrentAssignment<K>>>),
    /// A record that only this type of group has.
    Specific(K::SpecificRecord),
}

impl<K: GroupKind> ModernRecord<K> {
    /// True if the record is a tombstone.
    pub fn is_tombstone(&self) -> bool {
        match self {
            Self::Epoch(value) => value.is_none(),
            Self::TargetEpoch(value) => value.is_none(),
            Self::Member(_, value) => value.is_none(),
            Self::Target(_, value) => value.is_none(),
            Self::Current(_, value) => value.is_none(),
            Self::Specific(specific) => K::is_tombstone(specific),
        }
    }
}

/// The epoch of a group. It grows with each change that needs a new target assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupEpoch<K: GroupKind> {
    /// The epoch. A group without this record has epoch 1.
    pub epoch: i32,
    /// Kafka's hash of the group's topics, with their partitions and racks (KIP-1101).
    pub topics_hash: i64,
    /// Other inputs of the assignment, which are specific to the group type.
    pub metadata: K::Metadata,
}

/// The group epoch for which the target assignment was computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetEpoch {
    /// The epoch. A group without this record has epoch 1.
    pub epoch: i32,
    /// Wall clock time of the computation in milliseconds. With 0, the next computation may start
    /// immediately.
    pub computed_at_ms: i64,
}

/// The metadata that a member has sent about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberMetadata<K: GroupKind> {
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// `client.rack`.
    pub rack_id: Option<Arc<str>>,
    /// The client id.
    pub client_id: Arc<str>,
    /// The client's address in Kafka's format.
    pub client_host: Arc<str>,
    /// Maximum time in milliseconds that the member may take to revoke partitions before it is removed.
    pub rebalance_timeout_ms: i32,
    /// The fields that are specific to the group type.
    pub details: K::Details,
}

/// A member's current assignment. Each partition maps to the epoch in which it was assigned (KIP-1251), or to
/// 0 if several members may hold it at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CurrentAssignment<K: GroupKind> {
    /// The member's epoch, or [`STATIC_LEAVE_EPOCH`].
    pub epoch: i32,
    /// The epoch before the last change, which a member still sends if it missed the response.
    pub previous_epoch: i32,
    /// The member's progress towards its target.
    pub state: MemberState,
    /// Partitions that the member may use.
    pub assigned: BTreeMap<K::Assignable, i32>,
    /// Partitions that the member must revoke. No other member gets them until it has done so.
    pub revoking: BTreeMap<K::Assignable, i32>,
}

impl<K: GroupKind> Default for CurrentAssignment<K> {
    fn default() -> Self {
        let assigned = BTreeMap::new();
        let revoking = BTreeMap::new();
        Self { epoch: JOIN_EPOCH, previous_epoch: -1, state: MemberState::Stable, assigned, revoking }
    }
}

/// A member's progress towards its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// The member owns the whole target assignment of its epoch.
    Stable,
    /// The member has yet to revoke some partitions.
    Unrevoked,
    /// The member waits for partitions that other members have yet to revoke.
    Unreleased,
}

/// State of a modern group, with Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupState {
    /// No members.
    Empty,
    /// Topics of a Streams group are missing or incorrectly partitioned.
    NotReady,
    /// The target assignment is older than the group's epoch.
    Assigning,
    /// Some members have not reached their target assignment yet.
    Reconciling,
    /// Every member has reached its target assignment.
    Stable,
}

impl GroupState {
    /// Returns the name that Kafka's tools print.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::NotReady => "NotReady",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

/// The heartbeat request fields that are common to all modern groups. The coordinator validates them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberHeartbeat {
    /// The group.
    pub group_id: Arc<str>,
    /// The member, which chooses its own id (KIP-1082).
    pub member_id: Arc<str>,
    /// The member's epoch, [`JOIN_EPOCH`], [`LEAVE_EPOCH`] or [`STATIC_LEAVE_EPOCH`].
    pub member_epoch: i32,
    /// `group.instance.id` of a static member; `None` if unchanged.
    pub instance_id: Option<Arc<str>>,
    /// `client.rack`; `None` if unchanged.
    pub rack_id: Option<Arc<str>>,
    /// The rebalance timeout in milliseconds; `None` if unchanged, which is -1 on the wire.
    pub rebalance_timeout_ms: Option<i32>,
    /// From the request header; empty if absent.
    pub client_id: Arc<str>,
    /// The client's address in Kafka's format: a slash and the address.
    pub client_host: Arc<str>,
}

/// The heartbeat response fields that are common to all modern groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberHeartbeatResult<K: GroupKind> {
    /// The member id.
    pub member_id: Arc<str>,
    /// The epoch for the next heartbeat.
    pub member_epoch: i32,
    /// Time in milliseconds until the next heartbeat; 0 after a leave.
    pub heartbeat_interval_ms: i32,
    /// The member's assignment, which consists of the keys of [`CurrentAssignment::assigned`]; `None` if
    /// unchanged.
    pub assignment: Option<Arc<CurrentAssignment<K>>>,
}

/// A described group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedModernGroup<K: GroupKind> {
    /// The state.
    pub state: GroupState,
    /// The epoch of the group.
    pub epoch: i32,
    /// The epoch of the target assignment.
    pub target_epoch: i32,
    /// The members, sorted by id.
    pub members: Vec<MemberView<K>>,
}

/// A snapshot of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberView<K: GroupKind> {
    /// The member id.
    pub id: Arc<str>,
    /// The member's metadata.
    pub metadata: Arc<MemberMetadata<K>>,
    /// The member's current assignment.
    pub current: Arc<CurrentAssignment<K>>,
    /// The member's target assignment.
    pub target: TargetAssignment<K>,
}

/// A computed target assignment, which is the result of a [`Work`](crate::Work) item.
#[derive(Clone, Debug)]
pub struct ComputedAssignment<K: GroupKind> {
    pub(crate) group_id: Arc<str>,
    /// Identifies the computation, so that the group can ignore a result that it is not waiting for.
    pub(crate) job: u64,
    /// The group's epoch at the start of the computation.
    pub(crate) epoch: i32,
    /// The new targets by member id.
    pub(crate) targets: Vec<(Arc<str>, TargetAssignment<K>)>,
}

/// Timers of a modern group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ModernTimer {
    /// The session timeout of this member.
    Session(Arc<str>),
    /// The rebalance timeout of this member, within which it must revoke partitions or, if it uses the
    /// classic protocol, join or sync.
    Rebalance(Arc<str>),
    /// Removes the members whose records contradict other records, which only happens if the log is corrupt.
    /// The group assigns nothing while this timer is set.
    Expulsion,
    /// The initial rebalance delay, during which a new Streams group waits for more members.
    InitialDelay,
    /// Limits how long the responses to members that join a share group are delayed while their partitions
    /// are initialized.
    DelayedJoins,
    /// The backoff before a share group sends its next requests to the share coordinators.
    StateJob,
}
