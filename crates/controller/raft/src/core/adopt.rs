//! Turns a metadata log without raft's state into a raft log, so that Ottla can take over a quorum from Kafka
//! (ADR 0092).
//!
//! After Kafka has used the directories, each voter is rejoining, and none can campaign. Once all have
//! reported, the one with the latest metadata log *adopts* it: it makes a raft entry of each batch that is
//! not known to be committed. An ordinary election follows. Adopting commits nothing and changes no
//! Kafka-format file, so it is harmless if the member then loses, crashes, or is replaced by Kafka again.
//!
//! The indexes of these entries are invented, and mean nothing to a member with an earlier raft log. Each
//! adoption therefore takes its indexes from a random range, a *generation*. Logs of different generations
//! are compared by epoch and offset, as in Kafka, and a member that meets a leader of another generation
//! discards its raft log. It loses nothing by that, because its metadata log has the same batches.

use ottla_state_machine::{Ctx, StateMachine};
use ottla_types::{LeaderEpoch, Offset};
use raft::{
    INVALID_ID,
    eraftpb::{Entry, Message, MessageType},
};

use super::{Core, open_raft, snapshots::CompactionPoints};
use crate::{
    RaftError,
    entry::offset_count,
    store::{CompactionPoint, InitialState},
};

/// Number of bits of a raft index that count the entries of a generation. At 100 entries per second, they
/// last for 20 years.
const ENTRY_BITS: u32 = 36;
/// Number of generations. A new cluster has generation 0.
const GENERATIONS: u64 = 1 << 26;

fn generation(index: u64) -> u64 {
    index >> ENTRY_BITS
}

/// Returns the first index of the generation that `seed` selects, which is never generation 0.
pub(crate) fn generation_start(seed: u64) -> u64 {
    (1 + seed % (GENERATIONS - 1)) << ENTRY_BITS
}

impl<M: StateMachine> Core<M> {
    /// Replaces raft's log if this member has met a leader of another generation, or must adopt its metadata
    /// log. Raft must have no pending writes. Returns true if it has replaced the log.
    pub(super) fn replace_raft_log(&mut self, ctx: &mut Ctx<'_>) -> Result<bool, RaftError> {
        if std::mem::take(&mut self.must_discard) {
            let store = self.raw_node.store();
            let lost_term = store.compaction_point().term.max(store.lost_term().unwrap_or(0)).max(1);
            let state = InitialState::empty(self.raft_id, self.log.end(), self.raw_node.raft.term, lost_term);
            self.restart_raft(state, Vec::new(), ctx)?;
            self.begin_rejoin(ctx)?;
        } else if self.must_adopt() {
            self.adopt(ctx)?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn adopt(&mut self, ctx: &mut Ctx<'_>) -> Result<(), RaftError> {
        tracing::info!(
            "All voters have answered, and this controller has the latest metadata log, which ends at offset \
             {}. It adopts that log for the quorum",
            self.log.end()
        );
        let start = CompactionPoint {
            index: generation_start((ctx.rng)()),
            // To raft-rs, term 0 means that there is no entry.
            term: u64::from(self.last_epoch.unsigned_abs()).max(1),
            offset: self.high_watermark,
        };
        let mut entries: Vec<Entry> = Vec::new();
        let mut end_offsets = Vec::new();
        let mut end = start.offset;
        self.log.read(start.offset, &mut |batch| {
            let index = entries.last().map_or(start.index, |last| last.index) + 1;
            let term = batch.header.partition_leader_epoch.unsigned_abs().into();
            end += offset_count(&batch);
            end_offsets.push((index, end));
            entries.push(Entry { index, term, data: batch.bytes.to_vec(), ..Entry::default() });
            Ok(())
        })?;
        let state = InitialState {
            raft_id: self.raft_id,
            voters: self.log_voters(),
            start,
            term: self.raw_node.raft.term,
            lost_term: Some(0),
        };
        self.restart_raft(state, entries, ctx)?;
        self.end_offsets.extend(end_offsets);
        self.forget_log_position();
        Ok(())
    }

    /// Restarts raft-rs with another log. The committed state and the metadata log stay as they are.
    fn restart_raft(
        &mut self,
        state: InitialState,
        entries: Vec<Entry>,
        ctx: &mut Ctx<'_>,
    ) -> Result<(), RaftError> {
        let start = CompactionPoint { offset: self.high_watermark, ..state.start };
        let mut store = self.raw_node.store().replace(state)?;
        store.persist(entries, None, true)?;
        self.raw_node = open_raft(store, start.index, &self.timers)?;
        self.applied = (start.index, start.term);
        self.end_offsets = [(start.index, start.offset)].into();
        self.compaction_points = CompactionPoints::new(start, self.options.max_entries);
        self.voter_changes.addresses_changed = true;
        self.reseed_jitter(ctx);
        Ok(())
    }

    /// Adds to an outgoing message what a member of another generation needs, in fields that raft-rs does not
    /// use for its type.
    pub(super) fn describe_log(&self, message: &mut Message) {
        match message.msg_type() {
            MessageType::MsgHeartbeat | MessageType::MsgSnapshot => {
                message.index = self.raw_node.raft.raft_log.last_index();
            }
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                message.reject_hint = self.end_offset_after_entry(message.index).unsigned_abs();
            }
            _ => {}
        }
    }

    /// Handles a message from a leader or candidate of another generation. Returns the message if raft-rs may
    /// see it.
    pub(super) fn filter_by_generation(&mut self, message: Message) -> Option<Message> {
        let raft = &self.raw_node.raft;
        let last_index = raft.raft_log.last_index();
        if last_index == 0 || generation(message.index) == generation(last_index) {
            return Some(message);
        }
        match message.msg_type() {
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot
                if message.term >= raft.term =>
            {
                self.raw_node.raft.become_follower(message.term, INVALID_ID);
                self.must_discard = true;
                None
            }
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                let own = self.raft_position();
                let offset = message.reject_hint.cast_signed();
                let is_latest =
                    own.index == last_index && (message.log_term, offset) >= (own.term, own.offset);
                // Raft-rs must not compare the indexes, so it gets this member's own.
                (is_latest || message.term < raft.term).then_some(Message { index: last_index, ..message })
            }
            _ => Some(message),
        }
    }

    /// Learns from a rejoining member that the metadata log is committed up to a batch of `epoch` that ends
    /// at `end`. Otherwise that member could be ahead of this one's snapshots, and refuse them.
    pub(super) fn learn_commit(&mut self, end: Offset, epoch: LeaderEpoch) {
        if let Some((index, _)) = self.end_offsets.iter().find(|(_, offset)| *offset == end)
            && epoch > 0
        {
            self.raw_node.raft.raft_log.maybe_commit(*index, epoch.unsigned_abs().into());
        }
    }
}
