//! Transactions and their producers.

use std::collections::BTreeMap;

use futures::future::LocalBoxFuture;
use ottla_codec::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest,
    WriteTxnMarkersRequest,
    describe_producers_request::TopicRequest,
    describe_producers_response::ProducerState,
    describe_transactions_response::TransactionState,
    list_transactions_response::TransactionState as Listing,
    write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic},
};
use ottla_types::{ErrorCode, NodeId, TopicPartition};

use super::{by_topic, partitions_of, text, topic_name};
use crate::{Action, Client, Destination, Error};

/// The FindCoordinator key type for transaction coordinators.
const TRANSACTIONS: i8 = 1;

/// The transactions to list.
#[derive(Clone, Debug, Default)]
pub struct TransactionFilter {
    /// Only transactions that have been running for longer than this many milliseconds.
    pub duration: Option<i64>,
    /// Only transactional ids that match this regular expression.
    pub pattern: Option<String>,
    /// Only transactions of these producers, if the list is not empty.
    pub producers: Vec<i64>,
}

/// A transaction to abort on one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbortTransactionSpec {
    /// The partition.
    pub at: TopicPartition,
    /// Id of the transaction's producer.
    pub producer_id: i64,
    /// Epoch of the producer.
    pub producer_epoch: i16,
    /// Epoch of the coordinator. The leader refuses an epoch older than the newest that it has seen.
    pub coordinator_epoch: i32,
}

/// Partitions with their producers.
type Producers = Vec<(TopicPartition, Vec<ProducerState>)>;

/// A producer with an open transaction in a partition.
pub type OpenTransaction = (TopicPartition, ProducerState);

/// True if the producer has an open transaction, and has not written for more than `timeout_ms`.
pub fn is_overdue(producer: &ProducerState, now_ms: i64, timeout_ms: i64) -> bool {
    producer.current_txn_start_offset >= 0 && now_ms.saturating_sub(producer.last_timestamp) > timeout_ms
}

/// Returns the partitions that a transaction has written to and not yet ended on.
pub fn transaction_partitions(state: &TransactionState) -> impl Iterator<Item = TopicPartition> {
    state.topics.iter().flat_map(|topic| partitions_of(&topic.topic, &topic.partitions))
}

impl Client {
    /// Retains in `open` only the hanging transactions, which no coordinator will ever end (KIP-664).
    /// `listed` must contain the transactions of all coordinators.
    ///
    /// # Errors
    /// A listed transaction cannot be described.
    pub async fn retain_hanging(
        &self,
        open: &mut Vec<OpenTransaction>,
        listed: Vec<&Listing>,
    ) -> Result<(), Error> {
        for listing in listed {
            if open.iter().any(|(_, producer)| producer.producer_id == listing.producer_id) {
                let txn_partitions: Vec<_> = match self.transaction(&listing.transactional_id).await {
                    Err(error) if error.code() == ErrorCode::TRANSACTIONAL_ID_NOT_FOUND => continue,
                    described => transaction_partitions(&described?.1).collect(),
                };
                open.retain(|(at, it)| it.producer_id != listing.producer_id || !txn_partitions.contains(at));
            }
        }
        Ok(())
    }

    /// Returns the transactions of all brokers, each with the id of its coordinator.
    ///
    /// # Errors
    /// The first error of a broker.
    pub async fn transactions(&self, filter: &TransactionFilter) -> Result<Vec<(NodeId, Listing)>, Error> {
        let mut listings = Vec::new();
        for node in self.cluster().await?.nodes {
            let producers = filter.producers.iter().map(|id| (*id).into()).collect();
            let request = ListTransactionsRequest::default().with_producer_id_filters(producers);
            let request = request.with_duration_filter(filter.duration.unwrap_or(-1));
            let request = request.with_transactional_id_pattern(filter.pattern.as_deref().map(text));
            let response = self.send("listTransactions", Destination::Node(node.id), request).await?;
            Action::ListTransactions(node.id).check(response.error_code, &[])?;
            listings.extend(response.transaction_states.into_iter().map(|listing| (node.id, listing)));
        }
        Ok(listings)
    }

