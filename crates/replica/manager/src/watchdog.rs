//! Watches all log dirs, on a thread that never waits for a disk or for a partition.

use std::{io, sync::Arc};

use ottla_metadata::directory;
use ottla_service::Worker;
use ottla_types::{ErrorCode, millis};

use crate::{
    Replica,
    dirs::Dir,
    hang::{Ages, DiskState},
    parts::Parts,
    replica::Withdrawal,
};

/// Time between two looks at disks that are in use, and at idle ones, in ms.
const BUSY_TICK_MS: i64 = 500;
const IDLE_TICK_MS: i64 = 1_000;

/// Starts the thread.
pub(crate) fn start(worker: &Worker, parts: Parts) -> io::Result<()> {
    let alarm = Arc::clone(&worker.alarm);
    worker.start("log-watchdog", move || {
        let mut ages: Vec<Ages> = parts.dirs.opened().iter().map(|_| Ages::default()).collect();
        let mut before = parts.registry.clock.ticks();
        let mut tick = BUSY_TICK_MS;
        let mut paused_before = 0;
        while alarm.sleep(millis(tick)) {
            handle_failed_dirs(&parts);
            let now = parts.registry.clock.ticks();
            // A process that was suspended must not blame its disks.
            let slept = now.since(std::mem::replace(&mut before, now));
            let passed = slept.clamp(0, tick);
            // A call that the suspension has delayed may end only after this look.
            let paused = millis((slept - passed).max(std::mem::replace(&mut paused_before, slept - passed)));
            for dir in parts.dirs.online() {
                watch(&parts, dir, &mut ages[dir.number], passed);
                if let Some(warning) = dir.activity.slow.warning(dir.path(), paused, now) {
                    tracing::warn!("{warning}");
                }
            }
            tick = if ages.iter().any(Ages::is_busy) { BUSY_TICK_MS } else { IDLE_TICK_MS };
        }
    })
}

fn watch(parts: &Parts, dir: &Arc<Dir>, ages: &mut Ages, passed: i64) {
    if ages.update(&dir.activity, passed) {
        dir.probe();
    }
    let before = dir.activity.state();
    let timeout_ms = parts.registry.config().dirs.hang_timeout_ms;
    let state = ages.judge(before, timeout_ms);
    if state != before {
        dir.activity.set_state(state);
    }
    match state {
        DiskState::Answers => return,
        DiskState::Returns => return dir.threads.upkeep.alarm.ring(),
        DiskState::Hangs if before != state => {
            let withdrawn = withdraw(parts, dir);
            tracing::error!(
                "Log dir {} hangs: its disk has not answered for {timeout_ms} ms. Its requests fail until it answers. \
                 Replicas that leave their in-sync sets: {withdrawn}. Check the disk and the kernel's log",
                dir.path().display()
            );
        }
        DiskState::Hangs | DiskState::Stalls => {}
    }
    if state == DiskState::Hangs {
        fail_writes(parts, dir);
    }
    parts.replication.replace_fetchers_in(dir.number);
}

/// Ends the waits of all clients that write to a hung dir. Their records may still reach the log.
fn fail_writes(parts: &Parts, dir: &Dir) {
    dir.syncer.fail_waiting();
    parts.registry.each_in(dir, |replica| replica.try_fail_waiting(ErrorCode::KAFKA_STORAGE_ERROR));
    dir.activity.disconnect_writers();
}

/// Withdraws the replicas of a dir that other replicas can replace. Returns their number.
fn withdraw(parts: &Parts, dir: &Dir) -> usize {
    let image = parts.registry.image();
    let node = parts.registry.node;
    let mut count = 0;
    let is_replaceable = |replica: &Replica| {
        let partition = image.partition_by_id(replica.topic_id, replica.name.partition);
        partition.is_some_and(|partition| partition.can_do_without(node))
    };
    parts.registry.each_in(dir, |replica| {
        if is_replaceable(replica) {
            parts.assignments.set_withdrawn(replica, Withdrawal::Hang, true);
            count += 1;
        }
        replica.wake_all();
    });
    parts.registry.next_generation();
    count
}

/// Takes the replicas of newly failed dirs out of service.
pub(crate) fn handle_failed_dirs(parts: &Parts) {
    let Parts { registry, dirs, assignments, .. } = parts;
    let failed = dirs.take_failed();
    if failed.is_empty() {
        return;
    }
    let mut count = 0;
    for dir in failed.into_iter().map(|number| &dirs.opened()[number]) {
        registry.each_in(dir, |replica| {
            count += 1;
            // Heartbeats tell the controller which dirs have failed. Replicas that the controller expects in
            // another dir need their own report.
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
