//! Commands to the group coordinator. They are independent of API versions, which the router translates.
//!
//! The group keeps the strings and bytes of a command after the request has completed, so the caller must
//! copy them out of the network buffer.

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    sync::Arc,
};

use bytes::Bytes;
use ottla_state_machine::Marker;
use ottla_types::{ApiError, ProducerEpoch, ProducerId, TopicId, TopicPartitionId};

use crate::{
    GroupsConfig, MetadataChange, Protocol,
    types::{
        consumer::ConsumerCommand,
        modern::ModernTimer,
        share::{ShareCommand, StateChanged, StateWork},
        streams::StreamsCommand,
    },
};

/// A request or event for the groups of one partition. [`CoreRequest`](ottla_state_machine::CoreRequest)
/// builds it from a typed request.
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
    /// The cluster's metadata has changed. There is a response only if topics were deleted, and it is sent
    /// once their offsets are deleted too.
    Metadata(Arc<MetadataChange>),
    /// The broker's configuration has changed. Has no response.
    Reconfigure(Arc<GroupsConfig>),
    /// A timer has expired. Created by [`Core::due`](ottla_state_machine::Core::due), and has no response.
    Due(Timer),
}

/// A request of the classic protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClassicCommand {
    /// JoinGroup (11). Completes at the end of the join phase.
    Join(JoinGroup),
    /// SyncGroup (14). Completes when the leader's assignment is known.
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
    /// Reads all offsets of a group for a backup or a mirror.
    FetchForBackup(FetchBackupOffsets),
    /// OffsetDelete (47).
    Delete(OffsetDelete),
    /// Stores offsets from a mirror's source cluster.
    CommitMirrored(CommitMirroredOffsets),
}

/// Work that the driver performs without holding the shard's lock. The driver must submit the result as a
/// command, because a group is waiting for it.
#[derive(Clone, Debug)]
pub enum Work {
    /// A computation to run on another thread.
    Compute(Computation),
    /// Requests to send to the share coordinators.
    State(StateWork),
}

impl Work {
    pub(crate) fn compute(run: impl Fn() -> Command + Send + Sync + 'static) -> Self {
        Self::Compute(Computation(Arc::new(run)))
    }
}

/// A long computation: assigning a large group, or resolving regular expressions to topics.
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
    /// The next attempt to write the missing tombstones for the records of a group's previous type.
    MissingTombstones(Arc<str>),
}

/// Timers of a classic group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ClassicTimer {
    /// The session timeout of the member with this id, or the expiry of an id that was handed out but not
    /// used yet.
    Session(Arc<str>),
    /// The join phase.
    Join,
    /// The sync phase.
    Sync,
}

/// Describes the classic group with this id. Fails with `GROUP_ID_NOT_FOUND` if the group does not exist or
/// has another type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeGroup(pub Arc<str>);

/// Deletes the group with this id, if it has no members. For a share group, the response waits until the
/// state of its share partitions is deleted too.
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
    /// Time that a rebalance waits for the member to rejoin. Version 0 has no such field and uses the session
    /// timeout.
    pub rebalance_timeout_ms: i32,
    /// `consumer`, `connect` or another type.
    pub protocol_type: Arc<str>,
    /// In the member's order of preference.
    pub protocols: Vec<Protocol>,
    /// True from version 4: a new member is first given its id, and must join again with it (KIP-394).
    pub requires_known_member_id: bool,
    /// True from version 9: a static leader that rejoins can be told to skip the assignment (KIP-814).
    pub supports_skipping_assignment: bool,
}

impl JoinGroup {
    /// True if the member's strings fit into responses and records. A string that fit into the request can
    /// still be too long, because a new member id is the client id or instance id plus a suffix, and because
    /// decoding replaces each byte of malformed UTF-8 by three bytes.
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
    /// The generation from the JoinGroup response.
    pub generation_id: i32,
    /// The member that sends the request.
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

/// `OffsetCommit` (8). The router has already removed the topics that do not exist, and reports their errors.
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
    /// The member that sends the request (KIP-848). `None` from tools and before version 9.
    pub member_id: Option<Arc<str>>,
    /// The epoch of that member; -1 for none.
    pub member_epoch: i32,
    /// The partitions to look up; `None` for all.
    pub topics: Option<Vec<FetchTopic>>,
    /// Return an error for offsets that an open transaction may replace (KIP-447).
    pub require_stable: bool,
}

/// Fetches all offsets of the group with this id. If a topic's only offsets are in an open transaction, it is
/// listed with offset -1, once for each such partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchBackupOffsets(pub Arc<str>);

/// Stores the offsets that a group has committed in a mirror's source cluster. An offset that a client of
/// this cluster has committed is not overwritten; its partition gets `GROUP_SUBSCRIBED_TO_TOPIC`. A negative
/// offset deletes the stored one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitMirroredOffsets {
    /// The offsets. The fields about members are ignored.
    pub commit: OffsetCommit,
    /// Wall-clock time in milliseconds at which the topics became mirror topics. Local commits from before
    /// that time are overwritten.
    pub since_ms: i64,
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

/// `OffsetDelete` (47). The router has already removed the topics that do not exist, and reports their
/// errors.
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
