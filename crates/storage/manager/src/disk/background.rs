//! Throttles background I/O while it delays foreground traffic (docs/adr/0050). Background I/O is compaction,
//! the scrub (periodic checksum verification), and *backlog reads*, which load older data for lagging
//! readers.
//!
//! Foreground traffic reports how long its appends and syncs take. Background work marks the beginning and
//! end of each transfer, and is told how long to pause afterwards. The caller does the waiting itself, so
//! that a Fetch can use a timer instead of blocking a thread.

mod backoff;

use std::{sync::Arc, time::Duration};

use ottla_types::Clock;
use parking_lot::Mutex;

pub use self::backoff::SyncKind;
use self::backoff::{SLOW_APPEND, ThrottleState};

/// The throttle for background I/O on the disk of one log directory.
pub struct BackgroundThrottle {
    clock: Arc<dyn Clock>,
    state: Mutex<ThrottleState>,
}

/// A guard for a background read or write that is in progress.
#[derive(Debug)]
pub struct Transfer<'a>(Option<&'a BackgroundThrottle>);

impl BackgroundThrottle {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, state: Mutex::default() }
    }

    /// Begins a transfer.
    #[must_use]
    pub fn begin(&self) -> Transfer<'_> {
        self.with(ThrottleState::begin);
        Transfer(Some(self))
    }

    /// Schedules the pause after a transfer that took `busy`, and returns how long to wait. Call this only if
    /// you will actually wait, because the pause also delays all other callers.
    #[must_use]
    pub fn pause_after(&self, busy: Duration) -> Duration {
        self.with(|state, now| state.pause_after(busy, now))
    }

    /// Reports the duration of a sync that has just ended, and that an acknowledgement was waiting for.
    pub fn record_sync(&self, kind: SyncKind, took: Duration) {
        self.with(|state, now| state.record_sync(kind, took, now));
    }

    /// Reports the duration of an append that has just ended.
    pub(crate) fn record_append(&self, took: Duration) {
        if took > SLOW_APPEND {
            self.with(|state, now| state.record_append(took, now));
        }
    }

    /// Returns the maximum size of a transfer in bytes while clients are waiting for syncs. `None` if none
    /// has recently done so.
    #[must_use]
    pub fn step_bytes(&self) -> Option<usize> {
        self.with(|state, now| state.step_bytes(now))
    }

    /// Reports that a backlog read missed the page cache.
    pub(crate) fn record_disk_read(&self) {
        self.with(ThrottleState::record_disk_read);
    }

    /// True if, within the last second, a backlog read went to the disk and foreground traffic was delayed.
    pub(crate) fn is_delaying(&self) -> bool {
        self.with(|state, now| state.is_delaying(now))
    }

    /// Returns the total time for which background work has been throttled.
    #[must_use]
    pub fn throttled_time(&self) -> Duration {
        self.state.lock().total()
    }

    /// Reads the clock under the lock, so that the throttling logic never sees time go backward.
    fn with<R>(&self, work: impl FnOnce(&mut ThrottleState, Duration) -> R) -> R {
        let mut state = self.state.lock();
        work(&mut state, self.clock.monotonic())
    }
}

impl std::fmt::Debug for BackgroundThrottle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BackgroundThrottle").finish_non_exhaustive()
    }
}

impl Transfer<'_> {
    /// Ends the transfer. Returns its duration for [`BackgroundThrottle::pause_after`].
    #[must_use]
    pub fn end(mut self) -> Duration {
        self.finish()
    }

    fn finish(&mut self) -> Duration {
        self.0.take().map_or(Duration::ZERO, |background| background.with(ThrottleState::end))
    }
}

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        self.finish();
    }
}
