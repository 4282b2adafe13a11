//! State of one producer: its epoch and its last five batches.

use ottla_types::{Millis, Offset, ProducerEpoch, Sequence};

use super::{AppendDecision, BatchInfo, ProducerRefusal};

/// Number of batches to remember. An idempotent producer has at most five requests in flight.
const RETAINED: usize = 5;
/// Epoch of a batch without an epoch. As in Kafka, the sequence numbers of later batches are then not
/// checked.
const NO_PRODUCER_EPOCH: ProducerEpoch = -1;

/// Returns the sequence that is `by` after `sequence`. It wraps from `i32::MAX` to 0.
pub fn next_sequence(sequence: Sequence, by: i32) -> Sequence {
    let past = i64::from(sequence) + i64::from(by);
    let wrapped = if past > i64::from(i32::MAX) { past - i64::from(i32::MAX) - 1 } else { past };
    i32::try_from(wrapped).expect("two sequences add up to less than twice the range")
}

/// A remembered batch, for detecting duplicates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SentBatch {
    pub(super) first_sequence: Sequence,
    pub(super) last_sequence: Sequence,
    pub(super) last_offset: Offset,
    pub(super) offset_delta: i32,
    pub(super) timestamp: Millis,
}

impl SentBatch {
    pub(super) fn base_offset(&self) -> Offset {
        self.last_offset - i64::from(self.offset_delta)
    }
}

/// State of one producer in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerState {
    pub(super) epoch: ProducerEpoch,
    pub(super) coordinator_epoch: i32,
    pub(super) last_append: Millis,
    pub(super) transaction_start: Option<Offset>,
    /// The most recent batches, oldest first. Only the first `batch_count` entries are valid.
    batches: [SentBatch; RETAINED],
    batch_count: u8,
}

impl ProducerState {
    pub(super) fn new(epoch: ProducerEpoch) -> Self {
        Self {
            epoch,
            coordinator_epoch: -1,
            last_append: Millis(-1),
            transaction_start: None,
            batches: Default::default(),
            batch_count: 0,
        }
    }

    /// Returns the newest epoch.
    pub fn epoch(&self) -> ProducerEpoch {
        self.epoch
    }

    /// Returns the transaction coordinator's epoch from the last marker; -1 if there was none.
    pub fn coordinator_epoch(&self) -> i32 {
        self.coordinator_epoch
    }

    /// Returns the wall-clock time of the last append.
    pub fn last_append(&self) -> Millis {
        self.last_append
    }

    /// Returns the greatest timestamp of the last batch in this epoch. Without a batch, returns the time of
    /// the last append.
    pub fn last_timestamp(&self) -> Millis {
        self.batches().last().map_or(self.last_append, |batch| batch.timestamp)
    }

    /// Returns the first offset of the open transaction.
    pub fn transaction_start(&self) -> Option<Offset> {
        self.transaction_start
    }

    /// Returns the sequence of the last record in this epoch; -1 if there is none.
    pub fn last_sequence(&self) -> Sequence {
        self.batches().last().map_or(-1, |batch| batch.last_sequence)
    }

    /// Returns the offset of the last record in this epoch, if there is one.
    pub fn last_offset(&self) -> Option<Offset> {
        self.batches().last().map(|batch| batch.last_offset)
    }

    pub(super) fn batches(&self) -> &[SentBatch] {
        &self.batches[..usize::from(self.batch_count)]
    }

    /// Looks for a duplicate of `batch` among the last five batches of this epoch.
    pub(super) fn find_duplicate(&self, batch: &BatchInfo) -> Option<AppendDecision> {
        if batch.epoch != self.epoch {
            return None;
        }
        let sent = self.batches().iter().find(|sent| {
            sent.first_sequence == batch.first_sequence && sent.last_sequence == batch.last_sequence
        })?;
        Some(AppendDecision::Duplicate {
            base_offset: sent.base_offset(),
            last_offset: sent.last_offset,
            timestamp: sent.timestamp,
        })
    }

    pub(super) fn check_epoch(&self, batch: &BatchInfo) -> Result<(), ProducerRefusal> {
        if batch.epoch < self.epoch { Err(self.old_epoch(batch)) } else { Ok(()) }
    }

    fn old_epoch(&self, batch: &BatchInfo) -> ProducerRefusal {
        ProducerRefusal::OldEpoch {
            producer_id: batch.producer_id,
            epoch: batch.epoch,
            current: self.epoch,
            offset: batch.base_offset,
        }
    }

