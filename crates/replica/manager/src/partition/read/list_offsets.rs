//! ListOffsets: finds offsets by timestamp and by position.

use std::{sync::Arc, task::Poll};

use ottla_records::ReserveMemory;
use ottla_replica_core::PartitionView;
use ottla_storage::TimestampHit;
use ottla_storage_core::LeaderEpochs;
use ottla_types::{ErrorCode, LeaderEpoch, Offset};

use crate::{FetchIsolation, Isolation, OffsetQuery, RemoteLogs, Replica, TimestampAndOffset};

impl Replica {
    /// Answers one partition of a ListOffsets request.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER`, `KAFKA_STORAGE_ERROR`, `FENCED_LEADER_EPOCH`, `UNKNOWN_LEADER_EPOCH`;
    /// `OFFSET_NOT_AVAILABLE` if a new leader does not know its high watermark yet (KIP-207);
    /// `REQUEST_TIMED_OUT` while a download from remote storage runs, whose completion wakes the replica's
    /// long polls.
    pub fn list_offset(
        &self,
        query: OffsetQuery,
        isolation: Isolation,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<TimestampAndOffset, ErrorCode> {
        self.list_offset_within(query, isolation, current_leader_epoch, &mut |_| true)
    }

    /// Same as [`list_offset`](Self::list_offset), but a search by timestamp calls `reserve_memory` before it
    /// allocates memory.
    ///
    /// # Errors
    /// As `list_offset`.
    pub fn list_offset_within(
        &self,
        query: OffsetQuery,
        isolation: Isolation,
        current_leader_epoch: LeaderEpoch,
        reserve_memory: &mut ReserveMemory<'_>,
    ) -> Result<TimestampAndOffset, ErrorCode> {
        let view = self.view();
        // In ListOffsets, only -1 means "no epoch". Fetch accepts all negative epochs.
        if current_leader_epoch < -1 {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        }
        view.check_epoch(current_leader_epoch)?;
        if !view.is_leader && isolation != Isolation::AnyReplica {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        if self.is_offline() {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        let end = match isolation {
            Isolation::Uncommitted => FetchIsolation::Uncommitted.bound(&view),
            Isolation::Committed => FetchIsolation::Committed.bound(&view),
            Isolation::Replica | Isolation::AnyReplica => view.log_end,
        };
        // A new leader does not know the high watermark yet, so it could return a lower offset than the
        // previous leader did (KIP-207).
        let is_end_unknown = view.high_watermark < view.epoch_start
            && matches!(isolation, Isolation::Uncommitted | Isolation::Committed);
        // The epoch to report for an offset that has none in the log. Consumers compare it with the epochs of
        // later batches. Batches that are mirrored from another cluster keep that cluster's epochs, which are
        // lower than this leader's, so report -1 there.
        let own_epoch = if view.leads_mirror { -1 } else { view.leader_epoch };
        let result_at = |offset| {
            let epoch = LeaderEpochs::new(self.location().reader.epochs()).epoch_of(offset);
            TimestampAndOffset { offset, timestamp: -1, leader_epoch: epoch.unwrap_or(own_epoch) }
        };
        let found = match query {
            OffsetQuery::Latest if is_end_unknown => return Err(ErrorCode::OFFSET_NOT_AVAILABLE),
            OffsetQuery::Latest if view.leads_mirror => Some(result_at(end)),
            OffsetQuery::Latest => {
                Some(TimestampAndOffset { offset: end, timestamp: -1, leader_epoch: view.leader_epoch })
            }
            OffsetQuery::Earliest => Some(result_at(view.log_start)),
            OffsetQuery::EarliestLocal => Some(result_at(view.local_start)),
            OffsetQuery::LatestTiered => {
                self.uploaded_end(&view).filter(|end| *end > view.log_start).map(|end| result_at(end - 1))
            }
            OffsetQuery::EarliestPendingUpload => {
                self.uploaded_end(&view).filter(|first| *first < end).map(result_at)
            }
            // A match at or after `end` is not visible to this reader, and may still be truncated.
            OffsetQuery::MaxTimestamp | OffsetQuery::At(_) => {
                match self.search_by_timestamp(query, reserve_memory)?.filter(|hit| hit.offset < end) {
                    None if is_end_unknown => return Err(ErrorCode::OFFSET_NOT_AVAILABLE),
                    hit => hit,
                }
            }
        };
        Ok(found.unwrap_or(TimestampAndOffset::NONE))
    }

    /// Returns the first offset that is not in remote storage. `None` if that is unknown, or without tiering.
    pub(crate) fn uploaded_end(&self, view: &PartitionView) -> Option<Offset> {
        let uploaded_end = self.tiering().and(self.remote())?.uploaded_end(self, &self.lineage_of(view));
        // Even if the remote segments are not known yet, a log that is entirely local can report its start.
        uploaded_end.or((view.log_start == view.local_start).then_some(view.log_start))
    }

    /// Finds a record by timestamp. [`OffsetQuery::At`] searches remote storage before the local log.
    fn search_by_timestamp(
        &self,
        query: OffsetQuery,
        reserve_memory: &mut ReserveMemory<'_>,
    ) -> Result<Option<TimestampAndOffset>, ErrorCode> {
        loop {
            let view = self.view();
            if let OffsetQuery::At(timestamp) = query
                && view.log_start < view.local_start
            {
                let search = |remote: Arc<dyn RemoteLogs>| {
                    remote.find_timestamp(self, &self.lineage_of(&view), timestamp, reserve_memory)
                };
                let Some(Poll::Ready(found)) = self.remote().map(search) else {
                    return Err(ErrorCode::REQUEST_TIMED_OUT);
                };
                // Return a match or an error. The local log is searched only if remote storage has no match.
                if found != Ok(None) {
                    return found;
                }
            }
            let hit = self.read_log(|log| match query {
                OffsetQuery::At(timestamp) => Ok(log.find_by_timestamp(timestamp, reserve_memory)?),
                _ => Ok(log.max_timestamp(reserve_memory)?),
            })?;
            // A segment that was offloaded between the remote and the local search was seen by neither, so
            // both are repeated in that case.
            if !self.is_offloaded(view.local_start, &view) {
                return Ok(hit.map(|TimestampHit { offset, timestamp, leader_epoch }| TimestampAndOffset {
                    offset,
                    timestamp,
                    leader_epoch,
                }));
            }
        }
    }
}
