//! Restores the vote of a node that returns with a different directory id or raft id (ADR 0025).
//!
//! This applies only to dynamic quorums, whose voters are in the log (KIP-853). The node first follows as a
//! learner. One entry then removes the old member and records the new directory, and a second entry promotes
//! the learner to a voter. Any leader can take the second step, because the log shows that it is pending.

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
        for at in 0..self.quorum.voters.len() {
            let voter = &self.quorum.voters[at];
            let old = self.raft_id_of(voter.id, voter.directory_id);
            if old == self.raft_id {
                continue;
            }
            if self.conf().learners.contains(&old) && self.has_caught_up(old) {
                let _ = self.propose_member(ConfChangeType::AddNode, old, None);
                return true;
            }
            let Some((new, successor)) = self.successor_of(voter, old) else { continue };
            let id = voter.id;
            let directory = show_id(successor.directory_id);
            let mut voters = self.quorum.voters.clone();
            voters[at] = successor;
            // A former static voter keeps its raft id. Only its directory changes.
            let kind = if new == old { ConfChangeType::AddNode } else { ConfChangeType::RemoveNode };
            if self.propose_member(kind, old, Some(control::voters(&voters, ctx.wall))).is_ok() {
                tracing::info!("Replacing voter {id}: the node has returned with directory id {directory}");
            }
            return true;
        }
        false
    }

    /// Returns the member that replaces a voter, with its raft id. `old` is the voter's raft id.
    fn successor_of(&self, voter: &Voter, old: u64) -> Option<(u64, Voter)> {
        let timeout_ms = (SILENT_TIMEOUTS * self.options.election_ms).max(self.timers.fetch_timeout_ms);
        let is_gone =
            self.contacts.get(&old).is_none_or(|contact| self.timers.awake.since(contact.at) > timeout_ms);
        let learners = self.conf().learners.iter().filter(|id| is_gone && node_of(**id) == Some(voter.id));
        learners.chain([&old]).find_map(|new| {
            let peer = self.voter_changes.peer(*new)?;
            let differs = *new != old || peer.directory_id != voter.directory_id;
            // A replaced directory is accepted only at the voter's current address, where it means that the
            // operator has put the old disk back.
            let is_outdated =
                self.quorum.replaced.contains(&peer.directory_id) && peer.endpoints != voter.endpoints;
            (differs && !is_outdated && !peer.endpoints.is_empty() && self.has_caught_up(*new)).then(|| {
                let endpoints = peer.endpoints.clone();
                (*new, Voter { id: voter.id, directory_id: peer.directory_id, endpoints })
            })
        })
    }
}
