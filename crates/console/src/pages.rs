//! The handlers of all views and forms. `server.rs` maps paths to them.

pub(crate) mod acls;
pub(crate) mod balance;
pub(crate) mod brokers;
mod charts;
pub(crate) mod configs;
mod decisions;
pub(crate) mod export;
mod findings;
pub(crate) mod group;
pub(crate) mod group_changes;
pub(crate) mod groups;
pub(crate) mod login;
pub(crate) mod mirrors;
pub(crate) mod overview;
pub(crate) mod quotas;
pub(crate) mod record;
pub(crate) mod record_changes;
pub(crate) mod records;
pub(crate) mod resend;
pub(crate) mod schemas;
pub(crate) mod topic_changes;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod unregister;
pub(crate) mod users;
