//! Keeps a bounded number of segment files open, however many partitions there are.

use std::{
    collections::VecDeque,
    fs::File,
    io,
    path::Path,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};

use ottla_types::Offset;
use parking_lot::Mutex;

use crate::{
    error::{Operation, StorageError},
    segment::{index::Index, recently_verified::RecentRanges},
};

/// Maximum number of files closed at a time when the system is out of file descriptors.
const MAX_CLOSED_AT_ONCE: usize = 8;

/// A job may use one disk thread for this many files in the log directory's limit on open files.
const FILES_PER_THREAD: usize = 12;

/// State of one segment that readers and the writer share: its open file and its index.
#[derive(Debug)]
pub(crate) struct SegmentHandle {
    pub(crate) base: Offset,
    file: Mutex<Option<Arc<File>>>,
    /// Set when the open file is reused, which saves it from the next eviction.
    used: AtomicBool,
    /// The index of a sealed segment. The active segment's index is in the log's state.
    pub(crate) index: Mutex<SealedIndex>,
    /// Bytes that reads need not verify.
    pub(crate) recent: Mutex<Option<Box<RecentRanges>>>,
    /// Appended bytes whose write-back has not been started.
    pub(crate) unwritten: AtomicI64,
}

/// Location of a sealed segment's index.
#[derive(Clone, Debug)]
pub(crate) enum SealedIndex {
    /// In memory, and not yet in the store.
    Unstored(Arc<Index>),
    /// In the store, and in memory while it is in use.
    Stored(Weak<Index>),
}

impl SegmentHandle {
    pub(crate) fn new(base: Offset) -> Arc<Self> {
        Arc::new(Self {
            base,
            file: Mutex::new(None),
            used: AtomicBool::new(false),
            index: Mutex::new(SealedIndex::Stored(Weak::new())),
            recent: Mutex::new(None),
            unwritten: AtomicI64::new(0),
        })
    }

    /// Returns the file if it is open.
    pub(crate) fn open_file(&self) -> Option<Arc<File>> {
        self.file.lock().clone()
    }

    /// Closes the file. If readers still use the file, the last one closes it. The result refers to the file
    /// until then.
    pub(crate) fn close(&self) -> Weak<File> {
        let file = self.file.lock().take();
        file.as_ref().map_or_else(Weak::new, Arc::downgrade)
    }
}

/// A bounded set of open files.
#[derive(Debug)]
pub(crate) struct FileCache {
    max_open: usize,
    open: Mutex<VecDeque<Weak<SegmentHandle>>>,
}

impl FileCache {
    pub(crate) fn new(max_open: usize) -> Self {
        Self { max_open: max_open.max(1), open: Mutex::default() }
    }

    /// Returns the number of threads that one job may use for the disk. Each can open a few files beyond the
    /// limit, so a low limit allows fewer.
    pub(crate) fn max_threads(&self) -> usize {
        (self.max_open / FILES_PER_THREAD).clamp(1, crate::MAX_DISK_THREADS)
    }

    /// Returns the file of a segment, and opens it if it is closed. `create` creates a missing file.
    pub(crate) fn get(
        &self,
        handle: &Arc<SegmentHandle>,
        create: bool,
        path: impl FnOnce() -> std::path::PathBuf,
    ) -> Result<Arc<File>, StorageError> {
        let file = {
            let mut slot = handle.file.lock();
            if let Some(file) = &*slot {
                if !handle.used.load(Ordering::Relaxed) {
                    handle.used.store(true, Ordering::Relaxed);
                }
                return Ok(Arc::clone(file));
            }
            let path = path();
            let op = if create { "open or create".into() } else { Operation::Open };
            let file =
                self.with_descriptor_retry(|| open(&path, create).map_err(StorageError::io(op, &path)))?;
            let file = Arc::new(file);
            *slot = Some(Arc::clone(&file));
            file
        };
        self.register_and_evict(handle);
        Ok(file)
    }

    /// Runs work that needs a file descriptor. If the system has none left, closes some unused files and
    /// retries the work once.
    pub(crate) fn with_descriptor_retry<T>(
        &self,
        mut work: impl FnMut() -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        match work() {
            Err(error) if error.is_out_of_descriptors() && self.close_some() => work(),
            done => done,
        }
    }

