//! Detects disks that stall or hang (docs/adr/0027).
//!
//! A call to a hung disk does not return, so the caller cannot report the problem itself. Instead, callers
//! count their running writes and syncs in the log directory's [`DiskActivity`], and the watchdog thread
//! polls it with a [`HangDetector`] to estimate the age of the oldest one. Reads can be slow on a healthy
//! disk, so they only mark the disk as in use. While it is in use, the watchdog regularly requests a *probe*,
//! a small write and sync on a separate thread, and times that.
//!
//! The [`DiskState`] changes as follows:
//!
//! - It is `Stalled` instead of `Healthy` while a write or sync has been running for a second or more.
//! - It becomes `Hung` when a write, a sync or a probe exceeds the hang timeout.
//! - `Hung` becomes `Recovering` when those operations have finished.
//! - `Recovering` becomes `Healthy` when the directory's upkeep thread has applied the metadata changes that
//!   its replicas have missed ([`DiskActivity::recover`]). Until then, it can become `Hung` again.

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

/// A disk counts as stalled once a write has been running for this many milliseconds.
const STALL_MS: i64 = 1_000;

/// Time in ms between two probes of a disk that is in use.
const PROBE_MS: i64 = 2_000;

/// Interval at which a thread that waits for a probe checks whether it should stop waiting.
const WAIT: Duration = Duration::from_millis(50);

/// State of the disk of a log directory, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskState {
    /// Operations complete in time.
    Healthy,
    /// A write has been running for over a second. Jobs that visit many partitions skip the locked ones.
    Stalled,
    /// The disk responds again after a hang, but its replicas have not yet applied the metadata changes that
    /// they missed.
    Recovering,
    /// An operation has been running for longer than `ottla.log.dir.hang.timeout.ms`. New reads fail
    /// immediately.
    Hung,
}

/// The value of `DiskActivity::state` during [`DiskActivity::recover`], which reads as `Recovering`. A hang
/// overwrites it, so that `recover` notices even a hang that has already ended.
const CATCHING_UP: u8 = 4;

/// Tracks the running operations on the disk of one log directory.
#[derive(Default)]
pub(crate) struct DiskActivity {
    /// A [`DiskState`], or [`CATCHING_UP`].
    state: AtomicU8,
    /// Two counters of running operations, which reveal the age of the oldest one without a timestamp for
    /// each.
    ///
    /// New operations count in the element at index `generation`, so the other element can only fall.
    /// Whenever the watchdog finds that one at 0, it switches `generation`. If it cannot switch, an operation
    /// has been running at least since the last switch.
    running: [AtomicUsize; 2],
    generation: AtomicUsize,
    /// True if an operation has begun since the last probe.
    is_used: AtomicBool,
    /// True while the disk hangs and an error would help producers, because they can write elsewhere.
    pub(crate) fails_producers: AtomicBool,
    probes: Mutex<Probes>,
    probed: Condvar,
    pub(crate) slow: Arc<SlowCalls>,
}

/// Sequence numbers of the last probe that was requested and of the last one that completed.
#[derive(Clone, Copy, Default)]
struct Probes {
    requested: u64,
    done: u64,
}

impl DiskActivity {
    pub(crate) fn state(&self) -> DiskState {
        use DiskState::{Healthy, Hung, Recovering, Stalled};
        [Healthy, Stalled, Recovering, Hung, Recovering][usize::from(self.state.load(Ordering::Acquire))]
    }

    pub(crate) fn set_state(&self, state: DiskState) {
        self.state.store(state as u8, Ordering::Release);
    }

    /// If the disk is `Recovering`, runs `catch_up`, makes the disk `Healthy` and returns true. Returns false
    /// if the disk has hung again in the meantime, because `catch_up` may then have skipped replicas.
    pub(crate) fn recover(&self, catch_up: impl FnOnce()) -> bool {
        let change = |from: u8, to: u8| {
            self.state.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
        };
        if !change(DiskState::Recovering as u8, CATCHING_UP) {
            return false;
        }
        catch_up();
        change(CATCHING_UP, DiskState::Healthy as u8)
    }

