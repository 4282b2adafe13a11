//! Truncates logs. Followers do this to match their leader.
//!
//! A truncation first replaces the state in memory and writes a checkpoint to the log directory's RocksDB
//! store, and only then changes the files. If the disk is too full for the checkpoint, the old state is
//! restored and the log stays usable.

use std::{
    fs::File,
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
};

use ottla_types::Offset;
use parking_lot::MutexGuard;

use crate::{
    disk::gradual_delete::remove_if_there,
    error::{Operation, StorageError},
    log::{
        Log,
        checkpoint::{self, CheckpointOptions},
        log_start::LogStart,
        reader::{LogReader, verify::SKIP_NONE},
        state::{LogState, NO_TIMESTAMP, Segment},
    },
    segment::{
        index::{self, Index},
        partition_files,
    },
};

/// The point at which a log is truncated.
struct TruncationPoint {
    /// Index of the new last segment in the list of segments.
    segment: usize,
    /// New size of that segment in bytes.
    position: u64,
    /// Index of the batches that remain in that segment.
    index: Index,
    /// Greatest timestamp of the batches that remain in that segment.
    max_timestamp: i64,
}

impl Log {
    /// Removes every batch that contains `offset` or follows it. The next record gets `offset`. Does not
    /// change the log end if it is lower than `offset`.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails. The log then accepts no more writes. If the disk refuses a write
    /// because it is full, or the system is out of file descriptors, nothing has changed.
    pub fn truncate_to(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.check_writable()?;
        if offset >= self.log_end() {
            self.forget_epochs_from(offset);
            return Ok(());
        }
        self.reader.leave_journal()?;
        self.lower_high_watermark(offset)?;
        let shared = Arc::clone(&self.reader.shared);
        let checkpointing = shared.checkpointing.lock();
        let syncing = self.reader.syncing.lock();
        // Find the truncation point under the locks, because retention and compaction also change the
        // segments.
        // Removing all segments is a full truncation, which would also drop the remote records. A tiered log
        // that is truncated exactly to its local start must keep them.
        let keeps_remote = self.remote_start().is_some() && offset == self.log_start();
        if offset <= self.reader.state.read().segments[0].base && !keeps_remote {
            drop((checkpointing, syncing));
            return self.truncate_fully_and_start_at(offset);
        }
        let point = self.reader.truncation_point(offset, self.config.index_interval_bytes)?;
        // Open the files before the state changes. If file descriptors ran out later, the truncation could be
        // neither completed nor reverted.
        let (file, stale_files) = self.prepare_truncation(&point, offset)?;
        self.lower_cleaner_offset(offset)?;
        let kept = point.segment + 1;
        let position = point.position;
        // `false`: this is not a full truncation.
        let old_state = self.change_state(checkpointing, false, |old_state| {
            state_after_truncation(old_state, point, offset)
        })?;
        self.change_files(|| {
            self.remove_segments(&old_state.segments[kept..], false)?;
            if let Some(file) = &file {
                file.set_len(position)
                    .map_err(StorageError::io("truncate a segment of", self.reader.path()))?;
                self.reader.correct_file_time(old_state.segments[kept - 1].base);
            }
            partition_files::remove_all(stale_files)?;
            self.sync_truncation(file.as_deref())
        })
    }

    /// Syncs a truncation. A power failure could otherwise bring back batches that the leader does not have,
    /// and the controller would count them when it compares the logs of replicas. The caller must hold the
    /// `syncing` lock.
    fn sync_truncation(&self, file: Option<&File>) -> Result<(), StorageError> {
        if let Some(file) = file {
            let sync = || file.sync_data().map_err(StorageError::io(Operation::Sync, self.reader.path()));
            // `run_flagged_sync` flags the sync in the lock file, so that the next startup distrusts the page
            // cache if it fails.
            self.reader.shared.sync_failure.run_flagged_sync(sync)?;
        }
        // After a transient error, the directory stays marked as unsynced, and a later sync covers it.
        self.reader.sync_dir().or_else(StorageError::ignore_if_temporary)
    }

