//! DescribeTransactions and ListTransactions.

use std::{collections::HashMap, sync::Arc};

use crate::{ListTransactions, ListedTransaction, State, Transaction};

/// Names of short-lived states in Kafka. Transactions in Ottla never have them.
const TRANSIENT_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// True if Kafka has a state with this name. ListTransactions reports the filter values for which this is
/// false as unknown states.
#[must_use]
pub fn is_state_name(name: &str) -> bool {
    State::ALL.iter().any(|state| state.name() == name) || TRANSIENT_STATES.contains(&name)
}

/// Returns the transactions that pass the filters, sorted by transactional id.
pub(crate) fn list(
    transactions: &HashMap<Arc<str>, Transaction>,
    filter: &ListTransactions,
    wall_ms: i64,
) -> Vec<ListedTransaction> {
    let passes = |transaction: &Transaction| {
        (filter.states.is_empty() || filter.states.contains(transaction.state.name()))
            && (filter.producer_ids.is_empty() || filter.producer_ids.contains(&transaction.producer_id))
            && filter.longer_than_ms.is_none_or(|least| wall_ms - transaction.started_ms > least)
    };
    let mut listed: Vec<ListedTransaction> = transactions
        .iter()
        .filter(|(_, transaction)| passes(transaction))
        .map(|(id, transaction)| ListedTransaction {
            transactional_id: id.clone(),
            producer_id: transaction.producer_id,
            state: transaction.state,
        })
        .collect();
    listed.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
    listed
}
