//! The state of a partition's idempotent and transactional producers, like Kafka's `ProducerStateManager`
//! (KIP-98, KIP-185, KIP-360, KIP-890).
//!
//! The table is derived from the log, by passing every batch to [`ProducerTable::record`], beginning at the
//! log start or at a snapshot. [`ProducerTable::check`] validates a batch before it is written, without
//! changing any state.

mod aborted;
mod control;
mod entry;
mod kafka;
mod map;
mod memory;
mod packed;
mod refusal;
mod snapshot;
mod transactions;

use std::collections::HashSet;

use ottla_records::BatchHeader;
use ottla_types::{Millis, NO_PRODUCER_ID, Offset, ProducerEpoch, ProducerId, Sequence};

pub use aborted::AbortedBatches;
pub use control::marker;
pub use entry::{ProducerState, next_sequence};
use map::ProducerMap;
pub use memory::PRODUCER_BYTES;
use memory::is_idle;
pub use refusal::ProducerRefusal;
pub use snapshot::SnapshotError;
use transactions::Transactions;
pub use transactions::{AbortedTransaction, TransactionEnd, TransactionOutcome};

/// Source of a batch. It decides which checks apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A Produce request. Duplicates are detected, and sequences and epochs are checked.
    Client,
    /// A Produce request with acks=all. The checks are those of [`Origin::Client`]. In addition, an unknown
    /// producer must begin with sequence 0.
    ClientFromZero,
    /// A coordinator of this broker. Epochs are checked, but no sequences.
    Coordinator,
    /// A transaction coordinator, which ends a transaction (WriteTxnMarkers). The epochs of the producer and
    /// of the coordinator are checked.
    Marker {
        /// Epoch of the transaction coordinator.
        coordinator_epoch: i32,
        /// The `transaction.version` of the transaction.
        transaction_version: i16,
    },
    /// A batch from the leader or from this log. The leader has already checked the batch, so nothing is
    /// checked.
    Replication,
}

impl Origin {
    /// True for Produce requests.
    pub fn is_client(self) -> bool {
        matches!(self, Self::Client | Self::ClientFromZero)
    }
}

/// Fields of a batch that the rules need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchInfo {
    /// Producer id; -1 if the batch is not idempotent.
    pub producer_id: ProducerId,
    /// Producer epoch. A higher one fences earlier instances with the same producer id.
    pub epoch: ProducerEpoch,
    /// Sequence of the first record.
    pub first_sequence: Sequence,
    /// Sequence of the last record, which may have wrapped to 0.
    pub last_sequence: Sequence,
    /// Offset of the first record, which the leader assigns.
    pub base_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// Greatest timestamp of the records.
    pub max_timestamp: Millis,
    /// True if the batch is part of a transaction.
    pub transactional: bool,
    /// True for a control batch, which ends a transaction and has no data.
    pub control: bool,
}

impl From<&BatchHeader> for BatchInfo {
    fn from(header: &BatchHeader) -> Self {
        Self {
            producer_id: header.producer_id,
            epoch: header.producer_epoch,
            first_sequence: header.base_sequence,
            last_sequence: header.last_sequence(),
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            max_timestamp: Millis(header.max_timestamp),
            transactional: header.is_transactional(),
            control: header.is_control(),
        }
    }
}

impl BatchInfo {
    /// Returns the append time to assume for a batch that was first appended to another log, at an unknown
    /// time. As in Kafka, this is the batch's timestamp (capped at `wall`). With the current time,
    /// replicating a log would revive all of its expired producers.
    pub fn assumed_append_time(&self, wall: Millis) -> Millis {
        self.max_timestamp.min(wall)
    }
}

/// The result of validating a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendDecision {
    /// The batch is new: append it.
    Append,
    /// The batch is a retry of one of the producer's last five batches. Respond with the offsets of the
    /// original append.
    Duplicate {
        /// Offset of its first record, from the original append.
        base_offset: Offset,
        /// Offset of its last record.
        last_offset: Offset,
        /// Its greatest timestamp. This is the append time if the topic uses `LogAppendTime`.
        timestamp: Millis,
    },
}

/// All known producers of a partition, and their transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerTable {
    producers: ProducerMap,
    transactions: Transactions,
    /// Number of producers that were left after the last scan for idle ones.
    searched_len: usize,
}

impl ProducerTable {
    /// Returns the producers with open transactions, each with the epoch to use for a synthetic abort marker
    /// (one that no transaction coordinator has sent).
    pub fn open_transaction_producers(&self) -> impl Iterator<Item = (ProducerId, ProducerEpoch)> {
        let open = self.iter().filter(|(_, state)| state.transaction_start().is_some());
        open.map(|(id, state)| (id, state.epoch().max(0)))
    }

