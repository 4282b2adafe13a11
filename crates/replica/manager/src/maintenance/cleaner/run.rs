//! Compacts one log, after a cleaner thread has chosen it.
//!
//! The log's *dirty range* consists of the offsets that no earlier cleaning has covered. As in Kafka,
//! [`CleanerRun::clean`] makes two passes over the *sealed* segments, those that no longer receive appends:
//!
//! 1. It builds a map from each key to its latest offset in the dirty range, or in as much of it as fits into
//!    the map.
//! 2. It copies the records to keep, and replaces each group of adjacent segments by one new segment.
//!
//! The rules about what to keep are in `Cleaning`, and this module does the I/O. The partition stays in
//! service meanwhile, so retention or a truncation may remove the segments that are being read. The cleaning
//! then skips them or stops, without an error. A segment whose copy does not fit on the disk is skipped, and
//! the range stays dirty. Between reads and writes, the run pauses for the cleaner's rate limit and for
//! client traffic.

use std::{
    cell::Cell, hash::RandomState, io, ops::ControlFlow, slice, sync::atomic::Ordering, time::Duration,
};

use ottla_metrics::Gauge;
use ottla_records::{BatchError, BatchHeader, DEFAULT_RECORD_LIMIT, record_limit, write_empty};
use ottla_service::Alarm;
use ottla_storage::{BatchChunk, IoThrottle, SealedSegment, SegmentRewrite, StorageError, Transfer};
use ottla_storage_core::compaction::{
    BatchOutcome, Cleaning, CleaningParams, DirtyRange, OffsetMap, SegmentSummary, groups,
};
use ottla_types::Offset;

use super::{LogToClean, is_full, throttle::CleanerThrottle};
use crate::{Replica, producer_state, registry::ReplicaRegistry};

/// Minimum number of bytes that are read at a time. Smaller reads cost three times as much CPU time.
const MIN_STEP: usize = 512 << 10;

/// The first passes of all threads may fill the page cache with the memory budget divided by this number.
const CACHED_DIVISOR: usize = 8;

/// Longest pause for `log.cleaner.io.max.bytes.per.second`. Longer waits consist of several pauses, so that a
/// new rate takes effect soon.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Reason why a cleaning ends early.
pub(super) enum AbortReason {
    /// The broker is shutting down, or the log is moving to another directory, or it was truncated or
    /// removed.
    Stopped,
    Failed(StorageError),
}

impl From<StorageError> for AbortReason {
    fn from(error: StorageError) -> Self {
        Self::Failed(error)
    }
}

impl AbortReason {
    /// Turns an error into `Stopped` if some of `segments` are no longer part of the log. Retention,
    /// truncation and topic deletion may remove files while a cleaning reads them, which is not a failure.
    fn unless_outdated(self, segments: &[SealedSegment]) -> Self {
        if SealedSegment::are_outdated(segments) { Self::Stopped } else { self }
    }
}

/// One cleaning of one log, with the state that it shares with the other threads.
pub(super) struct CleanerRun<'a> {
    pub(super) replica: &'a Replica,
    pub(super) log: &'a LogToClean,
    pub(super) registry: &'a ReplicaRegistry,
    pub(super) throttle: &'a CleanerThrottle,
    pub(super) alarm: &'a Alarm,
    /// Monotonic time until which the cleaning yields to client traffic.
    pub(super) yields_until: Duration,
    /// Times the current read or write, including the processing of its records.
    pub(super) transfer: Cell<Option<Transfer<'a>>>,
    /// The error of the last segment that was skipped, because its copy did not fit on the disk.
    pub(super) skipped: Cell<Option<StorageError>>,
    /// Total size in bytes of the offset maps of all threads.
    pub(super) total_map_bytes: &'a Gauge,
    /// This cleaning's share of `total_map_bytes`.
    pub(super) map_bytes: Cell<i64>,
}

