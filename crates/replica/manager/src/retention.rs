//! Deletes old segments (`cleanup.policy=delete`), on one thread for each log dir.
//!
//! The rules are in `ottla_storage_core::retention`. Leaders and followers delete their own segments. Of a
//! tiered log, only copied segments go, and their records stay readable. A check of all logs reads only
//! memory. Long checks are followed by long pauses, so checks take about one percent of a processor's time at
//! most.
//!
//! The files of a segment are renamed to `.deleted` at once, and removed after `file.delete.delay.ms`.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_config::TopicConfig;
use ottla_replica_core::{Effects, Event};
use ottla_service::Alarm;
use ottla_storage::{DetachedHead, LogReader, SegmentInfo};
use ottla_storage_core::{
    Lineage,
    retention::{Expired, RetentionLimits, StoredLog, StoredSegment},
};
use ottla_types::{Millis, Offset, TopicPartitionId, millis};
use parking_lot::Mutex;

use crate::{
    DiskState, Replica,
    dirs::Dir,
    load,
    registry::Registry,
    replica::{Owned, Wakeup},
};

/// The pause after a check is at least this many times as long as the check.
const PAUSE_FACTOR: u32 = 100;
/// Longest pause that a long check causes. A check also takes long if it waits for a lock or a stalled disk.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// Deletes the old segments of one log dir.
pub(crate) struct Retention {
    registry: Arc<Registry>,
    dir: Arc<Dir>,
    checks: Mutex<Checks>,
    files: Mutex<DeletedFiles>,
    /// Segments whose timestamps in the future were logged.
    warned: Mutex<HashMap<TopicPartitionId, Offset>>,
}

/// Files of deleted segments that wait for their removal.
#[derive(Default)]
struct DeletedFiles {
    /// Segments by the time of their removal, and then by the order of their arrival.
    segments: BTreeMap<(Millis, u64), DetachedHead>,
    /// Number of segments that were ever added.
    added: u64,
}

impl DeletedFiles {
    /// Adds files that must be removed at the time `at`.
    fn add(&mut self, at: Millis, head: DetachedHead) {
        for segment in head.by_segment() {
            self.segments.insert((at, self.added), segment);
            self.added += 1;
        }
    }

    /// Returns the earliest time of a removal.
    fn next_time(&self) -> Option<Millis> {
        self.segments.first_key_value().map(|((at, _), _)| *at)
    }
}

/// The result of a log's check.
#[derive(Clone, Copy)]
enum Due {
    /// Records expire.
    Delete(Expired),
    /// Segments leave the disk, but no record expires.
    Offload(Expired),
    /// A timestamp in the future keeps this segment.
    Future(StoredSegment),
}

/// Times of the next check.
struct Checks {
    next: Millis,
    /// Earliest time of the next check if the disk is full.
    earliest: Millis,
}

impl Checks {
    /// True if a check is due. A request that comes during this check then causes another one.
    fn begin(&mut self, now: Millis) -> bool {
        let is_due = self.next <= now;
        if is_due {
            self.next = Millis(i64::MAX);
        }
        is_due
    }
}

