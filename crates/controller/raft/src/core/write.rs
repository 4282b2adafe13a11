//! Writes raft's entries to both logs, and its term to Kafka's `quorum-state` file (ADR 0092).
//!
//! A Kafka controller that takes over this directory sees neither raft's log nor its vote. Before this member
//! acknowledges an entry or grants a vote, it therefore also stores what Kafka would have stored: the entry's
//! batch in the metadata log, and the epoch in `quorum-state`. The directory is then a valid one of a KRaft
//! voter at every moment, even after a crash.
//!
//! As in Kafka, the metadata log can thus end with uncommitted batches, which a new leader may replace.

use ottla_records::StampedBatch;
use ottla_state_machine::StateMachine;
use ottla_types::{LeaderEpoch, Offset};
use raft::eraftpb::{Entry, HardState};

use super::{Core, epoch_of};
use crate::{
    RaftError,
    entry::{batch_of, offset_count},
};

impl<M: StateMachine> Core<M> {
    /// Writes entries and the hard state, and syncs them if `sync` is set.
    ///
    /// Replaced batches leave the metadata log first, and new ones reach it last, so that recovery never
    /// finds a batch there that raft's log lacks.
    pub(super) fn write_entries(
        &mut self,
        entries: Vec<Entry>,
        hard_state: Option<&HardState>,
        sync: bool,
    ) -> Result<(), RaftError> {
        let batches = self.assign_offsets(&entries)?;
        self.raw_node.mut_store().persist(entries, hard_state, sync)?;
        if !batches.is_empty() {
            self.log.append(&batches)?;
            self.log.sync()?;
        }
        Ok(())
    }

    /// Gives the entries their offsets, and truncates the metadata log where it differs from them. Returns
    /// the batches that the log lacks.
    ///
    /// A rejoining member may have the batches already, from Kafka. It keeps them, because a majority must
    /// have each committed batch at all times.
    fn assign_offsets(&mut self, entries: &[Entry]) -> Result<Vec<StampedBatch>, RaftError> {
        let mut batches = Vec::new();
        let Some(first) = entries.first() else { return Ok(batches) };
        let mut offset = self.end_offset_after_entry(first.index - 1);
        if first.index <= self.raw_node.store().last_entry_index() {
            self.end_offsets.retain(|(index, _)| *index < first.index);
            self.truncate_log(offset)?;
        }
        for entry in entries {
            if let Some(batch) = batch_of(entry)? {
                let epoch = epoch_of(entry.term);
                if !self.log_has(offset, epoch)? {
                    self.truncate_log(offset)?;
                    batches.push(batch.stamp(offset, epoch));
                }
                offset += offset_count(&batch);
            }
            self.end_offsets.push_back((entry.index, offset));
        }
        Ok(batches)
    }

    /// True if the metadata log has a record of this epoch at `offset`. An epoch has only one leader, so the
    /// log then equals that leader's up to there.
    pub(super) fn log_has(&self, offset: Offset, epoch: LeaderEpoch) -> Result<bool, RaftError> {
        Ok(offset < self.log.end() && self.log.epoch_at(offset)? == Some(epoch))
    }

    /// Removes the batches that end after `end`, which a leader's log has shown to be uncommitted.
    pub(super) fn truncate_log(&mut self, end: Offset) -> Result<(), RaftError> {
        if end >= self.log.end() {
            return Ok(());
        }
        debug_assert!(end >= self.high_watermark, "no committed batch is truncated");
        tracing::info!(
            "Truncating the metadata log from offset {} to {end}: the leader has other records",
            self.log.end()
        );
        self.forget_log_position();
        self.log.truncate(end)?;
        self.log.sync()
    }

    /// Updates Kafka's `quorum-state` file after a change of the epoch, or once the epoch has a leader.
    /// Returns true if the file has the current epoch.
    ///
    /// A failed write is repeated in the next round, because the process may only be out of file descriptors.
    pub(super) fn record_epoch(&mut self) -> bool {
        let leader = self.leader();
        let epoch = epoch_of(self.raw_node.raft.term);
        let (recorded_leader, recorded_epoch) = self.recorded;
        if epoch == recorded_epoch && (leader.is_none() || leader == recorded_leader) {
            return true;
        }
        match self.files.record_epoch(epoch, leader) {
            Ok(()) => self.recorded = (leader, epoch),
            Err(_) if self.failed_epoch.replace(epoch) == Some(epoch) => {}
            Err(error) => tracing::error!(
                "Cannot write quorum-state: {error}. Until it can, this controller neither votes nor \
                 acknowledges records in a new epoch"
            ),
        }
        self.recorded.1 == epoch
    }
}
