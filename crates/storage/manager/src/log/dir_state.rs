//! State that all logs of a log directory share. It is created when the directory is opened, and each log
//! reaches it through its `shared` field.
//!
//! [`DirState`] holds:
//!
//! - The *index store* (`store`), a RocksDB database. For each log it has the segment indexes, the producer
//!   snapshots, the log start offset, and a *checkpoint*, which describes the segments so that startup need
//!   not scan them. If a log lacks records that it had synced, the store also has an entry for that *loss*.
//! - The caches and throttles that share the disk and the memory among the logs: open files, the newest
//!   batches (`tail`), read-ahead, write-back and background I/O.
//! - The write-ahead journal.
//! - The list of logs, and the state of Kafka's checkpoint files, each of which covers all logs of the
//!   directory.
//!
//! Moving a log start or deleting a log does not sync the store by itself. Such changes go through
//! `commit_to_sync`, and a later `sync_store` makes them durable, so that many logs can share one sync.

use std::{
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering},
    },
};

use ottla_metrics::Timings;
use ottla_storage_core::recovery::LogLoss;
use ottla_types::{Clock, METADATA_TOPIC, Offset, TopicId, TopicPartition};
use parking_lot::Mutex;

use crate::{
    cache::{read_ahead::ReadAheadBudget, tail::TailCache},
    disk::{
        background::BackgroundThrottle, deleter::Deleter, meta_properties::MetaProperties,
        shared_sync::SharedSync, space::check_free_space, sync_failure::SyncFailureFlag, text,
    },
    error::StorageError,
    journal::Journal,
    names::{self, RetiredDirKind},
    segment::{file_cache::FileCache, index::Index, write_behind::WriteBehind},
    store::{Changes, Family, Store, clean_shutdown::LastShutdown},
};

/// Maximum number of sealed segments' indexes in memory, with up to 96 KiB each. Beyond it, the oldest is
/// dropped.
const SEALED_INDEXES: usize = 32;

/// Maximum size in bytes of a producer snapshot that is written even if that uses the reserved disk space.
const SMALL_SNAPSHOT: usize = 8 << 10;

/// The logs that lack records that they had synced, each with its topic id and the kind of loss.
pub(crate) type Losses = HashMap<TopicPartition, (TopicId, LogLoss)>;

/// State that all logs of a log directory share. `L` is the type of an open log, which is generic so that
/// this module does not depend on it.
pub(crate) struct DirState<L> {
    pub(crate) path: PathBuf,
    pub(crate) meta: MetaProperties,
    pub(crate) store: Store,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) flushes: Arc<Timings>,
    /// See [`DirOptions::verify_interval`](crate::DirOptions::verify_interval).
    pub(crate) verify_interval: std::time::Duration,
    pub(crate) files: FileCache,
    pub(crate) tail_cache: TailCache<L>,
    pub(crate) read_ahead: Arc<ReadAheadBudget>,
    pub(crate) background: BackgroundThrottle,
    pub(crate) write_behind: WriteBehind,
    pub(crate) journal: Journal<L>,
    /// True while reads of whole segments use `RWF_DONTCACHE`. Set to false if the kernel does not support
    /// the flag.
    pub(crate) use_dontcache: AtomicBool,
    /// True while compaction writes with `O_DIRECT`. Set to false if the file system does not support the
    /// flag.
    pub(crate) use_direct_io: AtomicBool,
    /// Logs that changed since their last checkpoint.
    pub(crate) dirty: Mutex<Vec<Weak<L>>>,
    /// Held while a checkpoint is collected and committed, and by operations that would invalidate it.
    pub(crate) checkpointing: Mutex<()>,
    pub(crate) cleaned_file: Mutex<CleanedFile>,
    pub(crate) last_shutdown: LastShutdown,
    /// Losses that earlier runs have stored.
    pub(crate) losses: Losses,
    /// Offsets from Kafka's checkpoint files, read when the directory was opened.
    pub(crate) kafka_checkpoints: KafkaCheckpoints,
    /// See [`DirOptions::recovery_threads`](crate::DirOptions::recovery_threads).
    pub(crate) recovery_threads: AtomicUsize,
    pub(crate) previous_broker_epoch: Option<i64>,
    pub(crate) logs: Mutex<BTreeMap<TopicPartition, RegisteredLog<L>>>,
    /// The indexes of sealed segments that are kept in memory, oldest first.
    pub(crate) sealed_indexes: Mutex<VecDeque<Arc<Index>>>,
    /// True if the index store may have unsynced log starts, losses or deletions, from this process or from a
    /// killed one.
    pub(crate) store_unsynced: Mutex<bool>,
    pub(crate) deleter: Deleter,
    /// Counter that makes directory names unique.
    pub(crate) name_counter: AtomicU32,
    /// Syncs the log directory after logs are created. Loaded logs count as new, because a killed process may
    /// not have synced their directory entries.
    pub(crate) dir_sync: SharedSync,
    /// Lets concurrent truncations share one sync of the store, because RocksDB would run their syncs one
    /// after the other.
    pub(crate) truncation_sync: SharedSync,
    pub(crate) high_watermarks_file: HighWatermarksFile,
    /// Holds the directory's lock file, and records in it whether a sync may have failed.
    pub(crate) sync_failure: SyncFailureFlag,
}

