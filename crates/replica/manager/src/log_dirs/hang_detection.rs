//! Notices disks that do not answer (docs/adr/0027).

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering},
    },
    time::Duration,
};

use ottla_net::blocking::{block_in_place, on_disk};
use parking_lot::{Condvar, Mutex};

use super::slow_calls::{DiskCall, SlowCalls};

/// Age in ms of a write from which its disk stalls.
const STALL_MS: i64 = 1_000;

/// Time in ms between two probes of a disk that is in use.
const PROBE_MS: i64 = 2_000;

/// Time between two checks whether the wait for a probe must end.
const WAIT: Duration = Duration::from_millis(50);

/// State of the disk of a log dir, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskState {
    /// Operations end in time.
    Answers,
    /// A write takes over a second. Work for many partitions skips those that are locked.
    Stalls,
    /// The disk has hung, and answers again. The replicas have not applied the missed metadata yet.
    Returns,
    /// An operation takes longer than `ottla.log.dir.hang.timeout.ms`. New reads fail at once.
    Hangs,
}

/// Operations on the disk of one log dir.
#[derive(Default)]
pub(crate) struct Activity {
    state: AtomicU8,
    /// Numbers of running operations. New ones count in the element `turn`.
    running: [AtomicUsize; 2],
    turn: AtomicUsize,
    /// True if an operation has begun since the last probe.
    is_used: AtomicBool,
    /// True while the disk hangs, and producers gain something from an error.
    pub(crate) fails_producers: AtomicBool,
    probes: Mutex<Probes>,
    probed: Condvar,
    pub(crate) slow: Arc<SlowCalls>,
}

/// Numbers of the last probe that was requested, and of the last one that has ended.
#[derive(Clone, Copy, Default)]
struct Probes {
    asked: u64,
    done: u64,
}

impl Activity {
    pub(crate) fn state(&self) -> DiskState {
        use DiskState::{Answers, Hangs, Returns, Stalls};
        [Answers, Stalls, Returns, Hangs][usize::from(self.state.load(Ordering::Acquire))]
    }

    pub(crate) fn set_state(&self, state: DiskState) {
        self.state.store(state as u8, Ordering::Release);
    }

    /// Runs a short change that a client or a leader waits for. Its age tells whether the disk stalls.
    pub(crate) fn run<R>(&self, work: impl FnOnce() -> R) -> R {
        self.awaited(DiskCall::Write, || on_disk(work))
    }

    /// Same as [`run`](Self::run) for a sync, which always waits for the disk.
    pub(crate) fn sync<R>(&self, work: impl FnOnce() -> R) -> R {
        self.awaited(DiskCall::Sync, || block_in_place(work))
    }

    fn awaited<R>(&self, call: DiskCall, work: impl FnOnce() -> R) -> R {
        let running = &self.running[self.turn.load(Ordering::Relaxed)];
        running.fetch_add(1, Ordering::Relaxed);
        self.note_use();
        let result = self.slow.measure(call, work);
        running.fetch_sub(1, Ordering::Relaxed);
        result
    }

    /// Runs a read that may take long on a healthy disk, too. Only the probe then tells whether the disk
    /// hangs.
    pub(crate) fn scan<R>(&self, work: impl FnOnce() -> R) -> R {
        self.note_use();
        self.slow.measure(DiskCall::Read, || on_disk(work))
    }

    /// Same as [`scan`](Self::scan) for a read of a whole log, whose duration says nothing about the disk.
    pub(crate) fn run_long<R>(&self, work: impl FnOnce() -> R) -> R {
        self.note_use();
        block_in_place(work)
    }

    /// Lets the watchdog probe the disk.
    pub(crate) fn note_use(&self) {
        self.is_used.store(true, Ordering::Relaxed);
    }

    /// Requests a probe, and returns its number.
    pub(crate) fn ask_for_probe(&self) -> u64 {
        let mut probes = self.probes.lock();
        probes.asked += 1;
        probes.asked
    }

