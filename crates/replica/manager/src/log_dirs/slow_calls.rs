//! Counts the slow disk calls of a log directory, for metrics and warnings.

use std::{path::Path, time::Duration};

use ottla_metrics::Counter;
use ottla_types::{Millis, WarnEachMinute};
use parking_lot::Mutex;
use tokio::time::Instant;

/// A call that takes at least this long counts as slow.
const SLOW: Duration = Duration::from_millis(100);
/// A call that takes at least this long also causes a warning.
const LOGGED: Duration = Duration::from_secs(1);

/// Kind of a call to a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskCall {
    /// A read of records or indexes, including the time to open their files.
    Read,
    /// An append or another change of a log.
    Write,
    /// A sync that a request or the watchdog waits for.
    Sync,
    /// The creation of a log.
    Create,
}

impl DiskCall {
    /// All kinds, in the order of their discriminants.
    pub const ALL: [Self; 4] = [Self::Read, Self::Write, Self::Sync, Self::Create];

    /// Returns the name for metrics and the log.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["read", "write", "sync", "create"][self as usize]
    }
}

/// Statistics about the slow calls of one log directory.
#[derive(Default)]
pub(crate) struct SlowCalls {
    counts: [Counter; DiskCall::ALL.len()],
    millis: [Counter; DiskCall::ALL.len()],
    /// The longest call since the watchdog's last check.
    longest: Mutex<Option<(DiskCall, Duration)>>,
    warnings: WarnEachMinute,
}

impl SlowCalls {
    /// Runs a call, and counts it if it is slow.
    pub(crate) fn measure<R>(&self, call: DiskCall, work: impl FnOnce() -> R) -> R {
        let began = Instant::now();
        let result = work();
        self.add(call, began.elapsed());
        result
    }

    /// Counts a call if it was slow.
    pub(crate) fn add(&self, call: DiskCall, took: Duration) {
        if took < SLOW {
            return;
        }
        self.counts[call as usize].add(1);
        self.millis[call as usize].add(u64::try_from(took.as_millis()).unwrap_or(0));
        let mut longest = self.longest.lock();
        if longest.is_none_or(|(_, other)| took > other) {
            *longest = Some((call, took));
        }
    }

    /// Returns the number and the total duration of the slow calls of one kind.
    pub(crate) fn totals(&self, call: DiskCall) -> (u64, Duration) {
        (self.counts[call as usize].get(), Duration::from_millis(self.millis[call as usize].get()))
    }

    /// Returns a warning about the longest call since the last check, at most once a minute. `paused` is the
    /// time for which the whole process was recently paused, which is not blamed on the disk.
    pub(crate) fn warning(&self, dir: &Path, paused: Duration, now: Millis) -> Option<String> {
        let (call, took) = self.longest.lock().take()?;
        (took.saturating_sub(paused) >= LOGGED && self.warnings.warns(now)).then(|| {
            format!(
                "Log dir {} is slow: a {} call took {} ms. Check the disk's load, and its limits of operations \
                 and bytes per second. Use a faster disk, or move partitions to another one",
                dir.display(),
                call.name(),
                took.as_millis()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn counts_only_slow_calls_by_their_kind() {
        let slow = SlowCalls::default();
        [99, 100, 250].into_iter().for_each(|ms| slow.add(DiskCall::Sync, MS * ms));
        assert_eq!(slow.totals(DiskCall::Sync), (2, MS * 350));
        assert_eq!(slow.totals(DiskCall::Read), (0, Duration::ZERO));
    }

    #[test]
    fn warns_once_a_minute_unless_the_process_was_paused() {
        let slow = SlowCalls::default();
        let warning = |took_ms, paused_ms, now| {
            slow.add(DiskCall::Write, MS * took_ms);
            slow.add(DiskCall::Read, SLOW);
            slow.warning(Path::new("/data"), MS * paused_ms, Millis(now))
        };
        assert_eq!([warning(999, 0, 0), warning(5_000, 4_500, 0)], [None, None]);
        let line = warning(1_200, 0, 0).expect("a warning");
        assert!(line.starts_with("Log dir /data is slow: a write call took 1200 ms."), "{line}");
        assert_eq!(warning(2_000, 0, 59_000), None);
        assert!(warning(2_000, 0, 60_000).is_some());
    }
}
