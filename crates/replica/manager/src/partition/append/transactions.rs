//! Transactions in a partition: the verification before their first batch, and the marker that ends them.

use std::sync::Arc;

use ottla_records::{Batch, BatchBuilder};
use ottla_replica_core::AppendRefusal;
use ottla_storage_core::{Origin, TransactionEnd, TransactionOutcome, marker};
use ottla_types::{ErrorCode, LeaderEpoch, Millis, Offset, ProducerEpoch, ProducerId, TopicPartition};

use crate::{AppendOptions, PendingAck, Replica};

/// The outcome of a transaction whose real marker will never arrive.
pub(crate) const ABORT: TransactionEnd =
    TransactionEnd { marker: TransactionOutcome::Abort, coordinator_epoch: 0 };

/// Returns a marker with the outcome [`ABORT`] for each of these producers, from the offset `base` on.
pub(crate) fn abort_markers(
    producers: Vec<(ProducerId, ProducerEpoch)>,
    base: Offset,
    epoch: LeaderEpoch,
    time: Millis,
) -> Vec<Batch> {
    let markers = producers.into_iter().zip(base..).map(|(producer, offset)| {
        let bytes = marker(BatchBuilder::new(offset).leader_epoch(epoch), producer, ABORT, time.0);
        Batch::parse(&bytes, 0).expect("the builder makes a whole batch")
    });
    markers.collect()
}

/// A verification of a transaction by its coordinator (KIP-890). Keep it until the transaction's first batch
/// is appended.
#[derive(Debug)]
#[must_use = "the partition refuses the batch without it"]
pub struct Verification {
    replica: Arc<Replica>,
    producer: ProducerId,
    epoch: ProducerEpoch,
    number: u64,
}

impl Verification {
    /// Returns the partition that the transaction writes to.
    #[must_use]
    pub fn partition(&self) -> &TopicPartition {
        self.replica.name()
    }

    /// Returns `NONE` if the first batch may be appended. `coordinator_error` is the coordinator's error
    /// code.
    #[must_use]
    pub fn result(&self, coordinator_error: ErrorCode) -> ErrorCode {
        let Self { producer, epoch, number, .. } = *self;
        self.replica
            .with(|state| state.partition.verification_result(producer, epoch, number, coordinator_error))
    }
}

impl Drop for Verification {
    fn drop(&mut self) {
        self.replica.with(|state| {
            if let Some(verifications) = state.partition.verifications_mut() {
                verifications.finish(self.producer, self.epoch, self.number);
            }
        });
    }
}

impl Replica {
    /// Begins a verification, if this leader has no data of the producer's transaction yet. The caller then
    /// asks the transaction's coordinator, before it appends the batch.
    #[must_use]
    pub fn verify(self: &Arc<Self>, producer: ProducerId, epoch: ProducerEpoch) -> Option<Verification> {
        // Skip the verification, so that the append fails with a retriable storage error. If the
        // transaction's coordinator is on the same hung disk, asking it would fence the producer instead.
        if self.is_offline() {
            return None;
        }
        let number = self.with(|state| state.partition.begin_verification(producer, epoch))?;
        Some(Verification { replica: Arc::clone(self), producer, epoch, number })
    }

    /// Writes the marker that ends a transaction. The [`PendingAck`] is ready when all in-sync replicas have
    /// it. `transaction_version` is the transaction's `transaction.version`.
    ///
    /// # Errors
    /// - `INVALID_PRODUCER_EPOCH` if the transaction has ended before
    /// - `TRANSACTION_COORDINATOR_FENCED` if another coordinator has taken over
    /// - those of other appends with acks=all
    pub fn end_transaction(
        self: &Arc<Self>,
        (id, epoch): (ProducerId, ProducerEpoch),
        end: TransactionEnd,
        transaction_version: i16,
    ) -> Result<PendingAck, ErrorCode> {
        let batch = marker(BatchBuilder::new(0), (id, epoch), end, self.clock.wall().0);
        let origin = Origin::Marker { coordinator_epoch: end.coordinator_epoch, transaction_version };
        let appended = self.append(&batch, &AppendOptions::coordinator(origin, None), None, None, None);
        match appended {
            Ok(appended) => Ok(appended.pending_ack),
            // A mirrored partition without an open transaction of this producer needs no marker, and after an
            // error the coordinator would retry forever. This may be the retry of a marker that is not
            // replicated yet, so wait for that.
            Err(refusal) if refusal.code == AppendRefusal::Mirrored.code() => {
                self.durable_to_end(self.view().leader_epoch)
            }
            Err(refusal) => Err(refusal.code),
        }
    }
}
