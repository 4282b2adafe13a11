//! Records of `__consumer_offsets`.

use std::sync::Arc;

use bytes::Bytes;
use ottla_state_machine::{Marker, Transactional};
use ottla_types::{ProducerEpoch, ProducerId, TopicId};

use crate::{
    GroupType,
    types::{consumer::Consumer, modern::ModernRecord, share::Share, streams::Streams},
};

pub use ottla_state_machine::RecordError;

mod format;

/// Topic in the key of a [barrier](Record::barrier). No topic can have this name, because of the space.
const BARRIER_TOPIC: &str = "leadership check";

/// One record about a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A committed offset.
    Offset {
        /// The group.
        group: Arc<str>,
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: i32,
        /// The offset.
        value: CommittedOffset,
    },
    /// A committed offset was deleted.
    OffsetTombstone {
        /// The group.
        group: Arc<str>,
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: i32,
    },
    /// The state of a classic group that became stable or empty.
    Group {
        /// The group.
        group: Arc<str>,
        /// The state.
        value: GroupSnapshot,
    },
    /// A classic group was deleted, or has changed its type.
    GroupTombstone {
        /// The group.
        group: Arc<str>,
    },
    /// A record of the consumer group with this id.
    Consumer(Arc<str>, ModernRecord<Consumer>),
    /// A record of the Streams group with this id.
    Streams(Arc<str>, ModernRecord<Streams>),
    /// A record of the share group with this id.
    Share(Arc<str>, ModernRecord<Share>),
    /// An offset in an open transaction. It takes effect when the transaction commits.
    TransactionalOffset {
        /// The producer of the transaction.
        producer: (ProducerId, ProducerEpoch),
        /// The offset.
        offset: Box<Self>,
    },
    /// The marker that ends a transaction.
    TransactionEnd {
        /// The producer of the transaction.
        producer: (ProducerId, ProducerEpoch),
        /// The marker.
        marker: Marker,
    },
}

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The offset of the next record to read.
    pub offset: i64,
    /// The leader epoch from the commit; -1 for none.
    pub leader_epoch: i32,
    /// The metadata from the commit.
    pub metadata: Arc<str>,
    /// Wall-clock time of the commit, in milliseconds.
    pub commit_timestamp_ms: i64,
    /// Expiry time, if the client set one (OffsetCommit versions 2 to 4).
    pub expire_timestamp_ms: Option<i64>,
    /// The topic's id; zero if the commit had the name.
    pub topic_id: TopicId,
    /// True if a mirror has copied the offset from another cluster.
    pub is_mirrored: bool,
}

/// The persisted state of a classic group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupSnapshot {
    /// Empty for a group that never had a member.
    pub protocol_type: Arc<str>,
    /// The generation.
    pub generation: i32,
    /// The chosen protocol; none for an empty group.
    pub protocol: Option<Arc<str>>,
    /// The leader's member id; none for an empty group.
    pub leader: Option<Arc<str>>,
    /// Wall-clock time of the last state change, in milliseconds.
    pub state_since_ms: Option<i64>,
    /// The members.
    pub members: Vec<MemberSnapshot>,
}

/// The persisted state of a member of a classic group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberSnapshot {
    /// The member id.
    pub member_id: Arc<str>,
    /// The instance id of a static member.
    pub group_instance_id: Option<Arc<str>>,
    /// The client id.
    pub client_id: Arc<str>,
    /// The address that the member joined from.
    pub client_host: Arc<str>,
    /// Time in milliseconds that a rebalance waits for the member to rejoin.
    pub rebalance_timeout_ms: i32,
    /// Longest time in milliseconds without a heartbeat.
    pub session_timeout_ms: i32,
    /// The subscription for the chosen protocol.
    pub subscription: Bytes,
    /// The assignment from the leader.
    pub assignment: Bytes,
}

impl Record {
    /// Returns a record that has no effect in either Ottla or Kafka: the tombstone of an offset that cannot
    /// exist. All barriers have the same key, so compaction removes them.
    pub(crate) fn barrier() -> Self {
        Self::OffsetTombstone { group: Arc::default(), topic: BARRIER_TOPIC.into(), partition: -1 }
    }

    /// True if the record only confirms the coordinator's leadership.
    pub fn is_barrier(&self) -> bool {
        matches!(self, Self::OffsetTombstone { topic, .. } if &**topic == BARRIER_TOPIC)
    }

    /// Returns the group and its type, if the record is about members. `None` for records about offsets.
    pub(crate) fn about_members(&self) -> Option<(&Arc<str>, GroupType)> {
        match self {
            Self::Group { group, .. } | Self::GroupTombstone { group } => Some((group, GroupType::Classic)),
            Self::Consumer(group, _) => Some((group, GroupType::Consumer)),
            Self::Streams(group, _) => Some((group, GroupType::Streams)),
            Self::Share(group, _) => Some((group, GroupType::Share)),
            _ => None,
        }
    }

    /// Returns the group id, if this is the final tombstone of a group. On a change of type, the records of
    /// the new type follow it.
    pub(crate) fn deleted_group(&self) -> Option<&Arc<str>> {
        match self {
            Self::GroupTombstone { group }
            | Self::Consumer(group, ModernRecord::Epoch(None))
            | Self::Streams(group, ModernRecord::Epoch(None))
            | Self::Share(group, ModernRecord::Epoch(None)) => Some(group),
            _ => None,
        }
    }

    /// True if the record has no value.
    pub fn is_tombstone(&self) -> bool {
        match self {
            Self::OffsetTombstone { .. } | Self::GroupTombstone { .. } => true,
            Self::Consumer(_, record) => record.is_tombstone(),
            Self::Streams(_, record) => record.is_tombstone(),
            Self::Share(_, record) => record.is_tombstone(),
            _ => false,
        }
    }

    /// True if this record and the next must be in the same batch, because a change of a group's members is
    /// atomic. Only a target assignment may be split, because it takes effect only with its last record.
    pub(crate) fn is_inseparable_from(&self, next: &Self) -> bool {
        let is_target = |record: &Self| {
            matches!(
                record,
                Self::Consumer(_, ModernRecord::Target(_, Some(_)))
                    | Self::Streams(_, ModernRecord::Target(_, Some(_)))
                    | Self::Share(_, ModernRecord::Target(_, Some(_)))
            )
        };
        match (self.about_members(), next.about_members()) {
            (Some((one, _)), Some((other, _))) => one == other && !(is_target(self) && is_target(next)),
            _ => false,
        }
    }

    /// Returns the transaction that the record belongs to.
    pub(crate) fn transaction(&self) -> Option<Transactional> {
        let ((producer_id, producer_epoch), marker) = match self {
            Self::TransactionalOffset { producer, .. } => (*producer, None),
            Self::TransactionEnd { producer, marker } => (*producer, Some(*marker)),
            _ => return None,
        };
        Some(Transactional { producer_id, producer_epoch, marker })
    }
}
