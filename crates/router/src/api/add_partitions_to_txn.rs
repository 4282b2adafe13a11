//! AddPartitionsToTxn (24), versions 0–5: adds partitions to transactions (KIP-98).
//!
//! Clients add a partition before they produce to it. With `transaction.version` 2, the partition's leader
//! adds it instead. For older clients, the leader verifies that the client added it (KIP-890).
//!
//! Versions: 2 may return PRODUCER_FENCED (KIP-588); 4 is for brokers, with several transactions; 5 may
//! return TRANSACTION_ABORTABLE.

use std::collections::HashSet;

use ottla_codec::messages::{
    add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction},
    add_partitions_to_txn_response::{
        AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
    },
};
use ottla_coordinator_manager::{
    PendingResponse,
    transactions::{AddPartitions, Transactions, VerifyPartitions},
};
use ottla_types::{TopicPartition, is_protected_topic};

use crate::{
    coordinators::{
        pending::all,
        transactions::{error_for_client, knows_fenced, producer},
    },
    prelude::*,
    repeats::merge_repeats,
};

pub(crate) struct AddPartitionsToTxn {
    pub(crate) image: Arc<ImageCell>,
    pub(crate) coordinators: Arc<Coordinators<Transactions>>,
}

impl AddPartitionsToTxn {
    /// Returns one error per partition. If some partitions do not exist, none is added.
    fn submit(
        &self,
        image: &Image,
        transaction: &AddPartitionsToTxnTransaction,
        is_from_broker: bool,
    ) -> PendingResponse<Vec<ErrorCode>> {
        let partitions: Vec<TopicPartition> = partitions(&transaction.topics);
        let exists = |one: &TopicPartition| image.partition(&one.topic, one.partition).is_some();
        if !partitions.iter().all(exists) {
            let error = |one| match exists(one) {
                true => ErrorCode::OPERATION_NOT_ATTEMPTED,
                false => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            };
            return PendingResponse::Now(Ok(partitions.iter().map(error).collect()));
        }
        let producer =
            producer(&transaction.transactional_id, transaction.producer_id, transaction.producer_epoch);
        let id = producer.transactional_id.clone();
        if transaction.verify_only {
            return self.coordinators.submit(&id, VerifyPartitions { producer, partitions });
        }
        // Brokers add partitions only for producers with `transaction.version` 2.
        let client_version = if is_from_broker { 2 } else { 0 };
        // A broker's request must not wait for the previous transaction to end, because requests for other
        // transactions share its connection, and responses are sent in order.
        let should_wait = !is_from_broker;
        self.coordinators.submit(&id, AddPartitions { producer, partitions, client_version, should_wait })
    }
}

fn is_for_brokers(version: i16) -> bool {
    version >= 4
}

fn partitions(topics: &[AddPartitionsToTxnTopic]) -> Vec<TopicPartition> {
    let partitions = topics.iter().flat_map(|topic| {
        let name = shared(&topic.name);
        topic.partitions.iter().map(move |index| TopicPartition::new(name.clone(), *index))
    });
    partitions.collect()
}

impl Handler for AddPartitionsToTxn {
    type Request = AddPartitionsToTxnRequest;
    type Response = AddPartitionsToTxnResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=5;
    const IS_LINEAR: bool = true;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        if is_for_brokers(ctx.api_version) {
            return Authorization::require(ctx, Operation::ClusterAction, Resource::CLUSTER, |code| {
                AddPartitionsToTxnResponse::default().with_error_code(code.0)
            });
        }
        let id = &request.v3_and_below_transactional_id;
        Authorization::require(ctx, Operation::Write, Resource::transactional_id(id), |code| {
            refuse(ctx, request, Err(code))
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let version = ctx.api_version;
        let image = self.image.load();
        if !is_for_brokers(version)
            && let Some(refused) = refuse_topics(ctx, &image, &request)
        {
            return Reply::Now(refused);
        }
        let transactions = if is_for_brokers(version) {
            request.transactions
        } else {
            vec![
                AddPartitionsToTxnTransaction::default()
                    .with_transactional_id(request.v3_and_below_transactional_id)
                    .with_producer_id(request.v3_and_below_producer_id)
                    .with_producer_epoch(request.v3_and_below_producer_epoch)
                    .with_topics(request.v3_and_below_topics),
            ]
        };
        // Each change writes all partitions of its transaction to the log, so a request may make only one
        // change per transaction.
        let mut seen = HashSet::new();
        let submit = |one: &AddPartitionsToTxnTransaction| {
            if !one.verify_only && !seen.insert(one.transactional_id.clone()) {
                return PendingResponse::Now(Err(ErrorCode::CONCURRENT_TRANSACTIONS));
            }
            self.submit(&image, one, is_for_brokers(version))
        };
        all(transactions.iter().map(submit).collect())
            .map(move |outcomes| response(version, transactions, outcomes))
    }
}

/// Refuses a client's request if it has a topic that the client may not write. Clients never add internal
/// topics, even without an authorizer: only coordinators write them.
fn refuse_topics(
    ctx: &RequestContext,
    image: &Image,
    request: &AddPartitionsToTxnRequest,
) -> Option<AddPartitionsToTxnResponse> {
    let may_write = |topic: &AddPartitionsToTxnTopic| {
        !is_protected_topic(&topic.name)
            && ctx.allows_uses(Operation::Write, Resource::topic(&topic.name), topic.partitions.len())
    };
    let topics = &request.v3_and_below_topics;
    let denied: Vec<bool> =
        topics.iter().map(|topic| !topic.partitions.is_empty() && !may_write(topic)).collect();
    if !denied.contains(&true) {
        return None;
    }
    // If one partition has an error, none is added.
    let errors = topics.iter().zip(denied).flat_map(|(topic, is_denied)| {
        topic.partitions.iter().map(move |index| match image.partition(&topic.name, *index) {
            _ if is_denied => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            Some(_) => ErrorCode::OPERATION_NOT_ATTEMPTED,
            None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        })
    });
    Some(refuse(ctx, request, Ok(errors.collect())))
}

/// Returns the response to a client's request: an error for each partition, or one for all.
fn refuse(
    ctx: &RequestContext,
    request: &AddPartitionsToTxnRequest,
    errors: Outcome<Vec<ErrorCode>>,
) -> AddPartitionsToTxnResponse {
    let results = results(&request.v3_and_below_topics, ctx.api_version, false, errors);
    AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results)
}

