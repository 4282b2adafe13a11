//! Checks around the holes of elected logs. All in-sync replicas must have the same holes on their disks.

use std::ops::Range;

use ottla_types::{NodeId, Offset, TopicPartitionId};

use super::{Disks, Oracle, Violation, partition::History, wrong};
use crate::{env::Note, log::Entry};

impl History {
    /// True if the bucket may have two copies of `offset` with the same epoch: one from an elected log with a
    /// gap there, and one with the record. A read takes either.
    pub(super) fn has_two_copies(&self, offset: Offset) -> bool {
        offset < self.remote_end && self.was_in_gap(offset)
    }

    /// True if the bucket may have a record in the committed gap at `offset`.
    pub(super) fn may_fill(&self, offset: Offset) -> bool {
        self.is_gap(offset) && self.has_two_copies(offset)
    }

    /// True if a leader may have had no record at this committed offset.
    pub(super) fn may_skip(&self, offset: Offset) -> bool {
        self.is_gap(offset)
            || self.unclean.is_lost(offset, Entry::GAP.content, Entry::GAP.index)
            || self.has_two_copies(offset)
    }
}

impl Oracle {
    /// Notes up to which offset a replica relies on the bucket.
    pub(super) fn note_remote(&mut self, node: NodeId, note: &Note, disks: &Disks<'_>) {
        if let Note::Tiers { tp, .. } = note
            && let Some(log) = disks.log(node, *tp)
        {
            let history = self.partitions.entry(*tp).or_default();
            history.remote_end = history.remote_end.max(log.local_start());
        }
    }

    /// Checks that a follower sets records aside only while it cannot be elected cleanly.
    pub(super) fn took_hole(
        &mut self,
        node: NodeId,
        tp: TopicPartitionId,
        offsets: &Range<Offset>,
    ) -> Result<(), Violation> {
        let history = self.partitions.entry(tp).or_default();
        let partition = self.image.partition_by_id(tp.topic, tp.partition);
        if partition.is_some_and(|it| it.is_in_sync(node) || it.elr.contains(&node))
            && !history.awaits_unclean()
            && !history.is_given_up(offsets.start)
        {
            return wrong(
                "truncated-committed",
                format!("{tp:?}: eligible node {node} gives up {offsets:?}"),
            );
        }
        if !history.unclean.has_election {
            let what = format!("{tp:?}: node {node} gives up {offsets:?}, although all elections were clean");
            return wrong("truncated-committed", what);
        }
        history.durability.set_aside(node, offsets.clone());
        Ok(())
    }
}
