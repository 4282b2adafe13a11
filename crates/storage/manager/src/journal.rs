//! The write-ahead journal of a log directory, through which many logs share one disk write
//! (docs/adr/0084). [`ottla_storage_core::journal`] explains the format.
//!
//! The journal is only ever a shortcut: whenever it is full, missing or has failed, logs sync their segments
//! instead. Its file is created when a log first needs it.
//!
//! Several threads can write frames at the same time. Each builds its frame and takes a number under a lock,
//! writes the frame without the lock, and then waits until all earlier frames have been written too.
//!
//! - `file` writes blocks.
//! - `replay` restores the segments at startup.
//! - [`crate::log::journaling`] has the part of the logs.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicUsize, Ordering},
    },
};

use ottla_service::Alarm;
use ottla_storage_core::journal::{CHUNK, FrameBuilder, Header, LogKey, Space};
use ottla_types::Offset;
use parking_lot::{Condvar, Mutex, MutexGuard};

use self::file::JournalFile;
use crate::{disk::space::space, error::StorageError, names, store::format};

mod file;
pub(crate) mod replay;

/// The greatest size of a journal, in chunks of 1 MiB.
const MAX_CHUNKS: u64 = 64;
/// On a small volume, the journal has at most the volume's size divided by this number, but two chunks.
const VOLUME_DIVISOR: u64 = 128;

/// The journal of one log directory. `L` is the type of its logs.
pub(crate) struct Journal<L> {
    path: PathBuf,
    id: u64,
    writer: Mutex<Writer<L>>,
    /// A copy of [`Space::live_bytes`] for metrics, which must not wait for `writer` while the disk hangs.
    /// Changes only under that lock.
    live_bytes: AtomicUsize,
    progress: Mutex<Progress>,
    progress_changed: Condvar,
    /// Buffers of earlier frames. There is one for each thread that has written at the same time.
    builders: Mutex<Vec<FrameBuilder>>,
    /// Held during a [`checkpoint`](Self::checkpoint).
    checkpointing: Mutex<()>,
    /// Rings when a checkpoint is needed.
    pub(crate) alarm: OnceLock<Arc<Alarm>>,
}

struct Writer<L> {
    file: Option<Arc<JournalFile>>,
    space: Space,
    next_number: u64,
    /// The logs that have unsynced entries, by their addresses, each with the number of its newest frame.
    logs: HashMap<usize, (Weak<L>, u64)>,
    needs_checkpoint: bool,
}

#[derive(Clone, Copy)]
struct Progress {
    /// All frames before this number have been written.
    confirmed: u64,
    /// After a failed write, no further frame is confirmed, because its entries could depend on the lost
    /// ones.
    has_failed: bool,
}

impl<L> Journal<L> {
    /// Continues the empty journal that has `header`, or prepares a new one.
    pub(crate) fn new(dir: &Path, header: Option<Header>) -> Self {
        let Header { id, first_live } = header.unwrap_or_else(|| Header { id: random(), first_live: 0 });
        let writer = Writer {
            file: None,
            space: Space::new(0),
            next_number: first_live,
            logs: HashMap::new(),
            needs_checkpoint: false,
        };
        Self {
            path: dir.join(names::JOURNAL),
            id,
            writer: Mutex::new(writer),
            live_bytes: AtomicUsize::new(0),
            progress: Mutex::new(Progress { confirmed: first_live, has_failed: false }),
            progress_changed: Condvar::new(),
            builders: Mutex::default(),
            checkpointing: Mutex::default(),
            alarm: OnceLock::new(),
        }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Returns a key for the entries of a segment. Creates the journal's file first, because a key without
    /// its journal means that records were lost.
    pub(crate) fn new_key(&self, segment: Offset) -> Result<LogKey, StorageError> {
        let mut writer = self.writer.lock();
        if self.progress.lock().has_failed {
            return Err(StorageError::EarlierWriteFailed { path: self.path.clone() });
        }
        if writer.file.is_none() {
            format::require_journal(self.path.parent().expect("the journal is in a directory"))?;
            let first_live = writer.next_number;
            let file = JournalFile::create(&self.path, Header { id: self.id, first_live })?;
            let (volume, _) = space(&self.path)?;
            writer.space = Space::new((volume / VOLUME_DIVISOR / CHUNK as u64).clamp(2, MAX_CHUNKS) as usize);
            writer.space.release(first_live);
            writer.file = Some(Arc::new(file));
        }
        Ok(LogKey { journal: self.id, nonce: random(), segment })
    }

    /// Begins the next frame, and locks the journal until it is submitted. Returns `None` if the journal
    /// cannot take one.
    pub(crate) fn begin_frame(&self) -> Option<OpenFrame<'_, L>> {
        let mut writer = self.writer.lock();
        if self.progress.lock().has_failed {
            return None;
        }
        let file = writer.file.clone()?;
        let room = writer.space.room().or_else(|| {
            file.grow(writer.space.next_chunk()?).ok()?;
            writer.space.add_chunk();
            writer.space.room()
        });
        let is_filling = room.is_none_or(|room| room == CHUNK && writer.space.is_over_half_full());
        if is_filling && !std::mem::replace(&mut writer.needs_checkpoint, true) {
            self.alarm.get().inspect(|alarm| alarm.ring());
        }
        let room = room?;
        let mut builder = self.builders.lock().pop().unwrap_or_default();
        builder.begin(room);
        Some(OpenFrame { journal: self, writer, file, builder })
    }

