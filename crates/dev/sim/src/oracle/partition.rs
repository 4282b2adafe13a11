//! Checks of partitions: each epoch has one leader, no committed record is lost, replicas are equal, and each
//! producer's batches are written once and in order.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::LeaderRecoveryState;
use ottla_storage_core::BatchInfo;
use ottla_types::{LeaderEpoch, NodeId, OFFSETS_TOPIC, Offset, TopicPartitionId};

use super::{
    Disks, Oracle, Violation, durability::Durability, mirrors::MirrorHistory, unclean::UncleanElections,
    violation,
};
use crate::{
    env::Addr,
    log::{Batch, Log, RecordId},
};

/// The history of one partition.
#[derive(Default)]
pub(super) struct PartitionHistory {
    /// Committed records by offset, each with the leader epoch in which it was committed.
    pub(super) committed: Vec<(RecordId, LeaderEpoch)>,
    /// All batches that any leader has committed, including those that were lost later.
    pub(super) batches: Vec<Batch>,
    pub(super) leaders: BTreeMap<LeaderEpoch, NodeId>,
    high_watermarks: BTreeMap<LeaderEpoch, Offset>,
    /// For each producer id, the end offset of its last batch and its next sequence number.
    pub(super) producers: BTreeMap<i64, (Offset, i32)>,
    /// Records before this offset may be deleted.
    pub(super) deleted: Offset,
    /// Every log start offset that a deletion has produced. One from a replica that has missed an unclean
    /// election takes effect only once a leader's log starts exactly there.
    pub(super) log_starts: BTreeSet<Offset>,
    /// Records that were deleted by replicas that have missed an unclean election, or that were uncommitted
    /// when a log that had lost them with its oldest segments was elected. This does not permit the deletion
    /// of other records at the same offsets.
    pub(super) deleted_late: Vec<(Offset, RecordId)>,
    /// A follower has skipped the remote records before this offset.
    pub(super) skipped: Offset,
    /// The offsets at which leaders have resumed after the end of remote storage, each with the producers in
    /// the remote snapshot. The flag is true if that leader was neither in sync nor eligible when it was
    /// elected, or if remote storage has brought back records that such an election had lost.
    pub(super) resumed: Vec<(Offset, Vec<i64>, bool)>,
    /// A replica has relied on remote storage for the records before this offset.
    pub(super) remote_end: Offset,
    pub(super) unclean: UncleanElections,
    pub(super) durability: Durability,
    pub(super) copies: MirrorHistory,
}

fn at(offset: Offset) -> usize {
    usize::try_from(offset).expect("offsets are not negative")
}

/// True if two batches have the same producer, epoch and sequences.
pub(super) fn has_same_sequences(one: &BatchInfo, other: &BatchInfo) -> bool {
    let identity = |it: &BatchInfo| (it.producer_id, it.epoch, it.first_sequence, it.last_sequence);
    identity(one) == identity(other)
}

/// Checks that a leader really has the batch that it treats as a duplicate. No loss excuses a violation.
pub(super) fn duplicate(
    node: NodeId,
    tp: TopicPartitionId,
    offset: Offset,
    sent: &BatchInfo,
    stored: Option<&BatchInfo>,
) -> Result<(), Violation> {
    if stored.is_some_and(|stored| has_same_sequences(stored, sent)) {
        return Ok(());
    }
    let what = format!("{tp:?}: node {node} takes {sent:?} for a duplicate, but has {stored:?} at {offset}");
    violation("duplicate-is-stored", what)
}

impl PartitionHistory {
    pub(super) fn len(&self) -> usize {
        self.committed.len()
    }

    /// Returns the offset after the last committed record.
    pub(super) fn end(&self) -> Offset {
        Offset::try_from(self.committed.len()).expect("few")
    }

    pub(super) fn led(
        &mut self,
        node: NodeId,
        tp: TopicPartitionId,
        epoch: LeaderEpoch,
        log: &Log,
    ) -> Result<(), Violation> {
        super::topics::check_origin(node, tp, log)?;
        let first = *self.leaders.entry(epoch).or_insert(node);
        if first != node {
            return violation(
                "one-leader-per-epoch",
                format!("{tp:?}: nodes {first} and {node} lead in epoch {epoch}"),
            );
        }
        if self.unclean.is_past(epoch) {
            return Ok(());
        }
        if self.log_starts.contains(&log.start()) {
            self.deleted = self.deleted.max(log.start());
        }
        // A leader may learn of its own election late, so it does not need the records that later leaders
        // have committed.
        let due = |offset: &Offset| self.committed[at(*offset)].1 < epoch;
        let missing = (0..self.end()).filter(due).find(|offset| !self.is_in(log, *offset));
        match missing {
            Some(offset) => {
                let (entry, term) = self.committed[at(offset)];
                let has = log.entry(offset);
                let what = format!(
                    "{tp:?}: node {node} leads in epoch {epoch} with {has:?} at {offset}; committed in epoch {term} is {entry:?}"
                );
                violation("leader-has-all", what)
            }
            None => Ok(()),
        }
    }

