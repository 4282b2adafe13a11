//! The disk I/O of log compaction: reads sealed segments and replaces them with a cleaned one.
//!
//! `ottla-storage-core` decides which records to keep, and the cleaner threads are in
//! `ottla-replica-manager`.
//!
//! - `sealed` reads whole segments in order. Tiered storage also uses it for uploads.
//! - `rewrite` swaps the new segment in, with Kafka's `.cleaned` and `.swap` files.
//! - `block_writer` writes the new segment with direct I/O.
//! - `transfers` lets the caller throttle the reads and writes.

mod block_writer;
pub(crate) mod rewrite;
pub(crate) mod sealed;
pub(crate) mod transfers;
