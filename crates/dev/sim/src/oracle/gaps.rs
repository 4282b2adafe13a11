//! Decides what the checks accept at the offsets where a salvaged log has gaps. Only remote storage may still
//! have records there.

use ottla_types::{NodeId, Offset};

use super::{Disks, Oracle, partition::PartitionHistory};
use crate::{
    env::Observation,
    log::{Log, RecordId},
};

impl PartitionHistory {
    /// True if remote storage may have two segments for `offset` with the same leader epoch: one from an
    /// elected log with a gap there, and one with the record. A read may use either.
    pub(super) fn has_two_copies(&self, offset: Offset) -> bool {
        offset < self.remote_end && self.was_in_gap(offset)
    }

    /// True if `offset` is a committed gap for which remote storage may still have a record.
    pub(super) fn may_fill(&self, offset: Offset) -> bool {
        self.is_gap(offset) && self.has_two_copies(offset)
    }

    /// True if `offset` is a committed gap before the start of the elected log. As after any deletion, other
    /// replicas may still know the producers of those records.
    pub(super) fn is_lost_start(&self, offset: Offset) -> bool {
        self.is_gap(offset) && self.unclean.first.is_some_and(|(at, _)| offset < at)
    }

    /// True if `offset` is a committed gap before the start of the elected log, and `log` has the first
    /// record of the elected log. Such a follower keeps the records that the leader has lost until it learns
    /// the leader's log start offset.
    pub(super) fn precedes_elected(&self, log: &Log, offset: Offset) -> bool {
        self.is_lost_start(offset)
            && self.unclean.first.is_some_and(|(at, entry)| log.entry(at) == Some(entry))
    }

    /// True if a leader may have had no record at this committed offset.
    pub(super) fn may_skip(&self, offset: Offset) -> bool {
        self.is_gap(offset)
            || self.unclean.is_lost(offset, RecordId::GAP.content, RecordId::GAP.index)
            || self.has_two_copies(offset)
    }
}

impl Oracle {
    /// Records up to which offset a replica relies on remote storage.
    pub(super) fn note_remote(&mut self, node: NodeId, note: &Observation, disks: &Disks<'_>) {
        if let Observation::Tiers { tp, .. } = note
            && let Some(log) = disks.log(node, *tp)
        {
            let history = self.partitions.entry(*tp).or_default();
            history.remote_end = history.remote_end.max(log.local_start());
        }
    }
}
