//! The metadata of a remote segment, which is a log segment that has been uploaded to the bucket.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use ottla_storage_core::Lineage;
use ottla_types::{LeaderEpoch, Millis, NodeId, Offset, TopicPartitionId};
use uuid::Uuid;

/// Random id of one attempt to upload a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentId(pub Uuid);

/// State of a remote segment, numbered as in Kafka. A segment only ever moves to a later state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SegmentState {
    /// Some of the segment's objects may exist.
    CopyStarted = 0,
    /// All its objects exist. Only this state is readable.
    CopyFinished = 1,
    /// Some of the segment's objects may be gone.
    DeleteStarted = 2,
    /// All its objects are gone.
    DeleteFinished = 3,
}

/// The metadata of a remote segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteSegment {
    /// The id.
    pub id: SegmentId,
    /// Name of the topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: TopicPartitionId,
    /// From the segment's base offset to the base offset of the next one. Never empty.
    pub offsets: Range<Offset>,
    /// Greatest timestamp of its records, in ms. Without timestamps, the time of the last write.
    pub max_timestamp: i64,
    /// Size of its batches in bytes.
    pub size: u32,
    /// The segment's leader epochs, each with its first offset in the segment. Epochs and offsets ascend.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// True if it is known to have no marker of an aborted transaction.
    pub has_no_aborts: bool,
    /// Custom metadata from the plug-in that uploaded the segment. It can override the names of the segment's
    /// objects.
    pub custom: Option<Bytes>,
    /// The broker that uploaded it.
    pub broker: NodeId,
    /// Wall-clock time at which the upload began.
    pub started: Millis,
}

impl RemoteSegment {
    /// Returns the epoch of the record at `offset`. `None` if the segment does not know it.
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        let mut ranges = epoch_ranges(&self.epochs, self.offsets.end);
        ranges.find(|(_, offsets)| offsets.contains(&offset)).map(|(epoch, _)| epoch)
    }

    /// Returns the offset up to which the segment has the same records as a log. That is the segment's base
    /// offset if they share none.
    ///
    /// All records of an epoch are written by one leader, so two logs are equal up to any offset that has the
    /// same epoch in both. After an unclean election, only the beginning of a segment may still be part of
    /// the log.
    pub fn shared_end(&self, log: &Lineage) -> Offset {
        shared_end(&self.epochs, &self.offsets, log)
    }
}

/// Returns the epochs of a segment that ends at `end`, with the offsets of their records.
fn epoch_ranges(
    epochs: &[(LeaderEpoch, Offset)],
    end: Offset,
) -> impl Iterator<Item = (LeaderEpoch, Range<Offset>)> {
    let ends = epochs.iter().skip(1).map(|(_, start)| *start).chain([end]);
    epochs.iter().zip(ends).map(|((epoch, start), end)| (*epoch, *start..end))
}

/// Returns [`RemoteSegment::shared_end`] for a segment with these epochs and offsets.
pub(crate) fn shared_end(epochs: &[(LeaderEpoch, Offset)], offsets: &Range<Offset>, log: &Lineage) -> Offset {
    let shared = epoch_ranges(epochs, offsets.end).filter_map(|(epoch, own)| {
        let other = log.offsets_of(epoch)?;
        let end = own.end.min(other.end);
        (own.start.max(other.start) < end).then_some(end)
    });
    shared.fold(offsets.start, Offset::max).min(offsets.end)
}
