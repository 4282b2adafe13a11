//! Repeats the facts of a catalog at the end of its log, so that no old segment holds back the log start.
//!
//! Each step must be appended right after the records that the catalog has applied. A later place could
//! bring back a deleted segment. Readers that have the facts already ignore the step.

use std::{collections::VecDeque, sync::Arc};

use ottla_types::{Millis, NodeId, TopicPartitionId};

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

impl Catalog {
    /// True if most of a log with this number of records is about deleted segments.
    pub fn is_rewrite_due(&self, records: usize) -> bool {
        records > RECORDS_PER_FACT * (self.segment_count() + self.partitions.len()) + SPARE_RECORDS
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
