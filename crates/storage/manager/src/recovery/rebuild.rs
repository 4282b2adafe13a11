//! Rebuilds the list of a log's segments and their indexes at startup, and finds the end of its valid data.
//!
//! Reading every segment would make startup slow, so recovery relies on the log's *checkpoint*: the list of
//! its segments with their sizes, and its recovery point, as last written to the log directory's RocksDB
//! database ("the store"), which also has the indexes. `examine` calls [`Rebuild::run`], which takes these
//! steps:
//!
//! 1. For each file, oldest first, `verification_start` decides how much of it can be skipped. Batches before
//!    the recovery point are skipped as long as the files match the checkpoint. After the first mismatch, all
//!    remaining files are read.
//! 2. `scan_batches` reads the rest of the file and indexes it. It stops at a torn write, but repairs a
//!    corrupt header in place if it can, and keeps a batch with bit rot for a later repair.
//! 3. `plan_recovery` compares the offsets found with the expected ones. It decides how many files belong to
//!    the log, and whether synced records are missing.
//! 4. The other files and any torn ends are added to a [`Cleanup`]. They are not removed or truncated here,
//!    because a log that lacks synced records may have to stay unchanged.
//!
//! A *sealed* segment is any but the active one. The checkpoint gives it the size `UNVERIFIED` if its file
//! must be read in any case, for example because compaction was about to replace it.

use std::{
    fs,
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_storage_core::{
    LeaderEpochs,
    recovery::{self, ExpectedLog, RecoveryPlan, plan_recovery},
};
use ottla_types::{METADATA_TOPIC, Offset, TopicPartition};

use crate::{
    config::LogConfig,
    disk::sync_failure,
    error::{Operation, StorageError},
    log::{
        checkpoint::{Checkpoint, SegmentRecord, UNVERIFIED},
        reader::SharedDir,
        state::{LogState, NO_TIMESTAMP, Segment, StoredIndexPrefix},
    },
    names,
    recovery::{
        cleanup::Cleanup,
        epochs,
        header_repair::{self, PrecedingBatch},
        loader::LoadReport,
        producers::ProducerScanResult,
    },
    segment::{
        file_cache::SealedIndex,
        index::{self, Index},
        partition_files::Listing,
        recently_verified::RecentRanges,
        scan::{CHECKSUM_WINDOW, HEADER_WINDOW, ScanResult, Scanner},
    },
    store::{Family, clean_shutdown::LastShutdown},
};

/// A log that is being rebuilt.
pub(crate) struct Rebuild<'a> {
    shared: &'a SharedDir,
    partition: &'a TopicPartition,
    dir: &'a Path,
    config: &'a LogConfig,
    checkpoint: Option<&'a Checkpoint>,
    pub(crate) report: LoadReport,
    segments: Vec<Segment>,
    /// Index of the last segment.
    index: Index,
    /// Part of `index` that is already in the store.
    stored: Option<StoredIndexPrefix>,
    log_end: Offset,
    epochs: LeaderEpochs,
    /// Base offset of the last verified batch of each epoch.
    pub(crate) last_batch_of_epoch: Vec<(i32, Offset)>,
    pub(crate) producer_scan: ProducerScanResult,
    /// Base offset of the first file whose synced batches differ from those that the checkpoint describes.
    pub(crate) mismatched_segment: Option<Offset>,
    /// True while the checkpoint has matched every segment.
    trusts_checkpoint: bool,
    /// True if the files contradict the checkpoint.
    pub(crate) stale: bool,
    window: Vec<u8>,
}

/// The position in a segment where verification begins, and the segment's state up to this position.
struct VerificationStart {
    position: u64,
    next_offset: Offset,
    max_timestamp: i64,
    first_timestamp: i64,
    /// `None` if no batch needs verification and the index is not needed now.
    index: Option<Index>,
}

