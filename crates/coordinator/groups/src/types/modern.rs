//! Records, requests and answers that all modern groups have.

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
/// Member epoch of a static member that leaves and will come back. Its assignment stays reserved.
pub const AWAY_EPOCH: i32 = -2;

/// A type of modern group. The implementing types only name the data.
pub trait GroupKind: Clone + Debug + Default + Eq + Send + Sync + 'static {
    /// A partition, or a task of a streams group. Comments on generic code say "partition" for both.
    type Assignable: Clone + Debug + Ord + Hash + Send + Sync;
    /// The part of a [`Profile`] that only this type has.
    type Details: Clone + Debug + Default + Eq + Send + Sync;
    /// The part of a [`GroupEpoch`] that only this type has.
    type Metadata: Clone + Debug + Default + Eq + Send + Sync;
    /// Records that only this type has.
    type Own: Clone + Debug + Eq + Send + Sync;

    /// True if the record has no value.
    fn is_tombstone(own: &Self::Own) -> bool;
}

/// The partitions that a member shall have in the end.
pub type Target<K> = Arc<BTreeSet<<K as GroupKind>::Assignable>>;

/// One record of a modern group, without the group id. `None` is a tombstone. Ids are member ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ModernRecord<K: GroupKind> {
    /// The epoch of the group.
    Epoch(Option<GroupEpoch<K>>),
    /// The epoch of the target assignment.
    TargetEpoch(Option<TargetEpoch>),
    /// The data that a member has sent about itself.
    Member(Arc<str>, Option<Arc<Profile<K>>>),
    /// The partitions that a member shall have in the end.
    Target(Arc<str>, Option<Target<K>>),
    /// The partitions that a member has now.
    Current(Arc<str>, Option<Arc<Current<K>>>),
    /// A record that only this type of group has.
    Own(K::Own),
}

impl<K: GroupKind> ModernRecord<K> {
    /// True if the record has no value.
    pub fn is_tombstone(&self) -> bool {
        match self {
            Self::Epoch(value) => value.is_none(),
            Self::TargetEpoch(value) => value.is_none(),
            Self::Member(_, value) => value.is_none(),
            Self::Target(_, value) => value.is_none(),
            Self::Current(_, value) => value.is_none(),
            Self::Own(own) => K::is_tombstone(own),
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
    /// Further inputs of the assignment.
    pub metadata: K::Metadata,
}

/// The group epoch for which the target assignment was computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetEpoch {
    /// The epoch. A group without this record has epoch 1.
    pub epoch: i32,
    /// Wall clock of the computation in milliseconds. 0 lets the next one follow at once.
    pub computed_at_ms: i64,
}

/// The data that a member has sent about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile<K: GroupKind> {
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// `client.rack`.
    pub rack_id: Option<Arc<str>>,
    /// The client id.
    pub client_id: Arc<str>,
    /// The client's address in Kafka's format.
    pub client_host: Arc<str>,
    /// Longest time in milliseconds to give up partitions. After that, the member is removed.
    pub rebalance_timeout_ms: i32,
    /// The rest.
    pub details: K::Details,
}

/// The partitions that a member has now, each with the epoch of its assignment (KIP-1251). Partitions that
/// are not exclusive have 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Current<K: GroupKind> {
    /// The member's epoch, or [`AWAY_EPOCH`].
    pub epoch: i32,
    /// The epoch before the last change. A member that has lost the response still sends it.
    pub previous_epoch: i32,
    /// The member's progress towards its target.
    pub state: MemberState,
    /// Partitions that the member may use.
    pub assigned: BTreeMap<K::Assignable, i32>,
    /// Partitions that the member must give up. No other member gets them before.
    pub revoking: BTreeMap<K::Assignable, i32>,
}

impl<K: GroupKind> Default for Current<K> {
    fn default() -> Self {
        let assigned = BTreeMap::new();
        let revoking = BTreeMap::new();
        Self { epoch: JOIN_EPOCH, previous_epoch: -1, state: MemberState::Stable, assigned, revoking }
    }
}

/// A member's progress towards its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// The member has its target of its epoch.
    Stable,
    /// The member must give up partitions.
    Unrevoked,
    /// The member waits for partitions that others must give up.
    Unreleased,
}

/// State of a modern group, with Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupState {
    /// No members.
    Empty,
    /// Topics of a Streams group are missing or wrong.
    NotReady,
    /// The target assignment is older than the group's epoch.
    Assigning,
    /// Members are on their way to their targets.
    Reconciling,
    /// Every member has its target.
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

/// The fields that the heartbeats of all modern groups have. The coordinator checks them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberHeartbeat {
    /// The group.
    pub group_id: Arc<str>,
    /// The member, which chooses its own id (KIP-1082).
    pub member_id: Arc<str>,
    /// The member's epoch, [`JOIN_EPOCH`], [`LEAVE_EPOCH`] or [`AWAY_EPOCH`].
    pub member_epoch: i32,
    /// `group.instance.id` of a static member; `None` if unchanged.
    pub instance_id: Option<Arc<str>>,
    /// `client.rack`; `None` if unchanged.
    pub rack_id: Option<Arc<str>>,
    /// In milliseconds; `None` if unchanged, which is -1 on the wire.
    pub rebalance_timeout_ms: Option<i32>,
    /// From the request header; empty if absent.
    pub client_id: Arc<str>,
    /// The client's address in Kafka's format: a slash and the address.
    pub client_host: Arc<str>,
}

/// The fields that the answers to all heartbeats have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAnswer<K: GroupKind> {
    /// The member id.
    pub member_id: Arc<str>,
    /// The epoch for the next heartbeat.
    pub member_epoch: i32,
    /// Time in milliseconds until the next heartbeat; 0 after a leave.
    pub heartbeat_interval_ms: i32,
    /// The member's assignment is the keys of [`Current::assigned`]. `None` if it is unchanged.
    pub assignment: Option<Arc<Current<K>>>,
}

/// A described group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described<K: GroupKind> {
    /// The state.
    pub state: GroupState,
    /// The epoch of the group.
    pub epoch: i32,
    /// The epoch of the target assignment.
    pub target_epoch: i32,
    /// The members, sorted by id.
    pub members: Vec<MemberView<K>>,
}

/// A member at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberView<K: GroupKind> {
    /// The member id.
    pub id: Arc<str>,
    /// The data that the member has sent.
    pub profile: Arc<Profile<K>>,
    /// The partitions that the member has now.
    pub current: Arc<Current<K>>,
    /// The partitions that the member shall have in the end.
    pub target: Target<K>,
}

/// A computed target assignment: the result of [`Work`](crate::Work).
#[derive(Clone, Debug)]
pub struct Assigned<K: GroupKind> {
    pub(crate) group_id: Arc<str>,
    /// Identifies the computation. The group ignores a result that it does not wait for.
    pub(crate) job: u64,
    /// The group's epoch at the start of the computation.
    pub(crate) epoch: i32,
    /// The new targets by member id.
    pub(crate) targets: Vec<(Arc<str>, Target<K>)>,
}

/// Timers of a modern group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ModernTimer {
    /// The session of this member.
    Session(Arc<str>),
    /// The time that this member has to give up partitions. A classic member has it to join or sync.
    Rebalance(Arc<str>),
    /// The removal of the members that contradict a damaged log. The group assigns nothing while it runs.
    Expulsion,
    /// The wait of a new Streams group for more members.
    InitialDelay,
    /// The wait of the members that join a share group for their partitions.
    HeldJoins,
    /// The pause of a share group before its next requests to share coordinators.
    StateJob,
}
