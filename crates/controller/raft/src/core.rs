//! One controller's member of the metadata quorum, built on raft-rs, without thread, clock or disk.
//!
//! The member replicates a [`StateMachine`], called "the machine" in this crate; in production it is the
//! controller. The member has two logs: raft's own log of entries, and the Kafka-format metadata log, which
//! has the batch of each entry (`write.rs`). On the leader, a command passes through these steps:
//!
//! 1. The machine *decides* it, which yields records and a response. The records are proposed as a raft
//!    entry.
//! 2. Once the entry is committed, every member applies the records.
//! 3. The response is emitted, with the token that the caller gave the command.
//!
//! The caller is the driver thread (`driver.rs`) or a simulation. It works in *rounds*: it passes events to
//! the core, and then calls [`Core::process`], which emits the effects as [`Output`]. Time and random numbers
//! come with every call ([`Ctx`]), and persistent data is behind [`Disk`]. The core emits a message that
//! acknowledges written data only after the disk has fsynced that data. To simulate a crash, drop the core
//! and open another one on the same disk.
//!
//! Raft-rs identifies members by a *raft id*, which is derived from the node id and the id of the metadata
//! directory. A member whose raft state is new or incomplete is *rejoining*: it follows the leader, but does
//! not count as a voter until it has caught up (`rejoin.rs`).

use std::collections::{BTreeSet, HashMap, VecDeque};

use ottla_state_machine::{Ctx, Decision, Replicated, RequestToken, StateMachine};
use ottla_types::{ApiError, LeaderEpoch, Millis, NodeId, Offset};
use raft::{
    Config, RawNode, StateRole,
    eraftpb::{ConfState, Message, MessageType},
};

use crate::{
    Codec, Disk, Membership, MetadataLog, Options, RaftError, Status, SubmitError, VoterEndpoint,
    disk::Files,
    ids::node_of,
    logger::logger,
    recover::{Recovered, recover},
    store::RaftStore,
    stranded::StrandedObservers,
};

mod adopt;
mod decide;
mod guard;
mod handover;
mod leadership;
mod ready;
mod rejoin;
mod replace;
mod snapshots;
mod time;
mod upgrade;
mod view;
mod voters;
mod write;

pub(crate) use adopt::generation_start;
pub use view::{QuorumView, ReplicaView};
pub use voters::{PeerInfo, VoterChange};

/// Effects of a round, in the order in which they must happen.
pub enum Output<'a, M: StateMachine> {
    /// Messages for other members. They may be lost.
    Send(Vec<Message>),
    /// The committed state changed.
    Committed(&'a M::State),
    /// A decision was committed, and this line was written to the audit log.
    Audited(ottla_state_machine::AuditLine),
    /// Answer to a command. Every token gets exactly one answer, at the latest when the core stops.
    Response(RequestToken, Result<M::Response, SubmitError>),
    /// Answer to a change of the voters.
    VoterChangeResult(RequestToken, Result<(), ApiError>),
    /// New addresses of members: raft id and endpoints to try.
    Addresses(Vec<(u64, Vec<VoterEndpoint>)>),
}

/// Receives the effects of a round.
pub type Sink<'a, M> = dyn FnMut(Output<'_, M>) + 'a;