/// Offsets from Kafka's checkpoint files.
#[derive(Debug, Default)]
pub(crate) struct KafkaCheckpoints {
    pub(crate) recovery_points: HashMap<TopicPartition, Offset>,
    pub(crate) log_starts: HashMap<TopicPartition, Offset>,
    pub(crate) high_watermarks: HashMap<TopicPartition, Offset>,
    pub(crate) cleaned: HashMap<TopicPartition, Offset>,
}

/// State of `cleaner-offset-checkpoint`. Locked while the file is written.
#[derive(Debug, Default)]
pub(crate) struct CleanedFile {
    /// Partitions in the file.
    pub(crate) names: HashSet<TopicPartition>,
    /// True if the file is out of date.
    pub(crate) outdated: bool,
}

/// State of `replication-offset-checkpoint`.
#[derive(Debug, Default)]
pub(crate) struct HighWatermarksFile {
    /// Lets the truncations of many logs share one write.
    pub(crate) writes: SharedSync,
    /// Partitions whose high watermarks in the file may be too high. Each has a change counter, so that a
    /// write clears only the changes that it includes.
    pub(crate) too_high: Mutex<HashMap<TopicPartition, u64>>,
}

impl HighWatermarksFile {
    /// Records that a high watermark has decreased, or that its log was removed.
    pub(crate) fn record_lowered(&self, partition: &TopicPartition) {
        if &*partition.topic != METADATA_TOPIC {
            *self.too_high.lock().entry(partition.clone()).or_default() += 1;
            self.writes.record_change();
        }
    }
}

/// A log in the directory. After it is closed, only its last offsets are kept.
pub(crate) struct RegisteredLog<L> {
    pub(crate) reader: Weak<L>,
    pub(crate) closed: Option<CheckpointOffsets>,
}

/// One log's offsets for Kafka's checkpoint files.
#[derive(Clone, Copy)]
pub(crate) struct CheckpointOffsets {
    pub(crate) recovery_point: Offset,
    /// `None` if the log starts at the base offset of its first segment.
    pub(crate) log_start: Option<Offset>,
    pub(crate) high_watermark: Offset,
    pub(crate) cleaned: Offset,
}

impl<L> std::fmt::Debug for DirState<L> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DirState").field("path", &self.path).finish_non_exhaustive()
    }
}

impl<L> DirState<L> {
    /// Returns a number that makes the name of a directory unique.
    pub(crate) fn unique_dir_suffix(&self, topic_id: TopicId) -> u128 {
        let wall = u128::from(self.clock.wall().0.unsigned_abs());
        let counter = u128::from(self.name_counter.fetch_add(1, Ordering::Relaxed));
        topic_id.0.as_u128() ^ (wall << 32) ^ counter
    }

    /// Returns an unused path for a directory that is no longer a log.
    pub(crate) fn retired_path(&self, name: &TopicPartition, topic: TopicId, why: RetiredDirKind) -> PathBuf {
        self.path.join(names::retired_dir(name, self.unique_dir_suffix(topic), why))
    }

