//! Checks of mirror topics within one cluster: clients write only in leader epochs in which the topic is
//! writable, and a mirror never removes a record. `pair/checks.rs` compares the two clusters.

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::mirror::TOPIC;
use ottla_groups::Record;
use ottla_storage_core::TransactionOutcome;
use ottla_types::{LeaderEpoch, MirrorState, NodeId, OFFSETS_TOPIC, Offset, TopicId, TopicPartitionId};

use super::{Disks, Oracle, Violation, compaction::has_removed, partition::PartitionHistory, violation};
use crate::{
    client::INPUT,
    log::{Batch, Log, Payload, RecordId},
    mirroring::{MirrorEvent, is_mirrored},
};

/// The effects of mirrors on one partition.
#[derive(Default)]
pub(super) struct MirrorHistory {
    /// The leader epochs in which the metadata has allowed writes.
    pub(super) writable: BTreeSet<LeaderEpoch>,
    /// The leader epochs in which a formerly writable topic was a mirror topic. It then still accepts the
    /// markers of its last transactions.
    restarted: BTreeSet<LeaderEpoch>,
    /// The content ids of the batches that were fetched from the source cluster, whose oracle has already
    /// checked their sequence numbers.
    pub(super) copied: BTreeSet<u64>,
    /// The first leader that has fetched each batch from the source, by base offset and leader epoch.
    fetched_by: BTreeMap<(Offset, LeaderEpoch), NodeId>,
    /// True if the partition's topic is mirrored, or was until a failback has set it aside under another
    /// name.
    pub(super) may_have_copies: bool,
    /// Gaps that were mirrored from the source cluster, whose oracle has already checked the loss of those
    /// records.
    pub(super) gaps: BTreeSet<Offset>,
}

impl PartitionHistory {
    /// True if this record has come from the source, and the leader of `epoch` has committed it.
    ///
    /// A replica that is ahead of a new leader is told to truncate. Before it does so, that leader can fetch
    /// the same records from the source again and commit them without this replica.
    pub(super) fn is_fetched_in(&self, epoch: LeaderEpoch, (offset, entry): (Offset, RecordId)) -> bool {
        self.copies.copied.contains(&entry.content)
            && self.committed.get(offset as usize) == Some(&(entry, epoch))
    }

    /// True if the topic was read-only between the committed record at `offset` and this leader epoch.
    ///
    /// A real producer would have dropped its batches in that period, because the error is not retriable. The
    /// simulated producer keeps retrying.
    pub(super) fn was_read_only_since(&self, offset: Offset, epoch: LeaderEpoch) -> bool {
        let written = self.committed.get(offset as usize).map(|(entry, _)| entry.leader_epoch);
        written
            .is_some_and(|written| self.copies.restarted.iter().any(|start| (written..epoch).contains(start)))
    }

    fn fetched_from_source(&mut self, node: NodeId, log: &Log, offset: Offset) {
        let copies = &mut self.copies;
        let is_gap = |at: &Offset| log.entry(*at).is_none();
        copies.gaps.extend((0..offset).rev().take_while(is_gap));
        let entry = log.entry(offset).unwrap_or(RecordId::GAP);
        copies.copied.insert(entry.content);
        // Two leaders can fetch the same batch. It is then on two disks, although no follower has fetched it.
        if *copies.fetched_by.entry((offset, entry.leader_epoch)).or_insert(node) != node {
            self.durability.copied(offset, entry.leader_epoch);
        }
    }
}

impl Oracle {
    /// True if the topic exists, and the committed metadata lets clients write to it.
    pub(crate) fn is_writable(&self, topic: &str) -> bool {
        self.image.topic(topic).is_some()
            && self.mirror_state(topic).is_none_or(|state| state == MirrorState::Stopped)
    }

    fn mirror_state(&self, topic: &str) -> Option<MirrorState> {
        TOPIC.get(self.image.topic_config(topic)).expect("one version").map(|mirror| mirror.state)
    }

