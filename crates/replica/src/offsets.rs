//! ListOffsets: finds offsets by timestamp and by position.

use ottla_partition::LeaderEpochs;
use ottla_storage::TimestampHit;
use ottla_types::{ErrorCode, LeaderEpoch, Offset};

use crate::{ReadAs, Replica};

/// The end of the records that a query considers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// The high watermark.
    Uncommitted,
    /// The last stable offset.
    Committed,
    /// The log end, for replicas and tools.
    Replica,
}

/// A query for an offset, with the special timestamp of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetQuery {
    /// The end offset (-1).
    Latest,
    /// The first offset (-2), or the first offset on the local disk (-4). Both are the same without remote
    /// storage.
    Earliest,
    /// The first record with the greatest timestamp (-3, KIP-734).
    MaxTimestamp,
    /// The last offset in remote storage (-5), or the first one that is not there (-6). Ottla has no remote
    /// storage, so it finds no offset.
    Tiered,
    /// The first record with this timestamp in ms or a later one.
    At(i64),
}

/// The answer to a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundOffset {
    /// The offset.
    pub offset: Offset,
    /// Timestamp of the record; -1 if the query was for a position.
    pub timestamp: i64,
    /// Leader epoch of the record, or of the log's end.
    pub leader_epoch: LeaderEpoch,
}

impl FoundOffset {
    /// No record matches.
    pub const NONE: Self = Self { offset: -1, timestamp: -1, leader_epoch: -1 };
}

impl Replica {
    /// Answers one partition of a ListOffsets request.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER`, `KAFKA_STORAGE_ERROR`, `FENCED_LEADER_EPOCH`, `UNKNOWN_LEADER_EPOCH`;
    /// `OFFSET_NOT_AVAILABLE` if a new leader does not know its high watermark yet (KIP-207).
    pub fn list_offset(
        &self,
        query: OffsetQuery,
        isolation: Isolation,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<FoundOffset, ErrorCode> {
        let view = self.view();
        // In ListOffsets, only -1 means "no epoch". Fetch accepts all negative epochs.
        if current_leader_epoch < -1 {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        }
        view.check_epoch(current_leader_epoch)?;
        if !view.is_leader {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        if self.is_offline() {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        let end = match isolation {
            Isolation::Uncommitted => ReadAs::Uncommitted.bound(&view),
            Isolation::Committed => ReadAs::Committed.bound(&view),
            Isolation::Replica => view.log_end,
        };
        // A new leader does not know the high watermark yet. Its answer could be lower than the previous
        // leader's (KIP-207).
        let unknown_end = view.high_watermark < view.epoch_start && isolation != Isolation::Replica;
        let position = |offset, leader_epoch| Some(FoundOffset { offset, timestamp: -1, leader_epoch });
        let found = match query {
            OffsetQuery::Latest if unknown_end => return Err(ErrorCode::OFFSET_NOT_AVAILABLE),
            OffsetQuery::Latest => position(end, view.leader_epoch),
            OffsetQuery::Earliest => {
                let epochs = LeaderEpochs::new(self.place().reader.epochs());
                position(view.log_start, epochs.epoch_of(view.log_start).unwrap_or(view.leader_epoch))
            }
            OffsetQuery::Tiered => None,
            OffsetQuery::MaxTimestamp | OffsetQuery::At(_) => {
                let hit = self.read_log(|log| match query {
                    OffsetQuery::At(timestamp) => Ok(log.find_by_timestamp(timestamp)?),
                    _ => Ok(log.max_timestamp()?),
                })?;
                // Records beyond the end may still be lost.
                match hit.filter(|hit| hit.offset < end) {
                    None if unknown_end => return Err(ErrorCode::OFFSET_NOT_AVAILABLE),
                    hit => hit.map(|TimestampHit { offset, timestamp, leader_epoch }| FoundOffset {
                        offset,
                        timestamp,
                        leader_epoch,
                    }),
                }
            }
        };
        Ok(found.unwrap_or(FoundOffset::NONE))
    }
}
