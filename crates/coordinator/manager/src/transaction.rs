//! Runs the transaction coordinators on `__transaction_state`, and lets partition leaders add or verify the
//! partitions of a transaction at its coordinator.

use std::{collections::HashMap, sync::Arc};

use ottla_codec::{
    StrBytes,
    messages::{
        AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ProducerId, TopicName, TransactionalId,
        add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction},
    },
};
use ottla_config::StateKind;
use ottla_metadata::{Image, feature};
use ottla_transactions::{
    AddPartitions, Command, ListTransactions, ListedTransaction, Markers, Producer, ProducerIds, Response,
    Transactions, TransactionsConfig, VerifyPartitions, partitions_by_topic,
};
use ottla_types::{Backoff, ErrorCode, TRANSACTIONS_TOPIC, TopicPartition, millis};
use tokio::time::{Instant, sleep};

use crate::{Brokers, Coordinators, HostedCoordinator, MarkerSender, driver::Driver};

/// Initial backoff before adding partitions is retried because the previous transaction is not complete. It
/// doubles after every attempt, up to `add.partitions.to.txn.retry.backoff.ms`, whereas Kafka always waits
/// that long.
const FIRST_RETRY_MS: i64 = 1;

/// The dependencies that all transaction coordinators of this broker share.
pub struct TransactionDependencies {
    /// Limits and timeouts.
    pub config: TransactionsConfig,
    /// The producer ids of this broker.
    pub producer_ids: Arc<ProducerIds>,
    /// Sends markers to the leaders of partitions.
    pub markers: MarkerSender,
    /// Used to reach the transaction coordinators on other brokers.
    pub brokers: Arc<dyn Brokers>,
}

/// Returns the finalized `transaction.version`.
fn version(image: &Image) -> i16 {
    image.features.level(feature::TRANSACTION_VERSION)
}

impl HostedCoordinator for Transactions {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;
    const KIND: StateKind = StateKind::Transactions;
    type Metrics = ();
    type Dependencies = TransactionDependencies;

    fn count(_: &(), _: &[Self::Record], _: bool) {}

    fn new(dependencies: &TransactionDependencies, image: &Arc<Image>) -> Self {
        Self::new(dependencies.config, dependencies.producer_ids.clone(), version(image))
    }

    fn is_fatal_error(response: &Response) -> bool {
        let is_fatal =
            |error: &ErrorCode| ![ErrorCode::NONE, ErrorCode::CONCURRENT_TRANSACTIONS].contains(error);
        match response {
            Response::Producer(producer) => is_fatal(&producer.error),
            Response::Partitions(errors) => errors.iter().any(is_fatal),
            Response::Described(_) | Response::Listed(_) => false,
        }
    }

    fn on_change(before: &Image, image: &Arc<Image>) -> Option<Command> {
        (version(before) != version(image)).then(|| Command::SetVersion(version(image)))
    }

    fn start_work(dependencies: &TransactionDependencies, shard: &Arc<Driver<Self>>, markers: Markers) {
        dependencies.markers.send(shard.clone(), markers);
    }
}

impl Coordinators<Transactions> {
    /// Adds partitions to a transaction, or verifies that they are part of it (KIP-890), at the transaction's
    /// coordinator, which may be on another broker.
    ///
    /// The leader of the partitions calls this before it appends the first batch of a transaction.
    /// `should_add` is true for clients that do not add partitions themselves: from Produce version 12 and
    /// TxnOffsetCommit version 5 on.
    ///
    /// Returns `NONE` or an error for each partition, in their order. `TRANSACTION_ABORTABLE` means that the
    /// partition is not part of the transaction, so the client must abort.
    ///
    /// When adding partitions, waits for the producer's previous transaction to complete, for at most
    /// [`next_transaction_wait_ms`](TransactionsConfig::next_transaction_wait_ms).
    pub async fn add_or_verify_partitions(
        &self,
        producer: Producer,
        partitions: Vec<TopicPartition>,
        should_add: bool,
    ) -> Vec<ErrorCode> {
        let wait_ms = self.shared.dependencies.config.next_transaction_wait_ms;
        let until = Instant::now() + millis(wait_ms);
        let mut backoff =
            Backoff::from_millis(FIRST_RETRY_MS, self.shared.dependencies.config.retry_backoff_ms.into());
        loop {
            let errors = self.try_add_or_verify(producer.clone(), partitions.clone(), should_add).await;
            let left = until.saturating_duration_since(Instant::now());
            if !should_add || left.is_zero() || !errors.contains(&ErrorCode::CONCURRENT_TRANSACTIONS) {
                return errors;
            }
            sleep(backoff.next_wait().min(left)).await;
        }
    }

