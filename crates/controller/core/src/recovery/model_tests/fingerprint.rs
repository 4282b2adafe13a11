//! Decides which states of the model count as equal.
//!
//! Epochs only grow, so the model has infinitely many states. Because the rules only compare epochs, a
//! fingerprint contains their ranks instead of their values. It also omits a leader's timestamps, because the
//! model's clock does not advance. Merging too many states could hide a bug, but it cannot report a false
//! one, because each history runs on the real objects.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, Hasher};

use ottla_replica_core::Partition;
use ottla_types::{LeaderEpoch, Millis, NodeId};

use super::{cluster::Cluster, node::Node};

/// Returns a set of nodes as a bit mask.
fn mask(nodes: &[NodeId]) -> u8 {
    nodes.iter().map(|id| 1 << id).sum()
}

/// The leader epochs that a state mentions, in ascending order.
struct Ranks(Vec<LeaderEpoch>);

impl Ranks {
    fn of(cluster: &Cluster) -> Self {
        let mut epochs = [&cluster.committed[..], &[cluster.partition.leader_epoch]].concat();
        for Node { replica, .. } in &cluster.nodes {
            epochs.extend(replica.epochs().entries().iter().map(|(epoch, _)| *epoch).chain(replica.leads()));
        }
        epochs.sort_unstable();
        epochs.dedup();
        Self(epochs)
    }

    fn get(&self, epoch: LeaderEpoch) -> Option<usize> {
        self.0.binary_search(&epoch).ok()
    }
}

impl PartialEq for Cluster {
    fn eq(&self, other: &Self) -> bool {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        hasher.hash_one(self) == hasher.hash_one(other)
    }
}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let ranks = Ranks::of(self);
        let partition = &self.partition;
        let sets = [&partition.replicas, &partition.isr, &partition.elr, &partition.last_known_elr];
        (sets.map(|set| mask(set)), mask(&partition.adding_replicas), mask(&partition.removing_replicas))
            .hash(state);
        (partition.leader, partition.last_known_leader(), self.is_recovering()).hash(state);
        (ranks.get(partition.leader_epoch), self.min_isr, self.fenced, self.writes, self.lossy).hash(state);
        (self.committed.len(), self.faults).hash(state);
        self.committed.iter().for_each(|epoch| ranks.get(*epoch).hash(state));
        for (node, id) in self.nodes.iter().zip(0..) {
            let replica = &node.replica;
            (node.log.start, node.log.end(), replica.high_watermark(), self.is_current(id)).hash(state);
            (replica.matches_leader(), replica.loss().is_some(), replica.epochs().entries().len())
                .hash(state);
            replica
                .epochs()
                .entries()
                .iter()
                .for_each(|(epoch, first)| (ranks.get(*epoch), first).hash(state));
            // If no broker leads in a follower's epoch anymore, the follower can only apply newer metadata,
            // so the exact epoch does not matter.
            let epoch = replica.leader_epoch();
            let is_live = epoch == partition.leader_epoch
                || self.nodes.iter().any(|it| it.replica.leads() == Some(epoch));
            (is_live.then(|| ranks.get(epoch)).flatten(), replica.leads().is_some()).hash(state);
            if replica.leads().is_some() {
                node.seen.map(|(_, min_isr)| min_isr).hash(state);
                self.hash_leader(replica, state);
            }
        }
    }
}

impl Cluster {
    fn hash_leader(&self, leader: &Partition, state: &mut impl Hasher) {
        // A leader keeps its state of the followers only if its leader epoch rises by exactly one.
        let is_previous = leader.leader_epoch() + 1 == self.partition.leader_epoch
            && self.partition.leader == leader.node();
        let pending = leader.pending_isr().map(|asked| (mask(&asked.isr), self.accepts(asked)));
        (mask(leader.isr()), leader.has_min_isr(), is_previous, pending, leader.followers().len())
            .hash(state);
        for remote in leader.followers() {
            (remote.log_end.max(leader.high_watermark()), remote.last_caught_up == Millis(0)).hash(state);
        }
    }
}
