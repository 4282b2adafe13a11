//! Processes the output of raft-rs: persists entries, sends messages, applies committed entries.
//!
//! `Core::process` calls `handle_ready` whenever raft-rs has pending work (a `Ready`). Applying a committed
//! entry updates the state machine ("the machine", which is the controller in production) and the voters,
//! advances the high watermark of the metadata log, and publishes the new state.

use ottla_state_machine::StateMachine;
use ottla_types::Millis;
use raft::{
    StateRole,
    eraftpb::{Entry, HardState, Message, Snapshot},
};

use super::{
    Core, Output, Sink, epoch_of,
    rejoin::mark_uncounted,
    snapshots::{CompactionPoints, parse_snapshot},
};
use crate::{
    RaftError, audit, checkpoint,
    entry::{batch_of, changes_members, conf_change, offset_count},
    recover::restore,
    store::CompactionPoint,
};

/// Maximum number of applied entries whose end offsets are remembered, for `DescribeQuorum`.
const MAX_END_OFFSETS: u64 = 4096;

impl<M: StateMachine> Core<M> {
    /// Handles one `Ready` of raft-rs, in the order that raft-rs requires: messages that acknowledge entries
    /// or grant votes must not be sent before the write is synced.
    pub(super) fn handle_ready(&mut self, now: Millis, out: &mut Sink<'_, M>) -> Result<(), RaftError> {
        let mut ready = self.raw_node.ready();
        // A leader may send these before its own write is synced.
        self.transmit(ready.take_messages(), out);
        if !ready.snapshot().is_empty() {
            let hard_state =
                ready.hs().cloned().unwrap_or_else(|| self.raw_node.store().hard_state().clone());
            self.install_snapshot(ready.snapshot(), hard_state, out)?;
        }
        let committed = ready.take_committed_entries();
        self.apply_committed_entries(committed, now, out)?;
        let entries = ready.take_entries();
        debug_assert!(entries.iter().all(|it| it.index > self.applied.0), "no applied entry is replaced");
        let sync = ready.must_sync();
        let hard_state = ready.hs().cloned();
        self.write_entries(entries, hard_state.as_ref(), sync)?;
        // Unless `quorum-state` has the epoch, Kafka could vote in it again. Raft tolerates lost messages.
        if !ready.persisted_messages().is_empty() && self.record_epoch() {
            self.transmit(ready.take_persisted_messages(), out);
        }
        let mut light = self.raw_node.advance(ready);
        self.transmit(light.take_messages(), out);
        if let Some(commit) = light.commit_index() {
            self.raw_node.mut_store().raise_commit_index(commit);
        }
        let committed = light.take_committed_entries();
        self.apply_committed_entries(committed, now, out)?;
        self.raw_node.advance_apply();
        Ok(())
    }

    /// Applies committed entries to the machine, and publishes the new state.
    fn apply_committed_entries(
        &mut self,
        entries: Vec<Entry>,
        now: Millis,
        out: &mut Sink<'_, M>,
    ) -> Result<(), RaftError> {
        let Some(last) = entries.last().map(|entry| (entry.index, entry.term)) else { return Ok(()) };
        debug_assert!(last.0 > self.applied.0, "no entry is applied twice");
        debug_assert!(last.0 <= self.raw_node.raft.raft_log.committed, "only committed entries are applied");
        let before = self.high_watermark;
        let mut has_applied_own_term = false;
        let forced_snapshots = (self.codec.forced_snapshots)(self.machine.committed());
        for entry in &entries {
            if let Some(batch) = batch_of(entry)? {
                let epoch = epoch_of(entry.term);
                let offset = self.high_watermark;
                let bad = |why| RaftError::InvalidRecords { offset, why };
                for record in (self.codec.decode)(&batch, epoch).map_err(bad)? {
                    self.machine.commit(&record);
                }
                if batch.header.is_control() {
                    self.membership.apply_batch(&batch).map_err(bad)?;
                    self.voter_changes.addresses_changed = true;
                }
                has_applied_own_term |= entry.term == self.opened_term;
                self.last_epoch = epoch;
                self.last_timestamp = Millis(batch.header.max_timestamp);
                self.snapshots.bytes += entry.data.len() as u64;
                self.high_watermark += offset_count(&batch);
            }
            if changes_members(entry) {
                self.reconfigure(entry)?;
            }
            let end = CompactionPoint { index: entry.index, term: entry.term, offset: self.high_watermark };
            self.compaction_points.entry_applied(end);
        }
        self.applied = last;
        debug_assert_eq!(self.high_watermark, self.end_offset_after_entry(last.0), "the two logs agree");
        let forgotten = self.end_offsets.partition_point(|(index, _)| index + MAX_END_OFFSETS < last.0);
        self.end_offsets.drain(..forgotten);
        // The counter has changed if one of the records requires an immediate snapshot.
        if (self.codec.forced_snapshots)(self.machine.committed()) != forced_snapshots {
            self.request_snapshot();
        }
        if self.high_watermark > before {
            out(Output::Committed(self.machine.committed()));
        }
        // The commit was published first because writing the audit log can block.
        while let Some(line) = self.machine.poll_audit() {
            audit::write(&line);
            out(Output::Audited(line));
        }
        // This leader's leader change record is applied, and thus all records of earlier leaders are.
        if has_applied_own_term && !self.machine.is_active() && self.raw_node.raft.state == StateRole::Leader
        {
            self.activate(now);
        }
        Ok(())
    }