fn response(
    version: i16,
    transactions: Vec<AddPartitionsToTxnTransaction>,
    outcomes: Vec<Outcome<Vec<ErrorCode>>>,
) -> AddPartitionsToTxnResponse {
    let results = transactions.into_iter().zip(outcomes).map(|(transaction, outcome)| {
        let topics = results(&transaction.topics, version, transaction.verify_only, outcome);
        (transaction.transactional_id, topics)
    });
    let response = AddPartitionsToTxnResponse::default();
    if is_for_brokers(version) {
        let result = |(id, topics): (TransactionalId, _)| {
            AddPartitionsToTxnResult::default().with_transactional_id(id).with_topic_results(topics)
        };
        response.with_results_by_transaction(results.map(result).collect())
    } else {
        response.with_results_by_topic_v3_and_below(results.flat_map(|(_, topics)| topics).collect())
    }
}

/// Builds the results of one transaction. `outcome` has either one error per partition, in request order, or
/// one for all. `verify_only` is the request's `verify_only`.
fn results(
    topics: &[AddPartitionsToTxnTopic],
    version: i16,
    verify_only: bool,
    outcome: Outcome<Vec<ErrorCode>>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let (errors, for_all) = match outcome {
        Ok(errors) => (errors, ErrorCode::UNKNOWN_SERVER_ERROR),
        Err(error) => (Vec::new(), error),
    };
    // Kafka merges duplicate topics and partitions only if each partition has its own result.
    let should_merge = verify_only
        || errors.contains(&ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        || errors.contains(&ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    let mut errors = errors.into_iter();
    let mut partition = |index: &i32| {
        let error = error_for_client(errors.next().unwrap_or(for_all), knows_fenced(version));
        AddPartitionsToTxnPartitionResult::default()
            .with_partition_index(*index)
            .with_partition_error_code(error.0)
    };
    let topic = |topic: &AddPartitionsToTxnTopic| {
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(topic.partitions.iter().map(&mut partition).collect())
    };
    let results = topics.iter().map(topic);
    if should_merge { merged(results) } else { results.collect() }
}

/// Returns each topic and each partition once.
fn merged(topics: impl Iterator<Item = AddPartitionsToTxnTopicResult>) -> Vec<AddPartitionsToTxnTopicResult> {
    let mut topics = merge_repeats(
        topics.filter(|topic| !topic.results_by_partition.is_empty()),
        |topic| topic.name.clone(),
        |first, repeat| first.results_by_partition.extend(repeat.results_by_partition),
    );
    for topic in &mut topics {
        topic.results_by_partition.sort_by_key(|result| result.partition_index);
        topic.results_by_partition.dedup_by_key(|result| result.partition_index);
    }
    topics
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::TopicName;

    use super::*;
    use crate::{testing, testing::recorded, text::wire};

    /// Responses of Kafka 4.4 to a fenced producer.
    const FENCED: [(i16, &str); 6] = [
        (0, "00000000000000010001740000000100000001002f"),
        (1, "00000000000000010001740000000100000001002f"),
        (2, "00000000000000010001740000000100000001005a"),
        (3, "000000000202740200000001005a000000"),
        (4, "00000000000002027a0202740200000001005a00000000"),
        (5, "00000000000002027a0202740200000001005a00000000"),
    ];

    #[test]
    fn refuses_internal_topics_with_and_without_authorizer() {
        for authorizer in [None, testing::only("User:ANONYMOUS")] {
            let ctx = RequestContext { authorizer, ..testing::context(24, 3) };
            let refused = |name: &str| {
                let topic = AddPartitionsToTxnTopic::default()
                    .with_name(TopicName(wire(name)))
                    .with_partitions(vec![0]);
                let request = AddPartitionsToTxnRequest::default().with_v3_and_below_topics(vec![topic]);
                let response = refuse_topics(&ctx, &Image::new(), &request)?;
                Some(response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)
            };
            assert_eq!((refused("__consumer_offsets"), refused("__transaction_state")), (Some(29), Some(29)));
            assert_eq!(refused("orders"), None);
        }
    }

    #[test]
    fn refuses_fenced_producers_as_kafka_does() {
        for (version, body) in FENCED {
            let topic =
                AddPartitionsToTxnTopic::default().with_name(TopicName(wire("t"))).with_partitions(vec![1]);
            let transaction = AddPartitionsToTxnTransaction::default()
                .with_transactional_id(TransactionalId(wire("z")))
                .with_topics(vec![topic]);
            let fenced = vec![ErrorCode::PRODUCER_FENCED];
            recorded::check(24, version, &response(version, vec![transaction], vec![Ok(fenced)]), body);
        }
    }
}
