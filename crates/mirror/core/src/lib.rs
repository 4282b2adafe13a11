//! The pure logic of mirrors, which copy the topics of another cluster and preserve their offsets (KIP-1279,
//! docs/adr/0079). This crate has no I/O and no clock. The settings and the stored state of a mirror are in
//! `ottla-mirror-state`.
//!
//! | Module | Concern |
//! |---|---|
//! | `query`, `status` | the JSON of the private API OttlaMirror |
//! | `cursor`, `problem` | the batches that a partition accepts, and the reasons why it waits |
//! | `progress` | the lag of a partition |
//! | `topics`, `acls` | the topics, configs and ACLs that are copied from the source |
//! | `snapshots` | when the offsets of groups are stored, and when log starts follow |
//! | `drain` | the conditions for a planned cutover |
//! | `compare` | the differences between the clusters, which refuse a planned cutover |

pub mod acls;
pub mod compare;
mod cursor;
mod display;
pub mod drain;
mod problem;
mod progress;
mod query;
pub mod snapshots;
mod status;
pub mod topics;
mod window;

pub use cursor::{AcceptedBatches, Cursor, CursorParams, SourceLog, next_epoch_to_ask};
pub use display::PartitionRow;
pub use problem::{DOUBT, MirrorProblem};
pub use progress::{Progress, SourceOffsets};
pub use query::{Action, Query};
pub use status::{GroupState, GroupStatus, Note, PartitionStatus, Status, TopicStatus};
pub use window::ReplicationWindow;
