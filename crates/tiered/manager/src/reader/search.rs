//! Finds the first remote record at or after a timestamp.

use std::task::{Poll, ready};

use ottla_records::{Batch, ReserveMemory};
use ottla_replica_manager::TimestampAndOffset;
use ottla_storage_core::Lineage;
use ottla_types::{Offset, TopicPartitionId};

use super::{
    Reader,
    caches::{CachePoll, RemoteReadError},
    chain::next_segment,
};

impl Reader {
    /// Searches chunk by chunk, starting at `from` and advancing it, so that a retry resumes there. Records
    /// are decompressed without holding any lock.
    pub(super) fn search(
        &self,
        id: TopicPartitionId,
        log: &Lineage,
        timestamp: i64,
        from: &mut Offset,
        reserve_memory: &mut ReserveMemory<'_>,
    ) -> CachePoll<Option<TimestampAndOffset>> {
        loop {
            let range = ready!(self.with_segments(id, |segments| {
                let next = next_segment(segments, log, *from, |segment| segment.max_timestamp >= timestamp);
                Poll::Ready(next.map_err(RemoteReadError::Gap))
            }))?;
            let Some(range) = range else { return Poll::Ready(Ok(None)) };
            let (batch, next) =
                ready!(self.with_caches(|caches, now| caches.search(&range, timestamp, now)))?;
            if let Some(bytes) = batch {
                let hit = Batch::parse(&bytes, 0).and_then(|batch| {
                    let entry = batch.first_at(timestamp, range.offsets.start, reserve_memory)?;
                    Ok(entry.map(|(offset, timestamp)| TimestampAndOffset {
                        offset,
                        timestamp,
                        leader_epoch: batch.header.partition_leader_epoch,
                    }))
                });
                let hit = hit.map_err(|error| {
                    self.report_corruption(
                        &range.segment,
                        &format!("a record before offset {next} is malformed: {error}"),
                    );
                    RemoteReadError::Corrupt
                })?;
                if let Some(hit) = hit {
                    return Poll::Ready(Ok((hit.offset < log.local_start).then_some(hit)));
                }
            }
            *from = next;
        }
    }
}
