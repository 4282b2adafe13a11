//! Records, requests and responses of consumer groups.

use std::{collections::BTreeSet, fmt, sync::Arc};

use bytes::Bytes;
use ottla_types::TopicPartitionId;

use super::modern::{
    ComputedAssignment, DescribedModernGroup, GroupKind, MemberHeartbeat, MemberHeartbeatResult,
};
use crate::Protocol;

/// Marker type for consumer groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consumer;

impl GroupKind for Consumer {
    type Assignable = TopicPartitionId;
    type Details = Subscription;
    type Metadata = ();
    type SpecificRecord = ConsumerGroupRecord;

    fn is_tombstone(record: &ConsumerGroupRecord) -> bool {
        matches!(
            record,
            ConsumerGroupRecord::Regex(_, None) | ConsumerGroupRecord::LegacyPartitionMetadata(None)
        )
    }
}

/// The topics that a member reads, and how it wants them assigned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    /// Names of topics.
    pub topics: Arc<BTreeSet<Arc<str>>>,
    /// A regular expression for further topics; empty for none.
    pub regex: Arc<str>,
    /// The name of the assignor that the member prefers.
    pub assignor: Option<Arc<str>>,
    /// Set for a member that uses the classic protocol.
    pub classic: Option<Arc<ClassicDetails>>,
}

/// Data from the latest JoinGroup request of a member that uses the classic protocol in a consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicDetails {
    /// Longest time in milliseconds without a heartbeat.
    pub session_timeout_ms: i32,
    /// The protocols that the member supports, in its order of preference.
    pub protocols: Vec<Protocol>,
}

/// Records that only consumer groups have. `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsumerGroupRecord {
    /// A regular expression and its topics.
    Regex(Arc<str>, Option<Arc<ResolvedRegex>>),
    /// The encoded topic metadata that Kafka 4.0 stored for a group. It is only kept so that a tombstone can
    /// be written for it.
    LegacyPartitionMetadata(Option<Bytes>),
}

/// The topics that match a regular expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedRegex {
    /// The matching topics that a member may describe.
    pub topics: BTreeSet<Arc<str>>,
    /// Offset of the metadata image against which the expression was resolved.
    pub metadata_offset: i64,
    /// Wall clock time of the resolution, in milliseconds.
    pub resolved_at_ms: i64,
}

/// A request or event for a consumer group.
#[derive(Clone, Debug)]
pub enum ConsumerCommand {
    /// ConsumerGroupHeartbeat (68).
    Heartbeat(ConsumerHeartbeat),
    /// ConsumerGroupDescribe (69).
    Describe(DescribeConsumerGroup),
    /// A target assignment has been computed. This event has no response.
    Assigned(ComputedAssignment<Consumer>),
    /// Regular expressions have been resolved. This event has no response.
    Resolved(ResolvedRegexes),
}

/// `ConsumerGroupHeartbeat` (68). `None` means unchanged since the last heartbeat.
#[derive(Clone, Debug, Default)]
pub struct ConsumerHeartbeat {
    /// The member.
    pub member: MemberHeartbeat,
    /// True in version 0, where the coordinator generates an id for a member that joins without one.
    pub may_lack_member_id: bool,
    /// Names of topics to read.
    pub topics: Option<Arc<BTreeSet<Arc<str>>>>,
    /// A regular expression for further topics; empty for none.
    pub regex: Option<Arc<str>>,
    /// The error message if `regex` is not a valid `ottla_config::Pattern`. The caller compiles the
    /// expression, so that this happens outside the shard's lock.
    pub regex_error: Option<Arc<str>>,
    /// The name of the assignor that the member prefers.
    pub assignor: Option<Arc<str>>,
    /// The partitions that the member currently owns.
    pub owned: Option<BTreeSet<TopicPartitionId>>,
    /// The topics that the client may describe. `None` if there are no ACLs.
    pub may_describe: Option<TopicFilter>,
}

/// Returns true for the names of topics that a regular expression may match. Called without the shard's lock.
#[derive(Clone)]
pub struct TopicFilter(pub Arc<dyn Fn(&str) -> bool + Send + Sync>);

impl fmt::Debug for TopicFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TopicFilter")
    }
}

/// Response to ConsumerGroupHeartbeat.
pub type ConsumerHeartbeatResult = MemberHeartbeatResult<Consumer>;

/// Describes the consumer group with this id. Fails with `GROUP_ID_NOT_FOUND` if the group does not exist or
/// has another type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeConsumerGroup(pub Arc<str>);

/// A described consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConsumerGroup {
    /// State and members.
    pub group: DescribedModernGroup<Consumer>,
    /// The assignor that most members prefer.
    pub assignor: Assignor,
}

/// Resolved regular expressions, which are the result of a [`Work`](crate::Work) item.
#[derive(Clone, Debug)]
pub struct ResolvedRegexes {
    pub(crate) group_id: Arc<str>,
    /// Identifies the computation, so that the group can ignore a result that it is not waiting for.
    pub(crate) job: u64,
    pub(crate) regexes: Vec<(Arc<str>, Arc<ResolvedRegex>)>,
}

/// A server-side assignor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Spreads all partitions evenly, and moves as few as possible.
    Uniform,
    /// Splits each topic into ranges. Topics with the same partition count and subscribers are assigned
    /// alike.
    Range,
}

impl Assignor {
    /// Returns the name that clients use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }
}
