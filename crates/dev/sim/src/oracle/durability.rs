//! Checks the guarantees of `docs/durability.md` against the actual contents of the simulated disks.
//!
//! Some combinations of faults legitimately lose records, so the oracle records which offsets each fault has
//! destroyed on which node, until that node has synced them again. The loss of a record is *excused* only if
//! those faults exceed what the guarantees cover.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ottla_metadata::Image;
use ottla_storage_core::recovery::LogLoss;
use ottla_types::{LeaderEpoch, NodeId, Offset, TopicPartitionId};

use super::{Disks, Oracle, Violation, partition::PartitionHistory, violation};
use crate::{disk::LostRanges, log::Log};

/// The reason why a disk lacks records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LossCause {
    /// A power failure, a failed sync, or the permanent loss of the node.
    Crash,
    LostFiles,
    /// The replica has discarded its log in order to resync it from the leader.
    Corruption,
}

/// Records that a node has lost and has not yet synced to disk again.
#[derive(Debug)]
struct LostRange {
    node: NodeId,
    offsets: Range<Offset>,
    cause: LossCause,
}

/// What was acknowledged in one partition, and which records faults have destroyed in its logs.
#[derive(Default)]
pub(super) struct Durability {
    /// Batches that a second disk has received, by base offset and leader epoch.
    copied: BTreeSet<(Offset, LeaderEpoch)>,
    /// All records before this offset are acknowledged.
    acknowledged: Offset,
    /// For each replica, the offset up to which it has had the committed records.
    held: BTreeMap<NodeId, Offset>,
    hits: Vec<LostRange>,
    /// Each value that `min.insync.replicas` has had, with the end offset of the committed records when it
    /// last applied.
    minimums: BTreeMap<usize, Offset>,
    /// The records that an election or a canceled reassignment has left with fewer copies, each range with
    /// the size of the largest ISR that has had it since.
    under_replicated: Vec<(Range<Offset>, usize)>,
    /// The offset range of each legitimate removal of records from replicas, either by an election that lost
    /// them or by the cancellation of an unfinished reassignment.
    pub(super) removals: Vec<Range<Offset>>,
}

impl Durability {
    pub(super) fn copied(&mut self, base_offset: Offset, leader_epoch: LeaderEpoch) {
        self.copied.insert((base_offset, leader_epoch));
    }

    /// Records that `node` has the committed records before `end`.
    pub(super) fn holds(&mut self, node: NodeId, end: Offset) {
        let held = self.held.entry(node).or_default();
        *held = end.max(*held);
    }

    /// Records that `node` discards its log from `offset` on, through a reassignment or truncation that is
    /// checked elsewhere.
    pub(super) fn gives_up(&mut self, node: NodeId, offset: Offset) {
        self.held.entry(node).and_modify(|held| *held = offset.min(*held));
    }

    /// True if a fault has destroyed the record at `offset` on `node`.
    pub(super) fn is_hit(&self, node: NodeId, offset: Offset) -> bool {
        self.hits_at(offset).any(|hit| hit.node == node)
    }

    /// Records that `copies` replicas were sufficient for the records before `end`.
    pub(super) fn record_minimum(&mut self, end: Offset, copies: usize) {
        let known = self.minimums.entry(copies).or_default();
        *known = end.max(*known);
    }

    /// Records that an unclean election has left only one copy of the records before `end`.
    pub(super) fn elected_uncleanly(&mut self, end: Offset) {
        self.under_replicated = vec![(0..end, 1)];
    }

    /// Records that a recovery has brought back records that were lost before, and that only its winner has.
    pub(super) fn revived(&mut self, offsets: Range<Offset>) {
        self.under_replicated.push((offsets, 1));
    }

    /// Records that `copies` replicas are in sync and have the records before `end`.
    pub(super) fn replicated(&mut self, end: Offset, copies: usize) {
        for (_, most) in self.under_replicated.iter_mut().filter(|(offsets, _)| offsets.end <= end) {
            *most = copies.max(*most);
        }
    }

    /// Checks the only excuse for a loss that the operator did not accept: at least `min.insync.replicas`
    /// nodes have lost the record. The lowest value since the record was committed applies, because lowering
    /// the setting lets replicas drop out permanently.
    pub(super) fn check_excuse(&self, tp: TopicPartitionId, offset: Offset) -> Result<(), Violation> {
        let nodes: BTreeSet<NodeId> = self.hits_at(offset).map(|hit| hit.node).collect();
        let minimum = self.minimums.iter().find(|(_, end)| offset < **end).map(|(copies, _)| *copies);
        let reduced = self.under_replicated.iter().filter(|(offsets, _)| offsets.contains(&offset));
        let minimum = reduced.map(|(_, copies)| *copies).chain(minimum).min();
        if minimum.is_some_and(|minimum| nodes.len() >= minimum) {
            return Ok(());
        }
        let what = format!(
            "{tp:?}: the record at {offset} needs {minimum:?} copies, and only {nodes:?} have lost it"
        );
        violation("committed-survives", what)
    }