    /// Returns the first offset in this range whose committed record is not in `log`.
    pub(super) fn lacks(&self, log: Option<&Log>, from: Offset, to: Offset) -> Option<Offset> {
        (from..to.min(self.end())).find(|offset| !log.is_some_and(|log| self.is_in(log, *offset)))
    }

    /// Checks that a follower in `epoch` keeps the records that were committed up to this epoch.
    pub(super) fn truncated(
        &self,
        node: NodeId,
        tp: TopicPartitionId,
        epoch: LeaderEpoch,
        removed: &[(Offset, RecordId)],
    ) -> Result<(), Violation> {
        let is_committed = |(offset, entry): &&(Offset, RecordId)| {
            let committed = self.committed.get(at(*offset));
            *offset >= self.deleted && committed.is_some_and(|(it, since)| it == entry && *since <= epoch)
        };
        match removed.iter().find(is_committed) {
            _ if self.unclean.is_past(epoch) => Ok(()),
            Some((offset, _)) => {
                let what = format!("{tp:?}: node {node} truncates the committed record at {offset}");
                violation("truncated-committed", what)
            }
            None => Ok(()),
        }
    }

    pub(super) fn acked(
        &mut self,
        from: Addr,
        tp: TopicPartitionId,
        (base, content, count): (Offset, u64, Offset),
    ) -> Result<(), Violation> {
        for index in 0..count {
            let offset = base + index;
            let entry = self.committed.get(at(offset)).map(|(entry, _)| (entry.content, entry.index));
            let is_lost = self.unclean.is_lost(offset, content, index);
            // A later leader may have the batch where an earlier one had a gap, and then acknowledges the
            // retry as a duplicate.
            if entry != Some((content, index)) && !is_lost && !self.may_fill(offset) {
                let what = format!(
                    "{tp:?}: node {from} acknowledged batch {content} at {offset}; committed is {entry:?}"
                );
                return violation("acknowledged-is-committed", what);
            }
        }
        Ok(())
    }

    /// True if an allowed loss has left no record at `offset`.
    pub(super) fn is_gap(&self, offset: Offset) -> bool {
        self.committed.get(at(offset)).is_some_and(|(entry, _)| *entry == RecordId::GAP)
    }

    pub(super) fn consumed(
        &mut self,
        tp: TopicPartitionId,
        from: Offset,
        batches: &[Batch],
    ) -> Result<(), Violation> {
        let mut next = from;
        for batch in batches.iter().filter(|batch| !batch.is_placeholder()) {
            let base = batch.info.base_offset;
            if (next..base).any(|offset| !self.may_skip(offset)) {
                return violation(
                    "consumed-is-committed",
                    format!("{tp:?}: a consumer at offset {next} received offset {base}"),
                );
            }
            for offset in base..=batch.info.last_offset {
                let entry = RecordId {
                    leader_epoch: batch.leader_epoch,
                    content: batch.content_id,
                    index: offset - base,
                };
                let committed = self.committed.get(at(offset)).map(|(entry, _)| *entry);
                let lost = self.unclean.is_lost(offset, entry.content, entry.index);
                if committed != Some(entry) && !lost && !self.may_fill(offset) {
                    let what =
                        format!("{tp:?}: a consumer read {entry:?} at {offset}; committed is {committed:?}");
                    return violation("consumed-is-committed", what);
                }
            }
            next = batch.info.last_offset + 1;
        }
        Ok(())
    }

    /// Returns the last offset at which a leader has resumed from a remote segment whose snapshot lacks this
    /// producer, or 0.
    ///
    /// The remote snapshot omits a producer if all five of its cached batches come after the segment. Only an
    /// unclean election can lose all of those, and it can do so without losing a committed record.
    fn resumed_without(&self, producer: i64) -> Offset {
        let lacking = self.resumed.iter().filter(|(_, known, _)| !known.contains(&producer));
        let excused = |(offset, _, is_unclean): &(Offset, _, bool)| match is_unclean {
            true => *offset,
            false => self.unclean.elected_log_end.min(*offset),
        };
        lacking.map(excused).fold(0, Offset::max)
    }

