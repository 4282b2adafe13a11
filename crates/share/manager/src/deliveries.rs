//! [`Deliveries`] holds all share sessions of this broker and the loaded share partitions that it leads. The
//! request handlers call it for ShareFetch and ShareAcknowledge, and the broker reports closed connections
//! and new metadata to it. Fetching, loading and monitoring are further methods of the type, in other
//! modules.
//!
//! Ottla lets a group use a retry backoff or per-key ordering, which Kafka does not have. Such groups need
//! extra memory for two purposes, each of which gets half of [`MemoryPool::ShareGroups`]:
//!
//! - The state of their *waiting* records, which wait for a backoff or for an earlier record with their key.
//! - A cache of *unpacked* (decompressed) batches, because these groups return to the same batch many times
//!   for single records (see [`crate::excerpts`]).
//!
//! A share partition stops growing when the first half runs out. A state that is loaded from the share
//! coordinator, however, already has its size. If that is too large, it counts as *excess*, and the cache
//! shrinks to make up for it.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use ottla_config::MemoryPool;
use ottla_coordinator_manager::{Coordinators, ShareStateClient};
use ottla_net::{
    blocking::{TimeSlice, block_in_place_if, lock},
    peer::PeerOptions,
};
use ottla_replica_manager::{Replica, ReplicaManager};
use ottla_share_core::{
    DeliverySettings,
    delivery::Acknowledgement,
    sessions::{Member, PARTITION_BYTES, SessionCounts, SessionFetch, SessionPartitions, Sessions},
};
use ottla_share_state::ShareKey;
use ottla_state_machine::Ctx;
use ottla_types::{ApiError, Clock, ErrorCode, TopicPartitionId, WarnEachMinute};
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;

use crate::{
    DeadLetterWriter, DeliveryCounts, PendingStateWrite,
    excerpts::Cache,
    load::{LoadScheduler, Slot},
    monitor::UnloadedMonitor,
    queue::LoadedSharePartition,
    timer::Timer,
};

/// The broker components that [`Deliveries`] depends on.
pub struct DeliveryDependencies {
    /// This broker's replica manager, which also has the newest image and configuration.
    pub replicas: Arc<ReplicaManager>,
    /// The client for the share coordinators.
    pub state_store: Arc<ShareStateClient>,
    /// The group coordinators, which know the members.
    pub groups: Arc<Coordinators>,
    /// The writer of dead letters.
    pub dead_letters: Arc<DeadLetterWriter>,
    /// The settings for connections to other brokers.
    pub peers: PeerOptions,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Random numbers for the jitter of retry backoffs.
    pub rng: Mutex<Box<dyn FnMut() -> u64 + Send>>,
    /// Runs the tasks.
    pub runtime: Handle,
}

/// The share partitions of each group, each of which is loading, loaded, or has failed to load.
pub(crate) type Slots = HashMap<Arc<str>, HashMap<TopicPartitionId, Slot>>;

/// Serves the share groups that fetch from this broker.
pub struct Deliveries {
    pub(crate) dependencies: DeliveryDependencies,
    pub(crate) sessions: Mutex<Sessions>,
    /// Never lock this while holding the lock of a [`LoadedSharePartition`].
    pub(crate) slots: RwLock<Slots>,
    pub(crate) load_scheduler: Arc<LoadScheduler>,
    pub(crate) monitor: UnloadedMonitor,
    /// Half of [`MemoryPool::ShareGroups`], in bytes. `unpacked_cache` and `waiting_bytes` each have this
    /// limit.
    pub(crate) half_of_memory: usize,
    pub(crate) unpacked_cache: Mutex<Cache>,
    /// The memory of the share partitions whose records can wait for a retry or for their key.
    pub(crate) waiting_bytes: AtomicUsize,
    /// The portion of `waiting_bytes` used by share partitions whose loaded state is larger than they would
    /// have been allowed to grow. This memory is borrowed from the `unpacked_cache` cache.
    pub(crate) excess_bytes: AtomicUsize,
    /// The number of dead letters written for each share partition. It is kept here so that it survives a
    /// reload of the share partition.
    pub(crate) dead_letter_counts: Mutex<HashMap<ShareKey, i64>>,
    pub(crate) timer: Timer,
    /// Limits the warnings about groups that fetch without a state.
    pub(crate) load_warnings: WarnEachMinute,
    pub(crate) counts: DeliveryCounts,
}

