//! The catalog: an in-memory view of the remote segments of all partitions, which each broker builds from the
//! records of `__remote_log_metadata`.
//!
//! A segment moves through Kafka's states `CopyStarted`, `CopyFinished`, `DeleteStarted` and
//! `DeleteFinished`, and is forgotten in the last one. What remains of the deleted segments is one offset per
//! partition, the *deleted end*. A new leader may not have learned how far its predecessor advanced the log
//! start, and this offset tells it that the missing segments were deleted rather than lost.
//!
//! Some segments are deleted although the log start has not passed them, for example after they were uploaded
//! again. Such a deletion is a *retirement*. Its record has the broker id -1, and leaves the deleted end
//! unchanged.

mod entries;
mod entry;
mod rewrite;
mod search;
mod snapshot;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use ottla_types::{Offset, TopicId, TopicPartitionId};

use self::{entries::Entries, entry::Entry};
pub use self::{
    rewrite::{CatalogProgress, Rewrite},
    search::SegmentRange,
    snapshot::{BatchIdentity, SnapshotHeader},
};
use crate::{
    RemoteSegment, SegmentId, SegmentRecord,
    SegmentState::{self, CopyFinished, CopyStarted, DeleteFinished, DeleteStarted},
    SegmentStateChange,
    record::NO_BROKER,
};

/// The states in which the catalog keeps a segment.
const KEPT_STATES: [SegmentState; 3] = [CopyFinished, CopyStarted, DeleteStarted];

/// The remote segments of all partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    partitions: BTreeMap<TopicPartitionId, PartitionSegments>,
    /// What [`segments_of`](Self::segments_of) returns for a partition without segments.
    empty: PartitionSegments,
}

/// The remote segments of one partition. Segments of different leaders may overlap.
///
/// Segments are stored in a compact form, so each returned [`RemoteSegment`] is a new allocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionSegments {
    topic: Arc<str>,
    partition: TopicPartitionId,
    /// Indexed by [`SegmentState`]. The list for `DeleteFinished` is always empty.
    lists: [Entries; 4],
    /// End offsets by segment id. The lists are sorted by end offset, but a state change names only the id.
    ends: BTreeMap<u128, Offset>,
    deleted_end: Offset,
    /// Offset of the batch that added the segment ending at `deleted_end`, or [`Offset::MAX`].
    deleted_added_at: Offset,
}

impl Catalog {
    /// Applies the next record of a partition of `__remote_log_metadata`. Ignores duplicates, and changes to
    /// a state that the segment has already passed.
    pub fn apply(&mut self, record: SegmentRecord) {
        self.apply_at(record, 0);
    }

    /// Applies the next record, whose batch begins at `offset`. See [`first_needed`](Self::first_needed).
    pub fn apply_at(&mut self, record: SegmentRecord, offset: Offset) {
        match record {
            SegmentRecord::Added(segment) => {
                let empty = || PartitionSegments::new(Arc::clone(&segment.topic), segment.partition);
                self.partitions.entry(segment.partition).or_insert_with(empty).add(segment, offset);
            }
            SegmentRecord::Changed(change) => {
                if let Some(segments) = self.partitions.get_mut(&change.partition) {
                    segments.change(change);
                }
            }
        }
    }

    /// Returns the segments of a partition.
    pub fn segments_of(&self, partition: TopicPartitionId) -> &PartitionSegments {
        self.partitions.get(&partition).unwrap_or(&self.empty)
    }

    /// Returns the partitions that have had segments.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicPartitionId, &PartitionSegments)> {
        self.partitions.iter().map(|(id, segments)| (*id, segments))
    }

    /// Forgets a partition of a deleted topic, if no segment is left.
    pub fn forget(&mut self, partition: TopicPartitionId) {
        if self.segments_of(partition).is_empty() {
            self.partitions.remove(&partition);
        }
    }

    /// Returns the number of segments whose deletion is not finished.
    pub fn segment_count(&self) -> usize {
        self.partitions.values().map(|segments| segments.ends.len()).sum()
    }

    /// Returns the highest offset from which a new reader of the topic can still rebuild this catalog, or
    /// [`Offset::MAX`] if no record is needed. Iterates over all segments.
    pub fn first_needed(&self) -> Offset {
        let first_of = |segments: &PartitionSegments| {
            segments.entries().map(|entry| entry.added_at).fold(segments.deleted_added_at, Offset::min)
        };
        self.partitions.values().map(first_of).fold(Offset::MAX, Offset::min)
    }
}

impl Default for PartitionSegments {
    fn default() -> Self {
        Self::new(Arc::default(), TopicPartitionId { topic: TopicId::ZERO, partition: 0 })
    }
}

