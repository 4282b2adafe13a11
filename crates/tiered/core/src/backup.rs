//! Names, formats and deletions of backups. `ottla-backup` is the driver.
//!
//! - The cluster's state is in [`object`]s, of which each part keeps some [`generations`].
//! - A compacted partition is in a [`series`] of [`chunk`]s (ADR 0042). Its leader follows a [`plan`].

pub mod chunk;
pub mod generations;
mod history;
pub mod object;
pub mod plan;
pub mod series;
#[cfg(test)]
mod tests;
