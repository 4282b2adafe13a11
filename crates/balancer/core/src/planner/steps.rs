//! The operations with which the balancer's planner tries out moves on its in-memory model of the cluster.
//!
//! A *step* moves one replica ([`Model::relocate`]) or one leadership ([`Model::elect`]). The planner's
//! passes use the queries in this file to find a step that is allowed and cheap. Each step also updates the
//! cached counts of brokers, disks and topics, so the passes change the model only through this file.
//!
//! All arguments are indexes into the model's lists:
//!
//! - A *slot* is a replica. Its *home* is its location before the first step, and it is a *copy* if it is now
//!   at a location where its partition had no replica, so that the plan must copy data there.
//! - A *node* is a broker, and a *bin* is either a broker or a log directory. The brokers come first among
//!   the bins, so an index below `nodes.len()` is a broker. A bin is *open* if it accepts replicas.
//! - A slot is *closed* if it must not stay on its broker: the broker is cordoned or being drained, or the
//!   replica is *lost* because its broker or log directory has failed permanently.

use std::collections::BTreeSet;

use super::{
    disks::FillLimit,
    model::{Model, OriginalReplica, PartitionState, Slot},
};
use crate::Reason;

/// Scatters consecutive numbers over all 32 bits, by Fibonacci hashing.
fn scatter(number: usize) -> u32 {
    (number as u32).wrapping_mul(0x9E37_79B9)
}

