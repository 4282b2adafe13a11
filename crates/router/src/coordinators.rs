//! Passes requests to the coordinators of groups and transactions.

pub(crate) mod groups;
pub(crate) mod modern;
pub(crate) mod pending;
pub(crate) mod producer_ids;
pub(crate) mod transactions;
