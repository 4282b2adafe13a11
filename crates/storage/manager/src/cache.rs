//! Memory that serves reads, and its limits.
//!
//! Consumers that keep up are served from the tail cache, which holds the newest batches of a log directory.
//! Consumers that lag are served from the page cache, within a read-ahead budget (ADR 0050).
//!
//! - `tail` holds and evicts the newest batches.
//! - `demand` sizes the tail cache by the lag of its readers.
//! - `buffers` accounts for the buffers that the cache and its readers keep alive.
//! - `pin` accounts for a network buffer once, however many cached batches are slices of it.
//! - `read_ahead` limits the bytes that wait in the page cache for a response.

mod buffers;
mod demand;
pub(crate) mod pin;
pub(crate) mod read_ahead;
pub(crate) mod tail;
