//! Runs the delivery state machine ([`SharePartition`]) of one share partition on the partition's leader,
//! from the time its state is loaded from the share coordinator until it is *closed*, that is, dropped from
//! memory.
//!
//! The state machine does no I/O. Fetches, acknowledgements, timers and metadata updates all modify it
//! through `LoadedSharePartition::change`, which takes the lock and then starts whatever has become due: a
//! state write, dead letters (both in `tasks`), the timer, or the wakeup of waiting fetches.
//!
//! An administrator can reset or delete the state at the share coordinator without this broker noticing. A
//! *check* therefore compares it with the state in memory, once a minute and when a group opens its first
//! session. Deliveries pause during a check.
//!
//! The share partition is closed when the broker loses the leadership, a check finds the state replaced, or
//! the share coordinator rejects a write. An idle one may also be closed to free memory, or in place of a
//! check. The next fetch loads it again.
//!
//! With a retry backoff or per-key ordering, many records can be *waiting*, for their backoff or for an
//! earlier record with their key. Their state is charged to a broker-wide memory limit (see `count_memory`).

mod tasks;

use std::sync::{Arc, Weak, atomic::Ordering::Relaxed};

use ottla_net::blocking::lock;
use ottla_replica_manager::Replica;
use ottla_service::spawn_job_on;
use ottla_share_core::{
    DeliverySettings,
    delivery::{AcknowledgeType, Acknowledgement, SharePartition},
};
use ottla_share_state::{LeaderEpochHistory, ShareKey};
use ottla_types::{ApiError, ErrorCode, LeaderEpoch, Millis, Offset};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::{Backlog, Deliveries, QueueProgress};

/// Time in milliseconds between two checks whether the stored state was replaced or deleted.
const CHECK_INTERVAL_MS: i64 = 60_000;

/// A pending result that tells whether acknowledgements were persisted.
#[derive(Debug)]
pub struct PendingStateWrite(oneshot::Receiver<Result<(), ErrorCode>>);

impl PendingStateWrite {
    /// Waits until the share coordinator has persisted the acknowledgements.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER` if the leader has changed or the state was replaced.
    /// `COORDINATOR_NOT_AVAILABLE` if the write failed, in which case it is retried. In both cases, the
    /// records may be delivered again.
    pub async fn wait(self) -> Result<(), ErrorCode> {
        self.0.await.unwrap_or(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER))
    }
}

type Confirmation = oneshot::Sender<Result<(), ErrorCode>>;

pub(crate) struct LoadedSharePartition {
    deliveries: Arc<Deliveries>,
    pub(crate) key: ShareKey,
    pub(crate) replica: Arc<Replica>,
    /// `None` after the share partition was closed.
    state: Mutex<Option<State>>,
}

struct State {
    core: SharePartition,
    /// The log's leader epoch history, cached for the leader epoch of the last write.
    history: Option<(LeaderEpoch, LeaderEpochHistory)>,
    /// Acknowledgements that wait for the next write.
    unwritten: Vec<Confirmation>,
    /// Fetches that wait until [`State::next_offset`] differs from `offset_seen_by_fetches`.
    waiting_fetches: Vec<Weak<Notify>>,
    offset_seen_by_fetches: Option<Offset>,
    /// The time for which the timer is set.
    timer: Option<Millis>,
    /// The time of the next check of the stored state. Fetches wait during checks.
    next_check: Millis,
    wants_check: bool,
    is_checking: bool,
    is_writing_state: bool,
    is_writing_letters: bool,
    /// The start offset and the timestamp of its record.
    oldest_record: Option<(Offset, i64)>,
    /// The errors of the last attempts to write dead letters and state.
    dead_letter_error: Option<String>,
    write_error: Option<ErrorCode>,
    /// This share partition's contribution to [`Deliveries::waiting_bytes`].
    bytes: usize,
    /// Its contribution to [`Deliveries::excess_bytes`]. Set only while the state that was loaded from the
    /// share coordinator is larger than this broker's memory limit would have let it grow.
    excess: Option<usize>,
}

impl State {
    fn next_offset(&self) -> Option<Offset> {
        if self.is_checking { None } else { self.core.next_offset() }
    }
}

impl LoadedSharePartition {
    pub(crate) fn new(
        deliveries: Arc<Deliveries>,
        key: ShareKey,
        replica: Arc<Replica>,
        core: SharePartition,
    ) -> Arc<Self> {
        let state = State {
            excess: core.needs_memory().then(|| core.memory()),
            core,
            history: None,
            unwritten: Vec::new(),
            waiting_fetches: Vec::new(),
            offset_seen_by_fetches: None,
            timer: None,
            next_check: deliveries.dependencies.clock.ticks().plus(CHECK_INTERVAL_MS),
            wants_check: false,
            is_checking: false,
            is_writing_state: false,
            is_writing_letters: false,
            oldest_record: None,
            dead_letter_error: None,
            write_error: None,
            bytes: 0,
        };
        Arc::new(Self { deliveries, key, replica, state: Mutex::new(Some(state)) })
    }

