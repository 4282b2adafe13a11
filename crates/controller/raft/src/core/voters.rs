//! Changes of the metadata quorum's voters (KIP-853), which the leader makes one at a time.
//!
//! The membership is kept twice: in Kafka's voters record (`self.quorum`), and in the configuration of
//! raft-rs (`self.conf()`), which also has *learners*, members that replicate the log without a vote. Kafka's
//! tools show learners as observers. Raft-rs identifies members by a *raft id*, which is derived from the
//! node id and the directory id. A static or formerly static voter has a *plain* raft id, derived from the
//! node id alone.
//!
//! A requested change has up to two stages ([`Stage`]):
//!
//! 1. `Learning`, only when a voter is added: the node follows as a learner until it has caught up, and
//!    has shown since the request that it still runs.
//! 2. `Proposed`: the entry with the new voters record is in raft's log, and the request completes when that
//!    entry is applied. A removed voter continues as a learner.
//!
//! Every request between controllers contains the sender's ids and endpoints (`peers.rs`). Based on these,
//! the leader of a dynamic quorum also makes changes of its own: it adds unknown controllers as learners,
//! records changed endpoints, replaces a voter that has a new disk, and removes learners that have gone
//! silent.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use ottla_state_machine::{Ctx, RequestToken, StateMachine};
use ottla_types::{ApiError, ErrorCode, Millis, NodeId, show_id};
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2};
use uuid::Uuid;

use super::{Core, view};
use crate::{RaftError, Voter, control};

mod peers;

pub use peers::PeerInfo;

/// Time in milliseconds after which a silent learner is removed. Kafka forgets observers after the same time.
const LEARNER_EXPIRY_MS: i64 = 300_000;
/// Maximum number of entries by which a learner may lag when it is promoted to a voter.
const MAX_LAG_ENTRIES: u64 = 8;

/// A requested change of the voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoterChange {
    /// Adds a voter (`AddRaftVoter`).
    Add {
        /// Voter to add.
        voter: Voter,
        /// True if the answer waits until the change is committed.
        wait: bool,
        /// Time to catch up, in milliseconds. After that the request fails.
        timeout_ms: i64,
    },
    /// Removes a voter (`RemoveRaftVoter`).
    Remove {
        /// Node id.
        id: NodeId,
        /// Id of its metadata directory.
        directory_id: Uuid,
    },
    /// Changes a voter's endpoints (`UpdateRaftVoter`).
    Update {
        /// The voter with its new endpoints.
        voter: Voter,
    },
    /// Raises `kraft.version` (`UpdateFeatures`).
    Upgrade {
        /// New version.
        version: i16,
        /// True if the request only checks whether the upgrade is possible.
        validate_only: bool,
    },
}

/// Progress of a change of the voters.
pub(super) enum Stage {
    /// The new voter follows as a learner, or is about to. `since` is the time of the request, on the clock
    /// of [`view::Contact::at`].
    Learning { since: Millis },
    /// The change is proposed. It takes effect when the entry with this index is committed.
    Proposed(u64),
}

/// Change of the voters in progress.
struct PendingVoterChange {
    /// `None` if the leader makes the change on its own.
    token: Option<RequestToken>,
    change: VoterChange,
    deadline: Option<Millis>,
    stage: Stage,
}

/// The pending change of the voters, and what other nodes have reported about themselves.
#[derive(Default)]
pub(super) struct VoterChanges {
    pending: Option<PendingVoterChange>,
    pub(super) responses: VecDeque<(RequestToken, Result<(), ApiError>)>,
    pub(super) addresses_changed: bool,
    /// Identities and addresses that nodes reported, by raft id.
    peers: HashMap<u64, PeerInfo>,
    /// Raft ids that nodes reported for themselves, by node id and directory.
    raft_ids: HashMap<(NodeId, Uuid), u64>,
    addresses_sent: bool,
}

impl VoterChanges {
    /// Returns the identity and addresses that a member reported.
    pub(super) fn peer(&self, raft_id: u64) -> Option<&PeerInfo> {
        self.peers.get(&raft_id)
    }