/// A member of the quorum.
pub struct Core<M: StateMachine> {
    options: Options,
    codec: Codec<M>,
    raw_node: RawNode<RaftStore>,
    machine: Replicated<M>,
    log: Box<dyn MetadataLog>,
    files: Box<dyn Files>,
    /// Raft id of this member.
    raft_id: u64,
    /// Voters as of the last applied entry.
    membership: Membership,
    /// Accepted commands without an answer yet.
    pending_commands: BTreeSet<RequestToken>,
    /// Responses that the next round emits.
    responses: VecDeque<(RequestToken, Result<M::Response, SubmitError>)>,
    voter_changes: voters::VoterChanges,
    /// The last term in which this member, as leader, proposed the leader change record that opens a term.
    opened_term: u64,
    /// Index and term of the last applied entry.
    applied: (u64, u64),
    /// End offset of the applied batches in the metadata log.
    high_watermark: Offset,
    /// Epoch and time of the last applied batch.
    last_epoch: LeaderEpoch,
    last_timestamp: Millis,
    timers: time::Timers,
    snapshots: snapshots::SnapshotState,
    /// End offsets in the metadata log of all unapplied and some applied entries, by index. Never empty.
    end_offsets: VecDeque<(u64, Offset)>,
    /// Points at which raft's log may be compacted.
    compaction_points: snapshots::CompactionPoints,
    /// The leader's last contact with each member, by raft id.
    contacts: HashMap<u64, view::Contact>,
    /// `Some` while this member must not count as a voter.
    rejoining: Option<rejoin::Rejoining>,
    /// True if raft's log must be discarded, because the leader's has another generation (`adopt.rs`).
    must_discard: bool,
    /// Messages that this crate generates itself, rather than raft-rs. They are sent in the next round.
    own_messages: Vec<Message>,
    /// Tracks observers that can reach a follower but not this leader.
    stranded: StrandedObservers,
    /// Earliest time at which this leader may again hand over to a follower that more observers can reach, on
    /// the clock [`time::Timers::awake`].
    next_handover: Millis,
    /// True once this member is shutting down. It accepts no commands, and transfers its leadership if it
    /// leads.
    is_resigning: bool,
    /// The leader and epoch in Kafka's `quorum-state` file.
    recorded: (Option<NodeId>, LeaderEpoch),
    /// The last epoch in which a write of that file failed, so that the error is logged only once.
    failed_epoch: Option<LeaderEpoch>,
    /// Reason of the last rejected message, so that a rejection is logged only once although several members
    /// resend their messages many times a second.
    last_refusal: Option<String>,
}

/// Returns the leader epoch of a raft term. Kafka's epochs have 32 bits; messages with larger terms are
/// rejected.
pub(crate) fn epoch_of(term: u64) -> LeaderEpoch {
    LeaderEpoch::try_from(term).expect("messages with larger terms are rejected")
}

/// Starts raft-rs on a store whose entries are applied up to the index `applied`.
fn open_raft(store: RaftStore, applied: u64, timers: &time::Timers) -> Result<RawNode<RaftStore>, RaftError> {
    let config = Config {
        id: store.raft_id(),
        election_tick: timers.leader_ticks,
        heartbeat_tick: time::HEARTBEAT_TICKS,
        applied,
        max_size_per_msg: 1 << 20,
        max_inflight_msgs: 64,
        check_quorum: true,
        pre_vote: true,
        ..Config::default()
    };
    Ok(RawNode::new(&config, store, &logger())?)
}

/// Removes the empty entry with which raft-rs opens a term, if the leader change record does not follow it in
/// this message. The leader then sends the two together.
///
/// Committing that entry commits those of earlier terms. It has no batch, so Kafka would not see the new
/// epoch in the metadata logs, and could elect a voter that replaces these entries.
fn hold_back_empty_entry(append: &mut Message) {
    let term = append.term;
    append.entries.pop_if(|last| last.data.is_empty() && last.term == term);
}

impl<M: StateMachine> Core<M> {
    /// Opens a member and recovers its state from disk.
    ///
    /// # Errors
    /// If the disk cannot be read, or if a single voter has lost records.
    pub fn open(
        options: Options,
        codec: Codec<M>,
        initial: M::State,
        disk: Disk,
        ctx: &mut Ctx<'_>,
    ) -> Result<Self, RaftError> {
        let recovered = recover(&codec, initial, disk, &options)?;
        let Recovered { replayed, store, log, files, entry_ends, applied, recorded_epoch } = recovered;
        let timers = time::Timers::new(&options, ctx);
        let mut compaction_points = snapshots::CompactionPoints::new(entry_ends[0], options.max_entries);
        for end in entry_ends.iter().take_while(|end| end.index <= applied.index) {
            compaction_points.entry_applied(*end);
        }
        let mut core = Self {
            codec,
            raft_id: store.raft_id(),
            raw_node: open_raft(store, applied.index, &timers)?,
            machine: Replicated::new(replayed.state),
            log,
            files,
            membership: replayed.quorum,
            pending_commands: BTreeSet::new(),
            responses: VecDeque::new(),
            voter_changes: voters::VoterChanges::default(),
            opened_term: 0,
            applied: (applied.index, applied.term),
            high_watermark: applied.offset,
            last_epoch: replayed.epoch,
            last_timestamp: replayed.timestamp,
            stranded: StrandedObservers::new(timers.fetch_timeout_ms),
            timers,
            snapshots: snapshots::SnapshotState::new(replayed.snapshot, replayed.bytes, ctx.now),
            end_offsets: entry_ends.iter().map(|end| (end.index, end.offset)).collect(),
            compaction_points,
            contacts: HashMap::new(),
            rejoining: None,
            must_discard: false,
            own_messages: Vec::new(),
            next_handover: Millis(0),
            is_resigning: false,
            recorded: (None, recorded_epoch),
            failed_epoch: None,
            last_refusal: None,
            options,
        };
        if core.raw_node.store().lost_term().is_some() {
            core.begin_rejoin(ctx)?;
        }
        core.reseed_jitter(ctx);
        if core.is_sole_voter() {
            core.raw_node.campaign()?;
        }
        Ok(core)
    }

