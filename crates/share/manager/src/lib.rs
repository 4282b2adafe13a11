//! Delivers the records of this broker's partitions to share groups (KIP-932, ADR 0031).
//!
//! [`Deliveries`] is the interface. It keeps one `Queue` for each share partition that consumers have fetched
//! from. A queue runs the pure rules of `ottla-share-core` under a lock, and reads the log without that lock.
//! Short tasks store its changes at the share coordinator, and write its dead letters. One task runs the
//! timers of all queues, and one watches the share partitions without workers. Without share groups, nothing
//! of this runs.
//!
//! The router checks permissions, and encodes responses.

mod batches;
mod dead_letters;
mod deliveries;
mod excerpts;
mod fetch;
mod load;
mod metrics;
mod queue;
mod sending;
mod status;
mod survey;
mod timer;

pub use dead_letters::DeadLetters;
pub use deliveries::{Deliveries, DeliveryParts};
pub use fetch::{Delivered, Fetch};
pub use metrics::DeliveryCounts;
pub use queue::Stored;
pub use status::{Backlog, Progress, QueueStatus};
