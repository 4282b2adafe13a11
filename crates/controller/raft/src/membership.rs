//! Voters of the metadata quorum, and their raft ids.
//!
//! A *raft id* is a member's number in raft-rs. It is derived from the node id and the id of the metadata
//! directory, except that a static voter has a *plain* raft id, derived from the node id alone.

use std::sync::Arc;

use ottla_types::NodeId;
use raft::eraftpb::ConfState;
use uuid::Uuid;

use crate::raft_id;

/// Maximum number of replaced directories to remember. The oldest one is forgotten.
pub(crate) const MAX_REPLACED: usize = 64;

/// A controller listener of a voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterEndpoint {
    /// Listener name.
    pub name: Arc<str>,
    /// Host.
    pub host: Arc<str>,
    /// Port.
    pub port: u16,
}

/// A voter of the quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// Node id.
    pub id: NodeId,
    /// Id of its metadata directory; nil if unknown.
    pub directory_id: Uuid,
    /// Its controller listeners.
    pub endpoints: Vec<VoterEndpoint>,
}

/// The voters, and how they are identified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// `kraft.version`. With 0, the voters are static and come from every node's configuration. With 1, they
    /// are in the log and can be changed.
    pub kraft_version: i16,
    /// Current voters.
    pub voters: Vec<Voter>,
    /// Directory ids of former voters, newest first. They are remembered because their machines may come
    /// back.
    pub replaced: Vec<Uuid>,
}

impl Membership {
    /// Returns a quorum in which no voter was replaced.
    pub fn new(kraft_version: i16, voters: Vec<Voter>) -> Self {
        Self { kraft_version, voters, replaced: Vec::new() }
    }

    /// Sets the voters, and remembers the directory ids of the removed ones, so that a removed machine that
    /// comes back cannot take the vote from a later voter with the same node id.
    pub(crate) fn set_voters(&mut self, voters: Vec<Voter>) {
        for old in std::mem::replace(&mut self.voters, voters) {
            if !old.directory_id.is_nil() {
                self.replaced.insert(0, old.directory_id);
            }
        }
        self.replaced.retain(|old| self.voters.iter().all(|voter| voter.directory_id != *old));
        self.replaced.truncate(MAX_REPLACED);
    }

    /// Returns the voter with this node id.
    pub fn voter(&self, id: NodeId) -> Option<&Voter> {
        self.voters.iter().find(|voter| voter.id == id)
    }
}

/// Initial voters of a quorum, for a disk on which raft has never run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InitialVoters {
    /// `controller.quorum.voters`: identified by node id alone.
    Static(Vec<Voter>),
    /// Voters that the node was formatted with: identified by node id and directory.
    Dynamic(Vec<Voter>),
    /// No voters. The node waits until a leader adds it.
    Join,
}

impl InitialVoters {
    /// Returns the initial voters, as far as this node knows them.
    pub(crate) fn membership(&self) -> Membership {
        match self {
            Self::Static(voters) => {
                let without_directory = |voter: &Voter| Voter { directory_id: Uuid::nil(), ..voter.clone() };
                Membership::new(0, voters.iter().map(without_directory).collect())
            }
            Self::Dynamic(voters) => Membership::new(1, voters.clone()),
            Self::Join => Membership::default(),
        }
    }
}

/// Returns the raft id of the node with this node id and directory. The raft id is usually derived from both.
/// A former static voter keeps its plain raft id, without a directory, after the upgrade of `kraft.version`.
///
/// `owner` is the directory of the member with the plain raft id, if known. A node with another directory
/// does not get the plain raft id.
pub(crate) fn member_raft_id(conf: &ConfState, id: NodeId, directory: Uuid, owner: Option<Uuid>) -> u64 {
    let plain = raft_id(id, Uuid::nil());
    let own = raft_id(id, directory);
    let is_member = |id: &u64| conf.voters.contains(id) || conf.learners.contains(id);
    let is_plain = if is_member(&own) {
        // A leader may have added the node a second time, because it did not know the plain raft id. The
        // plain raft id still counts if the node is a voter with it.
        conf.voters.contains(&plain) && owner == Some(directory)
    } else {
        is_member(&plain) && owner.is_none_or(|owner| owner == directory)
    };
    if is_plain { plain } else { own }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_plain_raft_id_when_a_leader_added_another() {
        let one = Uuid::from_u128(10);
        let other = Uuid::from_u128(11);
        let plain = raft_id(1, Uuid::nil());
        let own = raft_id(1, one);
        let conf = |voters: &[u64], learners: &[u64]| ConfState {
            voters: voters.to_vec(),
            learners: learners.to_vec(),
            ..ConfState::default()
        };
        let id = |conf: &ConfState, owner| member_raft_id(conf, 1, one, owner);
        assert_eq!(id(&conf(&[plain], &[]), None), plain);
        assert_eq!(id(&conf(&[plain], &[]), Some(other)), own);
        assert_eq!(id(&conf(&[], &[plain]), Some(one)), plain);
        assert_eq!(id(&conf(&[plain], &[own]), Some(one)), plain);
        assert_eq!(id(&conf(&[plain], &[own]), Some(other)), own);
        assert_eq!(id(&conf(&[plain], &[own]), None), own, "the owner of the plain raft id is unknown");
        assert_eq!(id(&conf(&[own], &[plain]), Some(one)), own);
        assert_eq!(id(&conf(&[], &[]), None), own);
    }
}