    /// Runs a short write that a client or a leader waits for. If it takes long, the disk counts as stalled.
    pub(crate) fn run_write<R>(&self, work: impl FnOnce() -> R) -> R {
        self.run_tracked(DiskCall::Write, || on_disk(work))
    }

    /// Same as [`run_write`](Self::run_write) for a sync, which always waits for the disk.
    pub(crate) fn sync<R>(&self, work: impl FnOnce() -> R) -> R {
        self.run_tracked(DiskCall::Sync, || block_in_place(work))
    }

    /// Counts `work` as a running operation, so that the watchdog sees how long it takes.
    fn run_tracked<R>(&self, call: DiskCall, work: impl FnOnce() -> R) -> R {
        let running = &self.running[self.generation.load(Ordering::Relaxed)];
        running.fetch_add(1, Ordering::Relaxed);
        self.mark_in_use();
        let result = self.slow.measure(call, work);
        running.fetch_sub(1, Ordering::Relaxed);
        result
    }

    /// Runs a read, which may take long even on a healthy disk. Its duration is therefore no sign of a hang,
    /// and only the probe can detect one.
    pub(crate) fn run_read<R>(&self, work: impl FnOnce() -> R) -> R {
        self.mark_in_use();
        self.slow.measure(DiskCall::Read, || on_disk(work))
    }

    /// Same as [`run_read`](Self::run_read) for a read of a whole log, whose duration says nothing about the
    /// disk.
    pub(crate) fn run_long<R>(&self, work: impl FnOnce() -> R) -> R {
        self.mark_in_use();
        block_in_place(work)
    }

    /// Marks the disk as in use, so that the watchdog probes it.
    pub(crate) fn mark_in_use(&self) {
        self.is_used.store(true, Ordering::Relaxed);
    }

    /// Requests a probe and returns its sequence number.
    pub(crate) fn ask_for_probe(&self) -> u64 {
        let mut probes = self.probes.lock();
        probes.requested += 1;
        probes.requested
    }

    /// Runs `probe` if one is requested.
    pub(crate) fn probe_if_asked(&self, probe: impl FnOnce()) {
        let Probes { requested, done } = *self.probes.lock();
        if requested > done {
            self.slow.measure(DiskCall::Sync, probe);
            self.probes.lock().done = requested;
            self.probed.notify_all();
        }
    }

    /// Waits until the probe with this sequence number has completed, or until `should_stop` returns true.
    pub(crate) fn wait_for_probe(&self, number: u64, should_stop: impl Fn() -> bool) {
        let mut probes = self.probes.lock();
        while probes.done < number && !should_stop() {
            self.probed.wait_for(&mut probes, WAIT);
        }
    }
}

/// The watchdog's estimates of how long the operations on one disk have been running, in milliseconds.
#[derive(Debug, Default)]
pub(crate) struct HangDetector {
    /// Lower bound for the age of the oldest running operation.
    operation_ms: i64,
    /// Time for which a probe has been running.
    probe_ms: i64,
    /// Sequence number of the last probe that had completed at the previous check.
    last_done_probe: u64,
    since_probe_ms: i64,
}

impl HangDetector {
    /// Updates the estimates, `elapsed_ms` milliseconds after the previous check. Returns true if a new probe
    /// is due.
    pub(crate) fn update(&mut self, activity: &DiskActivity, elapsed_ms: i64) -> bool {
        let older = activity.generation.load(Ordering::Relaxed) ^ 1;
        if activity.running[older].load(Ordering::Relaxed) == 0 {
            activity.generation.store(older, Ordering::Relaxed);
            self.operation_ms = 0;
        } else {
            self.operation_ms += elapsed_ms;
        }
        let Probes { requested, done } = *activity.probes.lock();
        let has_ended = std::mem::replace(&mut self.last_done_probe, done) != done;
        self.probe_ms = if requested > done && !has_ended { self.probe_ms + elapsed_ms } else { 0 };
        self.since_probe_ms = self.since_probe_ms.saturating_add(elapsed_ms);
        let is_due = requested == done
            && self.since_probe_ms >= PROBE_MS
            && activity.is_used.swap(false, Ordering::Relaxed);
        if is_due {
            self.since_probe_ms = 0;
        }
        is_due
    }

