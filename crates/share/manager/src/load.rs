//! Loads a share partition from its share coordinator, when a group first fetches from a partition that this
//! broker leads.
//!
//! The load runs in a background task, and fetches see its status in a [`Slot`]. A slot is created as
//! `Loading`, once the [`LoadScheduler`] admits the load, and continues according to the outcome:
//!
//! | Outcome | Slot |
//! |---|---|
//! | Success | `Loaded`, until the share partition is closed |
//! | Retriable error | stays `Loading`, and is removed after a delay |
//! | Other error | `Failed`, and is removed after a delay |
//! | No memory for the state | stays `Loading`, and is removed after a longer delay |
//!
//! After a removal, the next fetch starts a new load.
//!
//! Memory matters for groups with a retry backoff or per-key ordering, whose state can have far more
//! unfinished records than the lock limit. Such a state may be larger than this broker would have let it
//! grow. It is then charged to `excess_bytes`, and further large states are refused while that exceeds its
//! limit.

mod scheduler;

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use ottla_config::restored;
use ottla_replica_manager::{Isolation, OffsetQuery, Replica};
use ottla_service::spawn_job_on;
use ottla_share_core::{DeliverySettings, OffsetReset, delivery::SharePartition};
use ottla_share_state::{
    LeaderEpochHistory, ShareKey, StoredState, UNKNOWN_START,
    errors::{error_for_client, is_missing, is_retriable},
    state::Initialize,
};
use ottla_types::{ErrorCode, LeaderEpoch, Offset, TopicPartitionId};
use tokio::time::{Instant, sleep};

use crate::{Deliveries, queue::LoadedSharePartition};
use scheduler::LoadPermit;
pub(crate) use scheduler::LoadScheduler;

/// Delay before a failed load may be retried.
const PAUSE: Duration = Duration::from_millis(100);
/// Delay before a load is retried that failed for lack of memory.
const MEMORY_PAUSE: Duration = Duration::from_secs(1);

/// The state of a share partition on this broker.
#[derive(Clone)]
pub(crate) enum Slot {
    /// Fetches wait.
    Loading,
    /// Fetches get this error.
    Failed(ErrorCode),
    Loaded(Arc<LoadedSharePartition>),
}

impl Slot {
    pub(crate) fn loaded(&self) -> Option<Arc<LoadedSharePartition>> {
        if let Self::Loaded(share_partition) = self { Some(share_partition.clone()) } else { None }
    }
}

impl Deliveries {
    /// Returns the state of a share partition, and begins to load it if there is none.
    pub(crate) fn slot(self: &Arc<Self>, group: &Arc<str>, partition: TopicPartitionId) -> Slot {
        if let Some(slot) = self.slots.read().get(group).and_then(|slots| slots.get(&partition)) {
            return slot.clone();
        }
        let replica = match self.leader(partition) {
            Ok(replica) => replica,
            Err(code) => return Slot::Failed(code),
        };
        // If the group has too many queued loads, the fetch waits and tries again when a place becomes free.
        let Some(permit) = self.load_scheduler.enter(group) else { return Slot::Loading };
        let mut slots = self.slots.write();
        let slot = slots.entry(group.clone()).or_default().entry(partition).or_insert_with(|| {
            let key = ShareKey { group: group.clone(), partition };
            spawn_job_on(&self.dependencies.runtime, self.clone().fill_slot(key, replica, permit));
            Slot::Loading
        });
        slot.clone()
    }

    /// Forgets a share partition. The next fetch loads it again.
    pub(crate) fn clear_slot(&self, key: &ShareKey) {
        let mut slots = self.slots.write();
        let Some(group_slots) = slots.get_mut(&key.group) else { return };
        group_slots.remove(&key.partition);
        if group_slots.is_empty() {
            slots.remove(&key.group);
        }
    }

    fn set_slot(&self, key: &ShareKey, slot: Slot) {
        self.slots.write().entry(key.group.clone()).or_default().insert(key.partition, slot);
    }

    /// Runs a load, stores its outcome in the slot, and wakes the waiting fetches.
    async fn fill_slot(self: Arc<Self>, key: ShareKey, replica: Arc<Replica>, permit: LoadPermit) {
        let began = Instant::now();
        let Some((loaded, permit)) = permit.run(self.load(&key, &replica)).await else { return };
        match loaded {
            // The state is large, and other large states have used up the allowance for excess memory. Those
            // cannot grow, so the memory becomes free as their groups make progress.
            Ok(core) if core.needs_memory() && !self.reserve_excess(core.memory()) => {
                drop((core, permit));
                if self.load_warnings.warns(self.dependencies.clock.ticks()) {
                    tracing::warn!(
                        "Share group {:?} cannot load its state for {} until other queues have fewer waiting \
                         records. To avoid this, give the broker more memory",
                        key.group,
                        replica.name()
                    );
                }
                sleep(MEMORY_PAUSE).await;
                self.clear_slot(&key);
            }
            Ok(core) => {
                self.counts.load_times.add(began.elapsed());
                let share_partition = LoadedSharePartition::new(self.clone(), key.clone(), replica, core);
                self.set_slot(&key, Slot::Loaded(share_partition.clone()));
                self.monitor.forget(&key);
                // The metadata may have changed during the load.
                share_partition.follow_metadata(|| Arc::new(self.settings(&key.group)));
            }
            Err(code) => {
                self.report_failed_load(&key, &replica, code);
                // The Java consumer treats coordinator errors in a fetch response as fatal, so for retriable
                // errors the fetch just keeps waiting.
                if !is_retriable(code) {
                    self.set_slot(&key, Slot::Failed(error_for_client(code)));
                    self.load_scheduler.changed.notify_waiters();
                }
                sleep(PAUSE).await;
                self.clear_slot(&key);
            }
        }
        self.load_scheduler.changed.notify_waiters();
    }

