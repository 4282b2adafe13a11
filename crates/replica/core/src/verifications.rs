//! Tracks the transaction verifications that are waiting for a coordinator's response (KIP-890).

use std::collections::BTreeSet;

use ottla_storage_core::BatchInfo;
use ottla_types::{ErrorCode, ProducerEpoch, ProducerId};

/// The running verifications of a partition.
///
/// Before it appends the first batch of a transaction, the leader asks the transaction's coordinator whether
/// the partition is part of the transaction. If the transaction's marker arrives before the response, the
/// response is out of date, and the batch must not be appended, because it would begin a transaction that
/// never ends.
#[derive(Clone, Debug, Default)]
pub struct Verifications {
    /// Producer, its epoch, and the number of the verification.
    running: BTreeSet<(ProducerId, ProducerEpoch, u64)>,
    last_number: u64,
    /// Number of the last verification before this broker resigned as the leader.
    last_number_before_resigning: u64,
}

impl Verifications {
    /// Begins a verification, and returns its number.
    pub(crate) fn begin(&mut self, producer: ProducerId, epoch: ProducerEpoch) -> u64 {
        self.last_number += 1;
        self.running.insert((producer, epoch, self.last_number));
        self.last_number
    }

    /// Returns the result of a verification from the coordinator's answer: `NONE` permits the batch.
    ///
    /// If the transaction has ended since the verification began, the answer is about an earlier transaction.
    /// The result is then `INVALID_TXN_STATE`. If the leader has changed, it is `NOT_LEADER_OR_FOLLOWER`, so
    /// that the producer tries again.
    pub(crate) fn result(
        &self,
        producer: ProducerId,
        epoch: ProducerEpoch,
        number: u64,
        coordinator_error: ErrorCode,
    ) -> ErrorCode {
        let is_valid = self.running.contains(&(producer, epoch, number));
        match coordinator_error {
            ErrorCode::NONE if number <= self.last_number_before_resigning => {
                ErrorCode::NOT_LEADER_OR_FOLLOWER
            }
            ErrorCode::NONE if !is_valid => ErrorCode::INVALID_TXN_STATE,
            coordinator_error => coordinator_error,
        }
    }

    /// Removes a verification after its batch was appended or refused.
    pub fn finish(&mut self, producer: ProducerId, epoch: ProducerEpoch, number: u64) {
        self.running.remove(&(producer, epoch, number));
    }

    /// Makes the verifications of a transaction invalid, after its marker was appended.
    ///
    /// From `transaction.version` 2 on, the marker has the epoch of the next transaction. Verifications of
    /// that transaction stay valid.
    pub(crate) fn transaction_ended(&mut self, marker: &BatchInfo, transaction_version: i16) {
        let next_begins = transaction_version >= 2 && marker.epoch != ProducerEpoch::MAX;
        self.running.retain(|(producer, epoch, _)| {
            *producer != marker.producer_id
                || *epoch > marker.epoch
                || (next_begins && *epoch == marker.epoch)
        });
    }

    /// Makes all verifications invalid. Their numbers are not used again.
    pub(crate) fn clear(&mut self) {
        self.running.clear();
        self.last_number_before_resigning = self.last_number;
    }

    /// True if the producer has a valid verification.
    pub(crate) fn has_any(&self, producer: ProducerId, epoch: ProducerEpoch) -> bool {
        self.running.range((producer, epoch, 0)..=(producer, epoch, u64::MAX)).next().is_some()
    }
}
