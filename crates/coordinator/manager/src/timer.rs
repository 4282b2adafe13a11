//! One task that sleeps until the earliest deadline of all shards.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicI64, Ordering},
};

use ottla_net::blocking::TimeSlice;
use ottla_types::{Millis, millis};
use tokio::sync::Notify;

use crate::{Coordinators, HostedCoordinator};

/// Wakes the timer task when a shard gets an earlier deadline than the one that the task sleeps for.
#[derive(Debug)]
pub(crate) struct Alarm {
    /// The deadline that the task sleeps for, in milliseconds, or `i64::MAX` if there is none.
    planned: AtomicI64,
    sooner: Notify,
}

impl Default for Alarm {
    fn default() -> Self {
        Self { planned: AtomicI64::new(i64::MAX), sooner: Notify::new() }
    }
}

impl Alarm {
    /// Wakes the task if it would sleep past the deadline `at`.
    pub(crate) fn wake_if_sooner(&self, at: Option<Millis>) {
        if at.is_some_and(|at| at.0 < self.planned.load(Ordering::Acquire)) {
            self.sooner.notify_one();
        }
    }
}

/// Runs until the coordinators are dropped or closed.
pub(crate) async fn run<C: HostedCoordinator>(coordinators: Weak<Coordinators<C>>, alarm: Arc<Alarm>) {
    let mut slice = TimeSlice::begin();
    loop {
        let sleep = {
            let Some(coordinators) = coordinators.upgrade() else { return };
            // Reset `planned` before reading the deadlines, so that a deadline that is set in between wakes
            // this task.
            alarm.planned.store(i64::MAX, Ordering::Release);
            let next = coordinators.deadline();
            alarm.planned.store(next.map_or(i64::MAX, |at| at.0), Ordering::Release);
            next.map(|at| at.since(coordinators.now()))
        };
        match sleep {
            Some(ms) if ms <= 0 => {
                let Some(coordinators) = coordinators.upgrade() else { return };
                coordinators.on_deadline();
            }
            Some(ms) => {
                let sleep = tokio::time::sleep(millis(ms));
                tokio::select! {
                    () = sleep => {}
                    // During a long request the alarm fires continuously, so without yielding, this task
                    // would monopolize its worker thread.
                    () = alarm.sooner.notified() => slice.yield_if_over().await,
                }
            }
            None => alarm.sooner.notified().await,
        }
    }
}
