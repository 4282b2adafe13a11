//! Backs up one compacted partition to the bucket during one leader epoch (ADR 0042).
//!
//! The backup consists of objects called *chunks*. A *series* of chunks begins with a copy of the whole log,
//! and continues with the batches that were committed since. A series is never compacted, so it is replaced
//! by a new one when it gets too large or too old, or no longer matches the log.
//!
//! The backup task runs one *round* per backup interval, in which it calls [`PartitionBackup::advance`] until
//! the backup reaches the last stable offset. Each call takes these steps:
//!
//! 1. If a *check* is due, it lists the partition's objects to find the series to continue, reads one chunk
//!    back to detect corruption, and collects the obsolete chunks for the task to delete. Checks run in
//!    rounds 1, 2, 4 and so on up to 64, and then every 64 rounds.
//! 2. It compares the series with the log, and decides whether to continue it or to begin a new one. If the
//!    log has lost records, the old series may have their only copy, and is protected from deletion.
//! 3. It writes at most one chunk.
//!
//! Only one cluster at a time, the bucket's *owner*, may write to it. The *generation* is a number that grows
//! with each change of owner, such as a restore, and is part of the id of each series.

use std::sync::Arc;

use bytes::Bytes;
use ottla_bucket::Bucket;
use ottla_net::blocking::block_in_place;
use ottla_replica_manager::{Replica, TombstoneGuard};
use ottla_tiered_core::{
    backup::{
        chunk::{ChunkName, SeriesId, directory},
        plan::{BackupStep, LogState, SeriesSummary},
        series::{Series, StoredChunk, obsolete},
    },
    owner::Generation,
};
use ottla_types::{LeaderEpoch, Millis, TopicPartitionId};
use tracing::{debug, warn};

use super::{find_series, restore::download, source};
use crate::BackupDependencies;

/// Number of rounds between two checks of the backup's objects. The first checks are more frequent, because
/// the previous leader may still be writing.
const CHECK_ROUNDS: u64 = 64;

/// Reads the smallest chunk of a series, and fails if it has a newer format or if object storage fails. Call
/// it before deleting a series, so that the backups of a newer release are kept.
pub(super) async fn check_format(
    bucket: &Bucket,
    id: TopicPartitionId,
    series: &Series,
) -> Result<(), String> {
    let Some(stored) = series.all.iter().min_by_key(|stored| stored.size) else { return Ok(()) };
    let _memory = bucket.reserve(stored.size.min(u32::MAX.into()) as usize).await;
    download(bucket, id, stored).await.map(drop)
}

/// The backup of a partition that this broker leads.
pub(super) struct PartitionBackup {
    pub(super) replica: Arc<Replica>,
    epoch: LeaderEpoch,
    generation: Generation,
    /// The series that can be continued. `None` if the next chunk must begin a new series.
    open_series: Option<SeriesSummary>,
    /// The series whose initial copy of the log this leader has begun and not finished. Compaction keeps all
    /// tombstones meanwhile, so that the copy cannot get a value but miss its deletion, however long it
    /// takes.
    initial_copy: Option<(SeriesId, TombstoneGuard)>,
    /// Number of the next series.
    next_number: u32,
    /// A series with a corrupt or missing chunk, which must not be continued.
    corrupt: Option<SeriesId>,
    /// Chunks that the last check has found obsolete.
    pub(super) obsolete: Vec<ChunkName>,
    rounds: u64,
    is_check_due: bool,
    /// True if the first check has found this leader's epoch in the backup, so that the disks are old copies
    /// and equal epochs do not prove equal records. `None` before that check.
    reuses_epoch: Option<bool>,
    /// Chooses the chunk that the next check reads back.
    read_back_index: usize,
}

impl PartitionBackup {
    /// Creates the state for a new leadership, without reading the bucket. `now` seeds the choice of the
    /// first chunk to read back.
    pub(super) fn new(replica: Arc<Replica>, generation: Generation, now: Millis) -> Self {
        Self {
            epoch: replica.view().leader_epoch,
            replica,
            generation,
            open_series: None,
            initial_copy: None,
            next_number: 0,
            corrupt: None,
            obsolete: Vec::new(),
            rounds: 0,
            is_check_due: true,
            reuses_epoch: None,
            read_back_index: now.0.unsigned_abs() as usize,
        }
    }

    /// True if neither the partition's leader nor the bucket's owner has changed.
    pub(super) fn is_current(&self, replica: &Arc<Replica>, generation: Generation) -> bool {
        Arc::ptr_eq(&self.replica, replica) && self.generation == generation && self.leads()
    }