impl Retention {
    pub(crate) fn new(registry: Arc<Registry>, dir: Arc<Dir>) -> Self {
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

    /// Starts the thread. After its end, the next start removes the files that are still there.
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

    /// Checks as soon as possible, because the disk is full or copies were verified.
    pub(crate) fn make_room(&self) {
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
                .with_unless(DiskState::Stalls, |owned| replica.check_retention(owned, wall))
                .flatten()
            {
                Some(Due::Delete(_) | Due::Offload(_)) => due.push(Arc::clone(replica)),
                // While the clock is in doubt, the present looks like the future.
                Some(Due::Future(segment)) if segment.newest <= clock.wall() => {}
                Some(Due::Future(segment)) => {
                    if before.get(&replica.id()) != Some(&segment.base) {
                        replica.warn_of_future(&segment, wall);
                    }
                    warned.insert(replica.id(), segment.base);
                }
                None => {}
            }
        });
        drop(warned);
        let took = clock.monotonic().saturating_sub(started);
        // All log starts move first, so that one sync serves all logs.
        due.retain(|replica| !alarm.is_stopped() && replica.expire(wall).is_some());
        for replica in due {
            if alarm.is_stopped() {
                break;
            }
            if let Some(head) = replica.detach_expired(&self.dir) {
                let at = clock.ticks().plus(replica.settings.load().file_delete_delay_ms);
                self.files.lock().add(at, head);
            }
        }
        took
    }

    /// Removes the files whose delay is over, until the next check is due. Freeing space takes time.
    fn remove_files(&self) {
        while self.remove_next_files() && self.registry.clock.ticks() < self.checks.lock().next {}
    }

    /// Removes the files of one segment: on a full disk at once, otherwise when their delay is over. Returns
    /// false if there are none.
    fn remove_next_files(&self) -> bool {
        let dir = &self.dir;
        let mut files = self.files.lock();
        let is_due = |at| at <= self.registry.clock.ticks() || !dir.space().accepts(false);
        let next = files.segments.first_entry().filter(|first| is_due(first.key().0));
        let Some(head) = next.map(|first| first.remove()) else { return false };
        drop(files);
        if !dir.is_offline() {
            // A broker that stops does not wait, either.
            let gently = || dir.space().accepts(false) && !self.alarm().is_stopped();
            dir.fail_on_error(head.remove_files(&gently));
        }
        true
    }
}

impl Replica {
    /// Returns the sizes and ages of the segments. `None` if the log is not in service.
    pub(crate) fn stored_segments(&self, owned: &Owned, now: Millis) -> Option<Vec<StoredSegment>> {
        if owned.log.is_none() || self.is_offline() || self.disk_state() != DiskState::Answers {
            return None;
        }
        let settings = self.settings.load();
        let place = self.place();
        let needs_age = limits(&settings).ms >= 0 || settings.tiering.is_some();
        let segments = place.reader.segments();
        let active = segments.last().map_or(0, |segment| segment.base_offset);
        Some(segments.iter().map(|segment| stored(segment, active, &place.reader, needs_age, now)).collect())
    }

    /// Applies the rules of retention to the log. `None` if there is nothing to do or to report.
    fn check_retention(&self, owned: &Owned, now: Millis) -> Option<Due> {
        let mut segments = self.stored_segments(owned, now)?;
        if self.tiering().is_some_and(|tiering| tiering.copies && tiering.local_retention_ms >= 0) {
            // No record expires here, so a timestamp in the future need not fill the disk (KAFKA-20609).
            for segment in segments.iter_mut().filter(|segment| segment.newest > now) {
                segment.newest = self.place().reader.last_write(segment.base).unwrap_or(segment.newest);
            }
        }
        let partition = &owned.partition;
        let log = partition.stored_log(&segments);
        let settings = self.settings.load();
        let is_spared = settings.cleanup_compact && self.remote().is_some_and(|it| it.spares_restored());
        let mut limits = if is_spared { RetentionLimits::NONE } else { limits(&settings) };
        let due = match self.tiering().filter(|tiering| tiering.copies) {
            Some(tiering) => {
                limits =
                    RetentionLimits { ms: tiering.local_retention_ms, bytes: tiering.local_retention_bytes };
                self.offloaded(&log, &partition.lineage(), limits, now).map(Due::Offload)
            }
            // Segments that have left the disk are not expired.
            None => log.expired(limits, now).map(|expired| match expired.log_start > log.log_start {
                true => Due::Delete(expired),
                false => Due::Offload(expired),
            }),
        };
        due.or_else(|| log.waits_for_future(limits, now).copied().map(Due::Future))
    }

    /// Returns the segments that leave the disk: they are due, and this broker has seen their copies.
    fn offloaded(
        &self,
        log: &StoredLog<'_>,
        lineage: &Lineage,
        limits: RetentionLimits,
        now: Millis,
    ) -> Option<Expired> {
        let remote = self.remote()?;
        let due = log.offloaded(limits, now, remote.copied_end(self, lineage).unwrap_or(0))?;
        log.offloaded(limits, now, remote.verified_end(self, lineage, due.log_start))
    }

