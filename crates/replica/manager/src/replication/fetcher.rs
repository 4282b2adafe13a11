//! Fetches records from the leaders of the partitions that this broker follows.
//!
//! The core, [`ottla_replica_core::fetcher`], decides which partitions and offsets to fetch next, and how
//! long to back off after errors. Requests are full or incremental (KIP-227).
//!
//! There is one [`task`] with its own core for each leader and fetcher number (`num.replica.fetchers`). It
//! sends requests over a [`LeaderConnection`], passes the records to the replicas, and tells the core how far
//! each replica got. The partitions of a large response are appended by jobs on other workers.
//! [`FetcherManager`] moves partitions between tasks when leaders change.
//!
//! `message` builds the requests, `memory` limits the size of the responses, and `truncation` shortens logs
//! that diverge from the leader's. `takeover` lets a new task take over from one that is blocked by a stalled
//! disk.
//!
//! A newly assigned partition does not wait for the current long poll to end. Instead, the task closes the
//! connection and sends a full request, at most once every 50 ms.

mod connection;
mod manager;
mod memory;
mod message;
mod takeover;
mod task;
mod truncation;

pub use self::connection::{LeaderConnection, LeaderConnector};
pub(crate) use self::manager::FetcherManager;
pub use self::manager::ReplicationContext;
