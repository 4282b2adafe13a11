//! Transactions and their producers.

use std::collections::BTreeMap;

use ottla_protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, FindCoordinatorRequest, InitProducerIdRequest,
    ListTransactionsRequest, WriteTxnMarkersRequest,
    describe_producers_request::TopicRequest,
    describe_producers_response::ProducerState,
    describe_transactions_response::TransactionState,
    list_transactions_response::TransactionState as Listing,
    write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic},
};
use ottla_types::{ErrorCode, NodeId, TopicPartition};

use super::{by_topic, text, topic_name};
use crate::{
    client::{Client, To},
    exception::Exception,
};

/// Kafka's number for the coordinators of transactions.
const TRANSACTIONS: i8 = 1;

/// The transactions to list.
#[derive(Clone, Debug, Default)]
pub(crate) struct TransactionFilter {
    /// Only transactions that run for longer, in milliseconds.
    pub duration: Option<i64>,
    /// Only transactional ids that match this regular expression.
    pub pattern: Option<String>,
    /// Only transactions of these producers, if the list is not empty.
    pub producers: Vec<i64>,
}

/// A transaction to abort on one partition.
#[derive(Clone, Debug)]
pub(crate) struct Abort {
    pub at: TopicPartition,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
}

impl std::fmt::Display for Abort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { at, producer_id, producer_epoch, coordinator_epoch } = self;
        write!(
            f,
            "AbortTransactionSpec(topicPartition={at}, producerId={producer_id}, producerEpoch={producer_epoch}, \
             coordinatorEpoch={coordinator_epoch})"
        )
    }
}

impl Client {
    /// Returns the transactions of all brokers, each with the id of its coordinator.
    ///
    /// # Errors
    /// The first error of a broker.
    pub(crate) async fn transactions(
        &self,
        filter: &TransactionFilter,
    ) -> Result<Vec<(NodeId, Listing)>, Exception> {
        let mut found = Vec::new();
        for node in self.cluster().await?.nodes {
            let request = |_| {
                let producers = filter.producers.iter().map(|id| (*id).into()).collect();
                let request = ListTransactionsRequest::default().with_producer_id_filters(producers);
                let request = request.with_duration_filter(filter.duration.unwrap_or(-1));
                request.with_transactional_id_pattern(filter.pattern.as_deref().map(text))
            };
            let answer = self.call("listTransactions", To::Node(node.id), request, |_, answer| {
                let id = node.id;
                let text = format!(
                    "ListTransactions request sent to broker {id} failed with an unexpected exception"
                );
                Exception::check(answer.error_code, Some(&text))?;
                Ok(answer.transaction_states)
            });
            found.extend(answer.await?.into_iter().map(|listing| (node.id, listing)));
        }
        Ok(found)
    }

    /// Returns the state of a transactional id, and the id of its coordinator.
    ///
    /// # Errors
    /// The id does not exist, or the cluster's error.
    pub(crate) async fn transaction(&self, id: &str) -> Result<(NodeId, TransactionState), Exception> {
        self.retry(async |left| {
            let coordinator = self.transaction_coordinator(id).await?;
            let request =
                |_| DescribeTransactionsRequest::default().with_transactional_ids(vec![text(id).into()]);
            let (_, answer) = self.once("describeTransactions", To::Node(coordinator), left, request).await?;
            let state = answer.transaction_states.into_iter().next();
            let state =
                state.ok_or_else(|| Exception::from_code(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND, None))?;
            let reason = match ErrorCode(state.error_code) {
                ErrorCode::TRANSACTIONAL_ID_NOT_FOUND => "because the ID could not be found",
                ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => "due to authorization failure",
                _ => "due to unexpected error",
            };
            let text = format!("DescribeTransactions request for transactionalId `{id}` failed {reason}");
            Exception::check(state.error_code, Some(&text))?;
            Ok((coordinator, state))
        })
        .await
    }

    async fn transaction_coordinator(&self, id: &str) -> Result<NodeId, Exception> {
        let request = |_| {
            FindCoordinatorRequest::default()
                .with_key_type(TRANSACTIONS)
                .with_coordinator_keys(vec![text(id)])
        };
        self.call("findCoordinator", To::Any, request, |_, answer| {
            let found = answer.coordinators.first();
            let found =
                found.ok_or_else(|| Exception::from_code(ErrorCode::COORDINATOR_NOT_AVAILABLE, None))?;
            Exception::check(found.error_code, found.error_message.as_deref())?;
            Ok(found.node_id.0)
        })
        .await
    }

