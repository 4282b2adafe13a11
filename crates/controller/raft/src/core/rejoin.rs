//! Lets a member whose raft state is new or incomplete rejoin the quorum safely (ADR 0025).
//!
//! Raft assumes that a voter never forgets its vote or the entries that it has acknowledged. A member that
//! has lost them, for example with its disk, could vote twice in one term, or help elect a leader that lacks
//! a committed entry. Rejoining begins when startup finds no usable raft state, which includes the first
//! startup, or when a leader's heartbeat shows that acknowledged entries are missing. It has these steps:
//!
//! 1. The member follows a leader but does not campaign. It marks its acknowledgements as [`UNCOUNTED`], so
//!    that the leader sends it entries without counting it toward commits.
//! 2. It asks all other voters for a *report* with their term and the end of their log ([`VoterReports`]).
//! 3. It adopts the highest reported term, and treats its vote in that term as already cast.
//! 4. Once all voters have reported, the most advanced log end is its *goal*, which covers every entry that
//!    it may have acknowledged. From then on it votes, but only for candidates whose log reaches the goal.
//! 5. It has rejoined when its own log reaches the goal. If only its own metadata log does, it adopts that
//!    log (`adopt.rs`).
//!
//! The requests and the reports reuse the message types `MsgReadIndex` and `MsgReadIndexResp`, and are never
//! passed to raft-rs.

use ottla_state_machine::{Ctx, StateMachine};
use ottla_types::{LeaderEpoch, Millis};
use raft::{
    INVALID_ID, ProgressState, Storage,
    eraftpb::{Message, MessageType},
};
use uuid::Uuid;

use super::Core;
use crate::{
    RaftError, Voter, VoterEndpoint, node_of, raft_id,
    reports::{Position, Report, VoterReports},
};

/// Context of a response that must not count towards a commit.
pub(super) const UNCOUNTED: &[u8] = b"rejoins";
/// Time in milliseconds before the first warning about a member that cannot rejoin.
const FIRST_WARNING_MS: i64 = 5_000;
/// Time in milliseconds between two such warnings.
const WARNING_INTERVAL_MS: i64 = 30_000;

/// State of a member that has not rejoined yet.
pub(super) struct Rejoining {
    reports: VoterReports,
    /// Random number that each report must echo, so that reports from before the state was lost are ignored.
    nonce: [u8; 8],
    next_warning: Millis,
    /// The end of the metadata log, which may be ahead of raft's log.
    log_position: Position,
    /// False if the metadata log lacks records that this member has had, or has an impossible epoch.
    is_log_complete: bool,
    /// The voters at the end of the metadata log, which apply while raft knows none.
    log_voters: Vec<Voter>,
}

impl Rejoining {
    fn new(raft_id: u64, ctx: &mut Ctx<'_>) -> Self {
        let nonce = (ctx.rng)().to_be_bytes();
        Self {
            reports: VoterReports::new(raft_id),
            nonce,
            next_warning: ctx.now.plus(FIRST_WARNING_MS),
            log_position: Position::default(),
            is_log_complete: false,
            log_voters: Vec::new(),
        }
    }
}

/// Marks the responses to a leader, so that the leader does not count them.
pub(super) fn mark_uncounted(messages: &mut [Message]) {
    for message in messages {
        if matches!(message.msg_type(), MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse) {
            message.context = UNCOUNTED.to_vec();
        }
    }
}

impl<M: StateMachine> Core<M> {
    /// True while this member does not count as a voter, because its raft state is new or was incomplete.
    pub fn is_rejoining(&self) -> bool {
        self.rejoining.is_some()
    }