    /// Runs `probe` if one is requested.
    pub(crate) fn probe_if_asked(&self, probe: impl FnOnce()) {
        let Probes { asked, done } = *self.probes.lock();
        if asked > done {
            self.slow.measure(DiskCall::Sync, probe);
            self.probes.lock().done = asked;
            self.probed.notify_all();
        }
    }

    /// Waits for the end of a probe, or until `gives_up` returns true.
    pub(crate) fn wait_for_probe(&self, number: u64, gives_up: impl Fn() -> bool) {
        let mut probes = self.probes.lock();
        while probes.done < number && !gives_up() {
            self.probed.wait_for(&mut probes, WAIT);
        }
    }
}

/// The watchdog's knowledge of one disk. Times are in ms.
#[derive(Debug, Default)]
pub(crate) struct Ages {
    /// Lowest possible age of the oldest operation.
    operation: i64,
    /// Time for which a probe has been running.
    probe: i64,
    /// Number of the last probe that had ended at the previous look.
    probed: u64,
    since_probe: i64,
}

impl Ages {
    /// Looks at the disk, `passed` after the previous look. Returns true if a new probe is due.
    pub(crate) fn update(&mut self, activity: &Activity, passed: i64) -> bool {
        let older = activity.turn.load(Ordering::Relaxed) ^ 1;
        if activity.running[older].load(Ordering::Relaxed) == 0 {
            activity.turn.store(older, Ordering::Relaxed);
            self.operation = 0;
        } else {
            self.operation += passed;
        }
        let Probes { asked, done } = *activity.probes.lock();
        let has_ended = std::mem::replace(&mut self.probed, done) != done;
        self.probe = if asked > done && !has_ended { self.probe + passed } else { 0 };
        self.since_probe = self.since_probe.saturating_add(passed);
        let is_due =
            asked == done && self.since_probe >= PROBE_MS && activity.is_used.swap(false, Ordering::Relaxed);
        if is_due {
            self.since_probe = 0;
        }
        is_due
    }

    /// True if the disk was in use lately.
    pub(crate) fn is_busy(&self) -> bool {
        self.since_probe <= PROBE_MS || self.operation.max(self.probe) > 0
    }

    /// Returns the next state of the disk.
    pub(crate) fn judge(&self, before: DiskState, timeout_ms: i64) -> DiskState {
        let oldest = self.operation.max(self.probe);
        match before {
            DiskState::Hangs if oldest == 0 => DiskState::Returns,
            DiskState::Hangs | DiskState::Returns => before,
            _ if oldest >= timeout_ms => DiskState::Hangs,
            _ if self.operation >= STALL_MS => DiskState::Stalls,
            _ => DiskState::Answers,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{DiskState::*, *};

    /// Returns the states after some seconds.
    fn states(ages: &mut Ages, activity: &Activity, seconds: usize) -> Vec<DiskState> {
        let look = |_| {
            ages.update(activity, 1_000);
            activity.set_state(ages.judge(activity.state(), 3_000));
            activity.state()
        };
        (0..seconds).map(look).collect()
    }

    #[test]
    fn hangs_when_one_operation_does_not_end() {
        let mut ages = Ages::default();
        let activity = Activity::default();
        activity.run(|| {
            assert_eq!(states(&mut ages, &activity, 2), [Answers, Stalls]);
            activity.run(|| ());
            assert_eq!(states(&mut ages, &activity, 2), [Stalls, Hangs]);
        });
        assert_eq!(states(&mut ages, &activity, 2), [Returns, Returns]);
    }

    #[test]
    fn hangs_without_a_stall_when_only_the_probe_waits() {
        let mut ages = Ages::default();
        let activity = Activity::default();
        activity.ask_for_probe();
        activity.probe_if_asked(|| assert_eq!(states(&mut ages, &activity, 3), [Answers, Answers, Hangs]));
        assert_eq!(states(&mut ages, &activity, 1), [Returns]);
    }

    #[test]
    fn probes_only_a_disk_that_is_in_use() {
        let mut ages = Ages::default();
        let activity = Activity::default();
        assert!(!ages.update(&activity, 60_000));
        activity.run(|| ());
        assert!(ages.update(&activity, 500));
    }
}
