//! Decides which records log compaction retains. The cleaner thread reads the segments, passes each batch to
//! a [`Cleaning`], and writes the results to new segments.
//!
//! The first pass ([`Cleaning::index`]) records the last offset of each key in the dirty part of the log. The
//! second pass ([`Cleaning::clean`]) goes through the log from its start and, as in Kafka, removes:
//!
//! - records whose key has a later record, and records without a key;
//! - the batches of aborted transactions;
//! - tombstones, and *obsolete* markers (those whose transaction has no batches left). These go in two steps,
//!   so that consumers have time to see them: one cleaning writes a *delete horizon* into the batch header,
//!   `delete.retention.ms` ahead, and a cleaning after that time removes them (KIP-534).
//!
//! A batch that loses all its records stays as an empty header if the log still needs that header, for
//! example for the producer's last sequence number.

use std::collections::HashMap;

use ottla_records::{BatchError, BatchFilter, BatchHeader, FilterCounts, RecordView, kept_bits, write_empty};
use ottla_types::{LeaderEpoch, Millis, Offset, ProducerEpoch, ProducerId};

use super::{KeyHash, OffsetMap, transactions::Transactions};
use crate::{AbortedTransaction, ProducerTable, TransactionOutcome};

/// The last record of a producer. Compaction retains its batch, because the producer's sequence and epoch are
/// rebuilt from it during startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastRecord {
    /// Offset of the producer's last data record. `None` if only a marker of the producer remains.
    pub offset: Option<Offset>,
    /// Producer epoch.
    pub epoch: ProducerEpoch,
}

impl ProducerTable {
    /// Returns the last record of every producer.
    pub fn last_records(&self) -> HashMap<ProducerId, LastRecord> {
        let last = |(id, state): (ProducerId, crate::ProducerState)| {
            (id, LastRecord { offset: state.last_offset(), epoch: state.epoch() })
        };
        self.iter().map(last).collect()
    }
}

/// Result for one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchOutcome {
    /// Every record is retained, so the caller copies the batch as it is.
    Unchanged,
    /// The batch was rewritten, and has this header.
    Rewritten(BatchHeader),
    /// The batch is removed.
    Removed,
}

/// Record counts of a cleaning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleaningStats {
    /// Records that were read by the second pass.
    pub records_read: u64,
    /// Records that were retained.
    pub records_kept: u64,
    /// Records without a key. They are removed, because compaction needs a key.
    pub records_without_key: u64,
}

/// State and settings of a log at the beginning of a cleaning.
#[derive(Clone, Debug, Default)]
pub struct CleaningParams {
    /// Wall-clock time at which the cleaning began.
    pub now: Millis,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// High watermark. The last batch below it is retained, so that the log does not end earlier after a
    /// restart.
    pub high_watermark: Offset,
    /// Last record of each producer.
    pub last_records: HashMap<ProducerId, LastRecord>,
    /// Aborted transactions that begin before the end of the cleaning.
    pub aborted: Vec<AbortedTransaction>,
    /// Maximum size of a record in bytes. A batch with a larger record is left unchanged.
    pub record_limit: usize,
    /// Maximum size in bytes of a record that fits into memory. If this is the lower limit, a larger record
    /// fails the cleaning.
    pub memory_limit: usize,
}

impl CleaningParams {
    fn read_limit(&self) -> usize {
        self.record_limit.min(self.memory_limit)
    }

    /// Converts the error for a record larger than `record_limit` into `None`, which means that the batch is
    /// left unchanged.
    fn skip_if_oversized(
        &self,
        counts: Result<FilterCounts, BatchError>,
    ) -> Result<Option<FilterCounts>, BatchError> {
        match counts {
            Err(BatchError::TooLarge { .. }) if self.record_limit <= self.memory_limit => Ok(None),
            counts => counts.map(Some),
        }
    }
}

/// Whether a record is retained.
enum RecordDecision {
    Stays,
    Goes,
    /// The record is retained unless its key has a later record.
    StaysIfLast(KeyHash, Offset),
}

impl RecordDecision {
    fn key(&self) -> Option<KeyHash> {
        if let Self::StaysIfLast(key, _) = self { Some(*key) } else { None }
    }
}

/// A cleaning of one log.
///
/// First call [`index`](Self::index) for every dirty batch, and [`cover`](Self::cover) at the end of each
/// segment. Then call [`clean`](Self::clean) for every batch from the beginning of the log up to
/// [`end`](Self::end).
#[derive(Debug)]
pub struct Cleaning {
    map: OffsetMap,
    first_dirty: Offset,
    /// The transaction state of the first pass.
    first_pass_transactions: Transactions,
    /// The transaction state of the second pass.
    second_pass_transactions: Transactions,
    params: CleaningParams,
    filter: BatchFilter,
    stats: CleaningStats,
    /// True once [`clean`](Self::clean) has kept a batch because one of its records is too large to read.
    has_oversized_batch: bool,
    /// See [`keep_deletions`](Self::keep_deletions).
    keeps_deletions: bool,
    /// The leader epoch of the last batch that [`clean`](Self::clean) has seen.
    epoch: Option<LeaderEpoch>,
}

