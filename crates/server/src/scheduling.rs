//! Chooses how the kernel schedules the worker threads (ADR 0016).
//!
//! Usually a thread that wakes up interrupts another thread and runs at once. If busy clients run on the same
//! machine, the broker then interrupts them for each single request, and both sides lose time. Under
//! `SCHED_BATCH`, a thread still runs at once if a processor is idle. If all processors are busy, it waits
//! for its turn, and then serves all requests that have arrived. A worker with little to do gains nothing
//! from waiting. It keeps the usual policy and answers a little sooner.

use std::{cell::RefCell, io, sync::Arc, time::Duration};

use ottla_types::Clock;
use tokio::runtime::Builder;
use tracing::info;

/// Time over which the load of a worker is measured.
const WINDOW: Duration = Duration::from_millis(50);
/// A worker becomes busy if it is awake for at least one eighth of the time.
const BUSY: u32 = 8;
/// A busy worker stays busy until it is awake for less than one twelfth of the time.
const STILL_BUSY: u32 = 12;

/// Chooses the scheduling policy of each worker of `runtime` by the worker's load. Changes nothing if the
/// process was started with another policy than the usual one.
pub fn by_load(runtime: &mut Builder, clock: &Arc<dyn Clock>) {
    thread_local! {
        static AWAKE: RefCell<Awake> = RefCell::default();
    }
    if let Some(reason) = reason_to_keep() {
        return info!("Keeping the scheduling policy: {reason}");
    }
    // A new thread inherits the policy of the worker that starts it, which may be busy. If the kernel refuses
    // the change, the thread keeps that policy.
    runtime.on_thread_start(|| drop(set_policy(libc::SCHED_OTHER)));
    let now = Arc::clone(clock);
    runtime.on_thread_unpark(move || AWAKE.with_borrow_mut(|awake| awake.wakes(now.monotonic())));
    let now = Arc::clone(clock);
    runtime.on_thread_park(move || match AWAKE.with_borrow_mut(|awake| awake.sleeps(now.monotonic())) {
        Some(true) => drop(set_policy(libc::SCHED_BATCH)),
        Some(false) => drop(set_policy(libc::SCHED_OTHER)),
        None => {}
    });
}

/// Returns the reason to keep the policy of the process. `None` if the process has the usual one.
fn reason_to_keep() -> Option<String> {
    let started_with = match policy() {
        Ok(libc::SCHED_OTHER) => return None,
        Err(e) => return Some(format!("cannot read it: {e}")),
        Ok(libc::SCHED_BATCH) => "SCHED_BATCH".to_owned(),
        Ok(libc::SCHED_IDLE) => "SCHED_IDLE".to_owned(),
        Ok(libc::SCHED_FIFO) => "SCHED_FIFO".to_owned(),
        Ok(libc::SCHED_RR) => "SCHED_RR".to_owned(),
        Ok(other) => format!("number {other}"),
    };
    Some(format!("this process was started with {started_with}"))
}

/// Measures how much of its time a worker is awake, by the monotonic clock.
#[derive(Debug, Default)]
struct Awake {
    busy: bool,
    /// Start of this window.
    began: Duration,
    /// Time when the worker woke up. `None` while it sleeps, and for a new worker until it sleeps for the
    /// first time.
    woke: Option<Duration>,
    /// Time awake in this window.
    sum: Duration,
}

impl Awake {
    fn wakes(&mut self, now: Duration) {
        self.woke = Some(now);
    }

    /// Returns true if the worker has become busy, and false if it has stopped being busy.
    fn sleeps(&mut self, now: Duration) -> Option<bool> {
        let Some(woke) = self.woke.take() else {
            self.began = now;
            self.sum = Duration::ZERO;
            return None;
        };
        self.sum += now.saturating_sub(woke);
        let window = now.saturating_sub(self.began);
        if window < WINDOW {
            return None;
        }
        let busy = self.sum * if self.busy { STILL_BUSY } else { BUSY } >= window;
        let changed = busy != self.busy;
        *self = Self { busy, began: now, ..Self::default() };
        changed.then_some(busy)
    }
}

