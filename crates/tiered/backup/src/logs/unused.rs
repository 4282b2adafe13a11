//! Deletes the backups of topics that are no longer compacted.
//!
//! The changed policy is no evidence, because the metadata may be outdated. A backup goes once the log start
//! has passed all its records, and the grace period is over.

use std::collections::HashMap;

use ottla_replica_manager::Replica;
use ottla_tiered_core::{names::all_compacted_prefix, sweep::Grace};
use ottla_types::{Millis, TopicPartitionId};
use tracing::info;

use super::{CompactedParts, chunk::directory, series::Series, task::DELETIONS};

/// Number of rounds between two searches. Unused backups wait that long.
const SEARCH_ROUNDS: u64 = 32;

/// Knowledge that one search leaves to the next.
#[derive(Default)]
pub(super) struct Unused {
    rounds: u64,
    /// The store's clock at which each backup was first found unused. A new leader waits again.
    since: HashMap<TopicPartitionId, Millis>,
}

impl Unused {
    /// Counts a round. Now and then, deletes the unused backups of the partitions that this broker leads.
    pub(super) async fn sweep(&mut self, parts: &CompactedParts) -> Result<(), String> {
        let owner = parts.tiering.owner();
        self.rounds += 1;
        if !self.rounds.is_multiple_of(SEARCH_ROUNDS) || owner.generation().is_none() {
            return Ok(());
        }
        let unused = find(parts).await?;
        self.since.retain(|id, _| unused.contains_key(id));
        let grace =
            Grace { ms: parts.replicas.config().remote.delete_grace_ms, store_now: owner.store_now() };
        for (id, paths) in unused {
            match self.since.get(&id) {
                Some(since) if grace.is_over(*since) => delete(parts, id, &paths).await?,
                Some(_) => {}
                None => self.since.extend(grace.store_now.map(|now| (id, now))),
            }
        }
        Ok(())
    }
}

/// Returns the names of the objects of each unused backup.
async fn find(parts: &CompactedParts) -> Result<HashMap<TopicPartitionId, Vec<String>>, String> {
    let bucket = parts.tiering.bucket();
    let prefix = all_compacted_prefix(bucket.prefix());
    let mut replicas = Vec::new();
    for name in bucket.list_directories(&prefix).await.map_err(|error| error.to_string())? {
        let id = name.strip_prefix(&prefix).and_then(|id| id.strip_suffix('/')?.parse().ok());
        if let Some(topic) = id.and_then(|id| parts.replicas.topic_by_id(id)) {
            replicas.extend(topic.replicas().filter(|it| it.view().is_leader && !it.is_backed_up()).cloned());
        }
    }
    let mut unused = HashMap::new();
    for replica in replicas {
        unused.extend(unused_objects(parts, &replica).await?.map(|paths| (replica.id(), paths)));
    }
    Ok(unused)
}

/// Returns the objects of a partition's backup. `None` if it has none, or the log still has some records.
async fn unused_objects(parts: &CompactedParts, replica: &Replica) -> Result<Option<Vec<String>>, String> {
    let bucket = parts.tiering.bucket();
    let directory = directory(bucket.prefix(), replica.id());
    let listed = bucket.list(&directory).await.map_err(|error| error.to_string())?;
    let all = Series::find(&directory, &listed);
    let chunks = || all.iter().flat_map(|series| &series.all).map(|stored| stored.chunk);
    let is_passed = chunks().map(|chunk| chunk.end).max().is_some_and(|end| end <= replica.view().log_start);
    let markers = all.iter().filter(|series| series.is_kept).map(|series| series.id.keep_marker(&directory));
    Ok(is_passed
        .then(|| markers.chain(chunks().map(|chunk| chunk.path(bucket.prefix(), replica.id()))).collect()))
}

async fn delete(parts: &CompactedParts, id: TopicPartitionId, paths: &[String]) -> Result<(), String> {
    let bucket = parts.tiering.bucket();
    for some in paths.chunks(DELETIONS) {
        parts.tiering.owner().confirm_deletions().await?;
        let names: Vec<&str> = some.iter().map(String::as_str).collect();
        bucket.delete(&names).await.map_err(|error| error.to_string())?;
    }
    info!("Deleted {}, because its topic is no longer compacted", directory(bucket.prefix(), id));
    Ok(())
}
