//! Moves replicas between the log directories of this broker (KIP-113).
//!
//! One thread copies each moving log to a future log in the new directory. Future logs are named as in Kafka,
//! and a move continues after a restart. When the copy has caught up and the controller has assigned the new
//! directory, the copy replaces the log under the replica's lock, and the old log is deleted. If that fails,
//! the log stays where it was.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_metadata::directory;
use ottla_service::BackgroundThread;
use ottla_storage::ReadError;
use parking_lot::Mutex;

use super::assignments::Assignments;
use crate::{
    DiskState, Replica,
    log_dirs::future_log::{CHUNK, FutureLog, FutureLogError},
    partition::LogLocation,
    registry::ReplicaRegistry,
};

/// Wait between two attempts if nothing can be copied.
const RETRY: Duration = Duration::from_millis(20);
/// Longest pause between two copies. At very low rate limits, this pause is too short to keep the limit.
const MAX_PAUSE_MS: u64 = 60_000;
/// Sleep time while no replica is moving. A new move wakes the thread early.
const IDLE: Duration = Duration::from_secs(3_600);

/// The replicas that are moving, and the thread that copies them.
pub(crate) struct ReplicaMover {
    registry: Arc<ReplicaRegistry>,
    assignments: Arc<Assignments>,
    replicas: Mutex<Vec<Arc<Replica>>>,
    worker: BackgroundThread,
}

/// Result of one step of a move.
enum Step {
    /// This many bytes were copied.
    Copied(usize),
    Waiting,
    Finished,
}

impl ReplicaMover {
    pub(crate) fn new(registry: Arc<ReplicaRegistry>, assignments: Arc<Assignments>) -> Self {
        Self { registry, assignments, replicas: Mutex::default(), worker: BackgroundThread::default() }
    }

    /// Returns the replicas that are currently moving.
    pub(crate) fn list(&self) -> Vec<Arc<Replica>> {
        self.replicas.lock().clone()
    }

    /// Wakes the thread after a change of the rate limit.
    pub(crate) fn wake(&self) {
        self.worker.alarm.ring();
    }

    /// Ends the thread.
    pub(crate) fn stop(&self) {
        self.worker.stop();
    }

    /// Starts to copy a replica's log to `future`. The replica has no other future log.
    pub(crate) fn begin(self: &Arc<Self>, replica: &Arc<Replica>, future: Arc<FutureLog>) {
        replica.with(|state| {
            state.future = Some(future);
            if let Some(abort_compaction) = &state.cleaning {
                abort_compaction.store(true, Ordering::Relaxed);
            }
        });
        self.replicas.lock().push(Arc::clone(replica));
        // Wake before the thread starts, because a later wakeup could cut its first throttling pause short.
        self.wake();
        let moves = Arc::clone(self);
        if let Err(error) = self.worker.start("replica-alter-log-dirs", move || moves.run()) {
            tracing::warn!(%error, "Cannot start the thread that moves replicas between log directories");
        }
    }

    /// Cancels the move of a replica. `delete` also deletes the future log.
    pub(crate) fn cancel(&self, replica: &Arc<Replica>, delete: bool) {
        let Some(future) = replica.with(|state| state.future.take()) else { return };
        self.remove_finished();
        if let Some(log) = future.take()
            && delete
            && !future.dir.is_offline()
        {
            future.dir.remove(log);
        }
        tracing::debug!("{}: the move to log dir {} is cancelled", replica.name, future.dir.path().display());
        // The controller may have assigned the new directory already, so report the current one.
        if future.assignment_requested.load(Ordering::Acquire) {
            if replica.location().dir.is_offline() {
                self.assignments.assign(replica.id(), directory::LOST);
            } else {
                self.assignments.report(replica);
            }
        }
    }

    /// Forgets the replicas that no longer move.
    fn remove_finished(&self) {
        self.replicas.lock().retain(|replica| replica.with(|state| state.future.is_some()));
    }

    /// Copies one chunk of each moving log in turn, and pauses after each to keep the rate limit.
    fn run(&self) {
        loop {
            let moving = self.list();
            let mut wait = if moving.is_empty() { IDLE } else { RETRY };
            for replica in moving {
                let rate = self.registry.config().dirs.move_rate.max(1).unsigned_abs();
                let chunk = usize::try_from(rate).unwrap_or(CHUNK).clamp(1, CHUNK);
                match self.advance_move(&replica, chunk) {
                    Step::Copied(bytes) => {
                        wait = Duration::ZERO;
                        let pause = bytes as u64 * 1_000 / rate;
                        // A result of false means that the thread must stop.
                        if !self.worker.alarm.pause(Duration::from_millis(pause.min(MAX_PAUSE_MS))) {
                            return;
                        }
                    }
                    Step::Waiting => {}
                    Step::Finished => self.remove_finished(),
                }
            }
            if !self.worker.alarm.sleep(wait) {
                return;
            }
        }
    }

