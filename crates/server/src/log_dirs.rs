//! Opens the log directories. `storage_tool` has already checked that they belong to this node.

use std::{path::PathBuf, sync::Arc};

use anyhow::{Result, bail};
use ottla_config::{BrokerConfig, MemoryPool};
use ottla_metrics::Metrics;
use ottla_storage::{DirOptions, LogDir, ReadAheadBudget, StorageError};
use ottla_types::{Clock, millis};
use tracing::{error, warn};

use crate::open_files;

/// The log directories of this node.
pub(crate) struct OpenDirs {
    /// The open log directories, in the order of `log.dirs`.
    pub(crate) all: Vec<LogDir>,
    /// Paths of the log directories that could not be opened.
    pub(crate) offline: Vec<PathBuf>,
    /// The directory that holds the metadata log.
    pub(crate) metadata: LogDir,
}

impl OpenDirs {
    pub(crate) fn cluster_id(&self) -> &str {
        &self.metadata.meta().cluster_id
    }

    /// Restores the clean-shutdown markers when startup is aborted, so that the next startup needs no
    /// recovery.
    pub(crate) fn restore_clean_markers(&self) {
        let metadata =
            Some(&self.metadata).filter(|dir| self.all.iter().all(|other| other.path() != dir.path()));
        restore_markers(self.all.iter().chain(metadata));
    }
}

fn restore_markers<'a>(dirs: impl IntoIterator<Item = &'a LogDir>) {
    for dir in dirs {
        if let Err(error) = dir.restore_marker() {
            warn!(
                "Cannot restore the clean-shutdown marker in {}, so the next startup recovers its logs: {error}",
                dir.path().display()
            );
        }
    }
}

/// Opens all log directories. As in Kafka, a directory that cannot be opened is marked offline as long as
/// another one works. Startup fails if the metadata directory cannot be opened, or if another process uses a
/// directory.
pub(crate) fn open(config: &BrokerConfig, clock: &Arc<dyn Clock>, metrics: &Metrics) -> Result<OpenDirs> {
    let options = DirOptions { flushes: metrics.log_flushes.clone(), ..options(config) };
    metrics.memory.add(MemoryPool::ReadAhead.name(), &options.read_ahead, ReadAheadBudget::used);
    let mut all = Vec::new();
    let mut offline = Vec::new();
    let metadata_path = absolute(&config.dirs.metadata_log_dir);
    for path in config.dirs.log_dirs.iter().map(|path| absolute(path)) {
        match LogDir::open(&path, options.clone(), clock.clone()) {
            Ok(dir) => all.push(dir),
            Err(error) if path == metadata_path || is_fatal(&error) => {
                restore_markers(&all);
                return Err(error.into());
            }
            Err(error) => {
                error!("Log dir {} is offline: {error}", path.display());
                offline.push(path);
            }
        }
    }
    if all.is_empty() {
        bail!(
            "Shutdown broker because none of the specified log dirs from {} can be created or validated",
            config.dirs.log_dirs.join(", ")
        );
    }
    let metadata = match all.iter().find(|dir| dir.path() == metadata_path) {
        Some(dir) => dir.clone(),
        None => LogDir::open(metadata_path, options, clock.clone()).inspect_err(|_| restore_markers(&all))?,
    };
    Ok(OpenDirs { all, offline, metadata })
}

/// True if the error must abort startup because it is not a disk failure: the directory is locked or has too
/// new a format, or this process is out of file descriptors.
fn is_fatal(error: &StorageError) -> bool {
    matches!(error, StorageError::Locked { .. } | StorageError::OtherVersion { .. })
        || error.is_out_of_descriptors()
}

/// Returns the absolute path, as Kafka's tools show it.
pub(crate) fn absolute(path: &str) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| PathBuf::from(path))
}

fn options(config: &BrokerConfig) -> DirOptions {
    DirOptions {
        verify_interval: millis(config.dirs.verify_interval_ms),
        tail_bytes: usize::try_from(config.dirs.tail_cache_bytes).unwrap_or(0),
        recovery_threads: config.dirs.recovery_threads.unwrap_or(0),
        read_ahead: ReadAheadBudget::new(config.memory.of(MemoryPool::ReadAhead)),
        max_open_files: open_files::for_segments(config.dirs.log_dirs.len()),
        ..DirOptions::default()
    }
}
