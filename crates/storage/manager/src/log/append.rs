//! Appends batches: rolls the segment, writes the batches, and makes them visible to readers.

use std::sync::Arc;

use ottla_records::StampedBatch;
use ottla_types::Offset;
use rustix::io::Errno;

use crate::{
    cache::pin::BufferPin,
    disk::gradual_delete::remove_if_there,
    error::StorageError,
    log::{
        Log,
        state::{NO_TIMESTAMP, Segment},
    },
    segment::{file_cache::SealedIndex, index, write::write_batches},
};

impl Log {
    /// Writes batches at the log end, with one vectored write per segment. When the call returns, the kernel
    /// has the batches, and readers see them. Offsets must ascend from the log end on. Gaps are allowed,
    /// because followers of compacted logs need them.
    ///
    /// # Errors
    /// [`StorageError`] if the offsets do not ascend, or if the disk is full or fails. If the write to the
    /// first segment fails, the log contains none of `batches`.
    pub fn append(&mut self, batches: &[StampedBatch]) -> Result<(), StorageError> {
        self.append_all(batches, None)
    }

    /// Same as [`Log::append`], for batches that are slices of one network buffer. `pin` lets the tail cache
    /// count that buffer only once.
    ///
    /// # Errors
    /// Same as [`Log::append`].
    pub fn append_pinned(&mut self, batches: &[StampedBatch], pin: &BufferPin) -> Result<(), StorageError> {
        self.append_all(batches, Some(pin))
    }

    fn append_all(&mut self, batches: &[StampedBatch], pin: Option<&BufferPin>) -> Result<(), StorageError> {
        self.check_writable()?;
        self.check_order(batches)?;
        // Each iteration writes the batches that fit into one segment.
        let mut remaining = batches;
        while let Some(first) = remaining.first() {
            self.roll_if_due(first)?;
            let (group, later) = remaining.split_at(self.count_fitting_batches(remaining));
            self.append_group(group, pin)?;
            remaining = later;
        }
        Ok(())
    }

    fn check_order(&self, batches: &[StampedBatch]) -> Result<(), StorageError> {
        let mut log_end = self.log_end();
        for batch in batches {
            let given = batch.header.base_offset;
            if given < log_end || batch.header.last_offset_delta < 0 {
                return Err(StorageError::OutOfOrder { path: self.reader.path(), given, log_end });
            }
            log_end = batch.header.next_offset();
        }
        Ok(())
    }

    /// Returns how many of `batches` fit into the active segment. It is at least one.
    fn count_fitting_batches(&self, batches: &[StampedBatch]) -> usize {
        if batches.len() == 1 {
            return 1;
        }
        let (base, mut size) = {
            let state = self.reader.state.read();
            (state.active().base, state.active().size)
        };
        let index_full_at = self.index_full_at();
        let fits = batches.iter().take_while(|batch| {
            let has_index_room = size < index_full_at;
            size += batch.size_in_bytes() as u64;
            has_index_room && size <= u64::from(self.config.segment_bytes) && segment_can_hold(base, batch)
        });
        fits.count().max(1)
    }

    /// Returns the segment size in bytes at which Kafka's time index, with 12 bytes per entry, would
    /// overflow.
    fn index_full_at(&self) -> u64 {
        let entries = u64::from(self.config.segment_index_bytes / 12) + 1;
        entries * u64::from(self.config.index_interval_bytes.max(1))
    }

    /// Begins a new segment if the active one is full, too old, or cannot hold `batch`.
    fn roll_if_due(&mut self, batch: &StampedBatch) -> Result<(), StorageError> {
        if self.reader.state.read().active().size == 0 {
            return self.move_empty_segment(batch);
        }
        let config = &self.config;
        let state = self.reader.state.read();
        let active = state.active();
        // The segment's age for `segment.ms`. As in Kafka, it is measured in record timestamps if the first
        // batch has one.
        let age_ms = if active.first_timestamp == NO_TIMESTAMP {
            self.reader.shared.clock.wall().0.saturating_sub(active.created)
        } else {
            batch.header.max_timestamp.saturating_sub(active.first_timestamp)
        };
        let due = active.size + batch.size_in_bytes() as u64 > u64::from(config.segment_bytes)
            || age_ms > config.segment_ms.saturating_sub(config.segment_jitter_ms)
            || active.size >= self.index_full_at()
            || !segment_can_hold(active.base, batch);
        // The next segment begins at the log end, unless the gap up to `batch` is too large for a segment.
        let base =
            if segment_can_hold(state.log_end, batch) { state.log_end } else { batch.header.base_offset };
        drop(state);
        if due {
            self.seal_active(base)?;
        }
        Ok(())
    }

    /// Gives the empty active segment another base offset if it cannot hold `batch`.
    fn move_empty_segment(&self, batch: &StampedBatch) -> Result<(), StorageError> {
        let (handle, created) = {
            let state = self.reader.state.read();
            (Arc::clone(&state.active().handle), state.active().created)
        };
        let first = batch.header.base_offset;
        if segment_can_hold(handle.base, batch) {
            return Ok(());
        }
        handle.close();
        if handle.base > first {
            // The segment was created for a later batch whose write failed. Remove its file, because the next
            // startup would otherwise load it as a later segment.
            remove_if_there(&self.reader.segment_path(handle.base))?;
        }
        let mut state = self.reader.state.write();
        // Begin at the log end if possible, because recovery would mistake a gap before the segment for lost
        // records.
        let base = if segment_can_hold(state.log_end, batch) { state.log_end } else { first };
        *state.segments.last_mut().expect("a log has a segment") = Segment::new(base, created);
        Ok(())
    }

