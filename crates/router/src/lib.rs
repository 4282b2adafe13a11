//! Serves Kafka's APIs: decodes requests, calls their handlers, encodes the responses.
//!
//! Each API has one file in `api`, and one line in [`table()`] or [`controller_table()`].
//!
//! Modules:
//! - `service`: reads the header of a request, checks its version, and finds its handler;
//! - `authentication`: authenticates the clients of listeners with SASL;
//! - `handler`: the trait that each API implements, and `work`: which requests run off the Tokio workers;
//! - `prelude`: the names that most handlers import;
//! - `erased`: type-erased handlers and responses;
//! - `access`: what a client may do, according to the authorizer;
//! - `quotas`: how much a client may use, and `throttled`: responses that tell it to wait;
//! - `table`: the APIs of a broker's listeners;
//! - `controller_table`: the APIs of a controller's listeners. Their handlers use `quorum` and
//!   `metadata_log`;
//! - `controller_request`: requests that only the active controller can answer, and how a controller serves
//!   them;
//! - `controllers`: forwards such requests to the active controller;
//! - `client`: what is known about the client of a connection;
//! - `fetch_session`: fetch sessions (KIP-227);
//! - `deleted_topics`: names of recently deleted topics;
//! - `request_log`: logs requests, if an operator asks for that;
//! - `signing_keys`: the keys that sign OAuth tokens;
//! - `loopback`: warns if remote clients are told to connect to localhost;
//! - `wrong_broker`: detects a client that keeps sending requests to the wrong broker;
//! - `topics`, `coordinators`, `configs`, `tokens`: the steps that the APIs of each of these have in common;
//! - `repeats`: merges the entries that a request names more than once;
//! - `text`: converts the strings of messages.

mod access;
pub mod api;
mod authentication;
mod client;
mod closing;
mod configs;
mod context;
mod controller_request;
mod controller_table;
mod controllers;
mod coordinators;
mod deleted_topics;
mod erased;
mod fetch_session;
mod gather;
mod handler;
mod loopback;
mod metadata_log;
mod old_create_topics;
mod prelude;
mod quorum;
mod quotas;
mod repeats;
mod request_log;
mod revocations;
mod self_fenced;
mod service;
mod share;
mod signing_keys;
mod table;
#[cfg(test)]
mod testing;
mod text;
mod throttled;
mod tokens;
mod topics;
mod work;
mod wrong_broker;

pub use access::{Authorization, AuthorizerCell};
pub use api::{
    ottla_mirror::MirrorQueries, ottla_report::Reporter, ottla_schemas::OttlaSchemas, produce::SchemaChecks,
};
pub use authentication::{Authenticator, passwords::AcceptedPassword};
pub use client::ClientState;
pub use context::{RequestContext, Session};
pub use controller_table::{ControllerServices, controller_served, controller_table};
pub use controllers::ControllerForwarder;
pub use deleted_topics::DeletedTopics;
pub use handler::{Handler, IntoFrame, Reply};
pub use metadata_log::{MetadataLogView, SnapshotChunk};
pub(crate) use ottla_membership::{
    PeerHealth, controller::KRaftVersion, presence::BrokerConnections, quorum::Quorum,
};
pub use quotas::Charge;
pub use revocations::ConfirmBackup;
pub use service::Router;
pub use signing_keys::SigningKeys;
pub use table::{ApiEntry, DispatchTable, Services, SupportedApi, served, table};
pub use throttled::Throttled;
pub use work::RawRequest;
pub use {configs::broker_config::CheckFiles, configs::loggers::Loggers};
