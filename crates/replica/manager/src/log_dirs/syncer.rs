//! Threads that make records durable before they are acknowledged.
//!
//! This is a group commit: all logs that wait at the same time share one write to the log directory's journal
//! (ADR 0084). A log that cannot use the journal, for example because it has much new data, syncs its
//! segments on another thread, so that it does not delay the others.

use std::{
    collections::{HashMap, VecDeque},
    io,
    sync::Arc,
    time::Duration,
};

use ottla_service::Thread;
use ottla_storage::{LogDir, LogReader, StorageError, SyncKind};
use ottla_types::ErrorCode;
use parking_lot::{Condvar, Mutex};

use super::slow_calls::{DiskCall, SlowCalls};
use crate::purgatory::pending_ack::AckState;

/// A record that arrives during a write to the journal would have to wait for that write and for its own, so
/// on a slow disk, up to this many writes overlap. The Java producer has as many requests in flight.
const MAX_JOURNAL_WRITES: u128 = 5;

/// One concurrent write is allowed for each multiple of this time that a write takes, so overlapping never
/// causes more than 2,500 writes per second. On a fast disk, it would only waste CPU time on smaller writes.
const TIME_PER_JOURNAL_WRITE: Duration = Duration::from_micros(400);

/// An acknowledgement that waits for the disk.
struct Waiter {
    /// Counts the waiters in the order of their arrival.
    ticket: u64,
    pending: Arc<AckState>,
}

/// What will serve the newest waiters of a log.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Plan {
    /// A write to the journal that has already begun, if there are any waiters.
    #[default]
    Nothing,
    /// The log is in `for_journal`.
    Journal,
    /// The log is in `for_segments`, or its segments are being synced.
    Segments,
}

#[derive(Default)]
struct LogWaiters {
    waiters: VecDeque<Waiter>,
    plan: Plan,
}

/// Work for one thread, which serves the waiters that arrived before it began.
enum Job {
    WriteJournal(Vec<Arc<LogReader>>),
    SyncSegments(Arc<LogReader>),
}

#[derive(Default)]
struct Queue {
    /// The logs that have waiters, by their addresses.
    logs: HashMap<usize, LogWaiters>,
    for_journal: Vec<Arc<LogReader>>,
    for_segments: VecDeque<Arc<LogReader>>,
    next_ticket: u64,
    /// The numbers of running jobs of each kind.
    journal_writes: usize,
    segment_syncs: usize,
    last_journal_write: Duration,
    threads: Vec<Thread>,
    stopped: bool,
}

impl Queue {
    fn can_write_journal(&self) -> bool {
        !self.for_journal.is_empty() && self.journal_writes < concurrent_writes(self.last_journal_write)
    }

    fn can_sync_segments(&self, max_syncs: usize) -> bool {
        !self.for_segments.is_empty() && self.segment_syncs < max_syncs
    }

    fn take_job(&mut self, max_syncs: usize) -> Option<Job> {
        if self.can_write_journal() {
            self.journal_writes += 1;
            let logs = std::mem::take(&mut self.for_journal);
            logs.iter().for_each(|log| self.unschedule(log));
            return Some(Job::WriteJournal(logs));
        }
        let log = self.can_sync_segments(max_syncs).then(|| self.for_segments.pop_front()).flatten()?;
        self.segment_syncs += 1;
        Some(Job::SyncSegments(log))
    }

    /// Queues a log for the journal, unless it has no waiters or they will be served anyway.
    fn schedule_journal(&mut self, log: Arc<LogReader>) {
        if let Some(entry) = self.logs.get_mut(&address(&log)).filter(|entry| entry.plan == Plan::Nothing) {
            entry.plan = Plan::Journal;
            self.for_journal.push(log);
        }
    }