    /// Charges a loaded state to `excess_bytes` until its [`LoadedSharePartition`] updates the amount.
    /// Returns false if the limit is already exceeded.
    fn reserve_excess(&self, bytes: usize) -> bool {
        let add = |excess| (excess <= self.half_of_memory).then_some(excess + bytes);
        self.excess_bytes.try_update(Relaxed, Relaxed, add).is_ok()
    }

    /// Logs a failed load. Any client can name a group that has no state, so the warning is limited to one
    /// per minute.
    fn report_failed_load(&self, key: &ShareKey, replica: &Replica, code: ErrorCode) {
        tracing::debug!("Cannot load the share partition {key}: {code}");
        self.counts.failed_loads.add(1);
        if !is_missing(code) {
            self.monitor.record_failure(key, code);
        } else if self.load_warnings.warns(self.dependencies.clock.ticks()) {
            let group = &key.group;
            let partition = replica.name();
            tracing::warn!(
                "Share group {group:?} fetches from {partition}, but has no state for it. If this persists, \
                 stop the group and set its offset with kafka-share-groups --reset-offsets"
            );
        }
    }

    /// Reads the persisted state, and reinitializes it if all replicas of the share coordinator have lost it.
    async fn read_state(
        &self,
        key: &ShareKey,
        replica: &Replica,
        epoch: LeaderEpoch,
        history: LeaderEpochHistory,
    ) -> Result<StoredState, ErrorCode> {
        let store = &self.dependencies.state_store;
        // Missing state counts as lost only if the partition is assigned to a member, because the group
        // coordinator initializes the state before it assigns a partition.
        let read = store.read(key, epoch, history.clone()).await.map_err(|error| error.code);
        if !read.as_ref().is_err_and(|code| is_missing(*code))
            || !self.dependencies.groups.has_assigned(key).await
        {
            return read;
        }
        let Initialize { state_epoch, start, .. } = Initialize::after_loss(key.clone());
        store.initialize(key, state_epoch, start).await.map_err(|error| error.code)?;
        tracing::warn!(
            "Share group {:?} has lost its state for {}, so all records of that partition will be \
             redelivered. To skip them, stop the group and set its offset with kafka-share-groups \
             --reset-offsets",
            key.group,
            replica.name()
        );
        store.read(key, epoch, history).await.map_err(|error| error.code)
    }

    /// Reads the persisted state and builds the state machine from it. The request includes the log's leader
    /// epochs, from which the share coordinator detects state about records that the log has lost.
    async fn load(&self, key: &ShareKey, replica: &Replica) -> Result<SharePartition, ErrorCode> {
        let (epoch, history) = replica.leader_epochs(LeaderEpochHistory::from_epochs)?;
        let stored = self.read_state(key, replica, epoch, history).await?;
        let settings = self.settings(&key.group);
        let reset =
            if stored.start > UNKNOWN_START { stored.start } else { self.first_offset(replica, &settings)? };
        let core = SharePartition::load(&stored, reset, epoch, Arc::new(settings));
        let end = core.stats().end;
        let log_end = replica.view().log_end;
        if end > log_end {
            let group = &key.group;
            let partition = replica.name();
            tracing::warn!(
                "Share group {group:?} has state up to offset {end} of {partition}, but the log ends at {log_end}. The \
                 group may skip new records. If the log has lost records, reset the offset with kafka-share-groups"
            );
        }
        Ok(core)
    }

    /// Applies `share.auto.offset.reset`. For a while after the cluster was restored from a backup, which may
    /// have missed the group's start offset, the group starts at the earliest offset instead.
    fn first_offset(&self, replica: &Replica, settings: &DeliverySettings) -> Result<Offset, ErrorCode> {
        // -1 stands for no current leader epoch.
        let find = |query| replica.list_offset(query, Isolation::Uncommitted, -1).map(|found| found.offset);
        let now = self.dependencies.clock.earliest();
        if restored::starts_unknown_groups_early(
            self.dependencies.replicas.image().configs.broker_default(),
            now,
        ) {
            return find(OffsetQuery::Earliest);
        }
        // Look this up first, so that a record appended between the two queries is not skipped.
        let latest = find(OffsetQuery::Latest);
        match settings.offset_reset {
            OffsetReset::Latest => latest,
            OffsetReset::Earliest => find(OffsetQuery::Earliest),
            OffsetReset::ByDuration(ms) => {
                let found =
                    find(OffsetQuery::At(self.dependencies.clock.wall().0.saturating_sub(ms).max(0)))?;
                if found < 0 { latest } else { Ok(found) }
            }
        }
    }
}
