//! Lets the scrub, compaction and reads of backlogs yield to current traffic (docs/adr/0050).
//!
//! Current traffic reports how long its disk calls take. Background work marks each transfer, and learns how
//! long to rest. The caller waits, so that a Fetch needs no thread for it.

mod backoff;

use std::{sync::Arc, time::Duration};

use ottla_types::Clock;
use parking_lot::Mutex;

use self::backoff::{Rests, SLOW_APPEND};

/// The background work on the disk of one log dir.
pub struct Background {
    clock: Arc<dyn Clock>,
    rests: Mutex<Rests>,
}

/// A running transfer of background work.
#[derive(Debug)]
pub struct Transfer<'a>(Option<&'a Background>);

impl Background {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, rests: Mutex::default() }
    }

    /// Begins a transfer.
    #[must_use]
    pub fn begin(&self) -> Transfer<'_> {
        self.with(Rests::begin);
        Transfer(Some(self))
    }

    /// Plans the rest for a transfer that took `busy`, and returns how long to wait. Only a caller that will
    /// wait may call this, because all others wait for its rest, too.
    #[must_use]
    pub fn rest_after(&self, busy: Duration) -> Duration {
        self.with(|rests, now| rests.rest_after(busy, now))
    }

    /// Reports a sync for an acknowledgement, which has just ended.
    pub fn synced(&self, took: Duration) {
        self.with(|rests, now| rests.synced(took, now));
    }

    /// Reports an append, which has just ended.
    pub(crate) fn appended(&self, took: Duration) {
        if took > SLOW_APPEND {
            self.with(|rests, now| rests.appended(took, now));
        }
    }

    /// Returns the largest transfer in bytes while clients wait for syncs. `None` if no client does.
    #[must_use]
    pub fn step_bytes(&self) -> Option<usize> {
        self.with(|rests, now| rests.step_bytes(now))
    }

    /// Reports that the page cache lacked bytes of a backlog.
    pub(crate) fn read_from_disk(&self) {
        self.with(Rests::read_from_disk);
    }

    /// True if backlogs have used the disk, and current traffic was delayed, within the last second.
    pub(crate) fn is_delaying(&self) -> bool {
        self.with(|rests, now| rests.is_delaying(now))
    }

    /// Returns the sum of all rests.
    #[must_use]
    pub fn rested(&self) -> Duration {
        self.rests.lock().total()
    }

    /// Reads the clock under the lock, so that the rules see no time run backwards.
    fn with<R>(&self, work: impl FnOnce(&mut Rests, Duration) -> R) -> R {
        let mut rests = self.rests.lock();
        work(&mut rests, self.clock.monotonic())
    }
}

impl std::fmt::Debug for Background {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Background").finish_non_exhaustive()
    }
}

impl Transfer<'_> {
    /// Ends the transfer. Returns its duration for [`Background::rest_after`].
    #[must_use]
    pub fn end(mut self) -> Duration {
        self.finish()
    }

    fn finish(&mut self) -> Duration {
        self.0.take().map_or(Duration::ZERO, |background| background.with(Rests::end))
    }
}

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        self.finish();
    }
}
