//! DescribeTransactions (65), version 0 (KIP-664).
//!
//! Returns the state of each transactional id from its coordinator. The response omits the topics that the
//! client may not describe.

use ottla_codec::messages::describe_transactions_response::{TopicData, TransactionState};
use ottla_coordinator_manager::transactions::{
    DescribeTransaction, Transaction, Transactions, partitions_by_topic,
};

use crate::{coordinators::pending::all, prelude::*, repeats::distinct};

pub(crate) struct DescribeTransactions {
    pub(crate) coordinators: Arc<Coordinators<Transactions>>,
}

impl Handler for DescribeTransactions {
    type Request = DescribeTransactionsRequest;
    type Response = DescribeTransactionsResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        let ids = &mut request.transactional_ids;
        let denied = ctx.take_denied(Operation::Describe, ids, |id| Resource::transactional_id(id));
        let ctx = ctx.clone();
        Authorization::then(move |response: &mut DescribeTransactionsResponse| {
            for transaction in &mut response.transaction_states {
                let may_describe =
                    |topic: &TopicData| ctx.allows(Operation::Describe, Resource::topic(&topic.topic));
                transaction.topics.retain(may_describe);
            }
            response.transaction_states.extend(denied.into_iter().map(|id| {
                TransactionState::default()
                    .with_transactional_id(id)
                    .with_error_code(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED.0)
            }));
        })
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        // Describe each transaction once, so that a small request cannot cause a huge response.
        let ids = distinct(&request.transactional_ids);
        let submit = |id: &TransactionalId| self.coordinators.submit(id, DescribeTransaction(shared(id)));
        all(ids.iter().map(submit).collect()).map(move |outcomes| {
            let states = ids.into_iter().zip(outcomes).map(|(id, outcome)| state(id, outcome));
            DescribeTransactionsResponse::default().with_transaction_states(states.collect())
        })
    }
}

fn state(id: TransactionalId, outcome: Outcome<Option<Transaction>>) -> TransactionState {
    let error = match outcome {
        _ if id.is_empty() => ErrorCode::INVALID_REQUEST,
        Ok(Some(transaction)) => return described(&transaction).with_transactional_id(id),
        Ok(None) => ErrorCode::TRANSACTIONAL_ID_NOT_FOUND,
        Err(error) => error,
    };
    TransactionState::default().with_transactional_id(id).with_error_code(error.0)
}

fn described(transaction: &Transaction) -> TransactionState {
    let topics = partitions_by_topic(&transaction.partitions)
        .map(|(name, indexes)| TopicData::default().with_topic(TopicName(name)).with_partitions(indexes));
    TransactionState::default()
        .with_transaction_state(wire(transaction.state.name()))
        .with_transaction_timeout_ms(transaction.timeout_ms)
        .with_transaction_start_time_ms(transaction.started_ms)
        .with_producer_id(ProducerId(transaction.producer_id))
        .with_producer_epoch(transaction.producer_epoch)
        .with_topics(topics.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::recorded;

    #[test]
    fn answers_for_unknown_ids_as_kafka_does() {
        let state = state(TransactionalId(wire("none")), Ok(None));
        let ours = DescribeTransactionsResponse::default().with_transaction_states(vec![state]);
        let kafkas = "00000000020069056e6f6e650100000000000000000000000000000000000000000000010000";
        recorded::check(65, 0, &ours, kafkas);
    }
}
