//! Writes the backup of a compacted partition into a new log, when a cluster is restored.
//!
//! The backup consists of objects called *chunks*. A *chain* is a run of consecutive chunks that begins with
//! a copy of the whole log. The chains have been verified by now, but their records were not kept in memory,
//! so they are downloaded again.

use futures::{StreamExt as _, stream};
use ottla_bucket::Bucket;
use ottla_records::{Batch, BatchBuilder, StampedBatch};
use ottla_storage::{Log, StorageError};
use ottla_tiered_core::backup::{chunk::ChunkName, series::StoredChunk};
use ottla_types::{Offset, TopicPartitionId};

use super::{CompactedLogs, PARALLEL, VerifiedBackup, download};

impl CompactedLogs {
    /// True if the partition's backup ends at an offset above 0, so that the restore must create a log for
    /// it.
    pub(crate) fn needs_log(&self, id: TopicPartitionId) -> bool {
        self.partitions.get(&id).is_some_and(|log| log.range().end > 0)
    }

    /// Downloads the records of a partition into its empty `log`, and closes the log.
    ///
    /// # Errors
    /// If object storage or the disk fails, or if an object has changed since it was verified.
    pub(crate) async fn write(
        &self,
        bucket: &Bucket,
        id: TopicPartitionId,
        mut log: Log,
    ) -> Result<(), String> {
        let Some(verified) = self.partitions.get(&id) else { return Ok(()) };
        let Some(last) = verified.last_chunk() else { return Ok(()) };
        let offsets = last.log_start..verified.truncate_at.unwrap_or(last.end);
        let chain = verified.chain_at(offsets.end).iter().filter(|stored| stored.chunk.end > offsets.start);
        let mut chunks = stream::iter(chain).map(|stored| download(bucket, id, stored)).buffered(PARALLEL);
        while let Some(chunk) = chunks.next().await {
            let batches = chunk?.map_err(|corruption| format!("{corruption}. Run the restore again"))?;
            let kept = batches.iter().filter(|batch| offsets.contains(&batch.header.last_offset()));
            let kept: Vec<StampedBatch> = kept.map(Batch::stamped).collect();
            append(&mut log, &kept, offsets.start).map_err(|error| error.to_string())?;
        }
        finish(log, &last).map_err(|error| error.to_string())
    }
}

impl VerifiedBackup {
    /// Returns the chain from which to restore a log that is cut off at `end`, which is the newest one that
    /// had finished its copy of the log at or before that offset. In a later chain, compaction may have
    /// removed the values that the keys had at `end`. If there is no such chain, returns the oldest one,
    /// which lacks the fewest values.
    fn chain_at(&self, end: Offset) -> &[StoredChunk] {
        let is_complete_copy =
            |stored: &StoredChunk| stored.chunk.is_restore_point && stored.chunk.end <= end;
        let chain = self.chains.iter().find(|chain| chain.iter().any(is_complete_copy));
        chain.or(self.chains.last()).map_or(&[], Vec::as_slice)
    }
}

/// Appends batches. An empty log first moves to `log_start`, or to the batch that contains this offset.
fn append(log: &mut Log, batches: &[StampedBatch], log_start: Offset) -> Result<(), StorageError> {
    let start = batches.first().map_or(0, |first| first.header.base_offset.min(log_start));
    if log.log_end() < start {
        log.truncate_fully_and_start_at(start)?;
    }
    log.append(batches)
}

/// Returns an empty batch that extends the log to the end of a chunk. Compaction leaves the same kind of
/// batch when it removes the last records of a log.
fn empty_last_batch(last: &ChunkName) -> StampedBatch {
    let empty = Batch::parse(&BatchBuilder::new(0).build(), 0).expect("the batch was just built");
    empty.stamp(last.end - 1, last.last_epoch)
}

/// Gives the log the start and the end of the last chunk, and closes the log.
fn finish(mut log: Log, last: &ChunkName) -> Result<(), StorageError> {
    if last.log_start == last.end {
        log.truncate_fully_and_start_at(last.end)?;
    } else if log.log_end() < last.end {
        append(&mut log, &[empty_last_batch(last)], last.log_start)?;
    }
    // The producer snapshot is empty, because backed-up batches have no producer ids.
    log.advance_log_start(last.log_start, b"")?;
    log.set_high_watermark(log.log_end());
    log.close()
}