    /// Validates a marker that has already passed the producer epoch check.
    ///
    /// With `transaction.version` 2 or later, a marker has a higher epoch than the data of its transaction. A
    /// marker with the same epoch as the open transaction is therefore a late marker of the previous
    /// transaction (KIP-1228).
    pub(super) fn check_marker(
        &self,
        marker: &BatchInfo,
        coordinator_epoch: i32,
        transaction_version: i16,
    ) -> Result<(), ProducerRefusal> {
        let is_open = self.transaction_start.is_some() && marker.epoch == self.epoch;
        // The maximum epoch cannot be bumped, so in that case the marker has the same epoch as the data.
        if transaction_version >= 2 && is_open && marker.epoch != ProducerEpoch::MAX {
            return Err(self.old_epoch(marker));
        }
        if coordinator_epoch < self.coordinator_epoch {
            return Err(ProducerRefusal::OldCoordinator {
                producer_id: marker.producer_id,
                epoch: coordinator_epoch,
                current: self.coordinator_epoch,
                offset: marker.base_offset,
            });
        }
        Ok(())
    }

    /// Checks that a batch continues the producer's sequence, or begins a new epoch with sequence 0.
    pub(super) fn check_sequence(&self, batch: &BatchInfo) -> Result<(), ProducerRefusal> {
        if self.epoch == NO_PRODUCER_EPOCH {
            return Ok(());
        }
        if batch.epoch != self.epoch {
            if batch.first_sequence != 0 {
                return Err(ProducerRefusal::NewEpochNotAtZero {
                    producer_id: batch.producer_id,
                    epoch: batch.epoch,
                    current: self.epoch,
                    sequence: batch.first_sequence,
                    offset: batch.base_offset,
                });
            }
            return Ok(());
        }
        let last = self.last_sequence();
        // A marker can raise the epoch. The new epoch then has no batch yet, and its first sequence is 0.
        let expected = if last < 0 { 0 } else { next_sequence(last, 1) };
        if batch.first_sequence != expected {
            return Err(ProducerRefusal::Gap {
                producer_id: batch.producer_id,
                sequence: batch.first_sequence,
                last,
                offset: batch.base_offset,
            });
        }
        Ok(())
    }

    /// Remembers a batch. Returns true if it opens a transaction.
    pub(super) fn push(&mut self, batch: &BatchInfo, appended: Millis) -> bool {
        self.update_epoch(batch.epoch);
        self.remember(SentBatch {
            first_sequence: batch.first_sequence,
            last_sequence: batch.last_sequence,
            last_offset: batch.last_offset,
            offset_delta: i32::try_from(batch.last_offset - batch.base_offset).unwrap_or(i32::MAX),
            timestamp: batch.max_timestamp,
        });
        self.last_append = self.last_append.max(appended);
        let opens = batch.transactional && self.transaction_start.is_none();
        if opens {
            self.transaction_start = Some(batch.base_offset);
        }
        opens
    }

    pub(super) fn remember(&mut self, batch: SentBatch) {
        if usize::from(self.batch_count) == RETAINED {
            self.batches.copy_within(1.., 0);
            self.batch_count -= 1;
        }
        self.batches[usize::from(self.batch_count)] = batch;
        self.batch_count += 1;
    }

    /// Returns the state as it was before the batch at `offset`, but with no open transaction. Returns `None`
    /// if all remembered batches are later.
    pub(super) fn before(&self, offset: Offset) -> Option<Self> {
        let state = Self { transaction_start: None, ..self.with_batches(|last| last < offset) };
        (state.batch_count > 0 || self.batch_count == 0).then_some(state)
    }

    /// Returns the state with only those batches whose last offsets pass `is_kept`.
    fn with_batches(&self, is_kept: impl Fn(Offset) -> bool) -> Self {
        let mut state = Self { batches: Default::default(), batch_count: 0, ..*self };
        let kept = self.batches().iter().filter(|batch| is_kept(batch.last_offset));
        kept.for_each(|batch| state.remember(*batch));
        state
    }

    /// True if the producer has written in a transaction.
    pub(super) fn has_transactions(&self) -> bool {
        self.coordinator_epoch >= 0 || self.transaction_start.is_some()
    }

    /// Applies a marker. Returns the first offset of the transaction that it ends, if one was open.
    pub(super) fn end_transaction(
        &mut self,
        epoch: ProducerEpoch,
        coordinator_epoch: i32,
        appended: Millis,
    ) -> Option<Offset> {
        self.update_epoch(epoch);
        self.coordinator_epoch = coordinator_epoch;
        self.last_append = self.last_append.max(appended);
        self.transaction_start.take()
    }

    fn update_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batches = Default::default();
            self.batch_count = 0;
        }
    }
}
