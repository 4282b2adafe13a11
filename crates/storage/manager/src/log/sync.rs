//! Syncs logs to the disk: one fdatasync serves all waiting callers.

use std::{fs::File, sync::Arc};

use ottla_types::Offset;
use smallvec::SmallVec;

use crate::{
    disk::text, error::StorageError, log::reader::LogReader, names, segment::file_cache::SegmentHandle,
};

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
        let _one_at_a_time = self.syncing.lock();
        let (targets, end, names_too, bytes, snapshots) = {
            let mut state = self.state.write();
            if state.broken {
                return Err(StorageError::EarlierWriteFailed { path: self.path() });
            }
            if state.recovery_point >= offset {
                return Ok(state.recovery_point);
            }
            let from = state.segment_of(state.recovery_point);
            let targets: SmallVec<[Arc<SegmentHandle>; 2]> = state.segments[from..]
                .iter()
                .filter(|segment| segment.size > 0)
                .map(|segment| Arc::clone(&segment.handle))
                .collect();
            let names_too = std::mem::take(&mut state.dir_unsynced);
            (targets, state.log_end, names_too, state.unsynced_bytes, state.snapshots.clone())
        };
        let files: Result<Vec<_>, StorageError> = targets
            .iter()
            .map(|handle| {
                self.shared.files.get(handle, !self.is_removed(), || self.segment_path(handle.base))
            })
            .collect();
        let files = files.inspect_err(|_| {
            // No sync was attempted, so the state on disk is unchanged. The next call tries again.
            self.state.write().dir_unsynced |= names_too;
        })?;
        let started = self.shared.clock.monotonic();
        let synced = self.sync_files(&targets, &files, names_too);
        self.shared.flushes.add(self.shared.clock.monotonic().saturating_sub(started));
        let mut state = self.state.write();
        match synced {
            Ok(()) => {
                state.recovery_point = state.recovery_point.max(end);
                state.unsynced_bytes = state.unsynced_bytes.saturating_sub(bytes);
                state.snapshots.keep_synced(snapshots);
                let recovery_point = state.recovery_point;
                drop(state);
                self.mark_dirty();
                Ok(recovery_point)
            }
            Err(error) if error.is_out_of_descriptors() => {
                // The next call tries again, also for the directories.
                state.dir_unsynced |= names_too;
                Err(error)
            }
            Err(error) => {
                state.broken = true;
                Err(error)
            }
        }
    }

    /// True if a sealed segment has unsynced data, or if the log has at least `bytes` unsynced bytes.
    #[must_use]
    pub fn is_sync_due(&self, bytes: u64) -> bool {
        let state = self.state.read();
        let is_behind = state.recovery_point < state.active().base || state.unsynced_bytes >= bytes;
        is_behind && state.recovery_point < state.log_end
    }

    /// Syncs the segment files, and then the directory entries if `names_too` is true.
    fn sync_files(
        &self,
        targets: &[Arc<SegmentHandle>],
        files: &[Arc<File>],
        names_too: bool,
    ) -> Result<(), StorageError> {
        self.shared.witness.watch(|| {
            targets.iter().zip(files).try_for_each(|(handle, file)| {
                rustix::fs::fdatasync(&**file)
                    .map_err(|e| StorageError::os("sync", self.segment_path(handle.base))(e))
            })
        })?;
        if names_too { self.sync_all_names() } else { Ok(()) }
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
        self.sync_all_names().inspect_err(|_| self.state.write().dir_unsynced = true)
    }

    /// Syncs `partition.metadata` and the directory entries. A power failure could otherwise leave synced
    /// records without a topic id.
    fn sync_all_names(&self) -> Result<(), StorageError> {
        let path = self.path();
        let room = &self.shared.files;
        room.with_descriptor_retry(|| text::sync_data_if_there(&path.join(names::PARTITION_METADATA)))?;
        room.with_descriptor_retry(|| text::sync_path(&path))?;
        self.shared.dir_sync.sync(|| room.with_descriptor_retry(|| text::sync_path(&self.shared.path)))
    }
}
