//! Deletes the oldest segments of a log.
//!
//! Deletion has two steps, because freeing large files can delay other syncs on the disk. The segments are
//! first detached from the log and renamed to `.deleted`, and the caller removes the files later.

use std::{fs, path::PathBuf, sync::Arc, time::UNIX_EPOCH};

use ottla_types::{Millis, Offset, millis};

use crate::{
    disk::gradual_delete::{deleted_path, mark_deleted_if_exists, remove_if_there},
    error::StorageError,
    log::{
        Log,
        checkpoint::{self, CheckpointOptions},
        old_segment::OldSegment,
        reader::LogReader,
        state::Segment,
    },
    names,
    segment::partition_files::kafka_files,
    store::Family,
};

/// Segments that [`Log::delete_below_start`] deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeletionStats {
    /// Number of segments.
    pub segments: usize,
    /// Their total size in bytes.
    pub bytes: u64,
}

/// Segments that [`LogReader::detach_below_start`] has removed from a log. Their files end in `.deleted`. If
/// [`remove_files`](Self::remove_files) is never called, they are removed at the next startup.
#[derive(Debug, Default)]
pub struct DetachedSegments {
    /// Number and size of the segments.
    pub deletion: DeletionStats,
    segments: Vec<OldSegment>,
    /// Kafka's index files and producer snapshots.
    kafka_files: Vec<PathBuf>,
}

impl DetachedSegments {
    /// Removes the files, which frees their disk space. As long as `is_gradual` returns true, they are freed
    /// in small steps. Otherwise they are freed at once, which is faster but delays other syncs on the disk.
    /// Ignores missing files, because the log may have been deleted or moved in the meantime.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails.
    pub fn remove_files(&self, is_gradual: &dyn Fn() -> bool) -> Result<(), StorageError> {
        self.segments.iter().try_for_each(|segment| segment.remove(is_gradual))?;
        self.kafka_files.iter().try_for_each(|path| remove_if_there(path))
    }

    /// Divides the files into one part per segment, so that the caller can do other work between the
    /// removals. The first part also has Kafka's small files. The parts have no [`deletion`](Self::deletion)
    /// numbers.
    pub fn by_segment(self) -> impl Iterator<Item = Self> {
        let mut others = self.kafka_files;
        self.segments.into_iter().map(move |segment| Self {
            segments: vec![segment],
            kafka_files: std::mem::take(&mut others),
            ..Self::default()
        })
    }
}

impl Log {
    /// Deletes the segments that lie completely below the log start, and their files. The active segment
    /// always stays, as in Kafka. Readers that use a deleted segment can finish.
    ///
    /// # Errors
    /// [`StorageError`] if the disk or the index store fails.
    pub fn delete_below_start(&mut self) -> Result<DeletionStats, StorageError> {
        let mut detached_segments = DetachedSegments::default();
        let result = self.reader.detach_below_start(&mut detached_segments);
        // Free the space at once instead of gradually, even if detaching failed partway.
        detached_segments.remove_files(&|| false).and(result)?;
        Ok(detached_segments.deletion)
    }

    /// Begins a new segment at the log end, so that all earlier segments can be deleted. Does nothing if the
    /// active segment is empty.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails.
    pub fn roll(&mut self) -> Result<(), StorageError> {
        if self.reader.state.read().active().size == 0 {
            return Ok(());
        }
        self.seal_active(self.log_end())?;
        // Create the file now (`true`), because even an empty one shows where the log begins, also to a Kafka
        // broker that takes the directory over.
        let handle = Arc::clone(&self.reader.state.read().active().handle);
        self.reader.shared.files.get(&handle, true, || self.reader.segment_path(handle.base)).map(drop)
    }
}

impl LogReader {
    /// Returns the time of the last write to the segment that begins at `base`. Kafka uses this time for
    /// records without timestamps. `None` if the file cannot be read.
    ///
    /// If the file's modification time comes from a system clock that was behind, the corrected time is
    /// written to the file, because the correction would otherwise be lost in a restart (ADR 0049).
    #[must_use]
    pub fn last_write(&self, base: Offset) -> Option<Millis> {
        let path = self.segment_path(base);
        let modified = fs::metadata(&path).and_then(|metadata| metadata.modified()).ok()?;
        let modified = Millis::from(modified.duration_since(UNIX_EPOCH).ok()?);
        let written = self.shared.clock.file_time(modified);
        if written != modified {
            // If this fails, the next retention check tries again.
            let _ = fs::File::open(&path).and_then(|file| file.set_modified(UNIX_EPOCH + millis(written.0)));
        }
        Some(written)
    }

    /// Corrects the time of a segment's file after a write, if the machine's clock is behind.
    pub(crate) fn correct_file_time(&self, base: Offset) {
        let clock = &self.shared.clock;
        if clock.wall() > clock.uncorrected() {
            let _ = self.last_write(base);
        }
    }

