//! Restores a pending leader of a compacted partition from the backup if it has lost records (ADR 0042).
//!
//! Without this step, the leader's first new record would start a new series that displaces the better
//! backup.

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_bucket::Bucket;
use ottla_net::blocking::block_in_place;
use ottla_records::{Batch, Stamped};
use ottla_replica_core::HeldLog;
use ottla_replica_manager::Held;
use ottla_tiered_core::{
    backup::{
        chunk::{Chunk, directory},
        plan::is_behind,
        series::Stored,
    },
    owner::History,
};
use ottla_tiered_manager::{CompactedBackups, Refill};
use ottla_types::{LeaderEpoch, Offset};
use tokio::sync::Mutex;
use tracing::warn;

use super::{Verified, download, write::empty_end};
use crate::logs::find_series;

const NO_DISK: &str = "the local log cannot be written. Check this broker's disk and its free space";

/// Restores the pending leaders of compacted topics from their backups.
#[derive(Debug, Default)]
pub struct Refills {
    /// Ensures that only one partition at a time has chunks in memory.
    turn: Mutex<()>,
}

impl CompactedBackups for Refills {
    fn look_newer<'a>(&'a self, bucket: &'a Bucket, held: &'a Held) -> BoxFuture<'a, Result<bool, String>> {
        Box::pin(async move {
            let directory = directory(bucket.prefix(), held.replica.id());
            let listed = bucket.list(&directory).await.map_err(|error| error.to_string())?;
            let log = block_in_place(|| held.log()).ok_or(NO_DISK)?;
            let all = find_series(&directory, &listed);
            let mut chunks = all.iter().flat_map(|series| &series.all);
            let has_more = |stored: &Stored| {
                may_have_hole(held, &log) || is_behind(&log.lineage, log.is_incomplete, &stored.chunk)
            };
            Ok(last_epoch(&log) >= held.leader_epoch || chunks.any(has_more))
        })
    }

    fn refill<'a>(
        &'a self,
        bucket: &'a Bucket,
        history: &'a History,
        held: &'a Held,
    ) -> BoxFuture<'a, Result<Refill, String>> {
        Box::pin(async move {
            let _turn = self.turn.lock().await;
            let name = held.replica.name();
            let backup = Verified::read(bucket, history, held.replica.id(), name.clone()).await?;
            let log = block_in_place(|| held.log()).ok_or(NO_DISK)?;
            let used = last_epoch(&log).max(backup.last().map_or(-1, |last| last.last_epoch));
            if used >= held.leader_epoch {
                return Ok(Refill::SkipEpochs(used));
            }
            if !backup.damage.is_empty() {
                warn!("{name} cannot use all of its backup: {}. Check the bucket", backup.damage.join(", "));
            }
            let Some(last) = backup.last() else { return Ok(Refill::Needless) };
            if !is_behind(&log.lineage, log.is_incomplete, &last) {
                if may_have_hole(held, &log) && !bucket.is_read_only() {
                    keep(bucket, held, &last).await?;
                }
                return Ok(Refill::Needless);
            }
            write(bucket, held, &backup.chains[0], &last, last.log_start.max(log.lineage.log_start)).await?;
            warn!(
                "{name} was behind the bucket: its log ended at offset {}. It was restored from its backup, \
                 and continues at offset {}. Later records are lost",
                log.lineage.log_end, last.end
            );
            Ok(Refill::Done)
        })
    }
}

/// Protects the series of `last` from deletion with a marker object. Once the replica is the leader, its
/// missing records cannot be distinguished from records that compaction has removed.
async fn keep(bucket: &Bucket, held: &Held, last: &Chunk) -> Result<(), String> {
    let marker = last.series.keep_marker(&directory(bucket.prefix(), held.replica.id()));
    bucket.put(&marker, Bytes::new()).await.map_err(|error| error.to_string())?;
    warn!(
        "{} has lost records that may be in its backup, so that backup is kept. Recover the records with a \
         restore test, and then delete {marker}",
        held.replica.name()
    );
    Ok(())
}

fn may_have_hole(held: &Held, log: &HeldLog) -> bool {
    log.is_incomplete && held.replica.view().has_loss
}

fn last_epoch(log: &HeldLog) -> LeaderEpoch {
    log.lineage.epochs.latest().map_or(-1, |(epoch, _)| epoch)
}

/// Replaces the whole log instead of appending to it, because its old records may have keys whose tombstones
/// are no longer in the backup.
async fn write(
    bucket: &Bucket,
    held: &Held,
    chain: &[Stored],
    last: &Chunk,
    log_start: Offset,
) -> Result<(), String> {
    let mut end = None;
    for stored in chain {
        let mut batches = download(bucket, held.replica.id(), stored).await??;
        batches.retain(|batch| batch.header.last_offset() >= log_start);
        let batches: Vec<Stamped> = batches.iter().map(Batch::stamped).collect();
        end = block_in_place(|| append(held, end, &batches, log_start))?;
    }
    block_in_place(|| {
        if log_start == last.end {
            held.begin_refill(log_start).ok_or(NO_DISK)?;
        } else if end < Some(last.end) {
            append(held, end, &[empty_end(last)], log_start)?;
        }
        held.end_refill(log_start).ok_or_else(|| NO_DISK.to_owned())
    })
}

/// Appends batches after the offset `end`, and returns the new end. Both are `None` before the first batch.
fn append(
    held: &Held,
    end: Option<Offset>,
    batches: &[Stamped],
    log_start: Offset,
) -> Result<Option<Offset>, String> {
    let Some(base) = batches.first().map(|first| first.header.base_offset) else { return Ok(end) };
    match end {
        None => held.begin_refill(base.min(log_start)).ok_or(NO_DISK)?,
        Some(end) if base < end => {
            return Err(format!("two objects of the backup have offset {base}. Delete the later one"));
        }
        Some(_) => {}
    }
    held.refill(batches).ok_or(NO_DISK)?;
    Ok(batches.last().map(|last| last.header.next_offset()))
}
