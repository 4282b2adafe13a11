//! State of an open log in memory: its segments, offsets, leader epochs and producer snapshots.
//!
//! The log's *owner* is the code that holds the `Log` and writes to it, such as a replica. Readers share the
//! [`LogState`] under a lock. A periodic *checkpoint* saves the state in "the store", the log directory's
//! RocksDB database ([`crate::store`]), so that recovery only has to verify the batches after the recovery
//! point.
//!
//! The owner also tracks the idempotent and transactional producers, and hands the log snapshots of that
//! state, so that recovery only has to replay the batches after a snapshot. [`ProducerSnapshots`] keeps two
//! of them: the newest one, and an older one whose batches are all synced to disk, because a power failure
//! can lose batches that the newest one includes.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use bytes::Bytes;
use ottla_records::BatchHeader;
use ottla_storage_core::{EpochEnd, LeaderEpochs, journal::LogKey};
use ottla_types::Offset;

use crate::{
    cache::tail::TailBatch,
    segment::{
        file_cache::SegmentHandle,
        index::{self, Index},
    },
};

/// Stands for a missing timestamp, as in Kafka's format.
pub(crate) const NO_TIMESTAMP: i64 = -1;

/// One segment.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub(crate) base: Offset,
    /// Bytes of complete batches. The file may be longer while an append is under way.
    pub(crate) size: u64,
    /// Greatest timestamp; -1 if there is none.
    pub(crate) max_timestamp: i64,
    /// Greatest timestamp of the first batch; -1 if there is none. Kafka counts `segment.ms` from this time.
    pub(crate) first_timestamp: i64,
    /// Wall-clock time at which the segment began. `segment.ms` counts from this time if the first batch has
    /// no timestamp.
    pub(crate) created: i64,
    pub(crate) handle: Arc<SegmentHandle>,
}

impl Segment {
    pub(crate) fn new(base: Offset, created: i64) -> Self {
        Self {
            base,
            size: 0,
            max_timestamp: NO_TIMESTAMP,
            first_timestamp: NO_TIMESTAMP,
            created,
            handle: SegmentHandle::new(base),
        }
    }

    /// Adds a batch at the segment's end. Returns false if the segment cannot hold the batch's offset or
    /// position.
    pub(crate) fn add_batch(&mut self, index: &mut Index, header: &BatchHeader, interval: u32) -> bool {
        let Some(relative) = index::relative(self.base, header.base_offset) else { return false };
        let Ok(position) = u32::try_from(self.size) else { return false };
        index.add_batch(header, (relative, position), self.max_timestamp, interval);
        if self.size == 0 {
            self.first_timestamp = header.max_timestamp;
        }
        self.max_timestamp = self.max_timestamp.max(header.max_timestamp);
        self.size += header.size_in_bytes() as u64;
        true
    }
}

/// Snapshots of the producer states, which the log's owner provides.
///
/// An empty snapshot means that no batch before its offset came from a producer with an id.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProducerSnapshots {
    /// The newest snapshot.
    pub(crate) latest: Option<(Offset, Bytes)>,
    /// The newest snapshot whose batches are all synced. Recovery after a power failure uses this one.
    pub(crate) synced: Option<(Offset, Bytes)>,
    /// True if no batch of a producer with an id came after `latest`. That snapshot is then valid for the log
    /// end, too.
    pub(crate) covers_log_end: bool,
    /// Counts the calls of [`forget_older`](Self::forget_older), so that a sync that began before such a call
    /// does not bring a forgotten snapshot back.
    pub(crate) resets: u32,
    /// Counts changes of the snapshots. A checkpoint writes them only if this differs from `stored_version`.
    pub(crate) version: u32,
    /// The version in the store.
    pub(crate) stored_version: u32,
}

impl ProducerSnapshots {
    /// Returns the snapshots of an empty log.
    pub(crate) fn empty_at(offset: Offset) -> Self {
        Self {
            latest: Some((offset, Bytes::new())),
            synced: None,
            covers_log_end: true,
            resets: 0,
            version: 1,
            stored_version: 0,
        }
    }

    /// Returns the number of bytes that the next checkpoint has to write.
    pub(crate) fn unstored_bytes(&self) -> usize {
        if self.version == self.stored_version {
            return 0;
        }
        let changed = [&self.latest, &self.synced].into_iter();
        changed.flatten().map(|(_, bytes)| bytes.len()).sum()
    }

