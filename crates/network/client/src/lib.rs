//! A Kafka client that routes each request to the right node, negotiates API versions, and retries.
//!
//! [`Client::send`] and [`Client::call`] send any request. Requests that several callers need have their own
//! methods on [`Client`], which fail with an [`Error`].
//!
//! [`Client::produce`] and [`Client::fetch`] make a single attempt against one leader. [`Producer`] and
//! [`Consumer`] add state and retries (ADR 0037).
//!
//! The future of [`Client::call`] is `Send` if its closures are `Send` and `Sync`. The compiler cannot always
//! prove this for [`Client::retry`] and the functions that use it.

mod aborted;
mod admin;
mod client;
mod cluster;
mod consumer;
pub mod dead_letters;
mod error;
mod fetch;
mod network;
mod partitioner;
mod producer;
mod report;
mod retries;
mod skipped;

pub use admin::*;
pub use client::{AddressBook, Client, ClientOptions, Destination};
pub use cluster::{Cluster, Node, Quorum};
pub use consumer::{Consumer, LeaderFetchResult};
pub use error::{Action, Error};
pub use fetch::{FetchOptions, FetchedRecord, Position, ScanItem, read_records, scan_records};
pub use ottla_net::peer::{Address, PeerOptions};
pub use partitioner::partition_of;
pub use producer::{ProduceOptions, Producer};
pub use skipped::scan_skipped;

#[cfg(test)]
mod tests;
