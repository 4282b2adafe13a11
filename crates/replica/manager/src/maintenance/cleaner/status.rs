//! State of the log cleaner, for metrics.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use super::Cleaner;

/// A retry delay above this many milliseconds means that the log is not cleaned until it is repaired or the
/// broker restarts.
const NEVER_MS: i64 = i64::MAX / 4;

/// State of the log cleaner.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CleanerStatus {
    /// Highest dirty ratio of any log, from 0 to 1.
    pub max_dirty_ratio: f64,
    /// Time in milliseconds since the cleaner last searched for dirty logs.
    pub since_last_run_ms: i64,
    /// Duration of the last cleaning.
    pub last_duration: Duration,
    /// Bytes after the last cleaning, divided by the bytes before.
    pub last_recopy_ratio: f64,
    /// Number and total size in bytes of the corrupt logs that are no longer cleaned, by log directory.
    pub uncleanable: BTreeMap<PathBuf, (usize, u64)>,
}

impl Cleaner {
    /// Returns the state of the log cleaner.
    pub(crate) fn status(&self) -> CleanerStatus {
        let now = self.registry.clock.ticks();
        let dirs = self.dirs.online().map(|dir| (dir.storage.path().to_owned(), (0, 0)));
        let mut uncleanable: BTreeMap<PathBuf, (usize, u64)> = dirs.collect();
        let state = self.state.lock();
        for (id, _) in state.failed.iter().filter(|(_, failure)| failure.retry.since(now) > NEVER_MS) {
            let Some(replica) = self.registry.by_id(*id) else { continue };
            let (count, bytes) =
                uncleanable.entry(replica.location().dir.storage.path().to_owned()).or_default();
            *count += 1;
            *bytes += replica.size();
        }
        CleanerStatus {
            max_dirty_ratio: state.max_ratio,
            since_last_run_ms: now.since(state.listed),
            last_duration: state.last_duration,
            last_recopy_ratio: state.last_recopy_ratio,
            uncleanable,
        }
    }
}