impl<'a> Rebuild<'a> {
    pub(crate) fn new(
        shared: &'a SharedDir,
        partition: &'a TopicPartition,
        dir: &'a Path,
        config: &'a LogConfig,
        checkpoint: Option<&'a Checkpoint>,
    ) -> Self {
        Self {
            shared,
            partition,
            dir,
            config,
            checkpoint,
            report: LoadReport::default(),
            segments: Vec::new(),
            index: Index::default(),
            stored: None,
            log_end: 0,
            epochs: LeaderEpochs::default(),
            last_batch_of_epoch: Vec::new(),
            producer_scan: ProducerScanResult::default(),
            mismatched_segment: None,
            trusts_checkpoint: checkpoint.is_some(),
            stale: false,
            window: Vec::new(),
        }
    }

    /// Verifies the files. Takes those that are not part of the log out of `listing`, and adds the changes
    /// that the files need to `cleanup`.
    pub(crate) fn run(
        &mut self,
        listing: &mut Listing,
        expected: &ExpectedLog,
        cleanup: &mut Cleanup,
    ) -> Result<RecoveryPlan, StorageError> {
        let verified = self.verify(listing, cleanup)?;
        let plan = plan_recovery(expected, &verified);
        // Files that do not belong to the log are normally leftovers of a crash, and are removed. If a crash
        // is an unlikely cause, they move to a `-stray` directory for the operator instead: a crash rarely
        // loses the oldest file but keeps later ones, and a clean shutdown loses nothing.
        let is_first_gone =
            plan.keep == 0 && verified.first().is_some_and(|first| first.base > expected.start);
        let keeps_files = (is_first_gone || self.shared.last_shutdown == LastShutdown::Clean)
            && &*self.partition.topic != METADATA_TOPIC;
        // Newest first, so that if a crash interrupts the removal, the remaining files still show the same
        // corruption.
        for (base, size) in listing.segments.drain(plan.keep..).rev() {
            match keeps_files && size > 0 {
                true => cleanup.strays.push(base),
                false => cleanup.removed.push((base, "it is beyond the log end")),
            }
            self.report.truncated_bytes += size;
        }
        for (segment, (base, size)) in self.segments.iter().zip(&mut listing.segments) {
            if segment.size < *size {
                cleanup.truncations.push((*base, segment.size..*size));
                self.report.truncated_bytes += *size - segment.size;
                *size = segment.size;
            }
        }
        if plan.keep < verified.len() {
            // Rebuild from the remaining files, because another segment is now the active one.
            let report = self.report;
            *self = Self::new(self.shared, self.partition, self.dir, self.config, self.checkpoint);
            self.verify(listing, cleanup)?;
            self.report = LoadReport { recovered: 1, ..report };
            self.stale = true;
        }
        Ok(plan)
    }

    /// Adds the segments, oldest first. Takes files that compaction has replaced out of `listing`.
    fn verify(
        &mut self,
        listing: &mut Listing,
        cleanup: &mut Cleanup,
    ) -> Result<Vec<recovery::VerifiedSegment>, StorageError> {
        let files = std::mem::take(&mut listing.segments);
        let mut verified = Vec::new();
        for (segment_index, &(base, size)) in files.iter().enumerate() {
            if self.is_replaced(base) {
                cleanup.removed.push((base, "compaction has replaced it"));
                continue;
            }
            let segment =
                self.add_segment(base, size, files.get(segment_index + 1).map(|&(next, _)| next))?;
            // An overlap in the metadata log needs no operator, because Raft repairs that log.
            if &*self.partition.topic != METADATA_TOPIC {
                self.refuse_overlap(&verified, &segment)?;
            }
            verified.push(segment);
            listing.segments.push((base, size));
        }
        Ok(verified)
    }

    /// Fails if `segment` overlaps an `earlier` one. The log would otherwise end there, and this file and all
    /// later ones would be removed.
    fn refuse_overlap(
        &self,
        earlier: &[recovery::VerifiedSegment],
        segment: &recovery::VerifiedSegment,
    ) -> Result<(), StorageError> {
        if segment.torn
            && segment.empty
            && let Some(other) = earlier.iter().find(|other| segment.base < other.end)
        {
            let what = format!(
                "overlaps {}. Stop the broker, and move one of the two files away, usually the restored one. \
                 If you have restored nothing, move this file and all later ones. Without another replica, \
                 the partition loses the records of the moved files",
                self.path(other.base).display()
            );
            return Err(StorageError::Overlap { path: self.path(segment.base), what });
        }
        Ok(())
    }

