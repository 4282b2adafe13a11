//! Deletes the backups of topics that are no longer compacted.
//!
//! Leaders back up compacted partitions to the bucket, and stop when a topic's `cleanup.policy` changes. The
//! backup then counts as *unused* once the log start has passed all its records. The backup task calls
//! [`UnusedBackupSweeper::sweep`] once per backup interval (a *round*), and an unused backup is deleted after
//! a grace period.

use std::collections::HashMap;

use ottla_replica_manager::Replica;
use ottla_tiered_core::{
    backup::{
        chunk::directory,
        series::{self, UnusedSince},
    },
    names::all_compacted_prefix,
    sweep::GracePeriod,
};
use ottla_types::TopicPartitionId;
use tracing::info;

use super::{find_series, leader::check_format};
use crate::BackupDependencies;

/// Number of rounds between two searches for unused backups.
const SEARCH_ROUNDS: u64 = 32;

/// The state that is kept between searches.
#[derive(Default)]
pub(super) struct UnusedBackupSweeper {
    rounds: u64,
    since: UnusedSince,
}

impl UnusedBackupSweeper {
    /// Counts a round, and periodically deletes the unused backups of the partitions that this broker leads.
    pub(super) async fn sweep(&mut self, deps: &BackupDependencies) -> Result<(), String> {
        let owner = deps.tiering.owner();
        self.rounds += 1;
        if !self.rounds.is_multiple_of(SEARCH_ROUNDS) || owner.generation().is_none() {
            return Ok(());
        }
        let unused = find_unused_backups(deps).await?;
        let grace =
            GracePeriod { ms: deps.replicas.config().remote.delete_grace_ms, store_now: owner.store_now() };
        for id in self.since.update(&Vec::from_iter(unused.keys().copied()), grace) {
            owner.delete(&unused[&id]).await?;
            let directory = directory(deps.tiering.bucket().prefix(), id);
            info!("Deleted {directory}, because its topic is no longer compacted");
        }
        Ok(())
    }
}

/// Returns the names of the objects of each unused backup.
async fn find_unused_backups(
    deps: &BackupDependencies,
) -> Result<HashMap<TopicPartitionId, Vec<String>>, String> {
    let bucket = deps.tiering.bucket();
    let prefix = all_compacted_prefix(bucket.prefix());
    let mut replicas = Vec::new();
    for name in bucket.list_directories(&prefix).await? {
        let id = name.strip_prefix(&prefix).and_then(|id| id.strip_suffix('/')?.parse().ok());
        if let Some(topic) = id.and_then(|id| deps.replicas.topic_by_id(id)) {
            replicas.extend(topic.replicas().filter(|it| it.view().is_leader && !it.is_backed_up()).cloned());
        }
    }
    let mut unused = HashMap::new();
    for replica in replicas {
        unused.extend(unused_objects(deps, &replica).await?.map(|paths| (replica.id(), paths)));
    }
    Ok(unused)
}

/// Returns the objects of a partition's backup. Returns `None` if there are none, or if the log still
/// contains some of the backed-up records.
async fn unused_objects(deps: &BackupDependencies, replica: &Replica) -> Result<Option<Vec<String>>, String> {
    let bucket = deps.tiering.bucket();
    let directory = directory(bucket.prefix(), replica.id());
    let listed = bucket.list(&directory).await?;
    let all = find_series(&directory, &listed);
    let Some(unused) = series::unused_objects(&all, &directory, replica.view().log_start) else {
        return Ok(None);
    };
    for series in &all {
        check_format(bucket, replica.id(), series).await?;
    }
    Ok(Some(unused))
}
