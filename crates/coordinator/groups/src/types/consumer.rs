//! Records, requests and answers of consumer groups.

use std::{collections::BTreeSet, fmt, sync::Arc};

use bytes::Bytes;
use ottla_types::TopicPartitionId;

use super::modern::{Assigned, Described, GroupKind, MemberAnswer, MemberHeartbeat};
use crate::Protocol;

/// The type of consumer groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consumer;

impl GroupKind for Consumer {
    type Assignable = TopicPartitionId;
    type Details = Subscription;
    type Metadata = ();
    type Own = ConsumerFact;

    fn is_tombstone(own: &ConsumerFact) -> bool {
        matches!(own, ConsumerFact::Regex(_, None) | ConsumerFact::OldTopics(None))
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

/// The last JoinGroup of a classic member of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicDetails {
    /// Longest time in milliseconds without a heartbeat.
    pub session_timeout_ms: i32,
    /// In the member's order of preference.
    pub protocols: Vec<Protocol>,
}

/// Records that only consumer groups have. `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsumerFact {
    /// A regular expression and its topics.
    Regex(Arc<str>, Option<Arc<ResolvedRegex>>),
    /// The encoded topics of a group of Kafka 4.0. The record is only kept to be deleted.
    OldTopics(Option<Bytes>),
}

/// The topics of a regular expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedRegex {
    /// The matching topics that a member may describe.
    pub topics: BTreeSet<Arc<str>>,
    /// Offset of the metadata that had these topics.
    pub metadata_offset: i64,
    /// Wall clock in milliseconds.
    pub resolved_at_ms: i64,
}

/// A request or event for a consumer group.
#[derive(Clone, Debug)]
pub enum ConsumerCommand {
    /// ConsumerGroupHeartbeat (68).
    Heartbeat(ConsumerHeartbeat),
    /// ConsumerGroupDescribe (69).
    Describe(DescribeConsumerGroup),
    /// A target assignment is ready. Not answered.
    Assigned(Assigned<Consumer>),
    /// Regular expressions are resolved. Not answered.
    Resolved(Resolved),
}

/// `ConsumerGroupHeartbeat` (68). `None` means unchanged since the last heartbeat.
#[derive(Clone, Debug, Default)]
pub struct ConsumerHeartbeat {
    /// The member.
    pub member: MemberHeartbeat,
    /// Version 0: a member that joins without an id gets one.
    pub may_lack_member_id: bool,
    /// Names of topics to read.
    pub topics: Option<Arc<BTreeSet<Arc<str>>>>,
    /// A regular expression for further topics; empty for none.
    pub regex: Option<Arc<str>>,
    /// The reason if `ottla_config::Pattern` refuses `regex`. The caller compiles it, outside the lock.
    pub regex_mistake: Option<Arc<str>>,
    /// The name of the assignor that the member prefers.
    pub assignor: Option<Arc<str>>,
    /// The partitions that the member uses.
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

/// Answer to ConsumerGroupHeartbeat.
pub type ConsumerAnswer = MemberAnswer<Consumer>;

/// Describes the consumer group of this id. The error is `GROUP_ID_NOT_FOUND`, also for other types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeConsumerGroup(pub Arc<str>);

/// A described consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConsumerGroup {
    /// State and members.
    pub group: Described<Consumer>,
    /// The assignor that most members prefer.
    pub assignor: Assignor,
}

/// The topics of regular expressions: the result of [`Work`](crate::Work).
#[derive(Clone, Debug)]
pub struct Resolved {
    pub(crate) group_id: Arc<str>,
    /// Identifies the computation. The group ignores a result that it does not wait for.
    pub(crate) job: u64,
    pub(crate) regexes: Vec<(Arc<str>, Arc<ResolvedRegex>)>,
}

/// An assignor of the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Spreads all partitions evenly, and moves as few as possible.
    Uniform,
    /// Spreads each topic in ranges. Topics with equal partition counts and readers are assigned alike.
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