    /// True if compaction was about to replace this segment, and the preceding segment now contains its
    /// offsets. A power failure can preserve the rename of the new segment but undo the removal of an old
    /// one.
    fn is_replaced(&self, base: Offset) -> bool {
        let sealed = self.checkpoint.and_then(|checkpoint| checkpoint.segments.split_last());
        let is_marked = |segment: &SegmentRecord| segment.base == base && segment.size == UNVERIFIED;
        base < self.log_end && sealed.is_some_and(|(_, sealed)| sealed.iter().any(is_marked))
    }

    /// True if the synced batches of a segment differ from those that the checkpoint describes, which can
    /// happen with a file from a backup.
    fn differs_from_checkpoint(&self, segment: &Segment) -> bool {
        let Some(checkpoint) = self.checkpoint else { return false };
        // Sizes are only comparable for a sealed segment whose batches were all synced.
        let differs = |(segment_index, end): (usize, Offset)| {
            let size = checkpoint.segments[segment_index].size;
            let is_final = segment_index + 1 < checkpoint.segments.len() && end <= checkpoint.recovery_point;
            is_final && size != UNVERIFIED && size != segment.size
        };
        segment.size > 0
            && segment.base < checkpoint.recovery_point
            && self.find_in_checkpoint(segment.base).is_none_or(differs)
    }

    /// Adds one segment with its valid batches.
    fn add_segment(
        &mut self,
        base: Offset,
        size: u64,
        next_base: Option<Offset>,
    ) -> Result<recovery::VerifiedSegment, StorageError> {
        let start = self.verification_start(base, size, next_base)?;
        let mut segment = Segment::new(base, self.creation_time(base));
        segment.size = start.position;
        segment.max_timestamp = start.max_timestamp;
        segment.first_timestamp = start.first_timestamp;
        self.log_end = self.log_end.max(start.next_offset).max(base);
        // The skipped batches were not read, so they may have come from producers with ids.
        if start.position > 0 {
            self.producer_scan.replay_end = self.log_end;
        }
        if let Some(mut index) = start.index {
            if start.position < size {
                self.scan_batches(&mut segment, &mut index, size, next_base)?;
                self.report.recovered = 1;
            }
            match next_base {
                Some(_) => *segment.handle.index.lock() = SealedIndex::Unstored(Arc::new(index)),
                None => self.index = index,
            }
        }
        self.mismatched_segment =
            self.mismatched_segment.or(self.differs_from_checkpoint(&segment).then_some(base));
        let empty = segment.size == 0;
        let torn = segment.size < size;
        self.segments.push(segment);
        let known_end = if torn { None } else { self.known_end(base, size) };
        Ok(recovery::VerifiedSegment { base, end: self.log_end.max(known_end.unwrap_or(base)), empty, torn })
    }

    /// Returns the offset at which the checkpoint expects the next file, provided that this file matches the
    /// checkpoint.
    fn known_end(&self, base: Offset, size: u64) -> Option<Offset> {
        let checkpoint = self.checkpoint?;
        let (segment_index, _) = self.find_in_checkpoint(base)?;
        let is_sealed = segment_index + 1 < checkpoint.segments.len();
        let recorded_size = checkpoint.segments[segment_index].size;
        (recorded_size == size || (is_sealed && recorded_size == UNVERIFIED))
            .then(|| checkpoint.first_required_offset(segment_index + 1))
    }

    /// Returns a segment's position in the checkpoint, and the greatest possible end offset of its batches.
    fn find_in_checkpoint(&self, base: Offset) -> Option<(usize, Offset)> {
        let checkpoint = self.checkpoint?;
        let segment_index = checkpoint.segments.binary_search_by_key(&base, |segment| segment.base).ok()?;
        // After a failed append, a new segment can begin beyond the log end.
        let next = checkpoint.segments.get(segment_index + 1).map_or(Offset::MAX, |next| next.base);
        Some((segment_index, next.min(checkpoint.log_end)))
    }