    /// Makes one attempt of [`add_or_verify_partitions`](Self::add_or_verify_partitions).
    async fn try_add_or_verify(
        &self,
        producer: Producer,
        partitions: Vec<TopicPartition>,
        should_add: bool,
    ) -> Vec<ErrorCode> {
        let image = self.shared.image.get();
        let count = partitions.len();
        let result = match self.leader(&image, &producer.transactional_id) {
            None => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
            Some(leader) if leader == self.node_id => {
                let id = producer.transactional_id.clone();
                let pending = if should_add {
                    self.submit(
                        &id,
                        AddPartitions { producer, partitions, client_version: 2, should_wait: true },
                    )
                } else {
                    self.submit(&id, VerifyPartitions { producer, partitions })
                };
                pending.outcome().await
            }
            Some(leader) => {
                let request = to_wire(&producer, &partitions, should_add);
                let response = self.shared.dependencies.brokers.add_partitions(&image, leader, request).await;
                response
                    .map_or(Err(ErrorCode::NETWORK_EXCEPTION), |response| errors_of(&response, &partitions))
            }
        };
        let errors = result.unwrap_or_else(|error| vec![error; count]);
        errors.into_iter().map(error_for_producer).collect()
    }

    /// Lists the transactions of all shards, sorted by transactional id. The shards are queried before this
    /// function returns.
    ///
    /// # Errors
    /// `COORDINATOR_LOAD_IN_PROGRESS` if some partitions are still loading.
    pub fn list(
        &self,
        filter: ListTransactions,
    ) -> impl Future<Output = Result<Vec<ListedTransaction>, ErrorCode>> + use<> {
        let shards = self.submit_to_all(&filter);
        async move {
            let mut listed = Vec::new();
            for pending in shards {
                match pending.outcome().await {
                    Ok(transactions) => listed.extend(transactions),
                    Err(error @ ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) => return Err(error),
                    // Another broker leads the partition by now, or the partition cannot be read.
                    Err(_) => {}
                }
            }
            listed.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
            Ok(listed)
        }
    }
}

fn to_wire(
    producer: &Producer,
    partitions: &[TopicPartition],
    should_add: bool,
) -> AddPartitionsToTxnRequest {
    let topics = partitions_by_topic(partitions).map(|(name, indexes)| {
        AddPartitionsToTxnTopic::default().with_name(TopicName(name)).with_partitions(indexes)
    });
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(TransactionalId(StrBytes::from_string(producer.transactional_id.to_string())))
        .with_producer_id(ProducerId(producer.producer_id))
        .with_producer_epoch(producer.producer_epoch)
        .with_verify_only(!should_add)
        .with_topics(topics.collect());
    AddPartitionsToTxnRequest::default().with_transactions(vec![transaction])
}

/// Extracts the error code of each partition from the response of a remote coordinator.
fn errors_of(
    response: &AddPartitionsToTxnResponse,
    partitions: &[TopicPartition],
) -> Result<Vec<ErrorCode>, ErrorCode> {
    if response.error_code != 0 {
        return Err(ErrorCode(response.error_code));
    }
    let topics = response.results_by_transaction.iter().flat_map(|result| &result.topic_results);
    let results: HashMap<(&str, i32), i16> = topics
        .flat_map(|topic| topic.results_by_partition.iter().map(|partition| (topic.name.as_str(), partition)))
        .map(|(topic, result)| ((topic, result.partition_index), result.partition_error_code))
        .collect();
    let error = |topic_partition: &TopicPartition| {
        results.get(&(&*topic_partition.topic, topic_partition.partition)).copied().map(ErrorCode)
    };
    Ok(partitions
        .iter()
        .map(|topic_partition| error(topic_partition).unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR))
        .collect())
}

/// Translates an error code, because Produce reports a fenced producer by another code than the transaction
/// APIs.
fn error_for_producer(error: ErrorCode) -> ErrorCode {
    if error == ErrorCode::PRODUCER_FENCED { ErrorCode::INVALID_PRODUCER_EPOCH } else { error }
}
