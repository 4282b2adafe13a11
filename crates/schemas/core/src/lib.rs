//! Rules of the schema registry: its state, its records and its API.
//!
//! The [`State`] follows from the records of the topic `_schemas`. A [`Registry`] answers a [`Request`] from
//! that state, or returns an [`Append`]. The driver appends those records only if the log still ends where
//! the decision has seen it. So any node can decide, and no two decisions give out the same id.
//! [`Notes`] in the cluster's metadata show whether the topic has lost ids.

mod access;
mod api;
mod append;
mod config;
mod content;
mod contract;
mod json;
mod key;
mod note;
mod parsed;
mod query;
mod registry;
mod request;
mod response;
mod state;
mod subject;
mod validation;
mod version;

pub use access::{AllRights, Denied, Operation, Resource, Rights, topic_of};
pub use append::{Append, Decision, MAX_APPEND_BYTES, Record};
pub use note::Notes;
pub use registry::{Registry, Settings};
pub use request::{CatchUp, MAX_BODY_BYTES, Request};
pub use response::{CONTENT_TYPE, Response};
pub use state::{State, Stats};
pub use subject::{context_of, qualify, split as split_subject};
pub use validation::{Findings, Freshness, Reason, Validation};

/// The registry's topic. It has one partition, and `cleanup.policy=compact`.
pub const TOPIC: &str = "_schemas";
