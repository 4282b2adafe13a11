//! Checks of record deletion: only committed records are deleted, and all in-sync replicas have deleted them
//! before the client gets its DeleteRecords response.

use std::collections::BTreeSet;

use ottla_types::{LeaderEpoch, NodeId, Offset, TopicPartitionId};

use super::{Disks, Oracle, Violation, partition::PartitionHistory, violation};
use crate::log::{Log, RecordId};

impl PartitionHistory {
    /// Returns the offsets of the committed records that a replica has deleted while it was unaware of an
    /// unclean election.
    pub(super) fn committed_deleted_late(&self) -> BTreeSet<Offset> {
        let is_committed = |(offset, entry): &&(Offset, RecordId)| {
            usize::try_from(*offset)
                .ok()
                .and_then(|at| self.committed.get(at))
                .is_some_and(|it| it.0 == *entry)
        };
        self.deleted_late.iter().filter(is_committed).map(|(offset, _)| *offset).collect()
    }

    /// Treats the records that the elected `log` has lost with its oldest segments as deleted.
    ///
    /// Some of them may be uncommitted. A later leader can still commit those, while this replica keeps its
    /// log start. That leader can also commit other records at their offsets, which this replica must fetch.
    pub(super) fn accept_lost_start(&mut self, log: &Log) {
        let committed = log.start().min(self.end());
        self.deleted = self.deleted.max(committed);
        let uncommitted = log.destroyed.range(committed..log.start());
        self.deleted_late.extend(uncommitted.map(|(offset, entry)| (*offset, *entry)));
    }

    /// True if `log` has the committed record at `offset`, or was allowed to delete it.
    pub(super) fn is_in(&self, log: &Log, offset: Offset) -> bool {
        let committed = self.committed[usize::try_from(offset).expect("offsets are not negative")].0;
        let has = || match log.entry(offset) {
            Some(entry) => entry == committed || self.may_fill(offset),
            None => committed == RecordId::GAP || self.has_two_copies(offset),
        };
        let is_deleted = || offset < self.deleted || self.deleted_late.contains(&(offset, committed));
        (offset < log.start() && (committed == RecordId::GAP || is_deleted()))
            || (offset < log.end() && has())
    }
}

impl Oracle {
    /// Returns the offset before which some replica has deleted records.
    pub(crate) fn deleted_before(&self, tp: TopicPartitionId) -> Offset {
        self.partitions.get(&tp).map_or(0, |history| history.deleted)
    }

    /// True if a replica that has missed an unclean election has deleted this committed record.
    pub(crate) fn is_deleted_late(&self, tp: TopicPartitionId, offset: Offset, entry: RecordId) -> bool {
        self.partitions.get(&tp).is_some_and(|history| history.deleted_late.contains(&(offset, entry)))
    }

    /// Checks that a replica deletes only committed records.
    pub(super) fn deletes(
        &mut self,
        node: NodeId,
        tp: TopicPartitionId,
        epoch: LeaderEpoch,
        to: Offset,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let history = self.partitions.entry(tp).or_default();
        history.log_starts.insert(to);
        if history.unclean.is_past(epoch) {
            let log = disks.log(node, tp);
            let records = (history.deleted..to).filter_map(|offset| Some((offset, log?.entry(offset)?)));
            let was_committed = |(offset, entry): &(Offset, RecordId)| {
                let committed = usize::try_from(*offset).ok().and_then(|at| history.committed.get(at));
                committed.is_some_and(|it| it.0 == *entry)
                    || history.unclean.is_lost(*offset, entry.content, entry.index)
            };
            history.deleted_late.extend(records.filter(was_committed));
            return Ok(());
        }
        let committed = Offset::try_from(history.len()).expect("few");
        if to > committed {
            // A follower keeps the records that were lost in an election until it reaches the new leader.
            let last = disks.log(node, tp).and_then(|log| log.read(0, to, usize::MAX).pop());
            if last.is_some_and(|it| history.unclean.is_lost(it.info.base_offset, it.content_id, 0)) {
                return Ok(());
            }
            let what = format!("{tp:?}: node {node} deletes up to {to}; {committed} records are committed");
            return violation("deleted-are-committed", what);
        }
        history.deleted = history.deleted.max(to);
        Ok(())
    }

    /// Checks that no in-sync replica still has the deleted records when the leader responds to
    /// DeleteRecords.
    pub(super) fn deleted(
        &self,
        tp: TopicPartitionId,
        epoch: LeaderEpoch,
        before: Offset,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let partition = self.image.partition_by_id(tp.topic, tp.partition);
        let isr = partition.filter(|it| it.leader_epoch == epoch).map_or(&[][..], |it| &it.isr);
        let has = |node: &&NodeId| {
            !self.nodes_with_unreported_loss.contains(node)
                && disks.log(**node, tp).is_some_and(|log| log.start() < before)
        };
        match isr.iter().find(has) {
            Some(node) => {
                let what = format!("{tp:?}: in-sync node {node} still has records before {before}");
                violation("in-sync-have-deleted", what)
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_storage_core::BatchInfo;
    use ottla_types::{Millis, TopicId};

    use super::*;
    use crate::log::{Batch, Payload, new_batch_info};

    /// Returns a log with the offsets 0 to 13, whose records from 3 on have this leader epoch.
    fn log(later_epoch: LeaderEpoch) -> Log {
        let tp = TopicPartitionId { topic: TopicId::ZERO, partition: 0 };
        let mut log = Log::default();
        for offset in 0..13 {
            let info = new_batch_info((-1, -1, -1), 1, Millis(0));
            let info = BatchInfo { base_offset: offset, last_offset: offset, ..info };
            let batch = Batch::new(info, tp, 1, Arc::new(Payload::Values(vec![1])));
            log.append(Batch { leader_epoch: if offset < 3 { 0 } else { later_epoch }, ..batch });
        }
        log
    }

    #[test]
    fn excuses_only_the_lost_records_when_they_are_committed_after_the_election() {
        let mut elected = log(1);
        elected.remove_file(0);
        elected.advance_start(8);
        for (successor, lacked) in [(log(1), None), (log(2), Some(3))] {
            let committed = |offset| (successor.entry(offset).expect("the log has no gap"), 0);
            let mut history = PartitionHistory::default();
            history.committed.extend((0..3).map(committed));
            history.accept_lost_start(&elected);
            history.committed.extend((3..8).map(committed));
            assert_eq!(history.lacks(Some(&elected), 0, 8), lacked);
        }
    }
}
