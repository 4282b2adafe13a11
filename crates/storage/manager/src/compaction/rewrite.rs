//! Replaces sealed segments with one new segment, for log compaction.
//!
//! The steps on disk are the same as Kafka's, so that either broker can finish what the other began:
//!
//! 1. Write `<base>.log.cleaned` and sync it. A crash up to this point leaves the old segments in place, and
//!    the next startup removes the file.
//! 2. Rename it to `.log.swap`, and sync the directory. After a crash from this point on, startup completes
//!    the replacement.
//! 3. Rename the old files to `.log.deleted`, and the new one to `.log`.
//!
//! The checkpoint in the index store describes the old segments until step 2, and the new one after step 3.
//! In between it describes neither, so that startup after a crash verifies the segments on disk.

use std::{
    fs::{self, File},
    path::Path,
    sync::Arc,
};

use ottla_records::BatchHeader;
use ottla_types::Offset;

use crate::{
    compaction::{
        block_writer::BlockWriter,
        sealed::{self, SealedSegment},
        transfers::IoThrottle,
    },
    disk::gradual_delete::mark_deleted_if_exists,
    error::{Operation, StorageError},
    log::{
        checkpoint::{self, CheckpointOptions},
        old_segment::OldSegment,
        reader::LogReader,
        state::Segment,
    },
    segment::{
        file_cache::{SealedIndex, SegmentHandle},
        index::Index,
        partition_files,
    },
};

/// A new segment that will replace a run of sealed segments. Dropping it removes its file.
#[derive(Debug)]
pub struct SegmentRewrite {
    reader: Arc<LogReader>,
    old_segments: Vec<SealedSegment>,
    writer: BlockWriter,
    segment: Segment,
    index: Index,
    interval: u32,
    next_offset: Offset,
}

impl SegmentRewrite {
    /// Begins a segment that will replace `old`, a contiguous run of sealed segments of one log. `interval`
    /// is `index.interval.bytes`.
    ///
    /// # Errors
    /// [`StorageError::EarlierWriteFailed`] if the log was removed, or an earlier write or replacement
    /// failed. The next startup completes a failed replacement, and a second `.log.cleaned` file could make
    /// it discard that replacement's new segment.
    ///
    /// Another [`StorageError`] if the disk fails, or if `old` has several segments and there is not enough
    /// free space for a copy of all of them. A single segment needs space only for the retained batches.
    ///
    /// # Panics
    /// If `old` is empty.
    pub fn begin(old: &[SealedSegment], interval: u32) -> Result<Self, StorageError> {
        let first = old.first().expect("a segment to replace");
        let last = old.last().expect("a last segment");
        let reader = Arc::clone(&first.reader);
        let base = first.base_offset();
        // Hold the lock that removing the log takes, because a new log may reuse the path after a removal.
        let not_removed = reader.syncing.lock();
        if reader.is_removed() || reader.state.read().write_failed {
            return Err(StorageError::EarlierWriteFailed { path: reader.path() });
        }
        let path = reader.segment_path(base).with_extension("log.cleaned");
        if old.len() > 1 {
            crate::check_free_space(&reader.shared.path, old.iter().map(SealedSegment::size).sum())?;
        }
        let options = || File::options().read(true).write(true).create(true).truncate(true).open(&path);
        let file = reader
            .shared
            .files
            .with_descriptor_retry(|| options().map_err(StorageError::io("create", &path)))?;
        drop(not_removed);
        Ok(Self {
            old_segments: old.to_vec(),
            writer: BlockWriter::new(&reader.shared, path, file),
            segment: Segment::new(base, last.created),
            index: Index::default(),
            interval,
            next_offset: base,
            reader,
        })
    }

    /// Adds a batch. `append` writes it to the end of the buffer and returns its header. If `append` returns
    /// `None`, it has written nothing.
    ///
    /// # Errors
    /// [`StorageError::Segment`] if the offsets of the batch do not follow the last batch. Another
    /// [`StorageError`] if the disk is full or fails, and any error of `append` or `throttle`.
    pub fn add<T: IoThrottle>(
        &mut self,
        throttle: &T,
        append: impl FnOnce(&mut Vec<u8>) -> Result<Option<BatchHeader>, T::Error>,
    ) -> Result<(), T::Error> {
        let Some(header) = append(self.writer.buffer())? else { return Ok(()) };
        let position = self.segment.size;
        let ordered = header.base_offset >= self.next_offset && header.next_offset() <= self.end();
        if !ordered || !self.segment.add_batch(&mut self.index, &header, self.interval) {
            let what = "the offsets of a batch do not fit into the segment: check the disk for errors";
            return Err(StorageError::Segment { path: self.writer.path().to_owned(), position, what }.into());
        }
        self.next_offset = header.next_offset();
        self.writer.write_steps(throttle)
    }

