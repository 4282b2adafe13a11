//! One directory of `log.dirs`: its lock, its identity, its RocksDB database ("the store") and its logs.
//!
//! [`LogDir`] does the work of Kafka's `LogManager` for a single directory. This file opens the directory,
//! loads its logs through [`crate::recovery`], and closes it.
//!
//! - `logs` creates, renames and removes logs.
//! - `checkpointing` writes the checkpoints of all changed logs, and Kafka's checkpoint files.
//! - `group_commit` makes many logs durable with one write to the journal.
//! - `reserve` reserves space, so that the store can still write on a full disk.
//! - `stray` keeps segments in `-stray` directories if they may hold the only copy of their records.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering},
    },
};

use ottla_types::{Clock, METADATA_TOPIC, TopicId, TopicPartition};
use parking_lot::Mutex;

use crate::{
    cache::tail::TailCache,
    config::DirOptions,
    disk::{
        background::BackgroundThrottle, deleter::Deleter, meta_properties::MetaProperties,
        parallel::in_parallel, shared_sync::SharedSync, space::space, sync_failure::SyncFailureFlag,
    },
    error::StorageError,
    journal::{
        Journal,
        replay::{Replay, StoredJournal},
    },
    log::{
        dir_state::{self, CleanedFile},
        reader::{LogReader, SharedDir},
    },
    names::{self, RetiredDirKind},
    recovery::{
        examine::LogLocation,
        load,
        loader::{LoadReport, Loader},
        loss,
    },
    segment::{file_cache::FileCache, write_behind::WriteBehind},
    store::{
        Store,
        clean_shutdown::{self, LastShutdown, StartupState},
        corruption, format,
    },
};

pub use self::group_commit::JournalWrite;

mod checkpointing;
mod group_commit;
mod logs;
mod reserve;
pub(crate) mod stray;

/// One directory of `log.dirs`. Clones are cheap. The directory stays locked until the last clone and the
/// last log are dropped.
#[derive(Clone, Debug)]
pub struct LogDir {
    pub(crate) shared: Arc<SharedDir>,
}

impl LogDir {
    /// Opens a formatted directory and locks it against other processes of Ottla and Kafka. Replays its
    /// journal.
    ///
    /// # Errors
    /// [`StorageError::NotFormatted`], [`StorageError::Locked`], an error of
    /// [`check_format`](crate::check_format), or another [`StorageError`] if the disk fails.
    pub fn open(
        path: impl Into<PathBuf>,
        options: DirOptions,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, StorageError> {
        let path = path.into();
        let meta =
            MetaProperties::read(&path)?.ok_or_else(|| StorageError::NotFormatted { path: path.clone() })?;
        let lock = clean_shutdown::lock(&path)?;
        format::check_format(&path)?;
        let journal = StoredJournal::read(&path)?;
        reserve::free(&path)?;
        let store = corruption::open_or_replace(&path, clock.wall().0)?;
        let kafka_checkpoints = dir_state::read_kafka_checkpoints(&path)?;
        let has_logs = !kafka_checkpoints.recovery_points.is_empty();
        let StartupState { last_shutdown, broker_epoch } = clean_shutdown::begin(&path, &store, has_logs)?;
        let losses = loss::read_all(&store)?;
        let files = FileCache::new(options.max_open_files);
        let sync_failure = SyncFailureFlag::new(lock, last_shutdown == LastShutdown::KafkaUncleanOrUnknown);
        let replay =
            Replay { dir: &path, store: &store, sync_failure: &sync_failure, threads: files.max_threads() };
        let shared = SharedDir {
            journal: Journal::new(&path, journal.replay(&replay)?),
            cleaned_file: Mutex::new(CleanedFile {
                names: kafka_checkpoints.cleaned.keys().cloned().collect(),
                outdated: false,
            }),
            kafka_checkpoints,
            path,
            meta,
            store,
            background: BackgroundThrottle::new(Arc::clone(&clock)),
            clock,
            flushes: options.flushes,
            verify_interval: options.verify_interval,
            files,
            tail_cache: TailCache::new(options.tail_bytes),
            read_ahead: options.read_ahead,
            write_behind: WriteBehind::default(),
            use_dontcache: AtomicBool::new(true),
            use_direct_io: AtomicBool::new(true),
            dirty: Mutex::default(),
            checkpointing: Mutex::default(),
            last_shutdown,
            losses,
            recovery_threads: AtomicUsize::new(options.recovery_threads),
            previous_broker_epoch: broker_epoch,
            logs: Mutex::default(),
            sealed_indexes: Mutex::default(),
            store_unsynced: Mutex::new(true),
            deleter: Deleter::default(),
            name_counter: AtomicU32::new(0),
            dir_sync: SharedSync::default(),
            truncation_sync: SharedSync::default(),
            high_watermarks_file: dir_state::HighWatermarksFile::default(),
            sync_failure,
        };
        let dir = Self { shared: Arc::new(shared) };
        format::reset(dir.path());
        dir.reserve_for_shutdown();
        Ok(dir)
    }

    /// Returns the directory's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.shared.path
    }