    /// True if this cluster has accepted writes to the partition in that leader epoch.
    pub(crate) fn is_own_epoch(&self, tp: TopicPartitionId, epoch: LeaderEpoch) -> bool {
        let copies = self.partitions.get(&tp).map(|history| &history.copies);
        copies.is_some_and(|it| it.writable.contains(&epoch))
    }

    pub(super) fn is_mirrored(&self, tp: TopicPartitionId) -> bool {
        self.variant.mirrors && self.image.topic_by_id(tp.topic).is_some_and(|it| is_mirrored(&it.name))
    }

    /// Returns the id of a partition that exists.
    pub(crate) fn id_of(&self, topic: &str, partition: i32) -> TopicPartitionId {
        TopicPartitionId { topic: self.image.topic(topic).expect("the topic exists").id, partition }
    }

    pub(super) fn note_writable_epochs(&mut self) {
        for topic in self.image.topics.iter() {
            let is_writable = self.is_writable(&topic.name);
            for (partition, assigned) in topic.iter() {
                let tp = TopicPartitionId { topic: topic.id, partition };
                let copies = &mut self.partitions.entry(tp).or_default().copies;
                copies.may_have_copies |= is_mirrored(&topic.name);
                if is_writable {
                    copies.writable.insert(assigned.leader_epoch);
                } else if !copies.writable.is_empty() {
                    copies.restarted.insert(assigned.leader_epoch);
                }
            }
        }
    }

    pub(super) fn mirrored(
        &mut self,
        node: NodeId,
        (tp, epoch): (TopicPartitionId, LeaderEpoch),
        event: &MirrorEvent,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let history = self.partitions.entry(tp).or_default();
        match event {
            MirrorEvent::Written { is_marker: true } if history.copies.restarted.contains(&epoch) => {}
            MirrorEvent::Written { .. } if history.copies.writable.contains(&epoch) => {}
            MirrorEvent::Written { .. } => {
                violation(
                    "copy-refuses-writes",
                    format!("{tp:?}: node {node} takes a write in epoch {epoch}"),
                )?;
            }
            MirrorEvent::Copied(offset) => {
                if let Some(log) = disks.log(node, tp) {
                    history.fetched_from_source(node, log, *offset);
                }
            }
            MirrorEvent::Truncated(removed) => {
                if let Some(record) = removed.first() {
                    violation("copy-keeps-records", format!("{tp:?}: node {node} removes {record:?}"))?;
                }
                // A mirrored partition can jump to the source's log start offset before it has fetched any
                // batch.
                history.copies.gaps.extend(0..disks.log(node, tp).map_or(0, Log::start));
            }
        }
        Ok(())
    }