    /// Starts rejoining, or continues after raft's log was discarded, with what the metadata log knows.
    pub(super) fn begin_rejoin(&mut self, ctx: &mut Ctx<'_>) -> Result<(), RaftError> {
        let mut quorum = self.membership.clone();
        let mut epoch = self.last_epoch;
        self.log.read(self.high_watermark, &mut |batch| {
            let offset = batch.header.base_offset;
            epoch = batch.header.partition_leader_epoch;
            quorum.apply_batch(&batch).map_err(|why| RaftError::InvalidRecords { offset, why })
        })?;
        // No checksum covers an epoch, but it cannot be later than this member's term. A lost term counts
        // too, so that voters with empty disks cannot start a new cluster next to the existing one.
        let epoch = u64::from(epoch.unsigned_abs());
        let term = epoch.min(self.raw_node.raft.term).max(self.raw_node.store().lost_term().unwrap_or(0));
        let rejoining = self.rejoining.get_or_insert_with(|| Rejoining::new(self.raft_id, ctx));
        rejoining.log_position = Position { term, offset: self.log.end(), index: 0 };
        rejoining.is_log_complete = term == epoch;
        rejoining.log_voters = quorum.voters;
        Ok(())
    }

    /// Notes that the metadata log is no longer ahead of raft's log.
    pub(super) fn forget_log_position(&mut self) {
        if let Some(rejoining) = &mut self.rejoining {
            rejoining.log_position = Position::default();
        }
    }

    /// Returns the raft id and the endpoints of each voter at the end of the metadata log, while rejoining.
    /// Until a voter has reported its raft id, that id is assumed to be of the same kind as this member's.
    pub(super) fn log_voter_addresses(&self) -> impl Iterator<Item = (u64, Vec<VoterEndpoint>)> {
        let is_plain = self.raft_id == raft_id(self.options.node_id, Uuid::nil());
        self.rejoining.iter().flat_map(|rejoining| &rejoining.log_voters).map(move |voter| {
            let guess = raft_id(voter.id, if is_plain { Uuid::nil() } else { voter.directory_id });
            (self.voter_changes.reported_raft_id(voter).unwrap_or(guess), voter.endpoints.clone())
        })
    }

    /// Returns the raft ids of the voters at the end of the metadata log.
    pub(super) fn log_voters(&self) -> Vec<u64> {
        self.log_voter_addresses().map(|(raft_id, _)| raft_id).collect()
    }

    /// Returns the voters that this member knows of. A metadata log that names no other voter has lost its
    /// end, so it does not count.
    fn known_voters(&self) -> Vec<u64> {
        match (&self.conf_state().voters, self.log_voters()) {
            (voters, in_log) if voters.is_empty() && in_log != [self.raft_id] => in_log,
            (voters, _) => voters.clone(),
        }
    }

    /// True if this member is a voter whose metadata log is ahead of all other logs.
    pub(super) fn must_adopt(&self) -> bool {
        let Some(rejoining) = self.rejoining.as_ref().filter(|it| it.is_log_complete) else { return false };
        let voters = self.log_voters();
        self.raw_node.raft.leader_id == INVALID_ID
            && voters.len() > 1
            && voters.contains(&self.raft_id)
            && rejoining.reports.must_adopt(self.position(), &voters)
    }

