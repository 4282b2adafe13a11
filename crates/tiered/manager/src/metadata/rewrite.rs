//! Trims a partition of `__remote_log_metadata` whose oldest records are still needed for long-lived
//! segments, by first writing those records again at its end (docs/adr/0043). [`Rewrite`] has the rules.

use std::{sync::Arc, time::Duration};

use ottla_net::blocking::block_in_place;
use ottla_replica_manager::{PendingAck, Replica};
use ottla_tiered_core::{CatalogProgress, Rewrite, SegmentId};
use ottla_types::{ErrorCode, LeaderEpoch, Offset, TopicPartitionId};
use parking_lot::RwLock;
use tokio::time::timeout;
use tracing::{debug, info};

use super::{PartitionCatalog, RemoteMetadataLog, TIMEOUT_MS, TopicCatalogs};

/// Maximum number of catalog items, mostly segments, that one batch rewrites.
const ITEMS_PER_BATCH: usize = 200;
/// Timeout for writing one batch. If it expires, the rewrite is abandoned, and starts again after the next
/// snapshot.
const BATCH_TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS as u64);

/// A partition of the topic that this broker leads.
struct LeaderPartition<'a> {
    state: &'a RwLock<PartitionCatalog>,
    replica: Arc<Replica>,
    epoch: LeaderEpoch,
}

impl PartitionCatalog {
    fn applied(&self) -> CatalogProgress {
        CatalogProgress {
            last_base: self.last.map(|last| last.base),
            end: self.position.next,
            epoch: self.position.epoch,
            is_ready: self.is_ready,
            has_unconfirmed: !self.unconfirmed.is_empty(),
            has_skipped: self.first_skipped.is_some(),
        }
    }
}

impl RemoteMetadataLog {
    /// Rewrites and trims a partition that this broker leads, if most of its records are obsolete.
    pub(super) async fn rewrite_if_due(
        &self,
        catalogs: &TopicCatalogs,
        index: i32,
        new_id: &(dyn Fn() -> SegmentId + Sync),
    ) {
        let id = TopicPartitionId { topic: catalogs.topic, partition: index };
        let Some(replica) = self.replicas.by_id(id) else { return };
        let partition =
            LeaderPartition { state: catalogs.partition(index), epoch: replica.view().leader_epoch, replica };
        let Some((rewrite, start)) = block_in_place(|| self.plan_rewrite(&partition, new_id)) else { return };
        match self.rewrite(&partition, rewrite, start).await {
            Ok(()) => {
                info!(
                    "Rewrote the live records of {}, and trimmed it to offset {start}",
                    partition.replica.name()
                )
            }
            Err(error) => debug!("{} is not trimmed to offset {start}: {error}", partition.replica.name()),
        }
    }

    /// Returns the rewrite if one is due, and the log start after it.
    fn plan_rewrite(
        &self,
        partition: &LeaderPartition<'_>,
        mut new_id: &dyn Fn() -> SegmentId,
    ) -> Option<(Rewrite, Offset)> {
        let has_kafka = self.replicas.image().brokers.values().any(|broker| !broker.runs_ottla());
        let view = partition.replica.view();
        let state = partition.state.read();
        let start = state.catalog.due_trim(&state.applied(), partition.epoch, view.log_start, has_kafka)?;
        view.is_leader.then(|| (Rewrite::new(&state.catalog, &mut new_id), start))
    }

    /// Writes all batches of the rewrite, and then deletes the records before `start`.
    async fn rewrite(
        &self,
        partition: &LeaderPartition<'_>,
        mut rewrite: Rewrite,
        start: Offset,
    ) -> Result<(), ErrorCode> {
        while !rewrite.is_done() {
            timeout(BATCH_TIMEOUT, self.write_step(partition, &rewrite))
                .await
                .map_err(|_| ErrorCode::REQUEST_TIMED_OUT)??;
            rewrite.advance(ITEMS_PER_BATCH);
        }
        if partition.replica.view().leader_epoch != partition.epoch {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let results = block_in_place(|| self.replicas.delete_records(&[(&partition.replica, start)]));
        results.into_iter().try_for_each(|result| result.map(drop))
    }

    /// Writes the next batch as soon as the catalog has applied the whole log. Waits for the in-sync
    /// replicas.
    async fn write_step(&self, partition: &LeaderPartition<'_>, rewrite: &Rewrite) -> Result<(), ErrorCode> {
        let mut changes = self.changes();
        loop {
            match block_in_place(|| self.append_step(partition, rewrite)) {
                // The log has records that the catalog has not applied yet. The wait cannot fail, because the
                // channel's sender lives as long as `self`.
                Err(ErrorCode::OFFSET_OUT_OF_RANGE) => _ = changes.changed().await,
                appended => {
                    let codes = PendingAck::wait_all(appended?.as_slice(), BATCH_TIMEOUT).await;
                    return codes.into_iter().find(|code| *code != ErrorCode::NONE).map_or(Ok(()), Err);
                }
            }
        }
    }

    /// Appends the next batch, unless all its segments have been deleted in the meantime. Blocks on disk I/O.
    fn append_step(
        &self,
        partition: &LeaderPartition<'_>,
        rewrite: &Rewrite,
    ) -> Result<Option<PendingAck>, ErrorCode> {
        let state = partition.state.read();
        if !state.applied().matches_leader_log(partition.epoch) {
            return Err(ErrorCode::OFFSET_NOT_AVAILABLE);
        }
        let records =
            rewrite.step_records(&state.catalog, ITEMS_PER_BATCH, self.replicas.node(), self.clock.wall());
        let offset = state.position.next;
        drop(state);
        (!records.is_empty())
            .then(|| partition.replica.append_at(&self.batch_of(&records), partition.epoch, offset))
            .transpose()
    }
}
