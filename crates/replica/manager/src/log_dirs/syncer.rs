//! Threads that sync the logs of a log directory before writes are acknowledged.
//!
//! Syncs are batched like a group commit: all requests that arrive while their log is being synced share the
//! next sync of that log. Different logs are synced concurrently, and the slower the disk is, the more
//! threads are used (ADR 0051).

use std::{
    collections::{HashMap, VecDeque},
    io,
    sync::Arc,
    time::Duration,
};

use ottla_service::Thread;
use ottla_storage::{LogDir, LogReader, StorageError};
use ottla_types::{Clock, ErrorCode, Offset};
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::slow_calls::{DiskCall, SlowCalls};
use crate::purgatory::pending_ack::AckState;

/// Number of threads that each log directory starts with.
const MIN_THREADS: usize = 4;

/// One concurrent sync is allowed for each multiple of this time that a sync takes, so additional threads
/// never cause more than 8,000 syncs per second. On a fast disk, they would only make each sync smaller and
/// waste CPU time.
const TIME_PER_THREAD: Duration = Duration::from_micros(125);

/// An acknowledgement that waits for the disk.
struct SyncWaiter {
    up_to: Offset,
    pending: Arc<AckState>,
}

#[derive(Default)]
struct Queue {
    /// Logs that need a sync and that no thread has taken yet.
    due: VecDeque<Arc<LogReader>>,
    /// The waiters of each log that is due or being synced, by the address of the log.
    waiters: HashMap<usize, Vec<SyncWaiter>>,
    /// The waiters whose sync is running, by the address of the log.
    running_waiters: HashMap<usize, Arc<[SyncWaiter]>>,
    threads: Vec<Thread>,
    /// Number of threads that are waiting and have not been notified yet.
    idle: usize,
    /// Duration of the last sync.
    last_sync: Duration,
    stopped: bool,
}

impl Queue {
    /// Returns the number of threads that sync a log, or are about to take one.
    fn busy(&self) -> usize {
        self.threads.len().saturating_sub(self.idle)
    }
}

struct SyncState {
    name: String,
    clock: Arc<dyn Clock>,
    max_threads: usize,
    on_failure: Box<dyn Fn(&StorageError) + Send + Sync>,
    slow: Arc<SlowCalls>,
    queue: Mutex<Queue>,
    arrived: Condvar,
}

/// The sync threads of a log directory and their queue. The queue needs no limit of its own, because the
/// network layer limits the requests in flight.
pub(crate) struct Syncer {
    shared: Arc<SyncState>,
}

impl Syncer {
    /// Starts the threads of a log directory. They call `on_failure` if a sync fails.
    pub(crate) fn start(
        name: &str,
        dir: &LogDir,
        slow: Arc<SlowCalls>,
        on_failure: impl Fn(&StorageError) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let shared = Arc::new(SyncState {
            name: name.to_owned(),
            clock: Arc::clone(dir.clock()),
            max_threads: dir.max_threads(),
            slow,
            on_failure: Box::new(on_failure),
            queue: Mutex::default(),
            arrived: Condvar::new(),
        });
        let syncer = Self { shared };
        for _ in 0..MIN_THREADS {
            syncer.shared.add_thread(&mut syncer.shared.queue.lock())?;
        }
        Ok(syncer)
    }

