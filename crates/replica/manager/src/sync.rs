//! Threads that sync the logs of a log dir for acknowledgements. All requests that arrive while their log is
//! synced share the log's next sync.

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use ottla_service::Thread;
use ottla_storage::{Fault, LogReader};
use ottla_types::{ErrorCode, Offset};
use parking_lot::{Condvar, Mutex};

use crate::ticket::Pending;

/// Number of threads per log dir. They sync as many logs at the same time. The file system writes its journal
/// once for all of them.
const THREADS: usize = 4;

/// An acknowledgement that waits for the disk.
struct Job {
    up_to: Offset,
    pending: Arc<Pending>,
}

#[derive(Default)]
struct Queue {
    /// Logs that no thread has taken yet.
    due: VecDeque<Arc<LogReader>>,
    /// The jobs of each log that is due or being synced, by the address of the log.
    jobs: HashMap<usize, Vec<Job>>,
    /// Number of threads that wait and are not notified yet.
    idle: usize,
    stopped: bool,
}

#[derive(Default)]
struct SyncState {
    queue: Mutex<Queue>,
    arrived: Condvar,
    /// Number of syncs since the start.
    synced: AtomicU64,
}

/// The queue of the threads. The network limits the requests in flight, and thereby the jobs.
pub(crate) struct Syncer {
    shared: Arc<SyncState>,
    threads: Mutex<Vec<Thread>>,
}

impl Syncer {
    /// Starts the threads. They call `failed` if a sync fails.
    pub(crate) fn start(
        name: &str,
        failed: impl Fn(&Fault) + Clone + Send + 'static,
    ) -> std::io::Result<Self> {
        let shared = Arc::new(SyncState::default());
        let start = |_| {
            let run = Arc::clone(&shared);
            let failed = failed.clone();
            Thread::start(name, move || run.work(&failed))
        };
        let threads = (0..THREADS).map(start).collect::<std::io::Result<_>>()?;
        Ok(Self { shared, threads: Mutex::new(threads) })
    }

    /// Completes a step of `pending` once all records before `up_to` are synced.
    pub(crate) fn sync(&self, log: Arc<LogReader>, up_to: Offset, pending: Arc<Pending>) {
        let mut queue = self.shared.queue.lock();
        if queue.stopped {
            return pending.fail(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        let job = Job { up_to, pending };
        if let Some(jobs) = queue.jobs.get_mut(&address(&log)) {
            return jobs.push(job);
        }
        queue.jobs.insert(address(&log), vec![job]);
        queue.due.push_back(log);
        // A busy thread checks the queue before it sleeps, and needs no notification.
        if queue.idle > 0 {
            queue.idle -= 1;
            drop(queue);
            self.shared.arrived.notify_one();
        }
    }

    /// Returns the number of syncs since the start.
    pub(crate) fn count(&self) -> u64 {
        self.shared.synced.load(Ordering::Relaxed)
    }

    /// Completes the queued jobs, then ends the threads.
    pub(crate) fn stop(&self) {
        self.shared.queue.lock().stopped = true;
        self.shared.arrived.notify_all();
        self.threads.lock().drain(..).for_each(Thread::join);
    }
}

impl Drop for Syncer {
    fn drop(&mut self) {
        self.stop();
    }
}

impl SyncState {
    fn work(&self, failed: &dyn Fn(&Fault)) {
        let mut next = self.next(None);
        while let Some((log, jobs)) = next {
            // An earlier sync may have covered these records.
            let is_synced = jobs.iter().all(|job| job.up_to <= log.recovery_point());
            let synced = if is_synced { Ok(()) } else { log.sync_up_to(log.log_end()).map(drop) };
            let synced = synced.inspect_err(failed).is_ok();
            self.synced.fetch_add(1, Ordering::Relaxed);
            for Job { pending, .. } in jobs {
                if synced { pending.step() } else { pending.fail(ErrorCode::KAFKA_STORAGE_ERROR) }
            }
            next = self.next(Some(log));
        }
    }

    /// Waits for a log that is due, and takes its jobs. `synced` is the log that the thread had before.
    /// Returns `None` once the syncer is stopped and the queue is empty.
    fn next(&self, synced: Option<Arc<LogReader>>) -> Option<(Arc<LogReader>, Vec<Job>)> {
        let queue = &mut self.queue.lock();
        if let Some(log) = synced {
            if queue.jobs.get(&address(&log)).is_some_and(|jobs| !jobs.is_empty()) {
                queue.due.push_back(log);
            } else {
                queue.jobs.remove(&address(&log));
            }
        }
        loop {
            if let Some(log) = queue.due.pop_front() {
                let jobs = queue.jobs.get_mut(&address(&log)).map(std::mem::take);
                return Some((log, jobs.unwrap_or_default()));
            }
            if queue.stopped {
                return None;
            }
            queue.idle += 1;
            self.arrived.wait(queue);
        }
    }
}

/// Identifies a log while it is in the queue.
fn address(log: &Arc<LogReader>) -> usize {
    Arc::as_ptr(log).addr()
}