impl Deliveries {
    /// Starts without sessions. The first fetch of a group loads its share partition.
    #[must_use]
    pub fn new(dependencies: DeliveryDependencies) -> Arc<Self> {
        Arc::new(Self {
            half_of_memory: dependencies.replicas.config().memory.of(MemoryPool::ShareGroups) / 2,
            dependencies,
            sessions: Mutex::default(),
            slots: RwLock::default(),
            load_scheduler: LoadScheduler::new(),
            monitor: UnloadedMonitor::default(),
            unpacked_cache: Mutex::default(),
            waiting_bytes: AtomicUsize::new(0),
            excess_bytes: AtomicUsize::new(0),
            dead_letter_counts: Mutex::default(),
            timer: Timer::default(),
            load_warnings: WarnEachMinute::default(),
            counts: DeliveryCounts::default(),
        })
    }

    /// Returns the current settings of a group.
    #[must_use]
    pub fn settings(&self, group: &Arc<str>) -> DeliverySettings {
        DeliverySettings::of(&self.dependencies.replicas.config(), &self.dependencies.replicas.image(), group)
    }

    /// Opens or continues the session of a ShareFetch request.
    ///
    /// # Errors
    /// Those of [`Sessions::fetch`].
    pub fn begin_fetch(
        &self,
        member: &Member,
        fetch: SessionFetch<'_>,
    ) -> Result<SessionPartitions, ErrorCode> {
        let max_sessions = self.dependencies.replicas.config().share.max_sessions;
        let max_bytes = self.dependencies.replicas.config().memory.of(MemoryPool::ShareSessions);
        let selection = lock(&self.sessions).fetch(member, fetch, max_sessions, max_bytes)?;
        // An administrator may have reset the offsets while the group was empty, so verify the loaded share
        // partitions against the share coordinator before the first member gets records.
        if selection.is_first {
            for_each_time_sliced(&self.loaded_of_group(&member.group), LoadedSharePartition::check_state);
        }
        Ok(selection)
    }

    /// Continues the session of a ShareAcknowledge request.
    ///
    /// # Errors
    /// Those of [`Sessions::acknowledge`].
    pub fn begin_acknowledge(&self, member: &Member, epoch: i32) -> Result<(), ErrorCode> {
        lock(&self.sessions).acknowledge(member, epoch)
    }