    /// True if a loss may have destroyed the batches that this producer wrote before `batch`.
    fn may_lack_predecessor(&self, batch: &BatchInfo) -> bool {
        batch.base_offset < self.unclean.elected_log_end
            || self.batches.iter().any(|it| it.info.producer_id == batch.producer_id)
    }

    /// True if the sequence numbers of this batch are checked here, which applies to this cluster's
    /// idempotent producers. Transactional batches are left to `oracle/transactions.rs`, because their
    /// sequence numbers restart with the epoch of each transaction.
    pub(super) fn has_checked_sequence(
        &self,
        Batch { info: metadata, content_id: content, leader_epoch, .. }: &Batch,
    ) -> bool {
        // A mirror can bring back the batches that this cluster has written and lost.
        let has_returned = || {
            self.copies.writable.contains(leader_epoch)
                && self
                    .producers
                    .get(&metadata.producer_id)
                    .is_some_and(|(_, next)| *next == metadata.first_sequence)
        };
        metadata.producer_id >= 0
            && !metadata.transactional
            && (!self.copies.copied.contains(content) || has_returned())
    }

    /// Checks and records a batch that a leader's high watermark has passed for the first time.
    fn commit(&mut self, tp: TopicPartitionId, epoch: LeaderEpoch, batch: &Batch) -> Result<(), Violation> {
        let metadata = &batch.info;
        if batch.tp != tp {
            let what = format!("{tp:?}: batch {} is committed, written for {:?}", batch.content_id, batch.tp);
            return violation("records-stay-in-their-topic", what);
        }
        if self
            .producers
            .get(&metadata.producer_id)
            .is_some_and(|(end, _)| self.was_read_only_since(end - 1, batch.leader_epoch))
        {
            self.producers.remove(&metadata.producer_id);
        }
        // The oracle forgets a producer only in the case above or after a loss, and picks it up again from
        // this batch.
        let is_resumed = metadata.producer_id >= 0
            && !self.producers.contains_key(&metadata.producer_id)
            && self.may_lack_predecessor(metadata);
        self.batches.push(batch.clone());
        for offset in metadata.base_offset..=metadata.last_offset {
            let index = offset - metadata.base_offset;
            self.committed.push((
                RecordId { leader_epoch: batch.leader_epoch, content: batch.content_id, index },
                epoch,
            ));
        }
        if !self.has_checked_sequence(batch) {
            return Ok(());
        }
        // A leader accepts any first sequence number from an unknown producer. A producer is unknown to the
        // leader if its batches were deleted before the leader could copy them.
        let first = if is_resumed { metadata.first_sequence } else { 0 };
        let skipped = self.skipped.min(self.unclean.elected_log_end);
        let forgotten = self.deleted.max(skipped).max(self.resumed_without(metadata.producer_id));
        let (end, next) = self.producers.entry(metadata.producer_id).or_insert((Offset::MAX, first));
        // A batch that follows a gap is committed a second time. Its sequence was checked the first time,
        // against the losses known then.
        let is_checked = self.unclean.is_lost(metadata.base_offset, batch.content_id, 0);
        if *next != metadata.first_sequence && *end > forgotten && !is_checked {
            let what = format!(
                "{tp:?}: producer {} has sequence {} at offset {}, {next} was next",
                metadata.producer_id, metadata.first_sequence, metadata.base_offset
            );
            return violation("producer-batches-in-order", what);
        }
        *end = metadata.last_offset + 1;
        *next = metadata.last_sequence + 1;
        Ok(())
    }

    fn check_high_watermark_monotonic(
        &mut self,
        tp: TopicPartitionId,
        epoch: LeaderEpoch,
        (from, to): (Offset, Offset),
    ) -> Result<(), Violation> {
        let highest = self.high_watermarks.entry(epoch).or_insert(to);
        if to < *highest {
            let what = format!("{tp:?}: high watermark {highest} in epoch {epoch} moves from {from} to {to}");
            return violation("high-watermark-monotone", what);
        }
        *highest = to.max(*highest);
        Ok(())
    }
}

