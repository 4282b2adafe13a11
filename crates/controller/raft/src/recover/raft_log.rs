//! Compares raft's log with the Kafka-format files at startup, and restores the batches that they lack.

use ottla_types::Offset;

use super::scan::LogScan;
use crate::{
    MetadataLog, RaftError, SnapshotId,
    core::epoch_of,
    entry::{batch_of, changes_members, offset_count},
    store::{CompactionPoint, RaftStore},
};

/// Maximum size in bytes of the entries that are read at once.
const READ_BYTES: u64 = 1 << 20;

/// The place of each of raft's entries in the metadata log.
pub(super) struct RaftLogSummary<'a> {
    pub(super) store: &'a RaftStore,
    /// The start of the log, followed by the end of each entry, with the checksum of the entry's batch.
    ends: Vec<(CompactionPoint, Option<u32>)>,
    /// The number of `ends` before the first change of the members that raft has yet to apply. Replay cannot
    /// apply such a change, so it must stop there.
    replayable: usize,
}

impl<'a> RaftLogSummary<'a> {
    /// Reads all entries. Returns `None` if some are missing in between.
    pub(super) fn read(store: &'a RaftStore) -> Result<Option<Self>, RaftError> {
        let mut end = store.compaction_point();
        let mut ends = vec![(end, None)];
        let mut replayable = None;
        while end.index < store.last_entry_index() {
            let entries = store.read(end.index + 1, store.last_entry_index() + 1, READ_BYTES)?;
            if entries.is_empty() {
                return Ok(None);
            }
            for entry in entries {
                if entry.index != end.index + 1 {
                    return Ok(None);
                }
                if changes_members(&entry) && entry.index > store.conf_index() {
                    replayable.get_or_insert(ends.len());
                }
                let batch = batch_of(&entry)?;
                let offset = end.offset + batch.as_ref().map_or(0, offset_count);
                end = CompactionPoint { index: entry.index, term: entry.term, offset };
                ends.push((end, batch.map(|batch| batch.header.crc)));
            }
        }
        Ok(Some(Self { store, replayable: replayable.unwrap_or(ends.len()), ends }))
    }

    /// Returns the start of the log, followed by the end of each entry.
    pub(super) fn ends(&self) -> Vec<CompactionPoint> {
        self.ends.iter().map(|(end, _)| *end).collect()
    }

    /// True if replay may start from this snapshot. That is not the case if the node stopped while it
    /// installed a leader's snapshot, or if Kafka wrote the snapshot after other records.
    pub(super) fn continues(&self, id: SnapshotId) -> bool {
        let is_its_end =
            |(end, _): &(CompactionPoint, _)| end.offset == id.end_offset && epoch_of(end.term) == id.epoch;
        id.end_offset <= self.store.compaction_point().offset
            || self.ends[..self.replayable].iter().any(is_its_end)
    }

    /// False if the metadata log begins with a foreign snapshot, or ends after raft's log. Ottla writes every
    /// batch to raft's log first, so either Kafka wrote these records or raft's store has lost writes.
    pub(super) fn covers(&self, log: &dyn MetadataLog, snapshots: &[SnapshotId]) -> bool {
        if snapshots.iter().any(|id| id.end_offset <= log.start() && !self.continues(*id)) {
            return false;
        }
        let (last, _) = self.ends[self.ends.len() - 1];
        if log.end() <= last.offset {
            return true;
        }
        // A corrupt base offset also moves the end of the log, so count the records instead of trusting it.
        let mut end = log.start();
        let read = log.read(end, &mut |batch| {
            end += offset_count(&batch);
            Ok(())
        });
        read.is_ok() && end <= last.offset
    }

    /// Checks that raft's log has the scanned batches, as far as it reaches back.
    pub(super) fn compare(&self, scan: &LogScan) -> Result<(), RaftError> {
        // The log before the snapshot was not read, so there is nothing to compare with.
        let scanned = scan.headers.first().map_or(scan.end, |(base, _, _)| *base)..scan.end;
        for ((start, _), (end, crc)) in self.ends.iter().zip(&self.ends[1..]) {
            let Some(crc) = crc else { continue };
            let header = (start.offset, epoch_of(end.term), *crc);
            if scanned.contains(&start.offset) && scan.headers.binary_search(&header).is_err() {
                return Err(RaftError::Contradiction { offset: start.offset });
            }
        }
        match self.ends.iter().any(|(end, _)| end.offset == scan.end) {
            true => Ok(()),
            false => Err(RaftError::Contradiction { offset: scan.end }),
        }
    }

    /// Appends the batches that the metadata log has lost, and syncs it. The logs must have been compared.
    pub(super) fn append_missing(&self, log: &mut dyn MetadataLog) -> Result<(), RaftError> {
        while let Some((next, _)) = self.ends.iter().find(|(end, _)| end.offset > log.end()) {
            let mut offset = log.end();
            let mut batches = Vec::new();
            for entry in self.store.read(next.index, self.store.last_entry_index() + 1, READ_BYTES)? {
                let Some(batch) = batch_of(&entry)? else { continue };
                batches.push(batch.stamp(offset, epoch_of(entry.term)));
                offset += offset_count(&batch);
            }
            log.append(&batches)?;
        }
        log.sync()
    }

    /// Returns the last entry that is known to be committed and can be replayed. The stored commit index
    /// lags, so a snapshot that ends at `snapshot_end` or an applied change of the members may prove more. A
    /// single voter (`is_alone`) commits an entry by storing it.
    pub(super) fn last_committed(&self, snapshot_end: Offset, is_alone: bool) -> CompactionPoint {
        let commit = self.store.hard_state().commit.max(self.store.conf_index());
        let is_last = |end: &CompactionPoint| !is_alone && end.index >= commit && end.offset >= snapshot_end;
        let ends = &self.ends[..self.replayable];
        ends.iter().find(|(end, _)| is_last(end)).unwrap_or(&ends[ends.len() - 1]).0
    }
}