    /// Returns the raft id that a voter has reported for itself.
    pub(super) fn reported_raft_id(&self, voter: &Voter) -> Option<u64> {
        self.raft_ids.get(&(voter.id, voter.directory_id)).copied()
    }

    fn finish(&mut self, result: Result<(), ApiError>) {
        if let Some(token) = self.pending.take().and_then(|pending| pending.token) {
            self.responses.push_back((token, result));
        }
    }
}

pub(super) fn refused<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, ApiError> {
    Err(ApiError::new(code, message.into()))
}

/// Formats a voter as Kafka's `ReplicaKey.toString`.
pub(super) fn replica_key(id: NodeId, directory: Uuid) -> String {
    format!("ReplicaKey(id={id}, directoryId={})", show_id(directory))
}

impl<M: StateMachine> Core<M> {
    /// Requests a change of the voters. `token` identifies the answer and must not be reused.
    pub fn change_voters(&mut self, token: RequestToken, change: VoterChange, ctx: &mut Ctx<'_>) {
        if let Err(error) = self.begin_change(Some(token), change, ctx) {
            self.voter_changes.responses.push_back((token, Err(error)));
        }
    }

    /// Checks a change and starts it. Kafka's errors and messages apply, because its tools print them.
    fn begin_change(
        &mut self,
        token: Option<RequestToken>,
        change: VoterChange,
        ctx: &mut Ctx<'_>,
    ) -> Result<(), ApiError> {
        if !self.machine.is_active() || self.is_resigning {
            return refused(ErrorCode::NOT_LEADER_OR_FOLLOWER, "This node does not lead the metadata quorum");
        }
        if self.voter_changes.pending.is_some() {
            return refused(
                ErrorCode::REQUEST_TIMED_OUT,
                "Request timed out waiting for leader to handle previous voter change request",
            );
        }
        if self.raw_node.raft.has_pending_conf() {
            return refused(
                ErrorCode::REQUEST_TIMED_OUT,
                "Request timed out waiting for leader to establish HWM and fence previous voter changes",
            );
        }
        let deadline = match &change {
            VoterChange::Add { timeout_ms, .. } => Some(ctx.now.plus((*timeout_ms).max(0))),
            _ => None,
        };
        let stage = match &change {
            VoterChange::Add { voter, .. } => Some(self.begin_add(voter)?),
            VoterChange::Remove { id, directory_id } => Some(self.begin_remove(*id, *directory_id, ctx)?),
            VoterChange::Update { voter } => self.begin_update(voter, ctx)?,
            VoterChange::Upgrade { version, validate_only } => {
                self.begin_upgrade(*version, *validate_only, ctx)?
            }
        };
        // Without a stage there is no entry to wait for, so the request succeeds immediately.
        let Some(stage) = stage else {
            self.voter_changes.responses.extend(token.map(|token| (token, Ok(()))));
            return Ok(());
        };
        self.voter_changes.pending = Some(PendingVoterChange { token, change, deadline, stage });
        self.voter_changes.addresses_changed = true;
        Ok(())
    }

    /// Refuses changes of static voters: `kraft.version` must be 1 first.
    fn check_dynamic_quorum(&self, doing: &str) -> Result<(), ApiError> {
        if self.membership.kraft_version > 0 {
            return Ok(());
        }
        refused(
            ErrorCode::UNSUPPORTED_VERSION,
            format!("Cluster doesn't support {doing} voter because the kraft.version feature is 0"),
        )
    }

    /// Starts adding a voter. It first has to catch up as a learner.
    fn begin_add(&mut self, voter: &Voter) -> Result<Stage, ApiError> {
        self.check_dynamic_quorum("adding")?;
        if self.membership.voter(voter.id).is_some() {
            let keys: Vec<_> = self
                .membership
                .voters
                .iter()
                .map(|voter| replica_key(voter.id, voter.directory_id))
                .collect();
            return refused(
                ErrorCode::DUPLICATE_VOTER,
                format!(
                    "The voter id for {} is already part of the set of voters [{}].",
                    replica_key(voter.id, voter.directory_id),
                    keys.join(", ")
                ),
            );
        }
        if voter.endpoints.is_empty() || voter.id < 0 {
            return refused(ErrorCode::INVALID_REQUEST, "Add voter request didn't include a valid voter");
        }
        Ok(Stage::Learning { since: self.timers.awake })
    }