    /// Copies up to `chunk` bytes. If the copy has caught up, it replaces the log.
    fn advance_move(&self, replica: &Arc<Replica>, chunk: usize) -> Step {
        if replica.disk_state() != DiskState::Healthy {
            return Step::Waiting;
        }
        let (future, is_compacting) = replica.with(|state| (state.future.clone(), state.cleaning.is_some()));
        let Some(future) = future else { return Step::Finished };
        let location = Arc::clone(&replica.location());
        if future.dir.is_offline() || location.dir.is_offline() {
            tracing::info!("{}: the move is cancelled, because a log dir is offline", replica.name);
            // `false` leaves the future log on disk.
            self.cancel(replica, false);
            return Step::Finished;
        }
        if future.dir.hangs() {
            return Step::Waiting;
        }
        if replica.has_lost_records() || replica.is_ineligible() {
            // A copy of a log that has lost records would hide that loss from the next startup. An ineligible
            // replica has left the ISR by reporting a special directory id to the controller, and assigning
            // the new directory would undo that.
            return Step::Waiting;
        }
        if is_compacting {
            // The compaction has been told to abort, and no other begins during the move. A copy made now
            // could keep records that the compaction removes.
            return Step::Waiting;
        }
        match future.copy(&location.reader, chunk) {
            // A full chunk means that there may be more to copy. After a shorter one, try to complete the
            // move.
            Ok(bytes) if bytes >= chunk => return Step::Copied(bytes),
            Ok(_) if self.is_assigned(replica, &future) && switch_to_future_log(replica, &future) => {
                return Step::Finished;
            }
            Ok(_) | Err(FutureLogError::Read(ReadError::OutOfRange { .. })) => {}
            Err(FutureLogError::Read(ReadError::StorageError(error))) => replica.handle_storage_error(&error),
            Err(FutureLogError::Write(error)) => future.dir.fail(&error),
        }
        Step::Waiting
    }

    /// True if the controller has assigned the new directory, or if no assignment is needed. Otherwise
    /// requests the assignment.
    fn is_assigned(&self, replica: &Replica, future: &FutureLog) -> bool {
        let Some(dir) = future.dir.id() else { return true };
        if !self.assignments.are_required() {
            return true;
        }
        if future.assigned.load(Ordering::Acquire) || self.registry.assigned_dir(replica.id()) == Some(dir) {
            return true;
        }
        future.assignment_requested.store(true, Ordering::Release);
        self.assignments.request_move(replica, dir);
        false
    }
}

/// Replaces a replica's log with its future log. False if the caller must try again.
fn switch_to_future_log(replica: &Replica, future: &Arc<FutureLog>) -> bool {
    // Most of both logs is synced before the lock is taken. If the old disk fails, the copy still replaces
    // the log.
    let old = Arc::clone(&replica.location().reader);
    let _ = old.sync_up_to(old.log_end());
    if future.dir.ok_or_fail(future.reader.sync_up_to(future.reader.log_end())).is_none() {
        return false;
    }
    replica.with(|state| {
        let is_current = state.future.as_ref().is_some_and(|current| Arc::ptr_eq(current, future));
        // If the move was canceled or the replica removed in the meantime, there is nothing left to do.
        let (true, Some(old)) = (is_current, &state.log) else { return true };
        let from = Arc::clone(&replica.location().dir);
        if from.hangs() || replica.is_ineligible() {
            return false;
        }
        let Some((log, old_log_path)) = future.replace(old, &from, &state.partition) else { return false };
        let old = state.log.replace(log);
        state.future = None;
        replica
            .set_location(LogLocation { dir: Arc::clone(&future.dir), reader: Arc::clone(&future.reader) });
        // If the data loss flag still has to be persisted, the new directory must now retry that write.
        future.dir.store_retry.retry_unless(!state.partition.awaits_store());
        if let (Some(old), Some(old_log_path)) = (old, old_log_path) {
            from.fail_on_error(from.storage.remove_replaced(old, old_log_path));
        }
        let from = from.path().display();
        let to = future.dir.path().display();
        tracing::info!("{}: moved from log dir {from} to {to}", replica.name);
        true
    })
}
