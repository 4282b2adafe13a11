//! Deletes old segments (`cleanup.policy=delete`), on one thread per log directory.
//!
//! The rules are in `ottla_storage_core::retention`. Leaders and followers delete their segments
//! independently. In a tiered log, only uploaded segments are deleted, and their records stay readable.
//! Checking the logs reads only memory, and the pause after a check grows with its duration, so checks use at
//! most about one percent of a CPU.
//!
//! The files of a segment are renamed to `.deleted` at once, and removed after `file.delete.delay.ms`.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    sync::Arc,
    time::Duration,
};

use ottla_service::Alarm;
use ottla_storage::DetachedSegments;
use ottla_types::{Millis, Offset, TopicPartitionId, millis};
use parking_lot::Mutex;

use crate::{DiskState, log_dirs::Dir, partition::retention::RetentionAction, registry::ReplicaRegistry};

/// The pause after a check is at least this many times as long as the check.
const PAUSE_FACTOR: u32 = 100;
/// Upper bound for that pause, because a check also takes long if it merely waits for a lock or a stalled
/// disk.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// Deletes the old segments of one log directory.
pub(crate) struct Retention {
    registry: Arc<ReplicaRegistry>,
    dir: Arc<Dir>,
    checks: Mutex<Checks>,
    files: Mutex<DeletedFiles>,
    /// For each partition, the base offset of the segment whose timestamp in the future was already warned
    /// about.
    warned: Mutex<HashMap<TopicPartitionId, Offset>>,
}

/// Files of deleted segments that wait for their removal.
#[derive(Default)]
struct DeletedFiles {
    /// Segments by the time of their removal, and then by the order of their arrival.
    segments: BTreeMap<(Millis, u64), DetachedSegments>,
    /// Number of segments that were ever added.
    added: u64,
}

impl DeletedFiles {
    /// Adds files that must be removed at the time `at`.
    fn add(&mut self, at: Millis, detached: DetachedSegments) {
        for segment in detached.by_segment() {
            self.segments.insert((at, self.added), segment);
            self.added += 1;
        }
    }

    /// Returns the earliest time of a removal.
    fn next_time(&self) -> Option<Millis> {
        self.segments.first_key_value().map(|((at, _), _)| *at)
    }
}

/// Times of the next check.
struct Checks {
    next: Millis,
    /// Earliest time of the next check if the disk is full.
    earliest: Millis,
}

impl Checks {
    /// Returns true if a check is due, and resets the schedule so that a request during this check causes
    /// another one.
    fn begin(&mut self, now: Millis) -> bool {
        let is_due = self.next <= now;
        if is_due {
            self.next = Millis(i64::MAX);
        }
        is_due
    }
}

impl Retention {
    pub(crate) fn new(registry: Arc<ReplicaRegistry>, dir: Arc<Dir>) -> Self {
        let now = registry.clock.ticks();
        let next = now.plus(registry.config().dirs.log_initial_task_delay_ms);
        Self {
            registry,
            dir,
            checks: Mutex::new(Checks { next, earliest: now }),
            files: Mutex::default(),
            warned: Mutex::default(),
        }
    }

    /// Starts the thread. Files that are still left when it stops are removed at the next startup.
    pub(crate) fn start(self: &Arc<Self>) -> io::Result<()> {
        let retention = Arc::clone(self);
        let name = format!("log-retention-{}", self.dir.number);
        self.dir.threads.retention.start(&name, move || while retention.alarm().sleep(retention.run()) {})
    }

    fn alarm(&self) -> &Alarm {
        &self.dir.threads.retention.alarm
    }

    /// Deletes old segments now, and removes the files whose delay is over.
    pub(crate) fn check_now(&self) {
        self.delete_old_segments();
        while self.remove_next_files() {}
    }

    /// Schedules a check as soon as possible, because the disk is full or uploads were verified.
    pub(crate) fn check_soon(&self) {
        let mut checks = self.checks.lock();
        checks.next = checks.next.min(checks.earliest);
        drop(checks);
        self.alarm().ring();
    }

