//! The names and formats of backup objects, and the rules for deleting them. `ottla-backup` is the driver.
//!
//! - The cluster's state is divided into sections, such as the metadata, each of which is stored as an
//!   [`object`]. Several [`generations`] of each section are kept.
//! - A compacted partition is stored as a [`series`] of [`chunk`]s (ADR 0042). [`plan`] decides what its
//!   leader writes next.

pub mod chunk;
pub mod generations;
mod history;
pub mod object;
pub mod plan;
pub mod series;
#[cfg(test)]
mod tests;