impl CleanerRun<'_> {
    /// Cleans the log. Returns the size of the cleaned segments, divided by their earlier size.
    pub(super) fn clean(&self) -> Result<f64, AbortReason> {
        let cleaned = self.try_clean();
        self.count_map(0);
        cleaned
    }

    fn try_clean(&self) -> Result<f64, AbortReason> {
        let LogToClean { location, segments, dirty_range: DirtyRange { first_dirty, end, .. }, .. } =
            self.log;
        // A cleaning deletes records that newer ones supersede, so the newer ones must be durable first. The
        // same holds for the markers of their transactions, which can be anywhere after `end`.
        location.reader.sync_up_to(location.reader.log_end())?;
        let mut buffer = Vec::new();
        let mut cleaning = Cleaning::new(self.new_map(), *first_dirty, self.cleaning_params()?);
        if !self.may_remove_tombstones() {
            cleaning.keep_deletions();
        }
        self.build_offset_map(segments, &mut cleaning, &mut buffer)?;
        let to = cleaning.end();
        let inputs: Vec<SegmentSummary> = segments.iter().map(summary_of).collect();
        let settings = self.replica.settings.load_full();
        let mut before = 0;
        let mut after = 0;
        for group in groups(&inputs, to, *end, settings.segment_bytes.into()) {
            before += inputs[group.clone()].iter().map(|segment| segment.size).sum::<u64>();
            let interval = settings.index_interval_bytes;
            after += self.rewrite_remaining(&segments[group], &mut cleaning, &mut buffer, interval)?;
        }
        if let Some(error) = self.skipped.take() {
            // Records in the skipped segments may be superseded by records in the dirty range, so that range
            // must stay dirty.
            return Err(error.into());
        }
        if let Some(first) = segments.first() {
            first.set_cleaned_to(to);
        }
        let stats = cleaning.stats();
        tracing::info!(
            partition = %self.replica.name, from = first_dirty, to, keys = cleaning.keys(),
            bytes_before = before, bytes_after = after,
            records_before = stats.records_read, records_after = stats.records_kept,
            "compacted a log"
        );
        if stats.records_without_key > 0 {
            tracing::warn!(
                partition = %self.replica.name, records = stats.records_without_key,
                "compaction removed records without a key, written before cleanup.policy was compact"
            );
        }
        Ok(after as f64 / before.max(1) as f64)
    }

    /// Updates this cleaning's share of the gauge `total_map_bytes` to `bytes`.
    fn count_map(&self, bytes: usize) {
        let bytes = bytes as i64;
        self.total_map_bytes.add(bytes - self.map_bytes.replace(bytes));
    }

    /// Creates an offset map with this thread's share of `log.cleaner.dedupe.buffer.size`.
    fn new_map(&self) -> OffsetMap {
        let DirtyRange { first_dirty, end, .. } = self.log.dirty_range;
        let config = self.registry.config();
        let bytes = config.cleaner.dedupe_buffer_size / i64::from(config.cleaner.threads.max(1));
        let bytes = usize::try_from(bytes).unwrap_or(0);
        let records = (end - first_dirty).unsigned_abs();
        OffsetMap::new(RandomState::new(), first_dirty, records, bytes, config.cleaner.io_buffer_load_factor)
    }

    /// Returns how many bytes the first pass may add to the page cache. If it reads more, it adds none.
    fn max_cached_bytes(&self) -> u64 {
        let config = self.registry.config();
        let threads = u64::from(config.cleaner.threads.max(1).unsigned_abs());
        (config.memory.total.bytes / CACHED_DIVISOR) as u64 / threads
    }

    fn may_remove_tombstones(&self) -> bool {
        let image = self.registry.image();
        let id = self.replica.id();
        let partition = image.partition_by_id(id.topic, id.partition);
        partition.is_some_and(|it| it.may_remove_tombstones()) && !self.replica.has_tombstone_guard()
    }

    fn cleaning_params(&self) -> Result<CleaningParams, AbortReason> {
        let aborted = self.replica.aborted(0..self.log.dirty_range.end).ok_or(AbortReason::Stopped)?;
        let now = self.registry.clock.earliest();
        // `now` is a lower bound for the time, which is behind the wall clock while that clock is uncertain,
        // so that nothing expires early. A new delete horizon is stored as a timestamp, so it must count from
        // the wall clock instead.
        let lag_ms = self.registry.clock.wall().since(now).max(0);
        let delete_retention_ms = self.replica.settings.load().delete_retention_ms.saturating_add(lag_ms);
        Ok(self.replica.with(|state| {
            let producers = state.partition.producers();
            CleaningParams {
                now,
                delete_retention_ms,
                high_watermark: state.partition.high_watermark(),
                last_records: producers.last_records(),
                aborted,
                // This limit must never be raised. A batch above it is not read, and its keys are never
                // indexed again, so a later cleaning that could read it would remove its tombstones but keep
                // the older values.
                record_limit: DEFAULT_RECORD_LIMIT,
                memory_limit: record_limit(),
            }
        }))
    }

    /// Returns the error for the batch at byte `at`, whose records cannot be read.
    fn unreadable_batch_error(&self, chunk: BatchChunk<'_>, at: usize, error: &BatchError) -> StorageError {
        let BatchError::TooLarge { limit } = error else { return chunk.corruption_at(at) };
        let cause = format!(
            "a record decompresses to more than {limit} bytes. Give the node more memory (ottla.memory.bytes)"
        );
        let source = io::Error::new(io::ErrorKind::OutOfMemory, cause);
        StorageError::Io { op: "compact".into(), path: self.replica.name.to_string().into(), source }
    }

    /// First pass: records the last offset of each key in the dirty segments.
    fn build_offset_map(
        &self,
        segments: &[SealedSegment],
        cleaning: &mut Cleaning,
        buffer: &mut Vec<u8>,
    ) -> Result<(), AbortReason> {
        let dirty = segments.iter().filter(|segment| segment.end() > self.log.dirty_range.first_dirty);
        // Cached pages save the second pass its reads, and are freed when it deletes the old segments.
        let keeps_pages = dirty.clone().map(SealedSegment::size).sum::<u64>() <= self.max_cached_bytes();
        for segment in dirty {
            let read = segment.with_caching(keeps_pages).read(self, buffer, |chunk| {
                for (at, header, payload) in chunk.batches() {
                    let has_room = cleaning
                        .index(&header, payload)
                        .map_err(|error| self.unreadable_batch_error(chunk, at, &error))?;
                    self.count_map(cleaning.map_bytes());
                    if !has_room {
                        return Ok(ControlFlow::Break(()));
                    }
                }
                Ok(ControlFlow::Continue(()))
            });
            match read {
                Ok(true) => {}
                // The map is full, so the rest of the dirty range is left to a later cleaning.
                Ok(false) => break,
                // Retention has also deleted all older records, which this segment's keys could have
                // superseded.
                Err(_) if segment.is_deleted() => {}
                Err(reason) => return Err(reason.unless_outdated(slice::from_ref(segment))),
            }
            cleaning.cover(segment.end());
        }
        Ok(())
    }

    /// Second pass: rewrites those segments of a group that retention has not deleted, and restarts the group
    /// if retention deletes more of them in the meantime. Returns the new size in bytes.
    fn rewrite_remaining(
        &self,
        mut group: &[SealedSegment],
        cleaning: &mut Cleaning,
        buffer: &mut Vec<u8>,
        index_interval: u32,
    ) -> Result<u64, AbortReason> {
        loop {
            group = &group[group.partition_point(SealedSegment::is_deleted)..];
            let Some(first) = group.first() else { return Ok(0) };
            match self.rewrite_group(group, cleaning, buffer, index_interval) {
                Err(AbortReason::Stopped) if first.is_deleted() => cleaning.rewind(),
                done => return done,
            }
        }
    }

    /// Replaces the group by one new segment. If the disk has too little free space for a copy of the group,
    /// rewrites its segments one by one instead. Returns the new size in bytes.
    fn rewrite_group(
        &self,
        group: &[SealedSegment],
        cleaning: &mut Cleaning,
        buffer: &mut Vec<u8>,
        index_interval: u32,
    ) -> Result<u64, AbortReason> {
        let rewritten = match SegmentRewrite::begin(group, index_interval) {
            Err(error) if error.is_disk_full() && group.len() > 1 => {
                let mut rewrite_alone =
                    |segment| self.rewrite_group(segment, cleaning, buffer, index_interval);
                // Replacing the first segment makes the group as a whole outdated, so each call classifies
                // its errors by its own segment.
                return group.chunks(1).map(&mut rewrite_alone).sum();
            }
            Ok(new_segment) => self.rewrite(new_segment, group, cleaning, buffer),
            Err(error) => Err(error.into()),
        };
        match rewritten.map_err(|reason| reason.unless_outdated(group)) {
            Err(AbortReason::Failed(error)) if is_full(&error) => {
                // Continue, because later segments may shrink enough to make room for this one. Their
                // tombstones and markers must now stay, because the skipped segment may still have the
                // records that they refer to.
                cleaning.keep_deletions();
                self.skipped.set(Some(error));
                Ok(group.iter().map(SealedSegment::size).sum())
            }
            rewritten => rewritten,
        }
    }

    /// Copies the retained records of the group to the new segment, which then replaces the group. Returns
    /// the new size in bytes.
    fn rewrite(
        &self,
        mut new_segment: SegmentRewrite,
        group: &[SealedSegment],
        cleaning: &mut Cleaning,
        buffer: &mut Vec<u8>,
    ) -> Result<u64, AbortReason> {
        let last = self.copy(group, &mut new_segment, cleaning, buffer)?;
        // The new segment must extend into the last old segment (`must_reach`), because startup after a crash
        // would otherwise keep that one in addition. If the retained records end earlier, an empty batch
        // extends the new segment.
        let is_short = new_segment.must_reach().is_some_and(|reach| new_segment.next_offset() <= reach);
        if let Some(last) = last
            && is_short
        {
            new_segment.add(self, |out| Ok(Some(write_empty(&last, out))))?;
        }
        let size = new_segment.size();
        self.forget_aborted(cleaning.take_aborted_without_batches())?;
        if new_segment.replace(self)? { Ok(size) } else { Err(AbortReason::Stopped) }
    }

    /// Copies the retained records. Returns the last batch header of the old segments.
    fn copy(
        &self,
        group: &[SealedSegment],
        new_segment: &mut SegmentRewrite,
        cleaning: &mut Cleaning,
        buffer: &mut Vec<u8>,
    ) -> Result<Option<BatchHeader>, AbortReason> {
        let mut last = None;
        for segment in group {
            segment.read(self, buffer, |chunk| {
                last = self.copy_chunk(chunk, cleaning, new_segment)?.or(last);
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(last)
    }

    /// Writes the retained batches. Returns the last batch header of the piece.
    fn copy_chunk(
        &self,
        chunk: BatchChunk<'_>,
        cleaning: &mut Cleaning,
        new_segment: &mut SegmentRewrite,
    ) -> Result<Option<BatchHeader>, AbortReason> {
        let mut last = None;
        for (at, header, payload) in chunk.batches() {
            last = Some(header);
            new_segment.add(self, |out| {
                match cleaning
                    .clean(&header, payload, out)
                    .map_err(|error| self.unreadable_batch_error(chunk, at, &error))?
                {
                    BatchOutcome::Unchanged => {
                        out.extend_from_slice(&chunk.bytes[at..at + header.size_in_bytes()]);
                        Ok(Some(header))
                    }
                    BatchOutcome::Rewritten(header) => Ok(Some(header)),
                    BatchOutcome::Removed => Ok(None),
                }
            })?;
        }
        Ok(last)
    }

    /// Removes the aborted transactions whose batches are all gone, also from the producer snapshots.
    ///
    /// Fetch responses list aborted transactions, and consumers skip the producer's batches until they see
    /// the abort marker. A later cleaning removes that marker, so consumers would skip committed records if
    /// the transaction were still listed.
    fn forget_aborted(&self, mut first_offsets: Vec<Offset>) -> Result<(), StorageError> {
        if first_offsets.is_empty() {
            return Ok(());
        }
        first_offsets.sort_unstable();
        self.replica.with(|state| {
            let Some(log) = &mut state.log else { return Ok(()) };
            log.forget_aborted(&first_offsets)?;
            if let Some(producers) = state.partition.producers_mut() {
                producers.forget_aborted(&first_offsets);
            }
            log.reset_producer_snapshot(producer_state::snapshot_of(&state.partition));
            Ok(())
        })
    }

    /// True if the cleaning is throttled in favor of client traffic.
    fn yields(&self) -> bool {
        self.registry.clock.monotonic() < self.yields_until
    }

    /// False if the cleaning must abort, because the broker is shutting down, the log was removed, or a move
    /// to another log directory is waiting.
    fn should_continue(&self) -> bool {
        !self.alarm.is_stopped()
            && !self.log.location.reader.is_removed()
            && !self.log.abort.load(Ordering::Relaxed)
    }
}

impl IoThrottle for CleanerRun<'_> {
    type Error = AbortReason;

    fn next_bytes(&self) -> usize {
        if let Some(bytes) = self.log.location.dir.storage.background().step_bytes()
            && self.yields()
        {
            return bytes;
        }
        let config = self.registry.config();
        let bytes = config.cleaner.io_buffer_size / config.cleaner.threads.max(1);
        usize::try_from(bytes).unwrap_or(0).max(MIN_STEP)
    }

    /// Pauses if the cleaner's I/O exceeds `log.cleaner.io.max.bytes.per.second`, or if it has delayed client
    /// traffic.
    fn on_transferred(&self, bytes: usize) -> Result<(), AbortReason> {
        // The watchdog must notice a hang, even if no client uses this disk.
        self.log.location.dir.activity.mark_in_use();
        let rate = || self.registry.config().cleaner.io_max_bytes_per_second;
        let initial_rate = rate();
        let now = self.registry.clock.monotonic();
        let background = self.log.location.dir.storage.background();
        let pause = match self.transfer.take().map(Transfer::end) {
            Some(busy) if self.yields() => background.pause_after(busy),
            _ => Duration::ZERO,
        };
        let mut wait = self.throttle.wait_after(bytes, initial_rate, now).max(pause);
        // End the wait early if the rate is changed or the cleaning must abort.
        while !wait.is_zero() && rate() == initial_rate && self.should_continue() {
            let pause = wait.min(MAX_PAUSE);
            self.alarm.pause(pause);
            wait -= pause;
        }
        self.transfer.set(Some(background.begin()));
        if self.should_continue() { Ok(()) } else { Err(AbortReason::Stopped) }
    }
}

fn summary_of(segment: &SealedSegment) -> SegmentSummary {
    SegmentSummary {
        base: segment.base_offset(),
        size: segment.size(),
        first_timestamp: -1,
        max_timestamp: -1,
    }
}
