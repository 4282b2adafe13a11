//! Future logs (KIP-113). While a replica moves to another log directory, its log is copied to a future log
//! there, which replaces the original once it has caught up.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};

use ottla_records::StampedBatch;
use ottla_replica_core::{Partition, hosting::first_difference};
use ottla_storage::{Log, LogReader, ReadError, StorageError};
use ottla_types::Offset;
use parking_lot::Mutex;

use super::Dir;
use crate::producer_state::{self, ABORTED_STEP};

/// Maximum number of bytes to copy at a time. A truncation of the partition has to wait for the chunk that is
/// being copied.
pub(crate) const CHUNK: usize = 1 << 20;

/// Value of [`FutureLog::truncate_at`] if no truncation is pending.
const NO_TRUNCATION: Offset = Offset::MAX;

/// The copy of a log in the destination directory of a move.
pub(crate) struct FutureLog {
    pub(crate) dir: Arc<Dir>,
    pub(crate) reader: Arc<LogReader>,
    /// `None` once the copy has replaced the log, or the move was cancelled.
    log: Mutex<Option<Log>>,
    /// Offset to which the copy must still be truncated, because the first attempt failed.
    truncate_at: AtomicI64,
    /// True once the controller was asked to assign the replica to the new directory.
    pub(crate) assignment_requested: AtomicBool,
    /// True once the controller has assigned the replica to the new directory.
    pub(crate) assigned: AtomicBool,
}

/// A failed copy, classified by the side that failed: reading the original or writing the future log.
pub(crate) enum FutureLogError {
    Read(ReadError),
    Write(StorageError),
}

impl FutureLog {
    pub(crate) fn new(dir: Arc<Dir>, log: Log) -> Arc<Self> {
        Arc::new(Self {
            dir,
            reader: log.reader(),
            log: Mutex::new(Some(log)),
            truncate_at: AtomicI64::new(NO_TRUNCATION),
            assignment_requested: AtomicBool::new(false),
            assigned: AtomicBool::new(false),
        })
    }

    /// Copies the next batches of `source`, about `max_bytes`. Holds the copy's lock, but no lock of
    /// `source`.
    pub(crate) fn copy(&self, source: &Arc<LogReader>, max_bytes: usize) -> Result<usize, FutureLogError> {
        self.log.lock().as_mut().map_or(Ok(0), |log| {
            self.finish_truncation(log)?;
            copy(log, source, max_bytes)
        })
    }

    /// Truncates the copy to the log's new end. After a failure, the next [`copy`](Self::copy) truncates
    /// first.
    pub(crate) fn truncate_to(&self, end: Offset) {
        if let Some(log) = &mut *self.log.lock() {
            self.truncate_at.fetch_min(end, Ordering::AcqRel);
            if let Err(FutureLogError::Write(error)) = self.finish_truncation(log) {
                self.dir.fail(&error);
            }
        }
    }

    fn finish_truncation(&self, log: &mut Log) -> Result<(), FutureLogError> {
        let end = self.truncate_at.load(Ordering::Acquire);
        if end != NO_TRUNCATION {
            log.truncate_to(end).map_err(FutureLogError::Write)?;
            self.truncate_at.store(NO_TRUNCATION, Ordering::Release);
        }
        Ok(())
    }

    /// Takes ownership of the future log. Later calls to [`copy`](Self::copy) copy nothing.
    pub(crate) fn take(&self) -> Option<Log> {
        self.log.lock().take()
    }

