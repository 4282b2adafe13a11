//! Reads a partition that this broker leads, as a consumer with `read_uncommitted` would.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_net::blocking::{block_in_place, block_in_place_if};
use ottla_replica_manager::{FetchIsolation, FetchPosition, LongPoll, PartitionView, ReadRequest, Replica};
use ottla_types::{ErrorCode, Offset};
use tokio::time::Instant;

use super::ReadPosition;

/// Returns the replica's view if this broker is the leader and the reader's position is valid in its log.
/// May block on disk I/O if there are records to read at the position.
///
/// # Errors
/// Those of a Fetch. A diverging log is reported as OFFSET_OUT_OF_RANGE.
pub fn check_position(
    replica: &Replica,
    ReadPosition { next, epoch }: ReadPosition,
) -> Result<PartitionView, ErrorCode> {
    let position =
        FetchPosition { from: next, current_leader_epoch: -1, last_fetched_epoch: epoch, leader_only: true };
    // Read zero bytes, so that the replica only validates the position.
    let request = ReadRequest {
        position,
        max_bytes: 0,
        at_least_one_batch: false,
        reader: FetchIsolation::Uncommitted,
    };
    let checked = replica.read(&request);
    match checked.error {
        ErrorCode::NONE if checked.diverging.is_some() => Err(ErrorCode::OFFSET_OUT_OF_RANGE),
        ErrorCode::NONE => Ok(checked.view),
        error => Err(error),
    }
}

/// True if the position is below the high watermark.
fn has_records(replica: &Replica, from: ReadPosition) -> bool {
    from.next < replica.view().high_watermark
}

/// Waits until a read from one of the positions would return records or an error, but at most for `limit`.
pub async fn wait_for_records(positions: &[(Arc<Replica>, ReadPosition)], limit: Duration) {
    let poll = LongPoll::new(1);
    let is_idle = |(replica, from): &(Arc<Replica>, ReadPosition)| {
        // Without records the check needs no disk, and it keeps an error from being delayed until `limit`.
        !has_records(replica, *from)
            && check_position(replica, *from)
                // `false`: wait as a consumer, not as a follower.
                .is_ok_and(|view| view.high_watermark <= from.next && poll.watch(replica, &view, false))
    };
    if positions.iter().all(is_idle) {
        poll.wait_until(Instant::now() + limit).await;
    }
}

/// Batches below the high watermark of a partition that this broker leads.
pub struct LeaderRead {
    /// Complete batches, whose checksums have not been verified yet.
    pub batches: Bytes,
    /// The offset of the next read. It is beyond the batches if the last records have been removed.
    pub next: Offset,
    /// The partition's offsets at the time of the read.
    pub view: PartitionView,
}

impl LeaderRead {
    /// Reads from a position, and adds no further batch after `max_bytes`.
    ///
    /// # Errors
    /// Those of [`check_position`], or KAFKA_STORAGE_ERROR.
    pub fn read(replica: &Arc<Replica>, from: ReadPosition, max_bytes: usize) -> Result<Self, ErrorCode> {
        block_in_place_if(has_records(replica, from), || {
            let view = check_position(replica, from)?;
            if view.high_watermark <= from.next {
                return Ok(Self { batches: Bytes::new(), next: from.next, view });
            }
            // This is still a worker thread if the records arrived after `has_records`.
            let read = block_in_place(|| Self::from_disk(replica, view, from.next, max_bytes))?;
            // If this broker has become a follower meanwhile, it may have replaced the records.
            let is_leader = replica.view().leader_epoch == view.leader_epoch;
            if is_leader { Ok(read) } else { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) }
        })
    }

    /// Reads batches until `limit` bytes are collected or the high watermark in `view` is reached. Blocks.
    fn from_disk(
        replica: &Arc<Replica>,
        view: PartitionView,
        from: Offset,
        limit: usize,
    ) -> Result<Self, ErrorCode> {
        let mut bytes = Vec::new();
        let mut next = view.high_watermark;
        for batch in replica.batches(from) {
            let batch = batch.map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)?;
            if batch.header.next_offset() > view.high_watermark {
                next = next.min(batch.header.base_offset).max(from);
                break;
            }
            bytes.extend_from_slice(&batch.bytes);
            if bytes.len() >= limit {
                next = batch.header.next_offset();
                break;
            }
        }
        Ok(Self { batches: bytes.into(), next, view })
    }
}
