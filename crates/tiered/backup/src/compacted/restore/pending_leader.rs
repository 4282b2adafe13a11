//! Restores a newly elected leader of a compacted partition from the backup in the bucket, if it has lost
//! records (ADR 0042).
//!
//! A *pending leader* is elected, but does not serve clients until it has compared its log with remote
//! storage. The backup consists of objects called *chunks*, which form *series* that each begin with a copy
//! of the whole log. If a leader with a shorter log simply started to serve, it would begin a new series,
//! which would in time displace the more complete one.
//!
//! Tiered storage first calls `has_newer_backup`, which needs only a listing. If that returns true, it calls
//! `restore_records`, which verifies the chunks and takes the first case that applies:
//!
//! 1. The log or the backup already has the leader's epoch or a later one. The leader must get a higher epoch
//!    first, because its new records could be mistaken for old ones.
//! 2. The log is not behind the backup, and is kept. If it has lost records in the middle that the backup may
//!    still have, the series is protected from deletion for the operator.
//! 3. The log is behind, and is replaced with the contents of the backup.

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_bucket::Bucket;
use ottla_net::blocking::block_in_place;
use ottla_records::{Batch, StampedBatch};
use ottla_replica_core::PendingLeaderLog;
use ottla_replica_manager::PendingLeader;
use ottla_tiered_core::{
    backup::{
        chunk::{ChunkName, directory},
        plan::is_log_behind_backup,
        series::StoredChunk,
    },
    owner::History,
};
use ottla_tiered_manager::{CompactedBackups, RestoreOutcome};
use ottla_types::{LeaderEpoch, Offset};
use tokio::sync::Mutex;
use tracing::warn;

use super::{VerifiedBackup, download, write::empty_last_batch};
use crate::compacted::find_series;

const NO_DISK: &str = "the local log cannot be written. Check this broker's disk and its free space";

/// Restores the pending leaders of compacted topics from their backups.
#[derive(Debug, Default)]
pub struct LeaderRestorer {
    /// Ensures that only one partition at a time has chunks in memory.
    restore_lock: Mutex<()>,
}

impl CompactedBackups for LeaderRestorer {
    fn has_newer_backup<'a>(
        &'a self,
        bucket: &'a Bucket,
        pending_leader: &'a PendingLeader,
    ) -> BoxFuture<'a, Result<bool, String>> {
        Box::pin(async move {
            let directory = directory(bucket.prefix(), pending_leader.replica.id());
            let listed = bucket.list(&directory).await.map_err(|error| error.to_string())?;
            let log = block_in_place(|| pending_leader.log()).ok_or(NO_DISK)?;
            let all_series = find_series(&directory, &listed);
            let mut chunks = all_series.iter().flat_map(|series| &series.all);
            let has_more = |stored: &StoredChunk| {
                may_have_gap(pending_leader, &log)
                    || is_log_behind_backup(&log.lineage, log.is_incomplete, &stored.chunk)
            };
            Ok(last_epoch(&log) >= pending_leader.leader_epoch || chunks.any(has_more))
        })
    }

    fn restore_records<'a>(
        &'a self,
        bucket: &'a Bucket,
        history: &'a History,
        pending_leader: &'a PendingLeader,
    ) -> BoxFuture<'a, Result<RestoreOutcome, String>> {
        Box::pin(async move {
            let _guard = self.restore_lock.lock().await;
            let name = pending_leader.replica.name();
            let backup =
                VerifiedBackup::read(bucket, history, pending_leader.replica.id(), name.clone()).await?;
            let log = block_in_place(|| pending_leader.log()).ok_or(NO_DISK)?;
            let last_used_epoch =
                last_epoch(&log).max(backup.last_chunk().map_or(-1, |last| last.last_epoch));
            if last_used_epoch >= pending_leader.leader_epoch {
                return Ok(RestoreOutcome::SkipEpochs(last_used_epoch));
            }
            if !backup.corruption.is_empty() {
                warn!(
                    "{name} cannot use all of its backup: {}. Check the bucket",
                    backup.corruption.join(", ")
                );
            }
            let Some(last) = backup.last_chunk() else { return Ok(RestoreOutcome::NotNeeded) };
            if !is_log_behind_backup(&log.lineage, log.is_incomplete, &last) {
                if may_have_gap(pending_leader, &log) && !bucket.is_read_only() {
                    protect_series(bucket, pending_leader, &last).await?;
                }
                return Ok(RestoreOutcome::NotNeeded);
            }
            restore_chain(
                bucket,
                pending_leader,
                &backup.chains[0],
                &last,
                last.log_start.max(log.lineage.log_start),
            )
            .await?;
            warn!(
                "{name} was behind the bucket: its log ended at offset {}. It was restored from its backup, \
                 and continues at offset {}. Later records are lost",
                log.lineage.log_end, last.end
            );
            Ok(RestoreOutcome::Done)
        })
    }
}