    /// Completes the copy and swaps it in for the log `old`, which is in the directory `from`. Returns the
    /// new log and, if it could be renamed, the path of the old one. The caller holds the partition's lock,
    /// so `old` does not change.
    ///
    /// The old log is renamed first, and then the copy takes its name. Both renames are durable. After a
    /// crash between them, only the copy is left, and the broker uses it as the log at the next startup
    /// (KIP-858).
    ///
    /// Returns `None` if the swap must be retried, in which case `old` is unchanged.
    pub(crate) fn replace(
        &self,
        old: &Log,
        from: &Dir,
        partition: &Partition,
    ) -> Option<(Log, Option<PathBuf>)> {
        let mut slot = self.log.lock();
        let log = slot.as_mut()?;
        if let Err(error) = self.finish_truncation(log).and_then(|()| complete_copy(log, old, partition)) {
            match error {
                FutureLogError::Read(ReadError::StorageError(error)) => from.fail(&error),
                FutureLogError::Write(error) => self.dir.fail(&error),
                FutureLogError::Read(ReadError::OutOfRange { .. }) => {}
            }
            return None;
        }
        // The log start offset of the copy must be durable before the old log is removed.
        self.dir.ok_or_fail(self.dir.storage.sync_store())?;
        // If the old directory fails now, the move can continue, because the copy is complete.
        let renamed_path = from.ok_or_fail(from.storage.rename_for_replacement(old));
        if renamed_path.is_none() && !from.is_offline() {
            // The disk is full, or file descriptors ran out. Promoting the copy anyway would leave two logs
            // for the partition at the next startup.
            return None;
        }
        // Give the copy the log's name. If that fails, give the name back to the old log.
        if self.dir.ok_or_fail(self.dir.storage.promote(log)).is_none() {
            if let Some(renamed_path) = &renamed_path {
                from.fail_on_error(from.storage.revert_replacement(old, renamed_path));
            }
            return None;
        }
        Some((slot.take()?, renamed_path))
    }
}

/// Appends about `max_bytes` of the next batches of `source` to the future log, and adopts the log start of
/// `source`. Returns the number of copied bytes.
fn copy(log: &mut Log, source: &Arc<LogReader>, max_bytes: usize) -> Result<usize, FutureLogError> {
    let start = source.log_start();
    let end = source.log_end();
    let from = log.log_end().max(start);
    let mut bytes = 0;
    let mut batches: Vec<StampedBatch> = Vec::new();
    if from < end {
        for batch in source.batches_from(from) {
            let batch = batch.map_err(FutureLogError::Read)?;
            bytes += batch.bytes.len();
            batches.push(batch.stamped());
            if bytes >= max_bytes {
                break;
            }
        }
    }
    // A batch may begin before the log start offset. In a compacted log, the first batch may also begin after
    // it.
    let first = batches.first().map_or(from, |batch| batch.header.base_offset.min(from));
    // The copy must restart at `first` if the next records were deleted before they were copied, or if this
    // is the first chunk and the log does not start at 0.
    let must_restart = log.log_end() < start || (log.log_start() == log.log_end() && log.log_end() != first);
    if must_restart {
        log.truncate_fully_and_start_at(first).map_err(FutureLogError::Write)?;
    }
    if !batches.is_empty() {
        log.append(&batches).map_err(FutureLogError::Write)?;
    }
    log.follow_start(source)
        .map_err(|error| FutureLogError::Read(error.into()))?
        .map_err(FutureLogError::Write)?;
    Ok(bytes)
}

/// Copies the remaining batches of `old`, along with its leader epochs, data loss flag, high watermark and
/// producer state.
fn complete_copy(log: &mut Log, old: &Log, partition: &Partition) -> Result<(), FutureLogError> {
    let source = old.reader();
    while log.log_end() < source.log_end() || log.log_start() < source.log_start() {
        let before = (log.log_end(), log.log_start());
        copy(log, &source, CHUNK)?;
        // Stop if the copy makes no progress. The check below then fails if records are missing.
        if before == (log.log_end(), log.log_start()) {
            break;
        }
    }
    let end = source.log_end();
    let log_end = log.log_end();
    if log_end != end {
        let error = ReadError::OutOfRange { offset: log_end, log_start: source.log_start(), log_end: end };
        return Err(FutureLogError::Read(error));
    }
    for (epoch, start) in old.epochs() {
        log.assign_epoch(epoch, start);
    }
    log.follow_start(&source)
        .map_err(|error| FutureLogError::Read(error.into()))?
        .map_err(FutureLogError::Write)?;
    log.set_loss(partition.loss()).map_err(FutureLogError::Write)?;
    let aborted = source.aborted(source.log_start()..Offset::MAX, source.aborted_end());
    for step in aborted.map_err(|error| FutureLogError::Read(error.into()))?.chunks(ABORTED_STEP) {
        log.store_aborted(step).map_err(FutureLogError::Write)?;
    }
    log.update_config(Arc::clone(old.config()));
    log.set_high_watermark(partition.high_watermark());
    log.set_producer_snapshot(end, producer_state::snapshot_of(partition));
    log.flush().map(drop).map_err(FutureLogError::Write)
}

