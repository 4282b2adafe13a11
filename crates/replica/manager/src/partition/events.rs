//! Connects a replica's state machine to its log and its readers.
//!
//! The state machine ([`Partition`], the core) decides about leadership, the ISR and truncation, but does no
//! I/O. Metadata changes, follower fetches and the controller's responses reach it as an [`Event`]. Each
//! event is handled in four steps, the first three under the replica's lock:
//!
//! 1. The core handles the event, and describes the necessary work in [`Effects`].
//! 2. `perform` makes the changes to the log, through [`DiskLog`], and reports the successful ones to the
//!    core.
//! 3. `publish` replaces the view ([`PartitionView`]), the copy of the offsets and the leader that requests
//!    read, and completes the acks=all writes that the high watermark has passed.
//! 4. `wake` notifies the waiting Fetch requests.
//!
//! Several changes concern a replica that has lost records which it had on disk. It carries a persistent
//! *data loss flag* until it has caught up or is elected. If its log is no longer a prefix of the partition,
//! it may have to *resync*: its segments are moved to a `-stray` directory, and the log is replicated again.
//! A *salvaged* log is one whose missing records were replaced by empty batches so that it can be used, and
//! its *gap* is the first offset at which it may differ from the other replicas.

use std::sync::{Arc, atomic::Ordering};

use ottla_config::AcksAllFsync;
use ottla_net::blocking;
use ottla_replica_core::{Effects, Event, FollowerFetch, Partition, PartitionView, ReplicaLog, Role};
use ottla_storage::Log;
use ottla_storage_core::{ProducerTable, RemotePrefix};
use ottla_types::{ErrorCode, LeaderEpoch, Millis, NO_LEADER, Offset, SHARE_STATE_TOPIC};

use super::{Locked, Replica, ReplicaState, wakeup::Wakeup};
use crate::{DiskState, log_dirs::future_log::FutureLog, producer_state};