    /// Changes the state, and then updates the memory accounting, starts the tasks that have become due, sets
    /// the timer and wakes waiting fetches. Returns `None` if the share partition is closed.
    fn change<T>(self: &Arc<Self>, change: impl FnOnce(&mut State) -> T) -> Option<T> {
        let mut guard = lock(&self.state);
        let state = guard.as_mut()?;
        let result = change(state);
        self.count_memory(state);
        self.start_tasks(state);
        let deadline = state.core.deadline().map_or(state.next_check, |at| at.min(state.next_check));
        if state.timer.is_none_or(|timer| deadline < timer) {
            state.timer = Some(deadline);
            self.deliveries.wake_at(&self.key, deadline);
        }
        if !state.waiting_fetches.is_empty() && state.next_offset() != state.offset_seen_by_fetches {
            let fetches = std::mem::take(&mut state.waiting_fetches);
            drop(guard);
            wake(fetches);
        }
        Some(result)
    }

    /// Runs a step of a fetch on the state machine. Returns `None` if the share partition is closed or is
    /// checking its state.
    pub(crate) fn deliver<T>(self: &Arc<Self>, step: impl FnOnce(&mut SharePartition) -> T) -> Option<T> {
        self.change(|state| (!state.is_checking).then(|| step(&mut state.core)))?
    }

    /// Wakes `fetch` when the first deliverable offset changes. Returns true if the fetch should also watch
    /// the log for new records.
    pub(crate) fn watch(&self, fetch: &Arc<Notify>) -> bool {
        let mut state = lock(&self.state);
        let Some(state) = state.as_mut() else {
            fetch.notify_one();
            return false;
        };
        // Finished fetches are only removed when the list would have to reallocate.
        if state.waiting_fetches.len() == state.waiting_fetches.capacity() {
            state.waiting_fetches.retain(|fetch| fetch.strong_count() > 0);
        }
        state.waiting_fetches.push(Arc::downgrade(fetch));
        state.offset_seen_by_fetches = state.next_offset();
        state.offset_seen_by_fetches.is_some()
    }

    pub(crate) fn acknowledge(
        self: &Arc<Self>,
        member: &str,
        acknowledgements: &[Acknowledgement],
    ) -> Result<Option<PendingStateWrite>, ApiError> {
        let result = self.change(|state| {
            let start = state.core.stats().start;
            let is_changed =
                self.deliveries.with_ctx(|ctx| state.core.acknowledge(ctx, member, acknowledgements))?;
            acknowledgements
                .iter()
                .for_each(|acknowledgement| self.count_acknowledgement(acknowledgement, start));
            Ok(is_changed.then(|| {
                let (confirmation, stored) = oneshot::channel();
                state.unwritten.push(confirmation);
                PendingStateWrite(stored)
            }))
        });
        result.unwrap_or_else(|| Err(ErrorCode::NOT_LEADER_OR_FOLLOWER.into()))
    }

    fn count_acknowledgement(&self, Acknowledgement { offsets, outcome }: &Acknowledgement, start: Offset) {
        let counts = &self.deliveries.counts;
        let counter = match outcome {
            AcknowledgeType::Gap => return,
            AcknowledgeType::Accept => &counts.accepted,
            AcknowledgeType::Release => &counts.released,
            AcknowledgeType::Reject => &counts.rejected,
            AcknowledgeType::Renew => &counts.renewed,
        };
        counter.add(offsets.end.saturating_sub(offsets.start.max(start)).max(0).unsigned_abs());
    }

    pub(crate) fn release_all(self: &Arc<Self>, member: &str) {
        self.change(|state| self.deliveries.with_ctx(|ctx| state.core.release_all(ctx, member)));
    }

