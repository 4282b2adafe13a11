//! Remembers for the next start whether a sync may have failed.
//!
//! Linux reports a failed write-back once, and then treats the pages as clean. They can still be read, but no
//! later sync writes them. So a start after a failed sync must not verify a log from the page cache.
//!
//! The first byte of the lock file is `1` while a sync is under way. It stays so if the sync fails or the
//! process dies. The byte needs no sync itself: it matters only as long as the page cache lives.

use std::{fs::File, os::unix::fs::FileExt, path::Path};

use fiemap::{Fiemap, FiemapExtentFlags};
use parking_lot::Mutex;
use rustix::fs::{Advice, fadvise};

use crate::error::Fault;

const IN_DOUBT: &[u8] = b"1";
const SOUND: &[u8] = b"0";

/// The lock file of a log dir, as the witness of its syncs.
#[derive(Debug)]
pub(crate) struct Witness {
    file: File,
    /// Number of syncs that have begun and not succeeded.
    open: Mutex<usize>,
    doubted: bool,
}

impl Witness {
    /// Reads the lock file. `foreign` is true if the last run has crashed and was not Ottla's.
    ///
    /// An earlier doubt stays in the file until [`verified`](Self::verified) is called.
    pub(crate) fn new(file: File, foreign: bool) -> Self {
        let mut byte = [0];
        let doubted = foreign || file.read_exact_at(&mut byte, 0).is_err() || byte != SOUND;
        let witness = Self { file, open: Mutex::new(0), doubted };
        if doubted {
            witness.begin();
        }
        witness
    }

    /// True if the page cache may have pages of the last run that the disk lacks for ever.
    pub(crate) fn is_doubted(&self) -> bool {
        self.doubted
    }

    /// Notes that all logs are verified. Call it at most once.
    pub(crate) fn verified(&self) {
        if self.doubted {
            self.succeeded();
        }
    }

    /// Runs a sync of segments.
    pub(crate) fn watch(&self, sync: impl FnOnce() -> Result<(), Fault>) -> Result<(), Fault> {
        self.begin();
        sync().inspect(|()| self.succeeded())
    }

    /// Writes and syncs the byte after the first one.
    pub(crate) fn probe(&self) {
        let _ = self.file.write_all_at(b"\n", 1).and_then(|()| self.file.sync_data());
    }

    fn begin(&self) {
        let mut open = self.open.lock();
        *open += 1;
        if *open == 1 && self.file.write_all_at(IN_DOUBT, 0).is_err() {
            // A full disk must not stop a start or a sync. An empty file means doubt, too.
            let _ = self.file.set_len(0);
        }
    }

    fn succeeded(&self) {
        let mut open = self.open.lock();
        *open = open.saturating_sub(1);
        if *open == 0 {
            // If this fails, the next start is only slower.
            let _ = self.file.write_all_at(SOUND, 0);
        }
    }
}

/// Writes a file's dirty pages and drops all its pages. Later reads then show what the disk has.
///
/// Returns the position from which the file cannot be read, because a failed sync has left it without blocks.
/// Some versions of ext4 return EIO there instead of zeros. Other read errors may hide synced records, so
/// they do not count.
pub(crate) fn drop_cache(file: &File, path: &Path) -> Result<Option<u64>, Fault> {
    // The first sync may report a failure of the last run. The verification finds its effects.
    file.sync_data().or_else(|_| file.sync_data()).map_err(Fault::io("sync", path))?;
    fadvise(file, 0, None, Advice::DontNeed).map_err(Fault::os("drop the cached pages of", path))?;
    let extents = Fiemap::new(file).map_while(Result::ok);
    let without_blocks = extents.filter(|extent| extent.fe_flags.contains(FiemapExtentFlags::DELALLOC));
    Ok(without_blocks.map(|extent| extent.fe_logical).find(|at| file.read_at(&mut [0], *at).is_err()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubts_until_verified_when_a_sync_has_not_succeeded() {
        let file = tempfile::tempfile().expect("a temporary file");
        let start = || Witness::new(file.try_clone().expect("clones"), false);
        let first = start();
        first.watch(|| Ok(())).expect("succeeds");
        assert!(first.is_doubted() && start().is_doubted(), "no run has verified the logs");
        first.verified();
        let second = start();
        assert!(!second.is_doubted());
        let sync = || {
            assert!(start().is_doubted(), "a kill during the sync");
            Ok(())
        };
        second.watch(sync).expect("succeeds");
        assert!(!start().is_doubted());
        second.watch(|| Err(Fault::Broken { path: "log".into() })).expect_err("fails");
        second.watch(|| Ok(())).expect("succeeds for another log");
        assert!(start().is_doubted());
    }
}
