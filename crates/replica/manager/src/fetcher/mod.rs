//! Fetches records from the leaders of the partitions that this broker follows.
//!
//! The pure [`ottla_replica_core::fetcher`] decides what to fetch next: partitions, offsets, and pauses after
//! errors. Requests are full or incremental (KIP-227).
//!
//! A [`task`] runs one core per leader and fetcher number
//! (`num.replica.fetchers`). It sends requests over a [`LeaderLink`] and passes the records to the replicas.
//! Then the core learns how far each replica got. [`Replication`] moves partitions between tasks when leaders
//! change.
//!
//! Jobs on other workers append the partitions of a large response.
//!
//! A new partition does not wait for a long poll to end. The task closes the connection and sends a full
//! request, but not more often than every 50 ms.

mod corrections;
mod link;
mod memory;
mod message;
mod replication;
mod task;
mod turn;

pub use link::{LeaderLink, LeaderLinks, LinkError};
pub use replication::ReplicationParts;
pub(crate) use replication::{Following, Replication};
