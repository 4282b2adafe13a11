//! Backs up the cluster's state to object storage, and restores a cluster from it (docs/restore.md).
//!
//! Remote segments alone are not enough to rebuild a cluster, so the backup adds the metadata, the committed
//! offsets, the log start offsets and the compacted topics. [`restore`] reads all of this, and prepares the
//! first node of a new cluster.
//!
//! Each *incarnation* of a cluster, which is its lifetime from a format or a restore on, has its own backup.
//! The id of the backup is the topic id of `__remote_log_metadata`, which is new after each format and each
//! restore, so an empty cluster never overwrites the backup of a lost one.

mod access;
mod compacted;
mod contents;
mod counts;
mod health;
mod objects;
mod positions;
pub mod restore;
mod writer;

pub use access::AccessBackup;
pub use counts::BackupCounts;
pub use writer::{BackupDependencies, start};
