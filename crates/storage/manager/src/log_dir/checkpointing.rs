//! Writes the checkpoints of changed logs to the RocksDB store, and their offsets to Kafka's checkpoint
//! files.

use std::sync::{Arc, Weak};

use super::LogDir;
use crate::{
    disk::parallel::in_parallel,
    error::StorageError,
    log::{checkpoint, reader::LogReader},
    names,
};

/// Size in bytes at which a batch of changes is committed. It must be small enough for RocksDB to store a
/// batch in the reserved disk space.
const COMMIT_BYTES: usize = 1 << 20;

/// Writes one of Kafka's checkpoint files.
type WriteFile<'a> = dyn Fn() -> Result<(), StorageError> + Sync + 'a;

impl LogDir {
    /// Returns the logs that changed since the last checkpoint. Their owners may set producer snapshots
    /// before they call [`LogDir::checkpoint`].
    #[must_use]
    pub fn dirty(&self) -> Vec<Arc<LogReader>> {
        self.shared.dirty.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Writes the changes of all logs to the store, in batches of 1 MiB: recovery points, new index entries
    /// and producer snapshots. Unchanged logs cost nothing. After a crash, recovery verifies only the batches
    /// after these recovery points. While the disk is full, logs with large producer snapshots keep their old
    /// checkpoints. Returns the number of changed logs.
    ///
    /// # Errors
    /// [`StorageError`] if the store fails or a `leader-epoch-checkpoint` cannot be written. The next
    /// checkpoint then writes the missing changes.
    pub fn checkpoint(&self) -> Result<usize, StorageError> {
        let _one_at_a_time = self.shared.checkpointing.lock();
        let dirty: Vec<Arc<LogReader>> =
            std::mem::take(&mut *self.shared.dirty.lock()).iter().filter_map(Weak::upgrade).collect();
        let mut logs = 0;
        let mut remaining = &dirty[..];
        let mut result = Ok(());
        // Each iteration commits one RocksDB write batch of about `COMMIT_BYTES`.
        while !remaining.is_empty() {
            let mut changes = self.shared.store.changes();
            let mut staged = Vec::new();
            let uncommitted = remaining;
            while let Some(reader) = remaining.split_off_first() {
                reader.clear_dirty();
                let state = reader.state.read();
                // If the disk is too full for its producer snapshots, the log keeps its old checkpoint and
                // stays dirty.
                if !self.shared.has_room_for_producers(state.snapshots.unstored_bytes()) {
                    reader.mark_dirty();
                } else if !reader.is_removed() && state.closed.is_none() {
                    staged.push((reader, checkpoint::stage(reader, &state, &mut changes)));
                }
                if changes.size_in_bytes() >= COMMIT_BYTES {
                    break;
                }
            }
            logs += staged.len();
            // The checkpoint must be durable before `leader-epoch-checkpoint` is written, because recovery
            // expects a checkpoint whenever it finds that file. The logs are therefore chosen before the
            // commit, and an epoch that begins afterwards waits for the next checkpoint.
            let readers = staged.iter().map(|(reader, _)| *reader);
            let with_new_epochs: Vec<_> = readers.filter(|log| log.state.read().epochs_changed).collect();
            let committed =
                if with_new_epochs.is_empty() { changes.commit() } else { changes.commit_synced() };
            if let Err(error) = committed {
                // Put these logs back on the dirty list, which was emptied above.
                for reader in uncommitted {
                    reader.clear_dirty();
                    reader.mark_dirty();
                }
                return Err(error);
            }
            for (reader, written) in staged {
                checkpoint::mark_committed(reader, written);
            }
            // Continue after a failure: the other logs are no longer marked as dirty, so their files must be
            // written now.
            result = result.and(self.write_epochs(with_new_epochs));
        }
        result.map(|()| logs)
    }

    /// Writes `leader-epoch-checkpoint` for each log. The file is only synced for logs with remote records,
    /// so their number determines how many threads are used.
    fn write_epochs(&self, logs: Vec<&Arc<LogReader>>) -> Result<(), StorageError> {
        let tiered = logs.iter().filter(|log| log.state.read().remote_start.is_some()).count();
        let write = |log: &Arc<LogReader>| checkpoint::write_epochs(log).inspect_err(|_| log.mark_dirty());
        in_parallel(logs, tiered.min(self.max_threads()), write).into_iter().collect()
    }

    /// Syncs the changes of [`Log::advance_log_start`](crate::Log::advance_log_start). One sync serves all
    /// logs. Costs nothing without such changes.
    ///
    /// # Errors
    /// [`StorageError`] if the store fails.
    pub fn sync_store(&self) -> Result<(), StorageError> {
        self.shared.sync_store()
    }

    /// Writes Kafka's own checkpoint files: recovery points, log start offsets and high watermarks. Kafka
    /// does so once a minute (`log.flush.offset.checkpoint.interval.ms` and similar settings). A Kafka broker
    /// reads these files when it takes over the directory. Ottla reads the high watermarks at every startup,
    /// and the other offsets if its store is lost.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails.
    pub fn write_kafka_checkpoints(&self) -> Result<(), StorageError> {
        let shared = &self.shared;
        let lines = shared.lines();
        let recovery_points =
            || shared.write_text(names::RECOVERY_POINTS, &lines, &|it| Some(it.recovery_point));
        let log_starts = || shared.write_text(names::LOG_STARTS, &lines, &|it| it.log_start);
        let high_watermarks = || shared.write_high_watermarks();
        let files: Vec<&WriteFile<'_>> = vec![&recovery_points, &log_starts, &high_watermarks];
        in_parallel(files, self.max_threads(), |write| write())
            .into_iter()
            .collect::<Result<(), StorageError>>()?;
        self.write_cleaned_offsets()
    }

    /// True if a stored high watermark may be too high, which the next [`LogDir::write_kafka_checkpoints`]
    /// corrects.
    #[must_use]
    pub fn has_lowered_high_watermarks(&self) -> bool {
        !self.shared.high_watermarks_file.too_high.lock().is_empty()
    }

    /// Writes Kafka's `cleaner-offset-checkpoint`, the offset up to which each log is cleaned, if the file is
    /// out of date. After a crash, logs are cleaned again from the offsets in the file.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails.
    pub fn write_cleaned_offsets(&self) -> Result<(), StorageError> {
        self.shared.write_cleaned_if(|file| file.outdated)
    }
}