    /// Returns the segments whose write-back has not started yet.
    #[must_use]
    pub fn write_behind(&self) -> &WriteBehind {
        &self.shared.write_behind
    }

    /// Returns the throttle for background I/O on the directory's disk.
    #[must_use]
    pub fn background(&self) -> &BackgroundThrottle {
        &self.shared.background
    }

    /// Returns the size of the directory's volume and its free space, both in bytes.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails.
    pub fn space(&self) -> Result<(u64, u64), StorageError> {
        space(self.path())
    }

    /// Writes and syncs one byte to detect a hung disk: the call blocks for as long as the disk hangs. Errors
    /// are ignored, because other operations report them too.
    pub fn probe(&self) {
        self.shared.sync_failure.probe();
    }

    /// Returns the identity that was written when the directory was formatted.
    #[must_use]
    pub fn meta(&self) -> &MetaProperties {
        &self.shared.meta
    }

    /// Returns the RocksDB database of the directory. In the metadata log dir, its column family
    /// [`Family::Raft`](crate::Family::Raft) holds raft's log.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.shared.store
    }

    /// True if the last broker that used the directory, Ottla or Kafka, shut down cleanly.
    #[must_use]
    pub fn was_clean(&self) -> bool {
        matches!(self.shared.last_shutdown, LastShutdown::Clean | LastShutdown::KafkaClean)
    }

    /// Returns the broker epoch from the last clean shutdown (KIP-966), or `None` if the last run did not end
    /// cleanly.
    #[must_use]
    pub fn previous_broker_epoch(&self) -> Option<i64> {
        self.shared.previous_broker_epoch
    }

    /// Returns the number of threads that a job over many logs may use for blocking disk I/O. See
    /// [`in_parallel`].
    #[must_use]
    pub fn max_threads(&self) -> usize {
        self.shared.files.max_threads()
    }

    /// Returns the clock that the directory was opened with.
    #[must_use]
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.shared.clock
    }

    /// Sets the number of threads for [`load`](Self::load). With 0, it is derived from the number of logs.
    pub fn set_recovery_threads(&self, threads: usize) {
        self.shared.recovery_threads.store(threads, Ordering::Relaxed);
    }

    /// Opens every log except the metadata log, on several threads, and passes each to `loader`. Directories
    /// of removed logs are deleted in the background. Directories without records, left by an interrupted
    /// creation, are removed. Files and other directories are ignored, such as those that end in `-stray`.
    ///
    /// # Errors
    /// The first [`StorageError`]. The log directory cannot be used afterwards.
    pub fn load(&self, loader: &dyn Loader) -> Result<LoadReport, StorageError> {
        let mut locations = Vec::new();
        let path = &self.shared.path;
        for entry in fs::read_dir(path).map_err(StorageError::io("list", path))? {
            let entry = entry.map_err(StorageError::io("list", path))?;
            let name = entry.file_name();
            let Some(name) = name.to_str() else { continue };
            if !is_dir(&entry) {
                continue;
            }
            if names::parse_deleted(name).is_some() {
                self.shared.deleter.delete(path.join(name), Vec::new());
                continue;
            }
            let partition = names::parse_partition(name).filter(|partition| partition.to_string() == name);
            let location = match (partition, names::parse_future(name)) {
                (Some(partition), _) => LogLocation { partition, future: None },
                (None, Some(partition)) => LogLocation { partition, future: Some(name.to_owned()) },
                (None, None) if name.ends_with(names::DELETED) => {
                    let path = path.join(name);
                    tracing::warn!(path = %path.display(), "ignoring a directory that is not a removed log");
                    continue;
                }
                (None, None) => continue,
            };
            if &*location.partition.topic != METADATA_TOPIC {
                locations.push(location);
            }
        }
        self.remove_duplicate_logs(&mut locations)?;
        let threads = self.shared.recovery_threads.load(Ordering::Relaxed);
        let report = load::load_all(&self.shared, &locations, loader, threads)?;
        self.shared.sync_failure.on_logs_verified();
        // A directory whose files were deleted looks like an interrupted creation and has been removed, so
        // its log counts as missing.
        let is_loaded = |location: &&LogLocation| {
            self.shared.is_known(&location.partition) || location.path(&self.shared).exists()
        };
        let present = locations.iter().filter(is_loaded).map(|location| &location.partition).collect();
        loss::missing(&self.shared, &present)?.into_iter().for_each(|log| loader.missing(log));
        if !self.shared.last_shutdown.was_ottla() {
            // Without checkpoints, the next startup could not tell gaps left by compaction from lost records.
            self.checkpoint().map(drop).or_else(StorageError::ignore_if_temporary)?;
            clean_shutdown::take_over(&self.shared.store).or_else(StorageError::ignore_if_temporary)?;
        }
        self.write_cleaned_offsets()?;
        self.shared.correct_loaded_high_watermarks()?;
        Ok(report)
    }

    /// Removes additional copies of a partition, because the store has only one set of entries per partition.
    fn remove_duplicate_logs(&self, locations: &mut Vec<LogLocation>) -> Result<(), StorageError> {
        locations.sort_by(|a, b| (&a.partition, &a.future).cmp(&(&b.partition, &b.future)));
        let mut kept: Vec<LogLocation> = Vec::with_capacity(locations.len());
        for location in locations.drain(..) {
            match (kept.last(), &location.future) {
                (Some(first), Some(future)) if first.partition == location.partition => {
                    let from = self.shared.path.join(future);
                    tracing::warn!(path = %from.display(), "removing a second copy of the partition in this log dir");
                    self.delete_dir(&from, &location.partition, TopicId::ZERO)?;
                }
                _ => kept.push(location),
            }
        }
        *locations = kept;
        Ok(())
    }

    /// Deletes a directory that is not an open log in the background. If the deletion is interrupted, the
    /// `-delete` suffix makes the next startup finish it.
    fn delete_dir(&self, dir: &Path, name: &TopicPartition, topic_id: TopicId) -> Result<(), StorageError> {
        let to = self.shared.retired_path(name, topic_id, RetiredDirKind::Delete);
        fs::rename(dir, &to).map_err(StorageError::io("rename", dir))?;
        self.shared.deleter.delete(to, Vec::new());
        Ok(())
    }

    /// Returns the bytes that the tail cache keeps in memory.
    #[must_use]
    pub fn tail_bytes(&self) -> usize {
        self.shared.tail_cache.used()
    }

    /// Restores the marker of the last clean shutdown. Call this if startup is aborted before any partition
    /// is loaded, because the next startup would otherwise run a recovery.
    ///
    /// # Errors
    /// [`StorageError`] if the disk or the store fails.
    pub fn restore_marker(&self) -> Result<(), StorageError> {
        let SharedDir { path, store, last_shutdown, previous_broker_epoch, .. } = &*self.shared;
        let epoch = previous_broker_epoch.unwrap_or(-1);
        match last_shutdown {
            LastShutdown::Clean => clean_shutdown::end(path, store, epoch),
            LastShutdown::KafkaClean => clean_shutdown::write_marker(path, epoch).map(drop),
            LastShutdown::Unclean | LastShutdown::KafkaUncleanOrUnknown => Ok(()),
        }
    }

    /// Syncs all open logs in parallel. Call it before closing many logs, because
    /// [`Log::close`](crate::Log::close) would sync them one at a time.
    ///
    /// # Errors
    /// The first [`StorageError`]. The other logs are still synced.
    pub fn sync_logs(&self) -> Result<(), StorageError> {
        let mut logs = self.open_logs();
        logs.retain(|log| log.recovery_point() < log.log_end());
        in_parallel(logs, self.max_threads(), |log| log.sync_up_to(log.log_end()).map(drop))
            .into_iter()
            .collect()
    }

    fn open_logs(&self) -> Vec<Arc<LogReader>> {
        self.shared.logs.lock().values().filter_map(|registered| registered.reader.upgrade()).collect()
    }

    /// Writes the marker of a clean shutdown, for this broker and for Kafka. The caller should have closed
    /// every log; open logs are synced here. The directory stays locked until the last clone is dropped.
    ///
    /// # Errors
    /// [`StorageError`] if the disk or the store fails. The next startup then runs a recovery.
    pub fn close(self, broker_epoch: i64) -> Result<(), StorageError> {
        self.free_reserves_for_shutdown()?;
        self.sync_logs()?;
        self.checkpoint_journal(self.max_threads(), &|| false)?;
        self.shared.journal.close();
        format::reset(self.path());
        self.open_logs().iter().for_each(LogReader::mark_dirty);
        self.checkpoint()?;
        self.write_kafka_checkpoints()?;
        self.shared.deleter.finish();
        clean_shutdown::end(&self.shared.path, &self.shared.store, broker_epoch)?;
        self.shared.store.quiesce();
        // Reserve the space again, because other programs may fill the disk before the next startup. The
        // shutdown is clean even if this fails.
        drop(self.allocate_reserve());
        Ok(())
    }
}

/// True for directories and for symbolic links to them. A dangling link also counts, because its log may be
/// on a disk that is not mounted, and must not be replaced by an empty one.
fn is_dir(entry: &fs::DirEntry) -> bool {
    match entry.file_type() {
        Ok(kind) if kind.is_symlink() => !fs::metadata(entry.path()).is_ok_and(|target| !target.is_dir()),
        Ok(kind) => kind.is_dir(),
        Err(_) => true,
    }
}
