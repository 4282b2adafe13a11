//! Rules and formats of tiered storage (KIP-405, docs/adr/0032).
//!
//! The topic `__remote_log_metadata` holds a [`SegmentRecord`] for each state change of a remote segment, and
//! each broker applies these records to its [`Catalog`]. The [`PartitionSegments`] of a partition then
//! determine what is uploaded, what expires, and which segment holds an offset. The objects in the bucket
//! have the same layout as those of Aiven's tiered storage plug-in for Kafka, which this crate calls "the
//! plug-in".
//!
//! This crate has no files, no clock and no tasks. `ottla-tiered-manager` is its driver.

pub mod backup;
mod catalog;
pub mod description;
pub mod format;
pub mod indexes;
pub mod manifest;
pub mod names;
pub mod owner;
mod plan;
mod record;
pub mod repair;
#[cfg(test)]
mod samples;
pub mod scan;
mod segment;
pub mod sweep;

pub use catalog::{
    BatchIdentity, Catalog, CatalogProgress, PartitionSegments, Rewrite, SegmentRange, SnapshotHeader,
};
pub use plan::{CopyLag, LocalLog};
pub use record::{SegmentRecord, SegmentStateChange, metadata_partition};
pub use segment::{RemoteSegment, SegmentId, SegmentState};

/// Reason why bytes of a record or an object cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FormatError(pub String);

/// Returns an error with the message `message`, unless `holds` is true.
fn require(holds: bool, message: &str) -> Result<(), FormatError> {
    if holds { Ok(()) } else { Err(FormatError(message.to_owned())) }
}
