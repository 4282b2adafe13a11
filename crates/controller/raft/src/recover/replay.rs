//! Rebuilds a controller's committed state at startup, from a snapshot and the Kafka-format metadata log.
//!
//! Replay stops at the first batch that is corrupt or missing. Recent batches have a second copy in raft's
//! own log, which is stored separately. If that log reaches back to the point where replay stopped, the
//! metadata log is truncated there, and raft later applies the entries again. Otherwise the corruption is
//! returned to `recover`, which fails or lets the member fetch the state from the leader.

use ottla_records::Batch;
use ottla_state_machine::StateMachine;
use ottla_types::{LeaderEpoch, Millis, Offset};

use super::snapshot::SnapshotSelection;
use crate::{Codec, Membership, MetadataLog, RaftError, SnapshotId, disk::Files};

/// Base offset, leader epoch and checksum of a batch.
pub(super) type Header = (Offset, LeaderEpoch, u32);

/// The state after all records that could be read.
pub(crate) struct ReplayedState<S> {
    pub(crate) state: S,
    /// Voters as of `end`.
    pub(crate) quorum: Membership,
    /// Snapshot that the state began with.
    pub(crate) snapshot: Option<SnapshotId>,
    /// Bytes in the metadata log after that snapshot.
    pub(crate) bytes: u64,
    /// Epoch of the last batch.
    pub(crate) epoch: LeaderEpoch,
    /// Time of the last batch.
    pub(crate) timestamp: Millis,
    /// First offset that is not in the state.
    pub(super) end: Offset,
    /// The batches that were replayed from the metadata log, for the comparison with raft's log.
    pub(super) headers: Vec<Header>,
}

impl<S> ReplayedState<S> {
    /// Starts with the chosen snapshot, or else with `initial` and `quorum`.
    pub(super) fn begin<M: StateMachine<State = S>>(
        codec: &Codec<M>,
        mut state: S,
        mut quorum: Membership,
        selection: &mut SnapshotSelection,
    ) -> Result<Self, RaftError> {
        let snapshot = selection.intact.as_ref().map(|(id, _)| *id);
        if let Some((id, batches)) = selection.intact.take() {
            state = restore(codec, &state, &mut quorum, &batches, id)?;
        }
        let (end, epoch) = snapshot.map_or((0, 0), |id| (id.end_offset, id.epoch));
        Ok(Self { state, quorum, snapshot, bytes: 0, epoch, timestamp: Millis(-1), end, headers: Vec::new() })
    }

    /// Applies the metadata log. `raft_start` is the first offset that raft's log can supply. If the metadata
    /// log is corrupt at or after that offset, it is truncated there, because raft applies those entries
    /// again.
    ///
    /// Returns any corruption that raft's log cannot repair, in which case the log is left unchanged.
    pub(super) fn read_log<M: StateMachine<State = S>>(
        &mut self,
        codec: &Codec<M>,
        log: &mut dyn MetadataLog,
        files: &dyn Files,
        selection: &SnapshotSelection,
        raft_start: Option<Offset>,
    ) -> Result<Option<RaftError>, RaftError> {
        if log.end() < self.end {
            // The node may have stopped after it installed a leader's snapshot, but before it reset the log
            // to the snapshot's end. Complete that step now.
            log.reset(self.end)?;
        }
        let corruption = if log.start() > self.end {
            Some(RaftError::Gap { from: self.end, to: log.start() })
        } else {
            match log.read(self.end, &mut |batch| self.apply(codec, &batch)) {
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

    /// Truncates the log to the records that were replayed into the state.
    pub(super) fn truncate_log(&self, log: &mut dyn MetadataLog) -> Result<(), RaftError> {
        match log.start() > self.end {
            true => log.reset(self.end),
            false if log.end() > self.end => log.truncate(self.end),
            false => Ok(()),
        }
    }

    fn apply<M: StateMachine<State = S>>(
        &mut self,
        codec: &Codec<M>,
        batch: &Batch,
    ) -> Result<(), RaftError> {
        check_batch(batch, self.end, self.headers.is_empty())?;
        let header = &batch.header;
        self.end = header.next_offset();
        self.epoch = header.partition_leader_epoch;
        self.timestamp = Millis(header.max_timestamp);
        self.bytes += header.size_in_bytes() as u64;
        self.headers.push((header.base_offset, self.epoch, header.crc));
        replay(codec, &mut self.state, &mut self.quorum, batch, self.epoch)
    }
}

/// Applies the records of a batch to a state and to the voters.
fn replay<M: StateMachine>(
    codec: &Codec<M>,
    state: &mut M::State,
    quorum: &mut Membership,
    batch: &Batch,
    epoch: LeaderEpoch,
) -> Result<(), RaftError> {
    let bad = |why| RaftError::InvalidRecords { offset: batch.header.base_offset, why };
    let records = (codec.decode)(batch, epoch).map_err(bad)?;
    records.iter().for_each(|record| M::apply(state, record));
    quorum.apply_batch(batch).map_err(bad)
}

/// Restores a state from the batches of a snapshot.
pub(crate) fn restore<M: StateMachine>(
    codec: &Codec<M>,
    template: &M::State,
    quorum: &mut Membership,
    batches: &[Batch],
    id: SnapshotId,
) -> Result<M::State, RaftError> {
    let mut state = (codec.empty)(template);
    batches.iter().try_for_each(|batch| replay(codec, &mut state, quorum, batch, id.epoch))?;
    (codec.set_position)(&mut state, id.end_offset, id.epoch);
    Ok(state)
}

/// Checks that a batch is intact and continues the log. `next` is the offset after the previous batch.
fn check_batch(batch: &Batch, next: Offset, first: bool) -> Result<(), RaftError> {
    let corrupt = |why| RaftError::Corrupt { offset: next, why };
    batch.verify_crc().map_err(|error| corrupt(error.to_string()))?;
    // Only the first batch may begin earlier, because a snapshot can end within a batch. The checksum does
    // not cover offsets, so they are checked here.
    let base = batch.header.base_offset;
    if base > next || (base < next && !first) || batch.header.next_offset() <= next {
        return Err(corrupt(format!("the batch there has offset {base}")));
    }
    Ok(())
}