    /// Returns the position where the verification of a segment begins: its end if the checkpoint covers it
    /// and all its batches were synced, the last index entry up to the recovery point if only some were, and
    /// otherwise its beginning.
    fn verification_start(
        &mut self,
        base: Offset,
        size: u64,
        next_base: Option<Offset>,
    ) -> Result<VerificationStart, StorageError> {
        let whole_segment = VerificationStart {
            position: 0,
            next_offset: base,
            max_timestamp: NO_TIMESTAMP,
            first_timestamp: NO_TIMESTAMP,
            index: Some(Index::default()),
        };
        let Some(checkpoint) = self.checkpoint else { return Ok(whole_segment) };
        if !self.trusts_checkpoint {
            return Ok(whole_segment);
        }
        let Some((segment_index, end)) = self.find_in_checkpoint(base) else {
            self.trusts_checkpoint = false;
            // Usually the segment is newer than the checkpoint, which is no contradiction.
            self.stale |= base < checkpoint.log_end;
            return Ok(whole_segment);
        };
        let record = checkpoint.segments[segment_index];
        let active = segment_index + 1 == checkpoint.segments.len();
        if !active && record.size == UNVERIFIED && size > 0 {
            return Ok(whole_segment);
        }
        // Only the active segment may have grown since the checkpoint, and no segment may have shrunk.
        if size < record.size || (!active && size > record.size) {
            self.trusts_checkpoint = false;
            self.stale = true;
            return Ok(whole_segment);
        }
        let valid_to = checkpoint.recovery_point;
        let is_synced = end <= valid_to;
        let mut from = VerificationStart {
            position: record.size,
            next_offset: end,
            max_timestamp: record.max_timestamp,
            first_timestamp: record.first_timestamp,
            index: None,
        };
        // The segment stays sealed, so its index is only loaded when a read needs it.
        if is_synced && !active && next_base.is_some() {
            return Ok(from);
        }
        let Some(mut index) = self.stored_index(checkpoint, &record, active)? else {
            // The batches are intact, but the whole segment must be read again to rebuild the index.
            return Ok(whole_segment);
        };
        if is_synced {
            if active {
                let entries = index.len();
                let generation = index.generation();
                self.stored = Some(StoredIndexPrefix { base, entries, generation });
            }
            from.index = Some(index);
            return Ok(from);
        }
        self.trusts_checkpoint = false;
        // The recovery point lies in or before this segment, so verify from the last index entry up to it,
        // and all later files completely.
        let relative = index::relative(base, valid_to).unwrap_or(0);
        let Some(entry) = index.floor(relative) else { return Ok(whole_segment) };
        index.rewind(entry);
        from.position = entry.position.into();
        from.next_offset = base + i64::from(entry.relative);
        from.max_timestamp = entry.max_before;
        from.index = Some(index);
        Ok(from)
    }

    /// Reads a segment's index from the RocksDB store, which has one value for a sealed segment and several
    /// chunks for the active one. Returns `None` if it is missing or invalid.
    fn stored_index(
        &self,
        checkpoint: &Checkpoint,
        record: &SegmentRecord,
        active: bool,
    ) -> Result<Option<Index>, StorageError> {
        let store = &self.shared.store;
        if !active {
            let bytes = store.get(Family::Index, &names::sealed_key(self.partition, record.base))?;
            return Ok(bytes.and_then(|bytes| Index::from_bytes(&bytes)));
        }
        if record.size == 0 {
            return Ok(Some(Index::default()));
        }
        let mut chunks = Vec::new();
        let from = names::chunk_key(self.partition, record.base, 0);
        let to = names::chunk_key(self.partition, record.base, u32::MAX);
        store.scan(Family::Index, &from, &to, |_, chunk| {
            chunks.extend_from_slice(chunk);
            ControlFlow::Continue(())
        })?;
        let end = checkpoint.index_end;
        if end.position != record.size {
            return Ok(None);
        }
        Ok(Index::from_chunks(checkpoint.index_interval, end, checkpoint.index_entries, &chunks))
    }