    /// Opens the file to truncate, if it exists, and lists the Kafka files to remove. Both steps need file
    /// descriptors.
    fn prepare_truncation(
        &self,
        point: &TruncationPoint,
        offset: Offset,
    ) -> Result<(Option<Arc<File>>, Vec<PathBuf>), StorageError> {
        let handle = Arc::clone(&self.reader.state.read().segments[point.segment].handle);
        let stale_files = self.list_stale_kafka_files(Some(handle.base), offset)?;
        let file_exists = point.position > 0 || self.reader.segment_path(handle.base).exists();
        let file = if file_exists { Some(self.reader.open_segment(&handle)?) } else { None };
        Ok((file, stale_files))
    }

    /// Removes all batches. The next record gets `offset`, which is also the new log start.
    ///
    /// # Errors
    /// Same as [`Log::truncate_to`].
    pub fn truncate_fully_and_start_at(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.truncate_fully(&LogStart { offset, ..LogStart::default() })
    }

    /// Removes all batches, and restarts the log at `start`, with its producer state and remote prefix.
    pub(crate) fn truncate_fully(&mut self, start: &LogStart) -> Result<(), StorageError> {
        self.check_writable()?;
        let offset = start.offset;
        self.reader.leave_journal()?;
        self.lower_high_watermark(offset)?;
        let shared = Arc::clone(&self.reader.shared);
        let checkpointing = shared.checkpointing.lock();
        let _sync = self.reader.syncing.lock();
        // No segment remains, so `Offset::MIN` selects all of Kafka's index files.
        let stale_files = self.list_stale_kafka_files(Some(Offset::MIN), offset)?;
        self.lower_cleaner_offset(offset)?;
        // Have `leader-epoch-checkpoint` written. If that file is missing when the index store is lost,
        // recovery expects the log to begin at 0.
        let mut new_state =
            LogState { epochs_changed: true, ..LogState::empty(offset, shared.clock.wall().0) };
        new_state.snapshots.latest = Some((offset, start.producers.clone()));
        start.apply_remote(&mut new_state);
        // `true`: this is a full truncation.
        let old_state = self.change_state(checkpointing, true, |_| new_state)?;
        self.change_files(|| {
            self.remove_segments(&old_state.segments, true)?;
            partition_files::remove_all(stale_files)?;
            self.sync_truncation(None)?;
            if offset == 0 {
                return Ok(());
            }
            // Create an empty file (`true`), which shows where the log begins even if the index store is
            // lost.
            let handle = Arc::clone(&self.reader.state.read().active().handle);
            let created = shared.files.get(&handle, true, || self.reader.segment_path(offset));
            // A transient error is ignored, because the index store has the log start too, and the first
            // append creates the file.
            created.map(drop).or_else(StorageError::ignore_if_temporary)
        })
    }

    /// Lowers the offset up to which the log counts as cleaned before a truncation to `offset`, because new
    /// records that have not been cleaned may reuse the later offsets.
    fn lower_cleaner_offset(&self, offset: Offset) -> Result<(), StorageError> {
        let cleaned = &self.reader.cleaned;
        let before = cleaned.fetch_min(offset, Ordering::Relaxed);
        if before > offset {
            // Rewrite `cleaner-offset-checkpoint` unconditionally. If that fails, restore the offset in
            // memory.
            let written = self.reader.shared.write_cleaned_if(|_| true);
            written.inspect_err(|_| cleaned.store(before, Ordering::Relaxed))?;
        }
        Ok(())
    }

