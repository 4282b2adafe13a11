//! The task of one replica fetcher, which replicates a set of partitions from one leader.
//!
//! The decisions are made by the [`FetcherCore`], which tracks the fetch offset and the backoff of each
//! partition but does no I/O. In a loop, the task asks it for the next [`Step`], performs that step, and
//! reports the results:
//!
//! | Step | Action |
//! |---|---|
//! | `Fetch` | Sends a Fetch, and appends the records or truncates the logs that diverge. |
//! | `ListOffsets` | Asks for the leader's offsets, because fetch offsets were out of range. |
//! | `Sync` | Waits for an fsync of the logs, with `ottla.acks.all.fsync=always`. |
//! | `Wait` | Sleeps until a backoff ends, or the partitions or the connection change. |
//!
//! The leader takes a fetch offset as the acknowledgement of all earlier records, so any required sync must
//! complete before the next Fetch reports that offset. The partitions of a large response are appended in
//! parallel by jobs ([`appenders`]).
//!
//! After an error, or while its disk is stalled, a partition is paused for a backoff
//! ([`FetcherCore::pause`]). In this file, the flag of that call is always `false`, which means that the
//! partition is fetched again afterward, without asking for the leader's offsets first.
//!
//! A call that blocks on a stalled disk cannot be canceled, and would stop the partitions on other disks too.
//! Such calls therefore run under a [`TaskDiskUse`], which records the log directory in use. The disk
//! watchdog can then start a new task for the same [`FetcherDriver`], and the old one exits with [`Replaced`]
//! when its call returns.

mod appenders;
mod out_of_range;

use std::sync::{
    Arc, Weak,
    atomic::{AtomicBool, Ordering},
};

use ottla_codec::messages::{FetchRequest, FetchResponse};
use ottla_config::{AcksAllFsync, BrokerConfig};
use ottla_net::peer::PeerError;
use ottla_replica_core::{
    Event,
    fetcher::{FetchLimits, FetcherCore, Step},
};
use ottla_types::{Clock, ErrorCode, LeaderEpoch, Millis, NodeId, TopicPartitionId, millis};
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::Notify};

use self::appenders::{Append, Appenders};
use super::{
    connection::LeaderConnection,
    memory::{FetcherMemory, ResponseBuffer},
    message::{self, FetchedPartition},
    takeover::{Replaced, TaskDiskUse},
    truncation::{self, Correction},
};
use crate::{
    DiskState, PendingAck, Replica,
    partition::append::follower::{FollowError, LeaderRecords, LeaderRef},
    registry::ReplicaRegistry,
    replication::throttle::Throttles,
};

/// Interval in milliseconds at which a fetcher that waits for a sync checks whether the disk hangs.
const SYNC_CHECK_MS: i64 = 500;

/// One fetcher of one leader.
pub(super) struct FetcherDriver {
    pub(super) leader: NodeId,
    pub(super) core: Mutex<FetcherCore>,
    /// Weak, so that a waiting task does not keep the log directories locked.
    registry: Weak<ReplicaRegistry>,
    clock: Arc<dyn Clock>,
    throttles: Arc<Throttles>,
    memory: Arc<FetcherMemory>,
    appenders: Mutex<Appenders>,
    /// The connection to the leader. `None` while the leader's address is unknown.
    connection: Mutex<Option<Arc<dyn LeaderConnection>>>,
    /// Notified after changes of the core or the connection.
    changed: Notify,
    stopped: AtomicBool,
    /// The log directory that the current task is using.
    disk_use: Mutex<Arc<TaskDiskUse>>,
}

impl FetcherDriver {
    pub(super) fn new(
        leader: NodeId,
        registry: &Arc<ReplicaRegistry>,
        throttles: Arc<Throttles>,
        memory: Arc<FetcherMemory>,
    ) -> Self {
        let config = registry.config();
        let always_syncs = config.dirs.acks_all_fsync == AcksAllFsync::Always;
        let core = FetcherCore::new(config.replica_fetch.backoff_ms.into()).with_sync(always_syncs);
        Self {
            leader,
            core: Mutex::new(core),
            registry: Arc::downgrade(registry),
            clock: Arc::clone(&registry.clock),
            throttles,
            memory,
            appenders: Mutex::default(),
            connection: Mutex::new(None),
            changed: Notify::new(),
            stopped: AtomicBool::new(false),
            disk_use: Mutex::new(Arc::new(TaskDiskUse::new())),
        }
    }

