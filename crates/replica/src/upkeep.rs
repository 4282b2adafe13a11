//! Periodic jobs for all partitions, on one thread. A new job gets a timer and a method here.

use std::{io, sync::Arc, time::Duration};

use ottla_metadata::directory;
use ottla_types::Millis;
use parking_lot::Mutex;

use crate::{ReplicaOptions, disk_space, hosting::Hosting, parts::Parts, worker::Worker};

/// Longest time between two runs, in ms. Jobs without a timer run this often.
const TICK_MS: i64 = 1_000;

/// Time of a job that runs at intervals.
struct Timer {
    next: Millis,
    interval_ms: i64,
}

impl Timer {
    fn is_due(&mut self, now: Millis) -> bool {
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
}

/// Runs the jobs.
pub(crate) struct Upkeep {
    parts: Parts,
    hosting: Arc<Mutex<Hosting>>,
    timers: Mutex<Timers>,
}

impl Upkeep {
    pub(crate) fn new(options: &ReplicaOptions, parts: Parts, hosting: Arc<Mutex<Hosting>>) -> Self {
        let now = parts.registry.clock.ticks();
        let timer = |interval_ms: i64| {
            let interval_ms = interval_ms.max(1);
            Timer { next: now.plus(interval_ms), interval_ms }
        };
        let timers = Timers {
            checkpoint: timer(options.checkpoint_ms),
            high_watermarks: timer(options.high_watermark_checkpoint_ms),
            producers: timer(options.config.producer_id_expiration_check_interval_ms.into()),
        };
        Self { parts, hosting, timers: Mutex::new(timers) }
    }

    /// Starts the thread.
    pub(crate) fn start(self: &Arc<Self>, worker: &Worker) -> io::Result<()> {
        let (upkeep, alarm) = (Arc::clone(self), Arc::clone(&worker.alarm));
        worker.start(
            "replica-upkeep",
            move || {
                while alarm.sleep(upkeep.run(upkeep.parts.registry.clock.ticks())) {}
            },
        )
    }

    /// Runs the jobs that are due at `now` (monotonic). Returns the time until the next run.
    pub(crate) fn run(&self, now: Millis) -> Duration {
        let Parts { agenda, in_sync, .. } = &self.parts;
        agenda.take_due(now).iter().for_each(|replica| replica.sync());
        self.handle_failed_dirs();
        self.check_disk_space();
        self.hosting.lock().create_refused();
        in_sync.check_lag(now);
        self.parts.leaderless.warn_if_due(now);
        let (checkpoint, high_watermarks, producers) = {
            let mut timers = self.timers.lock();
            if agenda.needs_checkpoint() {
                timers.checkpoint.next = now;
            }
            let Timers { checkpoint, high_watermarks, producers } = &mut *timers;
            (checkpoint.is_due(now), high_watermarks.is_due(now), producers.is_due(now))
        };
        if producers {
            self.expire_producers();
        }
        if checkpoint {
            self.checkpoint_logs();
        }
        if high_watermarks {
            self.checkpoint_high_watermarks();
        }
        let next = agenda.next().map_or(TICK_MS, |next| next.since(now));
        Duration::from_millis(next.clamp(1, TICK_MS).unsigned_abs())
    }

    fn expire_producers(&self) {
        let registry = &self.parts.registry;
        let (now, after_ms) = (registry.clock.wall(), registry.config().producer_id_expiration_ms.into());
        registry.each(|replica| {
            replica.with(|owned| owned.partition.expire_producers(now, after_ms));
        });
    }

    /// Accepts no appends on full disks, and deletes old segments there.
    fn check_disk_space(&self) {
        let Parts { registry, dirs, retention, .. } = &self.parts;
        let full: Vec<_> = dirs.online().filter_map(|dir| Some((dir, disk_space::check(dir)?))).collect();
        if !full.is_empty() {
            retention.make_room();
        }
        for (dir, full) in full.iter().filter(|(_, full)| full.is_new) {
            disk_space::report(dir, full, registry, self.hosting.lock().unhosted());
        }
    }

    /// Takes the replicas of newly failed dirs out of service.
    fn handle_failed_dirs(&self) {
        let Parts { registry, dirs, assignments, .. } = &self.parts;
        let failed = dirs.take_failed();
        if failed.is_empty() {
            return;
        }
        let mut count = 0;
        registry.each(|replica| {
            let place = replica.place();
            if !failed.contains(&place.dir.number) {
                return;
            }
            count += 1;
            // Heartbeats tell the controller which dirs have failed. Replicas that the controller expects in
            // another dir need their own report.
            let assigned = registry.assigned_dir(replica.id());
            if assigned.is_some_and(|dir| Some(dir) != place.dir.id()) {
                assignments.assign(replica.id(), directory::LOST);
            }
            replica.wake_all();
        });
        registry.next_generation();
        tracing::error!("Replicas out of service because their log dirs have failed: {count}");
        dirs.publish_failures();
    }

    /// Writes the files that a restart needs to skip valid parts of the logs.
    pub(crate) fn checkpoint_logs(&self) {
        let Parts { registry, dirs, agenda, .. } = &self.parts;
        agenda.begin_checkpoint();
        for dir in dirs.online() {
            for reader in dir.storage.dirty() {
                if let Some(replica) = registry.by_name(reader.partition()) {
                    replica.with(|owned| owned.snapshot_producers());
                }
            }
            dir.check(dir.storage.checkpoint());
        }
    }

    /// Writes Kafka's checkpoint files. Each file costs a sync, so they are written only if a high watermark
    /// has changed.
    pub(crate) fn checkpoint_high_watermarks(&self) {
        let mut any = false;
        self.parts.registry.each(|replica| any |= replica.store_high_watermark());
        if any {
            for dir in self.parts.dirs.online() {
                dir.check(dir.storage.write_kafka_checkpoints());
            }
        }
    }
}
