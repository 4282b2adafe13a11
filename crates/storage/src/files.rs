//! Keeps a bounded number of segment files open, however many partitions there are.

use std::{
    collections::VecDeque,
    fs::File,
    io,
    ops::Range,
    path::Path,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_types::Offset;
use parking_lot::Mutex;
use smallvec::{SmallVec, smallvec};

use crate::{fault::Fault, index::Index};

/// Maximum number of files closed at a time when the system is out of file descriptors.
const MADE_ROOM: usize = 8;

/// State of one segment that readers and the writer share: its open file and its index.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) base: Offset,
    file: Mutex<Option<Arc<File>>>,
    used: AtomicBool,
    /// The index of a sealed segment. The active segment's index is in the log's state.
    pub(crate) index: Mutex<SealedIndex>,
    /// Bytes that reads need not verify.
    pub(crate) recent: Mutex<Option<Box<Recent>>>,
}

/// Location of a sealed segment's index.
#[derive(Clone, Debug)]
pub(crate) enum SealedIndex {
    /// In memory, and not yet in the store.
    Held(Arc<Index>),
    /// In the store, and in memory while it is in use.
    Stored(Weak<Index>),
}

impl Handle {
    pub(crate) fn new(base: Offset) -> Arc<Self> {
        Arc::new(Self {
            base,
            file: Mutex::new(None),
            used: AtomicBool::new(false),
            index: Mutex::new(SealedIndex::Stored(Weak::new())),
            recent: Mutex::new(None),
        })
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
pub(crate) struct Files {
    max_open: usize,
    open: Mutex<VecDeque<Weak<Handle>>>,
}

impl Files {
    pub(crate) fn new(max_open: usize) -> Self {
        Self { max_open: max_open.max(1), open: Mutex::default() }
    }

    /// Returns the file of a segment, and opens it if it is closed. `create` creates a missing file.
    pub(crate) fn get(
        &self,
        handle: &Arc<Handle>,
        create: bool,
        path: impl FnOnce() -> std::path::PathBuf,
    ) -> Result<Arc<File>, Fault> {
        let file = {
            let mut slot = handle.file.lock();
            if let Some(file) = &*slot {
                if !handle.used.load(Ordering::Relaxed) {
                    handle.used.store(true, Ordering::Relaxed);
                }
                return Ok(Arc::clone(file));
            }
            let path = path();
            let op = if create { "create" } else { "open" };
            let file = self.with_room(|| open(&path, create).map_err(Fault::io(op, &path)))?;
            let file = Arc::new(file);
            *slot = Some(Arc::clone(&file));
            file
        };
        self.remember(handle);
        Ok(file)
    }

    /// Runs work that needs a file descriptor. If the system has none left, some unused files are closed and
    /// the work runs once more.
    pub(crate) fn with_room<T>(&self, mut work: impl FnMut() -> Result<T, Fault>) -> Result<T, Fault> {
        match work() {
            Err(fault) if fault.is_out_of_descriptors() && self.close_some() => work(),
            done => done,
        }
    }

    /// Closes a few files that are not in use. Returns false if no file could be closed.
    fn close_some(&self) -> bool {
        let mut open = self.open.lock();
        let mut closed = 0;
        open.retain(|handle| {
            let Some(handle) = handle.upgrade() else { return false };
            if closed == MADE_ROOM {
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

    /// Registers a newly opened file. Beyond the limit, closes files that were not used lately (second-chance
    /// algorithm).
    fn remember(&self, handle: &Arc<Handle>) {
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

fn open(path: &Path, create: bool) -> io::Result<File> {
    File::options().read(true).write(true).create(create).truncate(false).open(path)
}

/// Maximum number of verified ranges that a segment remembers. Beyond it, the oldest is forgotten.
const RANGES: usize = 32;

/// Bytes of a segment that were written or verified since some time.
#[derive(Debug)]
pub(crate) struct Recent {
    pub(crate) since: Duration,
    ranges: SmallVec<[Range<u64>; 2]>,
}

impl Recent {
    /// Begins a period for a segment of `size` bytes. Later bytes are written within the period.
    pub(crate) fn new(since: Duration, size: u64) -> Box<Self> {
        Box::new(Self { since, ranges: smallvec![size..u64::MAX] })
    }

    pub(crate) fn contains(&self, bytes: &Range<u64>) -> bool {
        self.ranges.iter().any(|known| known.start <= bytes.start && bytes.end <= known.end)
    }

    pub(crate) fn add(&mut self, mut bytes: Range<u64>) {
        self.ranges.retain(|known| {
            let touches = known.start <= bytes.end && bytes.start <= known.end;
            if touches {
                bytes = bytes.start.min(known.start)..bytes.end.max(known.end);
            }
            !touches
        });
        if self.ranges.len() == RANGES {
            self.ranges.remove(0);
        }
        self.ranges.push(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Old files are truncated to free their disk space, but not while a reader uses them.
    #[test]
    fn knows_whether_a_reader_holds_a_file() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let files = Files::new(1);
        let handles = [0, 1, 2].map(Handle::new);
        let get = |handle: &Arc<Handle>| {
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
        let files = Files::new(3);
        let handles: Vec<_> = (0..10).map(Handle::new).collect();
        for round in 0..3 {
            for handle in &handles {
                let path = || dir.path().join(handle.base.to_string());
                files.get(handle, round == 0, path).expect("opens");
                assert!(files.open_count() <= 3);
            }
        }
        let mut calls = 0;
        let full = || Err::<(), _>(Fault::os("open", "here")(rustix::io::Errno::MFILE));
        let once = files.with_room(|| {
            calls += 1;
            if calls == 1 { full() } else { Ok(()) }
        });
        assert!(once.is_ok() && files.open_count() == 0);
        // No file is left to close, so the work runs only once.
        calls = 0;
        let refused = files.with_room(|| {
            calls += 1;
            full()
        });
        assert!(refused.is_err() && calls == 1);
        let missing = Handle::new(99);
        assert!(files.get(&missing, false, || dir.path().join("99")).is_err());
    }
}