    /// Replaces the connection, because the leader has restarted or has another address.
    pub(super) fn set_connection(&self, connection: Option<Arc<dyn LeaderConnection>>) {
        let before = std::mem::replace(&mut *self.connection.lock(), connection);
        self.core.lock().reconnect();
        if let Some(before) = before {
            before.close();
        }
        self.changed.notify_one();
    }

    /// Wakes the task, so that it asks the core for the next step again. Call it after changing the core.
    pub(super) fn wake(&self) {
        self.changed.notify_one();
    }

    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        if let Some(connection) = self.connection.lock().take() {
            connection.close();
        }
        self.changed.notify_one();
    }

    fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Spawns a new task for this fetcher.
    pub(super) fn start(self: &Arc<Self>, runtime: &Handle) {
        let fetcher = Arc::clone(self);
        let disk_use = Arc::new(TaskDiskUse::new());
        *self.disk_use.lock() = Arc::clone(&disk_use);
        let work = async move { fetcher.run(&disk_use).await.unwrap_or_default() };
        ottla_service::Task::start_on(runtime, "replica-fetcher", work).detach();
    }

    /// Spawns a replacement task if the current one is in a call to the disk of this log directory.
    pub(super) fn replace_if_in(self: &Arc<Self>, dir: usize, runtime: &Handle) {
        if self.disk_use.lock().replace_if_in(dir) {
            // The old task will not apply the rest of its response.
            self.core.lock().on_interrupted(self.clock.ticks());
            self.start(runtime);
        }
        self.replace_appenders_in(dir, runtime);
    }

    /// Runs until stopped or replaced. Sends nothing before the broker is registered.
    async fn run(self: &Arc<Self>, disk_use: &TaskDiskUse) -> Result<(), Replaced> {
        while !self.is_stopped() {
            let Some(registry) = self.registry.upgrade() else { break };
            let connection = self.connection.lock().clone();
            let broker_epoch = registry.broker_epoch();
            let (Some(connection), Some(broker_epoch)) = (connection, broker_epoch) else {
                drop(registry);
                self.changed.notified().await;
                continue;
            };
            let now = self.clock.ticks();
            match self.next_step(&registry, now) {
                Step::Wait(until) => {
                    drop(registry);
                    self.wait(until.map(|until| until.since(now))).await;
                }
                Step::ListOffsets(out_of_range) => {
                    drop(registry);
                    self.handle_out_of_range(disk_use, &*connection, &out_of_range).await?;
                }
                Step::Sync(keys) => {
                    let replicas = keys.into_iter().filter_map(|key| registry.by_id(key));
                    let pending_acks = replicas
                        .map(|replica| (Arc::downgrade(&replica), replica.id(), replica.request_sync()))
                        .collect();
                    drop(registry);
                    self.await_syncs(pending_acks).await;
                }
                Step::Fetch(request) => {
                    let request = message::fetch(&registry, broker_epoch, &request);
                    drop(registry);
                    self.fetch(disk_use, &*connection, request).await?;
                    self.start_appenders(&Handle::current());
                }
            }
        }
        Ok(())
    }

    /// Updates the core's size limits and throttled partitions, and asks it what to do next.
    fn next_step(&self, registry: &ReplicaRegistry, now: Millis) -> Step {
        let mut core = self.core.lock();
        core.set_limits(self.limits(&registry.config()));
        if self.throttles.follower.is_exceeded(now) {
            core.throttle(now, |key| {
                registry.by_id(*key).is_some_and(|replica| is_throttled(registry, &replica))
            });
        }
        core.next(now)
    }

    fn limits(&self, config: &BrokerConfig) -> FetchLimits {
        let fetch = &config.replica_fetch;
        FetchLimits {
            partition_bytes: usize::try_from(fetch.max_bytes).unwrap_or(0),
            may_raise: !fetch.max_bytes_is_set,
            response_bytes: usize::try_from(fetch.response_max_bytes).unwrap_or(0),
            memory_bytes: self.memory.share(config),
            appenders: appenders::max_jobs(&Handle::current()),
        }
    }

    /// Waits until the core or the connection changes, or `ms` have passed.
    async fn wait(&self, ms: Option<i64>) {
        let changed = self.changed.notified();
        match ms {
            // The caller asks the core again in both cases.
            Some(ms) => drop(tokio::time::timeout(millis(ms), changed).await),
            None => changed.await,
        }
    }

    /// Waits for the syncs, and reports to the core those that fail or whose disk hangs.
    async fn await_syncs(&self, pending_acks: Vec<(Weak<Replica>, TopicPartitionId, PendingAck)>) {
        // The last sync completes last, so waiting in reverse order wakes the task about once.
        for (replica, key, pending_ack) in pending_acks.iter().rev() {
            let hangs = || replica.upgrade().is_some_and(|replica| replica.location().dir.hangs());
            while pending_ack.ready().is_none() && !hangs() {
                drop(tokio::time::timeout(millis(SYNC_CHECK_MS), pending_ack.done()).await);
            }
            if pending_ack.ready() != Some(ErrorCode::NONE) {
                self.core.lock().pause(key, false, self.clock.ticks());
            }
        }
    }

    /// Sends one Fetch and applies its response, or tells the core that it was interrupted or has failed.
    async fn fetch(
        &self,
        disk_use: &TaskDiskUse,
        connection: &dyn LeaderConnection,
        request: FetchRequest,
    ) -> Result<(), Replaced> {
        let response = self.await_response(connection, request).await;
        let now = self.clock.ticks();
        match response {
            None => self.core.lock().on_interrupted(now),
            Some(Ok(response)) => self.apply_response(disk_use, response, now)?,
            Some(Err(error)) => {
                tracing::debug!("Fetch from leader {}: {error}", self.leader);
                self.core.lock().request_failed(now);
            }
        }
        Ok(())
    }

    /// Sends a Fetch. Returns `None` and closes the connection if the fetcher has stopped, or if
    /// another partition must be added to the request and should not wait for the long poll to end.
    async fn await_response(
        &self,
        connection: &dyn LeaderConnection,
        request: FetchRequest,
    ) -> Option<Result<FetchResponse, PeerError>> {
        let mut response = connection.fetch(request);
        loop {
            let now = self.clock.ticks();
            // Interruptions are rate-limited, so the core also says when the next one is allowed.
            let (interrupt_at, wants_interrupt) = {
                let mut core = self.core.lock();
                (core.interrupt_at(now), core.wants_interrupt())
            };
            if self.is_stopped() || (wants_interrupt && interrupt_at.is_some_and(|at| at <= now)) {
                connection.close();
                return None;
            }
            tokio::select! {
                biased;
                response = &mut response => return Some(response),
                () = self.wait(interrupt_at.map(|interrupt_at| interrupt_at.since(now))) => {}
            }
        }
    }

    /// Applies a Fetch response. Records are appended by this task or queued for the [`appenders`], diverging
    /// logs are truncated together, and new log start offsets are synced.
    fn apply_response(
        &self,
        disk_use: &TaskDiskUse,
        response: FetchResponse,
        now: Millis,
    ) -> Result<(), Replaced> {
        let Some(registry) = self.registry.upgrade() else { return Ok(()) };
        let error = ErrorCode(response.error_code);
        // After a session error, or if the session was reset meanwhile, the partitions must be ignored.
        if !self.core.lock().on_response(now, error, response.session_id) {
            tracing::debug!("Fetch from leader {}: {error}", self.leader);
            return Ok(());
        }
        let sizes = message::sizes(&response);
        // The response counts against the memory pool until the last of its partitions has been appended.
        let buffer = self.memory.hold(sizes.iter().map(|(_, bytes)| bytes).sum());
        let use_appenders =
            self.core.lock().record_response_sizes(&sizes, |key| self.has_throttle(&registry, *key));
        let mut new_log_starts = Vec::new();
        let mut diverged = Vec::new();
        for fetched in message::fetched_partitions(response) {
            let Some(append) = self.accept_partition(&registry, fetched, &buffer, now) else { continue };
            if append.fetched.diverging.is_some() {
                diverged.push(append);
                continue;
            }
            if use_appenders && append.has_only_records() {
                self.hand_over(append);
                continue;
            }
            self.append(disk_use, &append, now)?;
            if append.moves_log_start()
                && append.replica.disk_state() == DiskState::Healthy
                && !append.replica.is_offline()
            {
                new_log_starts.push((append.replica, append.sent.leader_epoch));
            }
        }
        self.truncate(disk_use, diverged, now)?;
        // The next request reports the new log start offsets. The leader relies on them, so they must be
        // durable first.
        for (replica, epoch) in new_log_starts {
            let start = replica.view().log_start;
            if disk_use.with(&replica, || replica.sync_log_start())? {
                self.core.lock().log_start_synced(&replica.id(), epoch, start);
            } else {
                // After the backoff, the partition is fetched again, which also retries the sync.
                self.core.lock().pause(&replica.id(), false, now);
            }
        }
        Ok(())
    }

    /// True if this broker or the leader throttles a partition (KIP-73).
    fn has_throttle(&self, registry: &ReplicaRegistry, key: TopicPartitionId) -> bool {
        registry.by_id(key).is_some_and(|replica| {
            is_throttled(registry, &replica)
                || replica.settings.load().leader_throttled.contains(key.partition, self.leader)
        })
    }

    /// Pairs a partition of a response with its replica. `None` if the response must not be applied to it.
    fn accept_partition(
        &self,
        registry: &ReplicaRegistry,
        fetched: FetchedPartition,
        response: &Arc<ResponseBuffer>,
        now: Millis,
    ) -> Option<Append> {
        let key = fetched.key;
        let sent = self.core.lock().check(&key, fetched.error, now);
        if fetched.error != ErrorCode::NONE {
            tracing::debug!("Fetch of {key:?} from leader {}: {}", self.leader, fetched.error);
        }
        let sent = sent?;
        let replica = registry.by_id(key)?;
        if !fetched.records.is_empty() && is_throttled(registry, &replica) {
            self.throttles.follower.record(now, fetched.records.len());
        }
        Some(Append { replica, sent, fetched, response: Arc::clone(response) })
    }

    /// Passes a partition of a response to its replica, and reports the result to the core.
    fn append(&self, disk_use: &TaskDiskUse, append: &Append, now: Millis) -> Result<(), Replaced> {
        let Append { replica, sent, fetched, response } = append;
        let FetchedPartition { key, high_watermark, log_start, ref records, .. } = *fetched;
        if replica.disk_state() == DiskState::Stalled {
            self.core.lock().pause(&key, false, now);
            return Ok(());
        }
        let offset = sent.offset;
        let epoch = sent.leader_epoch;
        let frame = &response.frame;
        let leader = LeaderRef { node: self.leader, epoch };
        let sent = LeaderRecords { leader, offset, records, high_watermark, log_start, frame };
        // The `?` ends this task if it was replaced while the append was blocked on the disk.
        match disk_use.with(replica, || replica.append_as_follower(&sent))? {
            Ok(position) => {
                let mut core = self.core.lock();
                core.record_progress(&key, epoch, position);
                core.set_lag(&key, (high_watermark - position.log_end).max(0));
            }
            Err(error) => self.handle_error(replica, epoch, &error, now),
        }
        Ok(())
    }

    /// Truncates the logs that diverge from the leader's, and reports the results to the core.
    fn truncate(
        &self,
        disk_use: &TaskDiskUse,
        mut diverged: Vec<Append>,
        now: Millis,
    ) -> Result<(), Replaced> {
        for stalled in diverged.extract_if(.., |one| one.replica.disk_state() == DiskState::Stalled) {
            self.core.lock().pause(&stalled.fetched.key, false, now);
        }
        let corrections = diverged.iter().filter_map(|Append { replica, sent, fetched, .. }| {
            let leader = LeaderRef { node: self.leader, epoch: sent.leader_epoch };
            Some(Correction { replica, leader, event: Event::Diverged(fetched.diverging?) })
        });
        let results = truncation::apply(disk_use, corrections.collect())?;
        for (Append { replica, sent, fetched, .. }, result) in diverged.iter().zip(results) {
            let epoch = sent.leader_epoch;
            match result {
                Ok(position) => {
                    let mut core = self.core.lock();
                    if core.on_truncated(&fetched.key, sent, position, now) {
                        core.set_lag(&fetched.key, (fetched.high_watermark - position.log_end).max(0));
                    }
                }
                Err(error) => self.handle_error(replica, epoch, &error, now),
            }
        }
        Ok(())
    }

    /// Reports to the core that a response could not be applied. Most errors make it fetch again from the
    /// replica's current position.
    fn handle_error(&self, replica: &Replica, epoch: LeaderEpoch, error: &FollowError, now: Millis) {
        let key = replica.id();
        match error {
            FollowError::Offline => return self.core.lock().mark_failed(&key),
            // Keep the old fetch offset, because a fetch from the new log end would acknowledge the unsynced
            // records.
            FollowError::Unsynced => return self.core.lock().pause(&key, false, now),
            // A full disk is already logged by the log directory.
            FollowError::OutOfDate | FollowError::DiskFull => {}
            FollowError::Refused(_) | FollowError::StorageError(_) => tracing::error!(
                "{}: the records that leader {} sent in epoch {epoch} are not appended: {error}",
                replica.name,
                self.leader
            ),
        }
        let position = replica.position();
        self.core.lock().pause_without_full_progress(&key, epoch, position, now);
    }
}

/// True if this broker's replica is throttled as a follower (KIP-73).
fn is_throttled(registry: &ReplicaRegistry, replica: &Replica) -> bool {
    replica.settings.load().follower_throttled.contains(replica.name.partition, registry.node)
}
