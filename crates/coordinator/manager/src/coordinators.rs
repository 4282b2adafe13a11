//! Runs the group, transaction or share coordinators of this broker, one [`Coordinators`] per internal topic.
//!
//! A *shard* is a partition of the topic that this broker leads, together with the coordinator state that was
//! loaded from it. Each new metadata image opens a shard for every partition that this broker has begun to
//! lead, and closes the others. Request handlers call [`Coordinators::submit`], which hashes the group id or
//! transactional id to find its shard.
//!
//! A shard's lock is held while it appends to the log, so one bad disk could block everything that visits all
//! shards. A shard is called *stuck* if its lock is held while its disk is in one of these states:
//!
//! - *Stalled*: a write has been running for over a second. Timers and metrics skip the shard, and requests
//!   to all shards get an error for it.
//! - *Hung*: an operation has exceeded `ottla.log.dir.hang.timeout.ms`. The next metadata image drops the
//!   shard, and closes it on another thread, because closing needs the lock.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use ottla_config::{ClientStateMemory, StateCreator};
use ottla_groups::Groups;
use ottla_metadata::{Image, ImageCell};
use ottla_metrics::RecentTimes;
use ottla_replica_manager::DiskState;
use ottla_service::{Task, spawn_job_on};
use ottla_state_machine::{CoreRequest, ShardState};
use ottla_types::{Clock, ErrorCode, LeaderEpoch, Millis, NodeId, TopicId, partition_for_key};
use parking_lot::{Mutex, RwLock};

use crate::{
    HostedCoordinator, PendingResponse, TopicLog,
    driver::{Driver, SharedContext},
    load::load_with_retries,
    timer::{self, Alarm},
};

/// Time in milliseconds until the timers of a shard on a stalled disk are checked again.
const STALLED_MS: i64 = 500;

/// The coordinators of one kind on this broker.
pub struct Coordinators<C: HostedCoordinator = Groups> {
    pub(crate) node_id: NodeId,
    /// Number of partitions that the topic will be created with.
    initial_partitions: i32,
    pub(crate) shared: Arc<SharedContext<C>>,
    shards: RwLock<Shards<C>>,
    /// Held while an image or a change to the shared dependencies is applied, so that all shards see the
    /// changes in the same order.
    applying: Mutex<()>,
    closed: AtomicBool,
    timers: OnceLock<Task>,
}

struct Shards<C: HostedCoordinator> {
    /// Number of partitions of the topic. Before the topic exists, the number that it will be created with.
    partitions: i32,
    /// The topic that the partitions in `led` belong to.
    topic: Option<TopicId>,
    led: BTreeMap<i32, Arc<Driver<C>>>,
}

impl<C: HostedCoordinator> Shards<C> {
    fn all(&self) -> Vec<Arc<Driver<C>>> {
        self.led.values().cloned().collect()
    }
}

impl<C: HostedCoordinator> Coordinators<C> {
    /// Starts without partitions; [`apply_image`](Self::apply_image) adds them. Until the topic exists, keys
    /// are hashed over `initial_partitions` partitions. `rng` returns random numbers for new ids.
    #[must_use]
    pub fn start(
        node_id: NodeId,
        initial_partitions: i32,
        dependencies: C::Dependencies,
        log: Arc<dyn TopicLog>,
        clock: Arc<dyn Clock>,
        rng: Box<dyn FnMut() -> u64 + Send>,
        runtime: tokio::runtime::Handle,
    ) -> Arc<Self> {
        let shards = Shards { partitions: initial_partitions, topic: None, led: BTreeMap::new() };
        let alarm = Arc::new(Alarm::default());
        let shared = Arc::new(SharedContext {
            dependencies,
            image: ImageCell::default(),
            log,
            clock,
            rng: Mutex::new(rng),
            runtime: runtime.clone(),
            alarm: alarm.clone(),
            load_times: RecentTimes::default(),
            metrics: C::Metrics::default(),
            memory: OnceLock::new(),
        });
        let coordinators = Arc::new(Self {
            node_id,
            initial_partitions,
            shared,
            shards: RwLock::new(shards),
            applying: Mutex::default(),
            closed: AtomicBool::new(false),
            timers: OnceLock::new(),
        });
        let timers = timer::run(Arc::downgrade(&coordinators), alarm);
        coordinators.timers.get_or_init(|| Task::start_on(&runtime, "coordinator-timers", timers));
        coordinators
    }

    /// Accounts for the coordinators' state in `memory`, which limits its growth. Call this before the first
    /// image.
    pub(crate) fn set_memory_limit(&self, memory: Arc<ClientStateMemory>) {
        self.shared.memory.get_or_init(|| memory);
    }

