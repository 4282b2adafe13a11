//! Keeps the list of the logs in a log directory, and makes sure that a new log inherits nothing from an
//! earlier log of the same partition.
//!
//! Some of a log's state lives outside its own directory, in two places that all logs of the log directory
//! share:
//!
//! - "The store" is a RocksDB database with each log's checkpoint (its segments and offsets, for recovery),
//!   indexes and producer snapshots.
//! - Kafka's checkpoint files, such as `replication-offset-checkpoint`, have one line for each log. Each file
//!   is rewritten as a whole, from the list in this module.
//!
//! Both are keyed by the partition's name, so the list follows a log through its life:
//!
//! 1. `forget_previous` runs before a log is created, and deletes whatever is left under its name.
//! 2. `register` adds the log to the list when it is opened.
//! 3. `unregister` keeps only its last offsets when it is closed, because the checkpoint files still need
//!    them.
//! 4. `forget` drops it from the list and from the store when it is removed.

use std::sync::{Arc, Weak, atomic::Ordering};

use ottla_types::{METADATA_TOPIC, Offset, TopicPartition};

use crate::{
    disk::text,
    error::StorageError,
    log::{
        dir_state::{CheckpointOffsets, CleanedFile, KafkaCheckpoints, RegisteredLog},
        reader::{LogReader, SharedDir},
    },
    names,
    store::Family,
};

impl CheckpointOffsets {
    /// Returns the offsets that Kafka's checkpoint files should list for a log.
    fn from_log(reader: &LogReader) -> Self {
        let state = reader.state.read();
        if state.closed.is_some() {
            // Recovery found that synced records are missing, so it left the files unopened, and `state` is
            // only an empty placeholder. Keep the offsets that Kafka's checkpoint files had at startup,
            // because without a checkpoint in the store, the next startup needs them to detect the missing
            // records again.
            let KafkaCheckpoints { recovery_points, log_starts, high_watermarks, cleaned } =
                &reader.shared.kafka_checkpoints;
            let [recovery_point, log_start, high_watermark, cleaned] =
                [recovery_points, log_starts, high_watermarks, cleaned]
                    .map(|offsets| offsets.get(reader.partition()).copied());
            return Self {
                recovery_point: recovery_point.unwrap_or(0),
                log_start,
                high_watermark: high_watermark.unwrap_or(-1),
                cleaned: cleaned.unwrap_or(-1),
            };
        }
        Self {
            recovery_point: state.recovery_point,
            log_start: state
                .remote_start
                .or(Some(state.log_start).filter(|start| *start > state.segments[0].base)),
            high_watermark: reader.high_watermark.load(Ordering::Relaxed),
            cleaned: reader.cleaned.load(Ordering::Relaxed),
        }
    }
}

impl SharedDir {
    /// Adds an opened log to the list, and restores its high watermark and cleaner offset from Kafka's
    /// checkpoint files.
    pub(crate) fn register(&self, reader: &Arc<LogReader>) {
        if let Some(&offset) = self.kafka_checkpoints.high_watermarks.get(reader.partition()) {
            reader.high_watermark.store(offset.min(reader.log_end()), Ordering::Relaxed);
        }
        match self.kafka_checkpoints.cleaned.get(reader.partition()) {
            Some(&offset) if offset <= reader.log_end() => reader.cleaned.store(offset, Ordering::Relaxed),
            // The log now ends before its cleaner offset, because corruption has shortened it. New records
            // will reuse those offsets and must not count as cleaned, so the offset is dropped and the file
            // is rewritten.
            Some(_) => self.cleaned_file.lock().outdated = true,
            None => {}
        }
        let registered = RegisteredLog { reader: Arc::downgrade(reader), closed: None };
        self.logs.lock().insert(reader.partition().clone(), registered);
    }

    /// Records that a log was closed. Its offsets are kept for Kafka's checkpoint files.
    pub(crate) fn unregister(&self, reader: &LogReader) {
        let registered =
            RegisteredLog { reader: Weak::new(), closed: Some(CheckpointOffsets::from_log(reader)) };
        self.logs.lock().insert(reader.partition().clone(), registered);
    }

    /// Keeps the log start of a log that cannot be opened in Kafka's checkpoint file, because its deleted
    /// records would otherwise reappear after a repair. The other offsets are reset, so that the repaired log
    /// is verified.
    pub(crate) fn register_unopened(&self, partition: &TopicPartition) {
        if let Some(&start) = self.kafka_checkpoints.log_starts.get(partition) {
            let offsets = CheckpointOffsets {
                recovery_point: 0,
                log_start: Some(start),
                high_watermark: -1,
                cleaned: -1,
            };
            let registered = RegisteredLog { reader: Weak::new(), closed: Some(offsets) };
            self.logs.lock().insert(partition.clone(), registered);
        }
    }

