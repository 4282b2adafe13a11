//! The places of groups in their partitions, and the logs at those places (ADR 0067).

use serde::{Deserialize, Serialize};

/// Maximum number of probes in one request. A broker refuses more.
pub const MAX_PROBES: usize = 4000;
/// Maximum size of their JSON in bytes, with room for the longest topic names. A broker refuses more.
pub const MAX_PROBE_BYTES: usize = MAX_PROBES * 300;

/// A question to a leader: topic, partition, and a group's offset. The offset -1 means the log's start.
pub type Probe = (String, i32, i64);

/// The recent past of a group's offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Motion {
    /// The broker has not watched the offset for long enough.
    #[default]
    Unknown,
    /// The offset has changed recently.
    Moves,
    /// The offset has not changed recently, and was before the log's end all that time.
    Still,
}

/// A group's place in one partition. Reports have many, so each travels as an array.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Packed", into = "Packed")]
pub struct Place {
    /// Index of the partition.
    pub partition: i32,
    /// Its leader; -1 if there is none.
    pub leader: i32,
    /// The committed offset; -1 if there is none, and in share groups.
    pub offset: i64,
    /// True if a member has the partition.
    pub is_assigned: bool,
    /// The recent past of the offset.
    pub motion: Motion,
}

type Packed = (i32, i32, i64, bool, Motion);

impl From<Packed> for Place {
    fn from((partition, leader, offset, is_assigned, motion): Packed) -> Self {
        Self { partition, leader, offset, is_assigned, motion }
    }
}

impl From<Place> for Packed {
    fn from(place: Place) -> Self {
        (place.partition, place.leader, place.offset, place.is_assigned, place.motion)
    }
}

/// The leader's answer to a [`Probe`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Log {
    /// The first offset.
    pub start: i64,
    /// The last stable offset.
    pub stable: i64,
    /// The high watermark.
    pub end: i64,
    /// Records after the high watermark, while there are fewer in-sync replicas than `min.insync.replicas`.
    pub stalled: i64,
    /// The first record from the probe's offset on.
    pub next: Next,
}

/// The record that waits for a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Next {
    /// The leader has had no time to look, or cannot read the batch.
    #[default]
    Unknown,
    /// No record follows, except markers and aborted transactions.
    Nothing,
    /// The record is only in the bucket. It is older than this number of milliseconds.
    Tiered(i64),
    /// A record on the leader's disk.
    Record {
        /// Its offset.
        offset: i64,
        /// Milliseconds since the newest timestamp of its batch. `None` without one.
        age_ms: Option<i64>,
        /// Its producer, if it begins the oldest open transaction, and the user may read the topic.
        producer: Option<i64>,
    },
}