    /// Ensures that no record is delivered from a state that was replaced. An idle share partition is closed,
    /// so that the next fetch reloads it. A busy one pauses deliveries until the share coordinator has
    /// confirmed its state.
    pub(crate) fn check_state(self: &Arc<Self>) {
        let mut guard = lock(&self.state);
        let idle = guard.take_if(|state| state.core.is_idle());
        drop(guard);
        self.finish_close(idle, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        // This has no effect if the share partition has just been closed.
        self.change(|state| state.wants_check = true);
    }

    /// Closes the share partition if it uses memory for waiting records and is idle, so that the next fetch
    /// can reload it without loss.
    pub(crate) fn free_memory(&self) {
        let idle = lock(&self.state).take_if(|state| state.bytes > 0 && state.core.is_idle());
        self.finish_close(idle, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }

    /// Expires locks and backoffs, requests a check if one is due, and verifies that members whose locks were
    /// extended are still in the group.
    pub(crate) fn on_deadline(self: &Arc<Self>) {
        let expired = self.change(|state| {
            self.deliveries.with_ctx(|ctx| {
                state.timer = None;
                if state.next_check <= ctx.now {
                    state.next_check = ctx.now.plus(CHECK_INTERVAL_MS);
                    state.wants_check = true;
                }
                state.core.expire(ctx)
            })
        });
        let Some(expired) = expired else { return };
        self.deliveries.counts.expired_locks.add(expired.records.unsigned_abs());
        for member in expired.extended {
            spawn_job_on(&self.deliveries.dependencies.runtime, self.clone().check_member(member));
        }
    }

    /// Applies new group settings, and closes the share partition if this broker has lost the leadership.
    pub(crate) fn follow_metadata(self: &Arc<Self>, settings: impl FnOnce() -> Arc<DeliverySettings>) {
        let leader = self.deliveries.leader(self.key.partition).ok();
        // The epoch is `None` if this broker no longer leads, or if the replica has been replaced.
        let epoch = leader
            .filter(|leader| Arc::ptr_eq(leader, &self.replica))
            .map(|leader| leader.view().leader_epoch);
        let is_still_leader = self.change(|state| {
            state.core.configure(settings());
            epoch.is_some_and(|epoch| state.core.continue_in(epoch))
        });
        if is_still_leader == Some(false) {
            self.close(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
    }

    /// Drops the state. Acknowledgements that are not part of the write in flight fail with `error`.
    pub(crate) fn close(&self, error: ErrorCode) {
        let state = lock(&self.state).take();
        self.finish_close(state, error);
    }

    /// Completes a close: releases the memory, removes the share partition from [`Deliveries`], lets the
    /// monitor of unloaded share partitions report its backlog from now on, fails the waiting
    /// acknowledgements with `error`, and wakes the waiting fetches.
    fn finish_close(&self, state: Option<State>, error: ErrorCode) {
        let Some(state) = state else { return };
        self.deliveries.waiting_bytes.fetch_sub(state.bytes, Relaxed);
        self.deliveries.excess_bytes.fetch_sub(state.excess.unwrap_or(0), Relaxed);
        self.deliveries.monitor.take_over(&self.key);
        self.deliveries.clear_slot(&self.key);
        confirm(state.unwritten, Err(error));
        wake(state.waiting_fetches);
    }

    pub(crate) fn backlog(&self) -> Option<Backlog> {
        let progress = lock(&self.state).as_ref().map(|state| QueueProgress {
            dead_letter_error: state.dead_letter_error.clone(),
            write_error: state.write_error,
            oldest: state.oldest_record,
            ..QueueProgress::of(&state.core)
        })?;
        let backlog = self.deliveries.backlog(&self.replica, progress);
        lock(&self.state).as_mut()?.oldest_record = backlog.progress.oldest;
        Some(backlog)
    }

    /// Updates the memory accounting for waiting records. A share partition may only grow while it uses less
    /// than the memory that is still free, so the first ones always leave some for later ones.
    fn count_memory(&self, state: &mut State) {
        let bytes = if state.core.settings().lets_records_wait() { state.core.memory() } else { 0 };
        let before = std::mem::replace(&mut state.bytes, bytes);
        if bytes > 0 || before > 0 || state.excess.is_some() {
            // With wrapping arithmetic, the same `fetch_add` also handles a decrease.
            let growth = bytes.wrapping_sub(before);
            let total_bytes = self.deliveries.waiting_bytes.fetch_add(growth, Relaxed).wrapping_add(growth);
            let has_memory = bytes == 0 || total_bytes + bytes < self.deliveries.half_of_memory;
            state.core.set_has_memory(has_memory);
            // A loaded state counts as excess until it fits into the memory limit or into the lock limit.
            if let Some(counted) = state.excess {
                state.excess = (!has_memory && state.core.needs_memory()).then_some(bytes);
                self.deliveries
                    .excess_bytes
                    .fetch_add(state.excess.unwrap_or(0).wrapping_sub(counted), Relaxed);
            }
            if self.deliveries.is_short_of_memory() {
                self.deliveries.monitor.changed.notify_one();
            }
        }
    }
}

fn confirm(confirmations: Vec<Confirmation>, result: Result<(), ErrorCode>) {
    // The connection of a client may have closed.
    confirmations.into_iter().for_each(|confirmation| confirmation.send(result).unwrap_or(()));
}

fn wake(fetches: Vec<Weak<Notify>>) {
    fetches.iter().filter_map(Weak::upgrade).for_each(|fetch| fetch.notify_one());
}
