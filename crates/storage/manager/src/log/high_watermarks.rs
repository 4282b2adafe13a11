//! Keeps the high watermarks in `replication-offset-checkpoint` from exceeding the ends of their logs.
//!
//! After a log is truncated, new records reuse the same offsets. If the file still had the old high
//! watermark, the broker would treat these records as committed after a restart.

use std::{collections::HashMap, sync::atomic::Ordering};

use ottla_types::{Offset, TopicPartition};

use crate::{
    disk::{gradual_delete::remove_if_there, text},
    error::StorageError,
    log::{
        Log,
        dir_state::{CheckpointOffsets, HighWatermarksFile},
        reader::SharedDir,
    },
    names,
};

impl SharedDir {
    /// Writes `replication-offset-checkpoint`.
    pub(crate) fn write_high_watermarks(&self) -> Result<(), StorageError> {
        self.high_watermarks_file.writes.record_change();
        self.write_changed_high_watermarks()
    }

    /// Writes the file if this partition's offset may be too high.
    pub(crate) fn correct_high_watermark(&self, partition: &TopicPartition) -> Result<(), StorageError> {
        if !self.high_watermarks_file.too_high.lock().contains_key(partition) {
            return Ok(());
        }
        self.write_or_remove_high_watermarks()
    }

    /// Rewrites the file if loading found that one of its logs is missing or shorter than its high watermark.
    pub(crate) fn correct_loaded_high_watermarks(&self) -> Result<(), StorageError> {
        let loaded: HashMap<_, _> = self.lines().into_iter().collect();
        for (partition, stored) in &self.kafka_checkpoints.high_watermarks {
            if *stored > loaded.get(partition).map_or(0, |line| line.high_watermark) {
                self.high_watermarks_file.record_lowered(partition);
            }
        }
        self.write_or_remove_high_watermarks()
    }

    /// Makes sure that no offset in the file is too high. This must work on a full disk, because a truncation
    /// may be needed to free space. In that case the old file is removed first, which usually frees enough
    /// space for the new one. Starting without the file is safe, because no record is then treated as
    /// committed.
    fn write_or_remove_high_watermarks(&self) -> Result<(), StorageError> {
        match self.write_changed_high_watermarks() {
            Err(error) if error.is_disk_full() => {
                remove_if_there(&self.path.join(names::HIGH_WATERMARKS))?;
                self.files.with_descriptor_retry(|| text::sync_path(&self.path))?;
                self.write_high_watermarks().or_else(StorageError::ignore_if_temporary)
            }
            written => written,
        }
    }

    /// Writes the file, unless a concurrent write has already covered all changes. Partitions that are
    /// lowered again during the write stay in `too_high`.
    fn write_changed_high_watermarks(&self) -> Result<(), StorageError> {
        let HighWatermarksFile { writes, too_high } = &self.high_watermarks_file;
        writes.sync(|| {
            let covered = too_high.lock().clone();
            let column = |line: &CheckpointOffsets| (line.high_watermark >= 0).then_some(line.high_watermark);
            self.write_text(names::HIGH_WATERMARKS, &self.lines(), &column)?;
            too_high.lock().retain(|partition, changes| covered.get(partition) != Some(changes));
            Ok(())
        })
    }
}

impl Log {
    /// Lowers the stored high watermark before the batches from `offset` on are removed or replaced.
    pub(crate) fn lower_high_watermark(&self, offset: Offset) -> Result<(), StorageError> {
        self.set_high_watermark(self.reader.high_watermark.load(Ordering::Relaxed).min(offset));
        self.reader.shared.correct_high_watermark(self.partition())
    }
}