    /// Starts removing a voter, which becomes a learner. The last voter cannot be removed.
    fn begin_remove(&mut self, id: NodeId, directory: Uuid, ctx: &Ctx<'_>) -> Result<Stage, ApiError> {
        self.check_dynamic_quorum("removing")?;
        let is_voter = self.membership.voter(id).is_some_and(|voter| voter.directory_id == directory);
        let raft_id = self.raft_id_of(id, directory);
        // While a voter with a new disk is being replaced, the voters record lists a member that cannot vote
        // yet. The last condition therefore checks raft's own list for the last real voter.
        if !is_voter || self.membership.voters.len() < 2 || self.conf_state().voters == [raft_id] {
            let keys: Vec<_> = self
                .membership
                .voters
                .iter()
                .map(|voter| replica_key(voter.id, voter.directory_id))
                .collect();
            return refused(
                ErrorCode::VOTER_NOT_FOUND,
                format!(
                    "Cannot remove voter {} from the set of voters [{}]",
                    replica_key(id, directory),
                    keys.join(", ")
                ),
            );
        }
        let remaining_voters: Vec<Voter> =
            self.membership.voters.iter().filter(|voter| voter.id != id).cloned().collect();
        self.propose_member(
            ConfChangeType::AddLearnerNode,
            raft_id,
            Some(control::voters(&remaining_voters, ctx.wall)),
        )
    }

    /// Changes a voter's endpoints. Returns `None` if there is nothing to log, as for static voters, which
    /// are not in the log.
    fn begin_update(&mut self, update: &Voter, ctx: &Ctx<'_>) -> Result<Option<Stage>, ApiError> {
        if update.endpoints.is_empty() {
            return refused(
                ErrorCode::INVALID_REQUEST,
                "Update voter request didn't include the endpoint for the default listener",
            );
        }
        let is_updated_voter = |voter: &Voter| {
            let has_same_directory =
                self.membership.kraft_version == 0 || voter.directory_id == update.directory_id;
            voter.id == update.id && has_same_directory
        };
        let Some(index) = self.membership.voters.iter().position(is_updated_voter) else {
            return refused(
                ErrorCode::VOTER_NOT_FOUND,
                format!(
                    "Cannot update voter {}: it is not in the set of voters",
                    replica_key(update.id, update.directory_id)
                ),
            );
        };
        if self.membership.voters[index].endpoints == update.endpoints {
            return Ok(None);
        }
        let mut voters = self.membership.voters.clone();
        voters[index].endpoints.clone_from(&update.endpoints);
        if self.membership.kraft_version == 0 {
            self.membership.voters = voters;
            self.voter_changes.addresses_changed = true;
            return Ok(None);
        }
        let batch = control::voters(&voters, ctx.wall);
        if self.raw_node.propose(Vec::new(), batch.to_vec()).is_err() {
            return refused(ErrorCode::NOT_LEADER_OR_FOLLOWER, "This node is transferring its leadership");
        }
        self.record_proposal(Some(batch)).map(Some)
    }

    /// Proposes a change of one member. The new voters record is part of the same entry, so that raft and the
    /// metadata log always agree.
    pub(super) fn propose_member(
        &mut self,
        kind: ConfChangeType,
        raft_id: u64,
        batch: Option<Bytes>,
    ) -> Result<Stage, ApiError> {
        let mut single = ConfChangeSingle { node_id: raft_id, ..ConfChangeSingle::default() };
        single.set_change_type(kind);
        let change = ConfChangeV2 {
            changes: vec![single],
            context: batch.as_ref().map(|batch| batch.to_vec()).unwrap_or_default(),
            ..ConfChangeV2::default()
        };
        if self.raw_node.raft.has_pending_conf()
            || self.raw_node.propose_conf_change(Vec::new(), change).is_err()
        {
            return refused(ErrorCode::REQUEST_TIMED_OUT, "The metadata quorum cannot change its voters now");
        }
        self.record_proposal(batch)
    }