    /// Applies a member's acknowledgements. The result completes when they are stored.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER`. `UNKNOWN_TOPIC_OR_PARTITION` if the group has not fetched from the
    /// partition. The errors of
    /// [`SharePartition::acknowledge`](ottla_share_core::delivery::SharePartition::acknowledge).
    pub fn acknowledge(
        &self,
        member: &Member,
        partition: TopicPartitionId,
        acknowledgements: &[Acknowledgement],
    ) -> Result<Option<PendingStateWrite>, ApiError> {
        match self.loaded_partition(&member.group, partition) {
            Some(loaded) => loaded.acknowledge(&member.id, acknowledgements),
            // The share partition is not loaded. Report a lost leadership if that is the reason.
            None => Err(self.leader(partition).err().unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION).into()),
        }
    }

    /// Ends a member's session, and releases its records.
    pub fn close_session(&self, member: &Member) {
        lock(&self.sessions).close(member);
        self.release_all(member);
    }

    /// Ends the sessions of a closed connection, and releases their records.
    pub fn close_connection(&self, connection: u64) {
        let members = lock(&self.sessions).close_connection(connection);
        self.counts.session_evictions.add(members.len() as u64);
        block_in_place_if(members.len() > 1, || members.iter().for_each(|member| self.release_all(member)));
    }

    /// Applies leadership changes and new group configs. Call this after the replicas have applied a new
    /// image.
    pub fn follow_metadata(self: &Arc<Self>) {
        self.wake_monitor();
        let groups: Vec<Arc<str>> = self.slots.read().keys().cloned().collect();
        for group in groups {
            let settings = Arc::new(self.settings(&group));
            self.loaded_of_group(&group)
                .iter()
                .for_each(|loaded| loaded.follow_metadata(|| settings.clone()));
        }
    }

    /// Drops all share partitions, and fails the pending acknowledgements.
    pub fn close(&self) {
        self.load_scheduler.close();
        self.monitor.stop();
        self.all_loaded().iter().for_each(|loaded| loaded.close(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    }

    /// Returns the counters.
    #[must_use]
    pub fn counts(&self) -> &DeliveryCounts {
        &self.counts
    }

    /// Returns the estimated memory of all sessions in bytes.
    #[must_use]
    pub fn session_bytes(&self) -> usize {
        self.session_counts().partitions * PARTITION_BYTES
    }

    /// Returns the session counts.
    #[must_use]
    pub fn session_counts(&self) -> SessionCounts {
        lock(&self.sessions).counts()
    }

    /// Returns the estimated memory of waiting records and unpacked batches in bytes.
    #[must_use]
    pub fn queue_bytes(&self) -> usize {
        self.waiting_bytes.load(Ordering::Relaxed) + lock(&self.unpacked_cache).bytes()
    }

    /// True if waiting records use at least half of their memory limit, beyond which a share partition may be
    /// unable to grow.
    pub(crate) fn is_short_of_memory(&self) -> bool {
        self.waiting_bytes.load(Ordering::Relaxed) >= self.half_of_memory / 2
    }

    pub(crate) fn release_all(&self, member: &Member) {
        for_each_time_sliced(&self.loaded_of_group(&member.group), |loaded| loaded.release_all(&member.id));
    }

    /// Returns the replica of a partition that this broker leads.
    pub(crate) fn leader(&self, partition: TopicPartitionId) -> Result<Arc<Replica>, ErrorCode> {
        let replica = self.dependencies.replicas.by_id(partition).filter(|replica| replica.view().is_leader);
        replica.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)
    }

    /// Calls `decide` with the time and random numbers.
    pub(crate) fn with_ctx<T>(&self, decide: impl FnOnce(&mut Ctx<'_>) -> T) -> T {
        let clock = &self.dependencies.clock;
        let mut rng = || (self.dependencies.rng.lock())();
        decide(&mut Ctx { now: clock.ticks(), wall: clock.wall(), earliest: clock.earliest(), rng: &mut rng })
    }

    pub(crate) fn loaded_partition(
        &self,
        group: &str,
        partition: TopicPartitionId,
    ) -> Option<Arc<LoadedSharePartition>> {
        self.slots.read().get(group)?.get(&partition)?.loaded()
    }

    fn loaded_of_group(&self, group: &str) -> Vec<Arc<LoadedSharePartition>> {
        self.slots.read().get(group).into_iter().flat_map(HashMap::values).filter_map(Slot::loaded).collect()
    }

    pub(crate) fn all_loaded(&self) -> Vec<Arc<LoadedSharePartition>> {
        self.slots.read().values().flat_map(HashMap::values).filter_map(Slot::loaded).collect()
    }
}

/// Calls `step` for each share partition, without blocking the async runtime if that takes long.
fn for_each_time_sliced(
    share_partitions: &[Arc<LoadedSharePartition>],
    step: impl FnMut(&Arc<LoadedSharePartition>),
) {
    TimeSlice::begin().for_each(share_partitions, step);
}
