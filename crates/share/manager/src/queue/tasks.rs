//! The background tasks that do the I/O of a loaded share partition, whose state machine (`core`) does none.
//!
//! `start_tasks` is called after every change of the state, and starts those of these tasks that have work
//! and are not running yet:
//!
//! - `write_state` persists the outcomes of deliveries at the share coordinator, and then completes the
//!   acknowledgement requests that wait for them.
//! - `write_letters` writes the dead letters of records that were rejected or have reached the delivery
//!   limit, and then archives those records.
//! - `compare_state` runs a *check*: it asks the share coordinator whether an administrator has reset or
//!   deleted the state, and if so, closes the share partition so that the next fetch reloads it. Deliveries
//!   pause during a check, and `write_state` is not started.
//!
//! The timer also starts `check_member`, because Ottla can extend a member's locks automatically
//! (`ottla.share.record.lock.max.ms`), which must end when the member leaves the group.

use std::sync::Arc;

use ottla_net::blocking::lock;
use ottla_service::{spawn_job_on, yield_now};
use ottla_share_core::delivery::{ConfirmedState, DeadLetter};
use ottla_share_state::{
    LeaderEpochHistory, StateWrite,
    errors::{error_for_client, is_retriable},
};
use ottla_types::{ApiError, Backoff, ErrorCode, Offset, WarnOnce, warn_once};
use tokio::time::sleep;
use tracing::{info, warn};

use super::{LoadedSharePartition, State, confirm};

/// Pause after a failed write.
const BACKOFF: Backoff = Backoff::from_millis(100, 2_000);

impl LoadedSharePartition {
    pub(super) fn start_tasks(self: &Arc<Self>, state: &mut State) {
        let runtime = &self.deliveries.dependencies.runtime;
        if !state.is_writing_state && !state.is_checking && !state.wants_check && state.core.needs_write() {
            state.is_writing_state = true;
            spawn_job_on(runtime, self.clone().write_state());
        }
        if !state.is_writing_letters && !state.core.dead_letters().is_empty() {
            state.is_writing_letters = true;
            spawn_job_on(runtime, self.clone().write_letters());
        }
        if !state.is_checking && std::mem::take(&mut state.wants_check) {
            state.is_checking = true;
            spawn_job_on(runtime, self.clone().compare_state(state.core.confirmed()));
        }
    }

