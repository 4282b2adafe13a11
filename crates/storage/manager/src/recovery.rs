//! Loads logs at startup and recovers them after a crash, like Kafka's `LogLoader`.
//!
//! Recovery trusts a log's checkpoint, which is its state as last written to the RocksDB store, up to its
//! recovery point, and verifies the batches after it. If synced records are missing, the log stays "closed":
//! its files are left unchanged, and an empty placeholder log stands in for them (ADR 0024 and 0081). For
//! that reason, a torn write at the end of a log is only truncated once recovery has decided to open the log.
//!
//! - `load` runs the steps below for each log. Begin reading here.
//! - `examine` compares a log's files with its checkpoint.
//! - `restored_segments` handles segments before the log start offset, which an operator may have restored.
//! - `rebuild` rebuilds the list of segments and their indexes.
//! - `header_repair` restores corrupt batch headers that no index covers yet.
//! - `cleanup` truncates and removes files once the log is known to open.
//! - `producers` restores the producer state from a snapshot and the batches after it.
//! - `loss` records that a log has lost records, and finds logs whose directories are missing.
//! - `loader` defines the callbacks through which the caller receives the logs.

mod cleanup;
mod epochs;
pub(crate) mod examine;
mod header_repair;
pub(crate) mod load;
pub(crate) mod loader;
pub(crate) mod loss;
pub(crate) mod producers;
mod rebuild;
mod restored_segments;
