//! Repeats the facts of a catalog at the end of its log, so that no old segment holds back the log start.
//!
//! Each step must be appended right after the records that the catalog has applied. A later place could
//! bring back a deleted segment. Readers that have the facts already ignore the step.

use std::{collections::VecDeque, sync::Arc};

use ottla_types::{LeaderEpoch, Millis, NodeId, Offset, TopicPartitionId};

use super::{Catalog, Segments};
use crate::{
    Record, RemoteSegment, SegmentId,
    SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted},
};

/// Number of records that the log may have for each fact. Equal retention in all topics leaves four.
const RECORDS_PER_FACT: usize = 8;
/// Number of further records that the log may have. A longer log is rewritten.
const SPARE_RECORDS: usize = 150;

/// The facts that are not repeated yet.
#[derive(Debug)]
pub struct Rewrite(VecDeque<(TopicPartitionId, Fact)>);

#[derive(Clone, Copy, Debug)]
enum Fact {
    Segment(SegmentId),
    /// [`Segments::deleted_end`], with a new id for the segment that states it.
    DeletedEnd(SegmentId),
}

/// How far a catalog has followed its log.
#[derive(Clone, Copy, Debug)]
pub struct Applied {
    /// Base offset of the last applied batch.
    pub last_base: Option<Offset>,
    /// End of that batch.
    pub end: Offset,
    /// Leader epoch of that batch.
    pub epoch: LeaderEpoch,
    /// True if the log was read to its end once.
    pub is_ready: bool,
    /// True if the catalog has deletions that the log does not have yet.
    pub has_unconfirmed: bool,
    /// True if the log has a record that the catalog could not use.
    pub has_skipped: bool,
}

impl Applied {
    /// True if the catalog has exactly the facts that the leader of `epoch` has in its log before the end.
    pub fn mirrors(&self, epoch: LeaderEpoch) -> bool {
        self.is_ready && self.epoch == epoch && !self.has_unconfirmed && !self.has_skipped
    }
}

impl Catalog {
    /// Returns the log start after a rewrite by the leader of `epoch`, if most of its log is about deleted
    /// segments. `has_kafka` is true if one of Kafka's brokers is registered.
    pub fn due_trim(
        &self,
        applied: &Applied,
        epoch: LeaderEpoch,
        log_start: Offset,
        has_kafka: bool,
    ) -> Option<Offset> {
        let records = usize::try_from(applied.end - log_start).ok()?;
        let allowed = RECORDS_PER_FACT * (self.segment_count() + self.partitions.len()) + SPARE_RECORDS;
        // Kafka's running brokers report each repeated segment as an error.
        let is_due = !has_kafka && applied.mirrors(epoch) && records > allowed;
        // The last batch proves the snapshots.
        if is_due { applied.last_base } else { None }
    }
}

impl Rewrite {
    /// Begins a rewrite. After its last step, no reader needs the records that `catalog` has applied by now.
    pub fn new(catalog: &Catalog, new_id: &mut dyn FnMut() -> SegmentId) -> Self {
        let mut facts = VecDeque::new();
        for (partition, segments) in catalog.partitions() {
            facts.extend(segments.entries().map(|entry| (partition, Fact::Segment(entry.id))));
            // A new reader misses the deletion of a segment that is not repeated yet. So this fact is last.
            facts.push_back((partition, Fact::DeletedEnd(new_id())));
        }
        Self(facts)
    }

    /// True if all facts are repeated.
    pub fn is_done(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the records with which `broker` repeats the next `count` facts, as `catalog` has them now.
    pub fn step(&self, catalog: &Catalog, count: usize, broker: NodeId, now: Millis) -> Vec<Record> {
        let mut records = Vec::new();
        for (partition, fact) in self.0.iter().take(count) {
            let segments = catalog.of(*partition);
            let (segment, states) = match *fact {
                Fact::Segment(id) => match segments.get(id) {
                    Some((segment, CopyStarted)) => (Arc::unwrap_or_clone(segment), Vec::new()),
                    Some((segment, state)) => (Arc::unwrap_or_clone(segment), vec![state]),
                    None => continue,
                },
                Fact::DeletedEnd(_) if segments.deleted_end == 0 => continue,
                Fact::DeletedEnd(id) => (
                    segments.last_deleted(id, broker, now),
                    vec![CopyFinished, DeleteStarted, DeleteFinished],
                ),
            };
            records.push(Record::Added(segment.clone()));
            records.extend(states.into_iter().map(|state| Record::change(&segment, state, broker, now)));
        }
        records
    }

    /// Notes that the log has the [`step`](Self::step) of `count` facts.
    pub fn advance(&mut self, count: usize) {
        self.0.drain(..count.min(self.0.len()));
    }
}

impl Segments {
    /// Returns a segment without objects that stands for the last deleted one. No log has its epoch, so Kafka
    /// does not take it for the replacement of another segment.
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

    const APPLIED: Applied = Applied {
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
            Applied { epoch: 2, ..APPLIED },
            Applied { is_ready: false, ..APPLIED },
            Applied { has_unconfirmed: true, ..APPLIED },
            Applied { has_skipped: true, ..APPLIED },
        ] {
            assert_eq!(Catalog::default().due_trim(&applied, 3, 0, false), None, "{applied:?}");
        }
    }
}
