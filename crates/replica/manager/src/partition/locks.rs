//! The two locks of a replica (docs/adr/0052).
//!
//! Readers should not have to wait while an append blocks on the disk, so a replica has a writer lock
//! (`writer_lock`) in addition to its state lock (`state`). Every change takes the writer lock first and then
//! the state lock (`with`). An append releases the state lock during its disk I/O, but keeps the writer lock
//! so that no other change can interleave. Readers take only the state lock (`peek`).
//!
//! If a disk stops responding, the holder of a lock may never release it. A watchdog detects this and sets
//! the [`DiskState`] of the log directory, and the `_unless` methods then stop waiting.

use ottla_net::{blocking, disk_writers};
use ottla_storage::Log;
use ottla_types::ErrorCode;
use parking_lot::MutexGuard;

use super::{Replica, ReplicaState};
use crate::DiskState;

/// The guard of the state lock, for a caller that also holds the writer lock.
pub(crate) type Locked<'a> = MutexGuard<'a, ReplicaState>;

impl Replica {
    /// Calls `f` under both locks.
    pub(crate) fn with<T>(&self, f: impl FnOnce(&mut ReplicaState) -> T) -> T {
        self.with_guard(|state| f(state))
    }

    /// Same as [`with`](Self::with). Returns `None` instead of waiting for the writer lock while the disk is
    /// in `disk_state` or worse, because the holder of the lock may be blocked on that disk.
    pub(crate) fn with_unless<T>(
        &self,
        disk_state: DiskState,
        f: impl FnOnce(&mut ReplicaState) -> T,
    ) -> Option<T> {
        self.with_guard_unless(disk_state, |state| f(state))
    }

    /// Same as [`with`](Self::with), for callers of [`with_state_unlocked`](Self::with_state_unlocked).
    pub(crate) fn with_guard<T>(&self, f: impl FnOnce(&mut Locked<'_>) -> T) -> T {
        let _writer_guard = blocking::lock(&self.writer_lock);
        disk_writers::writing_to(self.address(), || f(&mut self.state.lock()))
    }

    /// Same as [`with_unless`](Self::with_unless), for callers of
    /// [`with_state_unlocked`](Self::with_state_unlocked).
    pub(crate) fn with_guard_unless<T>(
        &self,
        disk_state: DiskState,
        f: impl FnOnce(&mut Locked<'_>) -> T,
    ) -> Option<T> {
        let _writer_guard = blocking::lock_unless(&self.writer_lock, || self.has_reached(disk_state))?;
        Some(disk_writers::writing_to(self.address(), || f(&mut self.state.lock())))
    }

    /// Calls `work` with the log, and releases the state lock meanwhile so that readers can proceed. `None`
    /// if the replica was removed.
    pub(crate) fn with_state_unlocked<T>(
        state: &mut Locked<'_>,
        work: impl FnOnce(&mut Log) -> T,
    ) -> Option<T> {
        let mut log = state.log.take()?;
        let result = MutexGuard::unlocked(state, || work(&mut log));
        state.log = Some(log);
        Some(result)
    }

    /// Calls `f` under the state lock only, possibly during an append. `f` must use neither the log nor a
    /// disk.
    pub(crate) fn peek<T>(&self, f: impl FnOnce(&ReplicaState) -> T) -> T {
        f(&blocking::lock(&self.state))
    }

    /// Same as [`peek`](Self::peek). Returns `None` instead of waiting for the writer lock while the disk is
    /// in `disk_state` or worse, because the holder of the lock may be blocked on that disk.
    pub(crate) fn peek_unless<T>(
        &self,
        disk_state: DiskState,
        f: impl FnOnce(&ReplicaState) -> T,
    ) -> Option<T> {
        blocking::lock_unless(&self.state, || self.has_reached(disk_state)).map(|state| f(&state))
    }

    /// Makes the producers of a hung replica retry at another broker. Fails the requests that wait for other
    /// replicas, unless the state is locked. The task that holds the writer lock is blocked on the disk and
    /// cannot respond, so its connection is closed, which [`disk_writers`] finds by the replica's address.
    pub(crate) fn release_writers(&self, code: ErrorCode) {
        if let Some(mut state) = self.state.try_lock() {
            state.fail_waiting(code);
        }
        if self.writer_lock.is_locked() {
            disk_writers::disconnect(self.address());
        }
    }

    /// Returns the number that identifies this replica's log to [`disk_writers`].
    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    /// True if the disk hangs. If the replica is locked, first waits until the lock is released or a hang is
    /// detected.
    pub(crate) fn is_stuck(&self) -> bool {
        self.disk_state() == DiskState::Hung || self.with_unless(DiskState::Hung, |_| ()).is_none()
    }

    /// True if the disk is in `disk_state` or worse. Also marks the disk as in use, so that the watchdog
    /// probes it while the caller waits.
    fn has_reached(&self, disk_state: DiskState) -> bool {
        self.location().dir.activity.mark_in_use();
        self.disk_state() >= disk_state
    }
}