    /// Removes the segments that lie completely below the log start from the log, and renames their files to
    /// `.deleted`. Adds the segments to `detached_segments`, also if an error follows. The caller removes the
    /// files later. The active segment always stays, as in Kafka; see [`Log::roll`].
    ///
    /// The log start offset is synced first, so that after a crash the log begins at the same offset no
    /// matter which files are gone. The next startup or the next call removes the remaining files.
    ///
    /// The call may block on syncs for a long time, during which the log's owner can still append. It does
    /// nothing if the owner truncates or removes the log in the meantime.
    ///
    /// # Errors
    /// [`StorageError`] if the disk or the index store fails.
    pub fn detach_below_start(
        self: &Arc<Self>,
        detached_segments: &mut DetachedSegments,
    ) -> Result<(), StorageError> {
        // Read the log start before the sync, because the owner may advance it afterwards, and only this
        // value is known to be durable.
        let (start, has_remote, tail_truncations) = {
            let state = self.state.read();
            (state.log_start, state.remote_start.is_some(), state.end_truncations)
        };
        self.shared.sync_store()?;
        // Segments are about to be deleted, so a tiered log needs a producer snapshot in Kafka's format at
        // its new start. An error is ignored if the log was removed meanwhile.
        if self.state.read().segment_of(start) > 0 && !self.is_removed() {
            self.write_kafka_snapshot_if_tiered()
                .or_else(|error| if self.is_removed() { Ok(()) } else { Err(error) })?;
        }
        let checkpointing = self.shared.checkpointing.lock();
        let _sync = self.syncing.lock();
        if self.is_removed() || self.state.read().end_truncations != tail_truncations {
            return Ok(());
        }
        if has_remote {
            // If the index store is lost, only `leader-epoch-checkpoint` shows that remote records exist. A
            // full disk must not prevent the deletion, so transient errors are ignored.
            checkpoint::write_epochs(self).or_else(StorageError::ignore_if_temporary)?;
        }
        let Some(last) = self.detach_oldest_segments(start, detached_segments)? else { return Ok(()) };
        drop(checkpointing);
        let dir = self.path();
        for path in self.shared.files.with_descriptor_retry(|| kafka_files(&dir, last))? {
            mark_deleted_if_exists(&path)?;
            detached_segments.kafka_files.push(deleted_path(&path));
        }
        Ok(())
    }

    /// Removes the segments below `start` from the log, and renames their files so that they are not loaded
    /// after a restart. Returns the base offset of the last one. The caller must hold the log directory's
    /// checkpoint lock and the `syncing` lock.
    fn detach_oldest_segments(
        self: &Arc<Self>,
        start: Offset,
        detached_segments: &mut DetachedSegments,
    ) -> Result<Option<Offset>, StorageError> {
        let dropped: Vec<Segment> = {
            let mut state = self.state.write();
            let first = state.segment_of(start);
            if first == 0 {
                return Ok(None);
            }
            // Readers that were about to read one of these segments notice the change and read again.
            state.file_generation = state.file_generation.wrapping_add(1);
            state.dir_unsynced = true;
            state.recovery_point = state.recovery_point.max(state.segments[first].base);
            let base = state.segments[first].base;
            state.corruption.retain(|corruption| corruption.segment >= base);
            state.segments.drain(..first).collect()
        };
        detached_segments.deletion.segments += dropped.len();
        detached_segments.deletion.bytes += dropped.iter().map(|segment| segment.size).sum::<u64>();
        let old = |segment: &Segment| OldSegment::new(self, &segment.handle);
        // Oldest first: after a crash, the remaining segments still form one contiguous run.
        let renamed =
            dropped.iter().try_for_each(|segment| mark_deleted_if_exists(&self.segment_path(segment.base)));
        detached_segments.segments.extend(dropped.iter().map(old));
        renamed?;
        let mut changes = self.shared.store.changes();
        for segment in &dropped {
            changes.delete(Family::Index, &names::sealed_key(self.partition(), segment.base));
        }
        let (aborted_end, first) = {
            let state = self.state.read();
            (state.aborted_end, state.segments[0].base)
        };
        // Delete the aborted transactions whose markers were in the removed segments.
        if aborted_end > dropped[0].base {
            let [from, to] = [0, first].map(|offset| names::aborted_key(self.partition(), offset));
            changes.delete_range(Family::Index, &from, &to);
        }
        changes.commit()?;
        // The log start offset is already durable.
        let options = CheckpointOptions { include_log_start: false, sync: false };
        checkpoint::write_with_epoch_file(self, options)?;
        Ok(dropped.last().map(|segment| segment.base))
    }
}