    fn warn_of_future(&self, segment: &StoredSegment, now: Millis) {
        tracing::warn!(
            "{}: retention waits for a timestamp in the future: {} has a record that is {} s ahead. This segment and all \
             later ones stay. Correct the producer's clock, or lower message.timestamp.after.max.ms",
            self.name,
            self.place().reader.segment_path(segment.base).display(),
            segment.newest.since(now) / 1000
        );
    }

    /// Moves the log start past the segments that must be deleted.
    fn expire(&self, now: Millis) -> Option<()> {
        if self.tiering().is_some() {
            // After a power cut, the log must not end before its start. Appends do not wait for this sync.
            let reader = Arc::clone(&self.place().reader);
            reader.sync_up_to(reader.sealed_end()).inspect_err(|fault| self.fail(fault)).ok()?;
        }
        let wakeup = self.with(|owned| {
            let due = self.check_retention(owned, now)?;
            let (Due::Delete(Expired { log_start, roll }) | Due::Offload(Expired { log_start, roll })) = due
            else {
                return None;
            };
            if roll {
                let log = owned.log.as_mut()?;
                self.on_disk(|| log.roll())?;
            }
            match due {
                Due::Delete(_) => Some(self.advance_log_start(owned, log_start)),
                _ => self.offload(owned, log_start),
            }
        })?;
        self.wake(wakeup);
        Some(())
    }

    /// Moves the local log start to `to`. The earlier records stay readable in remote storage.
    fn offload(&self, owned: &mut Owned, to: Offset) -> Option<Wakeup> {
        let mut effects = Effects::default();
        let is_synced = self.place().reader.recovery_point() >= to;
        // A copy in another log dir has other segments, and must begin where one of them does.
        let must_wait = owned.future.is_some() || self.may_lack_aborts.load(Ordering::Acquire);
        if to > owned.partition.local_start() && is_synced && !must_wait {
            let aborted = self.aborted_in(owned, to..to)?;
            let producers = load::snapshot(&owned.partition.producers().at_local_start(to, &aborted));
            let log = owned.log.as_mut()?;
            self.on_disk(|| log.offload(to, producers))?;
            owned.partition.on(Millis(0), Event::Offloaded { to }, &mut effects);
        }
        Some(self.publish(owned, &effects))
    }

    /// Removes the segments below the log start from the log. Returns the files that are left to remove.
    /// Does not take the partition's lock, because appends would then wait for syncs.
    fn detach_expired(&self, dir: &Dir) -> Option<DetachedHead> {
        let place = Arc::clone(&self.place());
        let mut head = DetachedHead::default();
        if !self.is_in_service() || place.dir.number != dir.number {
            return None;
        }
        dir.fail_on_error(place.reader.detach_below_start(&mut head));
        if head.deletion.segments == 0 {
            // The disk may have been too full to store the new log start.
            return None;
        }
        tracing::info!(
            partition = %self.name, segments = head.deletion.segments, bytes = head.deletion.bytes,
            log_start = self.view().local_start, "deleted old segments"
        );
        Some(head)
    }
}

/// Returns the shortest pause after a check, in ms.
fn pause_ms_after(check: Duration) -> i64 {
    i64::try_from((check * PAUSE_FACTOR).min(MAX_PAUSE).as_millis()).unwrap_or(i64::MAX)
}

pub(crate) fn limits(topic: &TopicConfig) -> RetentionLimits {
    if topic.cleanup_delete {
        RetentionLimits { ms: topic.retention_ms, bytes: topic.retention_bytes }
    } else {
        RetentionLimits::NONE
    }
}

/// Returns the size and age of a segment. `active` is the base offset of the active segment.
fn stored(
    segment: &SegmentInfo,
    active: Offset,
    log: &LogReader,
    needs_age: bool,
    now: Millis,
) -> StoredSegment {
    let is_new = segment.size == 0 && segment.base_offset == active;
    let newest = match segment.max_timestamp {
        // Records of old clients have no timestamps, and compaction can remove all records of a segment. Both
        // are rare, so the time of the file's last write is seldom read.
        -1 if !is_new && needs_age => log.last_write(segment.base_offset).unwrap_or(now),
        timestamp => Millis(timestamp),
    };
    StoredSegment { base: segment.base_offset, size: segment.size, newest }
}

#[cfg(test)]
mod tests;
