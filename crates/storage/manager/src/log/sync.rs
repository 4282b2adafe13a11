//! Syncs logs to the disk: one fdatasync serves all waiting callers.

use std::{fs::File, sync::Arc};

use ottla_types::Offset;
use parking_lot::MutexGuard;
use smallvec::SmallVec;

use crate::{
    disk::text,
    error::{Operation, StorageError},
    log::{
        reader::LogReader,
        state::{LogState, ProducerSnapshots},
    },
    names,
    segment::file_cache::SegmentHandle,
};

/// The end of a log when a sync begins, which is synced once that sync has succeeded.
struct SyncedEnd {
    offset: Offset,
    /// The base offset and the size of the active segment.
    segment: Offset,
    segment_size: u64,
    unsynced_bytes: u64,
    snapshots: ProducerSnapshots,
}

impl SyncedEnd {
    fn of(state: &LogState) -> Self {
        Self {
            offset: state.log_end,
            segment: state.active().base,
            segment_size: state.active().size,
            unsynced_bytes: state.unsynced_bytes,
            snapshots: state.snapshots.clone(),
        }
    }

    fn apply(self, state: &mut LogState) {
        state.recovery_point = state.recovery_point.max(self.offset);
        state.unsynced_bytes = state.unsynced_bytes.saturating_sub(self.unsynced_bytes);
        state.snapshots.keep_synced(self.snapshots);
        state.advance_journal_cursor(self.segment, self.segment_size);
    }
}

impl LogReader {
    /// Syncs all batches before `offset`. Returns the new recovery point: the log end at the time of the
    /// call. Calls fdatasync for each segment with unsynced data, usually only one. New files also need a
    /// sync of their directories. If another thread is syncing, the call waits for that sync, and then syncs
    /// only the remaining batches.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails. The content on disk is then unknown, so the log accepts no more
    /// writes. Running out of file descriptors also fails the call, but leaves the log writable.
    pub fn sync_up_to(self: &Arc<Self>, offset: Offset) -> Result<Offset, StorageError> {
        {
            let state = self.state.read();
            if state.recovery_point >= offset {
                return Ok(state.recovery_point);
            }
        }
        self.sync_locked(&self.syncing.lock(), offset)
    }

    /// Same as [`sync_up_to`](Self::sync_up_to), for a caller that holds the `syncing` lock.
    pub(super) fn sync_locked(
        self: &Arc<Self>,
        _syncing: &MutexGuard<'_, ()>,
        offset: Offset,
    ) -> Result<Offset, StorageError> {
        let (handles, synced_end, sync_dir_entries) = {
            let mut state = self.state.write();
            if state.write_failed {
                return Err(StorageError::EarlierWriteFailed { path: self.path() });
            }
            if state.recovery_point >= offset {
                return Ok(state.recovery_point);
            }
            let from = state.segment_of(state.recovery_point);
            let handles: SmallVec<Arc<SegmentHandle>, 2> = state.segments[from..]
                .iter()
                .filter(|segment| segment.size > 0)
                .map(|segment| Arc::clone(&segment.handle))
                .collect();
            (handles, SyncedEnd::of(&state), std::mem::take(&mut state.dir_unsynced))
        };
        let files: Result<Vec<_>, StorageError> = handles
            .iter()
            .map(|handle| {
                // A missing file is created again, unless the whole log was removed.
                self.shared.files.get(handle, !self.is_removed(), || self.segment_path(handle.base))
            })
            .collect();
        let files = files.inspect_err(|_| {
            // No sync was attempted, so the state on disk is unchanged. The next call tries again.
            self.state.write().dir_unsynced |= sync_dir_entries;
        })?;
        let started = self.shared.clock.monotonic();
        let synced = self.sync_files(&handles, &files, sync_dir_entries);
        self.shared.flushes.add(self.shared.clock.monotonic().saturating_sub(started));
        let mut state = self.state.write();
        match synced {
            Ok(()) => {
                synced_end.apply(&mut state);
                let recovery_point = state.recovery_point;
                drop(state);
                self.mark_dirty();
                Ok(recovery_point)
            }
            Err(error) if error.is_out_of_descriptors() => {
                // The next call tries again, also for the directories.
                state.dir_unsynced |= sync_dir_entries;
                Err(error)
            }
            Err(error) => {
                state.write_failed = true;
                Err(error)
            }
        }
    }

    /// True if a sealed segment has unsynced data, or if the log has at least `bytes` unsynced bytes.
    #[must_use]
    pub fn is_sync_due(&self, bytes: u64) -> bool {
        let state = self.state.read();
        let has_enough_unsynced = state.recovery_point < state.active().base || state.unsynced_bytes >= bytes;
        has_enough_unsynced && state.recovery_point < state.log_end
    }

    /// Syncs the segment files, and then the directory entries if `sync_dir_entries` is true.
    fn sync_files(
        &self,
        handles: &[Arc<SegmentHandle>],
        files: &[Arc<File>],
        sync_dir_entries: bool,
    ) -> Result<(), StorageError> {
        // `run_flagged_sync` flags the sync in the lock file, so that the next startup distrusts the page
        // cache if it fails.
        self.shared.sync_failure.run_flagged_sync(|| {
            handles.iter().zip(files).try_for_each(|(handle, file)| {
                file.sync_data()
                    .map_err(|e| StorageError::io(Operation::Sync, self.segment_path(handle.base))(e))
            })
        })?;
        if sync_dir_entries { self.sync_metadata_and_dirs() } else { Ok(()) }
    }

    /// Syncs the directory entries of the log's files, unless they are already synced. The caller must hold
    /// the `syncing` lock.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails.
    pub(crate) fn sync_dir(&self) -> Result<(), StorageError> {
        // Appends may create a file meanwhile, which sets the flag again.
        if !std::mem::take(&mut self.state.write().dir_unsynced) {
            return Ok(());
        }
        self.sync_metadata_and_dirs().inspect_err(|_| self.state.write().dir_unsynced = true)
    }

    /// Syncs `partition.metadata` and the directory entries. A power failure could otherwise leave synced
    /// records without a topic id.
    fn sync_metadata_and_dirs(&self) -> Result<(), StorageError> {
        let path = self.path();
        let file_cache = &self.shared.files;
        file_cache
            .with_descriptor_retry(|| text::sync_data_if_there(&path.join(names::PARTITION_METADATA)))?;
        file_cache.with_descriptor_retry(|| text::sync_path(&path))?;
        // Sync the log directory too, unless another log has already done so since the last log was created.
        self.shared.dir_sync.sync(|| file_cache.with_descriptor_retry(|| text::sync_path(&self.shared.path)))
    }
}
