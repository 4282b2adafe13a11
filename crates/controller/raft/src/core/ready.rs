//! Processes the output of raft-rs: persists entries, sends messages, applies committed entries.
//!
//! A controller has two logs. Raft's own log, in a RocksDB store, receives each entry before it is committed,
//! and is fsynced before the entry is acknowledged. The Kafka-format *metadata log* receives the record batch
//! of an entry only once it is committed, and assigns its offsets. It can be fsynced lazily, because a lost
//! tail is restored from raft's log.
//!
//! `Core::process` calls `handle_ready` whenever raft-rs has pending work (a `Ready`). Applying a committed
//! entry updates the state machine ("the machine", which is the controller in production) and the voters,
//! appends the batch to the metadata log, and publishes the new state.

use ottla_records::StampedBatch;
use ottla_state_machine::StateMachine;
use ottla_types::Millis;
use raft::{
    StateRole,
    eraftpb::{Entry, HardState, Message, Snapshot},
};

use super::{Core, Output, Sink, epoch_of, rejoin::mark_uncounted, snapshots::parse_snapshot};
use crate::{
    RaftError, audit, checkpoint,
    recover::{CompactionPoints, batch_of, conf_change, restore},
    store::CompactionPoint,
};

/// Maximum number of end offsets to remember, for `DescribeQuorum`.
const MAX_END_OFFSETS: usize = 4096;

/// Maximum time in ms for which records stay unsynced in the metadata log, if there are several voters.
const SYNC_MS: i64 = 5000;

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
        self.raw_node.mut_store().persist(entries, hard_state.as_ref(), sync)?;
        self.transmit(ready.take_persisted_messages(), out);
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

    /// Applies committed entries to the machine, and appends their batches to the metadata log.
    fn apply_committed_entries(
        &mut self,
        entries: Vec<Entry>,
        now: Millis,
        out: &mut Sink<'_, M>,
    ) -> Result<(), RaftError> {
        let Some(last) = entries.last().map(|entry| (entry.index, entry.term)) else { return Ok(()) };
        debug_assert!(last.0 > self.applied.0, "no entry is applied twice");
        debug_assert!(last.0 <= self.raw_node.raft.raft_log.committed, "only committed entries are applied");
        let mut stamped = Vec::new();
        let mut offset = self.log.end();
        let mut has_applied_own_term = false;
        let forced_snapshots = (self.codec.forced_snapshots)(self.machine.committed());
        for entry in &entries {
            if let Some(batch) = batch_of(entry)? {
                let epoch = epoch_of(entry.term);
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
                stamped.push(batch.stamp(offset, epoch));
                offset = stamped.last().expect("just pushed").header.next_offset();
            }
            // Every entry type other than 0 (normal) is a membership change.
            if !entry.data.is_empty() && entry.entry_type != 0 {
                self.reconfigure(entry)?;
            }
            self.record_end_offset(entry, offset);
        }
        self.applied = last;
        // The counter has changed if one of the records requires an immediate snapshot.
        if (self.codec.forced_snapshots)(self.machine.committed()) != forced_snapshots {
            self.request_snapshot();
        }
        let appended = if stamped.is_empty() {
            Ok(())
        } else {
            self.append_committed(&stamped, now).map(|()| out(Output::Committed(self.machine.committed())))
        };
        // The commit was published first because writing the audit log can block. The lines are written even
        // if the append failed, because the decisions are committed regardless of this disk.
        while let Some(line) = self.machine.poll_audit() {
            audit::write(&line);
            out(Output::Audited(line));
        }
        appended?;
        // This leader's leader change record is applied, and thus all records of earlier leaders are.
        if has_applied_own_term && !self.machine.is_active() && self.raw_node.raft.state == StateRole::Leader
        {
            self.activate(now);
        }
        Ok(())
    }

    /// Appends batches to the metadata log, and schedules a sync unless one is pending.
    fn append_committed(&mut self, batches: &[StampedBatch], now: Millis) -> Result<(), RaftError> {
        self.log.append(batches)?;
        self.sync_due.get_or_insert(now.plus(SYNC_MS));
        self.sync_if_due(now)
    }

    /// Syncs the metadata log if that is due. A single voter syncs immediately, because the metadata log
    /// would be the only copy if its RocksDB store were lost. Other members tick regularly, so they need no
    /// timer for this.
    pub(super) fn sync_if_due(&mut self, now: Millis) -> Result<(), RaftError> {
        if self.sync_due.is_some_and(|due| due <= now || self.is_sole_voter()) && self.log.try_sync()? {
            self.sync_due = None;
        }
        Ok(())
    }

    /// Records the offset at which the metadata log ended after an entry.
    fn record_end_offset(&mut self, entry: &Entry, end: ottla_types::Offset) {
        self.end_offsets.push_back((entry.index, end));
        if self.end_offsets.len() > MAX_END_OFFSETS {
            self.end_offsets.pop_front();
        }
        self.compaction_points.entry_applied(entry, end);
    }

    /// Applies a committed change of the members.
    fn reconfigure(&mut self, entry: &Entry) -> Result<(), RaftError> {
        // After a power failure, the end of the metadata log may be missing, so old entries are applied
        // again. The stored voters were synced and already include these changes. Applying an old change on
        // top of later ones could create a quorum that never existed, or remove the last voter.
        if entry.index > self.raw_node.store().conf_index() {
            let conf_state = self.raw_node.apply_conf_change(&conf_change(entry)?)?;
            self.raw_node.mut_store().set_conf_state(conf_state, entry.index)?;
        }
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
        // These three steps are safe against a crash between them. The snapshot file alone has no effect. The
        // second step makes the snapshot valid, because raft's log then begins at the snapshot's end. If only
        // the last step is missing, recovery resets the metadata log.
        self.files.write(id, &[bytes])?;
        let metadata = snapshot.get_metadata();
        let compaction_point =
            CompactionPoint { index: metadata.index, term: metadata.term, offset: id.end_offset };
        hard_state.commit = hard_state.commit.max(compaction_point.index);
        self.raw_node.mut_store().install(
            compaction_point,
            metadata.get_conf_state().clone(),
            &hard_state,
        )?;
        self.log.reset(id.end_offset)?;
        self.machine.install(state);
        self.membership = quorum;
        self.applied = (compaction_point.index, compaction_point.term);
        self.last_epoch = id.epoch;
        self.end_offsets.clear();
        self.compaction_points = CompactionPoints::new(compaction_point, self.options.max_entries);
        self.end_offsets.push_back((compaction_point.index, compaction_point.offset));
        self.snapshots.record_install(id);
        self.voter_changes.addresses_changed = true;
        out(Output::Committed(self.machine.committed()));
        Ok(())
    }

    /// Emits messages for other members. While this member is rejoining, that is, catching up with a raft
    /// state that is new or incomplete, its acknowledgements are marked so that the leader does not count
    /// them.
    pub(super) fn transmit(&self, mut messages: Vec<Message>, out: &mut Sink<'_, M>) {
        if self.is_rejoining() {
            mark_uncounted(&mut messages);
        }
        if !messages.is_empty() {
            out(Output::Send(messages));
        }
    }
}
