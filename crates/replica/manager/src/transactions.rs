//! The begin and the end of transactions in a partition.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use ottla_codec::persisted::control::{ControlType, EndTxnMarker, encode_marker};
use ottla_records::{Batch, BatchBuilder, NO_SEQUENCE, Producer};
use ottla_replica_core::{AbortedTransaction, LeaderEpochs, Marker, Origin, TransactionEnd};
use ottla_storage::{Fault, Log};
use ottla_types::{ErrorCode, Offset, ProducerEpoch, ProducerId, TopicPartition};

use crate::{AppendOptions, Replica, Ticket, load};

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

    /// Returns `NONE` if the first batch may be appended. `answer` is the coordinator's error code.
    #[must_use]
    pub fn result(&self, answer: ErrorCode) -> ErrorCode {
        let Self { producer, epoch, number, .. } = *self;
        self.replica.with(|owned| owned.partition.verifications().result(producer, epoch, number, answer))
    }
}

impl Drop for Verification {
    fn drop(&mut self) {
        self.replica.with(|owned| {
            if let Some(verifications) = owned.partition.verifications_mut() {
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
        // The append fails with a retriable error. A coordinator on the same hung disk would fence the
        // producer.
        if self.is_offline() {
            return None;
        }
        let number = self.with(|owned| owned.partition.verify(producer, epoch))?;
        Some(Verification { replica: Arc::clone(self), producer, epoch, number })
    }

    /// Writes the marker that ends a transaction. The ticket is ready when all in-sync replicas have it.
    /// `transaction_version` is the transaction's `transaction.version`.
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
    ) -> Result<Ticket, ErrorCode> {
        let batch = marker(BatchBuilder::new(0), (id, epoch), end, self.clock.wall().0);
        let origin = Origin::Marker { coordinator_epoch: end.coordinator_epoch, transaction_version };
        let appended = self.append(&batch, &AppendOptions::coordinator(origin, None), None);
        Ok(appended.map_err(|refusal| refusal.code)?.ticket)
    }
}

/// Returns the batch that ends a producer's transaction. `time` is its timestamp in milliseconds.
#[must_use]
pub fn marker(
    batch: BatchBuilder,
    (id, epoch): (ProducerId, ProducerEpoch),
    end: TransactionEnd,
    time: i64,
) -> Bytes {
    let kind = if end.marker == Marker::Commit { ControlType::Commit } else { ControlType::Abort };
    let value = encode_marker(&EndTxnMarker { coordinator_epoch: end.coordinator_epoch });
    let producer = Producer { id, epoch, base_sequence: NO_SEQUENCE };
    let mut batch = batch.producer(producer).transactional(true).control(true);
    batch.append(time, Some(&kind.key()), Some(&value), &[]);
    batch.build()
}

/// Builds the abort markers at these offsets again, from the stored state of a log's producers. Ordered by
/// offset.
///
/// # Errors
/// [`Fault`] if the store fails.
pub fn abort_markers(log: &Log, offsets: Range<Offset>) -> Result<Vec<Batch>, Fault> {
    let reader = log.reader();
    let epochs = LeaderEpochs::new(log.epochs());
    let stored_end = reader.aborted_end();
    let mut aborted = reader.aborted(offsets.clone(), stored_end)?;
    aborted.extend(load::replay(log, usize::MAX).0.aborted(offsets.start.max(stored_end), offsets.end));
    aborted.retain(|one| offsets.contains(&one.last_offset));
    let build = |one: &AbortedTransaction| {
        let first =
            reader.batches_from(one.first_offset).next().and_then(Result::ok).map(|batch| batch.header);
        let first = first.filter(|header| header.producer_id == one.producer_id);
        let (epoch, time) = first.map_or((0, -1), |header| (header.producer_epoch, header.max_timestamp));
        let batch =
            BatchBuilder::new(one.last_offset).leader_epoch(epochs.epoch_of(one.last_offset).unwrap_or(-1));
        let end = TransactionEnd { marker: Marker::Abort, coordinator_epoch: 0 };
        ottla_records::batches(marker(batch, (one.producer_id, epoch), end, time)).next()?.ok()
    };
    Ok(aborted.iter().filter_map(build).collect())
}