    /// Queues logs for syncs of their segments. That also applies to those that new waiters have queued for
    /// the journal again, because a busy log would otherwise never get its sync.
    fn schedule_segments(&mut self, logs: Vec<Arc<LogReader>>) {
        for log in logs {
            if let Some(entry) =
                self.logs.get_mut(&address(&log)).filter(|entry| entry.plan != Plan::Segments)
            {
                entry.plan = Plan::Segments;
                self.for_segments.push_back(log);
            }
        }
        self.for_journal.retain(|log| self.logs[&address(log)].plan == Plan::Journal);
    }

    fn unschedule(&mut self, log: &Arc<LogReader>) {
        self.update(log, |log| log.plan = Plan::Nothing);
    }

    /// Moves the waiters that arrived before `ticket` to `served`.
    fn take_served(&mut self, log: &Arc<LogReader>, ticket: u64, served: &mut Vec<Waiter>) {
        self.update(log, |LogWaiters { waiters, .. }| {
            served.extend(waiters.drain(..waiters.partition_point(|waiter| waiter.ticket < ticket)));
        });
    }

    /// Changes the entry of a log, and removes it if it is no longer needed.
    fn update(&mut self, log: &Arc<LogReader>, change: impl FnOnce(&mut LogWaiters)) {
        let Some(entry) = self.logs.get_mut(&address(log)) else { return };
        change(entry);
        if entry.waiters.is_empty() && entry.plan == Plan::Nothing {
            self.logs.remove(&address(log));
        }
    }
}

struct SyncState {
    name: String,
    dir: LogDir,
    on_failure: Box<dyn Fn(&StorageError) + Send + Sync>,
    slow: Arc<SlowCalls>,
    queue: Mutex<Queue>,
    has_work: Condvar,
}

/// The sync threads of a log directory and their queue. The queue needs no limit of its own, because the
/// network layer limits the requests in flight.
pub(crate) struct Syncer {
    shared: Arc<SyncState>,
}

impl Syncer {
    /// Starts the first thread of a log directory. The threads call `on_failure` if a sync fails.
    pub(crate) fn start(
        name: &str,
        dir: &LogDir,
        slow: Arc<SlowCalls>,
        on_failure: impl Fn(&StorageError) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let shared = Arc::new(SyncState {
            name: name.to_owned(),
            dir: dir.clone(),
            slow,
            on_failure: Box::new(on_failure),
            queue: Mutex::default(),
            has_work: Condvar::new(),
        });
        shared.add_thread(&mut shared.queue.lock())?;
        Ok(Self { shared })
    }

