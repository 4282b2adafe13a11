//! Finds records by timestamp, for ListOffsets.
//!
//! Looking inside a batch takes memory, which a search requests through a [`ReserveMemory`] callback. If that
//! refuses, the result is approximated from the batch header.

use ottla_records::{BatchHeader, ReserveMemory};
use ottla_types::Offset;

use crate::{
    error::StorageError,
    log::{
        reader::{LogReader, TimestampHit, view::SegmentView},
        state::NO_TIMESTAMP,
    },
    segment::scan::CHECKSUM_WINDOW,
};

impl LogReader {
    /// Returns the record with the lowest offset whose timestamp is at least `timestamp` (KIP-79). Ignores
    /// records before the log start. The search looks inside batches, also compressed ones. Returns `None` if
    /// there is no such record.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails or the search reaches a corrupt batch.
    pub fn find_by_timestamp(
        &self,
        timestamp: i64,
        reserve_memory: &mut ReserveMemory<'_>,
    ) -> Result<Option<TimestampHit>, StorageError> {
        self.retry_if_files_change(|| {
            let log_start = self.log_start();
            for view in self.views() {
                if view.max_timestamp >= timestamp
                    && view.end > log_start
                    && let Some(hit) = self.search_segment(&view, timestamp, log_start, reserve_memory)?
                {
                    return Ok(Some(hit));
                }
            }
            Ok(None)
        })
    }

    /// Returns the first record with the log's greatest timestamp (KIP-734), or `None` if no record has a
    /// timestamp. Ignores records before the log start.
    ///
    /// # Errors
    /// Same as [`LogReader::find_by_timestamp`].
    pub fn max_timestamp(
        &self,
        reserve_memory: &mut ReserveMemory<'_>,
    ) -> Result<Option<TimestampHit>, StorageError> {
        let max = self.views().iter().map(|view| view.max_timestamp).max().unwrap_or(NO_TIMESTAMP);
        let find = |max, reserve_memory: &mut ReserveMemory<'_>| {
            if max == NO_TIMESTAMP { Ok(None) } else { self.find_by_timestamp(max, reserve_memory) }
        };
        match find(max, reserve_memory)? {
            // The record with a segment's greatest timestamp may be below the log start.
            None if max != NO_TIMESTAMP => {
                find(self.retry_if_files_change(|| self.max_after_log_start(reserve_memory))?, reserve_memory)
            }
            hit => Ok(hit),
        }
    }

    /// Returns the greatest timestamp at or after the log start. Reads only the segment that contains the log
    /// start.
    fn max_after_log_start(&self, reserve_memory: &mut ReserveMemory<'_>) -> Result<i64, StorageError> {
        let log_start = self.log_start();
        let mut max = NO_TIMESTAMP;
        for view in self.views().iter().rev().filter(|view| view.end > log_start) {
            if view.handle.base >= log_start {
                max = max.max(view.max_timestamp);
            } else if view.max_timestamp > max {
                max = max.max(self.max_timestamp_in_segment(view, log_start, reserve_memory)?);
            }
        }
        Ok(max)
    }

    /// Returns the greatest timestamp of a segment at or after the log start.
    fn max_timestamp_in_segment(
        &self,
        view: &SegmentView,
        log_start: Offset,
        reserve_memory: &mut ReserveMemory<'_>,
    ) -> Result<i64, StorageError> {
        let start = self.indexed_batch_for(view, log_start)?.map_or(0, |(position, _)| position);
        let mut max = NO_TIMESTAMP;
        self.walk(view, (start, log_start), |scanner, at, header| {
            if header.next_offset() <= log_start {
                return Ok(None);
            }
            // The header's timestamp is exact for a batch that has records and lies entirely after the log
            // start. It also serves as an approximation if there is no memory to read the batch.
            if (header.base_offset >= log_start && header.records_count > 0)
                || !may_read(&header, reserve_memory)
            {
                max = max.max(header.max_timestamp);
            } else {
                let batch = self.batch(scanner, view, at, header)?;
                max = max.max(
                    batch
                        .max_timestamp_from(log_start, reserve_memory)
                        .map_err(|_| self.bad_record(view, at))?,
                );
            }
            // `None` continues the walk.
            Ok(None::<()>)
        })?;
        Ok(max)
    }

    fn bad_record(&self, view: &SegmentView, position: u64) -> StorageError {
        let what = "a record cannot be parsed: check the disk for errors";
        StorageError::Segment { path: self.segment_path(view.handle.base), position, what }
    }

    /// Repeats a search through files if the log was truncated meanwhile.
    pub(crate) fn retry_if_files_change<R>(
        &self,
        mut walk: impl FnMut() -> Result<R, StorageError>,
    ) -> Result<R, StorageError> {
        loop {
            let generation = self.state.read().file_generation;
            let result = walk();
            if self.state.read().file_generation == generation {
                return result;
            }
        }
    }

    /// Returns a segment's first record from `log_start` on whose timestamp is at least `timestamp`.
    fn search_segment(
        &self,
        view: &SegmentView,
        timestamp: i64,
        log_start: Offset,
        reserve_memory: &mut ReserveMemory<'_>,
    ) -> Result<Option<TimestampHit>, StorageError> {
        let entry = self.with_index(view, |index| index.before_time(timestamp))?;
        let start = entry.map_or(0, |entry| u64::from(entry.position));
        self.walk(view, (start, log_start), |scanner, at, header| {
            if header.max_timestamp < timestamp || header.next_offset() <= log_start {
                return Ok(None);
            }
            let found = if may_read(&header, reserve_memory) {
                let batch = self.batch(scanner, view, at, header)?;
                batch.first_at(timestamp, log_start, reserve_memory).map_err(|_| self.bad_record(view, at))?
            } else {
                Some(header.approximate_first_at(log_start))
            };
            let leader_epoch = header.partition_leader_epoch;
            Ok(found.map(|(offset, timestamp)| TimestampHit { offset, timestamp, leader_epoch }))
        })
    }
}

/// True if a search may load this batch into memory. A large batch needs permission from `reserve_memory`,
/// while a small one takes no more memory than its verification did.
fn may_read(header: &BatchHeader, reserve_memory: &mut ReserveMemory<'_>) -> bool {
    header.size_in_bytes() <= CHECKSUM_WINDOW || reserve_memory(header.size_in_bytes())
}
