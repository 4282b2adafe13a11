//! The task that backs up the compacted partitions that this broker leads.
//!
//! Once per backup interval, it runs a *round*, in which the partitions take turns writing their new batches
//! to the bucket as chunks. It then deletes obsolete chunks and unused backups.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

use futures::{StreamExt as _, future::try_join_all, stream::FuturesUnordered};
use ottla_replica_manager::Replica;
use ottla_service::run_while;
use ottla_tiered_manager::owner::DELETE_BATCH_SIZE;
use ottla_types::{Millis, REMOTE_METADATA_TOPIC, TopicPartitionId, WarnEachMinute, millis};
use tracing::{debug, warn};

use super::{leader::PartitionBackup, unused::UnusedBackupSweeper};
use crate::BackupDependencies;

/// Number of partitions that have a chunk in memory at a time. Others wait.
const PARALLEL_CHUNKS: usize = 8;
/// Longest pause in ms while the cluster does not own the bucket.
const RETRY_MS: i64 = 5000;
/// Time in ms for which it is tolerated that the cluster does not own the bucket. Later rounds count as
/// errors.
const GRACE_MS: i64 = 30_000;

type PartitionBackups = HashMap<TopicPartitionId, PartitionBackup>;

/// The result of a round.
enum Outcome {
    Complete,
    /// The round ran out of time, or a leader has changed.
    Unfinished,
    /// The cluster does not own the bucket or cannot confirm that it does, or this broker has no controller
    /// session. Other components log the reason.
    NotOwner,
    /// A partition has failed, for this reason.
    Failed(String),
}

pub(crate) async fn run(deps: Arc<BackupDependencies>) {
    let interval_ms = deps.replicas.config().remote.backup_interval_ms;
    if interval_ms < 0 {
        return;
    }
    let warning = WarnEachMinute::default();
    let mut backups = PartitionBackups::new();
    let mut unused = UnusedBackupSweeper::default();
    let mut owned_at = deps.clock.ticks();
    loop {
        let started_at = deps.clock.wall();
        let mut next_round = deps.clock.ticks().plus(interval_ms);
        let has_session = || deps.replicas.has_session();
        // `run_while` abandons the round and returns `None` if the broker loses its controller session.
        let outcome = run_while(has_session, Box::pin(round(&deps, &mut backups, next_round))).await;
        let outcome = outcome.unwrap_or(Outcome::NotOwner);
        if matches!(outcome, Outcome::NotOwner) {
            backups.values_mut().for_each(PartitionBackup::require_check);
        } else {
            owned_at = deps.clock.ticks();
        }
        match outcome {
            Outcome::Complete => deps.counts.compacted_at.set(started_at.0),
            Outcome::Unfinished => {}
            Outcome::NotOwner => {
                // A new cluster needs a moment to claim the bucket.
                if deps.clock.ticks().since(owned_at) > interval_ms + GRACE_MS {
                    deps.counts.compacted_errors.add(1);
                }
                next_round = next_round.min(deps.clock.ticks().plus(RETRY_MS));
            }
            Outcome::Failed(why) => {
                deps.counts.compacted_errors.add(1);
                if warning.warns(deps.clock.ticks()) {
                    warn!("Cannot back up the compacted partition {why}");
                }
            }
        }
        let deletion = Box::pin(async {
            delete_obsolete(&deps, &mut backups, next_round).await.and(unused.sweep(&deps).await)
        });
        if let Some(Err(why)) = run_while(has_session, deletion).await {
            debug!("Cannot delete obsolete backups of compacted topics yet: {why}");
        }
        tokio::time::sleep(millis(next_round.since(deps.clock.ticks()).max(1))).await;
    }
}

/// Updates `backups` to the partitions that this broker now leads, and then brings their backups up to date.
/// `deadline` is monotonic.
async fn round(deps: &BackupDependencies, backups: &mut PartitionBackups, deadline: Millis) -> Outcome {
    let mut led: Vec<Arc<Replica>> = Vec::new();
    deps.replicas.each(|replica| {
        if replica.view().is_leader && replica.is_backed_up() {
            led.push(Arc::clone(replica));
        }
    });
    if led.is_empty() {
        backups.clear();
        return Outcome::Complete;
    }
    if deps.replicas.image().topic(REMOTE_METADATA_TOPIC).is_none() {
        deps.tiering.want_catalog();
        return Outcome::NotOwner;
    }
    let Ok(generation) = deps.tiering.owner().confirm().await else { return Outcome::NotOwner };
    let mut previous_backups = std::mem::take(backups);
    for replica in led {
        let existing =
            previous_backups.remove(&replica.id()).filter(|backup| backup.is_current(&replica, generation));
        let mut backup =
            existing.unwrap_or_else(|| PartitionBackup::new(replica, generation, deps.clock.wall()));
        backup.begin_round();
        backups.insert(backup.replica.id(), backup);
    }
    take_turns(deps, backups, deadline).await
}

/// Lets the partitions write one chunk at a time in round-robin order, so that a large partition does not
/// delay the others. Each gets at least one turn.
async fn take_turns(deps: &BackupDependencies, backups: &mut PartitionBackups, deadline: Millis) -> Outcome {
    let mut waiting: VecDeque<&mut PartitionBackup> = backups.values_mut().collect();
    let mut running = FuturesUnordered::new();
    let mut outcome = Outcome::Complete;
    let mut failure = None;
    loop {
        while running.len() < PARALLEL_CHUNKS
            && let Some(backup) = waiting.pop_front()
        {
            running.push(async move { (backup.advance(deps).await, backup) });
        }
        let Some((advanced, backup)) = running.next().await else {
            return failure.map_or(outcome, Outcome::Failed);
        };
        // `Ok(true)` means that the partition's backup is up to date. An error after a change of leader is
        // not a failure.
        match advanced {
            Ok(true) => {}
            Ok(false) if deps.clock.ticks() < deadline => waiting.push_back(backup),
            Err(why) if backup.leads() => failure = Some(format!("{}: {why}", backup.replica.name())),
            Ok(false) | Err(_) => outcome = Outcome::Unfinished,
        }
    }
}

/// Deletes one batch of obsolete chunks, and then further batches until the monotonic `deadline`.
async fn delete_obsolete(
    deps: &BackupDependencies,
    backups: &mut PartitionBackups,
    deadline: Millis,
) -> Result<(), String> {
    let bucket = deps.tiering.bucket();
    loop {
        let mut paths = Vec::new();
        for (id, backup) in backups.iter_mut() {
            let count = backup.obsolete.len().min(DELETE_BATCH_SIZE - paths.len());
            paths.extend(backup.obsolete.drain(..count).map(|chunk| chunk.path(bucket.prefix(), *id)));
        }
        if paths.is_empty() {
            return Ok(());
        }
        let shares = paths.chunks(paths.len().div_ceil(PARALLEL_CHUNKS));
        let deletions: Vec<_> = shares.map(|names| deps.tiering.owner().delete(names)).collect();
        try_join_all(deletions).await?;
        if deps.clock.ticks() >= deadline {
            return Ok(());
        }
    }
}
