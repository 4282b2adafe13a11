//! A Kafka client for admin requests. It finds the right node, agrees on versions, and retries.
//!
//! [`Client::call`] sends any request. Requests that several callers need are further functions of
//! [`Client`]. They fail with an [`Error`]. A caller with its own type of errors implements [`Failure`].
//!
//! The future of [`Client::call`] is `Send` if its closures are `Send` and `Sync`. The compiler cannot always
//! prove this for [`Client::retry`] and the functions that use it.

mod aborted;
mod admin;
mod client;
mod cluster;
mod error;
mod partitioner;
mod retries;

pub use aborted::Aborted;
pub use admin::{
    Abort, Committed, Config, ConfigChange, Election, Group, GroupListing, Kind, Member, Outcomes, Partition,
    Progress, Reassignment, Refuse, Resource, ShareGroup, Spec, StreamsGroup, Topic, TransactionFilter,
    assigned, by_topic, text, topic_name,
};
pub use client::{Client, ClientOptions, To};
pub use cluster::{Cluster, Node, Quorum};
pub use error::{Action, Error, Failure};
pub use ottla_net::peer::{Address, PeerOptions};
pub use partitioner::partition_of;

#[cfg(test)]
mod tests;
