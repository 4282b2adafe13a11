//! Finds records by timestamp.

use ottla_records::Batch;
use ottla_types::Offset;

use crate::{
    fault::Fault,
    reader::{LogReader, TimestampHit},
    state::NONE,
    view::View,
};

impl LogReader {
    /// Returns the record with the lowest offset whose timestamp is at least `timestamp` (KIP-79). Ignores
    /// records before the log start. The search looks inside batches, also compressed ones. Returns `None` if
    /// there is no such record.
    ///
    /// # Errors
    /// [`Fault`] if the disk fails or a batch on the way is damaged.
    pub fn find_by_timestamp(&self, timestamp: i64) -> Result<Option<TimestampHit>, Fault> {
        self.retrying(|| {
            let log_start = self.log_start();
            for view in self.views() {
                if view.max_timestamp >= timestamp
                    && view.end > log_start
                    && let Some(hit) = self.search(&view, timestamp, log_start)?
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
    pub fn max_timestamp(&self) -> Result<Option<TimestampHit>, Fault> {
        let max = self.views().iter().map(|view| view.max_timestamp).max().unwrap_or(NONE);
        let find = |max| if max == NONE { Ok(None) } else { self.find_by_timestamp(max) };
        match find(max)? {
            // The record with a segment's greatest timestamp may be deleted.
            None if max != NONE => find(self.retrying(|| self.max_after_log_start())?),
            hit => Ok(hit),
        }
    }

    /// Returns the greatest timestamp at or after the log start. Reads only the segment that contains the log
    /// start.
    fn max_after_log_start(&self) -> Result<i64, Fault> {
        let log_start = self.log_start();
        let mut max = NONE;
        for view in self.views().iter().rev().filter(|view| view.end > log_start) {
            if view.handle.base >= log_start {
                max = max.max(view.max_timestamp);
            } else if view.max_timestamp > max {
                max = max.max(self.max_in(view, log_start)?);
            }
        }
        Ok(max)
    }

    /// Returns the greatest timestamp of a segment at or after the log start.
    fn max_in(&self, view: &View, log_start: Offset) -> Result<i64, Fault> {
        let start = self.start_for(view, log_start)?.map_or(0, |(position, _)| position);
        let mut max = NONE;
        self.walk(view, (start, log_start), |scanner, at, header| {
            if header.base_offset >= log_start && header.records_count > 0 {
                max = max.max(header.max_timestamp);
            } else if header.next_offset() > log_start {
                let batch = self.batch(scanner, view, at, header)?;
                max = max.max(max_from(&batch, log_start).map_err(|_| self.bad_record(view, at))?);
            }
            Ok(None::<()>)
        })?;
        Ok(max)
    }

    fn bad_record(&self, view: &View, position: u64) -> Fault {
        let what = "a record cannot be parsed: check the disk for errors";
        Fault::Segment { path: self.segment_path(view.handle.base), position, what }
    }

    /// Repeats a search through files if the log was truncated meanwhile.
    pub(crate) fn retrying<R>(&self, mut walk: impl FnMut() -> Result<R, Fault>) -> Result<R, Fault> {
        loop {
            let truncations = self.state.read().truncations;
            let result = walk();
            if self.state.read().truncations == truncations {
                return result;
            }
        }
    }

    fn search(&self, view: &View, timestamp: i64, log_start: Offset) -> Result<Option<TimestampHit>, Fault> {
        let entry = self.with_index(view, |index| index.before_time(timestamp))?;
        let start = entry.map_or(0, |entry| u64::from(entry.position));
        self.walk(view, (start, log_start), |scanner, at, header| {
            if header.max_timestamp < timestamp || header.next_offset() <= log_start {
                return Ok(None);
            }
            let batch = self.batch(scanner, view, at, header)?;
            first_at(&batch, timestamp, log_start).map_err(|_| self.bad_record(view, at))
        })
    }
}

/// Returns the first record of a batch with at least this timestamp, at or after the log start.
fn first_at(
    batch: &Batch,
    timestamp: i64,
    log_start: Offset,
) -> Result<Option<TimestampHit>, ottla_records::BatchError> {
    let entry = batch.first_at(timestamp, log_start)?;
    let leader_epoch = batch.header.partition_leader_epoch;
    Ok(entry.map(|entry| TimestampHit { offset: entry.offset, timestamp: entry.timestamp, leader_epoch }))
}

/// Returns the greatest timestamp of a batch at or after the log start.
fn max_from(batch: &Batch, log_start: Offset) -> Result<i64, ottla_records::BatchError> {
    let mut entries = batch.entries()?;
    let mut max = NONE;
    while let Some(entry) = entries.try_next()? {
        if entry.offset >= log_start {
            max = max.max(entry.timestamp);
        }
    }
    Ok(max)
}
