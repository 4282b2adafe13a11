//! Writes and reads the control batches that end transactions.

use bytes::Bytes;
use ottla_codec::persisted::control::{ControlType, EndTxnMarker, encode_marker};
use ottla_records::{Batch, BatchBuilder, NO_SEQUENCE, Producer};
use ottla_types::{ProducerEpoch, ProducerId};

use super::{TransactionEnd, TransactionOutcome};

/// Returns the batch that ends a producer's transaction. `time` is its timestamp in milliseconds.
#[must_use]
pub fn marker(
    batch: BatchBuilder,
    (id, epoch): (ProducerId, ProducerEpoch),
    end: TransactionEnd,
    time: i64,
) -> Bytes {
    end.build(batch.producer(Producer { id, epoch, base_sequence: NO_SEQUENCE }), time)
}

impl TransactionEnd {
    pub(crate) fn build(self, batch: BatchBuilder, time: i64) -> Bytes {
        let kind =
            if self.marker == TransactionOutcome::Commit { ControlType::Commit } else { ControlType::Abort };
        let value = encode_marker(&EndTxnMarker { coordinator_epoch: self.coordinator_epoch });
        let mut batch = batch.transactional(true).control(true);
        batch.append(time, Some(&kind.key()), Some(&value), &[]);
        batch.build()
    }

    /// Reads the end of a transaction from its control batch. `None` for control records of other types.
    ///
    /// The value is `i16` version, `i32` coordinator epoch.
    pub fn of(batch: &Batch) -> Option<Self> {
        let mut records = batch.records().ok()?;
        let record = records.try_next().ok()??;
        let marker = TransactionOutcome::from_key(record.key?)?;
        let coordinator_epoch = i32::from_be_bytes(*record.value?.get(2..)?.first_chunk()?);
        Some(Self { marker, coordinator_epoch })
    }
}