    /// Checks that the faults explain the loss of the record at `offset` from all disks.
    ///
    /// Every replica that had the record must have lost it to a fault. Power failures may destroy an
    /// acknowledged record only if they affect several nodes and `ottla.acks.all.fsync` is not `always`.
    /// Corruption alone must never destroy one.
    pub(super) fn check_loss(
        &self,
        tp: TopicPartitionId,
        offset: Offset,
        always: bool,
    ) -> Result<(), Violation> {
        let nodes: BTreeSet<NodeId> = self.hits_at(offset).map(|hit| hit.node).collect();
        let has = |cause| self.hits_at(offset).any(|hit| hit.cause == cause);
        let is_beyond_promise =
            has(LossCause::LostFiles) || (has(LossCause::Crash) && nodes.len() > 1 && !always);
        let are_all_hit = self.held.iter().all(|(node, held)| *held <= offset || nodes.contains(node));
        if offset >= self.acknowledged || (is_beyond_promise && are_all_hit) {
            return Ok(());
        }
        let Self { held, hits, .. } = self;
        let what =
            format!("{tp:?}: the acknowledged record at {offset} is gone from {held:?} after {hits:?}");
        violation("acknowledged-survives", what)
    }

    fn hits_at(&self, offset: Offset) -> impl Iterator<Item = &LostRange> {
        self.hits.iter().filter(move |hit| hit.offsets.contains(&offset))
    }

    /// Forgets a node's losses below `end`, up to which it has synced the committed records again. If an
    /// election has discarded all records of such a loss, the entry no longer excuses any offset, but it is
    /// kept until the node has finished its resync.
    pub(super) fn repaired(&mut self, node: NodeId, end: Offset) {
        for hit in self.hits.iter_mut().filter(|hit| hit.node == node) {
            hit.offsets.start = hit.offsets.start.max(end);
        }
        self.hits.retain(|hit| hit.node != node || end < hit.offsets.end);
    }

    /// True if a node has lost files, and still lacks their records.
    pub(super) fn lacks_files(&self) -> bool {
        self.hits.iter().any(|hit| hit.cause == LossCause::LostFiles)
    }

    /// Records an allowed loss of the records from `offset` on. New records get the offsets from `log_end`
    /// on.
    pub(super) fn lost_from(&mut self, offset: Offset, log_end: Offset) {
        self.under_replicated.iter_mut().for_each(|(offsets, _)| offsets.end = offsets.end.min(log_end));
        self.acknowledged = self.acknowledged.min(offset);
        self.held.values_mut().for_each(|held| *held = offset.min(*held));
        self.hits.iter_mut().for_each(|hit| hit.offsets.end = hit.offsets.end.min(log_end));
    }
}

/// Checks that startup has closed a log whose records from `destroyed` on were lost with the journal. No
/// other check would notice, because lost files excuse the loss itself.
pub(super) fn check_journal_loss(
    node: NodeId,
    tp: TopicPartitionId,
    destroyed: Offset,
    loss: Option<LogLoss>,
) -> Result<(), Violation> {
    if loss.is_some_and(LogLoss::is_closed) {
        return Ok(());
    }
    let what = format!("{tp:?}: node {node} has lost the records from {destroyed} on, and reports {loss:?}");
    violation("lost-journal-closes-log", what)
}

impl PartitionHistory {
    /// Records that the `min.insync.replicas` in `image` has applied to the records committed so far.
    pub(super) fn record_minimum(&mut self, tp: TopicPartitionId, image: &Image) {
        let Some(topic) = image.topic_by_id(tp.topic) else { return };
        let Some(partition) = topic.partition(tp.partition) else { return };
        let staying = partition.replicas.len() - partition.adding_replicas_catching_up().count();
        let copies = crate::broker::rules(image, &topic.name).min_insync_replicas.min(staying);
        self.durability.record_minimum(self.end(), copies);
    }
}