    /// Submits a request to the shard that owns `key`, the group id or transactional id. Requests take effect
    /// in the order of the calls.
    #[must_use]
    pub fn submit<Q: CoreRequest<C>>(&self, key: &str, request: Q) -> PendingResponse<Q::Output> {
        self.submit_for(None, key, request)
    }

    /// Like [`submit`](Self::submit), but fails with `COORDINATOR_LOAD_IN_PROGRESS` if the request of
    /// `client` would create a group or id for which there is no memory.
    #[must_use]
    pub fn submit_for<Q: CoreRequest<C>>(
        &self,
        client: Option<&StateCreator<'_>>,
        key: &str,
        request: Q,
    ) -> PendingResponse<Q::Output> {
        let shard = {
            let shards = self.shards.read();
            shards.led.get(&partition_for_key(key, shards.partitions)).cloned()
        };
        let Some(shard) = shard else { return PendingResponse::Now(Err(ErrorCode::NOT_COORDINATOR)) };
        shard.submit_for(client, request)
    }

    /// Submits a request to the shard of a partition.
    #[must_use]
    pub fn submit_to<Q: CoreRequest<C>>(&self, partition: i32, request: Q) -> PendingResponse<Q::Output> {
        let shard = self.shards.read().led.get(&partition).cloned();
        shard.map_or(PendingResponse::Now(Err(ErrorCode::NOT_COORDINATOR)), |shard| shard.submit(request))
    }

    /// Returns the partition of the topic that a key belongs to.
    #[must_use]
    pub fn partition_of(&self, key: &str) -> i32 {
        partition_for_key(key, self.shards.read().partitions)
    }

    /// Returns the broker with the coordinator of a key.
    pub(crate) fn leader(&self, image: &Image, key: &str) -> Option<NodeId> {
        image.coordinator_of(C::TOPIC, key).map(|(_, leader)| leader)
    }

    /// Returns the number of partitions in a state.
    #[must_use]
    pub fn partitions_in(&self, state: ShardState) -> usize {
        self.unstalled_shards()
            .iter()
            .filter(|shard| shard.with_shard(|shard| shard.state()) == state)
            .count()
    }

    /// Returns the shards, except those whose lock is held while their disk is stalled.
    fn unstalled_shards(&self) -> Vec<Arc<Driver<C>>> {
        let mut shards = self.shards.read().all();
        shards.retain(|shard| !shard.is_stuck(DiskState::Stalled));
        shards
    }

    /// Returns the recent times for loading a partition.
    #[must_use]
    pub fn load_times(&self) -> &RecentTimes {
        &self.shared.load_times
    }

    /// Returns the counters of accepted records.
    #[must_use]
    pub fn metrics(&self) -> &C::Metrics {
        &self.shared.metrics
    }

    /// Submits a request to all shards.
    pub(crate) fn submit_to_all<Q: CoreRequest<C> + Clone>(
        &self,
        request: &Q,
    ) -> Vec<PendingResponse<Q::Output>> {
        self.submit_by_partition(request).into_iter().map(|(_, pending)| pending).collect()
    }