    /// Verifies the batches from the segment's current size on, up to the end of the file or a torn write.
    fn scan_batches(
        &mut self,
        segment: &mut Segment,
        index: &mut Index,
        mut size: u64,
        next_base: Option<Offset>,
    ) -> Result<(), StorageError> {
        let verify_checksums = self.needs_checksum_verification(next_base);
        if verify_checksums {
            *segment.handle.recent.lock() =
                Some(RecentRanges::new(self.shared.clock.monotonic(), segment.size));
        }
        let path = self.path(segment.base);
        let file = fs::File::open(&path).map_err(StorageError::io(Operation::Open, &path))?;
        // After a failed sync, the page cache can hold bytes that never reached the disk, so it is dropped
        // before the verification. That is always done for the metadata log, because this log can be opened
        // after `LogDir::load` has cleared the flag for failed syncs, and its unverified part is small.
        let is_metadata = &*self.partition.topic == METADATA_TOPIC;
        if verify_checksums && (self.shared.sync_failure.is_cache_suspect() || is_metadata) {
            size = sync_failure::drop_cache(&file, &path)?.unwrap_or(size);
        }
        // One large read is faster than the kernel's growing read-ahead.
        ottla_os::prefetch(&file, segment.size, None);
        let mut window = std::mem::take(&mut self.window);
        let mut scanner = Scanner::new(
            &file,
            size,
            if verify_checksums { CHECKSUM_WINDOW } else { HEADER_WINDOW },
            &mut window,
        );
        let read_error = |e| StorageError::io(Operation::Read, &path)(e);
        // A header's offset is repaired from the end of the preceding batch, which is only reliable within a
        // segment, or if the segment begins exactly where the previous one ends. The metadata log is left to
        // Raft to repair.
        let may_repair_headers =
            verify_checksums && !is_metadata && (segment.size > 0 || segment.base == self.log_end);
        let torn = loop {
            let position = segment.size;
            let mut scanned = scanner.at(position).map_err(read_error)?;
            let mut is_intact = match scanned {
                ScanResult::Batch(header) => {
                    !verify_checksums || scanner.is_checksum_valid(position, &header).map_err(read_error)?
                }
                _ => false,
            };
            let preceding = self.preceding_batch();
            // Try to repair the header unless the batch is intact and continues the offsets and the epoch.
            if may_repair_headers
                && !(is_intact && preceding.is_continued_by(scanned))
                && let Some(header) =
                    header_repair::restore(&mut scanner, position, preceding).map_err(read_error)?
            {
                header_repair::write(&path, position, &header)?;
                scanned = ScanResult::Batch(header);
                is_intact = true;
            }
            let mut header = match scanned {
                ScanResult::Batch(header) => header,
                ScanResult::End => break None,
                ScanResult::Torn(what) => break Some(what),
                ScanResult::OldFormat => {
                    let what = "a message in a format older than 2: convert the topic with Kafka first";
                    return Err(StorageError::Segment { path, position, what });
                }
            };
            if header.base_offset < self.log_end {
                break Some("an offset is lower than the one before");
            }
            let is_corrupt = !is_intact;
            if is_corrupt {
                // A valid next batch indicates bit rot. Otherwise, and always in the metadata log, the batch
                // counts as a torn write and ends the valid data.
                let next = scanner.next_after_bit_rot(position, &header).map_err(read_error)?;
                let next = if is_metadata { None } else { next };
                let Some(next) = next else { break Some("a checksum is wrong") };
                // Keep the corrupt batch so that it can be repaired. Reads must verify it, and its timestamp
                // may be wrong.
                let end = position + header.size_in_bytes() as u64;
                *segment.handle.recent.lock() = Some(RecentRanges::new(self.shared.clock.monotonic(), end));
                let now = self.shared.clock.wall().0;
                header.max_timestamp = header.max_timestamp.min(now).max(next.max_timestamp);
                self.producer_scan.has_corruption = true;
            }
            if !segment.add_batch(index, &header, self.config.index_interval_bytes) {
                break Some("an offset is too high for the segment");
            }
            if verify_checksums {
                self.report.checked_bytes += header.size_in_bytes() as u64;
            }
            self.log_end = header.next_offset();
            if header.has_producer_id() || header.is_control() || is_corrupt {
                self.producer_scan.replay_end = self.log_end;
            }
            let epoch = header.partition_leader_epoch;
            let base = header.base_offset;
            self.epochs.assign(epoch, base);
            epochs::record_last_batch(&mut self.last_batch_of_epoch, epoch, base);
        };
        self.window = window;
        if let Some(what) = torn {
            tracing::warn!(path = %path.display(), position = segment.size, "the valid batches end at this position: {what}");
        }
        Ok(())
    }