    /// Returns the batches that are committed now, in order.
    pub(crate) fn committed_batches(&self, topic: &str, partition: i32) -> Vec<&Batch> {
        let Some(history) = self.partitions.get(&self.id_of(topic, partition)) else { return Vec::new() };
        let batches = history.batches.iter().map(|batch| (batch.info.base_offset, batch));
        let present = batches
            .filter(|(base, it)| history.committed.get(*base as usize).map(|it| it.0) == it.entry(*base));
        present.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Returns the number of allowed losses in a partition that may have included synced records.
    pub(crate) fn synced_losses(&self, topic: &str, partition: i32) -> usize {
        let is_possible =
            self.variant.unclean || self.variant.replaces_disks || self.variant.ends_recovery_wait;
        let history = self.partitions.get(&self.id_of(topic, partition));
        history.map_or(0, |it| if is_possible { it.unclean.epochs.len() } else { 0 })
    }

    /// True if a partition has lost committed records in an allowed loss, whether they were synced or not.
    pub(crate) fn has_lost_records(&self, topic: &str, partition: i32) -> bool {
        self.partitions.get(&self.id_of(topic, partition)).is_some_and(|it| it.unclean.has_lost())
    }

    /// True if a client of this cluster has committed the group's offset in partition `index`, and a mirror
    /// has at most renewed or lowered it since. Only the clients commit in transactions.
    pub(crate) fn has_own_offset(&self, index: i32) -> bool {
        let batches = self.committed_batches(OFFSETS_TOPIC, 0);
        let own: BTreeSet<_> =
            batches.iter().filter(|it| it.info.transactional).map(|it| it.content_id).collect();
        never_rises_after(&self.commits(index), &own)
    }

    /// Returns the last of the [`commits`](Self::commits). Returns `None` if compaction has removed that
    /// commit from a log and an allowed loss has destroyed the one that replaced it, because the group may
    /// then have no committed offset at all.
    pub(crate) fn last_commit(&self, index: i32, disks: &Disks<'_>) -> Option<(u64, Offset)> {
        let last = self.commits(index).pop()?;
        let tp = self.id_of(OFFSETS_TOPIC, 0);
        let present = self.committed_batches(OFFSETS_TOPIC, 0);
        let batch = present.iter().find(|it| it.content_id == last.0)?;
        let record = (batch.info.base_offset, batch.entry(batch.info.base_offset)?);
        let replicas = &self.image.partition_by_id(tp.topic, tp.partition)?.replicas;
        let is_removed =
            replicas.iter().filter_map(|it| disks.log(*it, tp)).any(|log| has_removed(log, record));
        let is_lost = |it: &Batch| present.iter().all(|other| other.content_id != it.content_id);
        let mut later = self.partitions.get(&tp)?.batches.iter().skip_while(|it| it.content_id != last.0);
        let has_lost_later = later.any(|it| offsets_in(it, index).next().is_some() && is_lost(it));
        (!is_removed || !has_lost_later).then_some(last)
    }

    /// Returns the last of the [`commits`](Self::commits) that a coordinator can still load. This is an
    /// earlier commit, or none, if compaction has removed the last one in favor of a later commit, which an
    /// allowed loss has then destroyed.
    pub(crate) fn loadable_commit(&self, index: i32, disks: &Disks<'_>) -> Option<(u64, Offset)> {
        let tp = self.id_of(OFFSETS_TOPIC, 0);
        let replicas = &self.image.partition_by_id(tp.topic, tp.partition).expect("it exists").replicas;
        let logs: Vec<_> = replicas.iter().filter_map(|node| disks.log(*node, tp)).collect();
        self.commits(index).into_iter().rfind(|(content, _)| !is_compacted_away(&logs, *content, index))
    }

    /// Returns the offset commits of the run's only group for partition `index`, in log order. Each consists
    /// of the content id of its batch and the committed offset. That is -1 if its topic was set aside,
    /// because coordinators then ignore it.
    pub(crate) fn commits(&self, index: i32) -> Vec<(u64, Offset)> {
        let mut outcomes = BTreeMap::new();
        let mut commits = Vec::new();
        let current = self.id_of(INPUT, index).topic;
        for batch in self.committed_batches(OFFSETS_TOPIC, 0).into_iter().rev() {
            let producer = batch.info.producer_id;
            outcomes.extend(batch.end().map(|end| (producer, end.marker)));
            if !batch.info.transactional || outcomes.get(&producer) == Some(&TransactionOutcome::Commit) {
                let offsets =
                    offsets_in(batch, index).map(|(_, offset, id)| if id == current { offset } else { -1 });
                commits.extend(offsets.map(|offset| (batch.content_id, offset)));
            }
        }
        commits.reverse();
        commits
    }
}

/// True if one of the `commits` is in the batches `own`, and none after the last such one raises the offset.
fn never_rises_after(commits: &[(u64, Offset)], own: &BTreeSet<u64>) -> bool {
    let last = commits.iter().rposition(|(content, _)| own.contains(content));
    last.is_some_and(|last| commits[last..].is_sorted_by(|earlier, later| earlier.1 >= later.1))
}

/// True if some of the `logs` have the batch `content`, and compaction has removed its commit for partition
/// `index` from all of those. A single remaining copy counts, because its replica may become the coordinator.
fn is_compacted_away(logs: &[&Log], content: u64, index: i32) -> bool {
    let batches = logs.iter().flat_map(|log| log.read(log.start(), log.end(), usize::MAX));
    let copies: Vec<_> = batches.filter(|batch| batch.content_id == content).collect();
    let has_commit =
        |batch: &Batch| offsets_in(batch, index).any(|(at, ..)| batch.stored_offsets().contains(&at));
    !copies.is_empty() && !copies.iter().any(has_commit)
}

/// Returns the commits for partition `index` that were written in a batch of `__consumer_offsets`, each as
/// the offset of its record, the committed offset, which is -1 for a tombstone, and the topic's id.
fn offsets_in(batch: &Batch, index: i32) -> impl Iterator<Item = (Offset, Offset, TopicId)> {
    let records = if let Payload::Records(records) = &*batch.payload { &records[..] } else { &[] };
    (batch.info.base_offset..).zip(records).filter_map(move |(at, (key, value))| {
        match Record::decode(key, value.as_deref()) {
            Ok(Some(Record::Offset { partition, value, .. })) if partition == index => {
                Some((at, value.offset, value.topic_id))
            }
            Ok(Some(Record::OffsetTombstone { partition, .. })) if partition == index => {
                Some((at, -1, TopicId::ZERO))
            }
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_groups::CommittedOffset;
    use ottla_records::BatchBuilder;
    use ottla_types::Millis;

    use super::*;
    use crate::log::{CompactionState, new_batch_info};

    const CONTENT: u64 = 7;

    /// Returns a log with one batch, which commits offsets for the partitions 0 and 1.
    fn log(stored: CompactionState) -> Log {
        let commit = |partition| {
            let value = CommittedOffset {
                offset: 75,
                leader_epoch: -1,
                metadata: "".into(),
                commit_timestamp_ms: 0,
                expire_timestamp_ms: None,
                topic_id: TopicId::ZERO,
                is_mirrored: false,
            };
            Record::Offset { group: "g".into(), topic: "t".into(), partition, value }
                .encode()
                .expect("encodes")
        };
        let payload = Arc::new(Payload::Records(vec![commit(0), commit(1)]));
        let tp = TopicPartitionId { topic: TopicId::ZERO, partition: 0 };
        let batch = Batch::new(new_batch_info((-1, -1, -1), 2, Millis(0)), tp, CONTENT, payload);
        let mut log = Log::default();
        log.append(Batch { leader_epoch: 0, stored, ..batch });
        log
    }

    #[test]
    fn counts_an_offset_as_own_only_until_a_mirror_raises_it() {
        let own = BTreeSet::from([CONTENT]);
        assert!(never_rises_after(&[(1, 5), (CONTENT, 25)], &own));
        assert!(never_rises_after(&[(CONTENT, 25), (8, 25), (9, 18)], &own));
        assert!(!never_rises_after(&[(CONTENT, 25), (8, 18), (9, 20)], &own));
        assert!(!never_rises_after(&[(CONTENT, 25), (8, -1), (9, 20)], &own));
        assert!(!never_rises_after(&[(8, 25)], &own));
    }

    #[test]
    fn ignores_a_commit_only_when_compaction_has_removed_every_copy() {
        let intact = log(CompactionState::Whole);
        let removed = log(CompactionState::Removed);
        let empty = Log::default();
        assert!(is_compacted_away(&[&removed, &empty], CONTENT, 0));
        assert!(!is_compacted_away(&[&removed, &intact], CONTENT, 0));
        assert!(!is_compacted_away(&[&removed], CONTENT + 1, 0));
        assert!(!is_compacted_away(&[&empty], CONTENT, 0));
        assert!(!is_compacted_away(&[], CONTENT, 0));

        let mut second_record = BatchBuilder::new(1);
        second_record.append(0, None, None, &[]);
        let rewritten = log(CompactionState::Rewritten(second_record.build()));
        assert!(is_compacted_away(&[&rewritten], CONTENT, 0));
        assert!(!is_compacted_away(&[&rewritten], CONTENT, 1));
    }
}
