//! Rules and formats of tiered storage (KIP-405, docs/adr/0032).
//!
//! The topic `__remote_log_metadata` holds a [`Record`] for each state change of a remote segment, and each
//! broker applies these records to its [`Catalog`]. The [`Segments`] of a partition then determine what is
//! uploaded, what expires, and which segment holds an offset. The objects in the bucket have the same layout
//! as those of Aiven's tiered storage plug-in for Kafka, which this crate calls "the plug-in".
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

pub use catalog::{Applied, BatchMark, Catalog, Found, Rewrite, Segments, SnapshotHead};
pub use plan::{CopyLag, LocalLog};
pub use record::{Change, Record, metadata_partition};
pub use segment::{RemoteSegment, SegmentId, SegmentState};

/// Reason why bytes of a record or an object cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FormatError(pub String);

/// Returns an error with the message `fault`, unless `holds` is true.
fn require(holds: bool, fault: &str) -> Result<(), FormatError> {
    if holds { Ok(()) } else { Err(FormatError(fault.to_owned())) }
}
