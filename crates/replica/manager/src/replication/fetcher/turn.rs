//! One run of a fetcher's task. A run that waits for a stalled disk is replaced by a new one.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::Replica;

const ELSEWHERE: usize = usize::MAX;
const REPLACED: usize = usize::MAX - 1;

/// The number of the log dir that a run uses now, or one of the constants.
pub(super) struct Turn(AtomicUsize);

/// Error of a run that was replaced. It must end, and not touch the fetcher's state any more.
pub(super) struct Replaced;

impl Turn {
    pub(super) fn new() -> Self {
        Self(AtomicUsize::new(ELSEWHERE))
    }

    /// Runs work that may wait for the disk of a replica.
    pub(super) fn with<T>(&self, replica: &Replica, work: impl FnOnce() -> T) -> Result<T, Replaced> {
        self.0.store(replica.place().dir.number, Ordering::Release);
        let result = work();
        if self.0.swap(ELSEWHERE, Ordering::AcqRel) == REPLACED { Err(Replaced) } else { Ok(result) }
    }

    /// True if the run was replaced during the present call of [`with`](Self::with).
    pub(super) fn is_replaced(&self) -> bool {
        self.0.load(Ordering::Acquire) == REPLACED
    }

    /// Marks the run as replaced if it uses this dir now. Returns true then.
    pub(super) fn replace_if_in(&self, dir: usize) -> bool {
        self.0.compare_exchange(dir, REPLACED, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}