    /// Replaces the state with a truncated one, writes it to the store, and returns the old state.
    /// `is_full_truncation` is true if all batches are removed. The caller must hold the `syncing` lock. The
    /// log directory's checkpoint lock is released before the first sync, so that concurrent truncations of
    /// many logs can share their syncs.
    ///
    /// Restores the old state if the disk is full. Truncating without updating the store would be unsafe,
    /// because recovery could mistake new batches for the truncated ones.
    fn change_state(
        &self,
        checkpointing: MutexGuard<'_, ()>,
        is_full_truncation: bool,
        truncate: impl FnOnce(&mut LogState) -> LogState,
    ) -> Result<LogState, StorageError> {
        let (old_state, must_store_log_start, must_sync) = {
            let mut state = self.reader.state.write();
            let mut new_state = truncate(&mut state);
            new_state.file_generation = state.file_generation.wrapping_add(1);
            new_state.end_truncations = state.end_truncations.wrapping_add(1);
            // A lowered log start must be synced, because after a power failure, the old log start could be
            // beyond the log end, which would empty the log.
            let must_store_log_start = is_full_truncation || new_state.log_start < state.log_start;
            let must_sync = must_store_log_start || state.recovery_point > new_state.log_end;
            (std::mem::replace(&mut *state, new_state), must_store_log_start, must_sync)
        };
        // The sync follows below, once the lock is released.
        let options = CheckpointOptions { include_log_start: must_store_log_start, sync: false };
        if let Err(error) = checkpoint::write_to_store(&self.reader, options) {
            self.restore_state(old_state, &error);
            return Err(error);
        }
        drop(checkpointing);
        if must_sync || checkpoint::lacks_epoch_file(&self.reader) {
            let shared = &self.reader.shared;
            shared.truncation_sync.record_change();
            self.change_files(|| shared.truncation_sync.sync(|| shared.store.sync()))?;
        }
        // The store also has the epochs, so a failed write can be left to the next checkpoint.
        if checkpoint::write_epochs(&self.reader).is_err() {
            self.reader.mark_dirty();
        }
        Ok(old_state)
    }

    /// Reverts to the `old_state` state if the disk was too full to store the new one. After any other error,
    /// the log accepts no more writes.
    fn restore_state(&self, mut old_state: LogState, error: &StorageError) {
        self.reader.mark_dirty();
        let mut state = self.reader.state.write();
        if error.is_disk_full() {
            old_state.file_generation = state.file_generation.wrapping_add(1);
            old_state.end_truncations = state.end_truncations;
            // The store may have a part of the new state, so the next checkpoint writes everything again.
            old_state.stored_index = None;
            old_state.tail.clear();
            old_state.snapshots.version = old_state.snapshots.version.wrapping_add(1);
            *state = old_state;
        } else {
            state.write_failed = true;
        }
    }

    /// Changes the files after the state has changed. A failure stops all further writes, because the files
    /// then contain batches beyond the log end, and a new append would overwrite only the first of them.
    fn change_files(&self, change: impl FnOnce() -> Result<(), StorageError>) -> Result<(), StorageError> {
        change().inspect_err(|_| self.reader.state.write().write_failed = true)
    }

    pub(super) fn check_writable(&self) -> Result<(), StorageError> {
        if self.reader.state.read().write_failed {
            Err(StorageError::EarlierWriteFailed { path: self.reader.path() })
        } else {
            Ok(())
        }
    }

    /// Lists Kafka's index and snapshot files that will not fit the truncated log.
    fn list_stale_kafka_files(
        &self,
        last_segment: Option<Offset>,
        log_end: Offset,
    ) -> Result<Vec<PathBuf>, StorageError> {
        let dir = self.reader.path();
        self.reader
            .shared
            .files
            .with_descriptor_retry(|| partition_files::stale_kafka_files(&dir, last_segment, log_end))
    }

    /// Removes epochs without records that begin at or after `offset`. Another leader may have written at
    /// these offsets.
    fn forget_epochs_from(&self, offset: Offset) {
        let mut state = self.reader.state.write();
        if state.epochs.latest().is_some_and(|(_, start)| start >= offset) {
            state.epochs.truncate_to(offset);
            state.epochs_changed = true;
            drop(state);
            self.reader.mark_dirty();
        }
    }

