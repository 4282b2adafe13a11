//! Commands to the coordinator. The router translates the versions of each API, so commands have none.
//!
//! Strings and bytes of a command stay in the group after the request. The caller must copy them out of the
//! network buffer.

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    sync::Arc,
};

use bytes::Bytes;
use ottla_state_machine::Marker;
use ottla_types::{ApiError, ProducerEpoch, ProducerId, TopicId, TopicPartition, TopicPartitionId};

use crate::{
    GroupsConfig, MetadataChange, Protocol,
    types::{
        consumer::ConsumerCommand,
        modern::ModernTimer,
        share::{ShareCommand, StateChanged, StateWork},
        streams::StreamsCommand,
    },
};

/// A request or event for the groups of one partition. [`Ask`](ottla_state_machine::Ask) makes it from a
/// question.
#[derive(Clone, Debug)]
pub enum Command {
    /// A request of the classic protocol.
    Classic(ClassicCommand),
    /// A request or event for a consumer group.
    Consumer(ConsumerCommand),
    /// A request or event for a Streams group.
    Streams(StreamsCommand),
    /// A request or event for a share group.
    Share(ShareCommand),
    /// A request about committed offsets.
    Offsets(OffsetsCommand),
    /// Lists groups of all types.
    List(ListGroups),
    /// Deletes a group of any type.
    Delete(DeleteGroup),
    /// The cluster's metadata has changed. Answered only if topics were deleted, when their offsets are gone
    /// too.
    Metadata(Arc<MetadataChange>),
    /// The broker's configuration has changed. Not answered.
    Reconfigure(Arc<GroupsConfig>),
    /// A timer has expired. Made by [`Core::due`](ottla_state_machine::Core::due), and not answered.
    Due(Timer),
}

/// A request of the classic protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClassicCommand {
    /// Answered when the join phase completes.
    Join(JoinGroup),
    /// Answered when the leader's assignment is known.
    Sync(SyncGroup),
    /// Heartbeat (12).
    Heartbeat(Heartbeat),
    /// LeaveGroup (13).
    Leave(LeaveGroup),
    /// DescribeGroups (15).
    Describe(DescribeGroup),
}

/// A request about committed offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OffsetsCommand {
    /// OffsetCommit (8).
    Commit(OffsetCommit),
    /// TxnOffsetCommit (28).
    TxnCommit(TxnOffsetCommit),
    /// WriteTxnMarkers (27).
    EndTransaction(EndTransaction),
    /// OffsetFetch (9).
    Fetch(OffsetFetch),
    /// The question of a backup.
    Positions(Positions),
    /// OffsetDelete (47).
    Delete(OffsetDelete),
    /// Offsets from a mirror's source.
    Copy(CopyOffsets),
    /// The ends of a mirror's copies.
    Lower(LowerOffsets),
}

/// Work that the driver does without the shard's lock. The driver submits the resulting command. A group
/// waits for that command.
#[derive(Clone, Debug)]
pub enum Work {
    /// Work for a thread.
    Compute(Computation),
    /// Work for the share coordinators.
    State(StateWork),
}

impl Work {
    pub(crate) fn compute(run: impl Fn() -> Command + Send + Sync + 'static) -> Self {
        Self::Compute(Computation(Arc::new(run)))
    }
}

/// A long computation: the assignment of a large group, or the topics of regular expressions.
#[derive(Clone)]
pub struct Computation(Arc<dyn Fn() -> Command + Send + Sync>);

impl Computation {
    /// Computes the result. May take seconds.
    pub fn run(self) -> Command {
        (self.0)()
    }
}

impl fmt::Debug for Computation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Computation")
    }
}

/// Timers of the coordinator. Each begins with the id of its group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Timer {
    /// A timer of a classic group.
    Classic(Arc<str>, ClassicTimer),
    /// A timer of a consumer group, Streams group or share group.
    Modern(Arc<str>, ModernTimer),
    /// The next check for expired offsets of a group. This check also deletes an empty group without offsets.
    Expiry(Arc<str>),
    /// The next attempt to write the tombstones that the log lacks for a group.
    Repair(Arc<str>),
}

/// Timers of a classic group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ClassicTimer {
    /// The session of this member, or the time to join with this handed-out member id.
    Session(Arc<str>),
    /// The join phase.
    Join,
    /// The sync phase.
    Sync,
}

/// Describes the classic group of this id. The error is `GROUP_ID_NOT_FOUND`, also for other types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeGroup(pub Arc<str>);

