//! Compacts logs (`cleanup.policy=compact`), on threads of its own.
//!
//! Each thread takes the log with the highest dirty ratio and cleans it. If no log is due, the thread waits
//! for `log.cleaner.backoff.ms`. The rules are in `ottla_storage_core::compaction`. Leaders and followers
//! clean their logs independently.
//!
//! A log that cannot be cleaned is skipped until it has been repaired or its disk has more free space, while
//! the threads continue with other logs.

mod run;
mod status;
mod throttle;

use std::{
    collections::HashMap,
    io,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use ottla_metrics::Gauge;
use ottla_service::{Alarm, BackgroundThread};
use ottla_storage::{SealedSegment, StorageError};
use ottla_storage_core::compaction::{DirtyRange, LogSummary, SegmentSummary, assess};
use ottla_types::{Millis, Offset, TopicPartitionId};
use parking_lot::Mutex;

pub use self::status::CleanerStatus;
use self::{
    run::{AbortReason, CleanerRun},
    throttle::CleanerThrottle,
};
use crate::{
    DiskState, HostedTopic, Replica,
    log_dirs::Dirs,
    partition::{LogLocation, ReplicaState},
    registry::ReplicaRegistry,
    settings::cleaning_limits,
};

/// Delay in milliseconds before a log is retried after an error that may be transient, such as a full disk.
const RETRY_MS: i64 = 300_000;

/// A log whose cleaning ran out of disk space is retried immediately once this many more bytes are free.
const RETRY_FREE_BYTES: u64 = 1 << 20;

/// A thread that has been busy for this long without interruption no longer yields to client traffic.
/// Producers are then writing more than a throttled cleaner can compact, and the disk would fill.
const MAX_THROTTLED_TIME: Duration = Duration::from_secs(600);

/// The log cleaner.
pub(crate) struct Cleaner {
    registry: Arc<ReplicaRegistry>,
    dirs: Arc<Dirs>,
    /// Logs to clean, each with its dirty ratio. The dirtiest is last.
    due: Mutex<Vec<(f64, TopicPartitionId)>>,
    /// Never locked during disk I/O, because the metrics need this lock.
    state: Mutex<CleanerState>,
    throttle: CleanerThrottle,
    /// Total size in bytes of the offset maps of all threads.
    total_map_bytes: Gauge,
    /// `None` after [`stop`](Self::stop).
    threads: Mutex<Option<Vec<BackgroundThread>>>,
}

/// A failed cleaning, with the state of its log directory when the cleaning began.
#[derive(Clone, Copy)]
struct FailedCleaning {
    /// Time of the next attempt, unless the state of the directory changes earlier.
    retry: Millis,
    /// Number of completed repairs in the directory.
    repairs: u64,
    /// Free bytes of the disk, and the end of the log's sealed segments. `None` if space was not the cause.
    space: Option<(u64, Offset)>,
}

impl FailedCleaning {
    /// True if the log is still skipped, because the retry time has not come and the cause has not changed.
    fn blocks_retry(&self, location: &LogLocation, now: Millis) -> bool {
        let dir = &location.dir;
        let free = location.dir.space().measured().map_or(0, |(_, free)| free);
        // A newly sealed segment is a reason to retry, because it may shrink even if older ones cannot.
        let has_changed =
            |(before, sealed)| free >= before + RETRY_FREE_BYTES || location.reader.sealed_end() != sealed;
        self.retry > now
            && dir.scrub_metrics.repaired.get() == self.repairs
            && !self.space.is_some_and(has_changed)
    }
}

/// Results of the last search for logs to clean, and of the last cleanings.
#[derive(Default)]
struct CleanerState {
    /// Time at which `due` was filled.
    listed: Millis,
    /// Logs that could not be cleaned.
    failed: HashMap<TopicPartitionId, FailedCleaning>,
    /// Highest dirty ratio of any log at the time when `due` was filled.
    max_ratio: f64,
    /// Duration and result of the last cleaning of any thread.
    last_duration: Duration,
    last_recopy_ratio: f64,
}

/// A log that a thread has claimed, with its segments at the start of the cleaning.
struct LogToClean {
    location: Arc<LogLocation>,
    /// The sealed segments up to the end of the dirty part.
    segments: Vec<SealedSegment>,
    dirty_range: DirtyRange,
    /// Set to true to abort the cleaning, when the log begins to move to another log directory.
    abort: Arc<AtomicBool>,
}

impl LogToClean {
    /// Claims a log, unless another thread is cleaning it or it is moving to another log directory. The lock
    /// is held until the segments are listed, because a truncation in between would invalidate the dirty
    /// range.
    fn new(replica: &Replica, now: Millis) -> Option<Self> {
        replica.with_unless(DiskState::Stalled, |replica_state| {
            let dirty_range =
                dirtiness(replica, now).filter(|range| range.due && can_be_claimed(replica_state))?;
            let abort = Arc::clone(replica_state.cleaning.insert(Arc::default()));
            let location = Arc::clone(&replica.location());
            Some(Self {
                segments: location.reader.sealed_segments(dirty_range.end),
                location,
                dirty_range,
                abort,
            })
        })?
    }
}

/// True if the log is neither being cleaned nor moved, and its producer state is complete.
fn can_be_claimed(replica_state: &ReplicaState) -> bool {
    replica_state.cleaning.is_none()
        && replica_state.future.is_none()
        && !replica_state.producer_state_incomplete
}

impl Cleaner {
    pub(crate) fn new(registry: Arc<ReplicaRegistry>, dirs: Arc<Dirs>) -> Self {
        let state = Mutex::new(CleanerState { listed: registry.clock.ticks(), ..CleanerState::default() });
        let threads = Mutex::new(Some(Vec::new()));
        let (due, throttle, total_map_bytes) = Default::default();
        Self { registry, dirs, due, state, throttle, total_map_bytes, threads }
    }

    /// Returns the total size in bytes of the offset maps of all threads.
    pub(crate) fn map_bytes(&self) -> usize {
        usize::try_from(self.total_map_bytes.get()).unwrap_or(0)
    }

    /// Starts the first thread, unless `log.cleaner.enable` is false. Each thread starts the next one.
    pub(crate) fn start(self: &Arc<Self>) -> io::Result<()> {
        let config = self.registry.config();
        if config.cleaner.threads == 0 {
            tracing::warn!("No log is compacted because log.cleaner.threads is 0: set it to 1 or more");
        }
        if config.cleaner.enable { self.add_thread(1) } else { Ok(()) }
    }

    /// Stops all threads. A cleaning in progress is aborted, which leaves its log valid.
    pub(crate) fn stop(&self) {
        // The lock is released before the wait, because a thread that starts another one needs the lock.
        let threads = self.threads.lock().take();
        threads.iter().flatten().for_each(BackgroundThread::stop);
    }

    /// Starts another thread if there are fewer than `count`.
    fn add_thread(self: &Arc<Self>, count: usize) -> io::Result<()> {
        let mut threads = self.threads.lock();
        let Some(threads) = threads.as_mut().filter(|threads| threads.len() < count) else { return Ok(()) };
        let number = threads.len();
        let worker = BackgroundThread::default();
        let cleaner = Arc::clone(self);
        let alarm = Arc::clone(&worker.alarm);
        worker.start(&format!("log-cleaner-{number}"), move || cleaner.run(number, &alarm))?;
        threads.push(worker);
        Ok(())
    }

    /// The loop of the cleaner thread with this `number`.
    fn run(self: &Arc<Self>, number: usize, alarm: &Arc<Alarm>) {
        let mut busy_since = None;
        loop {
            let config = self.registry.config().cleaner.clone();
            let configured = usize::try_from(config.threads).unwrap_or(0);
            // A hung disk may block all threads, so a spare thread is kept ready if there are other disks.
            let hung = self.dirs.opened().iter().filter(|dir| dir.hangs()).count();
            let threads = if configured == 0 { 0 } else { configured + hung };
            if let Err(error) = self.add_thread(threads + usize::from(self.dirs.opened().len() > 1)) {
                tracing::warn!(%error, "cannot start another log cleaner thread");
            }
            // `log.cleaner.threads` can change while the broker runs. Surplus threads only wait. With 0
            // threads, no log is compacted, as in Kafka.
            let since = *busy_since.get_or_insert_with(|| self.registry.clock.monotonic());
            let cleaned = number < threads && self.clean_dirtiest(alarm, since);
            if !cleaned {
                busy_since = None;
            }
            let pause = if cleaned { 0 } else { config.backoff_ms.max(1).unsigned_abs() };
            let pause = Duration::from_millis(pause);
            if !alarm.sleep(pause) {
                return;
            }
        }
    }

    /// Cleans the dirtiest log. Returns false if no log is due. `busy_since` is the time when this thread was
    /// last idle.
    pub(crate) fn clean_dirtiest(&self, alarm: &Alarm, busy_since: Duration) -> bool {
        let Some((replica, log)) = self.take_dirtiest() else { return false };
        let run = CleanerRun {
            replica: &replica,
            log: &log,
            registry: &self.registry,
            throttle: &self.throttle,
            total_map_bytes: &self.total_map_bytes,
            map_bytes: Default::default(),
            alarm,
            yields_until: busy_since + MAX_THROTTLED_TIME,
            transfer: Default::default(),
            skipped: Default::default(),
        };
        let started = self.registry.clock.monotonic();
        let dir = &log.location.dir;
        dir.activity.mark_in_use();
        // Record the directory's state before the cleaning, so that a later change can trigger a retry.
        let repairs = dir.scrub_metrics.repaired.get();
        let space = dir.storage.space().ok().map(|(_, free)| (free, log.location.reader.sealed_end()));
        match run.clean() {
            Ok(ratio) => {
                let mut state = self.state.lock();
                state.last_duration = self.registry.clock.monotonic().saturating_sub(started);
                state.last_recopy_ratio = ratio;
            }
            Err(AbortReason::Stopped) => {}
            Err(AbortReason::Failed(error)) => {
                if let Some(wait) = report_failure(&replica, &log.location, &error) {
                    let retry = self.registry.clock.ticks().plus(wait);
                    let space = if is_full(&error) { space } else { None };
                    self.state.lock().failed.insert(replica.id(), FailedCleaning { retry, repairs, space });
                }
            }
        }
        replica.with(|replica_state| replica_state.cleaning = None);
        true
    }

    /// Claims the dirtiest log that is due. Refills the list of due logs if it is empty or old.
    fn take_dirtiest(&self) -> Option<(Arc<Replica>, LogToClean)> {
        let now = self.registry.clock.ticks();
        // A lower bound for the wall clock, so that nothing becomes due early while that clock is uncertain.
        let wall = self.registry.clock.earliest();
        let is_old = now.since(self.state.lock().listed) >= self.registry.config().cleaner.backoff_ms;
        let should_relist = is_old || self.due.lock().is_empty();
        if should_relist {
            // No lock is held during these writes, because a disk may begin to hang.
            for dir in self.dirs.online().filter(|dir| dir.activity.state() == DiskState::Healthy) {
                dir.fail_on_error(dir.storage.write_cleaned_offsets());
            }
        }
        let mut due = self.due.lock();
        if should_relist {
            *due = self.list_due(now, wall);
        }
        while let Some((_, id)) = due.pop() {
            let Some(replica) = self.registry.by_id(id) else { continue };
            if let Some(log) = LogToClean::new(&replica, wall) {
                return Some((replica, log));
            }
        }
        None
    }

    /// Lists the logs that are due for cleaning. There can be many logs, so this runs at intervals instead of
    /// before each cleaning.
    fn list_due(&self, now: Millis, wall: Millis) -> Vec<(f64, TopicPartitionId)> {
        let failed = {
            let failed = &mut self.state.lock().failed;
            let by_id = |id| self.registry.by_id(id);
            failed.retain(|id, failure| {
                by_id(*id).is_some_and(|replica| failure.blocks_retry(&replica.location(), now))
            });
            failed.clone()
        };
        let topics = self.registry.topics();
        let replicas = topics.iter().filter(|topic| is_compacted(topic)).flat_map(|topic| topic.replicas());
        let mut max_ratio = 0.0;
        let due = |replica: &Arc<Replica>| {
            let id = replica.id();
            let range = dirtiness(replica, wall)?;
            max_ratio = f64::max(max_ratio, range.ratio);
            let is_due = range.due
                && !failed.contains_key(&id)
                && replica.with_unless(DiskState::Stalled, |replica_state| can_be_claimed(replica_state))
                    == Some(true);
            is_due.then_some((range.ratio, id))
        };
        let mut due: Vec<_> = replicas.filter_map(due).collect();
        due.sort_by(|(a, _), (b, _)| a.total_cmp(b));
        let mut state = self.state.lock();
        state.max_ratio = max_ratio;
        state.listed = now;
        due
    }
}

/// True if the topic is compacted. All its partitions have the same settings, so the first replica is enough.
fn is_compacted(topic: &HostedTopic) -> bool {
    topic.replicas().next().is_some_and(|replica| replica.settings.load().cleanup_compact)
}

/// Computes the dirty range and ratio of a replica's log. `None` if there is nothing to clean, or if the
/// topic is no longer compacted.
fn dirtiness(replica: &Replica, now: Millis) -> Option<DirtyRange> {
    let location = replica.location();
    let view = replica.view();
    let settings = replica.settings.load();
    let cleaned_to = location.reader.cleaned_to();
    // Most logs are clean. This check avoids listing their segments.
    let is_clean = location.reader.sealed_end() <= cleaned_to.unwrap_or(view.log_start);
    if is_clean
        || !settings.cleanup_compact
        || !replica.is_in_service()
        || replica.disk_state() != DiskState::Healthy
    {
        return None;
    }
    let summarize = |segment: ottla_storage::SegmentInfo| SegmentSummary {
        base: segment.base_offset,
        size: segment.size,
        first_timestamp: segment.first_timestamp,
        max_timestamp: segment.max_timestamp,
    };
    let segments: Vec<SegmentSummary> = location.reader.segments().into_iter().map(summarize).collect();
    let log = LogSummary {
        segments: &segments,
        log_start: view.log_start,
        log_end: view.log_end,
        last_stable_offset: view.last_stable_offset,
        cleaned_to,
    };
    assess(&log, &cleaning_limits(&settings), now)
}

/// Logs why a log was not cleaned. Returns the time until the next attempt, in ms.
fn report_failure(replica: &Replica, location: &LogLocation, error: &StorageError) -> Option<i64> {
    let name = &replica.name;
    if location.reader.is_removed() || location.dir.is_offline() {
        return None;
    }
    match error {
        _ if error.unreadable_segment().is_some() => {
            tracing::error!("{name} is not compacted until it is repaired: {error}");
            replica.handle_storage_error(error);
            Some(i64::MAX / 2)
        }
        _ if matches!(error, StorageError::Corrupt { .. } | StorageError::EarlierWriteFailed { .. })
            || lacks_memory(error) =>
        {
            tracing::error!("{name} will not be compacted until the broker restarts: {error}");
            Some(i64::MAX / 2)
        }
        // A failed sync is harmless here, because it affects only the new segment, which is discarded.
        _ if is_full(error) => {
            tracing::warn!("{name} cannot be compacted now because its disk is full: {error}");
            Some(RETRY_MS)
        }
        _ => {
            location.dir.fail(error);
            Some(RETRY_MS)
        }
    }
}

fn lacks_memory(error: &StorageError) -> bool {
    matches!(error, StorageError::Io { source, .. } if source.kind() == io::ErrorKind::OutOfMemory)
}

fn is_full(error: &StorageError) -> bool {
    const FULL: [io::ErrorKind; 2] = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
    matches!(error, StorageError::Io { source, .. } if FULL.contains(&source.kind()))
}
