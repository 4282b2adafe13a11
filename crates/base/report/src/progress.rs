//! The positions of groups in their partitions, and the state of the logs at those positions (ADR 0067).

use serde::{Deserialize, Serialize};

/// Maximum number of probes in one request. A broker refuses more.
pub const MAX_PROBES: usize = 4000;
/// Maximum size in bytes of the probes as JSON, which allows for the longest topic names. A broker refuses
/// more.
pub const MAX_PROBE_BYTES: usize = MAX_PROBES * 300;

/// A query to a partition's leader: topic, partition, and a group's offset. The offset -1 stands for the log
/// start offset.
pub type Probe = (String, i32, i64);

/// Whether a group's offset has moved recently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OffsetMovement {
    /// The broker has not watched the offset for long enough.
    #[default]
    Unknown,
    /// The offset has changed recently.
    Moves,
    /// The offset has not changed recently, although it was behind the end of the log all that time.
    Still,
}

/// A group's position in one partition. It is serialized as an array, because a report has many of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Packed", into = "Packed")]
pub struct GroupPosition {
    /// Index of the partition.
    pub partition: i32,
    /// Its leader; -1 if there is none.
    pub leader: i32,
    /// The committed offset; -1 if there is none, and in share groups.
    pub offset: i64,
    /// True if the partition is assigned to a member.
    pub is_assigned: bool,
    /// Whether the offset has moved recently.
    pub motion: OffsetMovement,
}

type Packed = (i32, i32, i64, bool, OffsetMovement);

impl From<Packed> for GroupPosition {
    fn from((partition, leader, offset, is_assigned, motion): Packed) -> Self {
        Self { partition, leader, offset, is_assigned, motion }
    }
}

impl From<GroupPosition> for Packed {
    fn from(position: GroupPosition) -> Self {
        (position.partition, position.leader, position.offset, position.is_assigned, position.motion)
    }
}

/// The state of a partition's log, with which its leader responds to a [`Probe`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbeResult {
    /// The log start offset.
    pub start: i64,
    /// The last stable offset.
    pub stable: i64,
    /// The high watermark.
    pub end: i64,
    /// Records after the high watermark, while there are fewer in-sync replicas than `min.insync.replicas`.
    pub stalled: i64,
    /// The first record at or after the probe's offset.
    pub next: NextRecord,
}

/// The next record that a group will consume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NextRecord {
    /// The leader had no time to look it up, or cannot read the batch.
    #[default]
    Unknown,
    /// No record follows, except markers and aborted transactions.
    Nothing,
    /// The record is only in remote storage. It is older than this number of milliseconds.
    Tiered(i64),
    /// A record on the leader's disk.
    Record {
        /// Its offset.
        offset: i64,
        /// Milliseconds since the newest timestamp of its batch. `None` without one.
        age_ms: Option<i64>,
        /// Its producer id, if the record begins the oldest open transaction and the user may read the topic.
        producer: Option<i64>,
    },
}