/// Deletes the group of this id, if it has no members. The answer for a share group comes when the state of
/// its partitions is deleted, too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteGroup(pub Arc<str>);

/// Commits offsets that take effect when the producer's transaction commits (KIP-447).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnOffsetCommit {
    /// The producer of the transaction.
    pub producer: (ProducerId, ProducerEpoch),
    /// The offsets.
    pub commit: OffsetCommit,
}

/// Ends the transaction of a producer in this partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndTransaction {
    /// The producer of the transaction.
    pub producer: (ProducerId, ProducerEpoch),
    /// The outcome.
    pub marker: Marker,
}

/// `JoinGroup` (11).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinGroup {
    /// The group; not empty.
    pub group_id: Arc<str>,
    /// Empty for a new member.
    pub member_id: Arc<str>,
    /// `group.instance.id` of a static member (KIP-345).
    pub group_instance_id: Option<Arc<str>>,
    /// From the request header; empty if absent.
    pub client_id: Arc<str>,
    /// The client's address in Kafka's format: a slash and the address.
    pub client_host: Arc<str>,
    /// Longest time without a heartbeat. After that the member is removed.
    pub session_timeout_ms: i32,
    /// Longest time until the member joins again in a rebalance. Version 0 has no such field and uses the
    /// session timeout.
    pub rebalance_timeout_ms: i32,
    /// `consumer`, `connect` or another type.
    pub protocol_type: Arc<str>,
    /// In the member's order of preference.
    pub protocols: Vec<Protocol>,
    /// KIP-394, version 4: a new member first gets its id, and joins with it.
    pub requires_known_member_id: bool,
    /// KIP-814, version 9: a static leader that comes back can be told to skip the assignment.
    pub supports_skipping_assignment: bool,
}

impl JoinGroup {
    /// True if responses and records can hold the member's strings. A client id can be too long, because the
    /// new member id begins with the client id. Also, decoding has replaced each malformed byte by three
    /// bytes.
    pub(crate) fn is_encodable(&self) -> bool {
        let prefix = self.group_instance_id.as_ref().unwrap_or(&self.client_id);
        let new_id = if self.member_id.is_empty() { prefix.len() + MEMBER_ID_SUFFIX_BYTES } else { 0 };
        let others = [&self.group_id, prefix, &self.client_id, &self.protocol_type].into_iter();
        let mut texts = others.chain(self.protocols.iter().map(|protocol| &protocol.name));
        new_id <= MAX_STRING_BYTES && texts.all(|text| text.len() <= MAX_STRING_BYTES)
    }
}

/// Length of the random part of member ids: a hyphen and a UUID.
const MEMBER_ID_SUFFIX_BYTES: usize = 37;
/// Longest string of Kafka's protocol, in bytes. Its length is a signed 16-bit number.
const MAX_STRING_BYTES: usize = i16::MAX as usize;

/// `SyncGroup` (14).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncGroup {
    /// The group; not empty.
    pub group_id: Arc<str>,
    /// The generation from the JoinGroup answer.
    pub generation_id: i32,
    /// The member that asks.
    pub member_id: Arc<str>,
    /// The instance id of a static member.
    pub group_instance_id: Option<Arc<str>>,
    /// The group's protocol type, as the member knows it (KIP-559).
    pub protocol_type: Option<Arc<str>>,
    /// The group's protocol, as the member knows it (KIP-559).
    pub protocol_name: Option<Arc<str>>,
    /// From the leader: the assignment of each member id. Empty from followers.
    pub assignments: Vec<(Arc<str>, Bytes)>,
}

/// `Heartbeat` (12).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The group; not empty.
    pub group_id: Arc<str>,
    /// The member's generation.
    pub generation_id: i32,
    /// The member that is alive.
    pub member_id: Arc<str>,
    /// The instance id of a static member.
    pub group_instance_id: Option<Arc<str>>,
}

/// `LeaveGroup` (13).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaveGroup {
    /// The group; not empty.
    pub group_id: Arc<str>,
    /// The members that leave; exactly one before version 3.
    pub members: Vec<LeavingMember>,
}

/// A member that leaves, or that an operator removes by its instance id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeavingMember {
    /// Empty if the member is named by its instance id.
    pub member_id: Arc<str>,
    /// The instance id of a static member.
    pub group_instance_id: Option<Arc<str>>,
}