    /// Adds the partition's open log to the next checkpoint.
    pub(crate) fn mark_dirty(&self, partition: &TopicPartition) {
        let open = self.logs.lock().get(partition).and_then(|registered| registered.reader.upgrade());
        open.iter().for_each(LogReader::mark_dirty);
    }

    /// Removes a log from the list, and its entries from the store. Does nothing if a new log of the same
    /// partition has been registered meanwhile, because the entries then belong to that log.
    pub(crate) fn forget(&self, reader: &Arc<LogReader>) -> Result<(), StorageError> {
        let partition = reader.partition();
        {
            let mut logs = self.logs.lock();
            if logs.get(partition).is_some_and(|registered| registered.reader.as_ptr() != Arc::as_ptr(reader))
            {
                return Ok(());
            }
            logs.remove(partition);
        }
        if reader.high_watermark.load(Ordering::Relaxed) > 0 {
            self.high_watermarks_file.record_lowered(partition);
        }
        self.commit_to_sync(self.deletions_for(partition))
    }

    /// Deletes the store's entries of an earlier log with the same name, before a new log gets records. Such
    /// entries exist if a crash interrupted the removal of the earlier log, for example after a move to
    /// another log directory. Also removes the earlier log from Kafka's checkpoint files, because the new
    /// records are neither cleaned nor committed.
    ///
    /// The deletion is synced together with earlier unsynced deletions, because a power failure could
    /// otherwise bring back entries that contradict the new log's records. One sync covers all partitions, so
    /// a new log usually costs only two lookups.
    pub(crate) fn forget_previous(&self, partition: &TopicPartition) -> Result<(), StorageError> {
        // Hold the lock until the sync is done, so that no other new log gets records before the sync.
        let mut unsynced = self.store_unsynced.lock();
        if *unsynced || self.has_entries(partition)? {
            self.deletions_for(partition).commit_synced()?;
            *unsynced = false;
        }
        self.correct_high_watermark(partition)?;
        self.write_cleaned_if(|file| file.names.contains(partition))
    }

    fn has_entries(&self, partition: &TopicPartition) -> Result<bool, StorageError> {
        for key in [names::checkpoint_key(partition), names::log_start_key(partition)] {
            if self.store.get(Family::Index, &key)?.is_some() {
                return Ok(true);
            }
        }
        Ok(self.losses.contains_key(partition))
    }

    /// Writes `cleaner-offset-checkpoint` if `needed` is true for its state.
    pub(crate) fn write_cleaned_if(
        &self,
        needed: impl FnOnce(&CleanedFile) -> bool,
    ) -> Result<(), StorageError> {
        // Only one writer at a time, because older content could otherwise replace newer content.
        let mut file = self.cleaned_file.lock();
        if needed(&file) {
            let mut lines = self.lines();
            lines.retain(|(_, line)| line.cleaned >= 0);
            self.write_text(names::CLEANED, &lines, &|line| Some(line.cleaned))?;
            let names = lines.into_iter().map(|(partition, _)| partition).collect();
            *file = CleanedFile { names, outdated: false };
        }
        Ok(())
    }

    /// Returns the offsets of all logs except the metadata log, one entry for each line of a checkpoint file.
    pub(crate) fn lines(&self) -> Vec<(TopicPartition, CheckpointOffsets)> {
        let logs = self.logs.lock();
        let offsets_of = |registered: &RegisteredLog<LogReader>| match registered.reader.upgrade() {
            Some(reader) => Some(CheckpointOffsets::from_log(&reader)),
            None => registered.closed,
        };
        let to_entry =
            |(partition, registered)| Some((TopicPartition::clone(partition), offsets_of(registered)?));
        logs.iter()
            .filter(|(partition, _)| &*partition.topic != METADATA_TOPIC)
            .filter_map(to_entry)
            .collect()
    }

    /// Durably replaces Kafka's checkpoint file `name`. `select_offset` selects each partition's offset, or
    /// returns `None` to leave the partition out.
    pub(crate) fn write_text(
        &self,
        name: &str,
        lines: &[(TopicPartition, CheckpointOffsets)],
        select_offset: &dyn Fn(&CheckpointOffsets) -> Option<Offset>,
    ) -> Result<(), StorageError> {
        let kept: Vec<_> = lines.iter().filter_map(|(p, line)| Some((p, select_offset(line)?))).collect();
        let text = text::offsets_text(kept.into_iter());
        self.files.with_descriptor_retry(|| text::replace_synced(&self.path.join(name), text.as_bytes()))
    }
}
