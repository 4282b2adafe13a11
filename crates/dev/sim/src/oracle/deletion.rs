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
