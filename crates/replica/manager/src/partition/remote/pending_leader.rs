//! Pending leaders: replicas that are elected, but do not serve until tiered storage has compared their logs
//! with the bucket (docs/adr/0090).
//!
//! After an unclean election or a crash, the local log may end before the remote segments do. Leading at once
//! would reuse their offsets and hide those records. The replica therefore becomes a [`PendingLeader`] and is
//! queued in [`NewPendingLeaders`], from which tiered storage takes it. Tiered storage compares the log with
//! the bucket, calls one of the following methods if the log needs a repair, and then lets the replica lead.
//!
//! | Finding | Method |
//! |---|---|
//! | The log is behind the bucket | [`PendingLeader::continue_after`] |
//! | The oldest local segments are lost, and the bucket has earlier records | [`PendingLeader::attach_remote_prefix`] |
//! | The oldest local segments are lost, and the remote ones are deleted | [`PendingLeader::advance_start`] |
//!
//! A *remote prefix* ([`RemotePrefix`]) describes the part of a log that is only in the bucket: its offsets,
//! its leader epochs, and the producer state at its end. If offsets are lost between that prefix and the
//! local log, *placeholder batches* without data take their place.

use std::{collections::HashMap, sync::Arc};

use ottla_records::{Batch, StampedBatch};
use ottla_replica_core::{Effects, Event, PendingLeaderLog, RemoteCheckReason};
use ottla_storage_core::{
    BatchInfo, RemotePrefix,
    recovery::{self, KnownOutcomes, LostMarkers, SyntheticMarkers},
};
use ottla_types::{LeaderEpoch, Millis, Offset, TopicPartitionId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{
    DiskState, Replica,
    partition::{
        ReplicaState,
        append::transactions::{ABORT, abort_markers},
    },
};

/// A pending leader: an elected replica that does not serve yet.
/// [`activate_pending_leader`](crate::ReplicaManager::activate_pending_leader) lets it lead.
#[derive(Clone, Debug)]
pub struct PendingLeader {
    /// The replica.
    pub replica: Arc<Replica>,
    /// The epoch in which the replica is elected.
    pub leader_epoch: LeaderEpoch,
    /// Why the log must be compared with the bucket.
    pub check_reason: RemoteCheckReason,
}

/// The pending leaders that tiered storage has not picked up yet, at most one for each partition.
#[derive(Default)]
pub(crate) struct NewPendingLeaders {
    waiting: Mutex<HashMap<TopicPartitionId, PendingLeader>>,
    added: Notify,
}

impl NewPendingLeaders {
    pub(crate) fn add(&self, pending_leader: PendingLeader) {
        self.waiting.lock().insert(pending_leader.replica.id(), pending_leader);
        self.added.notify_one();
    }

    pub(crate) async fn take(&self) -> Vec<PendingLeader> {
        self.added.notified().await;
        std::mem::take(&mut *self.waiting.lock()).into_values().collect()
    }
}

impl PendingLeader {
    /// True if the replica is still a pending leader in this epoch.
    #[must_use]
    pub fn is_still_pending(&self) -> bool {
        let view = self.replica.view();
        view.is_pending_leader && view.leader_epoch == self.leader_epoch
    }

    /// Returns the base offset of the active segment.
    #[must_use]
    pub fn active_base(&self) -> Offset {
        self.replica.location().reader.sealed_end()
    }

    /// Returns the state of the log. `None` if the disk does not respond.
    #[must_use]
    pub fn log(&self) -> Option<PendingLeaderLog> {
        self.replica.with_unless(DiskState::Stalled, |state| PendingLeaderLog::of(&state.partition))
    }

    /// Replaces the local log by an empty one that starts after the remote prefix `prefix`, and aborts the
    /// transactions that are open there. Blocks on the disk. False if the replica is no longer pending, or if
    /// the disk fails.
    #[must_use]
    pub fn continue_after(&self, prefix: RemotePrefix) -> bool {
        let end = prefix.local_start;
        let changed = self.change_if_pending(|state, effects| {
            state.partition.on(self.replica.clock.ticks(), Event::BehindRemote(Box::new(prefix)), effects);
            self.replica.perform(state, effects);
            let is_replaced = effects.view_changed && state.partition.local_start() == end;
            if is_replaced { self.abort_open_transactions(state, effects) } else { None }
        });
        changed.is_some() && self.replica.sync_log_start()
    }

    /// Advances the log start offset to `to`, and syncs it. Blocks on the disk. False if the replica is no
    /// longer pending, or if the disk fails.
    #[must_use]
    pub fn advance_start(&self, to: Offset) -> bool {
        let advance = |state: &mut ReplicaState, effects: &mut Effects| {
            self.replica.advance_log_start(state, effects, to).then_some(())
        };
        self.change_if_pending(advance).is_some() && self.replica.sync_log_start()
    }

    /// Prepends the remote prefix `prefix` and the placeholder batches from [`placeholder_batches`] to the
    /// local log. Blocks on the disk. `None` if the replica is no longer pending, the local log start offset
    /// has moved, or the disk fails.
    #[must_use]
    pub fn attach_remote_prefix(
        &self,
        prefix: &RemotePrefix,
        placeholder_batches: &[StampedBatch],
    ) -> Option<()> {
        let end = placeholder_batches.last().map_or(prefix.local_start, |last| last.header.next_offset());
        self.change_if_pending(|state, effects| {
            if state.partition.local_start() != end {
                return None;
            }
            let log = state.log.as_mut()?;
            // If offsets remain lost, store that first, because other replicas may still have their records.
            self.replica.on_disk(|| log.set_loss(state.partition.loss_after(prefix)))?;
            self.replica.on_disk(|| {
                log.prepend(placeholder_batches).and_then(|()| log.attach_remote_prefix(prefix))
            })?;
            let producers = self.replica.replay_producers(log, &mut state.producer_state_incomplete);
            state.partition.on_prefix_attached(prefix, producers, effects);
            Some(())
        })
    }

    /// Changes the log and publishes the result. `None` if the replica is no longer pending, or if the change
    /// fails.
    fn change_if_pending(
        &self,
        change: impl FnOnce(&mut ReplicaState, &mut Effects) -> Option<()>,
    ) -> Option<()> {
        self.replica.change_unless(DiskState::Stalled, |state, effects| {
            let is_still_pending = state.partition.pending_leader_epoch() == Some(self.leader_epoch);
            if is_still_pending { change(state, effects) } else { None }
        })?
    }

    /// Aborts the transactions that are open at the end of the remote prefix. Their real markers were lost
    /// with the records that had not been uploaded, and the coordinators will not send them again.
    fn abort_open_transactions(&self, state: &mut ReplicaState, effects: &mut Effects) -> Option<()> {
        let wall = self.replica.clock.wall();
        let open = state.partition.producers().open_transaction_producers().collect();
        let markers = abort_markers(open, state.partition.log_end(), self.leader_epoch, wall);
        let markers: Vec<_> = markers.iter().map(Batch::stamped).collect();
        // A mirrored partition gets the real markers from its source, or aborts the transactions at its
        // cutover.
        if markers.is_empty() || self.replica.settings.load().is_mirror_topic() {
            return Some(());
        }
        let log = state.log.as_mut()?;
        let written = self.replica.on_disk(|| log.append(&markers).and_then(|_| log.flush()));
        // After an error, the log may still have the first markers.
        for marker in markers.iter().filter(|marker| marker.header.base_offset < log.log_end()) {
            let batch = BatchInfo::from(&marker.header);
            state.partition.on_replicated(wall, &batch, self.leader_epoch, Some(ABORT), effects);
        }
        written.map(drop)
    }
}

/// Returns placeholder batches for the lost offsets between `prefix` and `end`. They abort the transactions
/// that are open in `prefix`, which a later marker could otherwise commit. `None` if the gap has too few
/// offsets for these markers, or too many for one segment.
#[must_use]
pub fn placeholder_batches(prefix: &RemotePrefix, end: Offset, time: Millis) -> Option<Vec<StampedBatch>> {
    // The conversion fails for a gap that is too large for one segment. An empty gap needs no batches.
    if i32::try_from(end - prefix.local_start).ok()? == 0 {
        return Some(Vec::new());
    }
    let (epoch, _) = prefix.epochs.latest()?;
    let lost = LostMarkers::new(&prefix.producers, Some(prefix.local_start..end));
    // No outcome is known, so each open transaction gets an abort marker.
    let SyntheticMarkers { by_gap, undecided } = lost.decide(&KnownOutcomes::default());
    let mut markers = by_gap.concat();
    // The snapshot of a remote segment may lack the producer's batches, and therefore their timestamps.
    markers.iter_mut().for_each(|marker| marker.batch.max_timestamp = time);
    undecided.is_empty().then(|| recovery::placeholder_batches(&(prefix.local_start..end), &markers, epoch))
}