impl Oracle {
    /// Checks a replica whose high watermark moved.
    pub(super) fn advanced(
        &mut self,
        node: NodeId,
        tp: TopicPartitionId,
        (epoch, leads): (LeaderEpoch, bool),
        (from, to): (Offset, Offset),
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let Some(log) = disks.log(node, tp) else { return Ok(()) };
        let history = self.partitions.entry(tp).or_default();
        if leads {
            history.check_high_watermark_monotonic(tp, epoch, (from, to))?;
        }
        if history.unclean.is_past(epoch) {
            if leads {
                history.check_late_commit((node, log), (tp, epoch), from..to, disks)?;
            }
            for offset in from..if leads { to } else { from } {
                history.unclean.note_lost(offset, log.entry(offset).unwrap_or(RecordId::GAP));
            }
            if leads {
                let batches = log.read(from, to, usize::MAX);
                history.batches.extend(batches.iter().cloned());
                self.lost(tp, &batches);
            }
            return Ok(());
        }
        history.durability.repaired(node, to.min(log.durable_end()));
        let assigned = self.image.partition_by_id(tp.topic, tp.partition);
        if let Some(assigned) = assigned.filter(|it| leads && it.leader_epoch == epoch) {
            assigned.isr.iter().for_each(|member| history.durability.holds(*member, to));
            history.durability.replicated(to, assigned.isr.len());
        }
        let known = Offset::try_from(history.len()).expect("few");
        for offset in from..to.min(known) {
            if !history.is_in(log, offset) {
                let has = log.entry(offset);
                let committed = history.committed[at(offset)].0;
                let what = format!(
                    "{tp:?}: node {node} has {has:?} at {offset} in epoch {epoch}, committed: {committed:?}"
                );
                return violation("equal-below-high-watermark", what);
            }
        }
        if to <= known {
            return Ok(());
        }
        if !leads {
            let what = format!(
                "{tp:?}: node {node} follows with high watermark {to}; {known} records are committed"
            );
            return violation("follower-behind-leader", what);
        }
        let mut at = known;
        while at < to {
            let Some(batch) = log.batch_at(at).cloned() else {
                if self.partitions.entry(tp).or_default().commit_gap(epoch) {
                    at += 1;
                    continue;
                }
                return violation(
                    "equal-below-high-watermark",
                    format!("{tp:?}: node {node} lacks {at}, below its high watermark {to}"),
                );
            };
            if batch.info.base_offset != at {
                return violation(
                    "whole-batches",
                    format!("{tp:?}: node {node} committed a part of the batch at {at}"),
                );
            }
            at = batch.info.last_offset + 1;
            let history = self.partitions.entry(tp).or_default();
            history.commit(tp, epoch, &batch)?;
            if history.unclean.survivors.remove(&(batch.info.base_offset, batch.content_id)) {
                continue;
            }
            let topic = self.image.topic_by_id(tp.topic);
            if topic.is_some_and(|topic| &*topic.name == OFFSETS_TOPIC) {
                self.groups.note_topic_ids(&batch);
            }
            // An emergency cutover splits transactions, so `pair/checks.rs` checks those in mirrored topics
            // instead.
            if batch.info.transactional && !history.copies.may_have_copies {
                let is_broken = self.transactions.has_broken(tp, batch.info.producer_id);
                let offsets = self.transactions.written(tp, &batch)?;
                self.groups.offsets_committed(offsets, is_broken);
            } else if topic.is_some_and(|topic| &*topic.name == OFFSETS_TOPIC) {
                self.transactions.supersede(&self.groups.committed(&batch));
                self.shares.group_changed(&batch);
            }
            if self.variant.share_groups {
                let elected = history.unclean.epochs.last().copied().unwrap_or(0);
                // A leader accepts dead letters until it learns that their topic was deleted.
                self.shares.committed(topic.map_or("", |topic| &topic.name), elected, &batch);
            }
        }
        // As in Kafka, a higher `min.insync.replicas` applies only once the leader has that metadata.
        if let Some(broker) = disks.0.get(&node).and_then(|it| it.broker.as_ref()) {
            self.partitions.entry(tp).or_default().record_minimum(tp, &broker.image);
        }
        self.note_replacements(tp, disks);
        self.in_sync_have_all(tp, epoch, (known, to), disks)
    }

    /// Checks that all in-sync replicas have the committed records in this range.
    fn in_sync_have_all(
        &self,
        tp: TopicPartitionId,
        epoch: LeaderEpoch,
        (from, to): (Offset, Offset),
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let Some(partition) = self.image.partition_by_id(tp.topic, tp.partition) else { return Ok(()) };
        if partition.leader_epoch != epoch {
            return Ok(());
        }
        partition.isr.iter().try_for_each(|member| self.check_has_committed(*member, tp, (from, to), disks))
    }

