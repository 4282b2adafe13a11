//! A compact representation of remote segments, needed because each broker keeps millions of them in memory.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use ottla_storage_core::Lineage;
use ottla_types::{LeaderEpoch, Millis, NodeId, Offset, TopicPartitionId};

use crate::{RemoteSegment, SegmentId, segment::shared_end};

/// End offset and id of a segment. Entries are sorted by it.
pub(super) type Key = (Offset, SegmentId);

/// A [`RemoteSegment`] without its partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(super) id: SegmentId,
    pub(crate) offsets: Range<Offset>,
    pub(crate) max_timestamp: i64,
    pub(crate) size: u32,
    pub(super) has_no_aborts: bool,
    pub(super) broker: NodeId,
    pub(super) started: Millis,
    /// Offset of the batch in `__remote_log_metadata` that added the segment.
    pub(super) added_at: Offset,
    /// The segment's only leader epoch. If `details` is set, the epochs are there instead.
    pub(super) epoch: LeaderEpoch,
    pub(super) details: Option<Box<Details>>,
}

/// Extra fields for the few segments that have several epochs or custom metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Details {
    pub(super) epochs: Vec<(LeaderEpoch, Offset)>,
    pub(super) custom: Option<Bytes>,
}

impl Entry {
    pub(super) fn pack(segment: RemoteSegment, added_at: Offset) -> Self {
        let RemoteSegment { offsets, epochs, custom, .. } = segment;
        let epoch = epochs.first().map_or(-1, |(epoch, _)| *epoch);
        let has_details = custom.is_some() || epochs != [(epoch, offsets.start)];
        Self {
            id: segment.id,
            offsets,
            max_timestamp: segment.max_timestamp,
            size: segment.size,
            has_no_aborts: segment.has_no_aborts,
            broker: segment.broker,
            started: segment.started,
            added_at,
            epoch,
            details: has_details.then(|| Box::new(Details { epochs, custom })),
        }
    }

    pub(super) fn unpack(&self, topic: &Arc<str>, partition: TopicPartitionId) -> RemoteSegment {
        RemoteSegment {
            id: self.id,
            topic: Arc::clone(topic),
            partition,
            offsets: self.offsets.clone(),
            max_timestamp: self.max_timestamp,
            size: self.size,
            epochs: self.with_epochs(<[_]>::to_vec),
            has_no_aborts: self.has_no_aborts,
            custom: self.details.as_ref().and_then(|details| details.custom.clone()),
            broker: self.broker,
            started: self.started,
        }
    }

    /// Stores a copy of `custom`. A slice of a record would keep the whole record in memory.
    pub(super) fn set_custom(&mut self, custom: &[u8]) {
        let epochs = self.with_epochs(<[_]>::to_vec);
        self.details = Some(Box::new(Details { epochs, custom: Some(Bytes::copy_from_slice(custom)) }));
    }

    /// Returns the first offset from which the segment can serve the records of `log`.
    ///
    /// The segment's epochs begin at the log start offset of the leader that uploaded it, which may be inside
    /// the segment. That leader had already forgotten the aborted transactions before that offset, so the
    /// earlier records must not be served, even by a replica that has not yet learned of their deletion.
    pub(super) fn usable_start(&self, log: &Lineage) -> Offset {
        let first_epoch_start = |epochs: &[(LeaderEpoch, Offset)]| epochs.first().map(|(_, start)| *start);
        // The lowest offset that the log could read from this segment. The segment's first epoch restricts
        // reads only if it begins later than that.
        let needed =
            first_epoch_start(log.epochs.entries()).unwrap_or(0).max(log.log_start).max(self.offsets.start);
        self.with_epochs(first_epoch_start).filter(|start| *start > needed).unwrap_or(self.offsets.start)
    }

    /// See [`RemoteSegment::shared_end`].
    pub(super) fn shared_end(&self, log: &Lineage) -> Offset {
        self.with_epochs(|epochs| shared_end(epochs, &self.offsets, log))
    }

    fn with_epochs<T>(&self, f: impl FnOnce(&[(LeaderEpoch, Offset)]) -> T) -> T {
        match &self.details {
            Some(details) => f(&details.epochs),
            None => f(&[(self.epoch, self.offsets.start)]),
        }
    }

    pub(super) fn key(&self) -> Key {
        (self.offsets.end, self.id)
    }
}