    /// Applies the control batch of the entry that was just proposed to the speculative state, and returns
    /// the stage that waits for this entry.
    pub(super) fn record_proposal(&mut self, batch: Option<Bytes>) -> Result<Stage, ApiError> {
        if let Some(batch) = batch
            && let Err(error) = self.accept_batch(&batch)
        {
            // Cannot happen: this member just built the batch from valid data.
            return refused(ErrorCode::UNKNOWN_SERVER_ERROR, error.to_string());
        }
        Ok(Stage::Proposed(self.raw_node.raft.raft_log.last_index()))
    }

    pub(super) fn change_due(&self) -> Option<Millis> {
        self.voter_changes.pending.as_ref().and_then(|pending| pending.deadline)
    }

    /// Advances the pending change of the voters, or maintains the members if none is pending.
    pub(super) fn advance_voter_change(&mut self, ctx: &mut Ctx<'_>) -> Result<(), RaftError> {
        if !self.machine.is_active() {
            return Ok(());
        }
        match &self.voter_changes.pending {
            Some(PendingVoterChange { stage: Stage::Proposed(index), .. }) if self.applied.0 >= *index => {
                self.voter_changes.finish(Ok(()));
            }
            Some(PendingVoterChange { stage: Stage::Learning { since }, deadline, .. }) => {
                if deadline.is_some_and(|at| at <= ctx.now) {
                    self.abort_adding();
                } else {
                    self.advance_adding(*since, ctx);
                }
            }
            Some(_) => {}
            None => self.maintain_members(ctx),
        }
        // A previous leader may have started this member's removal, and this member may have committed it. A
        // leader without a vote must resign.
        if !self.conf_state().voters.contains(&self.raft_id) {
            self.resign_after_removal();
        }
        Ok(())
    }

    /// Returns the voter that is being added, and whether the response waits for the commit.
    fn voter_being_added(&self) -> Option<(Voter, bool)> {
        match self.voter_changes.pending.as_ref().map(|pending| &pending.change) {
            Some(VoterChange::Add { voter, wait, .. }) => Some((voter.clone(), *wait)),
            _ => None,
        }
    }

    /// Returns the raft id of a voter to add, preferring the one that it reported. A static voter that was
    /// removed keeps its plain raft id (the one without a directory id) on disk, even while it is not a
    /// member.
    fn raft_id_to_add(&self, voter: &Voter) -> u64 {
        let reported = self.voter_changes.reported_raft_id(voter);
        reported.unwrap_or_else(|| self.raft_id_of(voter.id, voter.directory_id))
    }

    /// Fails the request after the new voter did not catch up in time. The node remains a learner.
    fn abort_adding(&mut self) {
        let Some((voter, _)) = self.voter_being_added() else { return };
        let message = format!(
            "Aborted add voter operation for {} since it is lagging behind or unreachable",
            replica_key(voter.id, voter.directory_id)
        );
        self.voter_changes.finish(refused(ErrorCode::REQUEST_TIMED_OUT, message));
    }

