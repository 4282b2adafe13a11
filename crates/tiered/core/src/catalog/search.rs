//! Finds the remote segments that hold a log's records.
//!
//! Offsets alone are not enough, because segments uploaded by different leaders can overlap, and after an
//! unclean election they can hold different records at the same offsets. Each search therefore compares the
//! leader epochs of a segment with the lineage of the log.

use std::{ops::Range, sync::Arc};

use ottla_storage_core::Lineage;
use ottla_types::{LeaderEpoch, Offset};

use super::{PartitionSegments, entry::Entry};
use crate::{RemoteSegment, SegmentState};

/// A remote segment, and the offsets that are read from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentRange {
    /// The segment.
    pub segment: Arc<RemoteSegment>,
    /// The offsets at which the segment holds the log's records. Its later records may come from a deposed
    /// leader.
    pub offsets: Range<Offset>,
}

/// A [`SegmentRange`] that borrows the catalog's compact [`Entry`] instead of allocating a segment.
pub(crate) struct EntryRange<'a> {
    pub(crate) entry: &'a Entry,
    pub(crate) offsets: Range<Offset>,
}

impl PartitionSegments {
    fn entries_after(&self, offset: Offset) -> impl DoubleEndedIterator<Item = &Entry> {
        self.in_state(SegmentState::CopyFinished).ending_after(offset)
    }

    /// Returns the finished segments that end after `offset`, ordered by end offset.
    pub fn ending_after(&self, offset: Offset) -> impl DoubleEndedIterator<Item = Arc<RemoteSegment>> {
        self.entries_after(offset).map(|entry| self.unpack(entry))
    }

    /// Like [`find`](Self::find), but without an allocation.
    fn entry_range_at(&self, log: &Lineage, offset: Offset) -> Option<EntryRange<'_>> {
        self.entries_after(offset).filter(|entry| entry.usable_start(log) <= offset).find_map(|entry| {
            let offsets = offset..entry.shared_end(log);
            (!offsets.is_empty()).then_some(EntryRange { entry, offsets })
        })
    }

    fn unpack_range(&self, EntryRange { entry, offsets }: EntryRange<'_>) -> SegmentRange {
        SegmentRange { segment: self.unpack(entry), offsets }
    }

    /// Finds a segment that has the log's record at `offset`. The offsets of the result begin there.
    pub fn find(&self, log: &Lineage, offset: Offset) -> Option<SegmentRange> {
        self.entry_range_at(log, offset).map(|range| self.unpack_range(range))
    }

    /// Finds a segment that has a record of `epoch` at `offset`, for a follower that lacks the leader's
    /// epochs.
    pub fn find_in_epoch(&self, epoch: LeaderEpoch, offset: Offset) -> Option<Arc<RemoteSegment>> {
        self.ending_after(offset).find(|segment| segment.epoch_of(offset) == Some(epoch))
    }

    /// Returns the log's segments from `from` on, without overlaps. Offsets that no segment has are skipped,
    /// so readers must compare each start with the previous end.
    pub fn chain<'a>(&'a self, log: &'a Lineage, from: Offset) -> impl Iterator<Item = SegmentRange> + 'a {
        self.entry_ranges(log, from).map(|range| self.unpack_range(range))
    }

    /// Returns the [`chain`](Self::chain) without allocations.
    pub(crate) fn entry_ranges<'a>(
        &'a self,
        log: &'a Lineage,
        from: Offset,
    ) -> impl Iterator<Item = EntryRange<'a>> {
        // Returns the range at `offset`. If there is a gap at `offset`, returns the first range after it.
        let first_from = move |offset: Offset| {
            self.entry_range_at(log, offset).or_else(|| {
                let later = self
                    .entries_after(offset)
                    .filter(|entry| entry.shared_end(log) > offset.max(entry.usable_start(log)));
                self.entry_range_at(log, later.map(|entry| entry.usable_start(log)).min()?)
            })
        };
        std::iter::successors(first_from(from), move |range| first_from(range.offsets.end))
    }

    /// Returns the first offset in `offsets` at which no segment holds the log's record. Iterates over all
    /// segments before that offset.
    pub fn first_gap(&self, log: &Lineage, offsets: Range<Offset>) -> Option<Offset> {
        let mut next = offsets.start;
        while next < offsets.end {
            let Some(range) = self.entry_range_at(log, next) else { return Some(next) };
            next = range.offsets.end;
        }
        None
    }

    /// Returns the offset up to which all local records of the log have been uploaded, or the local log start
    /// if none have. As in Kafka, a segment counts only if all of its records belong to the log.
    pub fn copied_end(&self, log: &Lineage) -> Offset {
        let mut end = log.local_start;
        for entry in self.entries_after(log.local_start) {
            if entry.usable_start(log) <= end && entry.shared_end(log) == entry.offsets.end {
                end = entry.offsets.end;
            }
        }
        end
    }
}
