//! Upgrades `kraft.version` from 0 to 1 (KIP-853), and maps voters to their raft ids.
//!
//! The upgrade turns the static voters from `controller.quorum.voters` into voters that are recorded in the
//! metadata log and identified by their directory ids too. The leader takes these ids from what each
//! controller has reported about itself, so it must have heard from all voters.
//!
//! A *raft id* is a member's number in raft-rs. It is normally derived from the node id and the directory id,
//! but a static voter has a *plain* raft id, derived from the node id alone, and keeps it after the upgrade.
//! To find the raft id of a node with a given directory, `raft_id_of` therefore has to check whether that
//! directory is the one that owns the plain id.

use ottla_state_machine::{Ctx, StateMachine};
use ottla_types::{ApiError, ErrorCode, NodeId};
use uuid::Uuid;

use super::{
    Core,
    voters::{Stage, refused, replica_key},
};
use crate::{Voter, control, membership::member_raft_id, raft_id};

impl<M: StateMachine> Core<M> {
    /// Starts the upgrade. Returns `None` if there is nothing to log: the version is current already, or the
    /// request only validates.
    pub(super) fn begin_upgrade(
        &mut self,
        version: i16,
        validate_only: bool,
        ctx: &Ctx<'_>,
    ) -> Result<Option<Stage>, ApiError> {
        let current = self.membership.kraft_version;
        if version == current {
            return Ok(None);
        }
        if version < current || version > control::KRAFT_VERSION {
            return refused(
                ErrorCode::INVALID_UPDATE_VERSION,
                format!("Invalid upgrade of kraft.version from version {current} to {version}"),
            );
        }
        let voters = self.voters_with_directories(version)?;
        if validate_only {
            return Ok(None);
        }
        let batch = control::upgrade(version, &voters, ctx.wall);
        if self.raw_node.propose(Vec::new(), batch.to_vec()).is_err() {
            return refused(ErrorCode::NOT_LEADER_OR_FOLLOWER, "This node is transferring its leadership");
        }
        self.record_proposal(Some(batch)).map(Some)
    }

    /// Returns the static voters with the directory ids that they reported.
    fn voters_with_directories(&self, version: i16) -> Result<Vec<Voter>, ApiError> {
        let mut voters = Vec::with_capacity(self.membership.voters.len());
        for voter in &self.membership.voters {
            let Some(named) = self.voter_with_directory(voter) else {
                // The leader has not heard from this voter, so it does not know what the voter supports.
                return refused(
                    ErrorCode::INVALID_UPDATE_VERSION,
                    format!(
                        "Invalid upgrade of kraft.version to KRAFT_VERSION_{version} because not all of the voters \
                         support it"
                    ),
                );
            };
            voters.push(named);
        }
        if voters.iter().any(|voter| voter.directory_id.is_nil()) {
            let keys: Vec<_> = voters.iter().map(|voter| replica_key(voter.id, voter.directory_id)).collect();
            return refused(
                ErrorCode::INVALID_UPDATE_VERSION,
                format!("Directory id must be known for all of the voters: [{}]", keys.join(", ")),
            );
        }
        voters.sort_by_key(|voter| voter.id);
        Ok(voters)
    }

    /// Returns a static voter with the directory id and endpoints that it reported, or `None` if it has
    /// reported nothing.
    fn voter_with_directory(&self, voter: &Voter) -> Option<Voter> {
        let (directory_id, endpoints) = if voter.id == self.options.node_id {
            (self.options.directory_id, &self.options.endpoints)
        } else {
            let peer = self.voter_changes.peer(self.raft_id_of(voter.id, voter.directory_id))?;
            (peer.directory_id, &peer.endpoints)
        };
        let endpoints = if endpoints.is_empty() { &voter.endpoints } else { endpoints };
        Some(Voter { id: voter.id, directory_id, endpoints: endpoints.clone() })
    }

    /// Returns the raft id of a node with this directory.
    pub(super) fn raft_id_of(&self, id: NodeId, directory: Uuid) -> u64 {
        member_raft_id(self.conf_state(), id, directory, self.plain_owner(id))
    }

    /// Returns the directory of the member that has the plain raft id of a node ([`raft_id`] without a
    /// directory). `None` if the directory does not matter, because the voters are static.
    fn plain_owner(&self, id: NodeId) -> Option<Uuid> {
        if self.membership.kraft_version == 0 {
            // Static voters have only plain raft ids.
            return None;
        }
        let plain = raft_id(id, Uuid::nil());
        if plain == self.raft_id {
            return Some(self.options.directory_id);
        }
        let is_voter = self.conf_state().voters.contains(&plain);
        let voter = if is_voter { self.membership.voter(id).map(|voter| voter.directory_id) } else { None };
        // A former voter that the leader has not heard from gets the nil directory, so that a node with the
        // same id and a known directory counts as a different member.
        voter.or_else(|| Some(self.voter_changes.peer(plain).map_or(Uuid::nil(), |peer| peer.directory_id)))
    }
}