    /// True if the partition has a log, open or closed.
    pub(crate) fn is_known(&self, partition: &TopicPartition) -> bool {
        self.logs.lock().contains_key(partition)
    }

    /// True if the partition has an open log.
    pub(crate) fn is_open(&self, partition: &TopicPartition) -> bool {
        self.logs.lock().get(partition).is_some_and(|log| log.reader.strong_count() > 0)
    }

    /// Deletes the store's entries of a partition that has no open log.
    pub(crate) fn forget_closed(&self, partition: &TopicPartition) -> Result<(), StorageError> {
        if self.is_open(partition) { Ok(()) } else { self.commit_to_sync(self.deletions_for(partition)) }
    }

    /// Deletes a log's checkpoint from the store because it is no longer valid.
    pub(crate) fn forget_checkpoint(&self, partition: &TopicPartition) -> Result<(), StorageError> {
        let mut changes = self.store.changes();
        changes.delete(Family::Index, &names::checkpoint_key(partition));
        self.commit_to_sync(changes)
    }

    /// Writes changes that [`sync_store`](Self::sync_store) will sync.
    pub(crate) fn commit_to_sync(&self, changes: Changes<'_>) -> Result<(), StorageError> {
        changes.commit()?;
        *self.store_unsynced.lock() = true;
        Ok(())
    }

    /// Syncs all log starts and deletions in the store. Does nothing if they are synced.
    pub(crate) fn sync_store(&self) -> Result<(), StorageError> {
        let mut unsynced = self.store_unsynced.lock();
        if *unsynced {
            self.store.sync()?;
            *unsynced = false;
        }
        Ok(())
    }

    /// Returns the changes that delete all entries of a partition from the index store.
    pub(crate) fn deletions_for(&self, partition: &TopicPartition) -> Changes<'_> {
        let mut changes = self.store.changes();
        changes.delete(Family::Index, &names::checkpoint_key(partition));
        changes.delete(Family::Index, &names::log_start_key(partition));
        changes.delete(Family::Index, &names::loss_key(partition));
        for slot in [names::LATEST_SLOT, names::SYNCED_SLOT] {
            changes.delete(Family::Index, &names::snapshot_key(partition, slot));
        }
        // The chunks of the active index, the sealed indexes, and the aborted transactions.
        for family in *b"asz" {
            let (from, to) = names::key_range(family, partition);
            changes.delete_range(Family::Index, &from, &to);
        }
        changes
    }

    /// Keeps a sealed segment's index in memory for a while.
    pub(crate) fn keep_index(&self, index: &Arc<Index>) {
        let mut sealed = self.sealed_indexes.lock();
        if sealed.len() >= SEALED_INDEXES {
            sealed.pop_front();
        }
        sealed.push_back(Arc::clone(index));
    }

    /// True if the disk has enough free space to store a producer snapshot of this size. RocksDB needs space
    /// for several copies of it.
    pub(crate) fn has_room_for_producers(&self, bytes: usize) -> bool {
        bytes <= SMALL_SNAPSHOT || check_free_space(&self.path, 4 * bytes as u64).is_ok()
    }
}

pub(crate) fn read_kafka_checkpoints(path: &Path) -> Result<KafkaCheckpoints, StorageError> {
    let read = |name: &str| -> Result<HashMap<TopicPartition, Offset>, StorageError> {
        let Some(text) = text::read_optional(&path.join(name))? else { return Ok(HashMap::new()) };
        if text.is_empty() {
            return Ok(HashMap::new());
        }
        let entries = text::parse_offsets(&text).unwrap_or_else(|| {
            tracing::warn!(file = name, "ignoring a checkpoint file that cannot be parsed");
            Vec::new()
        });
        Ok(entries.into_iter().collect())
    };
    Ok(KafkaCheckpoints {
        recovery_points: read(names::RECOVERY_POINTS)?,
        log_starts: read(names::LOG_STARTS)?,
        high_watermarks: read(names::HIGH_WATERMARKS)?,
        cleaned: read(names::CLEANED)?,
    })
}