    /// Frees the disk space that `preallocate` reserved for the segment that was just sealed.
    fn release_preallocation(&self) -> Result<(), StorageError> {
        if !self.config.preallocate {
            return Ok(());
        }
        // Without this lock, compaction could replace the segment by a shorter one meanwhile.
        let _sync = self.reader.syncing.lock();
        // The segment before the active one.
        let sealed = self.reader.views().iter().rev().nth(1).cloned();
        let Some(sealed) = sealed else { return Ok(()) };
        let file = self.reader.open_segment(&sealed.handle)?;
        // Truncating the file to its current size frees the space reserved beyond its end.
        file.set_len(sealed.size).map_err(|e| self.mark_broken("truncate", e))?;
        self.reader.correct_file_time(sealed.handle.base);
        Ok(())
    }

    /// Seals the active segment and begins a new one at `base`. The index stays in memory until the next
    /// checkpoint writes it to the index store.
    pub(crate) fn seal_active(&mut self, base: Offset) -> Result<(), StorageError> {
        let now = self.reader.shared.clock.wall().0;
        {
            let mut state = self.reader.state.write();
            let mut index = std::mem::take(&mut state.index);
            index.shrink();
            *state.active().handle.index.lock() = SealedIndex::Unstored(Arc::new(index));
            state.segments.push(Segment::new(base, now));
            state.stored_index = None;
        }
        self.release_preallocation()?;
        self.reader.mark_dirty();
        Ok(())
    }

    /// Writes batches that all fit into the active segment, and makes them visible to readers.
    fn append_group(
        &mut self,
        batches: &[StampedBatch],
        pin: Option<&BufferPin>,
    ) -> Result<(), StorageError> {
        let shared = &self.reader.shared;
        let bytes: usize = batches.iter().map(StampedBatch::size_in_bytes).sum();
        let (handle, position) = {
            let state = self.reader.state.read();
            (Arc::clone(&state.active().handle), state.active().size)
        };
        // `true` creates a missing file. If the segment's file was deleted, verification later reports its
        // earlier batches as corrupt.
        let file = shared.files.get(&handle, true, || self.reader.segment_path(handle.base))?;
        if position == 0 {
            self.begin_file(&file)?;
        }
        let began = shared.clock.monotonic();
        // Mark the bytes from `position` on as recently written, so that reads need not verify them.
        drop(self.reader.recent_ranges(&handle, position, began));
        if let Err(source) = write_batches(&file, position, batches) {
            // Remove the partial write. After a later and shorter append, some of its bytes would otherwise
            // remain beyond the log end.
            if file.set_len(position).is_err() {
                self.reader.state.write().write_failed = true;
            }
            return Err(StorageError::io("append to", self.reader.segment_path(handle.base))(source));
        }
        shared.background.record_append(shared.clock.monotonic().saturating_sub(began));
        shared.write_behind.record_append(&handle, bytes);
        // Retention uses the file's modification time for records without timestamps, so that time must be
        // right.
        if batches[0].header.max_timestamp == NO_TIMESTAMP {
            self.reader.correct_file_time(handle.base);
        }
        self.publish(batches, bytes, pin);
        Ok(())
    }

    /// Prepares the file of a new segment. Empties the file if a crash left one with the same name.
    fn begin_file(&self, file: &std::fs::File) -> Result<(), StorageError> {
        let path = self.reader.path();
        file.set_len(0).map_err(StorageError::io("empty a segment of", &path))?;
        if self.config.preallocate {
            match ottla_os::reserve_space(file, u64::from(self.config.segment_bytes)) {
                // The reservation is optional: appends still work while there is space.
                Err(Errno::NOSPC) => {}
                reserved => reserved.map_err(StorageError::os("reserve space for a segment of", &path))?,
            }
        }
        self.reader.state.write().dir_unsynced = true;
        Ok(())
    }

    /// Makes written batches visible to readers.
    fn publish(&self, batches: &[StampedBatch], bytes: usize, pin: Option<&BufferPin>) {
        let shared = &self.reader.shared;
        // `tail` is the in-memory cache of the newest batches. `None` means that these batches are too large
        // for it, and because it must have no gaps, the log's cached batches are then dropped.
        let prepared = shared.tail_cache.prepare(batches, bytes, pin);
        let mut own_bytes = None;
        let log_end = {
            let mut state = self.reader.state.write();
            for batch in batches {
                let is_added = state.add_batch(&batch.header, self.config.index_interval_bytes);
                assert!(is_added, "the segment was not rolled before a batch that it cannot hold");
            }
            match prepared {
                Some(prepared) => {
                    own_bytes = Some(prepared.own_bytes());
                    state.tail.extend(prepared.batches);
                }
                None => state.tail.clear(),
            }
            state.log_end
        };
        if let Some(own_bytes) = own_bytes {
            // Evict without this log's lock, because evicting locks other logs.
            shared.tail_cache.record_added(&self.reader, log_end, own_bytes);
            while let Some((log, up_to)) = shared.tail_cache.evict() {
                log.evict_tail(up_to);
            }
        }
        self.reader.mark_dirty();
    }
}

/// True if a segment that begins at `base` can hold the offsets of `batch`.
fn segment_can_hold(base: Offset, batch: &StampedBatch) -> bool {
    let header = &batch.header;
    header.base_offset >= base && index::relative(base, header.last_offset()).is_some()
}
