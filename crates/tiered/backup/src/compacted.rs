//! Backups of compacted topics, which tiered storage does not support (ADR 0042).
//!
//! The leader of a partition stores its committed batches in objects called *chunks*. A *series* of chunks
//! begins with a copy of the whole log, and continues with the new batches of each *round*, which runs once
//! per backup interval. The rules and formats are in [`ottla_tiered_core::backup`].
//!
//! | Part | Task |
//! |---|---|
//! | `task`, `leader`, `source` | run the rounds, back up one partition, and read its log |
//! | `unused` | deletes the backups of topics that are no longer compacted |
//! | `restore` | selects intact chunks, and writes them to a new log |

mod leader;
mod restore;
mod source;
mod task;
mod unused;

use ottla_bucket::ObjectInfo;
use ottla_config::TopicConfig;
use ottla_tiered_core::backup::series::Series;
use ottla_types::is_protected_topic;

pub(crate) use self::{restore::CompactedLogs, task::run};

/// Returns the series in the listing of a partition's `directory`, the oldest first.
fn find_series(directory: &str, listed: &[ObjectInfo]) -> Vec<Series> {
    let objects = listed.iter().map(|object| (object.name.as_str(), object.size, object.modified));
    Series::find(directory, &objects.collect::<Vec<_>>())
}

/// True if the leaders of this topic back up its records. A tiered topic is never compacted.
pub(crate) fn is_backed_up(topic: &str, config: &TopicConfig) -> bool {
    config.cleanup_compact && !is_protected_topic(topic)
}