    /// Applies the rules of rejoining to a valid message. Returns the message if raft-rs may see it.
    pub(super) fn filter_for_rejoin(&mut self, mut message: Message, ctx: &mut Ctx<'_>) -> Option<Message> {
        if self.rejoining.is_none() && self.proves_loss(&message) {
            tracing::warn!(
                "This controller has lost entries that it had acknowledged to the leader. It does not vote \
                 until it has them again"
            );
            self.rejoining = Some(Rejoining::new(self.raft_id, ctx));
        }
        if let Some(rejoining) = &mut self.rejoining {
            rejoining.reports.record_sender(message.from);
        }
        match message.msg_type() {
            MessageType::MsgReadIndex => self.send_report(message),
            MessageType::MsgReadIndexResp => self.record_report(&message),
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse
                if message.context == UNCOUNTED =>
            {
                message.context.clear();
                self.record_contact(message.from, ctx);
                return self.handle_uncounted_response(message);
            }
            _ if self.rejoining.is_none() => return Some(message),
            // A rejoining member must not campaign, even if the leader asks it to.
            MessageType::MsgTimeoutNow => {}
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                // Consider only a candidate whose log reaches the goal, because it has every entry that this
                // member may have acknowledged.
                let candidate = position_in(&message);
                return self.goal().is_some_and(|goal| candidate >= goal).then_some(message);
            }
            // Ignore the heartbeat's commit index, which is based on acknowledgements from before the loss.
            MessageType::MsgHeartbeat => return Some(Message { commit: 0, ..message }),
            _ => return Some(message),
        }
        None
    }

    /// True if the message shows that this member has lost entries that it acknowledged. raft-rs would panic
    /// on such a message.
    fn proves_loss(&self, message: &Message) -> bool {
        let raft = &self.raw_node.raft;
        message.msg_type() == MessageType::MsgHeartbeat
            && message.term >= raft.term
            && message.commit > raft.raft_log.last_index()
    }

    /// Returns the end of raft's stored log.
    pub(super) fn raft_position(&self) -> Position {
        let store = self.raw_node.store();
        match store.last_entry_index() {
            0 => Position::default(),
            index => Position {
                term: store.term(index).unwrap_or(0),
                offset: self.end_offset_after_entry(index),
                index,
            },
        }
    }

    /// Returns the end of raft's log, or of the metadata log if that is ahead.
    fn position(&self) -> Position {
        self.raft_position().max(self.rejoining.as_ref().map(|it| it.log_position).unwrap_or_default())
    }

    /// Returns the position that this member's log must reach; `None` while reports are missing.
    fn goal(&self) -> Option<Position> {
        let goal = self.rejoining.as_ref()?.reports.goal(&self.known_voters())?;
        Some(goal.max(self.position()))
    }

    /// Asks the voters and the leader for their reports. Warns if this member has waited for long.
    pub(super) fn ask_for_reports(&mut self, now: Millis) {
        let voters = self.known_voters();
        let Some(rejoining) = &mut self.rejoining else { return };
        if now >= rejoining.next_warning {
            rejoining.next_warning = now.plus(WARNING_INTERVAL_MS);
            warn_of_wait(&rejoining.reports.missing(&voters));
            if self.raw_node.raft.leader_id == INVALID_ID && rejoining.reports.disagree(&voters) {
                tracing::warn!(
                    "The controllers disagree about the voters, because a change of them is unfinished. If \
                     they have just switched from Kafka and elect no leader, start Kafka on all of them \
                     again. Switch when kafka-metadata-quorum.sh describe --replication shows the intended \
                     voters without lag. No metadata is lost"
                );
            }
        }
        let mut recipients = rejoining.reports.recipients(&voters);
        recipients.extend(Some(self.raw_node.raft.leader_id).filter(|id| *id != INVALID_ID));
        self.own_messages.extend(recipients.into_iter().map(|to| Message {
            msg_type: MessageType::MsgReadIndex.into(),
            from: self.raft_id,
            to,
            commit: self.high_watermark.unsigned_abs(),
            commit_term: self.last_epoch.unsigned_abs().into(),
            context: rejoining.nonce.to_vec(),
            ..Message::default()
        }));
    }

    /// Responds to a rejoining member's request for a report.
    fn send_report(&mut self, request: Message) {
        let epoch = LeaderEpoch::try_from(request.commit_term).unwrap_or(0);
        self.learn_commit(request.commit.cast_signed(), epoch);
        let Position { term: log_term, offset, index } = self.position();
        let mut report = Message {
            msg_type: MessageType::MsgReadIndexResp.into(),
            from: self.raft_id,
            to: request.from,
            term: self.raw_node.raft.term,
            log_term,
            index,
            reject_hint: offset.unsigned_abs(),
            // `reject` means that the list of voters may be outdated. See `Report::is_final`.
            reject: !self.is_leader() || self.raw_node.raft.has_pending_conf(),
            context: request.context,
            ..Message::default()
        };
        report.mut_snapshot().mut_metadata().mut_conf_state().voters = self.known_voters();
        self.own_messages.push(report);
    }

    /// Records another member's report if it echoes this member's nonce, and adopts the term of that member's
    /// first report.
    fn record_report(&mut self, message: &Message) {
        let Some(rejoining) = self.rejoining.as_mut().filter(|own| message.context == own.nonce) else {
            return;
        };
        let raft = &mut self.raw_node.raft;
        let report = Report {
            position: position_in(message),
            voters: message.get_snapshot().get_metadata().get_conf_state().voters.clone(),
            is_final: !message.reject && message.term >= raft.term,
        };
        // Only a member's first report can affect the term and the vote. A report with term 0 or an outdated
        // term affects neither.
        if !rejoining.reports.record(message.from, report) || message.term < raft.term.max(1) {
            return;
        }
        if message.term > raft.term {
            raft.become_follower(message.term, INVALID_ID);
        }
        // This member may have voted in that term before the loss. Recording a vote for itself prevents it
        // from voting a second time.
        if raft.vote == INVALID_ID {
            raft.vote = self.raft_id;
        }
    }

    /// Completes the rejoin once the log has reached the goal. Raft's entries and vote must be on disk.
    pub(super) fn update_rejoining(&mut self) -> Result<(), RaftError> {
        let log = &self.raw_node.raft.raft_log;
        let own = self.raft_position();
        // Entries that are committed but not applied may change the voters.
        if log.applied < log.committed || self.goal().is_none_or(|goal| own < goal) {
            return Ok(());
        }
        self.raw_node.mut_store().set_rejoining(false)?;
        self.rejoining = None;
        self.raw_node.raft.election_elapsed = 0;
        tracing::info!(
            "[RaftManager id={}] This controller has caught up with the other voters",
            self.options.node_id
        );
        Ok(())
    }

    /// Handles a response from a rejoining member. The leader sends it entries, but keeps its matched index
    /// at 0, so that it does not count toward commits. Returns the response if raft-rs may see it.
    fn handle_uncounted_response(&mut self, response: Message) -> Option<Message> {
        if !self.is_leader() || response.term != self.raw_node.raft.term {
            return Some(response);
        }
        let last = self.raw_node.raft.raft_log.last_index();
        let progress = self.raw_node.raft.mut_prs().get_mut(response.from)?;
        if progress.matched > 0 {
            // The member has lost entries. Without this reset, raft-rs would never send them again.
            progress.matched = 0;
            progress.become_probe();
            progress.next_idx = last + 1;
        }
        if response.reject {
            // The member may have rejected the cached snapshot because it is older than the member's metadata
            // log. Drop that snapshot, so that the next one is built from the current state.
            self.raw_node.mut_store().drop_snapshot();
            return Some(response);
        }
        if response.msg_type() == MessageType::MsgHeartbeatResponse {
            return Some(response);
        }
        // raft-rs would raise the matched index for a successful append, so send the next entries here
        // instead.
        progress.recent_active = true;
        if response.index >= progress.next_idx {
            progress.become_probe();
            progress.next_idx = response.index + 1;
            self.raw_node.raft.send_append(response.from);
        } else if progress.state == ProgressState::Probe {
            progress.resume();
        }
        None
    }
}

/// Returns the end of the sender's log, from a report or a request for a vote.
fn position_in(message: &Message) -> Position {
    Position { term: message.log_term, offset: message.reject_hint.cast_signed(), index: message.index }
}

/// Logs why this member cannot rejoin. `missing` are the voters that have not reported.
fn warn_of_wait(missing: &[u64]) {
    let nodes: Vec<_> = missing.iter().filter_map(|id| node_of(*id)).collect();
    if nodes.is_empty() {
        tracing::warn!(
            "This controller does not vote yet. It waits for the metadata of an active controller"
        );
    } else {
        tracing::warn!(
            "This controller does not vote yet, because its raft state is new or incomplete. It needs an \
             answer from every voter. Start these controllers: {nodes:?}. If they run, read their logs. If one \
             has a new disk and a dynamic quorum is switching from Kafka, start Kafka again, replace that \
             voter, and then repeat the switch"
        );
    }
}
