//! Passes requests to the coordinators of groups, transactions and share state.

pub(crate) mod groups;
pub(crate) mod modern;
pub(crate) mod pending;
pub(crate) mod producer_ids;
pub(crate) mod share_states;
pub(crate) mod transactions;
