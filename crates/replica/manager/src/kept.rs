//! Segments that followers with lost records have given up. Each stays until its batches are fetched again
//! (docs/adr/0024).

use std::{collections::BTreeMap, sync::Arc};

use ottla_replica_core::{Partition, hosting::refetched_end};
use ottla_storage::{Fault, KeptSegments, Log};
use ottla_types::{Offset, TopicPartitionId};
use parking_lot::Mutex;

use crate::{Replica, registry::Registry};

/// Time in ms after which the progress of the replicas is checked again.
const CHECK_MS: i64 = 500;

/// The kept segments in one log dir.
#[derive(Default)]
pub(crate) struct Kept(Mutex<BTreeMap<TopicPartitionId, KeptSegments>>);

impl Kept {
    /// Keeps the segments of a locked replica that have batches from the offset `after` on.
    pub(crate) fn add(
        &self,
        replica: &Replica,
        partition: &Partition,
        log: &Log,
        after: Offset,
    ) -> Result<(), Fault> {
        let mut all = self.0.lock();
        if all.get(&replica.id()).is_some_and(KeptSegments::has_rest) {
            all.remove(&replica.id()).inspect(finish);
        }
        let kept = all.entry(replica.id()).or_insert_with(|| {
            let kept = KeptSegments::new(log);
            let path = kept.path().display();
            tracing::info!("{} keeps segments in {path} until it has fetched them again", replica.name);
            kept
        });
        if partition.check_writable().is_err() {
            // A mirror may continue at the start of its source. Only this cluster has the earlier records.
            kept.outlast_deletions(log);
        }
        kept.add(log, after)
    }

    /// Compares one segment of each replica. Returns the time in ms until the next call; `None` if no segment
    /// waits.
    pub(crate) fn release(&self, registry: &Registry) -> Option<i64> {
        let ids: Vec<_> = self.0.lock().keys().copied().collect();
        ids.into_iter().filter_map(|id| self.release_one(id, registry.by_id(id))).min()
    }

    fn release_one(&self, id: TopicPartitionId, replica: Option<Arc<Replica>>) -> Option<i64> {
        let Some(replica) = replica else {
            let kept = self.0.lock().remove(&id)?;
            finish(&kept);
            return None;
        };
        let Some(up_to) = fetched_end(&replica) else { return Some(CHECK_MS) };
        // Fetchers must not wait for the comparison.
        let mut kept = self.0.lock().remove(&id)?;
        let reader = Arc::clone(&replica.place().reader);
        let was_due = kept.release_next(&reader, up_to).unwrap_or_else(|fault| {
            tracing::warn!("{} cannot compare a kept segment, which therefore stays: {fault}", replica.name);
            true
        });
        let is_copy = || replica.with(|owned| owned.partition.check_writable().is_err());
        if !kept.has_waiting() && (up_to == Offset::MAX || is_copy()) {
            finish(&kept);
            return None;
        }
        self.0.lock().insert(id, kept);
        Some(if was_due { 1 } else { CHECK_MS })
    }
}

/// Returns the [`refetched_end`] of a replica. `None` while its log is offline.
fn fetched_end(replica: &Replica) -> Option<Offset> {
    if replica.is_offline() {
        return None;
    }
    replica.with(|owned| refetched_end(&owned.partition, owned.is_eligible, owned.must_start_over))
}

fn finish(kept: &KeptSegments) {
    if !kept.remove_if_empty() {
        tracing::warn!(
            "{} may have the only copy of some records: the leader did not send them again. It has lost or \
             compacted them, or they were never committed. Read the files with kafka-dump-log, and delete the \
             directory if its data is not needed",
            kept.path().display()
        );
    }
}
