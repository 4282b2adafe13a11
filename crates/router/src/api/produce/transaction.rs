//! The part of Produce that adds partitions to a transaction (KIP-890).
//!
//! Before a leader appends the first batch of a transaction, the transaction's coordinator must know the
//! partition. Otherwise the coordinator would write no marker to the partition, and the transaction would
//! stay open there. From version 12 on, the leader asks the coordinator to add the partition. Older clients
//! have added it with AddPartitionsToTxn, and the coordinator only confirms that.
//!
//! [`PendingVerification::begin`] gets a [`Verification`] from each partition that has no data of the
//! transaction yet, and [`PendingVerification::finish`] asks the coordinator about these partitions. A
//! `Verification` is a guard that must be kept until the batch is appended, because the partition refuses the
//! first batch of a transaction without one.

use std::collections::HashMap;

use ottla_coordinator_manager::transactions::{Producer, Transactions};
use ottla_records::BatchHeader;
use ottla_replica_manager::{ProduceRefusal, Verification};
use ottla_types::TopicPartition;

use super::uses_ids;
use crate::{coordinators::transactions::add_or_verify_partitions, prelude::*, topics::topic_ref::TopicRef};

/// The partitions that a transaction writes to for the first time, each with its verification or an error.
pub(super) type VerifiedPartitions = HashMap<TopicPartition, Result<Verification, ErrorCode>>;

/// A request that has to wait for the transaction coordinator.
pub(super) struct PendingVerification {
    producer: Producer,
    /// One for each partition that is new to the transaction.
    verifications: Vec<Verification>,
    /// True if the coordinator adds the partitions, false if it only verifies that the client has added them.
    adds: bool,
    /// False if the coordinator is skipped, because `transaction.partition.verification.enable` is off and
    /// the client adds the partitions itself.
    needs_coordinator: bool,
}

impl PendingVerification {
    /// Starts a verification for each partition that is new to the transaction. Returns `None` if the request
    /// has no such partition.
    ///
    /// # Errors
    /// Error and message for the whole request if its batches belong to several transactions.
    pub(super) fn begin(
        replicas: &ReplicaManager,
        version: i16,
        request: &ProduceRequest,
    ) -> Result<Option<Self>, (ErrorCode, Option<String>)> {
        let Some(id) = &request.transactional_id else { return Ok(None) };
        let mut producer = None;
        let mut verifications = Vec::new();
        for topic in &request.topic_data {
            let hosted =
                TopicRef::new(uses_ids(version), TopicId(topic.topic_id), &topic.name).hosted(replicas);
            for partition in &topic.partition_data {
                let header =
                    partition.records.as_deref().and_then(|records| BatchHeader::parse(records).ok());
                let Some(header) = header.filter(|it| it.is_transactional() && it.has_producer_id()) else {
                    continue;
                };
                let batch_producer = (header.producer_id, header.producer_epoch);
                if *producer.get_or_insert(batch_producer) != batch_producer {
                    let message = "Transactional records contained more than one producer ID";
                    return Err((ErrorCode::INVALID_PRODUCER_ID_MAPPING, Some(message.to_owned())));
                }
                let replica = hosted.as_ref().and_then(|hosted| hosted.partition(partition.index));
                verifications
                    .extend(replica.and_then(|replica| replica.verify(batch_producer.0, batch_producer.1)));
            }
        }
        let Some((producer_id, producer_epoch)) = producer else { return Ok(None) };
        if verifications.is_empty() {
            return Ok(None);
        }
        let producer = Producer { transactional_id: shared(id), producer_id, producer_epoch };
        let adds = adds_partitions(version);
        let needs_coordinator = adds || replicas.config().transactions.partition_verification;
        Ok(Some(Self { producer, verifications, adds, needs_coordinator }))
    }

    /// Has the coordinator add or verify the partitions.
    pub(super) async fn finish(self, coordinators: &Coordinators<Transactions>) -> VerifiedPartitions {
        let partitions: Vec<_> =
            self.verifications.iter().map(|verification| verification.partition().clone()).collect();
        let results = if self.needs_coordinator {
            add_or_verify_partitions(coordinators, self.producer, self.verifications, self.adds).await
        } else {
            self.verifications.into_iter().map(Ok).collect()
        };
        partitions.into_iter().zip(results).collect()
    }
}

/// True if the coordinator adds partitions to the transaction when the client produces to them.
pub(super) fn adds_partitions(version: i16) -> bool {
    version >= 12
}

/// True if the client knows TRANSACTION_ABORTABLE.
fn knows_abortable(version: i16) -> bool {
    version >= 11
}

/// Returns the error for a batch that the coordinator did not permit. Transient errors become
/// NOT_ENOUGH_REPLICAS, which clients retry without refreshing their metadata.
pub(super) fn refusal(error: ErrorCode, version: i16) -> ProduceRefusal {
    let (code, message) = match error {
        ErrorCode::TRANSACTION_ABORTABLE if knows_abortable(version) => (error, None),
        ErrorCode::TRANSACTION_ABORTABLE | ErrorCode::INVALID_TXN_STATE => {
            (ErrorCode::INVALID_TXN_STATE, Some("Partition was not added to the transaction".to_owned()))
        }
        ErrorCode::CONCURRENT_TRANSACTIONS if adds_partitions(version) => (error, None),
        ErrorCode::CONCURRENT_TRANSACTIONS
        | ErrorCode::NETWORK_EXCEPTION
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        | ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::NOT_COORDINATOR
        // The coordinator does not know another partition of the request yet, so it has added none.
        | ErrorCode::OPERATION_NOT_ATTEMPTED => {
            let message = format!(
                "Unable to verify the partition has been added to the transaction. Underlying error: {}",
                error.name()
            );
            (ErrorCode::NOT_ENOUGH_REPLICAS, Some(message))
        }
        error => (error, None),
    };
    ProduceRefusal { message, ..ProduceRefusal::code(code) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_errors_that_clients_know_and_retry() {
        let code = |error, version| refusal(error, version).code;
        let abortable = ErrorCode::TRANSACTION_ABORTABLE;
        assert_eq!(
            [10, 11, 12].map(|version| code(abortable, version)),
            [ErrorCode::INVALID_TXN_STATE, abortable, abortable]
        );
        let concurrent = ErrorCode::CONCURRENT_TRANSACTIONS;
        assert_eq!(
            [11, 12].map(|version| code(concurrent, version)),
            [ErrorCode::NOT_ENOUGH_REPLICAS, concurrent]
        );
        let with_new_topic = ErrorCode::OPERATION_NOT_ATTEMPTED;
        assert_eq!([3, 12].map(|version| code(with_new_topic, version)), [ErrorCode::NOT_ENOUGH_REPLICAS; 2]);
        assert_eq!(code(ErrorCode::INVALID_PRODUCER_EPOCH, 3), ErrorCode::INVALID_PRODUCER_EPOCH);
    }
}
