//! The operations that move the start of a log.
//!
//! A tiered log has two start offsets. In this crate, the *log start* is the first offset on the local disk
//! (Kafka's local log start offset). The records from the *remote start* up to it are the *remote prefix*,
//! which is only in remote storage. Without tiering, there is only the log start.
//!
//! - [`Log::advance_log_start`] deletes records, wherever they are, for retention and DeleteRecords.
//! - [`Log::offload`] moves uploaded records from the local log into the remote prefix, for local retention.
//! - [`Log::follow_start`] keeps a log that is being copied to another log directory in step with the
//!   original.
//! - [`Log::attach_remote_prefix`] puts a remote prefix before a log that has lost its oldest local segments.
//! - [`Log::start_from`] empties a log, so that it continues after the remote records.
//!
//! Each writes a [`LogStart`] entry to the index store (RocksDB), with the offsets and with a snapshot of the
//! producers before the log start, whose batches can no longer be replayed. Segments below the new log start
//! are deleted by a separate call.

use bytes::Bytes;
use ottla_storage_core::RemotePrefix;
use ottla_types::Offset;

use crate::{
    error::StorageError,
    log::{
        Log,
        checkpoint::{self, CheckpointOptions},
        log_start::{LogStart, RemoteStart},
        reader::LogReader,
        state::LogState,
    },
};

impl Log {
    /// Returns the first offset of the records that precede this log in remote storage. `None` if there are
    /// none.
    #[must_use]
    pub fn remote_start(&self) -> Option<Offset> {
        self.reader.state.read().remote_start
    }

    /// True if startup has taken the log over from Kafka, and has therefore only inferred the
    /// [remote start](Self::remote_start).
    #[must_use]
    pub fn is_from_kafka(&self) -> bool {
        self.reader.state.read().is_from_kafka
    }

    /// Deletes the records before `offset`, local and remote ones. Does nothing if there are none.
    /// `producers` is the owner's snapshot of the producers before `offset`.
    ///
    /// The new log start survives a process crash, and after [`LogDir::sync_store`] also a power failure.
    ///
    /// [`LogDir::sync_store`]: crate::LogDir::sync_store
    ///
    /// # Errors
    /// [`StorageError::OutOfOrder`] if `offset` is beyond the log end; another [`StorageError`] if the store
    /// fails.
    pub fn advance_log_start(&mut self, offset: Offset, producers: &[u8]) -> Result<(), StorageError> {
        let local_start = self.log_start();
        if offset <= self.remote_start().unwrap_or(local_start) {
            return Ok(());
        }
        // If only remote records are deleted, the local log start does not move, and keeps its snapshot.
        let producers = match offset < local_start {
            true => self.reader.producers_at_start()?.unwrap_or_default(),
            false => Bytes::copy_from_slice(producers),
        };
        let remote = RemoteStart::between(offset, local_start, &self.reader.state.read().epochs);
        self.set_start(&LogStart { offset: offset.max(local_start), remote, producers })
    }

    /// Moves the log start to `offset` as [`advance_log_start`](Self::advance_log_start) does, but keeps the
    /// earlier records as remote ones. The batches before `offset` must be synced.
    ///
    /// # Errors
    /// As for [`advance_log_start`](Self::advance_log_start).
    pub fn offload(&mut self, offset: Offset, producers: Bytes) -> Result<(), StorageError> {
        let local_start = self.log_start();
        if offset <= local_start {
            return Ok(());
        }
        let start = self.remote_start().unwrap_or(local_start);
        let remote = RemoteStart::between(start, offset, &self.reader.state.read().epochs);
        self.set_start(&LogStart { offset, remote, producers })
    }

