//! Decides which partition moves may run at the same time, so that copying does not overload a broker.
//!
//! For each cluster snapshot, the mover builds a new [`Slots`], registers its running moves with
//! [`Slots::occupy`], and asks [`Slots::try_admit`] for each waiting move. Each broker has `moves_per_broker`
//! *slots*, and a move takes one on every broker that sends or receives its data. Slots are counted in units
//! of *weight*, so that moves of empty partitions can share one. A move also needs enough free space in its
//! destination log directories.
//!
//! *Urgent* moves, which replace a permanently failed replica or lower the replication factor, must not wait
//! for ordinary ones, so they compete for slots only with each other. An urgent move that finds no free slot
//! *claims* (reserves) one on each of its brokers. Otherwise the moves of partitions with more healthy
//! replicas could keep taking the slots that it needs.

use std::collections::BTreeMap;

use ottla_types::NodeId;

use crate::{Cluster, Dir, Goals, Move};

/// Weight of one slot, and of a move that copies data. A move of an empty partition has the weight 1, so this
/// many of them share a slot.
const SLOT_WEIGHT: usize = 16;
/// Maximum number of concurrent moves that only change the leader. Further ones wait.
const MAX_LEADER_CHANGES: usize = 250;

/// The work that the running moves give to each broker.
pub(super) struct Slots<'a> {
    cluster: &'a Cluster,
    goals: &'a Goals,
    /// Maximum total weight of the moves on one broker.
    capacity: usize,
    weights: BTreeMap<NodeId, usize>,
    /// The share of `weights` that comes from urgent moves that are still copying. Urgent moves wait only for
    /// these.
    urgent_weights: BTreeMap<NodeId, usize>,
    /// For each broker, the number of healthy replicas of the first partition whose urgent move is waiting
    /// for a slot there. Partitions with more healthy replicas must leave one slot free for it.
    claims: BTreeMap<NodeId, usize>,
    /// Bytes that running moves will still copy into each log directory.
    incoming_bytes: BTreeMap<(NodeId, &'a str), u64>,
    leader_changes: usize,
}

impl<'a> Slots<'a> {
    pub(super) fn new(cluster: &'a Cluster, goals: &'a Goals, moves_per_broker: usize) -> Self {
        let capacity = moves_per_broker.max(1).saturating_mul(SLOT_WEIGHT);
        let incoming_bytes = BTreeMap::new();
        Self {
            cluster,
            goals,
            capacity,
            weights: BTreeMap::new(),
            urgent_weights: BTreeMap::new(),
            claims: BTreeMap::new(),
            incoming_bytes,
            leader_changes: 0,
        }
    }

    /// True if the move can start now and is able to copy its data. An urgent move that finds no free slot
    /// reserves one.
    pub(super) fn try_admit(&mut self, planned: &Move) -> bool {
        let is_urgent = planned.is_urgent(self.cluster, self.goals);
        // An old replica on a broker that is down delays the completion of a reassignment, but not the copy
        // to the new replica.
        let may_be_down = |id| is_urgent && planned.from.contains(&id) && planned.copies_data();
        // The controller rejects a target that includes a cordoned broker, even if that broker already has
        // the replica.
        let can_host_replica = |id: &NodeId| {
            self.cluster
                .broker(*id)
                .is_some_and(|broker| (broker.running || may_be_down(broker.id)) && !broker.is_cordoned())
        };
        if planned.from != planned.to && !planned.to.iter().all(can_host_replica) {
            return false;
        }
        if !planned.copies_data() {
            return self.leader_changes < MAX_LEADER_CHANGES;
        }
        let Some(partition) = planned.find_partition(self.cluster) else { return false };
        let weights = if is_urgent { &self.urgent_weights } else { &self.weights };
        let healthy_replicas = self.cluster.healthy_replicas(partition);
        // One slot is kept free on a broker where a partition with fewer healthy replicas is waiting.
        let claimed_weight = |id| {
            if self.claims.get(&id).is_some_and(|claimant_replicas| *claimant_replicas < healthy_replicas) {
                SLOT_WEIGHT
            } else {
                0
            }
        };
        let has_slot =
            |id| weights.get(&id).unwrap_or(&0) + claimed_weight(id) + weight(planned) <= self.capacity;
        if !self.busy_brokers(planned).all(has_slot) {
            if is_urgent {
                for id in self.busy_brokers(planned) {
                    self.claims.entry(id).or_insert(healthy_replicas);
                }
            }
            return false;
        }
        let has_room = |id| {
            self.destination(planned, id).is_some_and(|dir| {
                // The directory needs space for this partition and for what running moves have yet to copy.
                let bytes =
                    self.incoming_bytes.get(&(id, &dir.path)).unwrap_or(&0).saturating_add(partition.bytes);
                let room = u64::try_from(dir.bytes_below_limit(self.goals.disk_limit_percent));
                !dir.cordoned && !dir.offline && (bytes == 0 || room.is_ok_and(|room| bytes <= room))
            })
        };
        partition.leader >= 0 && receivers(planned).all(has_room)
    }