impl Oracle {
    /// Checks that the acknowledged records before `end` would survive a power failure of the leader. With
    /// `ottla.acks.all.fsync=always`, they must survive a power failure of all nodes, whichever in-sync
    /// replica leads next.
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
        // The replica may have discarded its log for a resync since it committed the batch.
        let committed =
            || history.batches.iter().rfind(|it| it.info.last_offset == end - 1 && it.leader_epoch <= epoch);
        let last = log
            .batch_at(end - 1)
            .or_else(committed)
            .map(|batch| (batch.info.base_offset, batch.leader_epoch));
        let is_copied = last.is_some_and(|last| durability.copied.contains(&last));
        let durable = log.durable_end();
        let partition = self.image.partition_by_id(tp.topic, tp.partition);
        // A former leader may begin a resync while an fsync is in progress. The in-sync replicas must then
        // have the records instead.
        let has_left = self.variant.always_syncs
            && log.loss.is_some()
            && partition.is_some_and(|it| it.has_leader() && !it.is_in_sync(node));
        if durable < end && !has_left && (self.variant.always_syncs || !is_copied) {
            let what = format!("{tp:?}: node {node} acknowledges {end}, and its disk holds {durable}");
            return violation("acknowledged-unsynced", what);
        }
        let Some(partition) =
            partition.filter(|it| self.variant.always_syncs && (it.leader_epoch == epoch || has_left))
        else {
            return Ok(());
        };
        let is_excused = |member: &NodeId| {
            self.nodes_with_unreported_loss.contains(member) && durability.is_hit(*member, end - 1)
        };
        for member in partition.isr.iter().filter(|member| !is_excused(member)) {
            let durable = disks
                .stored_log(*member, tp, self.nodes_with_unreported_loss.contains(member))
                .map_or(0, Log::durable_end);
            if durable < end {
                let what =
                    format!("{tp:?}: {end} is acknowledged, and the disk of node {member} holds {durable}");
                return violation("in-sync-have-synced", what);
            }
        }
        Ok(())
    }

    /// Records that a fault has destroyed these offsets on `node`.
    pub(crate) fn record_destroyed(&mut self, node: NodeId, destroyed: LostRanges, cause: LossCause) {
        for (tp, offsets) in destroyed {
            self.nodes_with_unreported_loss.insert(node);
            self.partitions.entry(tp).or_default().durability.hits.push(LostRange { node, offsets, cause });
        }
    }

    /// Records the `min.insync.replicas` of each partition in `image`, before new metadata replaces it.
    pub(super) fn note_minimums(&mut self, image: &Image) {
        for (tp, history) in &mut self.partitions {
            history.record_minimum(*tp, image);
        }
    }

    /// Records which replicas a batch of metadata has removed, and which have joined the ISR.
    pub(super) fn note_removed(&mut self, before: &Image, tps: &[TopicPartitionId]) {
        for tp in tps {
            let [old, after] = [before, &self.image].map(|it| it.partition_by_id(tp.topic, tp.partition));
            let (Some(old), Some(after), Some(history)) = (old, after, self.partitions.get_mut(tp)) else {
                continue;
            };
            for node in old.replicas.iter().filter(|node| !after.is_replica(**node)) {
                history.durability.gives_up(*node, 0);
            }
            history.durability.replicated(history.end(), after.isr.len());
            // As in Kafka, a cancellation removes the added replicas even if the original ones lag.
            let is_lost_copy = |node: &NodeId| old.is_eligible(*node) && !after.is_replica(*node);
            if old.is_reassignment_canceled() && old.adding_replicas.iter().any(is_lost_copy) {
                let copies = after.replicas.iter().filter(|node| after.is_eligible(**node)).count();
                history.durability.under_replicated = vec![(0..history.end(), copies.max(1))];
            }
        }
    }

    /// Forgets the losses of former replicas, up to the offset to which all current replicas are intact and
    /// synced.
    pub(super) fn note_replacements(&mut self, tp: TopicPartitionId, disks: &Disks<'_>) {
        let Some(partition) = self.image.partition_by_id(tp.topic, tp.partition) else { return };
        let history = self.partitions.entry(tp).or_default();
        let synced = |node: &NodeId| {
            let is_intact = partition.is_in_sync(*node) && !self.nodes_with_unreported_loss.contains(node);
            disks
                .log(*node, tp)
                .filter(|log| is_intact && log.corruption.is_empty())
                .map_or(0, Log::durable_end)
        };
        let nodes = history.durability.hits.iter().map(|hit| hit.node);
        let former: Vec<NodeId> = nodes.filter(|node| !partition.is_replica(*node)).collect();
        for node in former {
            let end = partition.replicas.iter().map(synced).fold(history.end(), Offset::min);
            history.durability.repaired(node, end);
        }
    }

    /// Records that a replica has discarded its log for a resync, and checks that it does not stay in the ISR
    /// without the committed records.
    pub(super) fn resync_started(
        &mut self,
        node: NodeId,
        tp: TopicPartitionId,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        self.resyncs += 1;
        let history = self.partitions.entry(tp).or_default();
        let offsets = 0..history.end();
        history.durability.hits.push(LostRange { node, offsets, cause: LossCause::Corruption });
        let is_in_sync =
            self.image.partition_by_id(tp.topic, tp.partition).is_some_and(|it| it.is_in_sync(node));
        if is_in_sync { self.check_has_committed(node, tp, (0, Offset::MAX), disks) } else { Ok(()) }
    }

    /// Returns the offset range of each legitimate removal of records from replicas, oldest first.
    pub(crate) fn removals(&self, tp: TopicPartitionId) -> &[Range<Offset>] {
        self.partitions.get(&tp).map_or(&[], |history| &history.durability.removals)
    }

    /// True if a replica has relied on remote storage for the record at `offset`.
    pub(crate) fn is_offloaded(&self, tp: TopicPartitionId, offset: Offset) -> bool {
        self.partitions.get(&tp).is_some_and(|history| offset < history.remote_end)
    }

    /// True if a node other than `node` has lost files, and still lacks their records.
    pub(crate) fn lacks_files_beside(&self, node: NodeId, tp: TopicPartitionId) -> bool {
        let mut hits = self.partitions.get(&tp).into_iter().flat_map(|it| &it.durability.hits);
        hits.any(|hit| hit.node != node && hit.cause == LossCause::LostFiles)
    }

    /// True if a node other than `node` has lost the record at `offset`, because it lost files or was
    /// destroyed.
    pub(crate) fn is_destroyed_beside(&self, node: NodeId, tp: TopicPartitionId, offset: Offset) -> bool {
        let mut hits = self.partitions.get(&tp).into_iter().flat_map(|it| it.durability.hits_at(offset));
        hits.any(|hit| {
            hit.node != node && (hit.cause == LossCause::LostFiles || self.balance.dead.contains(&hit.node))
        })
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::TopicId;

    use super::*;

    fn excused(durability: &Durability) -> Vec<Offset> {
        let tp = TopicPartitionId { topic: TopicId::ZERO, partition: 0 };
        (0..10).filter(|offset| durability.check_loss(tp, *offset, false).is_ok()).collect()
    }

    #[test]
    fn excuses_a_loss_only_when_each_copy_is_hit() {
        let hits = vec![
            LostRange { node: 1, offsets: 0..6, cause: LossCause::LostFiles },
            LostRange { node: 2, offsets: 3..4, cause: LossCause::Crash },
            LostRange { node: 3, offsets: 0..10, cause: LossCause::Corruption },
            LostRange { node: 4, offsets: 0..10, cause: LossCause::Corruption },
        ];
        let mut durability = Durability { acknowledged: 10, hits, ..Durability::default() };
        durability.holds(2, 5);
        assert_eq!(excused(&durability), [3, 5]);
    }

    #[test]
    fn excuses_a_loss_only_when_the_minimum_of_nodes_is_hit() {
        let tp = TopicPartitionId { topic: TopicId::ZERO, partition: 0 };
        let hit = |node, offsets| LostRange { node, offsets, cause: LossCause::LostFiles };
        let hits = vec![hit(1, 0..8), hit(1, 0..9), hit(2, 6..9)];
        let mut durability = Durability { hits, ..Durability::default() };
        durability.record_minimum(2, 1);
        durability.record_minimum(10, 2);
        let excused = (0..10).filter(|offset| durability.check_excuse(tp, *offset).is_ok());
        assert!(excused.eq([0, 1, 6, 7, 8]));
    }

    #[test]
    fn excuses_only_destroyed_offsets_until_their_repair() {
        let hits = vec![
            LostRange { node: 1, offsets: 1..3, cause: LossCause::LostFiles },
            LostRange { node: 2, offsets: 4..8, cause: LossCause::Crash },
            LostRange { node: 3, offsets: 6..10, cause: LossCause::Crash },
        ];
        let mut durability = Durability { acknowledged: 10, hits, ..Durability::default() };
        assert_eq!(excused(&durability), [1, 2, 6, 7]);
        durability.repaired(2, 7);
        assert_eq!(excused(&durability), [1, 2, 7]);
        durability.repaired(1, 10);
        assert_eq!(excused(&durability), [7]);
        assert!(!durability.lacks_files());
        durability.lost_from(7, 7);
        durability.acknowledged = 10;
        assert!(excused(&durability).is_empty(), "a new record has offset 7");
    }

    #[test]
    fn remembers_lost_files_until_the_end_of_the_resync() {
        let hits = vec![LostRange { node: 1, offsets: 8..9, cause: LossCause::LostFiles }];
        let mut durability = Durability { hits, ..Durability::default() };
        durability.lost_from(8, 8);
        durability.acknowledged = 10;
        durability.repaired(1, 7);
        assert!(durability.lacks_files() && excused(&durability).is_empty());
        durability.repaired(1, 8);
        assert!(!durability.lacks_files());
    }
}