    /// Does the work that is due. Returns the time until the next run.
    fn run(&self) -> Duration {
        let clock = &self.registry.clock;
        if self.checks.lock().begin(clock.ticks()) {
            let took = self.delete_old_segments();
            let now = clock.ticks();
            let interval_ms = self.registry.config().dirs.log_retention_check_interval_ms;
            let earliest = now.plus(pause_ms_after(took));
            let mut checks = self.checks.lock();
            // `checks.next` is earlier than the interval if another check was requested during this one.
            *checks = Checks { next: now.plus(interval_ms).min(checks.next).max(earliest), earliest };
        }
        self.remove_files();
        let next_files = self.files.lock().next_time();
        let next = next_files.into_iter().fold(self.checks.lock().next, Millis::min);
        millis(next.since(clock.ticks()).max(1))
    }

    /// Deletes the old segments of all logs. Returns the duration of the check without the deletions.
    fn delete_old_segments(&self) -> Duration {
        let clock = &self.registry.clock;
        let alarm = self.alarm();
        let started = clock.monotonic();
        let wall = clock.earliest();
        let mut due = Vec::new();
        let mut warned = self.warned.lock();
        let before = std::mem::take(&mut *warned);
        self.registry.each_in(&self.dir, |replica| {
            match replica
                .with_unless(DiskState::Stalled, |state| replica.check_retention(state, wall))
                .flatten()
            {
                Some(RetentionAction::Delete(_) | RetentionAction::Offload(_)) => {
                    due.push(Arc::clone(replica))
                }
                // `wall` is only a lower bound while the clock is uncertain, so current timestamps can appear
                // to be in the future.
                Some(RetentionAction::FutureTimestamp(segment)) if segment.newest <= clock.wall() => {}
                Some(RetentionAction::FutureTimestamp(segment)) => {
                    if before.get(&replica.id()) != Some(&segment.base) {
                        replica.warn_of_future_timestamp(&segment, wall);
                    }
                    warned.insert(replica.id(), segment.base);
                }
                None => {}
            }
        });
        drop(warned);
        let took = clock.monotonic().saturating_sub(started);
        // All log start offsets are advanced first, so that one sync covers all logs.
        due.retain(|replica| !alarm.is_stopped() && replica.expire(wall).is_some());
        for replica in due {
            if alarm.is_stopped() {
                break;
            }
            if let Some(detached) = replica.detach_expired(&self.dir) {
                let at = clock.ticks().plus(replica.settings.load().file_delete_delay_ms);
                self.files.lock().add(at, detached);
            }
        }
        took
    }

    /// Removes the files whose delay is over. Freeing space takes time, so this stops when the next check is
    /// due.
    fn remove_files(&self) {
        while self.remove_next_files() && self.registry.clock.ticks() < self.checks.lock().next {}
    }

    /// Removes the files of one segment: on a full disk at once, otherwise when their delay is over. Returns
    /// false if there are none.
    fn remove_next_files(&self) -> bool {
        let dir = &self.dir;
        let mut files = self.files.lock();
        let is_due = |at| at <= self.registry.clock.ticks() || !dir.space().accepts_producer_appends();
        let next = files.segments.first_entry().filter(|first| is_due(first.key().0));
        let Some(detached) = next.map(|first| first.remove()) else { return false };
        drop(files);
        if !dir.is_offline() {
            // Files are removed at full speed if the disk is full or the broker is shutting down.
            let should_throttle = || dir.space().accepts_producer_appends() && !self.alarm().is_stopped();
            dir.fail_on_error(detached.remove_files(&should_throttle));
        }
        true
    }
}

/// Returns the shortest pause after a check, in ms.
fn pause_ms_after(check: Duration) -> i64 {
    i64::try_from((check * PAUSE_FACTOR).min(MAX_PAUSE).as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
