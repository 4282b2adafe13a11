//! Verifies the Kafka-format metadata log at startup, without applying its metadata.
//!
//! The scan stops at the first batch that is corrupt or missing. Recent batches have a second copy in raft's
//! own log, which is stored separately. If that log reaches back to the point where the scan stopped, the
//! metadata log is truncated there, and later gets the batches again. Otherwise the corruption is returned to
//! `recover`, which fails or lets the member fetch the state from the leader.

use ottla_records::Batch;
use ottla_types::{LeaderEpoch, Offset};

use super::snapshot::SnapshotSelection;
use crate::{Membership, MetadataLog, RaftError, disk::Files};

/// What the snapshot and the intact batches after it contain, whether they are committed or not.
pub(super) struct LogScan {
    /// Voters as of `end`.
    pub(super) quorum: Membership,
    /// Epoch of the last batch.
    pub(super) epoch: LeaderEpoch,
    /// Offset after the last batch.
    pub(super) end: Offset,
    /// Base offset, leader epoch and checksum of each batch, for the comparison with raft's log.
    pub(super) headers: Vec<(Offset, LeaderEpoch, u32)>,
}

impl LogScan {
    /// Starts with the chosen snapshot, or else with `quorum`.
    pub(super) fn begin(quorum: Membership, selection: &SnapshotSelection) -> Result<Self, RaftError> {
        let mut scan = Self { quorum, epoch: 0, end: selection.end(), headers: Vec::new() };
        if let Some((id, batches)) = &selection.intact {
            scan.epoch = id.epoch;
            batches.iter().try_for_each(|batch| scan.apply_voters(batch))?;
        }
        Ok(scan)
    }

    /// Reads the metadata log. `raft_start` is the first offset that raft's log can supply. If the metadata
    /// log is corrupt at or after that offset, it is truncated there.
    ///
    /// Returns any corruption that raft's log cannot repair, in which case the log is left unchanged.
    pub(super) fn read_log(
        &mut self,
        log: &mut dyn MetadataLog,
        files: &dyn Files,
        selection: &SnapshotSelection,
        raft_start: Option<Offset>,
    ) -> Result<Option<RaftError>, RaftError> {
        if self.supersedes(log) {
            // The node may have stopped after it installed a leader's snapshot, but before it reset the log
            // to the snapshot's end. Complete that step now, as Kafka does.
            log.reset(self.end)?;
        }
        let corruption = if log.start() > self.end {
            Some(RaftError::Gap { from: self.end, to: log.start() })
        } else {
            match log.read(self.end, &mut |batch| self.add(&batch)) {
                Ok(()) if self.end == log.end() => None,
                Ok(()) => Some(RaftError::Corrupt { offset: self.end, why: "the batch is missing".into() }),
                Err(error @ RaftError::Corrupt { .. }) => Some(error),
                Err(error) => return Err(error),
            }
        };
        // Raft's log cannot supply the records from `self.end` on, so return the most specific error, if
        // there is one.
        if raft_start.is_none_or(|start| start > self.end) {
            let gap = raft_start.map(|to| RaftError::Gap { from: self.end, to });
            return Ok(selection.corruption_after(self.end, files).or(corruption).or(gap));
        }
        if corruption.is_some() {
            tracing::warn!(
                "The metadata log is corrupt at offset {}; repairing it from raft's log",
                self.end
            );
            self.truncate_log(log)?;
        }
        Ok(None)
    }

    /// True if the snapshot is later than the whole log, by offset or by epoch. The scan must not have begun.
    fn supersedes(&self, log: &dyn MetadataLog) -> bool {
        // No checksum covers an epoch, so the batch at the snapshot's end must confirm the last one. If
        // either is unreadable, the scan deals with it.
        let is_older = |end: Offset| matches!(log.epoch_at(end - 1), Ok(Some(epoch)) if epoch < self.epoch);
        log.end() < self.end || (log.start() < self.end && is_older(self.end) && is_older(log.end()))
    }

    /// Truncates the log to its intact batches.
    pub(super) fn truncate_log(&self, log: &mut dyn MetadataLog) -> Result<(), RaftError> {
        match log.start() > self.end {
            true => log.reset(self.end),
            false if log.end() > self.end => log.truncate(self.end),
            false => Ok(()),
        }
    }

    /// Checks that a batch is intact and continues the log, and records it.
    fn add(&mut self, batch: &Batch) -> Result<(), RaftError> {
        let header = &batch.header;
        let corrupt = |why| RaftError::Corrupt { offset: self.end, why };
        batch.verify_crc().map_err(|error| corrupt(error.to_string()))?;
        let base = header.base_offset;
        if self.headers.is_empty() && base < self.end && self.end < header.next_offset() {
            // This must not count as corruption, because truncating the log could lose committed records.
            return Err(RaftError::SnapshotWithinBatch { offset: self.end });
        }
        // The checksum does not cover offsets, so they are checked here.
        if base != self.end || header.next_offset() <= self.end {
            return Err(corrupt(format!("the batch there has offset {base}")));
        }
        self.end = header.next_offset();
        self.epoch = header.partition_leader_epoch;
        self.headers.push((base, self.epoch, header.crc));
        self.apply_voters(batch)
    }

    fn apply_voters(&mut self, batch: &Batch) -> Result<(), RaftError> {
        let offset = batch.header.base_offset;
        self.quorum.apply_batch(batch).map_err(|why| RaftError::InvalidRecords { offset, why })
    }
}
