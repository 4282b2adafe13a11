//! The log of one partition, as its single writer uses it.
//!
//! [`Log`] is the counterpart of Kafka's `UnifiedLog`. Its owner appends, truncates and deletes, while other
//! threads read and sync through the [`LogReader`]. Most submodules add the methods for one operation to
//! these two types.
//!
//! - `append` appends batches and rolls segments.
//! - `reader` serves reads by offset and by timestamp.
//! - `sync` flushes the log to the disk.
//! - `journaling` makes small appends durable through the log directory's journal instead.
//! - `truncate` removes batches from the end.
//! - `delete_segments` removes the oldest segments, for example for retention.
//! - `old_segment` removes the file of a deleted or replaced segment.
//! - `log_start` stores the log start offset, and `move_log_start` changes it.
//! - `epochs` maintains the leader epoch cache.
//! - `aborted_transactions` stores the index of aborted transactions.
//! - `checkpoint` writes the state of a log to the index store (RocksDB).
//! - `high_watermarks` keeps the checkpointed high watermarks from exceeding the ends of their logs.
//! - `state` holds the segments and offsets of one log in memory.
//! - `dir_state` holds the index store, the caches and all else that the logs of a directory share.
//! - `registry` lists the logs of a directory for Kafka's checkpoint files.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use ottla_storage_core::recovery::LogLoss;
use ottla_types::{LeaderEpoch, Offset, TopicId, TopicPartition};
use parking_lot::RwLock;

use self::{
    log_start::LogStart,
    reader::{LogReader, SharedDir},
    state::LogState,
};
use crate::{config::LogConfig, disk::text, error::StorageError, names};

mod aborted_transactions;
pub(crate) mod append;
pub(crate) mod checkpoint;
pub(crate) mod delete_segments;
pub(crate) mod dir_state;
mod high_watermarks;
pub(crate) mod journaling;
pub(crate) mod log_start;
mod move_log_start;
pub(crate) mod old_segment;
pub(crate) mod reader;
mod registry;
pub(crate) mod state;
mod sync;
mod truncate;

/// A log that is open for writing. Each partition has one. Use [`Log::close`] for a clean shutdown. Dropping
/// the log has the effect of a killed process.
#[derive(Debug)]
pub struct Log {
    pub(crate) reader: Arc<LogReader>,
    pub(crate) config: Arc<LogConfig>,
    pub(crate) loss: Option<Box<LogLoss>>,
}

impl Log {
    pub(crate) fn new(
        shared: &Arc<SharedDir>,
        partition: &TopicPartition,
        topic_id: TopicId,
        state: LogState,
        future: Option<String>,
        config: Arc<LogConfig>,
    ) -> Self {
        let reader = Arc::new(LogReader::new(shared, partition, topic_id, RwLock::new(state), future));
        shared.register(&reader);
        shared.dir_sync.record_change();
        Self { reader, config, loss: None }
    }

    /// The partition.
    #[must_use]
    pub fn partition(&self) -> &TopicPartition {
        self.reader.partition()
    }

    /// Returns the topic's id. It is [`TopicId::ZERO`] if `partition.metadata` was missing, until
    /// [`Log::adopt`] sets it.
    #[must_use]
    pub fn topic_id(&self) -> TopicId {
        self.reader.topic_id()
    }

    /// Assigns the log to a topic if its own topic id is unknown: writes `partition.metadata` again, synced.
    /// Does nothing if the topic id is known.
    ///
    /// # Errors
    /// [`StorageError`] if the disk or the index store fails.
    pub fn adopt(&mut self, topic_id: TopicId) -> Result<(), StorageError> {
        if self.topic_id() != TopicId::ZERO {
            return Ok(());
        }
        let path = self.reader.path().join(names::PARTITION_METADATA);
        text::replace_synced(&path, text::partition_metadata_text(topic_id).as_bytes())?;
        let producers = self.reader.producers_at_start()?.unwrap_or_default();
        self.reader.set_topic_id(topic_id);
        if self.is_closed() {
            return Ok(());
        }
        // The log start entry in the index store contains the topic id, so write it again.
        let start = LogStart::from_state(&self.reader.state.read(), producers);
        start.write(&self.reader)?;
        self.reader.shared.sync_store()?;
        self.reader.mark_dirty();
        Ok(())
    }

    /// Returns the handle through which other threads read and sync the log.
    #[must_use]
    pub fn reader(&self) -> Arc<LogReader> {
        Arc::clone(&self.reader)
    }

    /// Returns the first offset on disk. See [`remote_start`](Self::remote_start).
    #[must_use]
    pub fn log_start(&self) -> Offset {
        self.reader.log_start()
    }