    /// Returns the producers of each partition. Asks the leaders, or one broker that has replicas.
    ///
    /// # Errors
    /// The first error of a partition.
    pub(crate) async fn producers(
        &self,
        partitions: &[TopicPartition],
        broker: Option<NodeId>,
    ) -> Result<Vec<(TopicPartition, Vec<ProducerState>)>, Exception> {
        self.retry(async |left| {
            let receivers = match broker {
                Some(id) => BTreeMap::from([(id, partitions.to_vec())]),
                None => self.leaders(partitions).await?,
            };
            let mut found = Vec::new();
            for (id, partitions) in receivers {
                let topics = by_topic(&partitions).into_iter().map(|(topic, indexes)| {
                    TopicRequest::default().with_name(topic_name(topic)).with_partition_indexes(indexes)
                });
                let topics: Vec<_> = topics.collect();
                let request = |_| DescribeProducersRequest::default().with_topics(topics.clone());
                let (_, answer) = self.once("describeProducers", To::Node(id), left, request).await?;
                for topic in answer.topics {
                    for partition in topic.partitions {
                        let at = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                        producers_error(&at, partition.error_code, broker)?;
                        found.push((at, partition.active_producers));
                    }
                }
            }
            Ok(found)
        })
        .await
    }

    /// Writes a marker that aborts a transaction on one partition.
    ///
    /// # Errors
    /// The leader's error.
    pub(crate) async fn abort(&self, abort: &Abort) -> Result<(), Exception> {
        self.retry(async |left| {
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
            let (_, answer) = self.once("abortTransaction", To::Node(leader), left, request).await?;
            let topics = answer.markers.iter().flat_map(|marker| &marker.topics);
            let code = topics.flat_map(|topic| &topic.partitions).next().map_or(-1, |one| one.error_code);
            abort_error(abort, code)
        })
        .await
    }

    /// Ends the open transaction of a transactional id, by taking its producer id away.
    ///
    /// # Errors
    /// The coordinator's error.
    pub(crate) async fn fence(&self, id: &str) -> Result<(), Exception> {
        self.retry(async |left| {
            let coordinator = self.transaction_coordinator(id).await?;
            let timeout = i32::try_from(left.as_millis()).unwrap_or(i32::MAX).min(30_000);
            let request = |_| {
                let request = InitProducerIdRequest::default().with_transactional_id(Some(text(id).into()));
                request.with_transaction_timeout_ms(timeout)
            };
            let (_, answer) = self.once("fenceProducer", To::Node(coordinator), left, request).await?;
            let text =
                format!("InitProducerId request for transactionalId `{id}` failed due to unexpected error");
            let mut checked = Exception::check(answer.error_code, Some(&text));
            if let Err(exception) = &mut checked {
                exception.retriable |= exception.code == ErrorCode::CONCURRENT_TRANSACTIONS;
            }
            checked
        })
        .await
    }
}

/// Returns the error of a partition in a DescribeProducers response. Without a fixed broker, a new leader can
/// be asked.
fn producers_error(at: &TopicPartition, code: i16, broker: Option<NodeId>) -> Result<(), Exception> {
    let text = match (ErrorCode(code), broker) {
        (ErrorCode::NOT_LEADER_OR_FOLLOWER, Some(id)) => {
            format!("Failed to describe active producers for partition {at} on brokerId {id}")
        }
        _ => format!("Failed to describe active producers for partition {at} due to unexpected error"),
    };
    let mut checked = Exception::check(code, Some(&text));
    if let Err(exception) = &mut checked {
        exception.retriable |= exception.code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            || (exception.code == ErrorCode::NOT_LEADER_OR_FOLLOWER && broker.is_none());
    }
    checked
}

fn abort_error(abort: &Abort, code: i16) -> Result<(), Exception> {
    let reason = match ErrorCode(code) {
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => "due to cluster authorization error".to_owned(),
        ErrorCode::INVALID_PRODUCER_EPOCH => "due an invalid producer epoch".to_owned(),
        ErrorCode::TRANSACTION_COORDINATOR_FENCED => {
            let epoch = abort.coordinator_epoch;
            format!("since the provided coordinator epoch {epoch} has been fenced by the active coordinator")
        }
        code => format!("due to unexpected error: {}", Exception::from_code(code, None)),
    };
    let moved = [ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION];
    let mut checked =
        Exception::check(code, Some(&format!("WriteTxnMarkers request with {abort} failed {reason}")));
    if let Err(exception) = &mut checked {
        exception.retriable |= moved.contains(&exception.code);
    }
    checked
}