    /// Completes a step of `pending` once all records before `up_to` are synced.
    pub(crate) fn sync(&self, log: Arc<LogReader>, up_to: Offset, pending: Arc<AckState>) {
        let mut queue = self.shared.queue.lock();
        if queue.stopped {
            return pending.complete_with(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        let waiter = SyncWaiter { up_to, pending };
        // The log is already due or being synced, so it must not be queued a second time.
        if let Some(waiters) = queue.waiters.get_mut(&address(&log)) {
            return waiters.push(waiter);
        }
        queue.waiters.insert(address(&log), vec![waiter]);
        queue.due.push_back(log);
        // A busy thread checks the queue before it sleeps, and needs no notification.
        if queue.idle > 0 && queue.busy() < self.shared.allowed_threads(&queue) {
            queue.idle -= 1;
            drop(queue);
            self.shared.arrived.notify_one();
        }
    }

    /// Fails the pending acknowledgements of a log, because its disk hangs or a mirror truncates it. The sync
    /// itself is not canceled.
    pub(crate) fn fail_waiting(&self, log: &Arc<LogReader>) {
        let queue = self.shared.queue.lock();
        let taken = queue.running_waiters.get(&address(log)).into_iter().flat_map(|waiters| waiters.iter());
        let queued = queue.waiters.get(&address(log)).into_iter().flatten();
        taken.chain(queued).for_each(|waiter| waiter.pending.complete_with(ErrorCode::KAFKA_STORAGE_ERROR));
    }

    /// Completes the queued syncs, then ends the threads.
    pub(crate) fn stop(&self) {
        let threads = {
            let mut queue = self.shared.queue.lock();
            queue.stopped = true;
            std::mem::take(&mut queue.threads)
        };
        self.shared.arrived.notify_all();
        threads.into_iter().for_each(Thread::join);
    }
}

impl Drop for Syncer {
    fn drop(&mut self) {
        self.stop();
    }
}

impl SyncState {
    fn add_thread(self: &Arc<Self>, queue: &mut Queue) -> io::Result<()> {
        let shared = Arc::clone(self);
        queue.threads.push(Thread::start(&self.name, move || shared.work())?);
        Ok(())
    }

    fn allowed_threads(&self, queue: &Queue) -> usize {
        threads_for(queue.last_sync, self.max_threads)
    }

    /// The loop of a sync thread. A log that has received new waiters during its sync is queued again.
    fn work(self: &Arc<Self>) {
        let mut next = self.take_next_log(&mut self.queue.lock());
        while let Some((log, waiters)) = next {
            let took = self.sync_and_notify(&log, &waiters);
            let mut queue = self.queue.lock();
            queue.running_waiters.remove(&address(&log));
            queue.last_sync = took.unwrap_or(queue.last_sync);
            if queue.waiters.get(&address(&log)).is_some_and(|waiters| !waiters.is_empty()) {
                queue.due.push_back(log);
            } else {
                queue.waiters.remove(&address(&log));
                // An idle thread must not hold on to a log, because that would keep the log directory locked.
                drop(log);
            }
            next = self.take_next_log(&mut queue);
        }
    }

    /// Syncs a log and notifies its waiters. Returns the duration of the sync. `None` if an earlier sync has
    /// covered the records.
    fn sync_and_notify(&self, log: &Arc<LogReader>, waiters: &[SyncWaiter]) -> Option<Duration> {
        let is_due = waiters.iter().any(|waiter| waiter.up_to > log.recovery_point());
        let started = self.clock.monotonic();
        let is_synced = !is_due || log.sync_up_to(log.log_end()).inspect_err(&self.on_failure).is_ok();
        let took = self.clock.monotonic().saturating_sub(started);
        if is_due {
            log.background().record_sync(took);
            self.slow.add(DiskCall::Sync, took);
        }
        for SyncWaiter { pending, .. } in waiters {
            if is_synced {
                pending.complete_step()
            } else {
                pending.complete_with(ErrorCode::KAFKA_STORAGE_ERROR)
            }
        }
        is_due.then_some(took)
    }

    /// Waits for a log that is due, and takes its waiters. Returns `None` once the syncer is stopped and the
    /// queue is empty.
    fn take_next_log(
        self: &Arc<Self>,
        queue: &mut MutexGuard<'_, Queue>,
    ) -> Option<(Arc<LogReader>, Arc<[SyncWaiter]>)> {
        loop {
            if queue.busy() <= self.allowed_threads(queue)
                && let Some(log) = queue.due.pop_front()
            {
                self.wake_or_add_thread(queue);
                let waiters = queue.waiters.get_mut(&address(&log)).map(std::mem::take);
                let waiters = Arc::from(waiters.unwrap_or_default());
                queue.running_waiters.insert(address(&log), Arc::clone(&waiters));
                return Some((log, waiters));
            }
            if queue.stopped {
                return None;
            }
            queue.idle += 1;
            self.arrived.wait(queue);
        }
    }

    /// Wakes or starts one more thread if logs are still waiting. That thread then does the same.
    ///
    /// Only sync threads call this, so that a Tokio worker never spends time on starting a thread.
    fn wake_or_add_thread(self: &Arc<Self>, queue: &mut Queue) {
        if queue.due.is_empty() || queue.stopped || queue.busy() >= self.allowed_threads(queue) {
            return;
        }
        if queue.idle > 0 {
            queue.idle -= 1;
            self.arrived.notify_one();
        } else {
            // If the thread cannot be started, the logs merely wait longer.
            let _ = self.add_thread(queue);
        }
    }
}

/// Returns how many logs may be synced at the same time, if the last sync took `last_sync`.
fn threads_for(last_sync: Duration, max_threads: usize) -> usize {
    let wanted = usize::try_from(last_sync.as_micros() / TIME_PER_THREAD.as_micros()).unwrap_or(usize::MAX);
    wanted.min(max_threads).max(MIN_THREADS)
}

/// Identifies a log while it is in the queue.
fn address(log: &Arc<LogReader>) -> usize {
    Arc::as_ptr(log).addr()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_more_threads_when_syncs_are_slow() {
        let threads = |micros| threads_for(Duration::from_micros(micros), 64);
        assert_eq!([0, 400, 2_000, 8_000, 9_000_000].map(threads), [4, 4, 16, 64, 64]);
        assert_eq!(threads_for(Duration::from_secs(1), 1), MIN_THREADS);
    }
}
