//! Work that may block a runtime thread: long computations, disks, and locks that are held during a write.
//!
//! A disk can hang for minutes. At least one worker must then stay free for all other tasks (docs/adr/0027).

use std::{
    sync::atomic::{AtomicIsize, Ordering},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

/// Longest time that a worker waits for a lock before it hands its tasks to another thread.
const SHORT_WAIT: Duration = Duration::from_millis(2);

/// Time between two questions whether the wait for a lock must end.
const LONG_WAIT: Duration = Duration::from_millis(50);

/// Maximum number of threads beside the workers. Each connection that waits for a hung disk needs one.
const MAX_THREADS: usize = 8192;

/// Number of further threads that may use a disk without handing their tasks over.
static SPARE: AtomicIsize = AtomicIsize::new(isize::MAX);

/// Builds the runtime of the process, with at least two workers.
///
/// # Errors
/// The system refuses threads or file descriptors.
pub fn runtime(builder: &mut Builder) -> std::io::Result<Runtime> {
    if std::thread::available_parallelism().is_ok_and(|processors| processors.get() == 1) {
        builder.worker_threads(2);
    }
    let runtime = builder.max_blocking_threads(MAX_THREADS).build()?;
    SPARE.store(runtime.metrics().num_workers().cast_signed() - 1, Ordering::Relaxed);
    Ok(runtime)
}

/// Runs `work`, which uses a disk. If all other workers use disks too, runs it in [`aside`].
pub fn on_disk<R>(work: impl FnOnce() -> R) -> R {
    struct Taken;
    impl Drop for Taken {
        fn drop(&mut self) {
            SPARE.fetch_add(1, Ordering::Relaxed);
        }
    }
    let take = |spare: isize| (spare > 0).then_some(spare - 1);
    match SPARE.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).map(|_| Taken) {
        Ok(_taken) => work(),
        Err(_) => aside(work),
    }
}

/// Takes a lock whose holder may wait for a disk. A long wait runs in [`aside`].
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.try_lock_for(SHORT_WAIT).unwrap_or_else(|| aside(|| mutex.lock()))
}

/// Same as [`lock`], but returns `None` once `gives_up` returns true during a wait.
pub fn lock_unless<T>(mutex: &Mutex<T>, gives_up: impl Fn() -> bool) -> Option<MutexGuard<'_, T>> {
    let wait = || {
        while !gives_up() {
            if let Some(guard) = mutex.try_lock_for(LONG_WAIT) {
                return Some(guard);
            }
        }
        None
    };
    mutex.try_lock_for(SHORT_WAIT).or_else(|| aside(wait))
}

/// Runs `work` on this thread, while another thread takes over this thread's other tasks. Otherwise long work
/// would delay their sockets and timers.
pub fn aside<R>(work: impl FnOnce() -> R) -> R {
    let several =
        Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if several { tokio::task::block_in_place(work) } else { work() }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::aside;

    /// The runtime has one worker, so only another thread can run the second task.
    #[test]
    fn lets_other_tasks_run_meanwhile() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let (started, start) = oneshot::channel::<()>();
        let (answer, answered) = std::sync::mpsc::channel();
        runtime.spawn(async move {
            start.await.expect("the work has started");
            answer.send(()).expect("the work waits");
        });
        let working = runtime.spawn(async move {
            aside(|| {
                started.send(()).expect("the other task waits");
                answered.recv_timeout(Duration::from_secs(60))
            })
        });
        runtime.block_on(working).expect("no panic").expect("the other task ran");
    }

    #[tokio::test]
    async fn works_without_a_runtime_of_several_threads() {
        assert_eq!(aside(|| 7), 7);
        assert_eq!(std::thread::spawn(|| aside(|| 7)).join().expect("no panic"), 7);
    }
}
