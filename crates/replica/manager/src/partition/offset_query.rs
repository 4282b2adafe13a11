//! The queries of ListOffsets and their results, for both the local log and remote storage.

use ottla_types::{LeaderEpoch, Offset};

/// The end of the records that a query considers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// The high watermark.
    Uncommitted,
    /// The last stable offset.
    Committed,
    /// The log end, for replicas and tools.
    Replica,
    /// The log end, even on a follower. Tools use this to compare replicas.
    AnyReplica,
}

/// A query for an offset, with the special timestamp of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetQuery {
    /// The end offset (-1).
    Latest,
    /// The first offset (-2).
    Earliest,
    /// The first offset on the leader's disk (-4, KIP-405).
    EarliestLocal,
    /// The first record with the greatest timestamp (-3, KIP-734). As in Kafka, only local records count.
    MaxTimestamp,
    /// The last offset in remote storage (-5, KIP-1005).
    LatestTiered,
    /// The first offset of a tiered partition that is not in remote storage yet (-6, KIP-1023). As in Kafka,
    /// there is none if all records have been uploaded.
    EarliestPendingUpload,
    /// The first record with this timestamp in ms or a later one.
    At(i64),
}

/// The result of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampAndOffset {
    /// The offset.
    pub offset: Offset,
    /// Timestamp of the record; -1 if the query was for a position.
    pub timestamp: i64,
    /// Leader epoch of the record, or of the log's end.
    pub leader_epoch: LeaderEpoch,
}

impl TimestampAndOffset {
    /// No record matches.
    pub const NONE: Self = Self { offset: -1, timestamp: -1, leader_epoch: -1 };
}