    /// Returns the committed state.
    pub fn committed(&self) -> &M::State {
        self.machine.committed()
    }

    /// Returns the Kafka-format log. It is committed up to [`Status::high_watermark`].
    pub fn log(&self) -> &dyn MetadataLog {
        &*self.log
    }

    /// Returns the voters as of the last applied entry.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns the raft id of this member.
    pub fn raft_id(&self) -> u64 {
        self.raft_id
    }

    /// Returns this member's view of the quorum.
    pub fn status(&self) -> Status {
        Status {
            leader: self.leader(),
            epoch: epoch_of(self.raw_node.raft.term),
            is_active: self.machine.is_active(),
            awaits_vote: self.awaits_vote(),
            high_watermark: self.high_watermark,
            kraft_version: self.membership.kraft_version,
            error: None,
        }
    }

    /// True if this member is rejoining, or cannot vote although its node id is in the list of voters.
    fn awaits_vote(&self) -> bool {
        let is_named = self.membership.voters.iter().any(|voter| voter.id == self.options.node_id);
        self.is_rejoining() || (is_named && !self.conf_state().voters.contains(&self.raft_id))
    }

    /// Returns the leader's node id, if this member knows a leader.
    pub fn leader(&self) -> Option<NodeId> {
        node_of(self.raw_node.raft.leader_id)
    }

    fn is_leader(&self) -> bool {
        self.raw_node.raft.state == StateRole::Leader
    }

    /// Returns raft's own list of the voters and learners, by raft id.
    fn conf_state(&self) -> &ConfState {
        self.raw_node.store().conf_state()
    }

    fn is_sole_voter(&self) -> bool {
        let conf = self.conf_state();
        conf.voters == [self.raft_id] && conf.voters_outgoing.is_empty() && !self.is_rejoining()
    }

    /// True if this member needs no timers: it is a single voter without learners.
    fn needs_no_ticks(&self) -> bool {
        self.is_sole_voter() && self.conf_state().learners.is_empty()
    }

    /// Handles a message from another member. An invalid message is dropped, as if the network had lost it.
    pub fn step(&mut self, message: Message, ctx: &mut Ctx<'_>) {
        if let Err(why) = self.check_message(&message) {
            let kind = message.msg_type;
            let node = node_of(message.from).unwrap_or(-1);
            if self.last_refusal.as_ref() != Some(&why) {
                tracing::warn!("Rejected a raft message of type {kind} from node {node}: {why}");
                self.last_refusal = Some(why);
            }
            return;
        }
        let Some(message) = self.filter_for_rejoin(message, ctx) else { return };
        let Some(mut message) = self.filter_by_generation(message) else { return };
        let from = message.from;
        let raft = &self.raw_node.raft;
        match message.msg_type() {
            // Ottla reuses this type for a follower's report that an observer has contacted it.
            MessageType::MsgUnreachable => return self.record_observer_report(&message),
            MessageType::MsgAppend => hold_back_empty_entry(&mut message),
            // A pre-vote from the leader means that it has resigned or restarted, so its followers need not
            // wait for the election timeout.
            MessageType::MsgRequestPreVote if from == raft.leader_id && message.term > raft.term => {
                self.forget_leader();
            }
            _ => {}
        }
        if let Err(error) = self.raw_node.step(message) {
            tracing::debug!("raft-rs rejected a message: {error}");
            return;
        }
        self.record_contact(from, ctx);
    }

    /// Reports that a message to a member was not delivered.
    pub fn report_unreachable(&mut self, to: u64) {
        self.raw_node.report_unreachable(to);
    }

    /// Reports whether a message with a snapshot reached a member. Call this for every such message: until
    /// then, raft sends nothing else to the member.
    pub fn report_snapshot(&mut self, to: u64, delivered: bool) {
        let status = if delivered { raft::SnapshotStatus::Finish } else { raft::SnapshotStatus::Failure };
        self.raw_node.report_snapshot(to, status);
    }

