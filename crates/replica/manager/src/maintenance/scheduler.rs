//! Periodic jobs for the partitions of one log directory, on one thread. To add a job, add a timer and a
//! method here.

use std::{io, sync::Arc, time::Duration};

use ottla_config::StateKind;
use ottla_storage::in_parallel;
use ottla_types::{Millis, millis};
use parking_lot::Mutex;

use super::retention::Retention;
use crate::{
    DiskState, ReplicaOptions,
    components::Components,
    disk_failures::{failover, full_disk, store_retry},
    hosting::Hosting,
    log_dirs::Dir,
};

/// Longest time between two runs, in ms. Jobs without a timer run this often.
const TICK_MS: i64 = 1_000;

/// Number of checks for idle producers per `ottla.producer.id.expiration.min.ms` while memory is low.
const EARLY_CHECKS: i64 = 16;

/// Schedule of a job that runs at intervals.
struct Timer {
    next: Millis,
    interval_ms: i64,
}

impl Timer {
    fn take_if_due(&mut self, now: Millis) -> bool {
        let due = self.next <= now;
        if due {
            self.next = now.plus(self.interval_ms);
        }
        due
    }
}

struct Timers {
    checkpoint: Timer,
    high_watermarks: Timer,
    producers: Timer,
    early_producers: Timer,
}

/// Runs the periodic jobs of one log directory.
pub(crate) struct DirScheduler {
    components: Components,
    dir: Arc<Dir>,
    hosting: Arc<Mutex<Hosting>>,
    timers: Mutex<Timers>,
    pub(crate) retention: Arc<Retention>,
}

impl DirScheduler {
    pub(crate) fn new(
        options: &ReplicaOptions,
        components: Components,
        dir: Arc<Dir>,
        hosting: Arc<Mutex<Hosting>>,
    ) -> Self {
        let now = components.registry.clock.ticks();
        let timer = |interval_ms: i64| {
            let interval_ms = interval_ms.max(1);
            Timer { next: now.plus(interval_ms), interval_ms }
        };
        let timers = Timers {
            checkpoint: timer(options.config.dirs.log_flush_offset_checkpoint_interval_ms.into()),
            high_watermarks: timer(options.config.dirs.high_watermark_checkpoint_interval_ms),
            producers: timer(options.config.producer_id_expiration_check_interval_ms.into()),
            early_producers: timer(options.config.producer_id_expiration_min_ms / EARLY_CHECKS),
        };
        let retention = Arc::new(Retention::new(Arc::clone(&components.registry), Arc::clone(&dir)));
        Self { components, dir, hosting, timers: Mutex::new(timers), retention }
    }

    /// Starts the thread.
    pub(crate) fn start(self: &Arc<Self>) -> io::Result<()> {
        let scheduler = Arc::clone(self);
        let worker = &self.dir.threads.upkeep;
        let alarm = Arc::clone(&worker.alarm);
        worker.start(&format!("log-upkeep-{}", self.dir.number), move || {
            while alarm.sleep(scheduler.run(scheduler.components.registry.clock.ticks())) {}
        })
    }

    /// Runs the jobs that are due at `now` (monotonic). Returns the time until the next run.
    pub(crate) fn run(&self, now: Millis) -> Duration {
        let dir = &self.dir;
        let schedule = &self.dir.upkeep_schedule;
        if dir.activity.state() == DiskState::Recovering {
            // Probe the disks first, so that this thread does not block on one while it holds the lock.
            self.components.dirs.wait_for_probes();
            self.hosting.lock().resume(dir);
        }
        if dir.is_offline() || dir.hangs() {
            return millis(TICK_MS);
        }
        in_parallel(schedule.take_due(now), dir.storage.max_threads(), |replica| replica.sync());
        // Failed writes to the RocksDB store are retried first, because the next step may let clients write
        // again.
        store_retry::retry(dir, &self.components.registry);
        self.check_disk_space();
        if let Some(mut hosting) = self.hosting.try_lock() {
            hosting.retry_pending_creations();
        }
        self.components.alter_partition.check_lag(dir, now);
        self.components.leaderless.warn_if_due(now);
        let (checkpoint, high_watermarks, producers) = {
            let mut timers = self.timers.lock();
            if schedule.needs_checkpoint() {
                timers.checkpoint.next = now;
            }
            let Timers { checkpoint, high_watermarks, producers, early_producers } = &mut *timers;
            let is_memory_low = dir.producer_memory.shared.is_under_pressure_for(StateKind::Producers);
            let is_early = is_memory_low && early_producers.take_if_due(now);
            (
                checkpoint.take_if_due(now),
                high_watermarks.take_if_due(now),
                producers.take_if_due(now) || is_early,
            )
        };
        if producers {
            self.expire_producers();
        }
        if checkpoint {
            self.checkpoint_logs();
            if dir.salvage_retry.take() {
                self.hosting.lock().retry_salvages(dir);
            }
        }
        if high_watermarks {
            self.checkpoint_high_watermarks();
        }
        let next = schedule.next().map_or(TICK_MS, |next| next.since(now));
        millis(next.clamp(1, TICK_MS))
    }

    fn expire_producers(&self) {
        let registry = &self.components.registry;
        let after_ms = registry.config().producer_id_expiration_ms.into();
        registry.each_in(&self.dir, |replica| {
            replica.with(|state| state.expire_producers(after_ms, &self.dir.producer_memory));
        });
    }

    /// Checks the free space. A full disk rejects appends, hands its leaderships over, and gets an early
    /// retention check.
    fn check_disk_space(&self) {
        let was_full = !self.dir.space().accepts_producer_appends();
        let full = full_disk::check(&self.dir);
        if was_full {
            failover::follow_disk_space(&self.components, &self.dir);
        }
        let Some(full) = full else { return };
        self.retention.check_soon();
        if full.is_new {
            full_disk::report(&self.dir, &full, &self.components.registry, self.hosting.lock().unhosted());
        }
    }

    /// Writes a checkpoint, which lets the next startup skip the parts of the logs that are known to be
    /// valid.
    pub(crate) fn checkpoint_logs(&self) {
        let dir = &self.dir;
        let registry = &self.components.registry;
        if dir.is_offline() {
            return;
        }
        dir.upkeep_schedule.begin_checkpoint();
        let changed = dir.storage.dirty().into_iter().filter(|reader| !reader.is_future());
        changed
            .filter_map(|reader| registry.by_name(reader.partition()))
            .for_each(|replica| replica.checkpoint_producers());
        dir.fail_on_error(dir.storage.checkpoint());
    }

    /// Writes Kafka's checkpoint files. Each file costs a sync, so they are written only if a high watermark
    /// has changed.
    pub(crate) fn checkpoint_high_watermarks(&self) {
        let dir = &self.dir;
        let mut has_changed = dir.storage.has_lowered_high_watermarks();
        self.components.registry.each_in(dir, |replica| has_changed |= replica.store_high_watermark());
        if has_changed && !dir.is_offline() {
            dir.fail_on_error(dir.storage.write_kafka_checkpoints());
        }
    }
}