    /// Returns the state of a transactional id, and the id of its coordinator.
    ///
    /// # Errors
    /// The id does not exist, or the cluster's error.
    pub fn transaction<'a>(
        &'a self,
        id: &'a str,
    ) -> LocalBoxFuture<'a, Result<(NodeId, TransactionState), Error>> {
        Box::pin(self.retry(async move |left| {
            let coordinator = self.find_coordinator(TRANSACTIONS, id).await?.id;
            let request =
                |_| DescribeTransactionsRequest::default().with_transactional_ids(vec![text(id).into()]);
            let (_, response) =
                self.once("describeTransactions", Destination::Node(coordinator), left, request).await?;
            let state = response.transaction_states.into_iter().next();
            let state = state.ok_or_else(|| Error::from_code(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND, None))?;
            Action::DescribeTransaction(id.to_owned()).check(state.error_code, &[])?;
            Ok((coordinator, state))
        }))
    }

    /// Returns the producers of each partition, from the leaders or, if `broker` is given, from that broker's
    /// replicas.
    ///
    /// # Errors
    /// The first error of a partition.
    pub fn producers<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
        broker: Option<NodeId>,
    ) -> LocalBoxFuture<'a, Result<Producers, Error>> {
        Box::pin(self.retry(async move |left| {
            let receivers = match broker {
                Some(id) => BTreeMap::from([(id, partitions.to_vec())]),
                None => self.leaders(partitions).await?,
            };
            let mut producers = Vec::new();
            for (id, partitions) in receivers {
                let topics = by_topic(&partitions).into_iter().map(|(topic, indexes)| {
                    TopicRequest::default().with_name(topic_name(topic)).with_partition_indexes(indexes)
                });
                let topics: Vec<_> = topics.collect();
                let request = |_| DescribeProducersRequest::default().with_topics(topics.clone());
                let (_, response) =
                    self.once("describeProducers", Destination::Node(id), left, request).await?;
                for topic in response.topics {
                    for partition in topic.partitions {
                        let at = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                        producers_error(&at, partition.error_code, broker)?;
                        producers.push((at, partition.active_producers));
                    }
                }
            }
            Ok(producers)
        }))
    }

    /// Writes a marker that aborts a transaction on one partition.
    ///
    /// # Errors
    /// The leader's error.
    pub fn abort<'a>(&'a self, abort: &'a AbortTransactionSpec) -> LocalBoxFuture<'a, Result<(), Error>> {
        Box::pin(self.retry(async move |left| {
            let leaders = self.leaders(std::slice::from_ref(&abort.at)).await?;
            let leader = leaders.into_keys().next().unwrap_or(-1);
            let request = |_| {
                let topic = WritableTxnMarkerTopic::default().with_name(topic_name(&abort.at.topic));
                let marker = WritableTxnMarker::default()
                    .with_producer_id(abort.producer_id.into())
                    .with_producer_epoch(abort.producer_epoch)
                    .with_coordinator_epoch(abort.coordinator_epoch)
                    .with_topics(vec![topic.with_partition_indexes(vec![abort.at.partition])]);
                WriteTxnMarkersRequest::default().with_markers(vec![marker])
            };
            let (_, response) =
                self.once("abortTransaction", Destination::Node(leader), left, request).await?;
            let topics = response.markers.iter().flat_map(|marker| &marker.topics);
            let code = topics.flat_map(|topic| &topic.partitions).next().map_or(-1, |one| one.error_code);
            let moved = [ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION];
            Action::Abort(abort.clone()).check(code, &moved)
        }))
    }

    /// Fences the producer of a transactional id with InitProducerId, which ends its open transaction.
    ///
    /// # Errors
    /// The coordinator's error.
    pub fn fence<'a>(&'a self, id: &'a str) -> LocalBoxFuture<'a, Result<(), Error>> {
        Box::pin(self.retry(async move |left| {
            let coordinator = self.find_coordinator(TRANSACTIONS, id).await?.id;
            let timeout = i32::try_from(left.as_millis()).unwrap_or(i32::MAX).min(30_000);
            let request = |_| {
                let request = InitProducerIdRequest::default().with_transactional_id(Some(text(id).into()));
                request.with_transaction_timeout_ms(timeout)
            };
            let (_, response) =
                self.once("fenceProducer", Destination::Node(coordinator), left, request).await?;
            Action::Fence(id.to_owned()).check(response.error_code, &[ErrorCode::CONCURRENT_TRANSACTIONS])
        }))
    }
}

/// Checks the error code of a partition in a DescribeProducers response. `NOT_LEADER_OR_FOLLOWER` is
/// retriable only if the caller did not choose a broker, because the retry can then go to the new leader.
fn producers_error(at: &TopicPartition, code: i16, broker: Option<NodeId>) -> Result<(), Error> {
    let retriable: &[ErrorCode] = match broker {
        Some(_) => &[ErrorCode::UNKNOWN_TOPIC_OR_PARTITION],
        None => &[ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::NOT_LEADER_OR_FOLLOWER],
    };
    Action::DescribeProducers { at: at.clone(), broker }.check(code, retriable)
}
