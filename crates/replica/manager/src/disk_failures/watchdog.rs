//! The watchdog thread, which detects hung disks and takes the replicas of failed log directories out of
//! service.
//!
//! A thread that calls a hung disk does not return, so it cannot report the problem. The watchdog never waits
//! for a disk or for a partition's lock. Once or twice a second, it checks how long the running operations of
//! each directory have taken, and has a *probe*, a small write and sync, started on another thread if one is
//! due. It then reacts to the state of the disk:
//!
//! - `Stalled`: a write is slow. Replica fetchers that are blocked on the disk are replaced.
//! - `Hung`: an operation has exceeded the hang timeout. The watchdog wakes the requests that wait for the
//!   directory's replicas, and at later checks lets `Failover` move their leadership to other brokers.
//! - `Recovering`: the disk responds again. The watchdog wakes the directory's upkeep thread, which puts the
//!   replicas back into service.
//!
//! A directory *fails*, and stays offline, when another thread reports an I/O error for it. That wakes the
//! watchdog, which calls [`handle_failed_dirs`]. After a hang or a failure, it increments the registry's
//! *generation*, a counter that makes fetch sessions check all their partitions again.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
};

use ottla_metadata::directory;
use ottla_service::BackgroundThread;
use ottla_types::millis;

use super::failover::Failover;
use crate::{
    components::Components,
    log_dirs::{
        Dir,
        hang_detection::{DiskState, HangDetector},
    },
};

/// Interval in ms between two checks while a disk is in use, and while all are idle.
const BUSY_TICK_MS: i64 = 500;
const IDLE_TICK_MS: i64 = 1_000;

/// Starts the thread.
pub(crate) fn start(worker: &BackgroundThread, components: Components) -> io::Result<()> {
    let alarm = Arc::clone(&worker.alarm);
    worker.start("log-watchdog", move || {
        let mut disks: Vec<(HangDetector, Failover)> =
            components.dirs.opened().iter().map(|_| Default::default()).collect();
        let mut before = components.registry.clock.ticks();
        let mut tick = BUSY_TICK_MS;
        let mut paused_before = 0;
        while alarm.sleep(millis(tick)) {
            handle_failed_dirs(&components);
            let now = components.registry.clock.ticks();
            // Time in which the whole process was suspended must not count as slowness of its disks.
            let slept = now.since(std::mem::replace(&mut before, now));
            let elapsed_ms = slept.clamp(0, tick);
            // A disk operation that the suspension has delayed may finish only after this check, so the
            // suspension is also taken into account at the next one.
            let paused =
                millis((slept - elapsed_ms).max(std::mem::replace(&mut paused_before, slept - elapsed_ms)));
            for dir in components.dirs.online() {
                let (detector, failover) = &mut disks[dir.number];
                check_disk(&components, dir, detector, failover, elapsed_ms);
                if let Some(warning) = dir.activity.slow.warning(dir.path(), paused, now) {
                    tracing::warn!("{warning}");
                }
            }
            tick = if disks.iter().any(|(disk, _)| disk.is_busy()) { BUSY_TICK_MS } else { IDLE_TICK_MS };
        }
    })
}

/// Updates the state of one directory's disk, `elapsed_ms` ms after the previous check, and reacts to a hang.
fn check_disk(
    components: &Components,
    dir: &Arc<Dir>,
    detector: &mut HangDetector,
    failover: &mut Failover,
    elapsed_ms: i64,
) {
    if detector.update(&dir.activity, elapsed_ms) {
        dir.probe();
    }
    let before = dir.activity.state();
    let timeout_ms = components.registry.config().dirs.hang_timeout_ms;
    let state = detector.next_state(before, timeout_ms);
    if state != before {
        dir.activity.set_state(state);
        if state == DiskState::Hung {
            *failover = Failover::default();
        }
    }
    // Fail produce requests only if that helps, by sending the producer to the new leader or by freeing its
    // connection for the other log directories. Otherwise the error would achieve nothing except losing
    // records with acks=0.
    let error_helps_producers = || {
        failover.has_marked_ineligible
            || components.dirs.online().any(|it| it.activity.state() == DiskState::Healthy)
    };
    dir.activity
        .fails_producers
        .store(state == DiskState::Hung && error_helps_producers(), Ordering::Release);
    match state {
        DiskState::Healthy => return,
        DiskState::Recovering => return dir.threads.upkeep.alarm.ring(),
        DiskState::Hung if before != state => {
            tracing::error!(
                "Log dir {} hangs: its disk has not answered for {timeout_ms} ms. Its partitions cannot be used \
                 on this broker until it answers. Check the disk and the kernel's log",
                dir.path().display()
            );
            components.registry.each_in(dir, |replica| replica.wake_all());
            components.registry.next_generation();
        }
        DiskState::Hung => failover.advance(components, dir),
        DiskState::Stalled => {}
    }
    components.fetchers.replace_fetchers_in(dir.number);
}

/// Takes the replicas of newly failed directories out of service.
pub(crate) fn handle_failed_dirs(components: &Components) {
    let Components { registry, dirs, assignments, .. } = components;
    let failed = dirs.take_failed();
    if failed.is_empty() {
        return;
    }
    let mut count = 0;
    for dir in failed.into_iter().map(|number| &dirs.opened()[number]) {
        registry.each_in(dir, |replica| {
            count += 1;
            // Heartbeats tell the controller which directories have failed. A replica that the controller
            // expects in another directory must be reported separately.
            if registry.assigned_dir(replica.id()).is_some_and(|assigned| Some(assigned) != dir.id()) {
                assignments.assign(replica.id(), directory::LOST);
            }
            replica.wake_all();
        });
    }
    registry.next_generation();
    tracing::error!("Replicas out of service because their log dirs have failed: {count}");
    dirs.publish_failures();
}
