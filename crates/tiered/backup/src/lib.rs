//! Backups of the cluster's state in the bucket, and the restore of a cluster from it (docs/restore.md).
//!
//! Tiered segments alone make no cluster. So a backup adds the metadata, the committed offsets and the log
//! starts. [`restore`] reads all of this, and prepares the first node of a new cluster.
//!
//! Each *incarnation* of a cluster has its own backup. Its id is the topic id of `__remote_log_metadata`,
//! which is new after each format and each restore. So an empty cluster never overwrites the backup of a lost
//! one.

mod access;
mod ceilings;
mod contents;
mod counts;
mod health;
mod logs;
mod positions;
pub mod restore;
mod writer;

pub use access::AccessBackup;
pub use ceilings::IdCeilings;
pub use counts::BackupCounts;
pub use logs::{CompactedCounts, CompactedParts, Refills, start_compacted};
pub use writer::{BackupParts, start};