impl<'a> Model<'a> {
    /// Returns the partition of a slot.
    pub(super) fn partition_of(&self, slot: usize) -> &PartitionState<'a> {
        &self.partitions[self.slots[slot].partition]
    }

    /// Returns all slots of a slot's partition.
    pub(super) fn siblings(&self, slot: usize) -> &[Slot] {
        &self.slots[self.partition_of(slot).slots.clone()]
    }

    /// Returns the replica that the slot's partition had on a broker before the first step.
    pub(super) fn home(&self, slot: usize, node: usize) -> Option<OriginalReplica> {
        self.siblings(slot).iter().map(|one| one.home).find(|home| home.node == node)
    }

    /// True if the slot is not at an original location of its partition, so that its data must be copied.
    pub(super) fn is_copy(&self, slot: usize) -> bool {
        let Slot { node, dir, .. } = self.slots[slot];
        self.home(slot, node).is_none_or(|home| home.dir != dir)
    }

    /// Returns the number of copies that a move adds to the plan: -1, 0 or 1.
    pub(super) fn cost(&self, slot: usize, to: usize) -> i8 {
        let returns = self.siblings(slot).iter().any(|one| one.home.node == to || one.home.dir == Some(to));
        i8::from(!returns) - i8::from(self.is_copy(slot))
    }

    /// True if a partition may be changed to balance the load, which requires that all its replicas are on
    /// open brokers and that none is lost.
    pub(super) fn may_rebalance(&self, partition: usize) -> bool {
        let PartitionState { fixed, ref slots, .. } = self.partitions[partition];
        !fixed && slots.clone().all(|slot| self.bins[self.slots[slot].node].open && !self.is_closed(slot))
    }

    /// True if no reassignment may keep the slot where it is, because its broker is closed or its replica is
    /// lost.
    pub(super) fn is_closed(&self, slot: usize) -> bool {
        let Slot { node, home, .. } = &self.slots[slot];
        self.nodes[*node].closed || (home.lost && home.node == *node)
    }

    /// Returns a partition's closed slots. While it has any, only its log directories may change.
    pub(super) fn closed_slots(&self, partition: usize) -> impl Iterator<Item = usize> {
        self.partitions[partition].slots.clone().filter(|&slot| self.is_closed(slot))
    }

    /// True if the slot's partition has a closed slot.
    pub(super) fn has_closed_slot(&self, slot: usize) -> bool {
        self.closed_slots(self.slots[slot].partition).next().is_some()
    }

    /// True if the slot's broker is open, and its replica will be in sync once the plan has been carried out.
    pub(super) fn can_lead(&self, slot: usize) -> bool {
        let node = self.slots[slot].node;
        self.bins[node].open && self.home(slot, node).is_none_or(|home| home.in_sync)
    }

    pub(super) fn leads(&self, slot: usize) -> bool {
        self.partition_of(slot).leader_slot == Some(slot)
    }

    /// Returns the number of other replicas of the slot's partition in a rack.
    pub(super) fn others_in_rack(&self, slot: usize, rack: usize) -> usize {
        let others = self.partition_of(slot).slots.clone().filter(|&other| other != slot);
        others.filter(|&other| self.rack(other) == rack).count()
    }

    pub(super) fn rack(&self, slot: usize) -> usize {
        self.nodes[self.slots[slot].node].rack
    }

    /// True if a move to this rack does not worsen the spread over racks.
    pub(super) fn keeps_racks(&self, slot: usize, rack: usize) -> bool {
        let own = self.rack(slot);
        rack == own || self.others_in_rack(slot, rack) <= self.others_in_rack(slot, own)
    }

    /// True if a bin has space for a slot, and its broker has no other replica of the partition.
    pub(super) fn accepts(&self, slot: usize, to: usize, fill: FillLimit) -> bool {
        // A broker on which the partition has lost a replica counts as still having it.
        let is_there = |one: &Slot| one.node == to || (one.home.lost && one.home.node == to);
        (to >= self.nodes.len() || !self.siblings(slot).iter().any(is_there))
            && self.dirs_with_room(slot, to, fill).next().is_some()
    }

    /// True if a movable slot may move to a bin to balance the load.
    pub(super) fn allows_move(&self, slot: usize, to: usize) -> bool {
        self.keeps_racks(slot, self.nodes[self.bins[to].node].rack)
            && self.accepts(slot, to, FillLimit::ToMargin)
            && self.may_rebalance(self.slots[slot].partition)
    }

    /// True if racks forbid every move between two bins. The check takes constant time.
    pub(super) fn is_barred(&self, from: usize, to: usize) -> bool {
        let from = &self.nodes[self.bins[from].node];
        let to = &self.nodes[self.bins[to].node];
        from.barred[to.rack] == from.movable.len()
    }

    /// Returns the slots that may move between two open bins. The iteration starts at a different position
    /// after each step, so that callers that take only the first few do not always see the same slots.
    pub(super) fn candidates(&self, from: usize, to: usize) -> impl Iterator<Item = usize> {
        let node = self.bins[from].node;
        let movable = &self.nodes[node].movable;
        let start = (scatter(self.steps).rotate_left(7), 0);
        let all = (!self.is_barred(from, to)).then(|| movable.range(start..).chain(movable.range(..start)));
        let slots = all.into_iter().flatten().map(|&(_, slot)| slot);
        slots.filter(move |&slot| {
            (from == node || self.slots[slot].dir == Some(from)) && self.allows_move(slot, to)
        })
    }

    /// Returns the replicas and the leaders of a topic on a broker.
    pub(super) fn topic_counts(&self, topic: usize, node: usize) -> [i64; 2] {
        let spread = &self.topics[topic];
        if let Some(counts) = spread.counts.get(node) {
            return counts.map(i64::from);
        }
        let slots = spread.slots.clone().filter(|&slot| self.slots[slot].node == node);
        slots.fold([0, 0], |[replicas, leaders], slot| [replicas + 1, leaders + i64::from(self.leads(slot))])
    }

    /// Returns how many more replicas of its topic a slot's broker has than another broker.
    pub(super) fn topic_surplus(&self, slot: usize, to: usize) -> i64 {
        let topic = self.partition_of(slot).topic;
        self.topic_counts(topic, self.slots[slot].node)[0] - self.topic_counts(topic, self.bins[to].node)[0]
    }

    /// Returns the open log directories of a broker.
    pub(super) fn open_dirs(&self, node: usize) -> Vec<usize> {
        self.nodes[node].dirs.clone().filter(|&dir| self.bins[dir].open).collect()
    }

    /// Moves a slot to a bin. If the bin is a broker, the slot goes to the partition's original log directory
    /// there, or else to the one with the fewest replicas. Returns false, and changes nothing, if there is no
    /// space.
    pub(super) fn relocate(&mut self, slot: usize, to: usize, fill: FillLimit, reason: Reason) -> bool {
        let partition = self.slots[slot].partition;
        let node = self.bins[to].node;
        // `None` if the partition had no replica on this broker, and `Some(None)` if it had one in an unknown
        // log directory.
        let original_dir = self.home(slot, node).map(|home| home.dir);
        let best_dir = |fill| {
            let key = |&dir: &usize| {
                (Some(dir) != original_dir.flatten(), self.bins[dir].count, self.bins[dir].weight[0] as u64)
            };
            self.dirs_with_room(slot, to, fill).min_by_key(key)
        };
        let Some(dir) = best_dir(FillLimit::ToMargin).or_else(|| best_dir(fill)) else { return false };
        let mut slots = self.partitions[partition].slots.clone();
        let was_moved = slots.clone().any(|one| self.is_copy(one));
        self.partitions[partition].reason =
            if was_moved { reason.min(self.partitions[partition].reason) } else { reason };
        let changes_broker = self.slots[slot].node != node;
        self.account_for(slot, -1);
        // If the slot returns to a broker on which the replica's log directory is unknown, no directory is
        // recorded, so that the slot matches its home again and does not count as a copy.
        let dir = (original_dir != Some(None)).then_some(dir);
        self.slots[slot].node = node;
        self.slots[slot].dir = dir;
        self.account_for(slot, 1);
        self.steps += 1;
        self.uses_low_thresholds = true;
        if !changes_broker && self.has_closed_slot(slot) {
            // A partition with a closed slot cannot be reassigned, so its replicas keep their order. Every
            // move ends with a preferred leader election, so the first replica will become the leader.
            if self.slots[slots.start].home.in_sync && self.nodes[self.slots[slots.start].node].running {
                self.elect(slots.start);
            }
        } else if self.leads(slot)
            && !self.can_lead(slot)
            && let Some(other) = slots.find(|&other| self.can_lead(other))
        {
            self.elect(other);
        }
        true
    }

    /// Moves a slot to a bin, and optionally the slot `back` from there into its place. The caller must
    /// ensure that [`Self::allows_move`] holds for both.
    pub(super) fn swap(&mut self, slot: usize, to: usize, back: Option<usize>, reason: Reason) {
        let Slot { node, dir, .. } = self.slots[slot];
        let from = if to >= self.nodes.len() { dir.unwrap_or(node) } else { node };
        self.relocate(slot, to, FillLimit::ToMargin, reason);
        if let Some(back) = back {
            self.relocate(back, from, FillLimit::ToMargin, reason);
        }
    }

    /// Makes a slot the leader of its partition.
    pub(super) fn elect(&mut self, slot: usize) {
        if let Some(former) = self.partitions[self.slots[slot].partition].leader_slot.replace(slot) {
            self.count_leader(former, -1);
        }
        self.count_leader(slot, 1);
        self.steps += 1;
    }

    /// Fills the counts of a new model.
    pub(super) fn count_all(&mut self) {
        let mut movable = vec![Vec::new(); self.nodes.len()];
        for slot in 0..self.slots.len() {
            self.count_slot(slot, 1);
            self.count_barred(slot, 1);
            let placement = self.slots[slot];
            movable[placement.node].extend(placement.movable.then_some((scatter(placement.partition), slot)));
        }
        self.nodes
            .iter_mut()
            .zip(movable)
            .for_each(|(node, slots)| node.movable = BTreeSet::from_iter(slots));
    }

    /// Adds a movable slot to the counts of its current location (`sign` is 1), or removes it from them (-1).
    fn account_for(&mut self, slot: usize, sign: isize) {
        let Slot { partition, node, dir, .. } = self.slots[slot];
        self.count_slot(slot, sign);
        self.partitions[partition].slots.clone().for_each(|one| self.count_barred(one, sign));
        if let Some(disk) = self.disk(dir) {
            self.disks[disk].room -= sign as i128 * i128::from(self.stored_bytes(slot));
        }
        let movable = &mut self.nodes[node].movable;
        let key = (scatter(partition), slot);
        if sign > 0 {
            movable.insert(key);
        } else {
            movable.remove(&key);
        }
    }

    /// Adds a slot to the counts of its bins and its topic (`sign` is 1), or removes it from them (-1).
    fn count_slot(&mut self, slot: usize, sign: isize) {
        let Slot { partition, node, dir, .. } = self.slots[slot];
        let PartitionState { topic, weight, ref slots, .. } = self.partitions[partition];
        for bin in [node].into_iter().chain(dir) {
            let bin = &mut self.bins[bin];
            bin.count = bin.count.wrapping_add_signed(sign);
            bin.weight = [0, 1].map(|kind| bin.weight[kind] + sign as f64 * weight[kind]);
        }
        if slots.len() == 1 {
            self.nodes[node].single_replica_partitions =
                self.nodes[node].single_replica_partitions.wrapping_add_signed(sign);
        }
        if let Some([replicas, _]) = self.topics[topic].counts.get_mut(node) {
            *replicas = replicas.wrapping_add_signed(sign as i32);
        }
        if self.leads(slot) {
            self.count_leader(slot, sign);
        }
    }

    /// Like [`Self::count_slot`], but only for the leader counts.
    fn count_leader(&mut self, slot: usize, sign: isize) {
        let node = self.slots[slot].node;
        let topic = self.partition_of(slot).topic;
        self.nodes[node].leaders = self.nodes[node].leaders.wrapping_add_signed(sign);
        if let Some([_, leaders]) = self.topics[topic].counts.get_mut(node) {
            *leaders = leaders.wrapping_add_signed(sign as i32);
        }
    }

    /// Updates the broker's `barred` counts, which say for each rack how many of its slots must not move
    /// there (see [`Self::is_barred`]). Only racks that hold a replica of the slot's partition can be barred.
    fn count_barred(&mut self, slot: usize, sign: isize) {
        let Slot { node, movable, .. } = self.slots[slot];
        if !movable || !self.nodes[node].running {
            return;
        }
        let slots = self.partition_of(slot).slots.clone();
        for other in slots.clone() {
            let rack = self.rack(other);
            // Each rack is counted only once, at the partition's first slot in it.
            if (slots.start..other).all(|earlier| self.rack(earlier) != rack) && !self.keeps_racks(slot, rack)
            {
                let barred = &mut self.nodes[node].barred[rack];
                *barred = barred.wrapping_add_signed(sign);
            }
        }
    }
}
