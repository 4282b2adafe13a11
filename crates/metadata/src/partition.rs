//! State of a partition in the cluster metadata.

use ottla_types::{LeaderEpoch, NO_LEADER, NodeId};
use uuid::Uuid;

/// State after an unclean leader election (KIP-704).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaderRecoveryState {
    /// The leader was elected from the ISR, or has recovered.
    #[default]
    Recovered = 0,
    /// The leader was elected uncleanly and is still recovering.
    Recovering = 1,
}

impl LeaderRecoveryState {
    /// Returns the wire value used in records and requests: 0 or 1.
    pub fn value(self) -> i8 {
        self as i8
    }

    /// Reads the value from a record or request. Every value but 1 means `Recovered`.
    pub fn from_value(value: i8) -> Self {
        if value == 1 { Self::Recovering } else { Self::Recovered }
    }
}

/// State of a partition. `replicas` and `directories` have the same order and length.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// Node ids of the replicas, preferred leader first.
    pub replicas: Vec<NodeId>,
    /// Id of each replica's log directory (KIP-858). Some ids have a special meaning, see
    /// [`directory`](crate::directory).
    pub directories: Vec<Uuid>,
    /// In-sync replicas, a subset of `replicas`.
    pub isr: Vec<NodeId>,
    /// Replicas that a reassignment removes.
    pub removing_replicas: Vec<NodeId>,
    /// Replicas that a reassignment adds.
    pub adding_replicas: Vec<NodeId>,
    /// Eligible leader replicas (KIP-966).
    pub elr: Vec<NodeId>,
    /// Replicas that were removed from the ISR or the ELR because they crashed, at a time when nothing could
    /// be committed (KIP-966). If the partition has no leader, the last leader comes first. Kafka's
    /// controllers record only the last leader here.
    pub last_known_elr: Vec<NodeId>,
    /// Node id of the leader, or [`NO_LEADER`].
    pub leader: NodeId,
    /// State after an unclean leader election.
    pub leader_recovery_state: LeaderRecoveryState,
    /// Increases with every new leader.
    pub leader_epoch: LeaderEpoch,
    /// Increases with every change of the partition.
    pub partition_epoch: i32,
}

impl Partition {
    /// Returns the first replica, which should lead if it is in sync.
    pub fn preferred_replica(&self) -> NodeId {
        self.replicas.first().copied().unwrap_or(NO_LEADER)
    }

    /// True if the partition has a leader.
    pub fn has_leader(&self) -> bool {
        self.leader != NO_LEADER
    }

    /// Returns the replicas that a reassignment adds, and that are neither in sync nor eligible to lead.
    pub fn adding_replicas_catching_up(&self) -> impl Iterator<Item = NodeId> {
        self.adding_replicas.iter().copied().filter(|node| !self.is_eligible(*node))
    }

    /// Caps `min.insync.replicas` at the number of replicas, not counting those that a reassignment is adding
    /// and that are still catching up.
    pub fn effective_min_isr(&self, configured: usize) -> usize {
        configured.min(self.replicas.len().saturating_sub(self.adding_replicas_catching_up().count()))
    }

    /// True if a reassignment was canceled but the replicas that it added have not been removed yet. In this
    /// state, they are listed as both adding and removing, and come first in `replicas`. The order
    /// distinguishes it from a running reassignment, which lists the replicas to be removed last.
    pub fn is_reassignment_canceled(&self) -> bool {
        self.removing_replicas.contains(&self.preferred_replica())
            && self.adding_replicas == self.removing_replicas
    }

    /// True if a reassignment is only waiting for the leader to fsync its log. Unlike Kafka, Ottla's
    /// controller removes replicas only after one of the remaining replicas has the records on disk
    /// (docs/adr/0024).
    pub fn reassignment_awaits_fsync(&self) -> bool {
        let is_ready = |node: &NodeId| self.is_in_sync(*node) || self.removing_replicas.contains(node);
        !self.removing_replicas.is_empty()
            && self.has_leader()
            && !self.removing_replicas.contains(&self.leader)
            && (self.is_reassignment_canceled() || self.replicas.iter().all(is_ready))
    }

    /// True if `node` has a replica.
    pub fn is_replica(&self, node: NodeId) -> bool {
        self.replicas.contains(&node)
    }

    /// True if `node` is in the ISR.
    pub fn is_in_sync(&self, node: NodeId) -> bool {
        self.isr.contains(&node)
    }

    /// True if `node` is in the ISR or the ELR. It can then win a clean election, so it must retain all
    /// committed records.
    pub fn is_eligible(&self, node: NodeId) -> bool {
        self.is_in_sync(node) || self.elr.contains(&node)
    }

    /// True if compaction may remove committed tombstones and transaction markers. This requires all replicas
    /// to be in sync, because a lagging replica would otherwise never receive them. A partition's only
    /// replica always has them all, even while it is out of the ISR because of a restart.
    pub fn may_remove_tombstones(&self) -> bool {
        self.replicas.len() == 1 || self.replicas.iter().all(|node| self.is_in_sync(*node))
    }

    /// True if another replica is in sync, so that `node` may take its own out of the ISR when its disk
    /// hangs.
    pub fn has_other_isr_member(&self, node: NodeId) -> bool {
        self.isr.iter().any(|other| *other != node)
    }

    /// Returns the last leader of a partition that has none now, if the controller has recorded it.
    pub fn last_known_leader(&self) -> Option<NodeId> {
        if self.has_leader() { None } else { self.last_known_elr.first().copied() }
    }

    /// Returns the directory id of `node`'s replica; `None` if the node has no replica.
    pub fn directory_of(&self, node: NodeId) -> Option<Uuid> {
        let at = self.replicas.iter().position(|replica| *replica == node)?;
        Some(self.directories.get(at).copied().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a partition whose leader 1 is the only in-sync replica.
    fn partition(replicas: &[NodeId], leader_epoch: LeaderEpoch) -> Partition {
        Partition {
            replicas: replicas.to_vec(),
            directories: Vec::new(),
            isr: vec![1],
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            elr: Vec::new(),
            last_known_elr: Vec::new(),
            leader: 1,
            leader_recovery_state: LeaderRecoveryState::Recovered,
            leader_epoch,
            partition_epoch: 0,
        }
    }

    #[test]
    fn needs_a_replica_when_no_other_is_in_sync() {
        assert_eq!([1, 2].map(|node| partition(&[1, 2], 0).has_other_isr_member(node)), [false, true]);
    }

    #[test]
    fn counts_a_new_replica_toward_min_isr_only_when_it_has_caught_up() {
        let growing = Partition { adding_replicas: vec![2], ..partition(&[1, 2], 0) };
        assert_eq!(growing.effective_min_isr(2), 1);
        assert_eq!(Partition { isr: vec![1, 2], ..growing }.effective_min_isr(2), 2);
    }

    #[test]
    fn keeps_deletions_when_a_replica_is_only_eligible() {
        let behind = Partition { elr: vec![2], ..partition(&[1, 2], 0) };
        assert_eq!([1, 2, 3].map(|node| behind.is_eligible(node)), [true, true, false]);
        assert!(!behind.may_remove_tombstones());
        assert!(Partition { isr: vec![2, 1], elr: Vec::new(), ..behind }.may_remove_tombstones());
    }

    #[test]
    fn forgets_deletions_when_the_only_replica_restarts() {
        assert!(Partition { isr: Vec::new(), elr: vec![1], ..partition(&[1], 0) }.may_remove_tombstones());
    }
}
