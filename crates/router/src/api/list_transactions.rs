//! ListTransactions (66), versions 0–2 (KIP-664): lists the transactions that this broker coordinates.
//!
//! Versions: 1 filters by duration (KIP-994); 2 by a regular expression for transactional ids (KIP-1152).

use futures::FutureExt;
use ottla_codec::messages::list_transactions_response::TransactionState;
use ottla_config::Pattern;
use ottla_coordinator_manager::transactions::{
    ListTransactions as Filter, ListedTransaction, Transactions, is_state_name,
};

use crate::prelude::*;

pub(crate) struct ListTransactions {
    pub(crate) coordinators: Arc<Coordinators<Transactions>>,
}

impl Handler for ListTransactions {
    type Request = ListTransactionsRequest;
    type Response = ListTransactionsResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=2;

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let pattern = request.transactional_id_pattern.filter(|pattern| !pattern.is_empty());
        let compile = |text: StrBytes| Pattern::new(&text).ok_or(());
        let Ok(pattern) = pattern.map(compile).transpose() else {
            let error = ErrorCode::INVALID_REGULAR_EXPRESSION;
            return Reply::Now(ListTransactionsResponse::default().with_error_code(error.0));
        };
        let filter = Filter {
            states: Arc::new(request.state_filters.iter().map(shared).collect()),
            producer_ids: Arc::new(request.producer_id_filters.iter().map(|id| id.0).collect()),
            longer_than_ms: Some(request.duration_filter).filter(|ms| *ms >= 0),
        };
        let unknown_states = request.state_filters.into_iter().filter(|name| !is_state_name(name)).collect();
        let ctx = ctx.clone();
        let select = move |mut listed: Vec<ListedTransaction>| {
            // Apply the pattern only to the ids that the client may see, and do so here, so that matching
            // does not block a coordinator.
            listed.retain(|one| {
                ctx.would_allow(Operation::Describe, Resource::transactional_id(&one.transactional_id))
            });
            if let Some(pattern) = pattern {
                listed.retain(|one| pattern.matches(&one.transactional_id));
            }
            listed
        };
        Reply::later(
            self.coordinators.list(filter).map(|listed| response(listed.map(select), unknown_states)),
        )
    }
}

fn response(
    listed: Result<Vec<ListedTransaction>, ErrorCode>,
    unknown_states: Vec<StrBytes>,
) -> ListTransactionsResponse {
    let state = |listed: ListedTransaction| {
        TransactionState::default()
            .with_transactional_id(TransactionalId(wire(&listed.transactional_id)))
            .with_producer_id(ProducerId(listed.producer_id))
            .with_transaction_state(wire(listed.state.name()))
    };
    match listed {
        Ok(listed) => ListTransactionsResponse::default()
            .with_unknown_state_filters(unknown_states)
            .with_transaction_states(listed.into_iter().map(state).collect()),
        Err(error) => ListTransactionsResponse::default().with_error_code(error.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::recorded;

    #[test]
    fn returns_unknown_states_as_kafka_does() {
        for version in 0..=2 {
            let ours = response(Ok(Vec::new()), vec![wire("Foo")]);
            recorded::check(66, version, &ours, "0000000000000204466f6f0100");
        }
    }
}
