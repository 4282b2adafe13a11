//! Compaction of a simulated log by the real [`Cleaning`], like `cleaner/run.rs` of `ottla-replica-manager`.
//!
//! The log remembers each batch as it was written, because the oracle compares logs offset by offset. Brokers
//! and clients use only the part that is still [`CompactionState`].

use std::hash::RandomState;

use bytes::Bytes;
use ottla_records::{BatchBuilder, DEFAULT_RECORD_LIMIT, Producer};
use ottla_replica_core::Partition;
use ottla_storage_core::{
    TransactionEnd, TransactionOutcome,
    compaction::{
        BatchOutcome, Cleaning, CleaningLimits, CleaningParams, LogSummary, OffsetMap, SegmentSummary, assess,
    },
};
use ottla_types::{Millis, Offset};

use super::{Batch, Log, Payload};

/// `delete.retention.ms`.
const DELETE_RETENTION_MS: i64 = 100;
const LIMITS: CleaningLimits = CleaningLimits { min_dirty_ratio: 0.0, min_lag_ms: 0, max_lag_ms: i64::MAX };

/// What remains of a batch after compaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum CompactionState {
    #[default]
    Whole,
    /// The batch that the cleaner has written instead, in Kafka's format.
    Rewritten(Bytes),
    Removed,
}

impl Batch {
    pub(crate) fn is_removed(&self) -> bool {
        self.stored == CompactionState::Removed
    }

    /// Returns the offsets of the records that have survived compaction.
    pub(crate) fn stored_offsets(&self) -> Vec<Offset> {
        let mut offsets = Vec::new();
        match &self.stored {
            CompactionState::Whole => offsets.extend(self.info.base_offset..=self.info.last_offset),
            CompactionState::Rewritten(bytes) => {
                let batch = ottla_records::Batch::parse(bytes, 0).expect("the cleaner writes valid batches");
                let mut records = batch.records().expect("the batch is not compressed");
                while let Some(record) = records.try_next().expect("the cleaner writes valid records") {
                    offsets.push(record.offset);
                }
            }
            CompactionState::Removed => {}
        }
        offsets
    }

    /// Returns the transaction's outcome, if this is a marker that has survived compaction.
    pub(crate) fn stored_end(&self) -> Option<TransactionEnd> {
        if self.stored_offsets().is_empty() { None } else { self.end() }
    }

    /// Returns a coordinator's batch or a marker in Kafka's format.
    fn encode(&self) -> Option<ottla_records::Batch> {
        let metadata = &self.info;
        let producer = Producer { id: metadata.producer_id, epoch: metadata.epoch, base_sequence: -1 };
        let builder = BatchBuilder::new(metadata.base_offset).producer(producer);
        let mut builder = builder.transactional(metadata.transactional).control(metadata.control);
        let bytes = match (&self.stored, &*self.payload) {
            (CompactionState::Rewritten(bytes), _) => bytes.clone(),
            (CompactionState::Whole, Payload::Records(records)) => {
                for (key, value) in records {
                    builder.append(metadata.max_timestamp.0, Some(key), value.as_deref(), &[]);
                }
                builder.build()
            }
            (CompactionState::Whole, Payload::End(end)) => {
                let key = [0, 0, 0, u8::from(end.marker == TransactionOutcome::Commit)];
                builder.append(metadata.max_timestamp.0, Some(&key), Some(&[0; 6]), &[]);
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
        let segment = |base, size| SegmentSummary { base, size, first_timestamp: -1, max_timestamp: -1 };
        let segments: Vec<_> = self.stored_files().iter().map(|file| segment(file.base, file.size)).collect();
        let log = LogSummary {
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
        if !self.verify_range(self.start..end) {
            return 0;
        }
        self.leave_journal();
        self.sync_to(self.end);
        self.checkpoint_recovery_point();
        self.cleaned_to = end;
        let metadata = CleaningParams {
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
        let mut cleaning = Cleaning::new(map, self.start, metadata);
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
        let cleanable = self.batches.iter_mut().filter(|it| (self.start..end).contains(&it.info.last_offset));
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
                BatchOutcome::Rewritten(_) => CompactionState::Rewritten(out.into()),
                BatchOutcome::Removed => CompactionState::Removed,
            };
            changed += usize::from(stored != batch.stored);
            batch.stored = stored;
        }
        changed
    }
}