    /// Gives this log, which is a copy of `source`, the same local and remote start offsets, as far as the
    /// records copied so far allow.
    ///
    /// # Errors
    /// The inner [`StorageError`] comes from this log's index store, and the outer one from that of `source`.
    pub fn follow_start(&mut self, source: &LogReader) -> Result<Result<(), StorageError>, StorageError> {
        let starts = |state: &LogState| (state.log_start, state.remote_start);
        let (start, remote_start) = starts(&source.state.read());
        if remote_start.is_none() {
            return Ok(self.advance_log_start(start.min(self.log_end()), b""));
        }
        if starts(&self.reader.state.read()) == (start, remote_start) {
            return Ok(Ok(()));
        }
        // The source is tiered, so copy its whole entry, which has the remote leader epochs and the
        // producers. The entry is skipped while its offset is outside this log.
        let entry = source.stored_start()?.map(|entry| LogStart { offset: entry.offset.max(start), ..entry });
        Ok(match entry.filter(|entry| (self.log_start()..=self.log_end()).contains(&entry.offset)) {
            Some(entry) => self
                .set_start(&entry)
                .and_then(|()| self.reader.shared.sync_store())
                .and_then(|()| self.reader.write_kafka_snapshot_if_tiered()),
            None => Ok(()),
        })
    }

    fn set_start(&mut self, start: &LogStart) -> Result<(), StorageError> {
        let offset = start.offset;
        let log_end = self.log_end();
        if offset > log_end {
            return Err(StorageError::OutOfOrder { path: self.reader.path(), given: offset, log_end });
        }
        if checkpoint::lacks_epoch_file(&self.reader) {
            // The deletion of segments will create that file, which requires a durable checkpoint. It first
            // syncs the log starts of all logs, and with them every earlier write to the store.
            let _checkpointing = self.reader.shared.checkpointing.lock();
            let options = CheckpointOptions { include_log_start: false, sync: false };
            checkpoint::write_to_store(&self.reader, options)?;
        }
        start.write(&self.reader)?;
        let mut state = self.reader.state.write();
        state.log_start = offset;
        state.snapshots.advance_start(offset, start.producers.clone());
        start.apply_remote(&mut state);
        drop(state);
        self.reader.mark_dirty();
        Ok(())
    }

    /// Attaches the remote prefix `prefix` to this log, which must start at the prefix's `local_start`. The
    /// change is synced. The owner must rebuild the producer state afterwards, because transactions may begin
    /// in the prefix.
    ///
    /// # Errors
    /// [`StorageError`] if the store fails.
    pub fn attach_remote_prefix(&mut self, prefix: &RemotePrefix) -> Result<(), StorageError> {
        let start = start_after(prefix);
        let checkpointing = self.reader.shared.checkpointing.lock();
        let mut state = self.reader.state.write();
        // The existing producer snapshots and aborted transactions were built without the prefix, so drop
        // them, and begin again from the prefix's producers.
        state.snapshots.latest = None;
        state.snapshots.synced = None;
        state.snapshots.covers_log_end = false;
        state.snapshots.resets = state.snapshots.resets.wrapping_add(1);
        state.snapshots.advance_start(start.offset, start.producers.clone());
        state.aborted_end = state.aborted_end.min(start.offset);
        start.apply_remote(&mut state);
        drop(state);
        let options = CheckpointOptions { include_log_start: true, sync: true };
        checkpoint::write_with_epoch_file(&self.reader, options)?;
        drop(checkpointing);
        self.reader.write_kafka_snapshot_if_tiered()
    }

    /// Removes all batches and restarts the log at the end of the remote prefix `prefix`. After a crash, the
    /// log is in either the old or the new state.
    ///
    /// # Errors
    /// Same as [`Log::truncate_to`].
    pub fn start_from(&mut self, prefix: &RemotePrefix) -> Result<(), StorageError> {
        self.truncate_fully(&start_after(prefix))?;
        self.reader.write_kafka_snapshot_if_tiered()
    }
}

/// Returns the start entry of a local log that follows this remote prefix.
fn start_after(prefix: &RemotePrefix) -> LogStart {
    let producers = if prefix.producers.is_blank() { Bytes::new() } else { prefix.producers.snapshot() };
    let remote = RemoteStart::between(prefix.log_start, prefix.local_start, &prefix.epochs);
    LogStart { offset: prefix.local_start, remote, producers }
}
