//! Requests of transactional producers.

use ottla_coordinator_manager::transactions::{Producer, Transactions};
use ottla_replica_manager::Verification;
use ottla_types::ProducerEpoch;

use crate::prelude::*;

/// Returns the producer of a request.
pub(crate) fn producer(
    id: &TransactionalId,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
) -> Producer {
    Producer { transactional_id: shared(id), producer_id: producer_id.0, producer_epoch }
}

/// Has the transaction coordinator add or verify the partitions that a transaction writes to for the first
/// time. If `adds` is true, the coordinator adds them. Otherwise the client must already have added them.
///
/// Each verification in the result permits the first batch to its partition, and must be kept until that
/// batch is appended.
pub(crate) async fn add_or_verify_partitions(
    coordinators: &Coordinators<Transactions>,
    producer: Producer,
    verifications: Vec<Verification>,
    adds: bool,
) -> Vec<Result<Verification, ErrorCode>> {
    let partitions = verifications.iter().map(|verification| verification.partition().clone()).collect();
    let errors = coordinators.add_or_verify_partitions(producer, partitions, adds).await;
    let result = |(verification, code): (Verification, ErrorCode)| match verification.result(code) {
        ErrorCode::NONE => Ok(verification),
        error => Err(error),
    };
    verifications.into_iter().zip(errors).map(result).collect()
}

/// True if this version of AddOffsetsToTxn, AddPartitionsToTxn or EndTxn knows PRODUCER_FENCED.
pub(crate) fn knows_fenced(version: i16) -> bool {
    version >= 2
}

/// Returns the error for a client. Older clients do not know PRODUCER_FENCED (KIP-588).
pub(crate) fn error_for_client(error: ErrorCode, knows_fenced: bool) -> ErrorCode {
    if error == ErrorCode::PRODUCER_FENCED && !knows_fenced {
        ErrorCode::INVALID_PRODUCER_EPOCH
    } else {
        error
    }
}
