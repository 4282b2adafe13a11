//! State that all logs of a dir share.

use std::{
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering},
    },
};

use ottla_metrics::Timings;
use ottla_types::{Clock, Offset, TopicId, TopicPartition};
use parking_lot::Mutex;

use crate::{
    delete::Deleter,
    fault::Fault,
    files::Files,
    index::Index,
    loss::Losses,
    meta::MetaProperties,
    names,
    reader::LogReader,
    start::Start,
    store::{Changes, Family, Store},
    tail::TailCache,
    text,
    witness::Witness,
};

/// Maximum number of sealed segments' indexes in memory, with up to 96 KiB each. Beyond it, the oldest is
/// dropped.
const SEALED_INDEXES: usize = 32;

/// State that all logs of a dir share.
pub(crate) struct Shared {
    pub(crate) path: PathBuf,
    pub(crate) meta: MetaProperties,
    pub(crate) store: Store,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) flushes: Arc<Timings>,
    /// See [`DirOptions::verify_interval`](crate::DirOptions::verify_interval).
    pub(crate) verify_interval: std::time::Duration,
    pub(crate) files: Files,
    pub(crate) tail: TailCache<LogReader>,
    /// True while appends and reads use `RWF_DONTCACHE`. Set to false if the kernel does not support the
    /// flag.
    pub(crate) dont_cache: AtomicBool,
    /// True while compaction writes with `O_DIRECT`. Set to false if the file system does not support the
    /// flag.
    pub(crate) direct: AtomicBool,
    /// Logs that changed since their last checkpoint.
    pub(crate) dirty: Mutex<Vec<Weak<LogReader>>>,
    /// Held while a checkpoint is collected and committed, and by operations that would invalidate it.
    pub(crate) checkpointing: Mutex<()>,
    pub(crate) cleaned_file: Mutex<CleanedFile>,
    pub(crate) start: Start,
    /// Losses that earlier runs have stored.
    pub(crate) losses: Losses,
    /// Offsets from Kafka's text files, read when the dir was opened.
    pub(crate) texts: Texts,
    /// See [`DirOptions::recovery_threads`](crate::DirOptions::recovery_threads).
    pub(super) recovery_threads: AtomicUsize,
    pub(super) previous_broker_epoch: Option<i64>,
    pub(super) logs: Mutex<BTreeMap<TopicPartition, Registered>>,
    pub(super) sealed: Mutex<VecDeque<Arc<Index>>>,
    /// True if the store may have unsynced log starts, histories or deletions, from this process or from a
    /// killed one.
    pub(super) unsynced: Mutex<bool>,
    pub(crate) deleter: Deleter,
    /// Counter that makes directory names unique.
    pub(super) names: AtomicU32,
    /// Holds the lock on the dir.
    pub(crate) witness: Witness,
}

/// Offsets from Kafka's checkpoint files.
#[derive(Debug, Default)]
pub(crate) struct Texts {
    pub(crate) recovery_points: HashMap<TopicPartition, Offset>,
    pub(crate) log_starts: HashMap<TopicPartition, Offset>,
    pub(crate) high_watermarks: HashMap<TopicPartition, Offset>,
    pub(crate) cleaned: HashMap<TopicPartition, Offset>,
}

/// State of `cleaner-offset-checkpoint`. Locked while the file is written.
#[derive(Debug, Default)]
pub(crate) struct CleanedFile {
    /// Partitions in the file.
    pub(super) names: HashSet<TopicPartition>,
    /// True if the file is out of date.
    pub(crate) outdated: bool,
}

/// A log of the dir, open or closed.
pub(super) struct Registered {
    pub(super) reader: Weak<LogReader>,
    pub(super) closed: Option<Line>,
}

/// One log's offsets for Kafka's checkpoint files.
#[derive(Clone, Copy)]
pub(super) struct Line {
    pub(super) recovery_point: Offset,
    /// `None` if the name of the first segment tells it.
    pub(super) log_start: Option<Offset>,
    pub(super) high_watermark: Offset,
    pub(super) cleaned: Offset,
}