/// Truncates a future log that was found at startup to the prefix that it shares with the original.
pub(crate) fn truncate_to_match(copy: &mut Log, log: &Log) -> Result<(), StorageError> {
    if log.reader().cleaned_to().is_some() {
        // The log may have been compacted while the directory of the copy was offline. The copy could then
        // bring back keys whose tombstones are gone.
        return copy.truncate_fully_and_start_at(log.log_start());
    }
    let end = copy.log_end().min(log.log_end());
    let difference = first_difference(&copy.epochs(), &log.epochs(), log.log_start());
    let end = difference.map_or(end, |at| at.min(end));
    if end < copy.log_end() { copy.truncate_to(end) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use bytes::Bytes;
    use ottla_records::{Batch, BatchBuilder};
    use ottla_storage::{DirOptions, LogDir, MetaProperties};
    use ottla_types::{SystemClock, TopicId, TopicPartition};
    use uuid::Uuid;

    use super::*;
    use crate::ReplicaOptions;

    fn dir(at: &Path) -> Arc<Dir> {
        let meta =
            MetaProperties { cluster_id: "test".into(), node_id: 1, directory_id: Some(Uuid::from_u128(9)) };
        meta.format(at).expect("formats");
        let dir = LogDir::open(at, DirOptions::default(), Arc::new(SystemClock::new())).expect("opens");
        Arc::new(
            Dir::open(0, dir, &ReplicaOptions::new(1), Arc::new(SystemClock::new()), &Arc::default())
                .expect("opens"),
        )
    }

    fn append(log: &mut Log, epoch: ottla_types::LeaderEpoch) {
        let mut builder = BatchBuilder::new(0);
        builder.append(1, None, Some(b"value"), &[]);
        let built: Bytes = builder.build();
        let batch = Batch::parse(&built, 0).expect("built").stamp(log.log_end(), epoch);
        log.append(&[batch]).expect("appended");
    }

    #[test]
    fn truncates_before_the_next_copy_when_truncation_failed() {
        let here = tempfile::tempdir().expect("a dir");
        let there = tempfile::tempdir().expect("a dir");
        let here = dir(here.path());
        let there = dir(there.path());
        let name = TopicPartition::new("t", 0);
        let mut log = here.storage.create_log(&name, TopicId::METADATA, Arc::default()).expect("created");
        let copy = there.storage.create_future(&name, TopicId::METADATA, Arc::default()).expect("created");
        let future = FutureLog::new(there, copy);
        (0..3).for_each(|_| append(&mut log, 0));
        let copied = |future: &FutureLog, log: &Log| future.copy(&log.reader(), CHUNK).is_ok();
        assert!(copied(&future, &log));
        assert_eq!(future.reader.log_end(), 3);
        // The log now has different records at the same offsets, and truncating the copy has failed.
        log.truncate_to(1).expect("truncated");
        (0..2).for_each(|_| append(&mut log, 1));
        future.truncate_at.fetch_min(1, Ordering::AcqRel);
        assert!(copied(&future, &log));
        assert_eq!(future.reader.epochs(), [(0, 0), (1, 1)]);
        assert_eq!((future.reader.log_end(), future.truncate_at.load(Ordering::Acquire)), (3, NO_TRUNCATION));
    }

    #[test]
    fn syncs_entire_copy_before_the_old_log_is_put_aside() {
        let places = [(); 2].map(|()| tempfile::tempdir().expect("a dir"));
        let [here, there] = places.each_ref().map(|location| dir(location.path()));
        let name = TopicPartition::new("t", 0);
        let mut log = here.storage.create_log(&name, TopicId::METADATA, Arc::default()).expect("created");
        let copy = there.storage.create_future(&name, TopicId::METADATA, Arc::default()).expect("created");
        (0..2).for_each(|_| append(&mut log, 0));
        log.advance_log_start(1, b"").expect("moved");
        // Promoting the copy early makes the last step a no-op, as if power had failed just before it.
        there.storage.promote(&copy).expect("renamed");
        let before = there.storage.store().syncs();
        let partition =
            Partition::new(1, Default::default(), (1, 2), 2, Default::default(), Default::default());
        let future = FutureLog::new(Arc::clone(&there), copy);
        assert!(future.replace(&log, &here, &partition).is_some());
        assert_eq!((future.reader.log_start(), future.reader.recovery_point()), (1, 2));
        assert!(there.storage.store().syncs() > before, "the log start is not synced");
    }
}
