//! Time. Pure code gets `now` as an argument; drivers hold an `Arc<dyn Clock>`.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A point in time or a duration in milliseconds. Wall clock times count from the Unix epoch, as in Kafka's
/// records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Millis(pub i64);

impl Millis {
    /// Returns the time `ms` later. Saturates at the limits of the range.
    #[must_use]
    pub fn plus(self, ms: i64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Returns the milliseconds since `earlier`; negative if `earlier` is later.
    pub fn since(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl From<Duration> for Millis {
    fn from(duration: Duration) -> Self {
        Self(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
    }
}

/// Returns the duration of a setting or a request's field in milliseconds. A negative number means zero.
#[inline]
pub fn millis(ms: impl Into<i64>) -> Duration {
    Duration::from_millis(ms.into().max(0).unsigned_abs())
}

/// Source of time: the system's clock, or a simulated one.
pub trait Clock: Send + Sync + 'static {
    /// Returns the wall clock time, as written into records. It may jump.
    fn wall(&self) -> Millis;
    /// Returns the earliest wall clock time that could be correct. All deletions and expiries use it, so that
    /// a clock that is ahead cannot delete fresh data (ADR 0049).
    fn earliest(&self) -> Millis {
        self.wall()
    }
    /// Returns the time of the system clock, even after a jump that no other node has confirmed yet.
    fn uncorrected(&self) -> Millis {
        self.wall()
    }
    /// Returns the latest wall clock time at which a file with this modification time may have been written.
    fn file_time(&self, modified: Millis) -> Millis {
        modified
    }
    /// Returns the time since the process started. It never goes back, so timeouts use it.
    fn monotonic(&self) -> Duration;
    /// Returns the monotonic time in milliseconds, the unit of deadlines in pure code.
    fn ticks(&self) -> Millis {
        self.monotonic().into()
    }
}

/// The system's clock. Created once, in the `main` of each binary.
#[derive(Debug)]
pub struct SystemClock {
    started: Instant,
}

impl SystemClock {
    /// Returns a clock whose monotonic time starts at zero.
    #[expect(clippy::disallowed_methods, reason = "the one place where the machine's clock is read")]
    #[expect(clippy::new_without_default, reason = "a clock is made on purpose, once")]
    pub fn new() -> Self {
        Self { started: Instant::now() }
    }
}

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "the one place where the machine's clock is read")]
    fn wall(&self) -> Millis {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Millis(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    }

    fn monotonic(&self) -> Duration {
        self.started.elapsed()
    }
}
