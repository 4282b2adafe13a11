//! The gaps of salvaged logs. Only the bucket may still have records there.

use ottla_types::{NodeId, Offset};

use super::{Disks, Oracle, partition::History};
use crate::{
    env::Note,
    log::{Entry, Log},
};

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

    /// True if the elected log begins after the committed gap at `offset`. As after any deletion, other
    /// replicas may still know the producers of those records.
    pub(super) fn is_lost_start(&self, offset: Offset) -> bool {
        self.is_gap(offset) && self.unclean.first.is_some_and(|(at, _)| offset < at)
    }

    /// True for such an offset, if `log` has the first record of the elected log. Such a follower keeps the
    /// records that the leader has lost until it learns the leader's log start.
    pub(super) fn precedes_elected(&self, log: &Log, offset: Offset) -> bool {
        self.is_lost_start(offset)
            && self.unclean.first.is_some_and(|(at, entry)| log.entry(at) == Some(entry))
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
}
