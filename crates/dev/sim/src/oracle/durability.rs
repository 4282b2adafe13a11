//! Checks of the promise in `docs/durability.md`, by what the disks really hold.

use std::{collections::BTreeSet, sync::Arc};

use ottla_types::{LeaderEpoch, NodeId, Offset, TopicPartitionId};

use super::{Disks, Oracle, Violation, wrong};

/// The acknowledgements of one partition, and the faults that hit its logs.
#[derive(Default)]
pub(super) struct Durability {
    /// Batches that a second disk has received, by base offset and leader epoch.
    copied: BTreeSet<(Offset, LeaderEpoch)>,
    /// All records before this offset are acknowledged.
    acknowledged: Offset,
    /// Nodes that lost unsynced records or started over.
    hit: BTreeSet<NodeId>,
    /// True if a node lost files.
    has_lost_files: bool,
}

impl Durability {
    pub(super) fn copied(&mut self, base_offset: Offset, leader_epoch: LeaderEpoch) {
        self.copied.insert((base_offset, leader_epoch));
    }

    /// Checks that the faults explain the loss of the record at `offset` from all disks.
    ///
    /// Power cuts may destroy an acknowledged record only without `always`, and only on several nodes.
    pub(super) fn check_loss(
        &self,
        tp: TopicPartitionId,
        offset: Offset,
        always: bool,
    ) -> Result<(), Violation> {
        if offset >= self.acknowledged || self.has_lost_files || (self.hit.len() > 1 && !always) {
            return Ok(());
        }
        let what =
            format!("{tp:?}: power cuts of {:?} destroyed the acknowledged record at {offset}", self.hit);
        wrong("acknowledged-survives", what)
    }

    /// Notes an allowed loss of the records from `offset` on.
    pub(super) fn lost_from(&mut self, offset: Offset) {
        self.acknowledged = self.acknowledged.min(offset);
    }
}

impl Oracle {
    /// Checks that the records before `end` survive a power cut of the leader. With `always`, they must
    /// survive a power cut of all nodes, whichever in-sync replica leads next.
    pub(super) fn acknowledges(
        &mut self,
        node: NodeId,
        tp: TopicPartitionId,
        epoch: LeaderEpoch,
        end: Offset,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let history = self.partitions.entry(tp).or_default();
        let Some(log) = disks.log(node, tp) else { return Ok(()) };
        if history.unclean.is_past(epoch) {
            return Ok(());
        }
        let durability = &mut history.durability;
        durability.acknowledged = durability.acknowledged.max(end);
        let last = log.batch_at(end - 1).map(|batch| (batch.facts.base_offset, batch.leader_epoch));
        let is_copied = last.is_some_and(|last| durability.copied.contains(&last));
        let durable = log.durable_end();
        if durable < end && (self.variant.always_syncs || !is_copied) {
            let what = format!("{tp:?}: node {node} acknowledges {end}, and its disk holds {durable}");
            return wrong("acknowledged-unsynced", what);
        }
        let partition = self.image.partition_by_id(tp.topic, tp.partition);
        let Some(partition) = partition.filter(|it| self.variant.always_syncs && it.leader_epoch == epoch)
        else {
            return Ok(());
        };
        for member in partition.isr.iter().filter(|member| !self.damaged.contains(member)) {
            let durable = disks.log(*member, tp).map_or(0, crate::log::Log::durable_end);
            if durable < end {
                let what =
                    format!("{tp:?}: {end} is acknowledged, and the disk of node {member} holds {durable}");
                return wrong("in-sync-have-synced", what);
            }
        }
        Ok(())
    }

    /// Notes that a power cut or a failed sync has destroyed records of these partitions on `node`.
    pub(crate) fn lost_unsynced(&mut self, node: NodeId, tps: &[TopicPartitionId]) {
        for tp in tps {
            self.damaged.insert(node);
            self.partitions.entry(*tp).or_default().durability.hit.insert(node);
        }
    }

    /// Checks that a replica that gave up its records is not in sync.
    pub(super) fn started_over(
        &mut self,
        node: NodeId,
        tp: TopicPartitionId,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        self.starts_over += 1;
        self.partitions.entry(tp).or_default().durability.hit.insert(node);
        let is_in_sync =
            self.image.partition_by_id(tp.topic, tp.partition).is_some_and(|it| it.is_in_sync(node));
        if is_in_sync { self.has_all(node, tp, (0, Offset::MAX), disks) } else { Ok(()) }
    }

    /// Returns a partition without a leader that has lost files or a broker. Its election may wait for an
    /// operator.
    pub(crate) fn needs_operator(&self) -> Option<(Arc<str>, i32)> {
        let all = self.image.topics.iter().flat_map(|topic| topic.iter().map(move |it| (topic, it)));
        let waiting = all.filter_map(|(topic, (index, partition))| {
            // A partition has no history if its first leader has died before it led.
            let history = self.partitions.get(&TopicPartitionId { topic: topic.id, partition: index });
            let has_lost_files = history.is_some_and(|it| it.durability.has_lost_files);
            let has_dead = self.balance.dead.iter().any(|node| partition.is_replica(*node));
            (!partition.has_leader() && (has_lost_files || has_dead))
                .then(|| (Arc::clone(&topic.name), index))
        });
        waiting.min()
    }

    /// True if a partition of a topic has lost files.
    pub(super) fn has_lost_files(&self, name: &str) -> bool {
        let id = self.image.topic(name).map(|topic| topic.id);
        self.partitions.iter().any(|(tp, history)| Some(tp.topic) == id && history.durability.has_lost_files)
    }

    /// Notes that `node` has lost files of these partitions.
    pub(crate) fn lost_files(&mut self, node: NodeId, tps: &[TopicPartitionId]) {
        for tp in tps {
            self.damaged.insert(node);
            self.partitions.entry(*tp).or_default().durability.has_lost_files = true;
        }
    }
}
