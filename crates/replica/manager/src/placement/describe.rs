//! The contents (DescribeLogDirs) and the health of each log directory.

use std::{path::PathBuf, sync::atomic::Ordering, time::Duration};

use ottla_metadata::{directory, feature};
use ottla_types::TopicPartition;

use crate::{
    DiskCall,
    log_dirs::{Dir, Dirs},
    registry::ReplicaRegistry,
    settings::is_cordoned,
};

/// An online log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedDir {
    /// Path of the directory.
    pub path: PathBuf,
    /// The logs and future logs in the directory, sorted by name.
    pub logs: Vec<DescribedLog>,
    /// Size of the volume in bytes; `None` if the system does not report it.
    pub total_bytes: Option<u64>,
    /// Free space of the volume in bytes.
    pub usable_bytes: Option<u64>,
    /// True if the directory gets no new replicas (KIP-1066).
    pub is_cordoned: bool,
}

/// A log in a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedLog {
    /// The log's partition.
    pub name: TopicPartition,
    /// Size of all segments in bytes.
    pub size: u64,
    /// Number of missing offsets: up to the high watermark, or for a future log up to the current log's end.
    pub lag: i64,
    /// True for a future log, which will replace the log in another directory.
    pub is_future: bool,
}

/// Health of an online log directory. All counters start at 0 when the process starts.
#[derive(Clone, Debug, PartialEq)]
pub struct DirStatus {
    /// Path of the directory.
    pub path: PathBuf,
    /// Size of the volume and its free space in bytes; `None` if they are not known.
    pub space: Option<(u64, u64)>,
    /// True if producers are refused because the disk is full.
    pub is_full: bool,
    /// Bytes of the journal that are in use, in steps of 1 MiB.
    pub journal_bytes: usize,
    /// True if the disk is hung, or still recovering from a hang. A disk that is only stalled does not count.
    pub hangs: bool,
    /// Number and total duration of the slow disk operations of each kind (read, write, sync, create).
    pub slow_calls: [(DiskCall, (u64, Duration)); DiskCall::ALL.len()],
    /// Progress of the current scrub pass, from 0 to 1. It stays at 1 until the next pass begins.
    pub scrub_progress: f64,
    /// Bytes that the scrub has verified.
    pub scrubbed_bytes: u64,
    /// Passes that the scrub has completed.
    pub scrub_passes: u64,
    /// Seconds for which the scrub, compaction and backlog reads have paused in favor of client traffic.
    pub throttled_seconds: f64,
    /// Number of corrupt ranges that were found.
    pub corruption_found: u64,
    /// Number of corrupt ranges that were repaired or deleted.
    pub corruption_repaired: u64,
    /// Replicas whose repair is not complete.
    pub corrupt_replicas: usize,
}

impl DirStatus {
    /// Reads only memory, so a hung disk does not delay it.
    pub(crate) fn of(dir: &Dir) -> Self {
        let counts = &dir.scrub_metrics;
        Self {
            path: dir.path().to_path_buf(),
            space: dir.space().measured(),
            is_full: !dir.space().accepts_producer_appends(),
            journal_bytes: dir.storage.journal_bytes(),
            hangs: dir.hangs(),
            slow_calls: DiskCall::ALL.map(|call| (call, dir.activity.slow.totals(call))),
            scrub_progress: f64::from_bits(counts.progress.load(Ordering::Relaxed)),
            scrubbed_bytes: counts.scrubbed.get(),
            scrub_passes: counts.passes.get(),
            throttled_seconds: dir.storage.background().throttled_time().as_secs_f64(),
            corruption_found: counts.found.get(),
            corruption_repaired: counts.repaired.get(),
            corrupt_replicas: counts.corrupt.load(Ordering::Relaxed),
        }
    }
}

/// Describes the online log directories, in the order of `log.dirs`. `is_selected` selects the partitions.
pub(crate) fn describe(
    dirs: &Dirs,
    registry: &ReplicaRegistry,
    is_selected: impl Fn(&TopicPartition) -> bool,
) -> Vec<DescribedDir> {
    let config = registry.config();
    let has_cordons = registry.image().feature_level(feature::METADATA_VERSION) >= directory::CORDON_LEVEL;
    // Maps the number of each log directory to its index in `described`, unless it is offline or hangs.
    let mut positions = vec![None; dirs.opened().len()];
    let mut described = Vec::with_capacity(dirs.opened().len());
    for dir in dirs.online().filter(|dir| !dir.hangs()) {
        let space =
            dir.activity.run_read(|| dir.storage.space()).inspect_err(|error| tracing::warn!("{error}")).ok();
        positions[dir.number] = Some(described.len());
        described.push(DescribedDir {
            path: dir.path().to_path_buf(),
            logs: Vec::new(),
            total_bytes: space.map(|(total, _)| total),
            usable_bytes: space.map(|(_, usable)| usable),
            is_cordoned: has_cordons && is_cordoned(&config, dir.path()),
        });
    }
    registry.each(|replica| {
        if !is_selected(&replica.name) || replica.location().dir.hangs() {
            return;
        }
        let view = replica.view();
        let location = replica.location();
        let mut add = |dir: usize, size, lag: i64, is_future| {
            if let Some(at) = positions[dir] {
                let name = replica.name.clone();
                described[at].logs.push(DescribedLog { name, size, lag: lag.max(0), is_future });
            }
        };
        add(location.dir.number, location.reader.size(), view.high_watermark - view.log_end, false);
        // If the disk is stalled, the future log is omitted rather than waiting for the replica's lock.
        if let Some(future) = replica.future_log() {
            add(future.dir.number, future.reader.size(), view.log_end - future.reader.log_end(), true);
        }
    });
    for dir in &mut described {
        dir.logs.sort_by(|a, b| a.name.cmp(&b.name));
    }
    described
}