    /// Submits a request to all shards, and returns each outcome with its partition. A shard that is blocked
    /// by a stalled disk fails with `COORDINATOR_LOAD_IN_PROGRESS`.
    #[must_use]
    pub fn submit_by_partition<Q: CoreRequest<C> + Clone>(
        &self,
        request: &Q,
    ) -> Vec<(i32, PendingResponse<Q::Output>)> {
        let shards = self.shards.read().all();
        let submit = |shard: &Arc<Driver<C>>| match shard.is_stuck(DiskState::Stalled) {
            true => PendingResponse::Now(Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)),
            false => shard.submit(request.clone()),
        };
        shards.iter().map(|shard| (shard.partition, submit(shard))).collect()
    }

    /// Applies a new metadata image. The replica manager must already have applied the same image.
    ///
    /// Loads partitions of the topic that this broker now leads, and drops those that it no longer leads.
    pub fn apply_image(&self, image: &Arc<Image>) {
        let _applying = self.applying.lock();
        let before = self.shared.image.get();
        self.shared.image.publish(image.clone());
        self.update_shards(image, C::on_change(&before, image));
    }

    /// Changes the shared dependencies, and passes the command that `change` returns to all shards, including
    /// those that are still loading.
    pub(crate) fn change_dependencies(&self, change: impl FnOnce(&C::Dependencies) -> Option<C::Command>) {
        let _applying = self.applying.lock();
        if let Some(command) = change(&self.shared.dependencies) {
            self.update_shards(&self.shared.image.get(), Some(command));
        }
    }

    /// Opens and drops shards according to the image, and then passes the command to all shards.
    fn update_shards(&self, image: &Arc<Image>, command: Option<C::Command>) {
        self.drop_hung_shards();
        self.follow_leadership(image);
        if let Some(command) = command {
            let shards = self.shards.read().all();
            shards.iter().for_each(|shard| shard.notify(command.clone()));
        }
    }

    /// Drops the shards whose lock is held while their disk hangs. They are loaded again if this broker still
    /// leads them.
    fn drop_hung_shards(&self) {
        let shards = self.shards.read().all();
        for shard in shards.into_iter().filter(|shard| shard.is_stuck(DiskState::Hung)) {
            self.shards.write().led.remove(&shard.partition);
            self.shared.runtime.spawn_blocking(move || shard.close(ErrorCode::NOT_COORDINATOR));
        }
    }

    /// Opens a shard for each partition that this broker newly leads, and closes those that it no longer
    /// leads or whose state must be loaded again.
    fn follow_leadership(&self, image: &Arc<Image>) {
        let topic = image.topic(C::TOPIC);
        let led = image.led_by(C::TOPIC, self.node_id);
        let leader_epochs: BTreeMap<i32, LeaderEpoch> =
            led.into_iter().map(|(id, epoch)| (id.partition, epoch)).collect();
        let mut shards = self.shards.write();
        shards.partitions = topic.map_or(self.initial_partitions, |topic| topic.partition_count());
        // If the topic was deleted and recreated, the state that the shards have loaded is no longer valid.
        let id = topic.map(|topic| topic.id);
        let is_same_topic = std::mem::replace(&mut shards.topic, id) == id;
        shards.led.retain(|index, shard| {
            let epoch = leader_epochs.get(index);
            // `continue_in` also moves the shard to the partition's leader epoch, if it can keep its state.
            let stays = is_same_topic
                && epoch.is_some_and(|epoch| shard.with_shard(|shard| shard.continue_in(*epoch)));
            if !stays {
                shard.close(ErrorCode::NOT_COORDINATOR);
            }
            stays
        });
        let mut new_shards = Vec::new();
        for (index, epoch) in leader_epochs {
            shards.led.entry(index).or_insert_with(|| {
                let shard = Arc::new(Driver::new(index, epoch, self.shared.clone()));
                new_shards.push(shard.clone());
                shard
            });
        }
        drop(shards);
        new_shards.into_iter().for_each(|shard| self.open(shard, image));
    }

    /// Loads a shard, immediately if its partition is empty and otherwise in a background task.
    fn open(&self, shard: Arc<Driver<C>>, image: &Arc<Image>) {
        if self.shared.log.bounds(shard.partition).is_ok_and(|bounds| bounds.is_empty()) {
            shard.lead(C::new(&self.shared.dependencies, image));
            return;
        }
        spawn_job_on(&self.shared.runtime, load_with_retries(shard, image.clone()));
    }

    /// Drops every partition and fails all waiting requests. Later requests get `NOT_COORDINATOR`.
    #[inline(never)] // Otherwise each crate that drops coordinators compiles a copy.
    pub fn close(&self) {
        self.closed.store(true, Ordering::Release);
        let led = std::mem::take(&mut self.shards.write().led);
        for shard in led.values() {
            shard.close(ErrorCode::NOT_COORDINATOR);
        }
        self.timers.get().inspect(|task| task.stop());
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    pub(crate) fn now(&self) -> Millis {
        self.shared.clock.ticks()
    }

    /// Returns the earliest deadline of all shards.
    pub(crate) fn deadline(&self) -> Option<Millis> {
        let shards = self.shards.read().all();
        let deadline = |shard: &Arc<Driver<C>>| match shard.is_stuck(DiskState::Stalled) {
            true => Some(self.now().plus(STALLED_MS)),
            false => shard.deadline(),
        };
        shards.iter().filter_map(deadline).min()
    }

    /// Runs the expired timers of all shards.
    pub(crate) fn on_deadline(&self) {
        let now = self.now();
        for shard in self.unstalled_shards() {
            if shard.deadline().is_some_and(|at| at <= now) {
                shard.on_deadline();
            }
        }
    }
}

impl<C: HostedCoordinator> Drop for Coordinators<C> {
    fn drop(&mut self) {
        // Ends the tasks that load shards or wait for their logs.
        self.close();
    }
}