    /// Adds a new voter as a learner, and promotes it once it has caught up and has sent a message after
    /// the time `since`.
    fn advance_adding(&mut self, since: Millis, ctx: &Ctx<'_>) {
        let Some((voter, wait)) = self.voter_being_added() else { return };
        let raft_id = self.raft_id_to_add(&voter);
        if self.raw_node.raft.has_pending_conf() {
            return;
        }
        if !self.conf_state().learners.contains(&raft_id) {
            // The entry may get lost. The next round proposes it again.
            let _ = self.propose_member(ConfChangeType::AddLearnerNode, raft_id, None);
            return;
        }
        // A learner that has just stopped still looks up to date. If it became the second voter, the quorum
        // would have no majority, not even to remove it again.
        let has_answered = self.contacts.get(&raft_id).is_some_and(|contact| contact.at > since);
        if !has_answered || !self.has_caught_up(raft_id) {
            return;
        }
        let mut voters = self.membership.voters.clone();
        voters.push(voter);
        voters.sort_by_key(|voter| voter.id);
        let batch = control::voters(&voters, ctx.wall);
        if let Ok(stage) = self.propose_member(ConfChangeType::AddNode, raft_id, Some(batch))
            && let Some(pending) = &mut self.voter_changes.pending
        {
            pending.stage = stage;
            pending.deadline = None;
            if !wait && let Some(token) = pending.token.take() {
                self.voter_changes.responses.push_back((token, Ok(())));
            }
        }
    }

    /// True if a member is active and has almost all entries.
    pub(super) fn has_caught_up(&self, raft_id: u64) -> bool {
        let last = self.raw_node.raft.raft_log.last_index();
        // Raft counts a new member as active before any message has come from it.
        let heard = self.contacts.get(&raft_id).is_some_and(view::Contact::has_sent);
        let progress = self.raw_node.raft.prs().get(raft_id);
        heard
            && progress.is_some_and(|progress| {
                progress.recent_active && progress.matched > 0 && progress.matched + MAX_LAG_ENTRIES >= last
            })
    }

    /// Resigns after this leader was removed from the voters. Asks the voter with the longest log to campaign
    /// at once.
    fn resign_after_removal(&mut self) {
        tracing::info!(
            "[RaftManager id={}] Resigning: this node was removed from the voters",
            self.options.node_id
        );
        if let Some(next) = self.successor() {
            self.raw_node.raft.send_timeout_now(next);
        }
        self.forget_leader();
    }

    /// Performs the membership changes that need no request: replaces voters that have a new disk, records
    /// changed endpoints, and removes learners that are gone.
    fn maintain_members(&mut self, ctx: &mut Ctx<'_>) {
        if self.membership.kraft_version == 0
            || self.raw_node.raft.has_pending_conf()
            || self.replace_voter(ctx)
        {
            return;
        }
        if let Some(voter) = self.voter_with_new_endpoints() {
            // A failed proposal is repeated in the next round.
            let _ = self.begin_change(None, VoterChange::Update { voter }, ctx);
            return;
        }
        let gone = self.conf_state().learners.iter().copied().find(|raft_id| {
            self.contacts
                .get(raft_id)
                .is_some_and(|contact| self.timers.awake.since(contact.at) > LEARNER_EXPIRY_MS)
        });
        if let Some(raft_id) = gone {
            self.contacts.remove(&raft_id);
            let _ = self.propose_member(ConfChangeType::RemoveNode, raft_id, None);
        }
    }

    /// Returns a voter whose reported endpoints differ from the log. The result has the reported endpoints.
    fn voter_with_new_endpoints(&self) -> Option<Voter> {
        self.membership.voters.iter().find_map(|voter| {
            let (directory_id, endpoints) = if voter.id == self.options.node_id {
                (self.options.directory_id, &self.options.endpoints)
            } else {
                let peer = self.voter_changes.peers.get(&self.raft_id_of(voter.id, voter.directory_id))?;
                (peer.directory_id, &peer.endpoints)
            };
            let has_same_directory = directory_id == voter.directory_id;
            let moved = has_same_directory && !endpoints.is_empty() && *endpoints != voter.endpoints;
            moved.then(|| Voter { endpoints: endpoints.clone(), ..voter.clone() })
        })
    }

    /// Fails the pending change after leadership was lost. The next leader may still commit the change.
    pub(super) fn abandon_changes(&mut self) {
        if self.voter_changes.pending.is_some() {
            let lost = refused(
                ErrorCode::NOT_LEADER_OR_FOLLOWER,
                "The leader resigned before the change of the voters was committed",
            );
            self.voter_changes.finish(lost);
        }
    }
}