    /// Closes and deletes the files of segments, newest first. The directory is only marked as needing a
    /// sync.
    fn remove_segments(&self, dropped: &[Segment], whole_log: bool) -> Result<(), StorageError> {
        for segment in dropped.iter().rev() {
            segment.handle.close();
            remove_if_there(&self.reader.segment_path(segment.base))?;
        }
        if whole_log || !dropped.is_empty() {
            self.reader.state.write().dir_unsynced = true;
        }
        Ok(())
    }
}

/// Returns the state after a truncation to `offset`. Takes the cached batches out of `old_state`.
fn state_after_truncation(old_state: &mut LogState, point: TruncationPoint, offset: Offset) -> LogState {
    let mut segments = old_state.segments[..=point.segment].to_vec();
    let active = segments.last_mut().expect("a log has a segment");
    active.size = point.position;
    active.max_timestamp = point.max_timestamp;
    if point.position == 0 {
        active.first_timestamp = NO_TIMESTAMP;
    }
    let mut tail = std::mem::take(&mut old_state.tail);
    while tail.back().is_some_and(|batch| batch.next > offset) {
        tail.pop_back();
    }
    // The cached batches must reach the log end without a gap.
    if tail.back().is_some_and(|batch| batch.next != offset) {
        tail.clear();
    }
    let mut epochs = old_state.epochs.clone();
    let mut snapshots = old_state.snapshots.clone();
    epochs.truncate_to(offset);
    snapshots.truncate(offset);
    LogState {
        log_start: old_state.log_start.min(offset),
        remote_start: if old_state.log_start <= offset { old_state.remote_start } else { None },
        is_from_kafka: false,
        log_end: offset,
        segments,
        index: point.index,
        tail,
        epochs_changed: old_state.epochs_changed || epochs != old_state.epochs,
        epochs,
        recovery_point: old_state.recovery_point.min(offset),
        unsynced_bytes: old_state.unsynced_bytes,
        journal: None,
        dir_unsynced: old_state.dir_unsynced,
        file_generation: old_state.file_generation,
        end_truncations: old_state.end_truncations,
        snapshots,
        stored_index: None,
        write_failed: false,
        corruption: old_state
            .corruption
            .iter()
            .filter(|corruption| corruption.offsets.end <= offset)
            .cloned()
            .collect(),
        aborted_end: old_state.aborted_end.min(offset),
        closed: None,
    }
}

impl LogReader {
    /// Finds the truncation point that removes every batch at or after `offset`, which must be greater than
    /// the first segment's base offset. `interval` is `index.interval.bytes`.
    fn truncation_point(&self, offset: Offset, interval: u32) -> Result<TruncationPoint, StorageError> {
        let segment_index = self.state.read().segment_of(offset);
        let view = self.state.read().view(segment_index).expect("a log has a segment");
        let base = view.handle.base;
        let mut index = self.with_index(&view, Index::clone)?;
        let mut kept = Segment::new(base, 0);
        // Rewind the index to its last entry at or before `offset`, and then add the batches up to `offset`
        // again.
        let floor = index.floor(index::relative(base, offset).unwrap_or(u32::MAX));
        let entry =
            floor.unwrap_or(index::Entry { relative: 0, position: 0, max_before: NO_TIMESTAMP, digest: 0 });
        index.rewind(entry);
        kept.size = entry.position.into();
        kept.max_timestamp = entry.max_before;
        if floor.is_some() && base + i64::from(entry.relative) < offset {
            self.walk(&view, (kept.size, SKIP_NONE), |_, _, header| {
                let is_kept = header.next_offset() <= offset && kept.add_batch(&mut index, &header, interval);
                // `Some` ends the walk.
                Ok((!is_kept || header.next_offset() == offset).then_some(()))
            })?;
        }
        Ok(TruncationPoint {
            segment: segment_index,
            position: kept.size,
            index,
            max_timestamp: kept.max_timestamp,
        })
    }
}
