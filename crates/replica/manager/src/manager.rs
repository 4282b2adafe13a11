//! [`ReplicaManager`], the public interface to this broker's replicas. It only wires the components together
//! and delegates to them.

use std::{collections::HashMap, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_config::{BrokerConfig, ClientStateMemory, MemoryPool, StateCreator};
use ottla_metadata::{Image, TopicsDelta};
use ottla_metrics::{Metrics, Traffic};
use ottla_records::validate::Inspector;
use ottla_replica_core::{FollowerFetch, IsrProposal, IsrResponse, election::LogReport};
use ottla_service::{Alarm, BackgroundThread};
use ottla_storage::{Log, LogDir, MAX_DISK_THREADS, StorageError, in_parallel};
use ottla_types::{
    Clock, ErrorCode, LeaderEpoch, Millis, NodeId, Offset, TopicId, TopicPartition, TopicPartitionId,
};
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use crate::{
    AppendOptions, AppendResult, DescribedDir, DirStatus, HostedTopic, PendingAck, ProduceRefusal, Replica,
    ReplicaOptions, ReplicationContext, SharedConnectivity,
    components::Components,
    corruption::scrub,
    disk_failures::watchdog,
    hosting::Hosting,
    log_dirs::startup,
    maintenance::{
        cleaner::{Cleaner, CleanerStatus},
        flusher,
        scheduler::DirScheduler,
    },
    partition::{delete_records, remote::pending_leader::PendingLeader},
    placement::describe::describe,
    settings::is_cordoned,
};

/// Longest time between two full checks of a fetch session, in ms.
const MAX_FULL_CHECK_INTERVAL_MS: i64 = 5_000;

/// The replicas of this broker.
pub struct ReplicaManager {
    components: Components,
    hosting: Arc<Mutex<Hosting>>,
    /// One for each opened log directory.
    schedulers: Vec<Arc<DirScheduler>>,
    watchdog: BackgroundThread,
    /// True if the broker found at startup that records which had been on disk are missing.
    started_with_loss: bool,

    cleaner: Arc<Cleaner>,
    state_memory: Arc<ClientStateMemory>,
    /// The monotonic time until which a schema registry on any broker has claimed `_schemas`.
    schemas_claimed_until: Mutex<Millis>,
}

impl ReplicaManager {
    /// Opens the logs of all directories and starts the background threads. Partitions are served once
    /// [`apply_image`](Self::apply_image) has assigned them to this broker, unless their logs are corrupt. A
    /// directory that cannot be loaded starts offline, provided that another one works.
    ///
    /// # Errors
    /// The error of the last directory if none can be loaded, or a lack of file descriptors.
    pub fn open(
        options: ReplicaOptions,
        dirs: Vec<LogDir>,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Self>, StorageError> {
        let watchdog = BackgroundThread::default();
        let used = &options.metrics.memory;
        used.add(MemoryPool::ClientState.name(), &options.state_memory, ClientStateMemory::used);
        let (dirs, logs) = startup::load(dirs, &options, &clock, &watchdog.alarm)?;
        let components = Components::new(&options, dirs, clock);
        let started_with_loss = logs.has_loss();
        let hosting = Arc::new(Mutex::new(Hosting::new(components.clone(), logs)));
        let schedulers = |dir: &Arc<_>| {
            Arc::new(DirScheduler::new(&options, components.clone(), Arc::clone(dir), Arc::clone(&hosting)))
        };
        let schedulers = components.dirs.opened().iter().map(schedulers).collect();
        let cleaner = Arc::new(Cleaner::new(Arc::clone(&components.registry), Arc::clone(&components.dirs)));
        used.add(MemoryPool::Compaction.name(), &cleaner, Cleaner::map_bytes);
        used.add(MemoryPool::TailCache.name(), &components.dirs, |dirs| {
            dirs.opened().iter().map(|dir| dir.storage.tail_bytes()).sum()
        });
        let manager = Self {
            components,
            hosting,
            schedulers,
            watchdog,
            started_with_loss,
            cleaner,
            state_memory: options.state_memory,
            schemas_claimed_until: Mutex::default(),
        };
        manager.start_threads().map_err(|source| {
            let first = manager.components.dirs.opened().first();
            let path = first.map(|dir| dir.path().to_path_buf()).unwrap_or_default();
            StorageError::Io { op: "start the threads for".into(), path, source }
        })?;
        Ok(Arc::new(manager))
    }

    /// Returns the counters of the node.
    pub fn metrics(&self) -> &Metrics {
        &self.components.alter_partition.metrics
    }

    /// Returns the memory pool that producer state shares with the coordinators.
    pub fn state_memory(&self) -> Arc<ClientStateMemory> {
        Arc::clone(&self.state_memory)
    }

    fn start_threads(&self) -> std::io::Result<()> {
        for (dir, scheduler) in self.components.dirs.opened().iter().zip(&self.schedulers) {
            scheduler.start()?;
            scheduler.retention.start()?;
            flusher::start(dir, Arc::clone(&self.components.registry))?;
            scrub::start(dir, &self.components)?;
        }
        watchdog::start(&self.watchdog, self.components.clone())?;
        self.cleaner.start()
    }

    /// Completes pending syncs, closes all logs, and marks the directories as cleanly shut down. Later
    /// requests find no leader.
    ///
    /// Stores `broker_epoch`, which proves to the controller that no records were lost (KIP-966). Stores -1
    /// instead if a replica has lost records, or if a corrupt one is in the ISR or ELR.
    ///
    /// # Errors
    /// The first storage error. The other logs and directories are still closed.
    pub fn close(&self, broker_epoch: i64) -> Result<(), StorageError> {
        self.halt();
        let (broker_epoch, unclaimed) = self.hosting.lock().close(broker_epoch);
        let unclaimed = unclaimed.into_iter().filter(|(dir, _)| !dir.is_offline()).map(|(_, log)| log);
        // Closing a log writes small files, which must succeed even on a full disk.
        for dir in self.components.dirs.online() {
            dir.fail_on_error(dir.storage.free_reserves_for_shutdown());
        }
        let replicas = self.components.registry.clear();
        let logs: Vec<Log> =
            replicas.iter().flat_map(|replica| replica.shut_down()).chain(unclaimed).collect();
        let synced = self.in_each_dir(&LogDir::sync_logs);
        let closed = logs.into_iter().map(Log::close).fold(synced, Result::and);
        closed.and(self.in_each_dir(&|dir| dir.clone().close(broker_epoch)))
    }

    /// Ends a startup that has failed or was interrupted. If the last run shut down cleanly, so does this
    /// one, because the controller would otherwise no longer trust these replicas. After a crash, it marks
    /// nothing as clean, so that the next startup still knows of the crash.
    ///
    /// # Errors
    /// As for [`close`](Self::close).
    pub fn abort_startup(&self) -> Result<(), StorageError> {
        let Some(previous) = self.previous_broker_epoch() else {
            self.halt();
            return Ok(());
        };
        self.close(self.components.registry.broker_epoch().unwrap_or(previous))
    }

    /// Runs `work` for all online directories concurrently. Returns the first error.
    fn in_each_dir(
        &self,
        work: &(dyn Fn(&LogDir) -> Result<(), StorageError> + Sync),
    ) -> Result<(), StorageError> {
        let dirs = self.components.dirs.online().map(|dir| &dir.storage).collect();
        in_parallel(dirs, MAX_DISK_THREADS, work).into_iter().collect()
    }

    /// Stops all threads and tasks without writing to disk, as in a crash.
    pub fn halt(&self) {
        self.components.fetchers.stop();
        self.components.alter_partition.stop();
        self.components.assignments.stop();
        self.components.moves.stop();
        self.watchdog.stop();
        self.components.dirs.opened().iter().for_each(|dir| dir.threads.stop());
        self.cleaner.stop();

        self.components.dirs.opened().iter().for_each(|dir| dir.syncer.stop());
    }

    /// Returns the broker epoch of the last run, which promises that no record is missing (KIP-966). `None`
    /// unless that run shut down cleanly, all log directories are online and agree on the epoch, and no
    /// synced records were found missing at startup.
    pub fn previous_broker_epoch(&self) -> Option<i64> {
        let has_all_records = self.failed_dirs() == 0 && !self.started_with_loss;
        let mut epochs = self.components.dirs.opened().iter().map(|dir| dir.storage.previous_broker_epoch());
        epochs.next()?.filter(|first| has_all_records && epochs.all(|epoch| epoch == Some(*first)))
    }

    /// Returns the number of replicas that were found to have lost records since startup.
    pub fn losses(&self) -> u64 {
        self.components.losses.get()
    }

    /// Returns reports about the logs of replicated partitions without a leader, for the next heartbeat.
    pub fn log_reports(&self) -> Vec<(TopicPartitionId, LogReport)> {
        self.components.leaderless.reports()
    }

    /// Describes the logs of [`log_reports`](Self::log_reports) for an operator.
    pub fn leaderless_replicas(&self) -> Vec<crate::WaitingReplica> {
        self.components.leaderless.describe()
    }

    /// Waits until [`log_reports`](Self::log_reports) has a new report. Only one task may wait.
    pub async fn new_log_report(&self) {
        self.components.leaderless.wait_for_report().await;
    }

    /// True if this broker has a session with the controller, and may therefore run jobs that only one node
    /// may run. Once the session has expired, another broker may have taken them over. The only broker of a
    /// cluster needs no session.
    pub fn has_session(&self) -> bool {
        self.components.connectivity.has_session()
    }

    /// Records that a schema registry owns `_schemas` for the next `ms` milliseconds.
    pub fn claim_schemas(&self, ms: i64) {
        *self.schemas_claimed_until.lock() = self.components.registry.clock.ticks().plus(ms);
    }

    /// True until the last [claim](Self::claim_schemas) expires.
    pub fn are_schemas_claimed(&self) -> bool {
        self.components.registry.clock.ticks() < *self.schemas_claimed_until.lock()
    }

    /// True if this broker has fenced itself because it is isolated from the cluster, and sends its clients
    /// to other brokers (ADR 0048).
    pub fn is_self_fenced(&self) -> bool {
        self.components.connectivity.is_self_fenced()
    }

    /// Returns the state behind [`has_session`](Self::has_session) and
    /// [`is_self_fenced`](Self::is_self_fenced).
    pub fn connectivity(&self) -> &SharedConnectivity {
        &self.components.connectivity
    }

    /// Returns each broker that this one follows, with the monotonic time of its last Fetch response.
    pub fn leader_responses(&self) -> HashMap<NodeId, Millis> {
        self.components.fetchers.leader_responses()
    }

    /// Returns the state of the log cleaner.
    pub fn cleaner_status(&self) -> CleanerStatus {
        self.cleaner.status()
    }

    /// Returns this broker's id.
    pub fn node(&self) -> NodeId {
        self.components.registry.node
    }

    /// Returns the newest image. If [`topic`](Self::topic) has found nothing, this image shows why, because
    /// an image is stored before the hosted topics are updated to match it.
    pub fn image(&self) -> Arc<Image> {
        self.components.registry.image()
    }

    /// Returns the configuration that came with the newest image.
    pub fn config(&self) -> Arc<BrokerConfig> {
        Arc::clone(&self.components.registry.config())
    }

    /// Brings the replicas in line with an image. `config` is the broker's configuration in that image. Pass
    /// the same `Arc` while the configuration stays the same: a new one updates all replicas.
    pub fn apply_image(&self, image: &Arc<Image>, config: &Arc<BrokerConfig>) {
        if self.components.dirs.opened().len() > 1 && self.is_changed_by(image, config) {
            // Probe the disks first, so that this thread does not block on one that has just begun to hang.
            self.components.dirs.wait_for_probes();
        }
        self.hosting.lock().apply(image, config);
    }

    fn is_changed_by(&self, image: &Image, config: &Arc<BrokerConfig>) -> bool {
        let before = self.image();
        let is_same =
            Arc::ptr_eq(&before.brokers, &image.brokers) && Arc::ptr_eq(&before.configs, &image.configs);
        !is_same || !Arc::ptr_eq(&self.config(), config) || !TopicsDelta::between(&before, image).is_empty()
    }

    /// Connects the replicas to tiered storage. Only the first call has an effect.
    pub fn use_remote(&self, remote: std::sync::Weak<dyn crate::RemoteLogs>) {
        self.components.registry.remote.get_or_init(|| remote);
    }

    /// Names the untiered topics that the bucket has a description of, which suggests that the metadata is
    /// older than their tiering. Like tiered replicas, their replicas may have to be compared with the bucket
    /// before they lead. Call it before the first image.
    pub fn set_possibly_tiered_topics(&self, described: std::collections::BTreeSet<TopicId>) {
        self.hosting.lock().untiered_with_remote_data = described;
    }

    /// Waits for new pending leaders: elected replicas whose logs may be behind remote storage. Only one task
    /// may wait.
    pub async fn new_pending_leaders(&self) -> Vec<PendingLeader> {
        self.components.new_pending_leaders.take().await
    }

    /// Lets a pending leader start serving, unless its leader epoch is over or its disk hangs. May block on
    /// the disk.
    pub fn activate_pending_leader(&self, pending_leader: &PendingLeader) {
        self.hosting.lock().activate_pending_leader(pending_leader);
    }

    /// Finds a topic by name, if this broker has replicas of it.
    pub fn topic(&self, name: &str) -> Option<Arc<HostedTopic>> {
        self.components.registry.topic(name)
    }

    /// Finds a topic by id, if this broker has replicas of it.
    pub fn topic_by_id(&self, id: TopicId) -> Option<Arc<HostedTopic>> {
        self.components.registry.topic_by_id(id)
    }

    /// Finds a replica by topic name and partition number.
    pub fn by_name(&self, name: &TopicPartition) -> Option<Arc<Replica>> {
        self.components.registry.by_name(name)
    }

    /// Finds a replica by topic id and partition number.
    pub fn by_id(&self, id: TopicPartitionId) -> Option<Arc<Replica>> {
        self.components.registry.by_id(id)
    }

    /// Returns all topics with replicas on this broker, and the total traffic of all topics since startup.
    pub fn traffic(&self) -> (Vec<Arc<HostedTopic>>, Traffic) {
        self.components.registry.traffic()
    }

    /// Calls `f` with every replica.
    pub fn each(&self, f: impl FnMut(&Arc<Replica>)) {
        self.components.registry.each(f);
    }

    /// Returns a counter of the changes that the views of the replicas do not show, such as a failed log
    /// directory. When it changes, fetch sessions check all their partitions.
    pub fn generation(&self) -> u64 {
        self.components.registry.generation()
    }

    /// Appends one batch. Afterwards the batch is written, and consumers can read it if this broker is the
    /// only in-sync replica. The [`PendingAck`] tells when acks=all may be answered.
    ///
    /// # Errors
    /// The reason for the rejection, with Kafka's error code. Nothing was written.
    pub fn append(
        &self,
        replica: &Arc<Replica>,
        records: &Bytes,
        options: &AppendOptions<'_>,
    ) -> Result<AppendResult, ProduceRefusal> {
        self.append_for(None, replica, records, options, None)
    }

    /// Same as [`append`](Self::append), but a new producer of `client` is admitted only if there is memory
    /// for its state, and `inspector` may reject the records.
    ///
    /// # Errors
    /// As for `append`, plus [`ProduceRefusal::no_memory`] and the inspector's rejection.
    pub fn append_for(
        &self,
        client: Option<&StateCreator<'_>>,
        replica: &Arc<Replica>,
        records: &Bytes,
        options: &AppendOptions<'_>,
        inspector: Option<&mut (dyn Inspector + '_)>,
    ) -> Result<AppendResult, ProduceRefusal> {
        // This broker may no longer be the leader, so a batch with acks=1 could be lost. One with acks=all is
        // safe, because a replaced leader cannot commit it.
        if options.acks == 1 && self.components.connectivity.awaits_metadata() {
            return Err(ProduceRefusal::code(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
        let result = replica.append(records, options, client, None, inspector);
        // A postponed batch is counted at its next attempt.
        if !result.as_ref().is_err_and(|refusal| refusal.code == ErrorCode::OPERATION_NOT_ATTEMPTED) {
            replica.count_append(records.len(), &result);
        }
        result
    }

    /// Deletes the records before an offset of each partition (DeleteRecords); -1 stands for the high
    /// watermark. Each [`PendingAck`] is ready once all replicas on active brokers have deleted the records.
    /// Retention removes the files later. The results are in the order of the partitions.
    ///
    /// # Errors
    /// - `NOT_LEADER_OR_FOLLOWER`, `KAFKA_STORAGE_ERROR`
    /// - `POLICY_VIOLATION` if the topic's `cleanup.policy` is `compact`
    /// - `OFFSET_OUT_OF_RANGE` beyond the high watermark
    pub fn delete_records(&self, deletions: &[(&Replica, Offset)]) -> Vec<Result<PendingAck, ErrorCode>> {
        delete_records::delete_records(deletions)
    }

    /// Starts to follow leaders and to send requests to the controller. Nothing is sent before
    /// [`set_broker_epoch`](Self::set_broker_epoch). Call it once.
    pub fn start_replication(&self, context: ReplicationContext) {
        // No image can be applied while this lock is held, so no change of a leader is missed.
        let _hosting = self.hosting.lock();
        self.components.alter_partition.start(&context.runtime, Arc::clone(&context.controller));
        self.components.assignments.start(&context.runtime, Arc::clone(&context.controller));
        self.components.fetchers.start(context);
    }

    /// Stores the epoch of this broker's registration. Requests to leaders and to the controller carry it
    /// (KIP-903).
    pub fn set_broker_epoch(&self, epoch: i64) {
        self.components.registry.set_broker_epoch(epoch);
        self.components.fetchers.wake();
        self.components.alter_partition.wake();
        self.components.assignments.wake();
    }

    /// Records a follower's fetch, which shows that the follower has all records before `fetch.offset`.
    /// `epoch` is the leader epoch in which the fetch was answered. If the epoch has changed, the fetch is
    /// ignored, because the log may have been truncated since. It is also ignored if
    /// [`Replica::check_follower`] rejects the follower.
    pub fn follower_fetched(&self, replica: &Replica, epoch: LeaderEpoch, fetch: FollowerFetch) {
        if replica.follower_fetched(epoch, fetch) {
            self.components.alter_partition.propose(replica.id());
        }
    }

    /// Removes and returns the ISR changes to propose to the controller (AlterPartition). The caller reports
    /// each response with [`on_isr_response`](Self::on_isr_response).
    #[must_use]
    pub fn take_isr_proposals(&self) -> Vec<(TopicPartitionId, IsrProposal)> {
        self.components.alter_partition.take_proposals()
    }

    /// Reports the controller's response to a proposal.
    pub fn on_isr_response(&self, id: TopicPartitionId, proposal: IsrProposal, response: IsrResponse) {
        self.components.alter_partition.apply_responses(vec![(id, proposal, response)]);
    }

    /// Returns the interval in ms between checks of all partitions of a follower's fetch session. Without
    /// these checks, followers of an idle partition would leave the ISR at its next record.
    pub fn full_check_interval_ms(&self) -> i64 {
        (self.components.registry.config().replica_lag_time_max_ms / 4).clamp(1, MAX_FULL_CHECK_INTERVAL_MS)
    }

    /// True if a follower must not be sent records of this partition for now, because the partition is
    /// throttled, the follower is not in sync, and this broker has exceeded its leader replication quota
    /// (KIP-73).
    pub fn is_throttled(&self, replica: &Replica, follower: NodeId) -> bool {
        self.is_leader_throttled(replica)
            && self.components.throttles.leader.is_exceeded(self.components.registry.clock.ticks())
            && !replica.in_sync_followers().iter().any(|remote| remote.broker == follower)
    }

    /// Counts bytes of this partition that were sent to a follower.
    pub fn sent_to_follower(&self, replica: &Replica, bytes: usize) {
        if bytes > 0 && self.is_leader_throttled(replica) {
            self.components.throttles.leader.record(self.components.registry.clock.ticks(), bytes);
        }
    }

    fn is_leader_throttled(&self, replica: &Replica) -> bool {
        replica.settings.load().leader_throttled.contains(replica.name.partition, self.node())
    }

    /// Returns the largest lag of a follower on this broker behind its leader's high watermark, in records.
    pub fn max_lag(&self) -> i64 {
        self.components.fetchers.max_lag()
    }

    /// Returns the number of offline log directories: those that could not be opened, and those that have
    /// failed since.
    pub fn failed_dirs(&self) -> usize {
        self.components.dirs.offline_count()
    }

    /// Watches the number of offline log directories. It changes only after their replicas are out of
    /// service.
    pub fn watch_failed_dirs(&self) -> watch::Receiver<usize> {
        self.components.dirs.watch_failures()
    }

    /// True if the log directory with this path is offline.
    pub fn is_dir_offline(&self, path: &Path) -> bool {
        let dirs = &self.components.dirs;
        let is_online = dirs.online().any(|dir| dir.path().as_os_str() == path.as_os_str());
        !is_online && dirs.by_path(path).is_err_and(|code| code == ErrorCode::KAFKA_STORAGE_ERROR)
    }

    /// True if the log directory with this path gets no new replicas (KIP-1066).
    pub fn is_dir_cordoned(&self, path: &Path) -> bool {
        is_cordoned(&self.config(), path)
    }

    /// Returns the health of the online log directories, in the order of `log.dirs`.
    pub fn dir_status(&self) -> Vec<DirStatus> {
        self.components.dirs.online().map(|dir| DirStatus::of(dir)).collect()
    }

    /// Returns the ids of the online log directories.
    pub fn online_dir_ids(&self) -> Vec<Uuid> {
        self.components.dirs.ids(|dir| !dir.is_offline())
    }

    /// Returns the ids of the log directories that have failed since startup.
    pub fn offline_dir_ids(&self) -> Vec<Uuid> {
        self.components.dirs.ids(|dir| dir.is_offline())
    }

    /// Returns the ids of the log directories that get no new replicas (KIP-1066).
    pub fn cordoned_dir_ids(&self) -> Vec<Uuid> {
        let config = self.components.registry.config();
        self.components.dirs.ids(|dir| is_cordoned(&config, dir.path()))
    }

    /// Waits until [`cordoned_dir_ids`](Self::cordoned_dir_ids) may have changed. Only one task may wait.
    pub async fn cordon_changed(&self) {
        self.components.registry.cordon_changed.notified().await;
    }

    /// Describes the online log directories, in the order of `log.dirs`. `filter` selects the partitions.
    pub fn describe_dirs(&self, filter: impl Fn(&TopicPartition) -> bool) -> Vec<DescribedDir> {
        describe(&self.components.dirs, &self.components.registry, filter)
    }

    /// Moves a replica to the log directory with this path (AlterReplicaLogDirs). If the replica is already
    /// there, cancels its move to another directory. A replica that does not exist yet will be created in
    /// that directory.
    ///
    /// # Errors
    /// - `INVALID_TOPIC_EXCEPTION` if the name is too long for a future log
    /// - `LOG_DIR_NOT_FOUND`
    /// - `INVALID_REPLICA_ASSIGNMENT` if the directory is cordoned
    /// - `KAFKA_STORAGE_ERROR` if the old or the new directory is offline
    /// - `UNKNOWN_TOPIC_OR_PARTITION` if the cluster has no such partition
    /// - `REPLICA_NOT_AVAILABLE` if the replica does not exist here yet
    pub fn alter_log_dir(&self, name: &TopicPartition, path: &str) -> Result<(), ErrorCode> {
        self.hosting.lock().alter_log_dir(name, path)
    }

    /// Waits until each disk has completed a probe or is known to hang, so that a move after this call does
    /// not block on a hung disk.
    pub fn probe_dirs(&self) {
        self.components.dirs.wait_for_probes();
    }

    /// Waits until the controller knows the log directories of all replicas (KIP-858).
    pub async fn dirs_assigned(&self) {
        self.components.assignments.wait_until_confirmed().await;
    }

    /// Runs the periodic jobs that are due at `now` (monotonic). Returns the time until the next run. A
    /// background thread calls it; tests with their own clock can call it, too.
    pub fn run_scheduled_jobs(&self, now: Millis) -> Duration {
        watchdog::handle_failed_dirs(&self.components);
        self.schedulers.iter().map(|scheduler| scheduler.run(now)).min().unwrap_or_default()
    }

    /// Schedules the next retention check as soon as possible, without waiting for it.
    pub fn check_retention_soon(&self) {
        self.schedulers.iter().for_each(|scheduler| scheduler.retention.check_soon());
    }

    /// Deletes old segments now, as the periodic check does. Tests with their own clock can call it.
    pub fn delete_old_segments(&self) {
        self.schedulers.iter().for_each(|scheduler| scheduler.retention.check_now());
    }

    /// Compacts all logs that are due, as the cleaner threads do. Tests with their own clock can call it.
    pub fn compact_logs(&self) {
        let now = self.components.registry.clock.monotonic();
        while self.cleaner.clean_dirtiest(&Alarm::default(), now) {}
    }

    /// Syncs the logs that are due, as the flusher's thread does.
    pub fn flush_logs(&self) {
        let Components { dirs, registry, .. } = &self.components;
        dirs.online().for_each(|dir| flusher::flush(dir, registry, &|| false));
    }

    /// Writes all checkpoints now, including Kafka's checkpoint files.
    pub fn checkpoint(&self) {
        for scheduler in &self.schedulers {
            scheduler.checkpoint_logs();
            scheduler.checkpoint_high_watermarks();
        }
    }
}

impl Drop for ReplicaManager {
    fn drop(&mut self) {
        self.halt();
    }
}

impl std::fmt::Debug for ReplicaManager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReplicaManager").field("node", &self.node()).finish_non_exhaustive()
    }
}