    /// Checks that one in-sync replica has the committed records in this range. Until it registers again, it
    /// may lack those that a fault has destroyed on its disk.
    pub(super) fn check_has_committed(
        &self,
        member: NodeId,
        tp: TopicPartitionId,
        (from, to): (Offset, Offset),
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let Some(history) = self.partitions.get(&tp) else { return Ok(()) };
        if history.awaits_unclean() {
            return Ok(());
        }
        let is_corrupt = self.nodes_with_unreported_loss.contains(&member);
        let log = disks.stored_log(member, tp, is_corrupt);
        let is_excused = |offset| is_corrupt && history.durability.is_hit(member, offset);
        let mut lacked = (from..to.min(history.end())).filter_map(|at| history.lacks(log, at, at + 1));
        let is_source_gap = |offset| history.is_gap(offset) && history.copies.gaps.contains(&offset);
        let has_more = |offset| log.is_some_and(|log| history.precedes_elected(log, offset));
        match lacked.find(|offset| !is_excused(*offset) && !is_source_gap(*offset) && !has_more(*offset)) {
            Some(offset) => {
                let has = log.map(|log| log.start()..log.end());
                let deleted = history.deleted;
                let what = format!(
                    "{tp:?}: node {member} is in sync with {has:?} and lacks the committed record at {offset}; \
                     {deleted} are deleted"
                );
                violation("in-sync-have-all", what)
            }
            None => Ok(()),
        }
    }

    pub(super) fn sequence_lost(
        &self,
        tp: TopicPartitionId,
        from: Addr,
        producer: i64,
        sequence: i32,
    ) -> Result<(), Violation> {
        let leads = self.image.partition_by_id(tp.topic, tp.partition).is_some_and(|it| it.leader == from);
        // A new leader may not know a producer whose batches were deleted.
        let lossless = self.partitions.get(&tp).is_none_or(|it| {
            let forgotten = it.deleted.max(it.resumed_without(producer));
            !it.unclean.has_happened() && !it.awaits_unclean() && forgotten == 0
        });
        // A loss or deletion does not excuse forgetting a producer whose last batch comes after it.
        let is_next = self.partitions.get(&tp).is_some_and(|it| {
            let skipped = it.skipped.max(it.resumed_without(producer));
            let excused = it.deleted.max(skipped).max(it.unclean.elected_log_end);
            !it.awaits_unclean()
                && it.producers.get(&producer).is_some_and(|(end, next)| *end > excused && *next == sequence)
        });
        if leads && (lossless || is_next) {
            return violation(
                "producer-known",
                format!("{tp:?}: leader {from} has forgotten the last batch of a producer"),
            );
        }
        Ok(())
    }

    /// Returns a difference between replicas, or a partition that has not recovered. Called after all faults
    /// are healed.
    pub(super) fn difference(&self, disks: &Disks<'_>) -> Option<String> {
        for topic in self.image.topics.iter() {
            for (number, partition) in topic.iter() {
                let tp = TopicPartitionId { topic: topic.id, partition: number };
                let name = format!("{}-{number}", topic.name);
                if !partition.has_leader() {
                    return Some(format!("{name} has no leader: {partition:?}"));
                }
                if partition.leader_recovery_state == LeaderRecoveryState::Recovering {
                    return Some(format!("the leader of {name} is still recovering: {partition:?}"));
                }
                if partition.isr.len() != partition.replicas.len() {
                    return Some(format!("not all replicas of {name} are in sync: {partition:?}"));
                }
                let Some(leader) = disks.log(partition.leader, tp) else {
                    return Some(format!("the leader of {name} has no log"));
                };
                let committed = self.partitions.get(&tp);
                for replica in &partition.replicas {
                    let Some(log) = disks.log(*replica, tp) else {
                        return Some(format!("node {replica} has no log of {name}"));
                    };
                    if !log.corruption.is_empty() {
                        return Some(format!("{name} is damaged on node {replica}: {:?}", log.corruption));
                    }
                    let start = leader.start().max(log.start());
                    let differs = (start..leader.end()).find(|offset| {
                        leader.entry(*offset) != log.entry(*offset)
                            && !committed.is_some_and(|it| it.has_two_copies(*offset))
                    });
                    let keeps_deleted = log.start() < leader.start();
                    if log.end() != leader.end() || keeps_deleted || differs.is_some() {
                        let ranges = [leader, log].map(|log| log.start()..log.end());
                        let what = format!("have {ranges:?}, differ at {differs:?}");
                        return Some(format!("{name} on {} and {replica}: {what}", partition.leader));
                    }
                }
                if let Some(offset) = committed.and_then(|it| it.lacks(Some(leader), 0, Offset::MAX)) {
                    return Some(format!("{name} has lost the committed record at {offset}"));
                }
                let seen = committed.map_or(0, PartitionHistory::len);
                if Offset::try_from(seen).ok() != Some(leader.end()) {
                    return Some(format!("{name} ends at {}, {seen} records are committed", leader.end()));
                }
            }
        }
        None
    }
}
