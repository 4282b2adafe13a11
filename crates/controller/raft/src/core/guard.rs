//! Validates messages from other members before raft-rs sees them.
//!
//! raft-rs panics if a message violates the protocol, so messages from the network cannot be passed to it
//! unchecked.

use ottla_state_machine::StateMachine;
use raft::eraftpb::{ConfState, Entry, Message, MessageType};

use super::{Core, rejoin::UNCOUNTED, snapshots::parse_snapshot};
use crate::{
    Membership, checkpoint,
    entry::{batch_of, conf_change},
    recover::restore,
    reports::MAX_MEMBERS,
};

/// Upper bound for log indexes. No real log has so many entries.
const MAX_INDEX: u64 = 1 << 62;
/// Maximum number of terms that a message may be ahead of this member. A quorum needs years for so many
/// elections.
const MAX_TERM_AHEAD: u64 = 1 << 24;

/// The reason for rejecting a message with the wrong recipient. A raft id consists of the node id and the
/// directory id, and the router has already checked the node id, so the directory id must be what differs.
const MISADDRESSED: &str = "it is addressed to another directory id of this node. That is normal after the \
    replacement of a disk. If a new cluster does not start, format this node with the same --initial-controllers \
    as the others";

type ValidationResult = Result<(), String>;

/// Returns `why` as an error unless the condition holds.
fn ensure(holds: bool, why: &str) -> ValidationResult {
    if holds { Ok(()) } else { Err(why.into()) }
}

impl<M: StateMachine> Core<M> {
    /// Checks a message from another member. Returns the reason for rejecting it.
    pub(super) fn check_message(&self, message: &Message) -> ValidationResult {
        let kind = MessageType::from_i32(message.msg_type).ok_or("unknown message type")?;
        ensure(message.to == self.raft_id, MISADDRESSED)?;
        ensure(message.from != self.raft_id && crate::node_of(message.from).is_some(), "invalid sender id")?;
        // Ottla reuses three message types for its own purposes: `MsgReadIndex` and `MsgReadIndexResp` for
        // the requests and reports of a rejoining member (`rejoin.rs`), and `MsgUnreachable` for reports
        // about observers (`handover.rs`).
        let is_rejoin = matches!(kind, MessageType::MsgReadIndex | MessageType::MsgReadIndexResp);
        ensure(
            (message.term > 0 || is_rejoin) && message.term < i32::MAX.unsigned_abs().into(),
            "term is not a valid leader epoch",
        )?;
        ensure(message.term <= self.raw_node.raft.term + MAX_TERM_AHEAD, "term is implausibly high")?;
        let numbers =
            [message.index, message.commit, message.reject_hint, message.log_term, message.commit_term];
        ensure(numbers.iter().all(|number| *number < MAX_INDEX), "implausible log index")?;
        ensure(message.request_snapshot == 0, "unexpected snapshot request")?;
        match kind {
            MessageType::MsgAppend => self.check_append(message),
            MessageType::MsgHeartbeat => self.check_leader(message),
            MessageType::MsgSnapshot => self.check_snapshot(message),
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse => {
                self.check_response(message)
            }
            MessageType::MsgRequestVote
            | MessageType::MsgRequestPreVote
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVoteResponse => {
                ensure(message.entries.is_empty(), "vote message with log entries")?;
                ensure(message.context.len() <= 64, "vote message with a context over 64 bytes")
            }
            MessageType::MsgReadIndex | MessageType::MsgReadIndexResp => {
                let members = message.get_snapshot().get_metadata().get_conf_state();
                ensure(members.voters.len() <= MAX_MEMBERS, "report with too many voters")?;
                ensure(message.context.len() == 8, "rejoin request or report without a nonce")
            }
            MessageType::MsgTimeoutNow => {
                ensure(message.term >= self.raw_node.raft.term, "term is older than this member's")?;
                ensure(message.from == self.raw_node.raft.leader_id, "sender is not the leader")
            }
            MessageType::MsgUnreachable => ensure(message.entries.is_empty(), "report with log entries"),
            _ => Err("message type is not valid between members".into()),
        }
    }

    fn last_index(&self) -> u64 {
        self.raw_node.raft.raft_log.last_index()
    }