impl Line {
    pub(super) fn of(reader: &LogReader) -> Self {
        let state = reader.state.read();
        Self {
            recovery_point: state.recovery_point,
            log_start: state
                .remote_start
                .or(Some(state.log_start).filter(|start| *start > state.segments[0].base)),
            high_watermark: reader.high_watermark.load(Ordering::Relaxed),
            cleaned: reader.cleaned.load(Ordering::Relaxed),
        }
    }
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Shared {
    pub(crate) fn register(&self, reader: &Arc<LogReader>) {
        if let Some(&offset) = self.texts.high_watermarks.get(reader.partition()) {
            reader.high_watermark.store(offset.min(reader.log_end()), Ordering::Relaxed);
        }
        match self.texts.cleaned.get(reader.partition()) {
            Some(&offset) if offset <= reader.log_end() => reader.cleaned.store(offset, Ordering::Relaxed),
            // Damage has shortened the log, so its new records at these offsets are not cleaned.
            Some(_) => self.cleaned_file.lock().outdated = true,
            None => {}
        }
        let registered = Registered { reader: Arc::downgrade(reader), closed: None };
        self.logs.lock().insert(reader.partition().clone(), registered);
    }

    /// Notes that a log was closed. Its offsets stay known for Kafka's text files.
    pub(crate) fn unregister(&self, reader: &LogReader) {
        let registered = Registered { reader: Weak::new(), closed: Some(Line::of(reader)) };
        self.logs.lock().insert(reader.partition().clone(), registered);
    }

    /// Returns a number that makes the name of a directory unique.
    pub(crate) fn unique(&self, topic_id: TopicId) -> u128 {
        let wall = u128::from(self.clock.wall().0.unsigned_abs());
        let turn = u128::from(self.names.fetch_add(1, Ordering::Relaxed));
        topic_id.0.as_u128() ^ (wall << 32) ^ turn
    }

    /// True if the partition has a log, open or closed.
    pub(super) fn is_known(&self, partition: &TopicPartition) -> bool {
        self.logs.lock().contains_key(partition)
    }

    /// Adds the partition's open log to the next checkpoint.
    pub(crate) fn mark_dirty(&self, partition: &TopicPartition) {
        let open = self.logs.lock().get(partition).and_then(|known| known.reader.upgrade());
        open.iter().for_each(LogReader::mark_dirty);
    }

    /// True if the partition has an open log.
    pub(super) fn is_open(&self, partition: &TopicPartition) -> bool {
        self.logs.lock().get(partition).is_some_and(|known| known.reader.strong_count() > 0)
    }

    /// Removes a log from the list, and its entries from the store. Does nothing if a new log of the
    /// partition uses them.
    pub(super) fn forget(&self, reader: &Arc<LogReader>) -> Result<(), Fault> {
        let partition = reader.partition();
        {
            let mut logs = self.logs.lock();
            if logs.get(partition).is_some_and(|known| known.reader.as_ptr() != Arc::as_ptr(reader)) {
                return Ok(());
            }
            logs.remove(partition);
        }
        self.commit_to_sync(self.deletions_for(partition))
    }

    /// Deletes the store's entries of a partition that has no open log.
    pub(crate) fn forget_closed(&self, partition: &TopicPartition) -> Result<(), Fault> {
        if self.is_open(partition) { Ok(()) } else { self.commit_to_sync(self.deletions_for(partition)) }
    }

    /// Deletes a log's checkpoint from the store because it is no longer valid.
    pub(crate) fn forget_checkpoint(&self, partition: &TopicPartition) -> Result<(), Fault> {
        let mut changes = self.store.changes();
        changes.delete(Family::Index, &names::checkpoint_key(partition));
        self.commit_to_sync(changes)
    }

    /// Writes changes that [`sync_store`](Self::sync_store) will sync.
    pub(crate) fn commit_to_sync(&self, changes: Changes<'_>) -> Result<(), Fault> {
        changes.commit()?;
        *self.unsynced.lock() = true;
        Ok(())
    }

    /// Syncs all log starts, histories and deletions in the store. Does nothing if they are synced.
    pub(crate) fn sync_store(&self) -> Result<(), Fault> {
        let mut unsynced = self.unsynced.lock();
        if *unsynced {
            self.store.sync()?;
            *unsynced = false;
        }
        Ok(())
    }

    /// Deletes the store's entries of an earlier log with the same name, before a new log gets records. Such
    /// entries exist if a crash interrupted the removal of the earlier log, for example after a move to
    /// another dir. Also removes the earlier log from `cleaner-offset-checkpoint`: the new records are not
    /// cleaned.
    ///
    /// The deletion is synced, together with earlier unsynced deletions. Otherwise a power cut could restore
    /// entries that contradict the new log's records. One sync covers all names, so a new log usually costs
    /// only two lookups.
    pub(super) fn forget_previous(&self, partition: &TopicPartition) -> Result<(), Fault> {
        // Hold the lock until the sync is done, so that no other new log gets records before the sync.
        let mut unsynced = self.unsynced.lock();
        if *unsynced || self.has_entries(partition)? {
            self.deletions_for(partition).commit_synced()?;
            *unsynced = false;
        }
        self.write_cleaned_if(|file| file.names.contains(partition))
    }

    fn has_entries(&self, partition: &TopicPartition) -> Result<bool, Fault> {
        for key in [names::checkpoint_key(partition), names::log_start_key(partition)] {
            if self.store.get(Family::Index, &key)?.is_some() {
                return Ok(true);
            }
        }
        Ok(self.losses.contains_key(partition))
    }

    fn deletions_for(&self, partition: &TopicPartition) -> Changes<'_> {
        let mut changes = self.store.changes();
        changes.delete(Family::Index, &names::checkpoint_key(partition));
        changes.delete(Family::Index, &names::log_start_key(partition));
        changes.delete(Family::Index, &names::loss_key(partition));
        changes.delete(Family::Index, &names::history_key(partition));
        for slot in [0, 1] {
            changes.delete(Family::Index, &names::snapshot_key(partition, slot));
        }
        for family in [b'a', b's', b'z'] {
            let (from, to) = names::all_of(family, partition);
            changes.delete_range(Family::Index, &from, &to);
        }
        changes
    }

    /// Keeps a sealed segment's index in memory for a while.
    pub(crate) fn keep_index(&self, index: &Arc<Index>) {
        let mut sealed = self.sealed.lock();
        if sealed.len() >= SEALED_INDEXES {
            sealed.pop_front();
        }
        sealed.push_back(Arc::clone(index));
    }
}

pub(super) fn read_texts(path: &Path) -> Result<Texts, Fault> {
    let read = |name: &str| -> Result<HashMap<TopicPartition, Offset>, Fault> {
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
    Ok(Texts {
        recovery_points: read(names::RECOVERY_POINTS)?,
        log_starts: read(names::LOG_STARTS)?,
        high_watermarks: read(names::HIGH_WATERMARKS)?,
        cleaned: read(names::CLEANED)?,
    })
}
