//! Commands to the coordinator. The router translates the versions of each API, so commands have none.
//!
//! Strings and bytes of a command stay in the group after the request. The caller must copy them out of the
//! network buffer.

use std::{collections::HashSet, sync::Arc};

use bytes::Bytes;
use ottla_machine::Marker;
use ottla_types::{ProducerEpoch, ProducerId, TopicId};

/// A request or event for the groups of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Answered with [`Answer::Join`](crate::Answer::Join), when the join phase completes.
    JoinGroup(JoinGroup),
    /// Answered with [`Answer::Sync`](crate::Answer::Sync), when the leader's assignment is known.
    SyncGroup(SyncGroup),
    /// Answered with [`Answer::Heartbeat`](crate::Answer::Heartbeat).
    Heartbeat(Heartbeat),
    /// Answered with [`Answer::Leave`](crate::Answer::Leave).
    LeaveGroup(LeaveGroup),
    /// Answered with [`Answer::OffsetCommit`](crate::Answer::OffsetCommit).
    OffsetCommit(OffsetCommit),
    /// TxnOffsetCommit (28): the offsets take effect when the producer's transaction commits (KIP-447).
    /// Answered with [`Answer::OffsetCommit`](crate::Answer::OffsetCommit).
    TxnOffsetCommit((ProducerId, ProducerEpoch), OffsetCommit),
    /// Ends the transaction of a producer in this partition (WriteTxnMarkers). Answered with
    /// [`Answer::Done`](crate::Answer::Done).
    EndTransaction((ProducerId, ProducerEpoch), Marker),
    /// Answered with [`Answer::OffsetFetch`](crate::Answer::OffsetFetch).
    OffsetFetch(OffsetFetch),
    /// Answered with [`Answer::Describe`](crate::Answer::Describe).
    DescribeGroup(Arc<str>),
    /// Answered with [`Answer::List`](crate::Answer::List).
    ListGroups(ListGroups),
    /// Deletes the group of this id, if it has no members. Answered with
    /// [`Answer::Done`](crate::Answer::Done).
    DeleteGroup(Arc<str>),
    /// Answered with [`Answer::OffsetDelete`](crate::Answer::OffsetDelete).
    OffsetDelete(OffsetDelete),
    /// These topics were deleted, so their committed offsets are deleted too. Answered with
    /// [`Answer::Done`](crate::Answer::Done).
    TopicsDeleted(Vec<DeletedTopic>),
    /// A timer has expired. Made by [`Core::due`](ottla_machine::Core::due), and not answered.
    Due(Timer),
}

/// Timers of the coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Timer {
    /// Group and member id: the member's session, or the time to join with a handed-out member id.
    Session(Arc<str>, Arc<str>),
    /// The join phase of a group.
    Join(Arc<str>),
    /// The sync phase of a group.
    Sync(Arc<str>),
    /// The next check for expired offsets of a group. This check also deletes an empty group without offsets.
    Expiry(Arc<str>),
}

/// An assignment strategy that a member supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// The name, such as `range`.
    pub name: Arc<str>,
    /// The member's subscription, opaque to the coordinator.
    pub metadata: Bytes,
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
    /// The member's generation; negative from tools and from consumers without group management.
    pub generation_id: i32,
    /// Empty from tools and from consumers without group management.
    pub member_id: Arc<str>,
    /// The instance id of a static member.
    pub group_instance_id: Option<Arc<str>>,
    /// Time in milliseconds to keep the offsets; only in versions 2 to 4.
    pub retention_time_ms: Option<i64>,
    /// Version 9: an unknown group is answered with `GROUP_ID_NOT_FOUND`.
    pub tells_unknown_group: bool,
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
    /// The partitions to look up; `None` for all.
    pub topics: Option<Vec<FetchTopic>>,
    /// Return an error for offsets that an open transaction may replace (KIP-447).
    pub require_stable: bool,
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

/// A topic that was deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    /// The topic's name. A newer topic may have the same name.
    pub name: Arc<str>,
    /// The topic's id.
    pub id: TopicId,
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
