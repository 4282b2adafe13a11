//! Compaction of a simulated log by the real [`Cleaning`], like `cleaner/run.rs` of `ottla-replica-manager`.
//!
//! The log remembers each batch as it was written, because the oracle compares logs offset by offset. Brokers
//! and clients use only the part that is still [`Stored`].

use std::hash::RandomState;

use bytes::Bytes;
use ottla_records::{BatchBuilder, DEFAULT_RECORD_LIMIT, Producer};
use ottla_replica_core::Partition;
use ottla_storage_core::{
    Marker, TransactionEnd,
    compaction::{
        BatchOutcome, Cleaning, CleaningFacts, CleaningLimits, LogFacts, OffsetMap, SegmentFacts, assess,
    },
};
use ottla_types::{Millis, Offset};

use super::{Batch, Log, Payload};

/// `delete.retention.ms`.
const DELETE_RETENTION_MS: i64 = 100;
const LIMITS: CleaningLimits = CleaningLimits { min_dirty_ratio: 0.0, min_lag_ms: 0, max_lag_ms: i64::MAX };

/// What remains of a batch after compaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stored {
    #[default]
    Whole,
    /// The batch that the cleaner has written instead, in Kafka's format.
    Rewritten(Bytes),
    Removed,
}

impl Batch {
    pub(crate) fn is_removed(&self) -> bool {
        self.stored == Stored::Removed
    }

    /// Returns the offsets of the records that have survived compaction.
    pub(crate) fn stored_offsets(&self) -> Vec<Offset> {
        let mut offsets = Vec::new();
        match &self.stored {
            Stored::Whole => offsets.extend(self.facts.base_offset..=self.facts.last_offset),
            Stored::Rewritten(bytes) => {
                let batch = ottla_records::Batch::parse(bytes, 0).expect("the cleaner writes valid batches");
                let mut records = batch.records().expect("the batch is not compressed");
                while let Some(record) = records.try_next().expect("the cleaner writes valid records") {
                    offsets.push(record.offset);
                }
            }
            Stored::Removed => {}
        }
        offsets
    }

    /// Returns the transaction's outcome, if this is a marker that has survived compaction.
    pub(crate) fn stored_end(&self) -> Option<TransactionEnd> {
        if self.stored_offsets().is_empty() { None } else { self.end() }
    }

    /// Returns a coordinator's batch or a marker in Kafka's format.
    fn encode(&self) -> Option<ottla_records::Batch> {
        let facts = &self.facts;
        let producer = Producer { id: facts.producer_id, epoch: facts.epoch, base_sequence: -1 };
        let builder = BatchBuilder::new(facts.base_offset).producer(producer);
        let mut builder = builder.transactional(facts.transactional).control(facts.control);
        let bytes = match (&self.stored, &*self.payload) {
            (Stored::Rewritten(bytes), _) => bytes.clone(),
            (Stored::Whole, Payload::Records(records)) => {
                for (key, value) in records {
                    builder.append(facts.max_timestamp.0, Some(key), value.as_deref(), &[]);
                }
                builder.build()
            }
            (Stored::Whole, Payload::End(end)) => {
                let key = [0, 0, 0, u8::from(end.marker == Marker::Commit)];
                builder.append(facts.max_timestamp.0, Some(&key), Some(&[0; 6]), &[]);
                builder.build()
            }
            _ => return None,
        };
        let mut batch = ottla_records::Batch::parse(&bytes, 0).expect("the batch is valid");
        batch.header.partition_leader_epoch = self.leader_epoch;
        Some(batch)
    }
}

impl Log {
    /// Returns the end of the files that may be compacted now. `None` if there are none.
    pub(crate) fn cleanable_end(&self, partition: &Partition, now: Millis) -> Option<Offset> {
        let segment = |base, size| SegmentFacts { base, size, first_timestamp: -1, max_timestamp: -1 };
        let segments: Vec<_> = self.stored_files().iter().map(|file| segment(file.base, file.size)).collect();
        let log = LogFacts {
            segments: &segments,
            log_start: self.start,
            log_end: self.end,
            last_stable_offset: partition.last_stable_offset(),
            cleaned_to: None,
        };
        assess(&log, &LIMITS, now).map(|dirtiness| dirtiness.end)
    }

    /// Compacts the batches before `end`, unless one of them is corrupt. Returns the number of batches that
    /// have changed.
    pub(crate) fn compact(
        &mut self,
        partition: &mut Partition,
        (end, now): (Offset, Millis),
        keeps_deletions: bool,
    ) -> usize {
        if !self.is_sound(self.start..end) {
            return 0;
        }
        self.sync_to(self.end);
        self.checkpoint_recovery_point();
        self.cleaned_to = end;
        let facts = CleaningFacts {
            now,
            delete_retention_ms: DELETE_RETENTION_MS,
            high_watermark: partition.high_watermark(),
            last_records: partition.producers().last_records(),
            aborted: partition.producers().aborted(0, end).collect(),
            record_limit: DEFAULT_RECORD_LIMIT,
            memory_limit: usize::MAX,
        };
        // The seed of the hash does not influence the result.
        let map = OffsetMap::new(RandomState::new(), self.start, end.unsigned_abs(), usize::MAX, 0.9);
        let mut cleaning = Cleaning::new(map, self.start, facts);
        if keeps_deletions {
            cleaning.keep_deletions();
        }
        let changed = self.clean(&mut cleaning, end);
        if let Some(producers) = partition.producers_mut() {
            let mut first_offsets = cleaning.take_aborted_without_batches();
            first_offsets.sort_unstable();
            producers.forget_aborted(&first_offsets);
        }
        changed
    }

    fn clean(&mut self, cleaning: &mut Cleaning, end: Offset) -> usize {
        let cleanable =
            self.batches.iter_mut().filter(|it| (self.start..end).contains(&it.facts.last_offset));
        let encoded: Vec<_> = cleanable.filter_map(|batch| Some((batch.encode()?, batch))).collect();
        for (real, _) in &encoded {
            assert!(cleaning.index(&real.header, real.payload()).is_ok_and(|has_room| has_room));
        }
        cleaning.cover(end);
        let mut changed = 0;
        for (real, batch) in encoded {
            let mut out = Vec::new();
            let stored = match cleaning.clean(&real.header, real.payload(), &mut out).expect("it is valid") {
                BatchOutcome::Unchanged => continue,
                BatchOutcome::Rewritten(_) => Stored::Rewritten(out.into()),
                BatchOutcome::Removed => Stored::Removed,
            };
            changed += usize::from(stored != batch.stored);
            batch.stored = stored;
        }
        changed
    }
}