    /// True if this broker still leads in the same epoch.
    pub(super) fn leads(&self) -> bool {
        let view = self.replica.view();
        view.is_leader && view.leader_epoch == self.epoch
    }

    /// Forgets the contents of the bucket, because another broker or cluster may have changed them.
    pub(super) fn require_check(&mut self) {
        self.is_check_due = true;
        self.obsolete.clear();
        // An outage of object storage must not hold back compaction.
        self.initial_copy = None;
    }

    /// Counts a round, and schedules a check if one is due.
    pub(super) fn begin_round(&mut self) {
        self.rounds += 1;
        self.is_check_due |= self.rounds.is_power_of_two() || self.rounds.is_multiple_of(CHECK_ROUNDS);
    }

    /// Writes the next chunk, if one is due. True if the backup is then up to date.
    ///
    /// # Errors
    /// A message with the remedy.
    pub(super) async fn advance(&mut self, deps: &BackupDependencies) -> Result<bool, String> {
        let now = deps.tiering.owner().store_now().ok_or("the bucket's time is not known yet")?;
        // Store the topic's description (an object with its name and configs) first. A restore needs it to
        // recreate a topic that is not in the metadata backup yet.
        deps.tiering.describe(self.replica.id().topic).await?;
        if self.is_check_due {
            self.check(deps, now).await?;
            self.is_check_due = false;
        }
        let log = block_in_place(|| self.log_state())?;
        let has_loss = self.reuses_epoch == Some(true) || self.replica.has_led_with_loss();
        match self.open_series.map_or(BackupStep::Renew, |open_series| open_series.next_step(&log, now)) {
            BackupStep::Preserve => {
                return Err("the partition has lost all records, so its backup is left as it is. Copy them \
                            from a restore test"
                    .into());
            }
            step if has_loss || step == BackupStep::RenewAfterLoss => self.keep_series(deps).await?,
            BackupStep::UpToDate => return Ok(true),
            BackupStep::Continue => {}
            BackupStep::Renew | BackupStep::RenewAfterLoss => self.open_series = None,
        }
        let (is_up_to_date, size) = self.write(deps, &log, now).await?;
        self.reuses_epoch = Some(false);
        self.replica.forget_loss_as_leader();
        // The wait comes last. The object's time must be close to the time at which the log was read, and a
        // loss during the wait must not be forgotten.
        deps.tiering.take_upload_quota(size as usize).await;
        Ok(is_up_to_date)
    }

    /// Ends the open series, and protects it from deletion if it has records.
    async fn keep_series(&mut self, deps: &BackupDependencies) -> Result<(), String> {
        let bucket = deps.tiering.bucket();
        if let Some(last) = self.open_series.map(|it| it.last).filter(|last| last.log_start < last.end) {
            let marker = last.series.keep_marker(&directory(bucket.prefix(), self.replica.id()));
            bucket.put(&marker, Bytes::new()).await?;
            warn!(
                "{} has lost records that may be in its backup, so that backup is kept. Read them in a restore \
                 test with --with-deleted, and then delete {marker}",
                self.replica.name()
            );
        }
        self.open_series = None;
        Ok(())
    }

    fn log_state(&self) -> Result<LogState, String> {
        let log = self.replica.leader_log().ok_or("the disk is not responding. Check the log directories")?;
        let last_stable_offset = log.last_stable_offset.max(log.lineage.log_start);
        Ok(LogState { lineage: log.lineage, last_stable_offset, size: self.replica.size() })
    }

