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
//! 5. It has rejoined when its own log reaches the goal.
//!
//! The requests and the reports reuse the message types `MsgReadIndex` and `MsgReadIndexResp`, and are never
//! passed to raft-rs.

use ottla_state_machine::{Ctx, StateMachine};
use ottla_types::Millis;
use raft::{
    INVALID_ID, ProgressState,
    eraftpb::{Message, MessageType},
};

use super::Core;
use crate::{
    RaftError, node_of,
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
}

impl Rejoining {
    pub(super) fn new(raft_id: u64, ctx: &mut Ctx<'_>) -> Self {
        let nonce = (ctx.rng)().to_be_bytes();
        Self { reports: VoterReports::new(raft_id), nonce, next_warning: ctx.now.plus(FIRST_WARNING_MS) }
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
                let candidate = Position { term: message.log_term, index: message.index };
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

    /// Returns the end of raft's log. If that log is empty, the member reports the last term of its metadata
    /// log instead, so that voters with empty disks cannot start a new cluster next to the existing one.
    fn position(&self) -> Position {
        let log = &self.raw_node.raft.raft_log;
        match log.last_index() {
            0 => Position { term: self.raw_node.store().lost_term().unwrap_or(0), index: 0 },
            index => Position { term: log.last_term(), index },
        }
    }

    /// Returns the position that this member's log must reach; `None` while reports are missing.
    fn goal(&self) -> Option<Position> {
        let goal = self.rejoining.as_ref()?.reports.goal(&self.conf_state().voters)?;
        Some(goal.max(self.position()))
    }

    /// Asks the voters and the leader for their reports. Warns if this member has waited for long.
    pub(super) fn ask_for_reports(&mut self, now: Millis) {
        let Some(rejoining) = &mut self.rejoining else { return };
        let voters = &self.raw_node.store().conf_state().voters;
        if now >= rejoining.next_warning {
            rejoining.next_warning = now.plus(WARNING_INTERVAL_MS);
            warn_of_wait(&rejoining.reports.missing(voters), self.raw_node.store().lost_term());
        }
        let mut recipients = rejoining.reports.recipients(voters);
        recipients.extend(Some(self.raw_node.raft.leader_id).filter(|id| *id != INVALID_ID));
        self.own_messages.extend(recipients.into_iter().map(|to| Message {
            msg_type: MessageType::MsgReadIndex.into(),
            from: self.raft_id,
            to,
            context: rejoining.nonce.to_vec(),
            ..Message::default()
        }));
    }

    /// Responds to a rejoining member's request for a report.
    fn send_report(&mut self, request: Message) {
        let Position { term: log_term, index } = self.position();
        let mut report = Message {
            msg_type: MessageType::MsgReadIndexResp.into(),
            from: self.raft_id,
            to: request.from,
            term: self.raw_node.raft.term,
            log_term,
            index,
            // `reject` means that the list of voters may be outdated. See `Report::is_final`.
            reject: !self.is_leader() || self.raw_node.raft.has_pending_conf(),
            context: request.context,
            ..Message::default()
        };
        report.mut_snapshot().mut_metadata().set_conf_state(self.conf_state().clone());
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
            position: Position { term: message.log_term, index: message.index },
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
        let own = Position { term: log.last_term(), index: log.last_index() };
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

/// Logs why this member cannot rejoin. `lost_term` is above 0 if it has a metadata log from before.
fn warn_of_wait(missing: &[u64], lost_term: Option<u64>) {
    let nodes: Vec<_> = missing.iter().filter_map(|id| node_of(*id)).collect();
    if !nodes.is_empty() {
        tracing::warn!(
            "This controller does not vote yet, because its raft state is new or incomplete. It needs an \
             answer from every voter. Start these controllers: {nodes:?}. If they run, read their logs"
        );
    } else if lost_term.is_some_and(|term| term > 0) {
        tracing::warn!(
            "This controller does not vote yet. It waits for the metadata of an active controller. If all \
             controllers have lost their index stores, follow \"Lost index stores\" in docs/clusters.md. If \
             Kafka used their directories last, follow \"Several controllers\" in docs/migration.md"
        );
    }
}
