//! Finds corrupt batches in the background, and repairs or discards them.
//!
//! Every batch is covered by checksums (`segment/checksums.rs`), which reads verify (`log/reader/verify.rs`).
//! A corrupt batch is replaced with a copy from another replica (ADR 0027). If no copy exists, an operator
//! can salvage the rest of the log (ADR 0081).
//!
//! - `scrub` verifies all segments periodically, bypassing the page cache.
//! - `repair` overwrites corrupt batches with intact copies.
//! - `unconfirmed` reads such copies from closed logs and `-stray` directories.
//! - `salvage` replaces lost records with empty batches.
//! - `lost_markers` decides the transactions whose markers a salvage may have discarded.
//! - `insert` writes a new segment in place of lost segment files.

mod insert;
mod lost_markers;
pub(crate) mod repair;
pub(crate) mod salvage;
pub(crate) mod scrub;
mod unconfirmed;
