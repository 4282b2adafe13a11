//! The state that a partition's leader and the share coordinator exchange.

use std::{fmt, ops::Range, sync::Arc};

use ottla_types::{LeaderEpoch, Offset, TopicPartitionId};

use crate::LeaderEpochHistory;

/// The start offset of a share partition before its first fetch.
pub const UNKNOWN_START: Offset = -1;

/// A share partition: one partition, as one group sees it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShareKey {
    /// The group's id.
    pub group: Arc<str>,
    /// The partition.
    pub partition: TopicPartitionId,
}

/// Writes `group:topicId:partition`, the key that selects the share coordinator.
impl fmt::Display for ShareKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group, self.partition.topic, self.partition.partition)
    }
}

/// The stored state of a record, with Kafka's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordState {
    /// The record may be delivered.
    Available = 0,
    /// A consumer holds the record. Leaders never write this state, and read it as `Available`.
    Acquired = 1,
    /// A consumer has accepted the record.
    Acknowledged = 2,
    /// The record is waiting to be written to the dead letter topic (KIP-1191).
    Archiving = 3,
    /// The record is not delivered again, although no consumer has accepted it.
    Archived = 4,
}

impl RecordState {
    /// Returns the state with this number.
    #[must_use]
    pub fn from_id(id: i8) -> Option<Self> {
        let all = [Self::Available, Self::Acquired, Self::Acknowledged, Self::Archiving, Self::Archived];
        all.get(usize::try_from(id).ok()?).copied()
    }
}

/// Consecutive records with the same stored state.
///
/// Where two batches overlap, the higher delivery count wins, and if the counts are equal, the higher state.
/// Writes can therefore be retried and may arrive in any order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateBatch {
    /// The offsets. Kafka's messages name the last offset instead of the end.
    pub offsets: Range<Offset>,
    /// The state of each record.
    pub state: RecordState,
    /// Number of times that each record was delivered.
    pub delivery_count: i16,
}

/// The response to ReadShareGroupState.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredState {
    /// Increases when the group coordinator replaces the state. Writes with a different epoch are refused.
    pub state_epoch: i32,
    /// All records before this offset are finished. May be [`UNKNOWN_START`].
    pub start: Offset,
    /// Records from the start offset on, in order. Records between two batches are available.
    pub batches: Vec<StateBatch>,
}

/// The content of WriteShareGroupState for one share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWrite {
    /// The epoch of the state that the leader has read.
    pub state_epoch: i32,
    /// The leader epoch of the partition. Writes of earlier leaders are refused.
    pub leader_epoch: LeaderEpoch,
    /// The start offset after this write. [`UNKNOWN_START`] keeps the stored one.
    pub start: Offset,
    /// Number of finished records from the start offset on (KIP-1226); -1 if unknown.
    pub finished: i32,
    /// The records that have changed.
    pub batches: Vec<StateBatch>,
    /// The leader epochs of the log that these records belong to. The driver fills this in.
    pub history: LeaderEpochHistory,
}

/// The response to ReadShareGroupStateSummary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateSummary {
    /// See [`StoredState::state_epoch`].
    pub state_epoch: i32,
    /// The leader epoch of the last read. It is 0 for a new state.
    pub leader_epoch: LeaderEpoch,
    /// See [`StoredState::start`].
    pub start: Offset,
    /// See [`StateWrite::finished`].
    pub finished: i32,
}
