//! Moves the tasks of a Tokio worker to other workers when its disk call turns out to be slow (ADR 0052).
//!
//! Appends and reads run directly on Tokio's workers, because the page cache usually serves them at once. If
//! such a *disk call* does block, its worker cannot notify anyone, and parked workers do not poll the
//! sockets, so one slow call could stall all connections. A dedicated *rescue thread* prevents that:
//!
//! 1. `on_disk` registers each call, which records its start time and makes sure that a shared timer runs.
//! 2. The rescue thread sleeps until the timer fires, and then looks for calls that are still blocked.
//! 3. For each of them, it wakes the tasks that are stuck behind the blocked worker (see `wakeups.rs`), and
//!    wakes another worker, which takes over these tasks and the sockets.
//!
//! Fast calls should neither wake the rescue thread nor each pay for a system call to set the timer. While
//! calls are frequent, the timer is therefore left running, and a call postpones it once it has run for
//! [`RESTART_US`]. While calls are rare, the worker stops the timer when it has finished polling the task
//! that made the call.

use std::{
    cell::Cell,
    io,
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use ottla_os::Timer;
use parking_lot::Mutex;
use tokio::{runtime::Handle, time::Instant};

use crate::{Thread, wakeups::WorkerState};

/// Duration of the timer in µs. This is roughly the longest time for which a slow call delays other tasks.
const TIMER_US: u32 = 10_000;
/// Minimum duration in µs for which a call must have been running when the timer fires, to count as slow.
const SLOW_US: u64 = 2_000;
/// Once the timer has run for this many µs, a new call restarts it. If calls are further apart than this, the
/// timer is instead stopped at the end of each poll.
const RESTART_US: u64 = TIMER_US as u64 / 2;

static RESCUE: OnceLock<Rescue> = OnceLock::new();

thread_local! {
    /// True if this thread must stop the timer when it has finished polling its current task.
    static STOPS_TIMER: Cell<bool> = const { Cell::new(false) };
}

/// The timer and the count of disk calls, which the workers share with the rescue thread.
pub(crate) struct Rescue {
    runtime: Handle,
    workers: usize,
    /// Number of workers in disk calls.
    calls: AtomicUsize,
    origin: Instant,
    timer: Timer,
    is_timer_running: AtomicBool,
    /// Time of the timer's last start.
    started: AtomicU64,
    /// Held while the timer is changed.
    changing: Mutex<()>,
}

/// Starts the thread that watches the workers of `runtime`. Only the first call of a process has an effect.
///
/// # Errors
/// The system refuses a thread or a file descriptor.
pub fn watch_workers(runtime: &Handle) -> io::Result<()> {
    let rescue = Rescue {
        runtime: runtime.clone(),
        workers: runtime.metrics().num_workers(),
        calls: AtomicUsize::new(0),
        origin: Instant::now(),
        timer: Timer::new()?,
        is_timer_running: AtomicBool::new(false),
        started: AtomicU64::new(0),
        changing: Mutex::new(()),
    };
    if RESCUE.set(rescue).is_ok() {
        Thread::start("worker-rescue", || RESCUE.wait().run())?;
    }
    Ok(())
}

/// Stops the timer if this thread started it while disk calls were infrequent.
pub(crate) fn on_poll_end() {
    if STOPS_TIMER.take() {
        RESCUE.wait().stop_timer();
    }
}

impl Rescue {
    /// Returns `None` in a process without [`watch_workers`], such as a tool.
    pub(crate) fn get() -> Option<&'static Self> {
        RESCUE.get()
    }

    /// Registers a disk call of this worker. Returns false if all other workers are already in disk calls,
    /// because none of them could then take over this worker's tasks.
    pub(crate) fn try_begin_call(&self) -> bool {
        let counted = |calls: usize| (calls + 1 < self.workers).then_some(calls + 1);
        self.calls.try_update(SeqCst, SeqCst, counted).map(|others| self.watch_call(others)).is_ok()
    }

    /// Registers a disk call of this worker, even if all other workers are in disk calls.
    pub(crate) fn begin_call(&self) {
        self.watch_call(self.calls.fetch_add(1, SeqCst));
    }

    pub(crate) fn end_call(&self) {
        WorkerState::with_own(|own| own.call_began.store(0, SeqCst));
        self.calls.fetch_sub(1, SeqCst);
    }

    /// Makes sure that the timer is running. `others` is the number of earlier calls that are still in
    /// progress. They rely on the timer, so it is not postponed if there are any.
    fn watch_call(&self, others: usize) {
        let now = self.now();
        // The start time is stored before `is_timer_running` is read, and the rescue thread clears that flag
        // before it reads the start times. If the timer fires right now, either the rescue thread therefore
        // sees this call, or this thread sees that it must start the timer again.
        WorkerState::with_own(|own| own.call_began.store(now, SeqCst));
        let age = now.saturating_sub(self.started.load(SeqCst));
        if !self.is_timer_running.load(SeqCst) {
            STOPS_TIMER.set(age > RESTART_US);
            self.start_timer(now);
        } else if others == 0 && age > RESTART_US {
            self.start_timer(now);
        }
    }

    /// Returns the time in µs, which is never 0.
    fn now(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX).max(1)
    }

    fn start_timer(&self, now: u64) {
        let _changing = self.changing.lock();
        self.started.store(now, SeqCst);
        self.is_timer_running.store(true, SeqCst);
        self.timer.set(Duration::from_micros(TIMER_US.into()));
    }

    /// Stops the timer, unless a call relies on it.
    fn stop_timer(&self) {
        let _changing = self.changing.lock();
        if !self.is_timer_running.swap(false, SeqCst) {
            return;
        }
        if self.calls.load(SeqCst) == 0 {
            self.timer.set(Duration::ZERO)
        } else {
            self.is_timer_running.store(true, SeqCst)
        }
    }

    /// The loop of the rescue thread, which blocks until the timer fires.
    fn run(&self) {
        loop {
            self.timer.wait();
            self.rescue_slow_calls();
        }
    }

    /// Moves the tasks of each worker whose call is slow. For a call that has only just begun, restarts the
    /// timer.
    fn rescue_slow_calls(&self) {
        let changing = self.changing.lock();
        self.is_timer_running.store(false, SeqCst);
        drop(changing);
        let now = self.now();
        for thread in WorkerState::all() {
            match thread.call_began.load(SeqCst) {
                0 => {}
                began if now.saturating_sub(began) < SLOW_US => self.start_timer(now),
                // The exchange fails if the call has ended in the meantime.
                began if thread.call_began.compare_exchange(began, 0, SeqCst, SeqCst).is_ok() => {
                    thread.release_tasks();
                    // Spawning an empty task wakes another worker, which steals the blocked thread's queue
                    // and then polls the sockets.
                    self.runtime.spawn(async {});
                }
                _ => {}
            }
        }
    }
}