    /// Replaces the latest snapshot, and keeps the old one if its batches are synced.
    pub(crate) fn set(&mut self, offset: Offset, snapshot: Bytes, log_end: Offset, recovery_point: Offset) {
        if let Some(old) = self.latest.take()
            && old.0 <= recovery_point
        {
            self.synced = Some(old);
        }
        self.latest = Some((offset, snapshot));
        self.covers_log_end = offset == log_end;
        self.version = self.version.wrapping_add(1);
    }

    /// Forgets all snapshots before the latest one.
    pub(crate) fn forget_older(&mut self) {
        self.synced = None;
        self.resets = self.resets.wrapping_add(1);
    }

    /// Called after a sync with `before`, a copy of the snapshots from just before that sync. The batches of
    /// its latest snapshot are now on disk, so that snapshot becomes the synced one. Under load, the latest
    /// snapshot is always ahead of the recovery point when it is replaced, so [`set`](Self::set) alone would
    /// never keep one.
    pub(crate) fn keep_synced(&mut self, before: Self) {
        let offset = |slot: &Option<(Offset, Bytes)>| slot.as_ref().map(|(offset, _)| *offset);
        let is_replaced = offset(&before.latest) < offset(&self.latest);
        // Keep the synced snapshot only if it was not forgotten during the sync, is no longer the latest one,
        // and is newer than the current `synced`.
        if before.resets == self.resets && is_replaced && offset(&before.latest) > offset(&self.synced) {
            self.synced = before.latest;
            self.version = self.version.wrapping_add(1);
        }
    }

    /// Replaces snapshots that are older than the new log start with `producers`, which covers all batches
    /// before the log start. An older snapshot is useless, because the batches between it and the log start
    /// may be deleted.
    pub(crate) fn advance_start(&mut self, log_start: Offset, producers: Bytes) {
        for slot in [&mut self.latest, &mut self.synced] {
            if slot.as_ref().is_none_or(|(offset, _)| *offset < log_start) {
                *slot = Some((log_start, producers.clone()));
            }
        }
        self.version = self.version.wrapping_add(1);
    }

    /// Drops snapshots that cover batches at or after `end`. An empty snapshot is moved back to `end`
    /// instead, because it also holds for every earlier offset.
    pub(crate) fn truncate(&mut self, end: Offset) {
        let truncate = |slot: Option<(Offset, Bytes)>| match slot {
            Some((offset, bytes)) if offset <= end => Some((offset, bytes)),
            Some((_, bytes)) if bytes.is_empty() => Some((end, bytes)),
            _ => None,
        };
        let latest = truncate(self.latest.take());
        self.synced = truncate(self.synced.take());
        self.covers_log_end = self.covers_log_end && latest.is_some();
        self.latest = latest.or_else(|| self.synced.clone());
        self.version = self.version.wrapping_add(1);
    }
}

/// Part of the active segment's index that is already in the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredIndexPrefix {
    pub(crate) base: Offset,
    pub(crate) entries: usize,
    pub(crate) generation: u32,
}

/// The point in a segment up to which its bytes are synced or have been passed to the journal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JournalCursor {
    /// Base offset of the segment that was active at the last sync.
    pub(crate) segment: Offset,
    /// Position in that segment at which the next entry begins.
    pub(crate) position: u64,
    /// The key of the entries, once the log has joined the journal for this segment.
    pub(crate) key: Option<LogKey>,
    /// The journal has committed the records before this offset.
    pub(crate) durable_end: Offset,
}

/// State of one log. Readers see it under a lock; only the owner changes it.
#[derive(Debug)]
pub(crate) struct LogState {
    pub(crate) log_start: Offset,
    /// For a tiered log, the first offset in remote storage; `log_start` is the first one on the local disk.
    /// `epochs` also covers the records between the two.
    pub(crate) remote_start: Option<Offset>,
    /// True if startup has found that Kafka used the log last.
    pub(crate) is_from_kafka: bool,
    pub(crate) log_end: Offset,
    /// Segments in ascending order. There is always at least one, and the last one is active.
    pub(crate) segments: Vec<Segment>,
    /// Index of the active segment.
    pub(crate) index: Index,
    /// Cached batches at the end of the log, without gaps.
    pub(crate) tail: VecDeque<TailBatch>,
    pub(crate) epochs: LeaderEpochs,
    /// True if `leader-epoch-checkpoint` is out of date.
    pub(crate) epochs_changed: bool,
    /// All batches before this offset are synced.
    pub(crate) recovery_point: Offset,
    /// Approximate size of the batches after the recovery point.
    pub(crate) unsynced_bytes: u64,
    /// `None` until the first sync, and again after a truncation.
    pub(crate) journal: Option<JournalCursor>,
    /// True if new or removed directory entries may not be synced.
    pub(crate) dir_unsynced: bool,
    /// Counts removals and replacements of files. Readers that use files without the lock read again if the
    /// number has changed.
    pub(crate) file_generation: u32,
    /// Counts truncations at the end of the log. A compaction that began before such a truncation is
    /// discarded.
    pub(crate) end_truncations: u32,
    pub(crate) snapshots: ProducerSnapshots,
    /// `None` if the index chunks in the store cannot be reused.
    pub(crate) stored_index: Option<StoredIndexPrefix>,
    /// True after a failed write or sync. The log then accepts no more writes.
    pub(crate) write_failed: bool,
    /// Known corrupt ranges, ordered by segment and position. No range extends beyond the batches between two
    /// index entries.
    pub(crate) corruption: Vec<CorruptRange>,
    /// The store has the aborted transactions whose markers are before this offset.
    pub(crate) aborted_end: Offset,
    /// Set for a *closed* log: recovery found that synced records are missing from the files, and left them
    /// unchanged. This state is then only an empty placeholder, and is never checkpointed.
    pub(crate) closed: Option<Box<ClosedLogInfo>>,
}

