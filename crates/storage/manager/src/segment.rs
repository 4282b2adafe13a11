//! Segment files and their indexes, the counterpart of Kafka's `LogSegment`.
//!
//! A segment is a `.log` file of record batches in Kafka's format. Its sparse index replaces Kafka's offset
//! and time indexes, and also holds checksums. These modules work on files, while [`crate::log`] keeps the
//! list of a partition's segments.
//!
//! - `scan` reads the batches of a file in order.
//! - `write` writes batches to a file.
//! - `write_behind` starts the write-back of appended bytes in the background.
//! - `index` maps offsets and timestamps to positions in the file.
//! - `checksums` finds corrupt batches between two index entries.
//! - `recently_verified` tracks the byte ranges that reads need not verify again.
//! - `file_cache` limits the number of open files.
//! - `partition_files` lists a partition's directory, and cleans up after interrupted compactions and
//!   deletions.
//! - `inspect` reads files without locking or changing them, for offline checks.

pub(crate) mod checksums;
pub(crate) mod file_cache;
pub(crate) mod index;
pub mod inspect;
pub(crate) mod partition_files;
pub(crate) mod recently_verified;
pub(crate) mod scan;
pub(crate) mod write;
pub(crate) mod write_behind;