    /// True if a running move will free a slot for urgent moves. If none will, waiting does not help them.
    pub(super) fn will_free_urgent(&self) -> bool {
        !self.urgent_weights.is_empty() || self.leader_changes > 0
    }

    /// Accounts for a running move.
    pub(super) fn occupy(&mut self, planned: &Move) {
        self.leader_changes += usize::from(!planned.copies_data());
        let Some(partition) = planned.find_partition(self.cluster) else { return };
        let is_catching_up =
            |id| self.cluster.is_running(id) && partition.replica(id).is_none_or(|replica| !replica.in_sync);
        let is_copying = partition.leader >= 0 && planned.adding().any(is_catching_up);
        let delays_urgent = is_copying && planned.is_urgent(self.cluster, self.goals);
        for id in self.busy_brokers(planned) {
            *self.weights.entry(id).or_default() += weight(planned);
            if delays_urgent {
                *self.urgent_weights.entry(id).or_default() += weight(planned);
            }
        }
        for id in receivers(planned) {
            // The bytes that have already arrived: in the future log for a move between log directories, and
            // otherwise in the replica's log.
            let copied = partition
                .replica(id)
                .map_or(0, |replica| replica.future.map_or(replica.bytes, |future| future.1));
            if let Some(dir) = self.destination(planned, id) {
                let incoming = self.incoming_bytes.entry((id, &dir.path)).or_default();
                *incoming = incoming.saturating_add(partition.bytes.saturating_sub(copied));
            }
        }
    }

    /// Returns the brokers that send or receive a copy.
    fn busy_brokers<'m>(&self, planned: &'m Move) -> impl Iterator<Item = NodeId> + use<'m> {
        let sends =
            if planned.adding().next().is_some() { planned.find_partition(self.cluster) } else { None };
        receivers(planned).chain(sends.map(|partition| partition.leader))
    }

    /// Returns the log directory that receives the copy on a broker.
    fn destination(&self, planned: &Move, id: NodeId) -> Option<&'a Dir> {
        let mut dirs = self.cluster.broker(id)?.dirs.iter();
        match planned.dirs.iter().find(|(broker, _)| *broker == id) {
            Some((_, path)) => dirs.find(|dir| dir.path == *path),
            None => dirs.find(|dir| !dir.cordoned && !dir.offline),
        }
    }
}

/// Returns the weight of a move: 1 for an empty partition, and otherwise a full slot.
fn weight(planned: &Move) -> usize {
    if planned.bytes == 0 { 1 } else { SLOT_WEIGHT }
}

/// Returns the brokers that get a copy.
fn receivers(planned: &Move) -> impl Iterator<Item = NodeId> {
    planned.adding().chain(planned.changing_dirs().map(|(broker, _)| broker))
}
