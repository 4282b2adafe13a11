//! Backups of compacted topics, which tiered storage cannot take (ADR 0042).
//!
//! The leader of a partition stores its committed batches in *chunks*. A *series* of chunks begins with a
//! copy of the whole log, and continues with the new batches of each round.
//!
//! | Part | Task |
//! |---|---|
//! | `chunk` | pure: names and bytes of the objects |
//! | `series` | pure: finds the series in a listing, and those that can be deleted |
//! | `plan` | pure: decides whether a leader continues a series, or begins a new one |
//! | `task`, `leader`, `source` | run the rounds, back up one partition, and read its log |
//! | `unused` | deletes the backups of topics that are no longer compacted |
//! | `restore` | chooses intact chunks, and writes them into a new log, or into a held replica |

mod chunk;
mod counts;
mod leader;
mod plan;
mod restore;
mod series;
mod source;
mod task;
#[cfg(test)]
mod tests;
mod unused;

use ottla_config::TopicConfig;
use ottla_types::is_protected_topic;

pub(crate) use self::restore::Logs;
pub use self::{
    counts::CompactedCounts,
    restore::Refills,
    task::{CompactedParts, start_compacted},
};

/// True if the leaders of this topic back up its records. A tiered topic is never compacted.
pub(crate) fn is_backed_up(topic: &str, config: &TopicConfig) -> bool {
    config.cleanup_compact && !is_protected_topic(topic)
}