    /// Returns the end of the verified batches, and the leader epoch there.
    fn preceding_batch(&self) -> PrecedingBatch {
        // Until a batch has been read, the epoch comes from the checkpoint, unless the files contradict it.
        let stored_epochs = if self.stale {
            &[][..]
        } else {
            self.checkpoint.map_or(&[][..], |stored_epochs| &stored_epochs.epochs)
        };
        let stored_epochs =
            || stored_epochs[..stored_epochs.partition_point(|(_, start)| *start <= self.log_end)].last();
        PrecedingBatch {
            end: self.log_end,
            epoch: self.epochs.entries().last().or_else(stored_epochs).map(|(epoch, _)| *epoch),
        }
    }

    /// True if the batches of a segment need a checksum verification.
    fn needs_checksum_verification(&self, next_base: Option<Offset>) -> bool {
        match self.shared.last_shutdown {
            LastShutdown::KafkaClean => false,
            LastShutdown::KafkaUncleanOrUnknown => {
                let synced =
                    self.shared.kafka_checkpoints.recovery_points.get(self.partition).copied().unwrap_or(0);
                next_base.is_none_or(|end| end > synced)
            }
            LastShutdown::Clean | LastShutdown::Unclean => true,
        }
    }

    /// Returns a segment's creation time from the checkpoint, or the current time if it is not listed there.
    fn creation_time(&self, base: Offset) -> i64 {
        let record = self
            .checkpoint
            .and_then(|checkpoint| checkpoint.segments.iter().find(|segment| segment.base == base));
        record.map_or_else(|| self.shared.clock.wall().0, |segment| segment.created)
    }

    fn path(&self, base: Offset) -> PathBuf {
        self.dir.join(names::segment(base))
    }

    /// Returns the rebuilt state. The caller still has to restore log start and epochs.
    pub(crate) fn into_state(self, listing: &Listing) -> LogState {
        let now = self.shared.clock.wall().0;
        let Some(first) = self.segments.first() else {
            // There is no file yet. The checkpoint may know the log start.
            let base = self.checkpoint.filter(|c| c.segments.len() == 1 && c.segments[0].size == 0);
            return LogState::empty(base.map_or(0, |c| c.log_end), now);
        };
        let mut state = LogState::empty(first.base, now);
        // If the last file is unchanged, use the checkpoint's log end, because after a truncation the log end
        // can be beyond the last batch.
        let is_unchanged = !self.stale && self.report.truncated_bytes == 0 && self.report.recovered == 0;
        let unchanged = self.checkpoint.filter(|c| {
            is_unchanged
                && c.segments.last().map(|segment| segment.base)
                    == listing.segments.last().map(|&(base, _)| base)
        });
        state.log_end = unchanged.map_or(self.log_end, |c| c.log_end.max(self.log_end));
        let synced = match self.checkpoint {
            Some(checkpoint) => checkpoint.recovery_point,
            // `recovery-point-offset-checkpoint` may describe an earlier log of that name, or truncated
            // batches.
            None if self.shared.last_shutdown.was_ottla() => 0,
            None => self.shared.kafka_checkpoints.recovery_points.get(self.partition).copied().unwrap_or(0),
        };
        state.recovery_point = synced.clamp(first.base.min(state.log_end), state.log_end);
        // Removed files can reappear after a power failure unless the directory is synced.
        state.dir_unsynced =
            state.recovery_point < state.log_end || self.report.truncated_bytes > 0 || self.stale;
        state.unsynced_bytes = self.report.checked_bytes;
        state.aborted_end = self.checkpoint.map_or(0, |known| known.aborted_end.min(state.recovery_point));
        state.segments = self.segments;
        state.index = self.index;
        state.stored_index = self.stored;
        state.epochs = self.epochs;
        state
    }
}