    /// Records that a log is closed or removed, so that checkpoints need not sync it.
    pub(crate) fn forget(&self, log: &Arc<L>) {
        self.writer.lock().logs.remove(&Arc::as_ptr(log).addr());
    }

    /// True if the journal will soon be full.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.writer.lock().needs_checkpoint
    }

    /// Returns the size of the part of the file that cannot be reused before a checkpoint, in bytes.
    pub(crate) fn live_bytes(&self) -> usize {
        self.live_bytes.load(Ordering::Relaxed)
    }

    /// Passes the logs that have live entries to `sync`, and releases these entries if it returns true.
    /// Returns the new header if there is one.
    pub(crate) fn checkpoint(
        &self,
        sync: impl FnOnce(&[Arc<L>]) -> Result<bool, StorageError>,
    ) -> Result<Option<Header>, StorageError> {
        let _one_at_a_time = self.checkpointing.lock();
        let writer = self.writer.lock();
        let first_live = self.progress.lock().confirmed;
        let Some(file) = writer.file.clone() else { return Ok(None) };
        // A log that was dropped without being closed cannot be synced, so the journal must keep its records.
        let logs: Option<Vec<_>> = writer.logs.values().map(|(log, _)| log.upgrade()).collect();
        let logs = logs.ok_or_else(|| StorageError::EarlierWriteFailed { path: self.path.clone() })?;
        let has_frames = first_live > writer.space.first_live();
        let next_number = writer.next_number;
        drop(writer);
        let synced = sync(&logs);
        let header = Header { id: self.id, first_live };
        let is_synced = matches!(synced, Ok(true));
        let is_released = is_synced && has_frames && self.or_fail(file.write_header(header));
        let mut writer = self.writer.lock();
        if is_released {
            writer.space.release(first_live);
            self.live_bytes.store(writer.space.live_bytes(), Ordering::Relaxed);
        }
        if is_synced {
            writer.logs.retain(|_, (_, newest)| *newest >= next_number);
        }
        writer.needs_checkpoint = false;
        synced.map(|_| is_released.then_some(header))
    }

    /// Frees the journal's disk space at a clean shutdown, after the last checkpoint.
    pub(crate) fn close(&self) {
        let mut writer = self.writer.lock();
        if let Some(file) = writer.file.take() {
            self.or_fail(file.clear(Header { id: self.id, first_live: writer.next_number }));
        }
    }

    /// Stops using the journal if a write has failed. That is not a failure of the log directory, because the
    /// syncs of the segments show whether the disk still works.
    fn or_fail(&self, written: Result<(), StorageError>) -> bool {
        let Err(error) = written else { return true };
        if !std::mem::replace(&mut self.progress.lock().has_failed, true) {
            tracing::error!(
                "{error}. Until the next restart, each partition is synced by itself, which is slower"
            );
        }
        self.progress_changed.notify_all();
        false
    }

    /// Waits until all frames before `number` are written. Returns `None` if one of them has failed.
    fn wait_for(&self, number: u64) -> Option<MutexGuard<'_, Progress>> {
        let mut progress = self.progress.lock();
        self.progress_changed.wait_while(&mut progress, |it| it.confirmed < number && !it.has_failed);
        (progress.confirmed >= number).then_some(progress)
    }
}

/// A frame to which logs add their entries.
pub(crate) struct OpenFrame<'a, L> {
    journal: &'a Journal<L>,
    writer: MutexGuard<'a, Writer<L>>,
    file: Arc<JournalFile>,
    pub(crate) builder: FrameBuilder,
}

impl<L> OpenFrame<'_, L> {
    /// Records that `log` has added an entry, so that the next checkpoint syncs it.
    pub(crate) fn add_log(&mut self, log: &Arc<L>) {
        let number = self.writer.next_number;
        self.writer.logs.insert(Arc::as_ptr(log).addr(), (Arc::downgrade(log), number));
    }

    /// Unlocks the journal, calls `before_write`, and writes the frame unless it is empty. Returns true once
    /// it and all earlier frames are durable, and false if a write has failed.
    pub(crate) fn commit(self, before_write: impl FnOnce()) -> bool {
        let Self { journal, mut writer, file, mut builder } = self;
        let number = writer.next_number;
        let position = (!builder.is_empty()).then(|| {
            writer.next_number += 1;
            writer.space.take(number, builder.padded_len())
        });
        journal.live_bytes.store(writer.space.live_bytes(), Ordering::Relaxed);
        drop(writer);
        before_write();
        let is_written = position.is_none_or(|position| {
            let confirmed = journal.progress.lock().confirmed;
            journal.or_fail(file.write(builder.finish(journal.id, number, confirmed), position))
        });
        journal.builders.lock().push(builder);
        if !is_written {
            return false;
        }
        let Some(mut progress) = journal.wait_for(number) else { return false };
        if position.is_some() {
            progress.confirmed = number + 1;
            journal.progress_changed.notify_all();
        }
        true
    }
}

/// Returns a number that clients cannot predict. The standard library seeds its hashers from the operating
/// system, and gives each of them different keys.
fn random() -> u64 {
    RandomState::new().hash_one(())
}