    /// Returns the offset after the last batch.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// Returns the size in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.segment.size
    }

    /// Returns the base offset of the last non-empty old segment, unless that is the first one. The new
    /// segment must end after this offset, because startup after a crash would otherwise keep that old
    /// segment in addition to the new one.
    #[must_use]
    pub fn must_reach(&self) -> Option<Offset> {
        self.old_segments[1..].iter().rfind(|old| old.size > 0).map(SealedSegment::base_offset)
    }

    fn end(&self) -> Offset {
        self.old_segments.last().map_or(0, |old| old.end)
    }

    /// Replaces the old segments with the new one. Reads of the old segments that are in progress can finish.
    /// Returns false and changes nothing if, in the meantime, the log was truncated or removed, or one of the
    /// segments was deleted. Frees the disk space of the old segments gradually, and calls `throttle` before
    /// each step.
    ///
    /// # Errors
    /// [`StorageError`] if the disk or the index store fails. If that happens halfway, the log accepts no
    /// more writes, and a restart recovers it.
    pub fn replace(mut self, throttle: &impl IoThrottle) -> Result<bool, StorageError> {
        self.writer.finish()?;
        self.keep_modification_time()?;
        let path = self.writer.path();
        sync_all(self.writer.file(), path)?;
        let reader = Arc::clone(&self.reader);
        reader.leave_journal()?;
        let shared = Arc::clone(&reader.shared);
        let locks = (shared.checkpointing.lock(), reader.syncing.lock());
        let is_unchanged = {
            let state = reader.state.read();
            sealed::position_in_log(&self.old_segments, &state).is_some()
                && !state.write_failed
                && !reader.is_removed()
        };
        if !is_unchanged {
            return Ok(false);
        }
        // The index files of the old segments would be wrong for the new one. Kafka rebuilds missing ones.
        shared
            .files
            .with_descriptor_retry(|| partition_files::remove_kafka_indexes(&reader.path(), self.range()))?;
        // Open the directory first: without a file descriptor, the replacement could not be completed.
        let dir = reader.path();
        let dir = shared
            .files
            .with_descriptor_retry(|| File::open(&dir).map_err(StorageError::io(Operation::Open, &dir)))?;
        // From here on, the checkpoint describes neither the old segments nor the new one.
        checkpoint::write_before_replacement(&reader, &self.range())?;
        let swap = path.with_extension("swap");
        fs::rename(path, &swap).map_err(StorageError::io("rename", path))?;
        let old = self.swap_in(&swap, &dir).inspect_err(|_| reader.state.write().write_failed = true)?;
        drop(locks);
        // Reporting 0 bytes lets the throttle pause between the steps. If it returns an error, the remaining
        // space is freed at once.
        old.iter().try_for_each(|segment| segment.remove(&|| throttle.on_transferred(0).is_ok()))?;
        Ok(true)
    }

    fn range(&self) -> std::ops::Range<Offset> {
        self.segment.base..self.end()
    }

    /// Completes the replacement. Returns the old segments, whose files the caller removes. After an error,
    /// the state in memory may not match the files until a restart.
    fn swap_in(&self, swap: &Path, dir: &File) -> Result<Vec<OldSegment>, StorageError> {
        let reader = &self.reader;
        let sync_dir = || sync_all(dir, &reader.path());
        sync_dir()?;
        let segment = self.new_segment();
        {
            // Readers open files by name, so the renames and the state change must happen under the same
            // lock.
            let mut state = reader.state.write();
            let position = sealed::position_in_log(&self.old_segments, &state)
                .expect("segments change only under the lock that `replace` holds");
            // Newest first: if this stops halfway, the log still has its first segment.
            for old in self.old_segments.iter().rev() {
                mark_deleted_if_exists(&reader.segment_path(old.base_offset()))?;
            }
            let path = reader.segment_path(self.segment.base);
            fs::rename(swap, &path).map_err(StorageError::io("rename", swap))?;
            state.segments.splice(position..position + self.old_segments.len(), [segment]);
            state.corruption.retain(|corruption| !self.range().contains(&corruption.segment));
            state.file_generation = state.file_generation.wrapping_add(1);
            // Drop the replaced batches from the tail cache, which would otherwise serve removed records.
            while state.tail.front().is_some_and(|batch| batch.base < self.end()) {
                state.tail.pop_front();
            }
        }
        // The new segment has the same name as the first old one, so a reader may have opened the new file
        // through the old handle. The old files are therefore removed by their `.deleted` names.
        let old = self.old_segments.iter().map(|old| OldSegment::new(reader, &old.handle)).collect();
        sync_dir()?;
        // A full disk or a lack of file descriptors is ignored, because startup then verifies the new segment
        // until a later checkpoint covers it.
        let options = CheckpointOptions { include_log_start: false, sync: true };
        checkpoint::write_with_epoch_file(reader, options).or_else(StorageError::ignore_if_temporary)?;
        Ok(old)
    }

    /// Sets the file's modification time to that of the last old segment. Kafka uses this time for records
    /// without timestamps.
    fn keep_modification_time(&self) -> Result<(), StorageError> {
        let Some(last) = self.old_segments.last() else { return Ok(()) };
        let old = self.reader.open_segment(&last.handle)?;
        let copied = old.metadata().and_then(|old| self.writer.file().set_modified(old.modified()?));
        copied.map_err(StorageError::io("set the time of", self.writer.path()))
    }

    fn new_segment(&self) -> Segment {
        let mut index = self.index.clone();
        index.shrink();
        let handle = SegmentHandle::new(self.segment.base);
        *handle.index.lock() = SealedIndex::Unstored(Arc::new(index));
        Segment { handle, ..self.segment.clone() }
    }
}

impl Drop for SegmentRewrite {
    fn drop(&mut self) {
        let _not_removed = self.reader.syncing.lock();
        if !self.reader.is_removed() {
            // After a replacement, the file no longer exists. If the removal fails, the next startup removes
            // the file.
            let _ = fs::remove_file(self.writer.path());
        }
    }
}

/// Syncs a file or a directory.
fn sync_all(file: &File, path: &Path) -> Result<(), StorageError> {
    #[cfg(test)]
    crate::disk::power_failures::before_sync(file, true);
    file.sync_all().map_err(StorageError::io(Operation::Sync, path))
}

#[cfg(test)]
mod tests;