    /// Closes a few files that are not in use. Returns false if no file could be closed.
    fn close_some(&self) -> bool {
        let mut open = self.open.lock();
        let mut closed = 0;
        open.retain(|handle| {
            let Some(handle) = handle.upgrade() else { return false };
            if closed == MAX_CLOSED_AT_ONCE {
                return true;
            }
            // A locked file is in use, perhaps by the calling thread.
            let Some(mut slot) = handle.file.try_lock() else { return true };
            // Closing a file that a reader still uses would free no descriptor.
            if slot.as_ref().is_some_and(|file| Arc::strong_count(file) == 1) {
                *slot = None;
                closed += 1;
                return false;
            }
            slot.is_some()
        });
        closed > 0
    }

    /// Registers a newly opened file. Beyond the limit, closes files that were not used recently
    /// (second-chance algorithm).
    fn register_and_evict(&self, handle: &Arc<SegmentHandle>) {
        let mut open = self.open.lock();
        open.push_back(Arc::downgrade(handle));
        let mut tries = open.len().saturating_mul(2);
        while open.len() > self.max_open && tries > 0 {
            tries -= 1;
            let Some(oldest) = open.pop_front() else { break };
            let Some(victim) = oldest.upgrade() else { continue };
            if victim.used.swap(false, Ordering::Relaxed) || Arc::ptr_eq(&victim, handle) {
                open.push_back(oldest);
                continue;
            }
            // Keep files in use: they are locked, or a reader has them.
            let unused = |file: &Arc<File>| Arc::strong_count(file) == 1;
            match victim.file.try_lock() {
                Some(mut slot) if slot.as_ref().is_none_or(unused) => *slot = None,
                _ => open.push_back(oldest),
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn open_count(&self) -> usize {
        self.open
            .lock()
            .iter()
            .filter(|handle| handle.upgrade().is_some_and(|h| h.file.lock().is_some()))
            .count()
    }
}

/// Opens a file with `O_NOATIME`, because updating the access time could make a read of cached pages wait for
/// the file system's journal.
fn open(path: &Path, create: bool) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create(create).truncate(false);
    ottla_os::open_without_access_time(&options, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Old files are truncated to free their disk space, but not while a reader uses them.
    #[test]
    fn knows_whether_a_reader_holds_a_file() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let files = FileCache::new(1);
        let handles = [0, 1, 2].map(SegmentHandle::new);
        let get = |handle: &Arc<SegmentHandle>| {
            files.get(handle, true, || dir.path().join(handle.base.to_string())).expect("opens")
        };
        let held = get(&handles[0]);
        drop((get(&handles[1]), get(&handles[2])));
        let closed = handles[0].close();
        assert_eq!(closed.strong_count(), 1);
        drop(held);
        assert_eq!(closed.strong_count(), 0);
        drop(get(&handles[0]));
        assert_eq!(handles[0].close().strong_count(), 0);
    }

    #[test]
    fn closes_files_when_too_many_are_open() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let files = FileCache::new(3);
        let handles: Vec<_> = (0..10).map(SegmentHandle::new).collect();
        for round in 0..3 {
            for handle in &handles {
                let path = || dir.path().join(handle.base.to_string());
                files.get(handle, round == 0, path).expect("opens");
                assert!(files.open_count() <= 3);
            }
        }
        let mut calls = 0;
        let full = || Err::<(), _>(StorageError::os(Operation::Open, "here")(rustix::io::Errno::MFILE));
        let once = files.with_descriptor_retry(|| {
            calls += 1;
            if calls == 1 { full() } else { Ok(()) }
        });
        assert!(once.is_ok() && files.open_count() == 0);
        // No file is left to close, so the work runs only once.
        calls = 0;
        let refused = files.with_descriptor_retry(|| {
            calls += 1;
            full()
        });
        assert!(refused.is_err() && calls == 1);
        let missing = SegmentHandle::new(99);
        assert!(files.get(&missing, false, || dir.path().join("99")).is_err());
    }
}
