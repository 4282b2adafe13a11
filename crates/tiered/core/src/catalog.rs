//! The remote segments of all partitions, as the records of `__remote_log_metadata` describe them.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Range,
    sync::Arc,
};

use ottla_replica_core::Lineage;
use ottla_types::{LeaderEpoch, Offset, TopicPartitionId};

use crate::{Change, Record, RemoteSegment, SegmentId, SegmentState};

/// The remote segments of all partitions.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    partitions: BTreeMap<TopicPartitionId, Segments>,
    none: Segments,
}

/// The remote segments of one partition. Segments of different leaders may overlap.
#[derive(Clone, Debug, Default)]
pub struct Segments {
    /// Segments whose copy is finished, by their end offsets.
    pub(crate) finished: BTreeMap<(Offset, SegmentId), Arc<RemoteSegment>>,
    ends: HashMap<SegmentId, Offset>,
    /// Segments that are being copied or deleted.
    pub(crate) unfinished: BTreeMap<SegmentId, (Arc<RemoteSegment>, SegmentState)>,
    /// Greatest end offset of a finished copy that was deleted afterwards.
    pub(crate) deleted_end: Offset,
}

/// A remote segment, and the offsets that are read from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The segment.
    pub segment: Arc<RemoteSegment>,
    /// Offsets at which the segment has the log's records. Later ones may be from a replaced leader.
    pub offsets: Range<Offset>,
}

impl Catalog {
    /// Applies the next record of a partition of the topic. Ignores repeated and late ones.
    pub fn apply(&mut self, record: Record) {
        match record {
            Record::Added(segment) => self.partitions.entry(segment.partition).or_default().add(segment),
            Record::Changed(change) => {
                if let Some(segments) = self.partitions.get_mut(&change.partition) {
                    segments.change(change);
                }
            }
        }
    }

    /// Returns the segments of a partition.
    pub fn of(&self, partition: TopicPartitionId) -> &Segments {
        self.partitions.get(&partition).unwrap_or(&self.none)
    }

    /// Returns the partitions that have had segments.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicPartitionId, &Segments)> {
        self.partitions.iter().map(|(id, segments)| (*id, segments))
    }

    /// Forgets a partition of a deleted topic, if no segment is left.
    pub fn forget(&mut self, partition: TopicPartitionId) {
        if self.of(partition).is_empty() {
            self.partitions.remove(&partition);
        }
    }
}

impl Segments {
    fn add(&mut self, segment: RemoteSegment) {
        if self.state(segment.id).is_none() {
            self.unfinished.insert(segment.id, (Arc::new(segment), SegmentState::CopyStarted));
        }
    }

    fn change(&mut self, Change { id, state, custom, .. }: Change) {
        if self.state(id).is_none_or(|known| known >= state) {
            return;
        }
        let removed = match self.ends.remove(&id) {
            Some(end) => {
                self.deleted_end = self.deleted_end.max(end);
                self.finished.remove(&(end, id))
            }
            None => self.unfinished.remove(&id).map(|(segment, _)| segment),
        };
        let Some(mut segment) = removed else { return };
        if custom.is_some() {
            Arc::make_mut(&mut segment).custom = custom;
        }
        if state == SegmentState::CopyFinished {
            self.ends.insert(id, segment.offsets.end);
            self.finished.insert((segment.offsets.end, id), segment);
        } else if state != SegmentState::DeleteFinished {
            self.unfinished.insert(id, (segment, state));
        }
    }

    /// True if the partition has no segment in any state.
    pub fn is_empty(&self) -> bool {
        self.finished.is_empty() && self.unfinished.is_empty()
    }

    /// Returns the state of a segment. `None` if it is unknown, or if its deletion is finished.
    pub fn state(&self, id: SegmentId) -> Option<SegmentState> {
        let finished = self.ends.contains_key(&id).then_some(SegmentState::CopyFinished);
        finished.or_else(|| self.unfinished.get(&id).map(|(_, state)| *state))
    }

    /// Returns all segments with their states: first the finished ones, oldest first.
    pub fn all(&self) -> impl Iterator<Item = (&Arc<RemoteSegment>, SegmentState)> {
        let finished = self.finished.values().map(|segment| (segment, SegmentState::CopyFinished));
        finished.chain(self.unfinished.values().map(|(segment, state)| (segment, *state)))
    }

    /// Returns the finished segments that end after `offset`, by their ends.
    pub(crate) fn ending_after(&self, offset: Offset) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        self.finished.range((offset.saturating_add(1), SegmentId::default())..).map(|(_, segment)| segment)
    }

    /// Finds a segment that has the log's record at `offset`. The offsets of the result begin there.
    pub fn find(&self, log: &Lineage, offset: Offset) -> Option<Found> {
        self.ending_after(offset).filter(|segment| segment.offsets.start <= offset).find_map(|segment| {
            let offsets = offset..segment.shared_end(log);
            (!offsets.is_empty()).then(|| Found { segment: Arc::clone(segment), offsets })
        })
    }

    /// Finds a segment that has a record of `epoch` at `offset`, for a follower that lacks the leader's
    /// epochs.
    pub fn find_in_epoch(&self, epoch: LeaderEpoch, offset: Offset) -> Option<&Arc<RemoteSegment>> {
        self.ending_after(offset).find(|segment| segment.epoch_of(offset) == Some(epoch))
    }

    /// Returns the log's segments from `from` on, without overlaps. Offsets that no segment has are skipped,
    /// so readers must compare each start with the previous end.
    pub fn chain<'a>(&'a self, log: &'a Lineage, from: Offset) -> impl Iterator<Item = Found> + 'a {
        let first_from = move |offset: Offset| {
            self.find(log, offset).or_else(|| {
                let later = self
                    .ending_after(offset)
                    .filter(|one| one.shared_end(log) > offset.max(one.offsets.start));
                self.find(log, later.map(|segment| segment.offsets.start).min()?)
            })
        };
        std::iter::successors(first_from(from), move |found| first_from(found.offsets.end))
    }

    /// Returns the offset up to which the bucket has all local records of the log. It is the local log start
    /// if the bucket has none of them. Only segments count that have nothing but the log's records, as in
    /// Kafka.
    pub fn copied_end(&self, log: &Lineage) -> Offset {
        let mut end = log.local_start;
        for segment in self.ending_after(log.local_start) {
            if segment.offsets.start <= end && segment.shared_end(log) == segment.offsets.end {
                end = segment.offsets.end;
            }
        }
        end
    }
}
