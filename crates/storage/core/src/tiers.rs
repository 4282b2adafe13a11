//! The types in which a log and tiered storage (KIP-405) exchange the state of a partition whose older
//! records are only in remote storage.
//!
//! A replica needs the leader epochs and the producer state of those records, but cannot rebuild them from
//! its local segments. That state therefore travels with the remote segments:
//!
//! - When the leader uploads a segment, it includes the [`SegmentEndState`], the state at the segment's end.
//! - A replica whose local log begins after remote segments gets the state at that point as a
//!   [`RemotePrefix`].
//! - A [`Lineage`] describes a replica's log by its offsets and leader epochs. It tells which remote segments
//!   belong to the log, because remote storage may also hold segments whose records a later leader has
//!   replaced.

use std::ops::Range;

use ottla_types::{LeaderEpoch, Offset};

use crate::{AbortedTransaction, LeaderEpochs, ProducerTable};

/// The offsets and leader epochs of a log, which determine the remote segments that belong to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// Leader epochs from the log start on.
    pub epochs: LeaderEpochs,
    /// First readable offset.
    pub log_start: Offset,
    /// First offset on this broker's disk. Earlier ones are only in remote storage.
    pub local_start: Offset,
    /// Offset of the next record.
    pub log_end: Offset,
}

impl Lineage {
    /// Returns the offsets of the records of an epoch. `None` if the log does not have the epoch.
    pub fn offsets_of(&self, epoch: LeaderEpoch) -> Option<Range<Offset>> {
        let entries = self.epochs.entries();
        let at = entries.binary_search_by_key(&epoch, |(known, _)| *known).ok()?;
        Some(entries[at].1..entries.get(at + 1).map_or(self.log_end, |(_, next)| *next))
    }
}

/// Describes the remote prefix of a log, that is, the records before the local log. A replica needs this
/// state, but not the records themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemotePrefix {
    /// First readable offset.
    pub log_start: Offset,
    /// First offset of the local log.
    pub local_start: Offset,
    /// Leader epochs that begin before the local log. They may also begin before the log start.
    pub epochs: LeaderEpochs,
    /// Producers before the local log. See [`ProducerTable::at_local_start`].
    pub producers: ProducerTable,
}

impl RemotePrefix {
    /// Returns the empty remote prefix of a log whose records before `start` have all been deleted.
    pub fn empty_at(start: Offset) -> Self {
        Self { log_start: start, local_start: start, ..Self::default() }
    }

    /// True if the remote prefix contains records.
    pub fn has_records(&self) -> bool {
        self.log_start < self.local_start
    }
}

/// The state of a log at the end of a segment. It is uploaded with the segment, in its index files.
#[derive(Clone, Debug)]
pub struct SegmentEndState {
    /// Leader epochs from the log start to the segment's end.
    pub epochs: LeaderEpochs,
    /// Producers at the segment's end.
    pub producers: ProducerTable,
    /// Aborted transactions whose markers are in the segment, ordered by marker offset.
    pub aborted: Vec<AbortedTransaction>,
}

impl SegmentEndState {
    /// Returns the state at the offset `end` of a log that now has these epochs and producers. `aborted` has
    /// the transactions that overlap the segment.
    pub fn of(
        epochs: &LeaderEpochs,
        producers: &ProducerTable,
        end: Offset,
        mut aborted: Vec<AbortedTransaction>,
    ) -> Self {
        let producers = producers.at_local_start(end, &aborted);
        aborted.retain(|transaction| transaction.last_offset < end);
        let mut epochs = epochs.clone();
        epochs.truncate_to(end);
        Self { epochs, producers, aborted }
    }

    /// Returns the epochs of the records from `base` on, each with its first offset among them.
    pub fn epochs_from(&self, base: Offset) -> Vec<(LeaderEpoch, Offset)> {
        let mut epochs = self.epochs.clone();
        epochs.advance_start(base);
        epochs.entries().to_vec()
    }
}

impl ProducerTable {
    /// Completes the list of `aborted` transactions for a `read_committed` fetch from a remote segment, so
    /// that the consumer skips all aborted records. The read ends at `read_end`, and the segment at
    /// `segment_end`. This table must be that segment's [`SegmentEndState::producers`].
    ///
    /// A transaction is listed in the remote segment that has its abort marker, which can be a later one.
    /// That entry may be missing if the replica that uploaded the later segment had restarted its log at a
    /// higher offset after older records were deleted, because it then does not know the transactions that
    /// began before that offset.
    ///
    /// This table still shows the transaction. Only segments below the last stable offset are uploaded, and
    /// committed transactions are not recorded as open, so every transaction that is open here was aborted.
    /// Its marker's offset is unknown, so `segment_end` is used instead.
    pub fn complete_aborted(
        &self,
        segment_end: Offset,
        read_end: Offset,
        aborted: &mut Vec<AbortedTransaction>,
    ) {
        for (first_offset, producer_id) in self.open_before(read_end) {
            if !aborted.iter().any(|transaction| transaction.first_offset == first_offset) {
                // The new entry stands for an unknown marker offset, so drop this producer's entries that end
                // at or after the end of the segment.
                aborted.retain(|transaction| {
                    transaction.producer_id != producer_id || transaction.last_offset < segment_end
                });
                aborted.push(AbortedTransaction {
                    producer_id,
                    first_offset,
                    last_offset: segment_end,
                    last_stable_offset: first_offset,
                });
            }
        }
        aborted.sort_by_key(|transaction| transaction.last_offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncates_epochs_when_they_reach_beyond_the_segment() {
        let epochs = LeaderEpochs::new([(1, 5), (3, 10), (4, 20), (6, 30)]);
        let end = SegmentEndState::of(&epochs, &ProducerTable::default(), 30, Vec::new());
        assert_eq!(end.epochs_from(15), [(3, 15), (4, 20)]);
        assert_eq!(end.epochs_from(20), [(4, 20)]);
        assert_eq!(end.epochs_from(0), [(1, 5), (3, 10), (4, 20)]);
    }
}