impl PartitionSegments {
    fn new(topic: Arc<str>, partition: TopicPartitionId) -> Self {
        Self {
            topic,
            partition,
            lists: Default::default(),
            ends: BTreeMap::new(),
            deleted_end: 0,
            deleted_added_at: Offset::MAX,
        }
    }

    fn add(&mut self, segment: RemoteSegment, offset: Offset) {
        if self.locate(segment.id).is_none() {
            self.ends.insert(segment.id.0.as_u128(), segment.offsets.end);
            self.lists[CopyStarted as usize].insert(Entry::pack(segment, offset));
        }
        debug_assert!(self.has_consistent_counts(), "each segment has one state");
    }

    /// Moves a segment to a later state. Ignores an unknown segment, and a state that it has already reached.
    fn change(&mut self, SegmentStateChange { id, state, custom, broker, .. }: SegmentStateChange) {
        let Some((old_state, entry)) = self.locate(id).filter(|(old_state, _)| *old_state < state) else {
            return;
        };
        let key = entry.key();
        let Some(mut entry) = self.lists[old_state as usize].remove(key) else { return };
        // A retirement has no broker. It does not advance `deleted_end`, because the log start has not passed
        // its segment.
        if old_state == CopyFinished && broker != NO_BROKER && entry.offsets.end >= self.deleted_end {
            self.deleted_end = entry.offsets.end;
            self.deleted_added_at = entry.added_at;
        }
        if state == DeleteFinished {
            self.ends.remove(&id.0.as_u128());
            return;
        }
        if let Some(custom) = custom {
            entry.set_custom(&custom);
        }
        self.lists[state as usize].insert(entry);
        debug_assert!(self.has_consistent_counts(), "each segment has one state");
    }

    /// True if the lists together have as many segments as `ends`.
    fn has_consistent_counts(&self) -> bool {
        self.lists.iter().map(|list| list.count).sum::<usize>() == self.ends.len()
    }

    fn in_state(&self, state: SegmentState) -> &Entries {
        &self.lists[state as usize]
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.lists.iter().flat_map(Entries::iter)
    }

    fn locate(&self, id: SegmentId) -> Option<(SegmentState, &Entry)> {
        let end = *self.ends.get(&id.0.as_u128())?;
        KEPT_STATES.into_iter().find_map(|state| Some((state, self.in_state(state).get((end, id))?)))
    }

    fn unpack(&self, entry: &Entry) -> Arc<RemoteSegment> {
        Arc::new(entry.unpack(&self.topic, self.partition))
    }

    fn unpack_all(&self, state: SegmentState) -> impl DoubleEndedIterator<Item = Arc<RemoteSegment>> {
        self.in_state(state).iter().map(|entry| self.unpack(entry))
    }

    /// Returns the number of segments in any state.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// True if the partition has no segment in any state.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Returns the greatest end offset of a completely uploaded segment whose deletion has started, or 0. A
    /// [retirement](SegmentRecord::retirement) does not count.
    pub fn deleted_end(&self) -> Offset {
        self.deleted_end
    }

    /// Returns the number of segments in a state.
    pub fn count(&self, state: SegmentState) -> usize {
        self.in_state(state).count
    }

    /// Returns the size in bytes of the segments in a state.
    pub fn bytes(&self, state: SegmentState) -> u64 {
        self.in_state(state).bytes
    }

    /// Returns the state of a segment. `None` if it is unknown, or if its deletion is finished.
    pub fn state(&self, id: SegmentId) -> Option<SegmentState> {
        self.locate(id).map(|(state, _)| state)
    }

    /// Returns a segment with its [`state`](Self::state).
    pub fn get(&self, id: SegmentId) -> Option<(Arc<RemoteSegment>, SegmentState)> {
        self.locate(id).map(|(state, entry)| (self.unpack(entry), state))
    }

    /// Returns all segments with their states: first the finished ones, oldest first.
    pub fn all(&self) -> impl Iterator<Item = (Arc<RemoteSegment>, SegmentState)> {
        KEPT_STATES.into_iter().flat_map(|state| self.unpack_all(state).map(move |segment| (segment, state)))
    }

    /// Returns the segments whose upload is finished, ordered by end offset.
    pub fn finished(&self) -> impl DoubleEndedIterator<Item = Arc<RemoteSegment>> {
        self.unpack_all(CopyFinished)
    }

    /// Returns the segments whose upload is not finished, ordered by end offset.
    pub fn copying(&self) -> impl DoubleEndedIterator<Item = Arc<RemoteSegment>> {
        self.unpack_all(CopyStarted)
    }

    /// Returns the segments whose deletion has started, ordered by end offset.
    pub fn deleting(&self) -> impl DoubleEndedIterator<Item = Arc<RemoteSegment>> {
        self.unpack_all(DeleteStarted)
    }
}