    /// True if the disk was used recently.
    pub(crate) fn is_busy(&self) -> bool {
        self.since_probe_ms <= PROBE_MS || self.operation_ms.max(self.probe_ms) > 0
    }

    /// Returns the next state of the disk.
    pub(crate) fn next_state(&self, before: DiskState, timeout_ms: i64) -> DiskState {
        let oldest = self.operation_ms.max(self.probe_ms);
        match before {
            DiskState::Hung if oldest == 0 => DiskState::Recovering,
            _ if oldest >= timeout_ms => DiskState::Hung,
            DiskState::Hung | DiskState::Recovering => before,
            _ if self.operation_ms >= STALL_MS => DiskState::Stalled,
            _ => DiskState::Healthy,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{DiskState::*, *};

    /// Returns the state of the disk after each of the next `seconds` seconds.
    fn states(ages: &mut HangDetector, activity: &DiskActivity, seconds: usize) -> Vec<DiskState> {
        let look = |_| {
            ages.update(activity, 1_000);
            activity.set_state(ages.next_state(activity.state(), 3_000));
            activity.state()
        };
        (0..seconds).map(look).collect()
    }

    #[test]
    fn hangs_when_one_operation_does_not_end() {
        let mut ages = HangDetector::default();
        let activity = DiskActivity::default();
        activity.run_write(|| {
            assert_eq!(states(&mut ages, &activity, 2), [Healthy, Stalled]);
            activity.run_write(|| ());
            assert_eq!(states(&mut ages, &activity, 2), [Stalled, Hung]);
        });
        assert_eq!(states(&mut ages, &activity, 2), [Recovering, Recovering]);
    }

    #[test]
    fn hangs_without_a_stall_when_only_the_probe_waits() {
        let mut ages = HangDetector::default();
        let activity = DiskActivity::default();
        activity.ask_for_probe();
        activity.probe_if_asked(|| assert_eq!(states(&mut ages, &activity, 3), [Healthy, Healthy, Hung]));
        assert_eq!(states(&mut ages, &activity, 1), [Recovering]);
    }

    #[test]
    fn hangs_again_when_an_operation_does_not_end_during_recovery() {
        let mut ages = HangDetector::default();
        let activity = DiskActivity::default();
        activity.set_state(Recovering);
        activity.run_write(|| {
            assert_eq!(states(&mut ages, &activity, 4), [Recovering, Recovering, Recovering, Hung]);
        });
        assert_eq!(states(&mut ages, &activity, 1), [Recovering]);
    }

    #[test]
    fn becomes_healthy_only_when_no_hang_interrupts_the_recovery() {
        let activity = DiskActivity::default();
        activity.set_state(Recovering);
        assert!(!activity.recover(|| activity.set_state(Hung)));
        assert!(!activity.recover(|| panic!("the disk hangs")));
        activity.set_state(Recovering);
        assert!(!activity.recover(|| {
            activity.set_state(Hung);
            activity.set_state(Recovering);
        }));
        assert!(activity.recover(|| assert_eq!(activity.state(), Recovering)));
        assert_eq!(activity.state(), Healthy);
    }

    #[test]
    fn probes_only_a_disk_that_is_in_use() {
        let mut ages = HangDetector::default();
        let activity = DiskActivity::default();
        assert!(!ages.update(&activity, 60_000));
        activity.run_write(|| ());
        assert!(ages.update(&activity, 500));
    }
}