    /// Returns the offset of the next record.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        self.reader.log_end()
    }

    /// Returns the current settings.
    #[must_use]
    pub fn config(&self) -> &Arc<LogConfig> {
        &self.config
    }

    /// Changes the settings. They take effect with the next append.
    pub fn update_config(&mut self, config: Arc<LogConfig>) {
        self.config = config;
    }

    /// Stops further writes after a failure that left the files in an unknown state.
    pub(crate) fn mark_broken(&self, op: &'static str, source: std::io::Error) -> StorageError {
        self.reader.state.write().write_failed = true;
        StorageError::io(op, self.reader.path())(source)
    }

    /// Syncs all unsynced data. Returns the recovery point, which is the log end.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails. The log then accepts no more writes.
    pub fn flush(&mut self) -> Result<Offset, StorageError> {
        self.reader.sync_up_to(self.log_end())
    }

    /// Returns the leader epochs and their start offsets, both in ascending order (KIP-101).
    #[must_use]
    pub fn epochs(&self) -> Vec<(LeaderEpoch, Offset)> {
        self.reader.epochs()
    }

    /// Records that `epoch` begins at `start`, and removes entries that contradict it. An append does the
    /// same for the epochs of its batches. The next checkpoint writes `leader-epoch-checkpoint`.
    pub fn assign_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        let mut state = self.reader.state.write();
        if state.epochs.overwrite(epoch, start) {
            state.epochs_changed = true;
            drop(state);
            self.reader.mark_dirty();
        }
    }

    /// Sets the snapshot of the producer state, which covers every batch before `offset`. The next checkpoint
    /// writes the snapshot, and the next startup passes it to `PartitionLoader::restore`. A snapshot stays
    /// valid until a batch with a producer id is appended, so a new one is only needed after such batches.
    pub fn set_producer_snapshot(&mut self, offset: Offset, snapshot: Bytes) {
        let mut state = self.reader.state.write();
        let log_end = state.log_end;
        let recovery_point = state.recovery_point;
        state.snapshots.set(offset.min(log_end), snapshot, log_end, recovery_point);
        drop(state);
        self.reader.mark_dirty();
    }

    /// Stores a snapshot as [`set_producer_snapshot`](Self::set_producer_snapshot) does, and drops the
    /// earlier ones, because they may refer to aborted transactions whose markers compaction removes.
    pub fn reset_producer_snapshot(&mut self, snapshot: Bytes) {
        self.set_producer_snapshot(self.log_end(), snapshot);
        self.reader.state.write().snapshots.forget_older();
    }

    /// Returns the newest producer snapshot that is still valid after a truncation. It covers the batches
    /// before its offset. Returns `None` if producers must be read from the whole log.
    #[must_use]
    pub fn producer_snapshot(&self) -> Option<(Offset, Bytes)> {
        self.reader.state.read().snapshots.latest.clone()
    }

    /// Sets the high watermark for `replication-offset-checkpoint`. Only stores a number in memory.
    pub fn set_high_watermark(&self, offset: Offset) {
        if self.reader.high_watermark.swap(offset, Ordering::Relaxed) > offset {
            self.reader.shared.high_watermarks_file.record_lowered(self.partition());
        }
    }

    /// Returns the high watermark that the previous broker process wrote to `replication-offset-checkpoint`.
    /// The latest high watermark may have been higher. Returns `None` if the file has no entry for the log.
    #[must_use]
    pub fn checkpointed_high_watermark(&self) -> Option<Offset> {
        let offset = self.reader.high_watermark.load(Ordering::Relaxed);
        (offset >= 0).then_some(offset)
    }

    /// Syncs, checkpoints and closes the log.
    ///
    /// # Errors
    /// [`StorageError`] if the disk or the index store fails.
    pub fn close(mut self) -> Result<(), StorageError> {
        let shared = Arc::clone(&self.reader.shared);
        if self.is_closed() {
            shared.unregister(&self.reader);
            return Ok(());
        }
        self.flush()?;
        self.reader.close_journal()?;
        {
            let _checkpoint = shared.checkpointing.lock();
            // If the disk is too full for the producer snapshots, keep the old checkpoint, which is better
            // than a new one without them.
            if shared.has_room_for_producers(self.reader.state.read().snapshots.unstored_bytes()) {
                let options = checkpoint::CheckpointOptions { include_log_start: false, sync: false };
                checkpoint::write_to_store(&self.reader, options)?;
            }
            // Write the leader epochs now, because this log will get no further checkpoint.
            checkpoint::write_epochs(&self.reader)?;
        }
        checkpoint::ensure_kafka_snapshot(&self.reader)?;
        shared.unregister(&self.reader);
        for segment in &self.reader.state.read().segments {
            segment.handle.close();
        }
        Ok(())
    }
}