/// Writes a marker object that protects the series of the chunk `last` from deletion. This must happen now,
/// because once the replica leads, the records that it has lost look like records that compaction has
/// removed.
async fn protect_series(
    bucket: &Bucket,
    pending_leader: &PendingLeader,
    last: &ChunkName,
) -> Result<(), String> {
    let marker = last.series.keep_marker(&directory(bucket.prefix(), pending_leader.replica.id()));
    bucket.put(&marker, Bytes::new()).await.map_err(|error| error.to_string())?;
    warn!(
        "{} has lost records that may be in its backup, so that backup is kept. Recover the records with a \
         restore test, and then delete {marker}",
        pending_leader.replica.name()
    );
    Ok(())
}

/// True if the replica has lost records and has not fetched them again, so that its log may lack records even
/// if it ends at or after the end of the backup.
fn may_have_gap(pending_leader: &PendingLeader, log: &PendingLeaderLog) -> bool {
    log.is_incomplete && pending_leader.replica.view().has_loss
}

fn last_epoch(log: &PendingLeaderLog) -> LeaderEpoch {
    log.lineage.epochs.latest().map_or(-1, |(epoch, _)| epoch)
}

/// Writes the chunks in `chain` to the pending leader's log. This replaces the whole log instead of appending
/// to it, because its old records may have keys whose tombstones are no longer in the backup.
async fn restore_chain(
    bucket: &Bucket,
    pending_leader: &PendingLeader,
    chain: &[StoredChunk],
    last: &ChunkName,
    log_start: Offset,
) -> Result<(), String> {
    let mut end = None;
    for stored in chain {
        let mut batches = download(bucket, pending_leader.replica.id(), stored).await??;
        batches.retain(|batch| batch.header.last_offset() >= log_start);
        let batches: Vec<StampedBatch> = batches.iter().map(Batch::stamped).collect();
        end = block_in_place(|| append(pending_leader, end, &batches, log_start))?;
    }
    block_in_place(|| {
        // If no record remains, the log is emptied. Otherwise it must reach the end of the backup, even if
        // the last offsets have no records.
        if log_start == last.end {
            pending_leader.begin_restore(log_start).ok_or(NO_DISK)?;
        } else if end < Some(last.end) {
            append(pending_leader, end, &[empty_last_batch(last)], log_start)?;
        }
        pending_leader.finish_restore(log_start).ok_or_else(|| NO_DISK.to_owned())
    })
}

/// Appends batches after the offset `end`, and returns the new end. Both are `None` before the first batch.
fn append(
    pending_leader: &PendingLeader,
    end: Option<Offset>,
    batches: &[StampedBatch],
    log_start: Offset,
) -> Result<Option<Offset>, String> {
    let Some(base) = batches.first().map(|first| first.header.base_offset) else { return Ok(end) };
    match end {
        None => pending_leader.begin_restore(base.min(log_start)).ok_or(NO_DISK)?,
        Some(end) if base < end => {
            return Err(format!("two objects of the backup have offset {base}. Delete the later one"));
        }
        Some(_) => {}
    }
    pending_leader.append_restored(batches).ok_or(NO_DISK)?;
    Ok(batches.last().map(|last| last.header.next_offset()))
}