impl Replica {
    /// Calls `change` under both locks. Then publishes its effects, even if it has failed, and wakes the
    /// requests that wait for them.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut ReplicaState, &mut Effects) -> T) -> T {
        let effects = &mut Effects::default();
        let (result, wakeup) = self.with(|state| (change(state, effects), self.publish(state, effects)));
        self.wake(wakeup);
        result
    }

    /// Same as [`change`](Self::change). Returns `None` instead of waiting for the writer lock while the disk
    /// is in `disk_state` or worse.
    pub(crate) fn change_unless<T>(
        &self,
        disk_state: DiskState,
        change: impl FnOnce(&mut Locked<'_>, &mut Effects) -> T,
    ) -> Option<T> {
        let effects = &mut Effects::default();
        let (result, wakeup) = self
            .with_guard_unless(disk_state, |state| (change(state, effects), self.publish(state, effects)))?;
        self.wake(wakeup);
        Some(result)
    }

    /// Applies an event. Returns true if the leader proposes an ISR change.
    pub(crate) fn on(&self, event: Event) -> bool {
        let (wakeup, proposes) = self.with(|state| self.apply(state, event));
        self.wake(wakeup);
        proposes
    }

    /// Records a follower's fetch if this broker still leads in `epoch`; otherwise the fetch may be stale.
    /// Returns true if the leader proposes an ISR change.
    ///
    /// This does not take `writer_lock`, because a fetch changes neither the log nor the decision to admit
    /// a batch. A fetch that arrives during an append is ordered before that append.
    pub(crate) fn follower_fetched(&self, epoch: LeaderEpoch, fetch: FollowerFetch) -> bool {
        let mut state = blocking::lock(&self.state);
        if state.partition.leads() != Some(epoch) {
            return false;
        }
        let (wakeup, proposes) = self.apply(&mut state, Event::FollowerFetched(fetch));
        drop(state);
        self.wake(wakeup);
        proposes
    }

    /// Returns the requests to wake once the lock is released, and whether the leader proposes an ISR change.
    fn apply(&self, state: &mut ReplicaState, event: Event) -> (Wakeup, bool) {
        let mut effects = Effects::default();
        if matches!(event, Event::Lead(_)) && state.partition.loss().is_some() {
            // Leading clears the data loss flag. Nothing may be committed until that is durable, or the next
            // startup would treat the log as incomplete.
            state.partition.await_store();
            self.has_led_with_loss.store(true, Ordering::Release);
        }
        state.partition.on(self.clock.ticks(), event, &mut effects);
        self.perform(state, &mut effects);
        let wakeup = self.publish(state, &effects);
        self.complete_deletions(state);
        (wakeup, effects.propose_isr.is_some())
    }

    /// Checks for lagging followers. Returns true if the leader proposes an ISR change.
    pub(crate) fn on_deadline(&self, now: Millis) -> bool {
        self.change(|state, effects| {
            state.partition.on_deadline(now, effects);
            effects.propose_isr.is_some()
        })
    }

    /// Takes the replica out of service and returns its log. Pending acknowledgements fail with `error_code`,
    /// long polls look up the replica again, and requests that still hold it find no leader.
    pub(crate) fn retire(&self, error_code: ErrorCode) -> Option<Log> {
        self.removed.store(true, Ordering::Release);
        let leader_epoch = self.view().leader_epoch;
        let _ = self.with(|state| {
            state.fail_waiting(error_code);
            self.apply(state, Event::Follow { leader: NO_LEADER, leader_epoch })
        });
        // Consumers may wait for this replica even if it does not lead.
        self.wake_all();
        self.with(|state| state.log.take())
    }

    /// Takes the replica out of service for a clean shutdown. Returns its log and future log, unless they are
    /// offline.
    pub(crate) fn shut_down(&self) -> impl Iterator<Item = Log> + use<> {
        let offline = self.is_offline();
        let high_watermark = self.view().high_watermark;
        let future = self.with(|state| {
            state.snapshot_producers();
            state.future.take()
        });
        let log = self.retire(ErrorCode::NOT_LEADER_OR_FOLLOWER).and_then(|log| (!offline).then_some(log));
        let future = future.filter(|future| !future.dir.is_offline()).and_then(|future| future.take());
        log.inspect(|log| log.set_high_watermark(high_watermark)).into_iter().chain(future)
    }

    /// Changes the log as `effects` requires, and reports the changes back to the core.
    pub(crate) fn perform(&self, state: &mut ReplicaState, effects: &mut Effects) {
        let Some(log) = &mut state.log else { return };
        let future = state.future.as_deref();
        let mut log = DiskLog {
            replica: self,
            log,
            future,
            producer_state_incomplete: &mut state.producer_state_incomplete,
            lacks_resync_space: &mut state.lacks_resync_space,
            is_loss_stored: true,
        };
        state.partition.perform(&mut log, effects);
        if !log.is_loss_stored {
            state.partition.await_store();
            // The data loss flag could not be written, so have the log directory try again later.
            self.location().dir.store_retry.retry_unless(false);
        }
    }

    /// Publishes a new view and completes acknowledgements. The caller passes the result to
    /// [`wake`](Self::wake), after it has released the lock.
    pub(crate) fn publish(&self, state: &mut ReplicaState, effects: &Effects) -> Wakeup {
        if !effects.view_changed {
            return Wakeup::default();
        }
        state.count_producers(&self.location().dir.producer_memory);
        let mut view = PartitionView::of(&state.partition);
        let before = {
            let mut published = self.view.lock();
            // The core does not know this counter, so carry it over.
            view.downloads = published.downloads;
            std::mem::replace(&mut *published, view)
        };
        if view.high_watermark != before.high_watermark {
            self.high_watermark_changed.store(true, Ordering::Relaxed);
        }
        if effects.resigned {
            state.fail_waiting(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        self.acknowledge(state);
        let wakeup = Wakeup::between(&before, &view, state.unannounced_bytes, state.uncommitted_bytes);
        if view.log_end > before.log_end {
            state.unannounced_bytes = 0;
        }
        if view.high_watermark >= view.log_end {
            state.uncommitted_bytes = 0;
        }
        wakeup
    }

    /// Completes the replication step of the acks=all appends that the high watermark has passed.
    fn acknowledge(&self, state: &mut ReplicaState) {
        while let Some((end, pending)) = state.acks.take_replicated(&state.partition) {
            pending.set_replicated();
            let location = self.location();
            let is_alone =
                state.partition.needs_local_sync() && location.dir.acks_all_fsync == AcksAllFsync::Alone;
            if is_alone && location.reader.durable_end() < end {
                // The followers have left the ISR since the append, or may be about to. This broker may then
                // hold the only copy, so it syncs the records before they are acknowledged.
                location.dir.syncer.sync(Arc::clone(&location.reader), pending);
            } else {
                pending.complete_step();
            }
        }
    }
}

/// Lets the core change the log of a locked replica. If the log is being moved to another directory
/// (KIP-113), truncations are applied to the copy there (`future`) too.
struct DiskLog<'a> {
    replica: &'a Replica,
    log: &'a mut Log,
    future: Option<&'a FutureLog>,
    /// See [`ReplicaState::producer_state_incomplete`].
    producer_state_incomplete: &'a mut bool,
    /// See [`ReplicaState::lacks_resync_space`].
    lacks_resync_space: &'a mut bool,
    /// False if the data loss flag could not be written to the RocksDB store.
    is_loss_stored: bool,
}

impl ReplicaLog for DiskLog<'_> {
    fn move_to_stray(&mut self, _: &Partition) -> Option<()> {
        let name = &self.replica.name;
        let dir = &self.replica.location().dir;
        match dir.activity.run_long(|| self.log.move_segments_to_stray()) {
            Ok(stray) => {
                if let Some(path) = stray {
                    tracing::info!("{name} keeps its old log in {} during the resync", path.display());
                    dir.old_log_added();
                }
                *self.lacks_resync_space = false;
                return Some(());
            }
            Err(error) if !error.is_disk_full() => self.replica.handle_storage_error(&error),
            // A full disk is logged only the first time.
            Err(_) if std::mem::replace(self.lacks_resync_space, true) => {}
            Err(error) => tracing::error!(
                "{name} cannot resync while keeping its old log: {error}. Free disk space. If the other \
                 replicas are healthy, you can also stop the broker and remove {}",
                self.log.reader().path().display()
            ),
        }
        None
    }

    /// Gives the batches after the gap of a salvaged log this leader's epoch, so that followers which still
    /// have the lost records notice that their logs diverge.
    fn restamp(&mut self, from: Offset, epoch: LeaderEpoch) -> Option<()> {
        let name = &self.replica.name;
        let dir = &self.replica.location().dir;
        let Err(error) = dir.activity.run_long(|| self.log.rewrite_leader_epoch(from, epoch)) else {
            return Some(());
        };
        let is_temporary = matches!(&error, ottla_storage::ReadError::StorageError(it) if it.is_temporary());
        dir.salvage_retry.retry_unless(!is_temporary);
        let remedy = match is_temporary {
            true => "The broker tries again, and needs free space for one segment",
            false => "Remove the cause, restart the broker, and repeat the election",
        };
        tracing::error!("{name} cannot lead with its salvaged log: {error}. {remedy}");
        None
    }

    fn truncate_to(&mut self, partition: &Partition, end: Offset) -> Option<ProducerTable> {
        let name = &self.replica.name;
        let before = partition.log_end();
        let high_watermark = partition.high_watermark();
        if end < before {
            // The logs may diverge only by an epoch without records, in which case there is nothing to
            // report.
            tracing::info!("{name}: truncated from {before} to {end}: the leader's history differs");
        }
        if end < high_watermark {
            tracing::warn!("{name}: truncated below the high watermark {high_watermark}");
        }
        let truncated = self.replica.on_disk(|| self.log.truncate_to(end));
        self.future.iter().for_each(|future| future.truncate_to(end));
        truncated?;
        // The producer state is rebuilt from the log, unless no records were removed or it is known to be
        // empty.
        let producers = partition.producers();
        let is_same = end >= before || (producers.is_blank() && !*self.producer_state_incomplete);
        Some(if is_same {
            producers.clone()
        } else {
            self.replica.replay_producers(self.log, self.producer_state_incomplete)
        })
    }

    fn reset_to(&mut self, partition: &Partition, at: Offset) -> Option<()> {
        tracing::info!("{}: continues with an empty log at offset {at}", self.replica.name);
        self.future.iter().for_each(|future| future.truncate_to(0));
        // Store the data loss flag first, so that a crash cannot leave an empty log that looks complete.
        self.replica.on_disk(|| self.log.set_loss(self.log.loss().or(partition.loss())))?;
        self.replica.on_disk(|| self.log.truncate_fully_and_start_at(at))
    }

    fn start_from(&mut self, _: &Partition, prefix: &RemotePrefix) -> Option<()> {
        let at = prefix.local_start;
        tracing::info!(
            "{}: continues at offset {at}, after the records in remote storage",
            self.replica.name
        );
        self.future.iter().for_each(|future| future.truncate_to(0));
        self.replica.on_disk(|| self.log.start_from(prefix))
    }

    fn assign_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        self.log.assign_epoch(epoch, start);
    }

    fn advance_start(&mut self, partition: &Partition, to: Offset) -> Option<()> {
        let producers = producer_state::snapshot(&partition.producers().before(to));
        // Records of `__share_group_state` are deleted once later snapshot records supersede them. Sync those
        // first, so that a power failure cannot keep the new log start offset but lose the snapshots.
        if &*self.replica.name.topic == SHARE_STATE_TOPIC {
            self.replica.on_disk(|| self.log.flush())?;
        }
        self.replica.on_disk(|| self.log.advance_log_start(to, &producers))
    }

    fn store_loss(&mut self, partition: &Partition) {
        self.is_loss_stored &= self.replica.on_disk(|| self.log.set_loss(partition.loss())).is_some();
        self.replica.location().dir.loss_changed(self.replica.id());
        let name = &self.replica.name;
        match (partition.loss(), partition.role()) {
            (Some(_), _) => {}
            (None, Role::Leader(_)) => tracing::warn!(
                "{name} leads without any records that it has lost. Its log start offset is {}, and its log end \
                 offset is {}",
                partition.log_start(),
                partition.log_end()
            ),
            (None, Role::Follower { .. }) => tracing::info!(
                "{name} has caught up with its leader, and lacks no record that the leader has"
            ),
        }
    }
}