    /// Writes the next chunk of the open series, or the first chunk of a new series. Returns whether the
    /// chunk reaches the last stable offset, and its size in bytes.
    async fn write(
        &mut self,
        deps: &BackupDependencies,
        log: &LogState,
        now: Millis,
    ) -> Result<(bool, u64), String> {
        let last = self.open_series.map(|open_series| open_series.last);
        let from = last.map_or(log.lineage.log_start, |last| last.end);
        let guard = last.is_none().then(|| self.replica.keep_tombstones());
        let _memory = deps.tiering.bucket().reserve(source::chunk_memory(log.size)).await;
        let contents = block_in_place(|| source::read(&self.replica, from..log.last_stable_offset)).map_err(
            |error| format!("the log cannot be read from offset {from} ({error}). Check the disk"),
        )?;
        if !self.leads() {
            return Err("the leader has changed".into());
        }
        // `now` is the last known time of the object store, which is stale after an outage, so use this
        // broker's clock if it is later.
        let latest = now.max(deps.clock.wall());
        let retention_ms = self.replica.settings().delete_retention_ms;
        // If the series has fallen behind by about `delete.retention.ms`, or its initial copy was
        // interrupted, compaction may have removed tombstones that were never backed up, and a restore would
        // bring their keys back. Drop the series, so that the next call begins a new one.
        let is_guarded = self.initial_copy.as_ref().map(|(id, _)| *id) == last.map(|last| last.series);
        let may_miss = self.open_series.is_some_and(|it| it.may_miss_tombstones(retention_ms, latest));
        if contents.is_compacted && may_miss && !is_guarded {
            self.open_series = None;
            return Ok((false, 0));
        }
        // The id of a new series, which is only used if there is no series to continue.
        let new_series =
            SeriesId { generation: self.generation, number: self.next_number, leader_epoch: self.epoch };
        let chunk = ChunkName {
            series: last.map_or(new_series, |last| last.series),
            index: last.map_or(0, |last| last.index + 1),
            last_epoch: log.epoch_before(contents.end),
            from,
            end: contents.end,
            log_start: log.lineage.log_start.max(last.map_or(0, |last| last.log_start)),
            is_restore_point: contents.end == log.last_stable_offset,
        };
        let bucket = deps.tiering.bucket();
        let path = chunk.path(bucket.prefix(), self.replica.id());
        let object = chunk.encode(self.replica.id(), contents.batches);
        let size = object.len() as u64;
        bucket.put(&path, object).await?;
        debug!("Backed up {size} bytes of {} in {path}", self.replica.name());
        deps.counts.compacted_bytes.add(size);
        let initial_copy = guard.map(|guard| (chunk.series, guard)).or(self.initial_copy.take());
        self.initial_copy = initial_copy.filter(|(id, _)| *id == chunk.series && !chunk.is_restore_point);
        self.next_number = chunk.series.number.saturating_add(1);
        self.open_series =
            Some(SeriesSummary::with_chunk(self.open_series, &StoredChunk { chunk, size, modified: now }));
        Ok((chunk.is_restore_point, size))
    }

    /// Finds the series to continue, and the obsolete chunks.
    async fn check(&mut self, deps: &BackupDependencies, now: Millis) -> Result<(), String> {
        let bucket = deps.tiering.bucket();
        let directory = directory(bucket.prefix(), self.replica.id());
        let listed = bucket.list(&directory).await?;
        let all_series = find_series(&directory, &listed);
        let mut newest_chunks = all_series.last().into_iter().flat_map(|series| &series.all);
        self.reuses_epoch.get_or_insert_with(|| newest_chunks.any(|it| it.chunk.last_epoch >= self.epoch));
        self.open_series = None;
        // A previous owner of the bucket may still be writing to its series, so a series is only continued in
        // the generation that began it.
        let Some(newest) = all_series.last().filter(|series| series.id.generation == self.generation) else {
            return Ok(());
        };
        self.next_number = newest.id.number.saturating_add(1);
        if self.corrupt == Some(newest.id) {
            return Ok(());
        }
        if let Some(corruption) = self.find_corruption(deps, newest).await? {
            warn!(
                "Rewriting the backup of {}, because {corruption}. Check the object store",
                self.replica.name()
            );
            deps.counts.compacted_errors.add(1);
            self.corrupt = Some(newest.id);
            return Ok(());
        }
        self.open_series = SeriesSummary::from_chunks(&newest.chain);
        let mut obsolete = obsolete(&all_series, now, deps.replicas.config().remote.delete_grace_ms);
        for series in &all_series {
            // An old series that cannot be read must not stop the backup of new records.
            if obsolete.iter().any(|chunk| chunk.series == series.id)
                && let Err(why) = check_format(bucket, self.replica.id(), series).await
            {
                warn!("Cannot delete old chunks of the backup of {}: {why}", self.replica.name());
                deps.counts.compacted_errors.add(1);
                obsolete.retain(|chunk| chunk.series != series.id);
            }
        }
        self.obsolete = obsolete;
        Ok(())
    }

    /// Verifies a series by reading one of its chunks back. Returns a description of the problem if a chunk
    /// is corrupt or missing.
    async fn find_corruption(
        &mut self,
        deps: &BackupDependencies,
        series: &Series,
    ) -> Result<Option<String>, String> {
        if series.has_gap {
            return Ok(Some("one of its objects is missing".into()));
        }
        self.read_back_index = self.read_back_index.wrapping_add(1);
        let stored = &series.chain[self.read_back_index % series.chain.len()];
        let _memory = deps.tiering.bucket().reserve(stored.size.min(u32::MAX.into()) as usize).await;
        // A failure of object storage is passed on, while the inner error describes the corruption.
        Ok(download(deps.tiering.bucket(), self.replica.id(), stored).await?.err())
    }
}