    /// Returns the number of known producers.
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// True if no producer is known.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// True if neither producers nor transactions are known.
    pub fn is_blank(&self) -> bool {
        self.is_empty() && self.transactions == Transactions::default()
    }

    /// True if the log has aborted transactions, whose records consumers must skip.
    pub fn has_aborted(&self) -> bool {
        !self.transactions.aborted.is_empty()
    }

    /// True if a known producer has written in a transaction.
    pub fn has_transactions(&self) -> bool {
        self.iter().any(|(_, state)| state.has_transactions())
    }

    /// Returns the state of one producer (DescribeProducers, KIP-664).
    pub fn get(&self, producer: ProducerId) -> Option<ProducerState> {
        self.producers.get(producer)
    }

    /// True if the producer is known.
    pub fn contains(&self, producer: ProducerId) -> bool {
        self.producers.contains(producer)
    }

    /// Returns all producers, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, ProducerState)> {
        self.producers.iter()
    }

    /// Validates a batch that `origin` wants to append at `batch.base_offset`.
    ///
    /// # Errors
    /// [`ProducerRefusal`] with one of Kafka's error codes:
    /// - 45: the sequence has a gap.
    /// - 47: the epoch is old.
    /// - 48: the data does not belong to the open transaction.
    /// - 52: another transaction coordinator has taken over.
    /// - 59: the producer is unknown and must begin with sequence 0.
    pub fn check(&self, batch: &BatchInfo, origin: Origin) -> Result<AppendDecision, ProducerRefusal> {
        if batch.producer_id == NO_PRODUCER_ID || origin == Origin::Replication {
            return Ok(AppendDecision::Append);
        }
        let producer_id = batch.producer_id;
        let Some(state) = self.get(producer_id) else {
            if origin == Origin::ClientFromZero && batch.first_sequence > 0 {
                let sequence = batch.first_sequence;
                return Err(ProducerRefusal::Unknown { producer_id, sequence, offset: batch.base_offset });
            }
            // The producer is new or expired, or its records were deleted. Any first sequence is valid
            // (KIP-360).
            return Ok(AppendDecision::Append);
        };
        if origin.is_client()
            && let Some(duplicate) = state.find_duplicate(batch)
        {
            return Ok(duplicate);
        }
        state.check_epoch(batch)?;
        if let Origin::Marker { coordinator_epoch, transaction_version } = origin {
            state.check_marker(batch, coordinator_epoch, transaction_version)?;
        } else if !batch.control {
            if origin.is_client() {
                state.check_sequence(batch)?;
            }
            if !batch.transactional && state.transaction_start().is_some() {
                return Err(ProducerRefusal::OutsideTransaction { producer_id });
            }
        }
        Ok(AppendDecision::Append)
    }

    /// Looks for a duplicate of `batch` in this table, which holds batches from an earlier leader epoch,
    /// after the current table has rejected the batch with `refusal`. This finds retries that are older than
    /// the producer's last five batches, which occur if requests were stuck at a paused former leader.
    /// Applies only if the batch's sequence is behind the producer's last one.
    pub fn find_older_duplicate(
        &self,
        batch: &BatchInfo,
        refusal: ProducerRefusal,
    ) -> Option<AppendDecision> {
        let ProducerRefusal::Gap { sequence, last, .. } = refusal else { return None };
        // Sequences wrap around, so a batch after a real gap can have the same sequences as a very old batch.
        let is_behind = last.wrapping_sub(sequence) & Sequence::MAX < Sequence::MAX / 2;
        if is_behind { self.get(batch.producer_id)?.find_duplicate(batch) } else { None }
    }

    /// Sets the state of one producer, without updating the transaction state of the table.
    pub fn insert(&mut self, producer: ProducerId, state: &ProducerState) {
        self.producers.insert(producer, state);
    }

    /// Records a data batch that was appended. `appended` is the wall-clock time, for the expiry of the
    /// producer.
    pub fn record(&mut self, batch: &BatchInfo, appended: Millis) {
        if batch.producer_id == NO_PRODUCER_ID || batch.control {
            return;
        }
        let mut state = self.get(batch.producer_id).unwrap_or_else(|| ProducerState::new(batch.epoch));
        if state.push(batch, appended) {
            self.transactions.begin(batch.producer_id, batch.base_offset);
        }
        self.producers.insert(batch.producer_id, &state);
    }

    /// Records an appended marker, which ends a transaction. Returns the offsets of the transaction if this
    /// partition has records of the transaction.
    pub fn record_end(
        &mut self,
        batch: &BatchInfo,
        end: TransactionEnd,
        appended: Millis,
    ) -> Option<AbortedTransaction> {
        let mut state = self.get(batch.producer_id).unwrap_or_else(|| ProducerState::new(batch.epoch));
        let first_offset = state.end_transaction(batch.epoch, end.coordinator_epoch, appended);
        self.producers.insert(batch.producer_id, &state);
        Some(self.transactions.end(batch.producer_id, first_offset?, batch.last_offset, end.marker))
    }

    /// Removes producers that have appended nothing for `expiration_ms` milliseconds and have no open
    /// transaction (`producer.id.expiration.ms`). Returns their number.
    pub fn expire(&mut self, now: Millis, expiration_ms: i64) -> usize {
        let removed = self.producers.remove_if(&|state| is_idle(state, now, expiration_ms));
        self.searched_len = self.searched_len.min(self.len());
        removed
    }

    /// Returns the lowest first offset of the transactions that are open, or whose marker is not yet below
    /// the high watermark. It limits the last stable offset.
    pub fn first_unstable(&self) -> Option<Offset> {
        self.transactions.first_unstable()
    }

    /// Returns the first offset and the producer of each open transaction that begins before `end`.
    pub fn open_before(&self, end: Offset) -> impl Iterator<Item = (Offset, ProducerId)> {
        self.transactions.open.range(..end).map(|(first, producer)| (*first, *producer))
    }

    /// Updates the transactions after the high watermark moved. Transactions with a marker below it no longer
    /// limit the last stable offset.
    pub fn on_high_watermark_moved(&mut self, high_watermark: Offset) {
        self.transactions.on_high_watermark_moved(high_watermark);
    }

    /// Removes transactions that end before the new log start. Producers stay (KIP-360).
    pub fn on_log_start_moved(&mut self, log_start: Offset) {
        self.transactions.on_log_start_moved(log_start);
    }

    /// Removes aborted transactions by their first offsets. Compaction calls this when none of their batches
    /// is left.
    pub fn forget_aborted(&mut self, first_offsets: &[Offset]) {
        let gone: HashSet<Offset> = first_offsets.iter().copied().collect();
        self.transactions.aborted.retain(|ended| !gone.contains(&ended.first_offset));
    }

    /// Returns the aborted transactions in this table, ordered by last offset.
    pub fn all_aborted(&self) -> &[AbortedTransaction] {
        &self.transactions.aborted
    }

    /// Removes aborted transactions whose markers are before `end`, because the driver has stored them
    /// elsewhere.
    pub fn release_aborted(&mut self, end: Offset) {
        let aborted = &mut self.transactions.aborted;
        aborted.drain(..aborted.partition_point(|ended| ended.last_offset < end));
        aborted.shrink_to(2 * aborted.len());
    }

    /// Returns the producers as they were before the batch at `offset`, without transactions. When the log
    /// start moves to `offset`, the log stores this table, because it can no longer be rebuilt from the
    /// remaining batches.
    pub fn before(&self, offset: Offset) -> Self {
        let mut table = Self::default();
        for (id, state) in self.iter().filter_map(|(id, state)| Some((id, state.before(offset)?))) {
            table.producers.insert(id, &state);
        }
        table
    }

    /// Returns the producer state at the start of a local log that begins at `offset`. This is the result of
    /// [`before`](Self::before), plus the transactions that span `offset`: those that are still open, and
    /// those in `aborted` whose markers are at or after `offset`.
    ///
    /// The earlier records of these transactions remain readable in remote storage. A replay of the local log
    /// must know where they begin, because consumers would otherwise see aborted records.
    pub fn at_local_start(&self, offset: Offset, aborted: &[AbortedTransaction]) -> Self {
        let mut table = self.before(offset);
        let open = self.transactions.open.iter().map(|(first, producer)| (*first, *producer));
        let ends_later = aborted.iter().filter(|transaction| transaction.last_offset >= offset);
        let spanning =
            open.chain(ends_later.map(|transaction| (transaction.first_offset, transaction.producer_id)));
        for (first, producer) in spanning.filter(|(first, _)| *first < offset) {
            let mut state = table.get(producer).unwrap_or_else(|| ProducerState::new(-1));
            state.transaction_start = Some(first);
            table.producers.insert(producer, &state);
            table.transactions.begin(producer, first);
        }
        table
    }

    /// Returns the aborted transactions with records in `from..upper_bound`, ordered by last offset. A Fetch
    /// with read_committed needs them.
    pub fn aborted(&self, from: Offset, upper_bound: Offset) -> impl Iterator<Item = AbortedTransaction> {
        self.transactions.aborted(from, upper_bound)
    }
}