    /// Passes a command to the machine. `token` identifies the answer and must not be reused.
    pub fn command(&mut self, token: RequestToken, command: M::Command, ctx: &mut Ctx<'_>) {
        debug_assert!(!self.pending_commands.contains(&token), "a token is not reused");
        if !self.machine.is_active() || self.is_resigning {
            let leader = self.leader().filter(|id| *id != self.options.node_id);
            self.responses.push_back((token, Err(SubmitError::NotLeader { leader })));
            return;
        }
        self.pending_commands.insert(token);
        self.decide(token, command, ctx);
    }

    fn respond(&mut self, token: RequestToken, response: Result<M::Response, SubmitError>) {
        if self.pending_commands.remove(&token) {
            self.responses.push_back((token, response));
        }
    }

    /// Fails all accepted commands that have no response yet.
    fn fail_pending_commands(&mut self, error: SubmitError) {
        let waiting = std::mem::take(&mut self.pending_commands);
        self.responses.extend(waiting.into_iter().map(|token| (token, Err(error))));
    }

    /// Emits the pending responses, and the members' addresses if they have changed.
    fn send_responses(&mut self, out: &mut Sink<'_, M>) {
        while let Some((token, response)) = self.responses.pop_front() {
            out(Output::Response(token, response));
        }
        while let Some((token, response)) = self.voter_changes.responses.pop_front() {
            out(Output::VoterChangeResult(token, response));
        }
        if let Some(addresses) = self.new_addresses() {
            out(Output::Addresses(addresses));
        }
    }

    /// Ends a round: advances the timers, writes and applies entries, and emits the effects of all events and
    /// commands that were passed in.
    ///
    /// # Errors
    /// If the disk fails or holds unreadable data. The core must not be used after that.
    pub fn process(&mut self, ctx: &mut Ctx<'_>, out: &mut Sink<'_, M>) -> Result<(), RaftError> {
        if self.is_rejoining() {
            // Record this durably first, so that a restart does not restore the vote prematurely.
            self.raw_node.mut_store().set_rejoining(true)?;
        }
        loop {
            self.tick(ctx);
            self.update_leadership(ctx)?;
            for command in self.machine.due(ctx.now) {
                // The machine's own timers created this command, so no caller waits for token 0.
                self.decide(RequestToken(0), command, ctx);
            }
            while let Some((token, response)) = self.machine.poll_response() {
                self.respond(token, Ok(response));
            }
            self.advance_voter_change(ctx)?;
            self.send_responses(out);
            if self.raw_node.has_ready() {
                let leader =
                    Some(self.raw_node.raft.leader_id).filter(|id| self.conf_state().voters.contains(id));
                self.handle_ready(ctx.now, out)?;
                // A leader that has removed itself resigns, so its followers need not wait for it.
                if !self.is_leader() && leader.is_some_and(|id| !self.conf_state().voters.contains(&id)) {
                    self.replace_leader(ctx);
                }
            } else if !self.replace_raft_log(ctx)? && !self.campaign_alone()? {
                break;
            }
        }
        // Raft has no pending writes at this point, so a rejoin that has reached its goal can complete.
        self.update_rejoining()?;
        let messages = std::mem::take(&mut self.own_messages);
        self.transmit(messages, out);
        self.record_epoch();
        self.set_alarm(ctx.now);
        self.maintain_logs(ctx)
    }

    /// Stops the member: answers all waiting callers and syncs the metadata log.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn stop(&mut self, out: &mut Sink<'_, M>) -> Result<(), RaftError> {
        self.machine.stop_leading();
        self.fail_pending_commands(SubmitError::Stopped);
        self.abandon_changes();
        self.send_responses(out);
        self.log.sync()
    }

    /// Applies the records of a control batch to the speculative state, which includes uncommitted decisions.
    fn accept_batch(&mut self, batch: &bytes::Bytes) -> Result<(), RaftError> {
        let bad = |why| RaftError::InvalidRecords { offset: self.log.end(), why };
        let batch = ottla_records::Batch::parse(batch, 0).expect("this member built the batch");
        let records = (self.codec.decode)(&batch, epoch_of(self.raw_node.raft.term)).map_err(bad)?;
        self.machine.accept(Decision { records, responses: Vec::new() });
        Ok(())
    }
}