/// Returns the policy of the calling thread.
#[expect(unsafe_code, reason = "no library has a safe call for this; see SAFETY")]
fn policy() -> io::Result<libc::c_int> {
    // SAFETY: the call takes a number and touches no memory. 0 means the calling thread.
    let policy = unsafe { libc::sched_getscheduler(0) };
    if policy < 0 { Err(io::Error::last_os_error()) } else { Ok(policy & !libc::SCHED_RESET_ON_FORK) }
}

/// Sets the policy of the calling thread.
#[expect(unsafe_code, reason = "no library has a safe call for this; see SAFETY")]
fn set_policy(policy: libc::c_int) -> io::Result<()> {
    let priority = libc::sched_param { sched_priority: 0 };
    // SAFETY: the kernel reads `priority` only during the call. 0 means the calling thread.
    let done = unsafe { libc::sched_setscheduler(0, policy, &raw const priority) };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use ottla_types::SystemClock;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Lets the worker be awake for `awake` of every `period`. Stops after the first change, or after 1000
    /// periods.
    fn run(worker: &mut Awake, now: &mut Duration, awake: Duration, period: Duration) -> Option<bool> {
        for _ in 0..1000 {
            *now += period - awake;
            worker.wakes(*now);
            *now += awake;
            let changed = worker.sleeps(*now);
            if changed.is_some() {
                return changed;
            }
        }
        None
    }

    #[test]
    fn becomes_busy_at_an_eighth_and_idle_below_a_twelfth() {
        let mut worker = Awake::default();
        let mut now = Duration::from_secs(7);
        assert_eq!(worker.sleeps(now), None, "a new worker");
        assert_eq!(run(&mut worker, &mut now, MS / 10, MS), None);
        let before = now;
        assert_eq!(run(&mut worker, &mut now, MS / 5, MS), Some(true));
        assert!(now - before <= 2 * WINDOW + MS, "{:?}", now - before);
        assert_eq!(run(&mut worker, &mut now, MS / 10, MS), None);
        assert_eq!(run(&mut worker, &mut now, MS / 20, MS), Some(false));
        // A worker does not become busy after a long sleep.
        now += Duration::from_secs(100);
        assert_eq!(run(&mut worker, &mut now, MS / 20, MS), None);
    }

    /// Uses a real worker: first it works nearly all the time, then it sleeps nearly all the time.
    #[test]
    fn changes_the_policy_of_a_busy_worker() {
        started_with(libc::SCHED_OTHER, |runtime, clock| {
            let worker = runtime.spawn(async move {
                let mut seen = [false; 2];
                for _ in 0..2000 {
                    let until = clock.monotonic() + 5 * MS;
                    while clock.monotonic() < until {}
                    tokio::time::sleep(MS).await;
                    seen[0] |= policy().expect("readable") == libc::SCHED_BATCH;
                    if seen[0] {
                        break;
                    }
                }
                for _ in 0..2000 {
                    tokio::time::sleep(20 * MS).await;
                    seen[1] |= policy().expect("readable") == libc::SCHED_OTHER;
                    if seen[1] {
                        break;
                    }
                }
                seen
            });
            assert_eq!(runtime.block_on(worker).expect("no panic"), [true; 2]);
        });
    }

    #[test]
    fn keeps_another_policy_of_the_process() {
        started_with(libc::SCHED_BATCH, |runtime, _| {
            let seen = runtime.block_on(runtime.spawn(async { policy() })).expect("no panic");
            assert_eq!(seen.expect("readable"), libc::SCHED_BATCH);
        });
    }

    /// Runs a test as in a process that was started with this policy.
    fn started_with(
        started_with: libc::c_int,
        test: impl FnOnce(tokio::runtime::Runtime, Arc<dyn Clock>) + Send + 'static,
    ) {
        let main = std::thread::spawn(move || {
            set_policy(started_with).expect("threads may choose their policy");
            let mut runtime = Builder::new_multi_thread();
            let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
            by_load(&mut runtime, &clock);
            test(runtime.worker_threads(1).enable_all().build().expect("a runtime"), clock);
        });
        main.join().expect("no panic");
    }
}