    /// Applies a committed change of the members.
    fn reconfigure(&mut self, entry: &Entry) -> Result<(), RaftError> {
        let conf_state = self.raw_node.apply_conf_change(&conf_change(entry)?)?;
        self.raw_node.mut_store().set_conf_state(conf_state, entry.index)?;
        self.voter_changes.addresses_changed = true;
        Ok(())
    }

    /// Replaces the whole state by the leader's snapshot.
    fn install_snapshot(
        &mut self,
        snapshot: &Snapshot,
        mut hard_state: HardState,
        out: &mut Sink<'_, M>,
    ) -> Result<(), RaftError> {
        let (id, bytes) = parse_snapshot(&snapshot.data)?;
        let batches = checkpoint::parse(bytes.clone())?;
        let mut quorum = self.options.initial_voters.membership();
        let state = restore(&self.codec, self.machine.committed(), &mut quorum, &batches, id)?;
        // A metadata log that has the snapshot's last record stays, because the records after it may be
        // committed too.
        let last = id.end_offset - 1;
        let keeps_log = id.end_offset == self.high_watermark || self.log_has(last, id.epoch)?;
        if !keeps_log {
            self.truncate_log(last)?;
        }
        // These three steps are safe against a crash between them. The snapshot file alone has no effect. The
        // second step makes the snapshot valid, because raft's log then begins at the snapshot's end. If only
        // the last step is missing, recovery resets the metadata log.
        if id.end_offset > 0 {
            self.files.write(id, &[bytes])?;
        }
        let metadata = snapshot.get_metadata();
        let compaction_point =
            CompactionPoint { index: metadata.index, term: metadata.term, offset: id.end_offset };
        hard_state.commit = hard_state.commit.max(compaction_point.index);
        self.raw_node.mut_store().install(
            compaction_point,
            metadata.get_conf_state().clone(),
            &hard_state,
        )?;
        if !keeps_log {
            self.forget_log_position();
            self.log.reset(id.end_offset)?;
        }
        self.high_watermark = id.end_offset;
        self.machine.install(state);
        self.membership = quorum;
        self.applied = (compaction_point.index, compaction_point.term);
        self.last_epoch = id.epoch;
        self.compaction_points = CompactionPoints::new(compaction_point, self.options.max_entries);
        self.end_offsets = [(compaction_point.index, compaction_point.offset)].into();
        self.snapshots.record_install(id);
        self.voter_changes.addresses_changed = true;
        out(Output::Committed(self.machine.committed()));
        Ok(())
    }

    /// Emits messages for other members. While this member is rejoining, that is, catching up with a raft
    /// state that is new or incomplete, its acknowledgements are marked so that the leader does not count
    /// them.
    pub(super) fn transmit(&self, mut messages: Vec<Message>, out: &mut Sink<'_, M>) {
        messages.iter_mut().for_each(|message| self.describe_log(message));
        if self.is_rejoining() {
            mark_uncounted(&mut messages);
        }
        if !messages.is_empty() {
            out(Output::Send(messages));
        }
    }
}
