//! Restores the vote of a controller that returns with a new disk (ADR 0025).
//!
//! In a dynamic quorum (KIP-853), a voter is identified by its node id and directory id, from which its *raft
//! id*, the member's number in raft-rs, is derived. A node with a new disk is therefore a new member, while
//! the old member remains a voter that will never respond. The leader repairs this without an operator:
//!
//! 1. The node follows as a *learner*, a member without a vote, until it has caught up.
//! 2. Once the old member has been silent for long enough, one entry removes it from raft and writes the new
//!    directory id into the voters record.
//! 3. A second entry promotes the learner to a voter. Any leader can take this step, because the voters
//!    record then names a member that is only a learner.
//!
//! A voter that dates from a static quorum may return with the same raft id, which is derived from its node
//! id alone. In that case, only the voters record changes.

use ottla_state_machine::{Ctx, StateMachine};
use ottla_types::show_id;
use raft::eraftpb::ConfChangeType;

use super::Core;
use crate::{Voter, control, node_of};

/// Number of election timeouts for which a voter must be silent before it is replaced. A second process with
/// the same node id must not take the vote of a running one.
const SILENT_TIMEOUTS: i64 = 10;

impl<M: StateMachine> Core<M> {
    /// Proposes the next step of a replacement. Returns true if one is due. A failed proposal is repeated in
    /// the next round.
    pub(super) fn replace_voter(&mut self, ctx: &Ctx<'_>) -> bool {
        for index in 0..self.membership.voters.len() {
            let voter = &self.membership.voters[index];
            let old_raft_id = self.raft_id_of(voter.id, voter.directory_id);
            if old_raft_id == self.raft_id {
                continue;
            }
            // The voters record names a learner, so only its promotion remains.
            if self.conf_state().learners.contains(&old_raft_id) && self.has_caught_up(old_raft_id) {
                let _ = self.propose_member(ConfChangeType::AddNode, old_raft_id, None);
                return true;
            }
            let Some((new_raft_id, successor)) = self.successor_of(voter, old_raft_id) else { continue };
            let id = voter.id;
            let directory = show_id(successor.directory_id);
            let mut voters = self.membership.voters.clone();
            voters[index] = successor;
            // A former static voter keeps its raft id. Only its directory changes.
            let kind =
                if new_raft_id == old_raft_id { ConfChangeType::AddNode } else { ConfChangeType::RemoveNode };
            if self.propose_member(kind, old_raft_id, Some(control::voters(&voters, ctx.wall))).is_ok() {
                tracing::info!("Replacing voter {id}: the node has returned with directory id {directory}");
            }
            return true;
        }
        false
    }

    /// Returns the member that replaces a voter, with its raft id. `old_raft_id` is the voter's raft id.
    fn successor_of(&self, voter: &Voter, old_raft_id: u64) -> Option<(u64, Voter)> {
        let timeout_ms = (SILENT_TIMEOUTS * self.options.election_ms).max(self.timers.fetch_timeout_ms);
        let is_gone = self
            .contacts
            .get(&old_raft_id)
            .is_none_or(|contact| self.timers.awake.since(contact.at) > timeout_ms);
        let learners =
            self.conf_state().learners.iter().filter(|id| is_gone && node_of(**id) == Some(voter.id));
        // The candidates are the node's learners, if the voter has gone silent, and then the voter's own raft
        // id, which a former static voter keeps with a new directory.
        learners.chain([&old_raft_id]).find_map(|new_raft_id| {
            let peer = self.voter_changes.peer(*new_raft_id)?;
            let differs = *new_raft_id != old_raft_id || peer.directory_id != voter.directory_id;
            // A directory that was replaced earlier is accepted only at the voter's current address, where it
            // means that the operator has put the old disk back.
            let is_outdated =
                self.membership.replaced.contains(&peer.directory_id) && peer.endpoints != voter.endpoints;
            (differs && !is_outdated && !peer.endpoints.is_empty() && self.has_caught_up(*new_raft_id)).then(
                || {
                    let endpoints = peer.endpoints.clone();
                    (*new_raft_id, Voter { id: voter.id, directory_id: peer.directory_id, endpoints })
                },
            )
        })
    }
}
