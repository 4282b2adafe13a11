//! Lets the watchdog replace a fetcher task that is blocked on a stalled disk.
//!
//! A fetcher serves partitions in several log directories, so one blocked call would stop all of them, and
//! that call cannot be canceled. The task therefore records in a [`TaskDiskUse`] which directory it is using.
//! The watchdog can mark that task as replaced and start a new one, and the old task exits when its call
//! returns.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::Replica;

/// The task is not in a call to any disk.
const ELSEWHERE: usize = usize::MAX;
/// A new task has taken over.
const REPLACED: usize = usize::MAX - 1;

/// The number of the log directory that a task is currently using, or `ELSEWHERE` or `REPLACED`.
pub(super) struct TaskDiskUse(AtomicUsize);

/// The error of a task that was replaced. It must exit without touching the fetcher's state again.
pub(super) struct Replaced;

impl TaskDiskUse {
    pub(super) fn new() -> Self {
        Self(AtomicUsize::new(ELSEWHERE))
    }

    /// Runs work that may wait for the disk of a replica.
    pub(super) fn with<T>(&self, replica: &Replica, work: impl FnOnce() -> T) -> Result<T, Replaced> {
        self.0.store(replica.location().dir.number, Ordering::Release);
        let result = work();
        if self.0.swap(ELSEWHERE, Ordering::AcqRel) == REPLACED { Err(Replaced) } else { Ok(result) }
    }

    /// True if the task was replaced during the current call to [`with`](Self::with).
    pub(super) fn is_replaced(&self) -> bool {
        self.0.load(Ordering::Acquire) == REPLACED
    }

    /// Marks the task as replaced if it is currently using this directory. Returns true in that case.
    pub(super) fn replace_if_in(&self, dir: usize) -> bool {
        self.0.compare_exchange(dir, REPLACED, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}
