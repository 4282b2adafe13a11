//! Records of `__share_group_state` in Kafka's encoding.

use bytes::Bytes;
use ottla_codec::{
    DecodeError, StrBytes,
    persisted::share::{
        Record as Persisted, ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue,
        read_version,
    },
};
use ottla_state_machine::RecordError;
use ottla_types::{LeaderEpoch, Millis, Offset, TopicId, TopicPartitionId};

use crate::{LeaderEpochHistory, ShareKey, StateBatch};

/// The empty tagged field whose presence encodes [`Snapshot::is_used`]. Kafka ignores it.
const USED_TAG: i32 = 10_000;

/// One record about a share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The whole state. Earlier records of the share partition are no longer needed.
    Snapshot(ShareKey, Snapshot),
    /// Changes of the state.
    Update(ShareKey, Update),
    /// The state was deleted.
    Tombstone(ShareKey),
}

/// The whole state of a share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// See [`StoredState::state_epoch`](crate::StoredState::state_epoch).
    pub state_epoch: i32,
    /// Wall clock time of the last snapshot that was caused by a request.
    pub created: Millis,
    /// Wall clock time of this snapshot. It differs from `created` in the snapshot of an idle share
    /// partition.
    pub written: Millis,
    /// True if a leader has changed the state since it was initialized. Always false in Kafka's snapshots.
    pub is_used: bool,
    /// The state, expressed as an update to an empty state.
    pub content: Update,
}

/// Changes of a share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    /// Number of snapshots of the share partition before its newest one.
    pub snapshot_epoch: i32,
    /// The leader epoch of the last read; -1 keeps the stored one.
    pub leader_epoch: LeaderEpoch,
    /// The start offset; -1 keeps the stored one.
    pub start: Offset,
    /// See [`StateWrite::finished`](crate::StateWrite::finished).
    pub finished: i32,
    /// The records that have changed.
    pub batches: Vec<StateBatch>,
    /// The log history of the last write. Every record repeats it, so that a record written by Kafka, which
    /// lacks the field, resets it to unknown.
    pub history: LeaderEpochHistory,
}

/// Builds the key of a Kafka record. The keys of snapshots and updates have the same fields.
macro_rules! to_key {
    ($type:ident, $key:expr) => {
        $type::default()
            .with_group_id(StrBytes::from_string($key.group.to_string()))
            .with_topic_id($key.partition.topic.0)
            .with_partition($key.partition.partition)
    };
}

macro_rules! from_key {
    ($key:expr) => {
        ShareKey {
            group: $key.group_id.as_str().into(),
            partition: TopicPartitionId { topic: TopicId($key.topic_id), partition: $key.partition },
        }
    };
}

/// Builds the value of a Kafka record from an [`Update`]. A snapshot has all fields of an update.
macro_rules! to_value {
    ($type:ident, $update:expr) => {
        $type { unknown_tagged_fields: $update.history.to_fields(), ..$type::default() }
            .with_snapshot_epoch($update.snapshot_epoch)
            .with_leader_epoch($update.leader_epoch)
            .with_start_offset($update.start)
            .with_delivery_complete_count($update.finished)
            .with_state_batches($update.batches.iter().map(Into::into).collect())
    };
}

/// Builds an [`Update`] from the value of a Kafka record. Kafka stores batches without validating them, so
/// invalid ones are dropped here, and their records are delivered again.
macro_rules! from_value {
    ($value:expr) => {
        Update {
            snapshot_epoch: $value.snapshot_epoch,
            leader_epoch: $value.leader_epoch,
            start: $value.start_offset,
            finished: $value.delivery_complete_count,
            batches: $value.state_batches.iter().filter_map(|it| StateBatch::try_from(it).ok()).collect(),
            history: LeaderEpochHistory::from_fields(&$value.unknown_tagged_fields).recent(),
        }
    };
}

impl Record {
    /// Returns key and value. A tombstone has no value.
    ///
    /// # Errors
    /// If the group's id is too long for the format.
    pub fn encode(&self) -> Result<(Bytes, Option<Bytes>), RecordError> {
        let persisted = match self {
            Self::Snapshot(key, snapshot) => {
                let mut value = to_value!(ShareSnapshotValue, snapshot.content)
                    .with_state_epoch(snapshot.state_epoch)
                    .with_create_timestamp(snapshot.created.0)
                    .with_write_timestamp(snapshot.written.0);
                value.unknown_tagged_fields.extend(snapshot.is_used.then_some((USED_TAG, Bytes::new())));
                Persisted::ShareSnapshot(to_key!(ShareSnapshotKey, key), Some(value))
            }
            Self::Update(key, update) => Persisted::ShareUpdate(
                to_key!(ShareUpdateKey, key),
                Some(to_value!(ShareUpdateValue, update)),
            ),
            Self::Tombstone(key) => Persisted::ShareSnapshot(to_key!(ShareSnapshotKey, key), None),
        };
        persisted.encode(0).map_err(|_| RecordError("a group id is longer than a record can hold"))
    }

    /// Decodes a record. Returns `None` for unknown record types, which newer versions may write.
    ///
    /// # Errors
    /// If key or value are malformed or have an unknown version.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, RecordError> {
        let malformed = |_: DecodeError| RecordError("malformed, or of an unknown version");
        if Persisted::names(read_version(key).map_err(malformed)?).is_none() {
            return Ok(None);
        }
        Ok(Some(match Persisted::decode(key, value).map_err(malformed)? {
            Persisted::ShareSnapshot(key, Some(value)) => {
                let snapshot = Snapshot {
                    state_epoch: value.state_epoch,
                    created: Millis(value.create_timestamp),
                    written: Millis(value.write_timestamp),
                    is_used: value.unknown_tagged_fields.contains_key(&USED_TAG),
                    content: from_value!(value),
                };
                Self::Snapshot(from_key!(key), snapshot)
            }
            Persisted::ShareSnapshot(key, None) => Self::Tombstone(from_key!(key)),
            Persisted::ShareUpdate(key, Some(value)) => Self::Update(from_key!(key), from_value!(value)),
            Persisted::ShareUpdate(_, None) => return Err(RecordError("an update has no value")),
        }))
    }
}
