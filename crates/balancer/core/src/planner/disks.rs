//! Tracks the free space of file systems for the balancer's planner, so that no plan overfills a disk.
//!
//! The planner tries out *steps*, each of which moves a *slot* (a replica) to a *bin* (a broker or a log
//! directory) in an in-memory [`Model`]. When the model is built, [`Model::add_disks`] groups the log
//! directories into file systems, and subtracts the bytes that running moves have yet to copy. Before each
//! step, [`Model::dirs_with_room`] finds the directories that can take the replica.
//!
//! No step may fill a disk beyond the *disk limit*, a configured percentage of its size. Steps that only
//! balance the load must also leave a *margin* below the limit, because otherwise a little growth would force
//! the replica to move again. [`FillLimit`] says which rule applies to a step.

use std::collections::BTreeMap;

use ottla_types::NodeId;

use super::model::{Model, Slot};
use crate::{Cluster, Dir, Goals};

/// A file system.
pub(super) struct Disk {
    /// Bytes that can be added before the disk limit is reached. Negative above the limit.
    pub(super) room: i128,
    /// Bytes that running moves will free. No step may use them, because these moves may be cancelled.
    pub(super) freed: i128,
    /// Headroom below the limit, in bytes, that is reserved for growth.
    pub(super) margin: i128,
}

impl Disk {
    /// True if the disk is too full to receive replicas that move only to balance the load.
    pub(super) fn is_near_limit(&self) -> bool {
        self.room < 2 * self.margin
    }

    /// Returns the bytes above the limit after all moves. Negative below the limit.
    pub(super) fn excess(&self) -> i128 {
        -self.room - self.freed
    }
}

/// The bytes that a bin stores, and those that running moves will add and remove.
#[derive(Clone, Copy, Default)]
struct Usage {
    stored: i128,
    added: i128,
    freed: i128,
}

/// How full a step may make a disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FillLimit {
    /// Up to the limit, and even on a broker with an offline log directory. Because that directory may
    /// contain an old log of the partition, only replicas that must leave their broker are placed on such a
    /// broker.
    LastResort,
    /// Up to the disk limit.
    ToLimit,
    /// Up to one [`Disk::margin`] below the limit. The first replica that a plan moves needs two margins, so
    /// that a small change in free space does not start new moves.
    ToMargin,
}

impl Model<'_> {
    /// Returns the disk of a log directory.
    pub(super) fn disk(&self, dir: Option<usize>) -> Option<usize> {
        self.bins[dir?].dir.map(|(_, disk)| disk)
    }

    /// Returns the log directories of a bin that can accept a replica of the slot's partition.
    pub(super) fn dirs_with_room(
        &self,
        slot: usize,
        to: usize,
        fill: FillLimit,
    ) -> impl Iterator<Item = usize> {
        let margins = match fill {
            FillLimit::LastResort | FillLimit::ToLimit => 0,
            FillLimit::ToMargin if self.uses_low_thresholds => 1,
            FillLimit::ToMargin => 2,
        };
        let bytes = i128::from(self.partition_of(slot).bytes);
        let has_room = move |disk: usize| self.disks[disk].room - margins * self.disks[disk].margin >= bytes;
        // `to` is a broker if it is an index of `nodes`, and otherwise a single log directory.
        let dirs = self.nodes.get(to).map_or(to..to + 1, |node| node.dirs.clone());
        let node = self.bins[to].node;
        // A broker with an offline log directory accepts a replica from another broker only as a last resort.
        let broker_accepts =
            !self.nodes[node].degraded || fill == FillLimit::LastResort || self.slots[slot].node == node;
        dirs.filter(move |&dir| {
            broker_accepts && self.bins[dir].open && self.disk(Some(dir)).is_some_and(has_room)
        })
    }

    /// Returns the bytes that a slot takes on its disk: the replica's own size if it is at its original
    /// location (its home), and otherwise the size of the leader's log, which it will copy.
    pub(super) fn stored_bytes(&self, slot: usize) -> u64 {
        let Slot { node, dir, .. } = self.slots[slot];
        self.home(slot, node)
            .filter(|home| home.dir == dir)
            .map_or(self.partition_of(slot).bytes, |home| home.bytes)
    }

    /// Groups log directories into file systems. Kafka's API does not identify file systems, so directories
    /// of a broker with the same size and about the same free space count as one.
    pub(super) fn add_disks(
        &mut self,
        cluster: &Cluster,
        positions: &BTreeMap<NodeId, usize>,
        goals: &Goals,
    ) {
        let usage = self.usage(cluster, positions);
        for node in 0..self.nodes.len() {
            let described = |bin: usize| self.bins[bin].dir.map(|(dir, _)| (bin, dir));
            let mut ungrouped: Vec<_> = self.nodes[node].dirs.clone().filter_map(described).collect();
            while let Some(&(first, dir)) = ungrouped.first() {
                let looks_like_same_disk = |other: &Dir| {
                    other.total_bytes == dir.total_bytes
                        && other.free_bytes.abs_diff(dir.free_bytes) <= dir.total_bytes / 100
                };
                let mut group: Vec<_> =
                    ungrouped.iter().copied().filter(|(_, other)| looks_like_same_disk(other)).collect();
                // If their logs add up to far more than the used bytes, the directories cannot be on one file
                // system.
                let used = i128::from(dir.total_bytes.saturating_sub(dir.free_bytes));
                if group.iter().map(|&(bin, _)| usage[bin].stored).sum::<i128>() > used * 3 / 2 {
                    group = vec![(first, dir)];
                }
                ungrouped.retain(|(bin, _)| group.iter().all(|(member, _)| member != bin));
                let percent = goals.disk_limit_percent;
                let mut room = i128::from(
                    group.iter().map(|(_, dir)| dir.bytes_below_limit(percent)).min().unwrap_or(0),
                );
                let mut freed = 0;
                for (bin, dir) in group {
                    room -= usage[bin].added;
                    freed += usage[bin].freed;
                    self.bins[bin].dir = Some((dir, self.disks.len()));
                }
                // The margin is 4% of the limit. An added replica whose log directory is still unknown is
                // charged to every disk of its broker.
                let margin = i128::from(dir.total_bytes) * i128::from(percent) / 2500;
                self.disks.push(Disk { room: room - usage[node].added, freed, margin });
            }
        }
    }

    /// Returns the usage of each bin.
    fn usage(&self, cluster: &Cluster, positions: &BTreeMap<NodeId, usize>) -> Vec<Usage> {
        let mut usage = vec![Usage::default(); self.bins.len()];
        for (_, partition) in cluster.partitions() {
            let missing = |bytes| i128::from(partition.bytes.saturating_sub(bytes));
            for replica in &partition.replicas {
                let node = positions[&replica.broker];
                let bin = |dir: usize| self.nodes[node].dirs.clone().nth(dir);
                let dir = replica.dir.and_then(bin);
                if let Some(dir) = dir {
                    usage[dir].stored += i128::from(replica.bytes);
                    if replica.future.is_some() || partition.removing.contains(&replica.broker) {
                        usage[dir].freed += i128::from(replica.bytes);
                    }
                }
                if let Some((future, bytes)) = replica.future {
                    usage[bin(future).unwrap_or(node)].added += missing(bytes);
                } else if partition.adding.contains(&replica.broker) {
                    usage[dir.unwrap_or(node)].added += missing(replica.bytes);
                }
            }
        }
        usage
    }
}