/// Describes the files of a closed log, which recovery refused to open because they contradict their
/// checkpoint.
#[derive(Clone, Debug)]
pub(crate) struct ClosedLogInfo {
    /// The leader epoch of the last batch in the files, and the offset after that batch.
    pub(crate) end: EpochEnd,
    /// The size of all batches in the files, in bytes.
    pub(crate) size: u64,
    /// A description of the missing records.
    pub(crate) problem: String,
}

impl LogState {
    /// Returns the state of an empty log that begins at `offset`.
    pub(crate) fn empty(offset: Offset, created: i64) -> Self {
        Self {
            log_start: offset,
            remote_start: None,
            is_from_kafka: false,
            log_end: offset,
            segments: vec![Segment::new(offset, created)],
            index: Index::default(),
            tail: VecDeque::new(),
            epochs: LeaderEpochs::default(),
            epochs_changed: false,
            recovery_point: offset,
            unsynced_bytes: 0,
            journal: None,
            dir_unsynced: true,
            file_generation: 0,
            end_truncations: 0,
            snapshots: ProducerSnapshots::empty_at(offset),
            stored_index: None,
            write_failed: false,
            corruption: Vec::new(),
            aborted_end: 0,
            closed: None,
        }
    }

    pub(crate) fn active(&self) -> &Segment {
        self.segments.last().expect("a log has a segment")
    }

    /// Returns the position in `segments` of the segment whose range contains `offset`.
    pub(crate) fn segment_of(&self, offset: Offset) -> usize {
        self.segments.partition_point(|segment| segment.base <= offset).saturating_sub(1)
    }

    /// Returns the epoch of the last batch in the log's files, and the offset after it.
    pub(crate) fn end_of_files(&self) -> EpochEnd {
        let epoch = self.epochs.epoch_of(self.log_end - 1).unwrap_or(-1);
        self.closed.as_ref().map_or(EpochEnd { epoch, end_offset: self.log_end }, |closed| closed.end)
    }

    /// Records that a sync has covered the first `size` bytes of `segment`, and all earlier segments.
    pub(crate) fn advance_journal_cursor(&mut self, segment: Offset, size: u64) {
        match &mut self.journal {
            Some(cursor) if cursor.segment == segment => cursor.position = cursor.position.max(size),
            cursor => *cursor = Some(JournalCursor { segment, position: size, key: None, durable_end: 0 }),
        }
    }

    pub(crate) fn size(&self) -> u64 {
        self.segments.iter().map(|segment| segment.size).sum()
    }

    /// Adds a batch at the log end. Returns false if the active segment cannot hold it.
    pub(crate) fn add_batch(&mut self, header: &BatchHeader, interval: u32) -> bool {
        let active = self.segments.last_mut().expect("a log has a segment");
        if !active.add_batch(&mut self.index, header, interval) {
            return false;
        }
        self.log_end = header.next_offset();
        self.unsynced_bytes += header.size_in_bytes() as u64;
        if header.has_producer_id() {
            self.snapshots.covers_log_end = false;
        }
        self.epochs_changed |= self.epochs.assign(header.partition_leader_epoch, header.base_offset);
        true
    }
}

/// A range of corrupt or unreadable batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptRange {
    /// Base offset of the segment.
    pub segment: Offset,
    /// Positions in the segment file.
    pub bytes: Range<u64>,
    /// Offsets of the records.
    pub offsets: Range<Offset>,
}