    /// Persists changes until none are left. Acknowledgements that arrive during a write are batched into the
    /// next one.
    async fn write_state(self: Arc<Self>) {
        let take_next_write = |state: &mut State| {
            let write = state.core.take_write();
            state.is_writing_state = write.is_some();
            Some((write?, std::mem::take(&mut state.unwritten)))
        };
        let mut backoff = BACKOFF;
        // The loop ends when nothing is left to write, or when the share partition is closed.
        while let Some((write, confirmations)) = self.change(take_next_write).flatten() {
            let result = self.store(write).await;
            let finish_write = |state: &mut State| {
                state.write_error = result.as_ref().err().map(|error| error.code);
                state.core.on_write_finished(result.is_ok());
            };
            if self.change(finish_write).is_none() {
                // The share partition was closed during the write. It may have been loaded again before the
                // write arrived, and would then redeliver the records, so do not report success.
                return confirm(confirmations, Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
            }
            let Err(error) = result else {
                confirm(confirmations, Ok(()));
                backoff.reset();
                continue;
            };
            self.deliveries.counts.failed_writes.add(1);
            if !is_retriable(error.code) {
                info!("Reloading share partition {} because a state write was rejected: {error}", self.key);
                self.close(error_for_client(error.code));
            } else if !backoff.has_failed() {
                warn!(
                    "Cannot store acknowledgements of {}: {error}. Check __share_group_state. Retrying",
                    self.key
                );
            }
            confirm(confirmations, Err(error_for_client(error.code)));
            sleep(backoff.next_wait()).await;
        }
    }

    /// Persists outcomes, but only after the records that they refer to are durable. Otherwise a power
    /// failure could lose the records but keep the outcomes, and new records at the same offsets would count
    /// as finished.
    async fn store(&self, write: StateWrite) -> Result<(), ApiError> {
        let write = StateWrite { history: self.history()?, ..write };
        let end = write.batches.last().map_or(write.start, |batch| batch.offsets.end);
        match self.replica.durable_before(end).done().await {
            ErrorCode::NONE => self.deliveries.dependencies.state_store.write(&self.key, write).await,
            code => Err(code.into()),
        }
    }

    /// Returns the log's recent leader epochs. They are stored with the state, so that a later load can
    /// detect that the log has lost records to which the state refers (ADR 0070).
    ///
    /// The result is cached, so that the replica is locked only once per leader epoch. A mirrored partition
    /// bypasses the cache, because it can gain epochs from its source at any time.
    fn history(&self) -> Result<LeaderEpochHistory, ErrorCode> {
        let cached = lock(&self.state).as_ref().and_then(|state| state.history.clone());
        if let Some((epoch, history)) = cached
            && epoch == self.replica.view().leader_epoch
            && !self.replica.view().leads_mirror
        {
            return Ok(history);
        }
        let (epoch, history) =
            self.replica.leader_epochs(|all| LeaderEpochHistory::from_epochs(all).recent())?;
        // If another broker was the leader in between, the log may no longer have the records that the
        // outcomes refer to.
        if let Some(state) = lock(&self.state).as_mut()
            && state.core.continue_in(epoch)
        {
            state.history = Some((epoch, history.clone()));
            return Ok(history);
        }
        Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
    }

    /// Writes dead letters until none is left. Their records stay open as long as the writes fail.
    async fn write_letters(self: Arc<Self>) {
        let next_letters = |state: &mut State| {
            let letters = state.core.dead_letters();
            state.is_writing_letters = !letters.is_empty();
            state.is_writing_letters.then(|| (letters, state.core.settings().dead_letters.clone()))
        };
        let mut backoff = BACKOFF;
        let warnings = WarnOnce::default();
        let counts = &self.deliveries.counts;
        while let Some((letters, settings)) = self.change(next_letters).flatten() {
            // Without a dead-letter topic, the pending records are archived without dead letters.
            let Some(settings) = settings else {
                let all = DeadLetter { offsets: 0..Offset::MAX, ..letters[0].clone() };
                self.archive(&[all], Offset::MAX);
                continue;
            };
            match self
                .deliveries
                .dependencies
                .dead_letters
                .write(&self.replica, &self.key, &settings, &letters)
                .await
            {
                Ok(end) => {
                    let written = self.archive(&letters, end);
                    *lock(&self.deliveries.dead_letter_counts).entry(self.key.clone()).or_default() +=
                        written;
                    counts.dead_letters.add(written.unsigned_abs());
                    yield_now().await;
                    backoff.reset();
                    warnings.resolve();
                }
                Err(problem) => {
                    counts.failed_dead_letters.add(1);
                    warn_once!(warnings, "{problem}. The records stay unfinished until then");
                    self.change(|state| state.dead_letter_error = Some(problem));
                    sleep(backoff.next_wait()).await;
                }
            }
        }
    }

    /// Finishes the records of `letters` before `end`. Returns their number.
    fn archive(self: &Arc<Self>, letters: &[DeadLetter], end: Offset) -> i64 {
        let archive = |state: &mut State| {
            state.dead_letter_error = None;
            state.core.archive(letters, end)
        };
        self.change(archive).unwrap_or(0)
    }

    /// Closes the share partition if the stored state was replaced or deleted.
    async fn compare_state(self: Arc<Self>, before: ConfirmedState) {
        let summary =
            self.deliveries.dependencies.state_store.summary(&self.key).await.map_err(|error| error.code);
        if self.change(|state| state.core.is_replaced(before, summary)) == Some(true) {
            self.close(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        self.change(|state| {
            state.is_checking = false;
            state.core.follow_log_start(self.replica.view().log_start);
        });
    }

    /// Releases the records of a member whose locks were extended, if that member has left the group.
    pub(super) async fn check_member(self: Arc<Self>, member: Arc<str>) {
        if self.deliveries.dependencies.groups.has_share_member(&self.key.group, &member).await == Some(false)
        {
            self.release_all(&member);
        }
    }
}
