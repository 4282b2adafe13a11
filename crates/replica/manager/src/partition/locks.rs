//! The two locks of a replica (docs/adr/0052).
//!
//! Each change takes the *turn*, and then the state. An append releases the state while it uses the disk. So
//! readers, which take only the state, do not wait for that disk.

use ottla_net::{blocking, writers};
use ottla_storage::Log;
use ottla_types::ErrorCode;
use parking_lot::MutexGuard;

use super::{Owned, Replica};
use crate::DiskState;

/// The locked state of a replica, for the holder of its turn.
pub(crate) type Locked<'a> = MutexGuard<'a, Owned>;

impl Replica {
    /// Calls `f` under both locks.
    pub(crate) fn with<T>(&self, f: impl FnOnce(&mut Owned) -> T) -> T {
        self.in_turn(|owned| f(owned))
    }

    /// Same as [`with`](Self::with). Returns `None` instead of waiting while the disk is in `state` or worse.
    pub(crate) fn with_unless<T>(&self, state: DiskState, f: impl FnOnce(&mut Owned) -> T) -> Option<T> {
        self.in_turn_unless(state, |owned| f(owned))
    }

    /// Same as [`with`](Self::with), for callers of [`beside_readers`](Self::beside_readers).
    pub(crate) fn in_turn<T>(&self, f: impl FnOnce(&mut Locked<'_>) -> T) -> T {
        let _turn = blocking::lock(&self.turn);
        writers::writing_to(self.address(), || f(&mut self.owned.lock()))
    }

    /// Same as [`with_unless`](Self::with_unless), for callers of [`beside_readers`](Self::beside_readers).
    pub(crate) fn in_turn_unless<T>(
        &self,
        state: DiskState,
        f: impl FnOnce(&mut Locked<'_>) -> T,
    ) -> Option<T> {
        let _turn = blocking::lock_unless(&self.turn, || self.has_reached(state))?;
        Some(writers::writing_to(self.address(), || f(&mut self.owned.lock())))
    }

    /// Calls `work` with the log, and lets readers see the state meanwhile. `None` if the replica is gone.
    pub(crate) fn beside_readers<T>(owned: &mut Locked<'_>, work: impl FnOnce(&mut Log) -> T) -> Option<T> {
        let mut log = owned.log.take()?;
        let result = MutexGuard::unlocked(owned, || work(&mut log));
        owned.log = Some(log);
        Some(result)
    }

    /// Calls `f` with the state, also during an append. `f` must use neither the log nor a disk.
    pub(crate) fn peek<T>(&self, f: impl FnOnce(&Owned) -> T) -> T {
        f(&blocking::lock(&self.owned))
    }

    /// Same as [`peek`](Self::peek). Returns `None` instead of waiting while the disk is in `state` or worse.
    pub(crate) fn peek_unless<T>(&self, state: DiskState, f: impl FnOnce(&Owned) -> T) -> Option<T> {
        blocking::lock_unless(&self.owned, || self.has_reached(state)).map(|owned| f(&owned))
    }

    /// Fails the requests that wait for other replicas, unless the state is locked. The holder of the turn
    /// cannot respond, so its connection is closed.
    pub(crate) fn release_writers(&self, code: ErrorCode) {
        if let Some(mut owned) = self.owned.try_lock() {
            owned.fail_waiting(code);
        }
        if self.turn.is_locked() {
            writers::disconnect(self.address());
        }
    }

    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    /// True if the disk hangs. If the replica is locked, waits until it is not, or until the disk hangs.
    pub(crate) fn is_stuck(&self) -> bool {
        self.disk_state() == DiskState::Hangs || self.with_unless(DiskState::Hangs, |_| ()).is_none()
    }

    /// True if the disk is in `state` or worse. The watchdog probes a disk for which somebody waits.
    fn has_reached(&self, state: DiskState) -> bool {
        self.place().dir.activity.note_use();
        self.disk_state() >= state
    }
}
