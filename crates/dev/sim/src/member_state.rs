//! The partitions and tasks that a member of a consumer group or Streams group uses.

use std::{collections::BTreeSet, sync::Arc};

use ottla_types::{Millis, TopicId};

use crate::env::Addr;

/// Session timeout and rebalance timeout of these members, in milliseconds.
pub(crate) const TIMEOUT_MS: i32 = 1_000;
/// The subtopology with a state store. Each of its tasks has one standby copy.
pub(crate) const STATEFUL: &str = "orders";

/// A partition, or one copy of a task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Assignable {
    pub(crate) source: Source,
    pub(crate) partition: i32,
    pub(crate) is_standby: bool,
}

/// The origin of a partition's records.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Topic(TopicId),
    /// A subtopology has the name of the topic that it reads.
    Subtopology(Arc<str>),
}

impl Assignable {
    /// Returns a partition of a topic.
    pub(crate) fn of_topic(topic: TopicId, partition: i32) -> Self {
        Self { source: Source::Topic(topic), partition, is_standby: false }
    }

    /// True for the same partition or task, in any role.
    pub(crate) fn is_copy_of(&self, other: &Self) -> bool {
        self.source == other.source && self.partition == other.partition
    }
}

/// A member's own view of its place in a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberState {
    pub(crate) group: &'static str,
    /// The topics that the member wants to read. Empty after it has left permanently.
    pub(crate) topics: &'static [&'static str],
    /// The process of a member of a Streams group.
    pub(crate) process: Option<&'static str>,
    /// The member's epoch or generation; 0 while it is not in the group.
    pub(crate) epoch: i32,
    /// The last assignment that the member got.
    pub(crate) assigned: BTreeSet<Assignable>,
    /// Partitions of earlier assignments that the member still uses.
    pub(crate) revoking: BTreeSet<Assignable>,
}

impl MemberState {
    /// Returns all partitions that the member uses.
    pub(crate) fn used(&self) -> BTreeSet<Assignable> {
        &self.assigned | &self.revoking
    }
}

/// A heartbeat or SyncGroup request that succeeded.
#[derive(Clone, Debug)]
pub(crate) struct Confirmation {
    /// The broker that responded.
    pub(crate) from: Addr,
    /// The time at which the member sent the request.
    pub(crate) sent: Millis,
    /// The partitions that the member used at that time.
    pub(crate) used: BTreeSet<Assignable>,
}
