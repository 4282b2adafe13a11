//! Delivers the records of this broker's partitions to share groups (KIP-932, ADR 0031).
//!
//! [`Deliveries`] is the entry point. It keeps one `LoadedSharePartition` for each share partition that
//! consumers have fetched from, which runs the state machine of `ottla-share-core` under a lock, and reads
//! the log without holding that lock. Short-lived tasks persist its changes at the share coordinator and
//! write its dead letters. One task runs the timers of all share partitions, and another monitors those that
//! have no consumers. None of this runs unless there are share groups.
//!
//! The router checks permissions, and encodes responses.

mod batches;
mod dead_letters;
mod deliveries;
mod excerpts;
mod fetch;
mod load;
mod metrics;
mod monitor;
mod queue;
mod sending;
mod status;
mod timer;

pub use dead_letters::DeadLetterWriter;
pub use deliveries::{Deliveries, DeliveryDependencies};
pub use fetch::{Fetch, PartitionDelivery};
pub use metrics::DeliveryCounts;
pub use queue::PendingStateWrite;
pub use status::{Backlog, QueueProgress, QueueStatus};