    /// Checks entries from the leader. Each entry must continue the log and contain a valid batch, because a
    /// committed entry cannot be refused any more.
    fn check_append(&self, message: &Message) -> ValidationResult {
        self.check_leader(message)?;
        // Term 0 stands for the position before the first entry, which cannot lie beyond this member's log.
        let lacks_previous_term = message.log_term == 0 && message.index > self.last_index();
        ensure(!lacks_previous_term && message.log_term <= message.term, "previous entry has no valid term")?;
        let mut previous = (message.index, message.log_term);
        for entry in &message.entries {
            ensure(entry.index == previous.0 + 1, "entry indexes are not consecutive")?;
            ensure(
                entry.term >= previous.1 && entry.term <= message.term && entry.term > 0,
                "entry with an invalid term",
            )?;
            previous = (entry.index, entry.term);
            self.check_entry(entry)?;
        }
        Ok(())
    }

    /// Checks that the sender can be the leader of its term. A term has only one leader.
    fn check_leader(&self, message: &Message) -> ValidationResult {
        let raft = &self.raw_node.raft;
        let rival =
            message.term == raft.term && raft.leader_id != raft::INVALID_ID && raft.leader_id != message.from;
        ensure(!rival, "another member is the leader of this term")
    }

    /// Checks that an entry could be applied: its membership change and its batch, if it has them, must
    /// decode.
    fn check_entry(&self, entry: &Entry) -> ValidationResult {
        // Type 0 is a normal entry. Types 1 and 2 are raft-rs's two encodings of a membership change.
        ensure((0..=2).contains(&entry.entry_type), "unknown entry type")?;
        if entry.entry_type != 0 && !entry.data.is_empty() {
            let change = conf_change(entry).map_err(|error| error.to_string())?;
            let is_valid = change.changes.len() == 1 && change.changes[0].node_id != 0;
            ensure(
                is_valid && (0..=2).contains(&change.changes[0].change_type),
                "membership change does not concern exactly one member",
            )?;
        }
        let Some(batch) = batch_of(entry).map_err(|error| error.to_string())? else { return Ok(()) };
        batch.verify_crc().map_err(|error| error.to_string())?;
        Membership::default().apply_batch(&batch)?;
        (self.codec.decode)(&batch, super::epoch_of(entry.term)).map(drop)
    }

    /// Checks a snapshot by decoding it completely, because installing it replaces the whole state.
    fn check_snapshot(&self, message: &Message) -> ValidationResult {
        self.check_leader(message)?;
        let snapshot = message.snapshot.as_ref().ok_or("snapshot is missing")?;
        let metadata = snapshot.metadata.as_ref().ok_or("snapshot has no metadata")?;
        ensure(metadata.index > 0 && metadata.index < MAX_INDEX, "snapshot has an invalid index")?;
        ensure(metadata.term <= message.term, "snapshot has a later term than its message")?;
        check_conf_state(metadata.conf_state.as_ref().ok_or("snapshot has no members")?)?;
        let read = || {
            let (id, bytes) = parse_snapshot(&snapshot.data)?;
            let batches = checkpoint::parse(bytes)?;
            restore(&self.codec, self.machine.committed(), &mut Membership::default(), &batches, id)?;
            Ok::<_, crate::RaftError>(id)
        };
        let id = read().map_err(|error| error.to_string())?;
        // Installing a snapshot with a newer raft index must not move the high watermark backward.
        let is_behind =
            metadata.index > self.raw_node.raft.raft_log.committed && id.end_offset < self.high_watermark;
        ensure(id.end_offset >= 0 && !is_behind, "snapshot ends before this member's committed records")
    }

    /// Checks a follower's response. A follower cannot have entries that this leader lacks.
    fn check_response(&self, message: &Message) -> ValidationResult {
        if !self.is_leader() || message.term != self.raw_node.raft.term {
            return Ok(());
        }
        let last = self.last_index();
        ensure(
            message.index <= last && message.reject_hint <= last,
            "follower reports entries that were never sent",
        )?;
        ensure(message.commit <= last, "follower reports a commit index beyond the log")?;
        ensure(message.context.is_empty() || message.context == UNCOUNTED, "unexpected context")
    }
}

/// Checks the membership that a snapshot contains.
fn check_conf_state(conf: &ConfState) -> ValidationResult {
    ensure(!conf.voters.is_empty(), "no voters")?;
    ensure(
        conf.voters_outgoing.is_empty() && conf.learners_next.is_empty(),
        "membership change is incomplete",
    )?;
    let mut members: Vec<u64> = conf.voters.iter().chain(&conf.learners).copied().collect();
    ensure(members.len() <= MAX_MEMBERS && !members.contains(&0), "invalid or too many members")?;
    members.sort_unstable();
    ensure(members.windows(2).all(|pair| pair[0] != pair[1]), "duplicate member")
}