impl Cleaning {
    /// Begins a cleaning of a log that is dirty from `first_dirty` on.
    pub fn new(map: OffsetMap, first_dirty: Offset, params: CleaningParams) -> Self {
        let first_pass_transactions = Transactions::new(params.aborted.clone());
        let second_pass_transactions = Transactions::new(params.aborted.clone());
        let filter = BatchFilter::default();
        let stats = CleaningStats::default();
        Self {
            map,
            first_dirty,
            first_pass_transactions,
            second_pass_transactions,
            params,
            filter,
            stats,
            has_oversized_batch: false,
            keeps_deletions: false,
            epoch: None,
        }
    }

    /// Adds the keys of a batch to the offset map. `payload` is the batch without its header. Returns false
    /// if the map is full, in which case the cleaning ends at the last indexed record and the next cleaning
    /// continues from there.
    ///
    /// # Errors
    /// [`BatchError`] if the batch is corrupt, or has a record that does not fit into memory.
    pub fn index(&mut self, header: &BatchHeader, payload: &[u8]) -> Result<bool, BatchError> {
        if header.next_offset() <= self.first_dirty {
            return Ok(true);
        }
        let skip = header.is_control()
            || header.is_transactional()
                && self.first_pass_transactions.is_aborted(header.producer_id, header.last_offset());
        let mut has_capacity = true;
        if !skip {
            let hasher = self.map.hasher();
            let map = &mut self.map;
            let first = self.first_dirty;
            let hash_key = |record: &RecordView<'_>| {
                let key = record.key?;
                // A record's offset may lie outside its batch, because a mirror does not validate the records
                // in the batches that it replicates.
                (first..=header.last_offset())
                    .contains(&record.offset)
                    .then(|| (hasher.hash(key), record.offset))
            };
            let indexed = self.filter.choose(header, payload, self.params.read_limit(), hash_key, |keys| {
                map.prefetch(keys.iter().flatten().map(|(key, _)| *key));
                has_capacity =
                    has_capacity && keys.iter().flatten().all(|(key, offset)| map.put(*key, *offset));
                0
            });
            // The closure returns 0 (keep no records), because this pass only reads keys. If the batch has a
            // record beyond the limit, `clean` keeps the whole batch, so the map needs no entries for it.
            self.params.skip_if_oversized(indexed)?;
        }
        if has_capacity {
            self.map.cover(header.last_offset());
        }
        Ok(has_capacity)
    }

    /// Records that all batches before `offset` have been indexed. This is needed because the next segment
    /// may begin after a gap.
    pub fn cover(&mut self, offset: Offset) {
        self.map.cover(offset - 1);
    }

    /// Returns the size of the map in bytes.
    pub fn map_bytes(&self) -> usize {
        self.map.bytes()
    }

    /// Returns the end of the cleaning. The next cleaning begins there.
    pub fn end(&self) -> Offset {
        self.map.latest() + 1
    }

    /// Returns the number of keys in the dirty part.
    pub fn keys(&self) -> usize {
        self.map.len()
    }

    /// Returns the record counts so far.
    pub fn stats(&self) -> CleaningStats {
        self.stats
    }

    /// Takes the first offsets of the aborted transactions that no longer have any batches. The caller must
    /// remove these transactions from the producer table before the cleaned segments replace the old ones,
    /// because consumers would otherwise look for markers that no longer exist.
    pub fn take_aborted_without_batches(&mut self) -> Vec<Offset> {
        std::mem::take(&mut self.second_pass_transactions.without_batches)
    }

    /// Resets the second pass, so that [`clean`](Self::clean) can start again at the first batch of the log
    /// after retention has deleted segments. The offset map is kept.
    pub fn rewind(&mut self) {
        self.second_pass_transactions = Transactions::new(self.params.aborted.clone());
        self.epoch = None;
    }

    /// Retains all tombstones and transaction markers from now on. Use this if the records that they refer to
    /// may still exist, either in a segment that the cleaning skips or on a replica that is not in sync.
    ///
    /// The header of the first batch of each leader epoch is also retained. A replica that replicates this
    /// log learns the epochs from these headers, and may later have to tell the out-of-sync replica where
    /// their logs diverge (KIP-101).
    pub fn keep_deletions(&mut self) {
        self.keeps_deletions = true;
    }

    /// Decides which records of a batch to retain. If the batch is rewritten, appends the new batch to `out`.
    ///
    /// # Errors
    /// [`BatchError`] if the batch is corrupt, or has a record that does not fit into memory.
    pub fn clean(
        &mut self,
        header: &BatchHeader,
        payload: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<BatchOutcome, BatchError> {
        let limit = self.params.read_limit();
        let now = self.params.now.0;
        self.stats.records_read += u64::from(header.records_count.unsigned_abs());
        let may_remove = !self.keeps_deletions;
        let epoch = header.partition_leader_epoch;
        // The first batch of a leader epoch keeps its header if deletions are kept (see `keep_deletions`).
        let keeps_header = self.epoch.replace(epoch) != Some(epoch) && self.keeps_deletions;
        // The delete horizon is the time from which a batch's tombstones or marker may be removed. An earlier
        // cleaning has written it into the header (KIP-534).
        let past_horizon = may_remove && header.delete_horizon().is_some_and(|horizon| horizon <= now);
        let obsolete_marker =
            may_remove && header.is_control() && self.is_obsolete_marker(header, payload)?;
        let discard = if header.is_control() {
            obsolete_marker && past_horizon
        } else {
            header.is_transactional()
                && self.second_pass_transactions.is_aborted(header.producer_id, header.last_offset())
        };
        if discard {
            return Ok(self.without_records(header, keeps_header, out));
        }
        let Self { map, filter, stats, params, has_oversized_batch, .. } = self;
        let hasher = map.hasher();
        let decide = |record: &RecordView<'_>| match record.key {
            _ if record.offset > map.latest() || header.is_control() => RecordDecision::Stays,
            None => {
                stats.records_without_key += 1;
                RecordDecision::Goes
            }
            // Once a batch was too large to read, tombstones are retained, because that batch may contain an
            // older value of the key.
            Some(_) if record.value.is_none() && past_horizon && !*has_oversized_batch => {
                RecordDecision::Goes
            }
            Some(key) => RecordDecision::StaysIfLast(hasher.hash(key), record.offset),
        };
        // The filter calls `decide` for each record, and then the closure for a group of decisions at a time,
        // so that their map lookups can be prefetched. The closure returns a bit mask of the records to keep.
        let counts =
            params.skip_if_oversized(filter.choose(header, payload, limit, decide, |decisions| {
                map.prefetch(decisions.iter().filter_map(RecordDecision::key));
                kept_bits(decisions.iter().map(|decision| match decision {
                    RecordDecision::Stays => true,
                    RecordDecision::Goes => false,
                    RecordDecision::StaysIfLast(key, offset) => {
                        map.get(*key).is_none_or(|last| *offset >= last)
                    }
                }))
            }))?;
        // A record is larger than `record_limit`, so the batch stays as it is.
        let Some(counts) = counts else {
            *has_oversized_batch = true;
            return Ok(BatchOutcome::Unchanged);
        };
        stats.records_kept += u64::from(counts.kept.unsigned_abs());
        if counts.kept == 0 {
            return Ok(self.without_records(header, keeps_header, out));
        }
        let needs_horizon = (counts.has_tombstone || obsolete_marker) && header.delete_horizon().is_none();
        if counts.removed == 0 && !needs_horizon {
            return Ok(BatchOutcome::Unchanged);
        }
        let horizon = needs_horizon.then(|| now.saturating_add(self.params.delete_retention_ms));
        filter.write(header, payload, limit, horizon, out).map(BatchOutcome::Rewritten)
    }

    /// Removes a batch in which no record is retained. Its header is kept as an empty batch if `keeps_header`
    /// is set, if it is the producer's last batch, or if it ends at the high watermark.
    fn without_records(&self, header: &BatchHeader, keeps_header: bool, out: &mut Vec<u8>) -> BatchOutcome {
        let last =
            if header.has_producer_id() { self.params.last_records.get(&header.producer_id) } else { None };
        let is_last = last.is_some_and(|last| match last.offset {
            Some(offset) => header.last_offset() == offset,
            None => header.is_control() && header.producer_epoch == last.epoch,
        });
        if keeps_header || is_last || header.next_offset() == self.params.high_watermark {
            BatchOutcome::Rewritten(write_empty(header, out))
        } else {
            BatchOutcome::Removed
        }
    }

    /// True if a control batch is a marker whose transaction no longer has any batches.
    fn is_obsolete_marker(&mut self, header: &BatchHeader, payload: &[u8]) -> Result<bool, BatchError> {
        if header.records_count == 0 {
            return Ok(true);
        }
        let mut first_key: Option<[u8; 4]> = None;
        let read_key = |record: &RecordView<'_>| {
            first_key = first_key.or(record.key.and_then(|key| key.first_chunk::<4>().copied()));
        };
        // Only the first key is needed, so the bit mask keeps all records.
        self.filter.choose(header, payload, self.params.read_limit(), read_key, |_| u64::MAX)?;
        let Some(marker) = first_key.and_then(|key| TransactionOutcome::from_key(&key)) else {
            return Ok(false);
        };
        Ok(self.second_pass_transactions.is_obsolete(header.producer_id, header.last_offset(), marker))
    }
}
