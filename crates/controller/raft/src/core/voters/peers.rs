//! Tracks the ids and addresses that other controllers report, and lets unknown ones follow as learners.

use std::collections::HashMap;

use ottla_state_machine::StateMachine;
use ottla_types::NodeId;
use raft::eraftpb::ConfChangeType;
use uuid::Uuid;

use crate::{Core, Voter, VoterEndpoint, node_of, raft_id};

/// Maximum number of learners. Further nodes cannot follow until one is removed.
const MAX_LEARNERS: usize = 16;

/// Identity and addresses that a node of this cluster reported.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerInfo {
    /// Node id.
    pub id: NodeId,
    /// Id of its metadata directory.
    pub directory_id: Uuid,
    /// Its controller listeners.
    pub endpoints: Vec<VoterEndpoint>,
}

impl<M: StateMachine> Core<M> {
    /// Records the information that a node of this cluster reports about itself. `sender_raft_id` is the
    /// node's raft id, if it reported one.
    ///
    /// A leader adds unknown controllers as learners. It writes new endpoints of a voter to the log in its
    /// next round.
    pub fn record_peer(&mut self, peer: PeerInfo, sender_raft_id: Option<u64>) {
        if peer.id < 0 || peer.id == self.options.node_id {
            return;
        }
        if self.membership.kraft_version > 0 && peer.directory_id.is_nil() {
            return;
        }
        let raft_ids = [raft_id(peer.id, Uuid::nil()), raft_id(peer.id, peer.directory_id)];
        let reported = sender_raft_id.filter(|raft_id| raft_ids.contains(raft_id));
        let raft_id = reported.unwrap_or_else(|| self.raft_id_of(peer.id, peer.directory_id));
        let has_other_directory =
            |voter: &Voter| !voter.directory_id.is_nil() && voter.directory_id != peer.directory_id;
        if reported.is_none()
            && raft_id == raft_ids[0]
            && self.membership.voter(peer.id).is_some_and(has_other_directory)
        {
            // This node has a voter's node id but another directory. Its endpoints are not the voter's.
            return;
        }
        let key = (peer.id, peer.directory_id);
        // Remember the reported raft id. Both maps ignore new nodes once they have reached their size limit.
        if let Some(reported) = reported
            && (self.voter_changes.raft_ids.len() < 4 * MAX_LEARNERS
                || self.voter_changes.raft_ids.contains_key(&key))
        {
            self.voter_changes.raft_ids.insert(key, reported);
        }
        let previous = self.voter_changes.peers.get(&raft_id);
        if previous != Some(&peer) {
            if previous.is_none() && self.voter_changes.peers.len() >= 4 * MAX_LEARNERS {
                return;
            }
            self.voter_changes.peers.insert(raft_id, peer.clone());
            self.voter_changes.addresses_changed = true;
        }
        // The rest adds an unknown node as a learner. Only the active leader of a dynamic quorum does that,
        // and only while no other change is in progress.
        let busy = self.voter_changes.pending.is_some() || self.raw_node.raft.has_pending_conf();
        if !self.machine.is_active() || self.membership.kraft_version == 0 || busy || self.is_resigning {
            return;
        }
        let conf = self.conf_state();
        if conf.voters.contains(&raft_id) || conf.learners.contains(&raft_id) {
            return;
        }
        if conf.learners.len() < MAX_LEARNERS {
            tracing::info!("Adding node {} as an observer of the metadata quorum", peer.id);
            let _ = self.propose_member(ConfChangeType::AddLearnerNode, raft_id, None);
        } else if let Some(old_learner) =
            conf.learners.iter().copied().find(|id| node_of(*id) == Some(peer.id))
        {
            // The node is already a learner, but with a directory that it no longer has. Removing that
            // learner frees a slot, and the node is added again after its next report.
            self.contacts.remove(&old_learner);
            let _ = self.propose_member(ConfChangeType::RemoveNode, old_learner, None);
        } else {
            tracing::debug!(
                "Cannot add node {} as an observer: the quorum has {MAX_LEARNERS} already",
                peer.id
            );
        }
    }

    /// Returns the known addresses of all members, if they changed since the last call.
    pub(in crate::core) fn new_addresses(&mut self) -> Option<Vec<(u64, Vec<VoterEndpoint>)>> {
        if self.voter_changes.addresses_sent && !self.voter_changes.addresses_changed {
            return None;
        }
        self.voter_changes.addresses_sent = true;
        self.voter_changes.addresses_changed = false;
        let mut addresses: HashMap<u64, Vec<VoterEndpoint>> = HashMap::new();
        let adding = self.voter_being_added().map(|(voter, _)| voter);
        let voters = self.membership.voters.iter();
        let voters = voters.map(|voter| (self.raft_id_of(voter.id, voter.directory_id), voter));
        let adding = adding.iter().map(|voter| (self.raft_id_to_add(voter), voter));
        addresses.extend(voters.chain(adding).map(|(raft_id, voter)| (raft_id, voter.endpoints.clone())));
        addresses.extend(self.log_voter_addresses());
        for (raft_id, peer) in &self.voter_changes.peers {
            // Endpoints that a node reports are newer than those in the log. But in a static quorum,
            // `controller.quorum.voters` decides, as in Kafka.
            let is_configured = self.membership.kraft_version == 0 && addresses.contains_key(raft_id);
            if !is_configured && !peer.endpoints.is_empty() {
                addresses.insert(*raft_id, peer.endpoints.clone());
            }
        }
        addresses.remove(&self.raft_id);
        let mut addresses: Vec<_> =
            addresses.into_iter().filter(|(raft_id, _)| node_of(*raft_id).is_some()).collect();
        addresses.sort_unstable_by_key(|(raft_id, _)| *raft_id);
        Some(addresses)
    }
}
