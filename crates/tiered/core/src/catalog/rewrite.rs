//! Rewrites the contents of a catalog at the end of its `__remote_log_metadata` partition, so that the
//! partition can be trimmed.
//!
//! One long-lived segment would otherwise hold back the log start, and with it the records of all segments
//! that were added and deleted since. The leader therefore appends the records of the remaining segments
//! again, in steps, and then deletes everything before them. Readers that already know these segments ignore
//! the duplicates.
//!
//! Each step must be appended directly after the last record that the catalog has applied. If a deletion came
//! in between, the step could bring back the deleted segment.

use std::{collections::VecDeque, sync::Arc};

use ottla_types::{LeaderEpoch, Millis, NodeId, Offset, TopicPartitionId};

use super::{Catalog, PartitionSegments};
use crate::{
    RemoteSegment, SegmentId, SegmentRecord,
    SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted},
};

/// Number of records that the log may have for each segment or partition in the catalog. If all topics have
/// the same retention, there are four per segment.
const RECORDS_PER_ITEM: usize = 8;
/// Number of records that the log may have in addition. A longer log is rewritten.
const SPARE_RECORDS: usize = 150;

/// A rewrite in progress: the items of the catalog that still have to be written again.
#[derive(Debug)]
pub struct Rewrite(VecDeque<(TopicPartitionId, RewriteItem)>);

#[derive(Clone, Copy, Debug)]
enum RewriteItem {
    Segment(SegmentId),
    /// [`PartitionSegments::deleted_end`], with a new id for the synthetic segment that records it.
    DeletedEnd(SegmentId),
}

/// How much of its log a catalog has applied.
#[derive(Clone, Copy, Debug)]
pub struct CatalogProgress {
    /// Base offset of the last applied batch.
    pub last_base: Option<Offset>,
    /// End of that batch.
    pub end: Offset,
    /// Leader epoch of that batch.
    pub epoch: LeaderEpoch,
    /// True once the log has been read to its end.
    pub is_ready: bool,
    /// True if the catalog has deletions that the log does not have yet.
    pub has_unconfirmed: bool,
    /// True if the log has a record that the catalog could not use.
    pub has_skipped: bool,
}

impl CatalogProgress {
    /// True if the catalog reflects exactly the records before `end` in the log of the leader of `epoch`.
    pub fn matches_leader_log(&self, epoch: LeaderEpoch) -> bool {
        self.is_ready && self.epoch == epoch && !self.has_unconfirmed && !self.has_skipped
    }
}

impl Catalog {
    /// Decides whether the leader of `epoch` should rewrite its log because most records describe deleted
    /// segments. If so, returns the log start offset after the rewrite. `has_kafka` is true if an Apache
    /// Kafka broker is registered.
    pub fn due_trim(
        &self,
        applied: &CatalogProgress,
        epoch: LeaderEpoch,
        log_start: Offset,
        has_kafka: bool,
    ) -> Option<Offset> {
        let records = usize::try_from(applied.end - log_start).ok()?;
        let allowed = RECORDS_PER_ITEM * (self.segment_count() + self.partitions.len()) + SPARE_RECORDS;
        // A running Apache Kafka broker would report each rewritten segment as an error.
        let is_due = !has_kafka && applied.matches_leader_log(epoch) && records > allowed;
        // Keep the last batch, because brokers validate their snapshots against it.
        if is_due { applied.last_base } else { None }
    }
}

impl Rewrite {
    /// Begins a rewrite. After its last step, no reader needs the records that `catalog` has applied by now.
    pub fn new(catalog: &Catalog, new_id: &mut dyn FnMut() -> SegmentId) -> Self {
        let mut items = VecDeque::new();
        for (partition, segments) in catalog.partitions() {
            items.extend(segments.entries().map(|entry| (partition, RewriteItem::Segment(entry.id))));
            // If a segment is deleted before it is rewritten, a new reader never sees that deletion, so the
            // deleted end must be written after the partition's segments.
            items.push_back((partition, RewriteItem::DeletedEnd(new_id())));
        }
        Self(items)
    }

    /// True if all items have been written again.
    pub fn is_done(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the records with which `broker` rewrites the next `count` items, in their current state in
    /// `catalog`.
    pub fn step_records(
        &self,
        catalog: &Catalog,
        count: usize,
        broker: NodeId,
        now: Millis,
    ) -> Vec<SegmentRecord> {
        let mut records = Vec::new();
        for (partition, item) in self.0.iter().take(count) {
            let segments = catalog.segments_of(*partition);
            // `Added` alone leaves a segment in `CopyStarted`, so only later states need a record of their
            // own.
            let (segment, states) = match *item {
                RewriteItem::Segment(id) => match segments.get(id) {
                    Some((segment, CopyStarted)) => (Arc::unwrap_or_clone(segment), Vec::new()),
                    Some((segment, state)) => (Arc::unwrap_or_clone(segment), vec![state]),
                    None => continue,
                },
                RewriteItem::DeletedEnd(_) if segments.deleted_end == 0 => continue,
                RewriteItem::DeletedEnd(id) => (
                    segments.last_deleted(id, broker, now),
                    vec![CopyFinished, DeleteStarted, DeleteFinished],
                ),
            };
            records.push(SegmentRecord::Added(segment.clone()));
            records
                .extend(states.into_iter().map(|state| SegmentRecord::change(&segment, state, broker, now)));
        }
        records
    }

    /// Records that the [`step_records`](Self::step_records) with `count` items has been written to the log.
    pub fn advance(&mut self, count: usize) {
        self.0.drain(..count.min(self.0.len()));
    }
}

impl PartitionSegments {
    /// Returns a synthetic segment without objects that represents the last deleted one. Its epoch of -1
    /// occurs in no log, so Kafka does not mistake it for the replacement of another segment.
    fn last_deleted(&self, id: SegmentId, broker: NodeId, now: Millis) -> RemoteSegment {
        let last = self.deleted_end - 1;
        RemoteSegment {
            id,
            topic: Arc::clone(&self.topic),
            partition: self.partition,
            offsets: last..self.deleted_end,
            max_timestamp: now.0,
            size: 1,
            epochs: vec![(-1, last)],
            has_no_aborts: true,
            custom: None,
            broker,
            started: now,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const APPLIED: CatalogProgress = CatalogProgress {
        last_base: Some(198),
        end: 200,
        epoch: 3,
        is_ready: true,
        has_unconfirmed: false,
        has_skipped: false,
    };

    #[test]
    fn trims_to_the_last_batch_when_the_log_is_long() {
        let trim = |log_start, has_kafka| Catalog::default().due_trim(&APPLIED, 3, log_start, has_kafka);
        assert_eq!([49, 50, 201].map(|log_start| trim(log_start, false)), [Some(198), None, None]);
        assert_eq!(trim(0, true), None);
    }

    #[test]
    fn keeps_the_log_when_the_catalog_may_differ() {
        for applied in [
            CatalogProgress { epoch: 2, ..APPLIED },
            CatalogProgress { is_ready: false, ..APPLIED },
            CatalogProgress { has_unconfirmed: true, ..APPLIED },
            CatalogProgress { has_skipped: true, ..APPLIED },
        ] {
            assert_eq!(Catalog::default().due_trim(&applied, 3, 0, false), None, "{applied:?}");
        }
    }
}
