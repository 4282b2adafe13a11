//! Settings of a log and of a log directory. The caller has already parsed and validated the values.

use std::{sync::Arc, time::Duration};

use ottla_metrics::Timings;

use crate::ReadAheadBudget;

/// The settings of one log, named after Kafka's topic configs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// `segment.bytes`: a segment is rolled before it would grow beyond this many bytes.
    pub segment_bytes: u32,
    /// `segment.ms`: a segment is rolled when a record arrives whose timestamp is this much later than the
    /// first record's.
    pub segment_ms: i64,
    /// Milliseconds subtracted from `segment_ms` for this log. The caller draws a random value up to
    /// `segment.jitter.ms`, so that not all logs roll at once.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`: a segment is rolled when Kafka's time index of this size would be full.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`: bytes of log between two index entries. Values below 1 KiB count as 1 KiB.
    pub index_interval_bytes: u32,
    /// `preallocate`: reserve `segment.bytes` on the disk when a segment begins. The file's size still shows
    /// only the written bytes.
    pub preallocate: bool,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3_600_000,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            preallocate: false,
        }
    }
}

/// Options for opening a log directory.
#[derive(Clone, Debug)]
pub struct DirOptions {
    /// Size in bytes of the tail cache, which holds the newest batches of all logs in the directory. 0
    /// disables the cache.
    pub tail_bytes: usize,
    /// The memory budget for backlog reads (reads of data that was not written or verified recently), shared
    /// by all log directories of the process.
    pub read_ahead: Arc<ReadAheadBudget>,
    /// Maximum number of open segment files. Beyond it, the least recently used files are closed. The broker
    /// derives this number from the process's limit on open files.
    pub max_open_files: usize,
    /// `num.recovery.threads.per.data.dir`. With 0, the number of threads is derived from the number of logs.
    pub recovery_threads: usize,
    /// Counts and times the syncs of logs.
    pub flushes: Arc<Timings>,
    /// `ottla.log.verify.interval.ms`: reads skip the verification of bytes that were written or verified
    /// within this time.
    pub verify_interval: Duration,
}

impl Default for DirOptions {
    fn default() -> Self {
        Self {
            tail_bytes: 32 << 20,
            read_ahead: ReadAheadBudget::new(512 << 20),
            max_open_files: 900,
            recovery_threads: 0,
            flushes: Arc::default(),
            verify_interval: Duration::from_secs(30),
        }
    }
}