/// `OffsetCommit` (8). The router has already answered for topics that do not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetCommit {
    /// The group; may be empty for old clients that use no groups.
    pub group_id: Arc<str>,
    /// The member's generation or epoch; negative from tools and from consumers without group management.
    pub generation_id: i32,
    /// Empty from tools and from consumers without group management.
    pub member_id: Arc<str>,
    /// The instance id of a static member.
    pub group_instance_id: Option<Arc<str>>,
    /// Time in milliseconds to keep the offsets; only in versions 2 to 4.
    pub retention_time_ms: Option<i64>,
    /// True if the client knows `GROUP_ID_NOT_FOUND` and `STALE_MEMBER_EPOCH`: from OffsetCommit 9 and
    /// TxnOffsetCommit 6 on.
    pub knows_member_epochs: bool,
    /// The offsets by topic.
    pub topics: Vec<CommitTopic>,
}

/// The offsets for one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitTopic {
    /// The topic's name.
    pub name: Arc<str>,
    /// The topic's id; zero if the request has the name.
    pub topic_id: TopicId,
    /// The offsets by partition.
    pub partitions: Vec<CommitPartition>,
}

/// One offset to commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitPartition {
    /// The partition.
    pub partition: i32,
    /// The offset of the next record to read.
    pub offset: i64,
    /// The leader epoch of the last record read, unchecked; -1 for none (KIP-320).
    pub leader_epoch: i32,
    /// Any text that the client stores with the offset.
    pub metadata: Arc<str>,
}

/// `OffsetFetch` (9), for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetFetch {
    /// The group; may be empty.
    pub group_id: Arc<str>,
    /// The member that asks (KIP-848). `None` from tools and before version 9.
    pub member_id: Option<Arc<str>>,
    /// The epoch of that member; -1 for none.
    pub member_epoch: i32,
    /// The partitions to look up; `None` for all.
    pub topics: Option<Vec<FetchTopic>>,
    /// Return an error for offsets that an open transaction may replace (KIP-447).
    pub require_stable: bool,
}

/// Asks for all offsets of the group with this id. A topic whose first offsets are in an open transaction has
/// the offset -1, and may be named several times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Positions(pub Arc<str>);

/// Stores the offsets that a group has in a mirror's source. An offset that this cluster's clients have
/// committed stays, and its partition gets `GROUP_SUBSCRIBED_TO_TOPIC`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyOffsets {
    /// The offsets. The fields about members are ignored.
    pub commit: OffsetCommit,
    /// Wall clock in milliseconds at which the topics became copies. Earlier commits are replaced.
    pub since_ms: i64,
}

/// Moves the offsets of a group back to the ends of copied logs. Otherwise the group would skip new records.
/// Also renews the copied offsets of these partitions, so that they do not expire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LowerOffsets {
    /// The group.
    pub group_id: Arc<str>,
    /// The highest valid offset of each partition.
    pub ends: Arc<BTreeMap<TopicPartition, i64>>,
}

/// The partitions of one topic to look up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchTopic {
    /// The topic's name.
    pub name: Arc<str>,
    /// The topic's id; zero if the request has the name.
    pub topic_id: TopicId,
    /// The partitions.
    pub partitions: Vec<i32>,
}

/// `OffsetDelete` (47). The router has already answered for topics that do not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetDelete {
    /// The group; not empty.
    pub group_id: Arc<str>,
    /// The offsets to delete, by topic.
    pub topics: Vec<OffsetDeleteTopic>,
}

/// The partitions of one topic whose offsets are deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetDeleteTopic {
    /// The topic's name.
    pub name: Arc<str>,
    /// The partitions.
    pub partitions: Vec<i32>,
}

/// `ListGroups` (16): filters for groups, ignoring case. An empty filter accepts all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListGroups {
    /// Names of states in lower case (KIP-518). All shards share the set.
    pub(crate) states: Arc<HashSet<String>>,
    /// Names of types in lower case (KIP-848).
    pub(crate) types: Arc<HashSet<String>>,
}

impl ListGroups {
    /// Returns the filter for these names of states and of types.
    #[must_use]
    pub fn new<'a>(states: impl Iterator<Item = &'a str>, types: impl Iterator<Item = &'a str>) -> Self {
        Self {
            states: Arc::new(states.map(str::to_ascii_lowercase).collect()),
            types: Arc::new(types.map(str::to_ascii_lowercase).collect()),
        }
    }
}

impl StateWork {
    /// Returns the command that reports the end of the work. `errors` has the partitions that failed.
    pub fn done(self, errors: BTreeMap<TopicPartitionId, ApiError>) -> Command {
        let Self { group_id, job, .. } = self;
        Command::Share(ShareCommand::StateChanged(StateChanged { group_id, job, errors }))
    }
}
