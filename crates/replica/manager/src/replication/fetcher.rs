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
//! Jobs on other workers append the partitions of a large response. `message` builds the requests, `memory`
//! limits the size of the responses, and `truncation` shortens logs that diverge from the leader's. `turn`
//! lets a new task take over from one that is blocked by a stalled disk.
//!
//! A new partition does not wait for a long poll to end. The task closes the connection and sends a full
//! request, but not more often than every 50 ms.

mod link;
mod manager;
mod memory;
mod message;
mod task;
mod truncation;
mod turn;

pub use self::link::{LeaderLink, LeaderLinks, LinkError};
pub use self::manager::ReplicationParts;
pub(crate) use self::manager::{Following, Replication};