    /// Completes a step of `pending` once all records that the log has now are durable.
    pub(crate) fn sync(&self, log: Arc<LogReader>, pending: Arc<AckState>) {
        let mut queue = self.shared.queue.lock();
        if queue.stopped {
            return pending.complete_with(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        let waiter = Waiter { ticket: queue.next_ticket, pending };
        queue.next_ticket += 1;
        queue.logs.entry(address(&log)).or_default().waiters.push_back(waiter);
        // If other logs are queued, a thread is already on its way, or takes them when its write has ended.
        let is_first = queue.for_journal.is_empty();
        queue.schedule_journal(log);
        if is_first && queue.can_write_journal() {
            drop(queue);
            self.shared.has_work.notify_one();
        }
    }

    /// Fails the pending acknowledgements of a log, because its disk hangs. The sync itself is not canceled.
    pub(crate) fn fail_waiting(&self, log: &Arc<LogReader>) {
        let queue = self.shared.queue.lock();
        let waiters = queue.logs.get(&address(log)).into_iter().flat_map(|log| &log.waiters);
        waiters.for_each(|waiter| waiter.pending.complete_with(ErrorCode::KAFKA_STORAGE_ERROR));
    }

    /// Completes the queued syncs, then ends the threads.
    pub(crate) fn stop(&self) {
        let threads = {
            let mut queue = self.shared.queue.lock();
            queue.stopped = true;
            std::mem::take(&mut queue.threads)
        };
        self.shared.has_work.notify_all();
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

    fn work(self: &Arc<Self>) {
        while let Some((job, ticket)) = self.next_job() {
            match job {
                Job::WriteJournal(logs) => self.write_journal(logs, ticket),
                Job::SyncSegments(log) => self.sync_segments(log, ticket),
            }
        }
    }

    /// Waits for a job, and returns it with the first ticket that it need not serve. Returns `None` once the
    /// syncer is stopped and this thread is not needed.
    fn next_job(self: &Arc<Self>) -> Option<(Job, u64)> {
        let max_syncs = self.dir.max_threads().max(1);
        let mut queue = self.queue.lock();
        loop {
            if let Some(job) = queue.take_job(max_syncs) {
                // Keep a thread ready for the next job, so that no Tokio worker spends time on starting one.
                // If it cannot be started, that job merely waits longer.
                if !queue.stopped && queue.threads.len() == queue.journal_writes + queue.segment_syncs {
                    let _ = self.add_thread(&mut queue);
                } else if queue.can_sync_segments(max_syncs) {
                    self.has_work.notify_one();
                }
                return Some((job, queue.next_ticket));
            }
            if queue.stopped {
                return None;
            }
            self.has_work.wait(&mut queue);
        }
    }

    fn write_journal(&self, logs: Vec<Arc<LogReader>>, ticket: u64) {
        let write = self.dir.write_journal(logs, &|bypassed| self.schedule_segment_syncs(bypassed));
        let mut served = Vec::new();
        {
            let mut queue = self.queue.lock();
            queue.journal_writes -= 1;
            queue.last_journal_write = write.took.unwrap_or(queue.last_journal_write);
            write.durable.iter().for_each(|log| queue.take_served(log, ticket, &mut served));
        }
        served.iter().for_each(|waiter| waiter.pending.complete_step());
        write.took.inspect(|took| self.record_wait(SyncKind::Journal, *took));
    }

    fn schedule_segment_syncs(&self, logs: Vec<Arc<LogReader>>) {
        if !logs.is_empty() {
            self.queue.lock().schedule_segments(logs);
            self.has_work.notify_one();
        }
    }

    fn sync_segments(&self, log: Arc<LogReader>, ticket: u64) {
        let end = log.log_end();
        let is_due = log.recovery_point() < end;
        let suits_journal = log.suits_journal();
        let started = self.dir.clock().monotonic();
        let is_synced = log.sync_up_to(end).inspect_err(&self.on_failure).is_ok();
        if is_due {
            self.record_wait(SyncKind::Segments, self.dir.clock().monotonic().saturating_sub(started));
        }
        let mut served = Vec::new();
        self.queue.lock().take_served(&log, ticket, &mut served);
        for Waiter { pending, .. } in served {
            if is_synced {
                pending.complete_step()
            } else {
                pending.complete_with(ErrorCode::KAFKA_STORAGE_ERROR)
            }
        }
        if is_synced && suits_journal {
            log.join_journal();
        }
        let mut queue = self.queue.lock();
        queue.segment_syncs -= 1;
        queue.unschedule(&log);
        queue.schedule_journal(log);
    }

    fn record_wait(&self, kind: SyncKind, took: Duration) {
        self.dir.background().record_sync(kind, took);
        self.slow.add(DiskCall::Sync, took);
    }
}

/// Returns how many writes to the journal may overlap, if the last one took `last_write`.
fn concurrent_writes(last_write: Duration) -> usize {
    (last_write.as_micros() / TIME_PER_JOURNAL_WRITE.as_micros()).clamp(1, MAX_JOURNAL_WRITES) as usize
}

/// Identifies a log while it has waiters.
fn address(log: &Arc<LogReader>) -> usize {
    Arc::as_ptr(log).addr()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlaps_writes_only_when_they_are_slow() {
        let writes = |micros| concurrent_writes(Duration::from_micros(micros));
        assert_eq!([0, 700, 800, 2_100, 9_000_000].map(writes), [1, 1, 2, 5, 5]);
    }
}
