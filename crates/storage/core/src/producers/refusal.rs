//! Errors for batches of idempotent producers. The messages follow Kafka's.

use ottla_types::{ErrorCode, Offset, ProducerEpoch, ProducerId, Sequence};

/// Reason why the producer rules refuse a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProducerRefusal {
    /// The sequence of the batch does not follow that of the last batch.
    #[error(
        "Out of order sequence number for producer {producer_id} at offset {offset}: {sequence} (incoming seq. number), \
         {last} (current end sequence number)"
    )]
    Gap {
        /// Producer of the batch.
        producer_id: ProducerId,
        /// First sequence of the batch.
        sequence: Sequence,
        /// Last sequence in the log.
        last: Sequence,
        /// Offset at which the batch would have been appended.
        offset: Offset,
    },
    /// The producer is unknown, and this is not its first batch.
    #[error(
        "Unknown producer {producer_id} at offset {offset}: {sequence} (incoming seq. number), 0 expected of a producer \
         that is not known"
    )]
    Unknown {
        /// Producer of the batch.
        producer_id: ProducerId,
        /// First sequence of the batch.
        sequence: Sequence,
        /// Offset at which the batch would have been appended.
        offset: Offset,
    },
    /// The first batch of a new epoch has a sequence other than 0.
    #[error(
        "Invalid sequence number for new epoch of producer {producer_id} at offset {offset}: {epoch} (request epoch), \
         {sequence} (seq. number), {current} (current producer epoch)"
    )]
    NewEpochNotAtZero {
        /// Producer of the batch.
        producer_id: ProducerId,
        /// Epoch of the batch.
        epoch: ProducerEpoch,
        /// Newest epoch in the log.
        current: ProducerEpoch,
        /// First sequence of the batch.
        sequence: Sequence,
        /// Offset at which the batch would have been appended.
        offset: Offset,
    },
    /// A newer instance of the producer has written to the log.
    #[error(
        "Epoch of producer {producer_id} at offset {offset} is {epoch}, which is smaller than the last seen epoch \
         {current}"
    )]
    OldEpoch {
        /// Producer of the batch.
        producer_id: ProducerId,
        /// Epoch of the batch.
        epoch: ProducerEpoch,
        /// Newest epoch in the log.
        current: ProducerEpoch,
        /// Offset at which the batch would have been appended.
        offset: Offset,
    },
    /// A newer transaction coordinator has already written a marker for the producer.
    #[error(
        "Invalid coordinator epoch for producer {producer_id} at offset {offset}: {epoch} (zombie), {current} (current)"
    )]
    OldCoordinator {
        /// Producer of the marker.
        producer_id: ProducerId,
        /// Epoch of the coordinator.
        epoch: i32,
        /// Newest epoch of a coordinator in the log.
        current: i32,
        /// Offset at which the marker would have been appended.
        offset: Offset,
    },
    /// The batch belongs to no transaction, but the producer has an open one.
    #[error("Expected transactional write from producer {producer_id}")]
    OutsideTransaction {
        /// Producer of the batch.
        producer_id: ProducerId,
    },
}

impl ProducerRefusal {
    /// Returns Kafka's error code for the Produce response.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Gap { .. } | Self::NewEpochNotAtZero { .. } => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
            Self::Unknown { .. } => ErrorCode::UNKNOWN_PRODUCER_ID,
            Self::OldEpoch { .. } => ErrorCode::INVALID_PRODUCER_EPOCH,
            Self::OldCoordinator { .. } => ErrorCode::TRANSACTION_COORDINATOR_FENCED,
            Self::OutsideTransaction { .. } => ErrorCode::INVALID_TXN_STATE,
        }
    }
}
