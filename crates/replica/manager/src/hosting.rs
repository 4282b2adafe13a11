//! Brings this broker's replicas in line with the metadata image: creates and removes them, and changes their
//! roles and settings.
//!
//! This is the work of `ReplicaManager.applyDelta` in Kafka. For each new image, [`Hosting::apply`] does the
//! following:
//!
//! 1. It stores the image in the *registry*, where requests look up replicas and metadata.
//! 2. It removes the replicas that no longer belong here (`remove`).
//! 3. It creates the missing replicas (`create`, `parallel_create`), and makes each changed one a leader
//!    (`lead`) or a follower.
//! 4. It applies changed broker registrations and topic configurations.
//! 5. It increments the registry's *generation*, which makes fetch sessions check all their partitions, and
//!    passes the collected [`PendingChanges`] to the fetchers and other components.
//!
//! The first image also claims the logs that were loaded at startup. Those that it does not assign to this
//! broker become *stray* directories, which are renamed and left to the operator. Replicas whose disk hangs
//! (`is_stuck`) are skipped, and [`Hosting::resume`] updates them later. `alter_dir` starts moves between log
//! directories.
//!
//! Three states of a replica need special care here:
//!
//! - It has a *loss* if it lacks records that it had synced to disk. If its files contradict their
//!   checkpoint, its log is *closed*: an empty log is used in its place. An unclean election *salvages* such
//!   a log, which opens it without the missing records.
//! - It is *ineligible* while the broker reports it to the controller as offline, to keep it out of the ISR
//!   and prevent its election.
//! - It is a *pending leader* if it is elected, but must compare its log with remote storage before it serves
//!   clients.

mod alter_dir;
mod create;
mod lead;
mod parallel_create;
mod remove;

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use ottla_config::{BrokerConfig, TopicConfig};
use ottla_metadata::{Image, Partition as Assigned, Topic, TopicsDelta};
use ottla_replica_core::{
    Brokers, Event, PartitionSettings,
    hosting::{RemovalReason, may_be_elected},
};
use ottla_storage::Log;
use ottla_types::{NO_LEADER, TopicId, TopicPartition, TopicPartitionId};

use crate::{
    HostedTopic, PendingLeader, Replica,
    components::Components,
    log_dirs::{Dir, startup::LoadedLogs},
    partition::IneligibleReason,
    settings::{log_config, topic_settings},
};

/// Changes that are collected while an image is applied, and passed on once the registry reflects them.
#[derive(Default)]
struct PendingChanges {
    /// Partitions whose fetcher may change.
    following: Vec<TopicPartitionId>,
    /// Leaders that propose an ISR change.
    proposing: Vec<TopicPartitionId>,
    /// Replicated partitions that have no leader.
    leaderless: Vec<TopicPartitionId>,
    /// Replicated partitions that this broker leads after an unclean election.
    unclean: Vec<TopicPartition>,
    /// Leaders that commit nothing for now, because a write that must follow their election has failed, as on
    /// a full disk. See `store_retry`.
    unstored: Vec<Arc<Replica>>,
    /// Pending leaders: elected replicas that may be behind remote storage.
    pending_leaders: Vec<PendingLeader>,
    /// New replicas that have lost records.
    incomplete: Vec<Arc<Replica>>,
    /// New partitions of existing topics.
    added: HashSet<TopicPartitionId>,
}

/// Applies metadata images to this broker's replicas, one image at a time.
pub(crate) struct Hosting {
    components: Components,
    /// Logs without a replica. A future log stays here while the log that it copies may be in an offline
    /// directory. Corrupt logs stay until an operator has dealt with them, and are neither served nor
    /// recreated.
    logs: LoadedLogs,
    /// Partitions whose replica could not be created, because file descriptors ran out or a disk hangs. The
    /// upkeep thread tries again.
    pending_creations: HashSet<TopicPartition>,
    /// Replicas whose removal is postponed because their disks hang.
    pending_removals: Vec<(Arc<Replica>, RemovalReason)>,
    /// Numbers of the directories that AlterReplicaLogDirs has chosen for replicas that do not exist yet.
    preferred_dirs: HashMap<TopicPartition, usize>,
    /// Registered brokers of the image.
    brokers: Brokers,
    /// Number of logs and future logs per directory, while an image is applied. New replicas go to the
    /// directory with the fewest.
    log_counts: Vec<usize>,
    changes: PendingChanges,
    /// Topics that the metadata did not show as tiered at startup, although remote storage has a description
    /// of them. The metadata may be outdated, so their replicas are compared with remote storage before they
    /// lead.
    pub(crate) untiered_with_remote_data: BTreeSet<TopicId>,
    /// True until the first image is applied.
    is_first_image: bool,
    /// True once the replicas are being closed for shutdown. Later images are ignored.
    closed: bool,
}

impl Hosting {
    pub(crate) fn new(components: Components, logs: LoadedLogs) -> Self {
        Self {
            components,
            logs,
            pending_creations: HashSet::new(),
            pending_removals: Vec::new(),
            preferred_dirs: HashMap::new(),
            brokers: Brokers::default(),
            log_counts: Vec::new(),
            changes: PendingChanges::default(),
            untiered_with_remote_data: BTreeSet::new(),
            is_first_image: true,
            closed: false,
        }
    }

    /// Returns the logs without a replica.
    pub(crate) fn unhosted(&self) -> &LoadedLogs {
        &self.logs
    }

    /// Applies an image and its configuration. Updates only what has changed.
    pub(crate) fn apply(&mut self, image: &Arc<Image>, config: &Arc<BrokerConfig>) {
        if self.closed {
            return;
        }
        let Components { registry, throttles, fetchers, moves, alter_partition, .. } =
            self.components.clone();
        // The registry gets the image first, because the requests that the changes wake up look there to find
        // out why a partition is gone, or which broker leads it now.
        let before = registry.replace_image(image);
        let reconfigured = registry.replace_config(config);
        let delta = TopicsDelta::between(&before, image);
        if self.is_first_image {
            self.keep_duplicates_as_strays(image);
        }
        let brokers_changed = !Arc::ptr_eq(&before.brokers, &image.brokers);
        if reconfigured {
            throttles.set_rates(&config.replication_throttle);
            fetchers.set_fetchers(config.replica_fetch.fetchers);
            moves.wake();
        }
        if brokers_changed {
            self.brokers = Brokers::of(image);
        }
        if !delta.is_empty() {
            self.apply_topics(&delta);
        }
        if brokers_changed {
            // This event can complete acknowledgements. It comes after the deletions, so that appends to
            // removed replicas fail instead of being acknowledged.
            for replica in alter_partition.leaders().iter().filter(|replica| !replica.is_stuck()) {
                replica.on(Event::Brokers(self.brokers.clone()));
            }
            fetchers.update_brokers(image);
        }
        if reconfigured || !Arc::ptr_eq(&before.configs, &image.configs) {
            self.apply_topic_configs(&before, image, reconfigured);
        }
        if std::mem::take(&mut self.is_first_image) {
            self.keep_unassigned_as_strays();
        }
        if brokers_changed || !delta.is_empty() {
            registry.next_generation();
        }
        self.report_changes();
    }

    /// Logs the collected [`PendingChanges`], and passes them to the components that act on them.
    fn report_changes(&mut self) {
        let PendingChanges { following, proposing, leaderless, unclean, unstored, pending_leaders, .. } =
            std::mem::take(&mut self.changes);
        if let Some(first) = unclean.first() {
            tracing::warn!(
                "Partitions that this broker leads after an unclean election: {}, such as {first}. This is \
                 normal after a crash of all replicas. The controller's log says whether the election may have \
                 discarded committed records",
                unclean.len()
            );
        }
        if let Some(first) = unstored.first() {
            tracing::warn!(
                "Partitions whose election this broker cannot store: {}, such as {}. Those with several replicas \
                 commit no records until the disk has free space",
                unstored.len(),
                first.name
            );
        }
        // Request the retry only now that the replicas are in the registry, because a retry that ran earlier
        // would not have found a new one.
        unstored.iter().for_each(|replica| replica.location().dir.store_retry.retry_unless(false));
        proposing.into_iter().for_each(|id| self.components.alter_partition.propose(id));
        self.components.leaderless.add(leaderless);
        pending_leaders.into_iter().for_each(|leader| self.components.new_pending_leaders.add(leader));
        self.components.fetchers.follow_leaders(following);
    }

    /// Tries again to create the replicas that could not be created earlier.
    pub(crate) fn retry_pending_creations(&mut self) {
        if self.pending_creations.is_empty() || self.closed {
            return;
        }
        let refused = std::mem::take(&mut self.pending_creations);
        let topics: HashSet<_> = refused.iter().map(|name| &name.topic).collect();
        let image = self.components.registry.image();
        // Each topic is passed as its own previous state, so that existing replicas stay unchanged.
        let topics = topics.into_iter().filter_map(|name| image.topic(name));
        self.host_topics(topics.map(|topic| (Some(topic), topic)));
        self.components.registry.next_generation();
        self.report_changes();
    }

    /// Applies the roles of a directory's incomplete replicas again, which repeats their failed salvages.
    pub(crate) fn retry_salvages(&mut self, dir: &Dir) {
        if self.closed {
            return;
        }
        let mut topics = HashSet::new();
        self.components.registry.each_in(dir, |it| topics.extend(it.view().has_loss.then_some(it.topic_id)));
        let image = self.components.registry.image();
        self.host_topics(
            topics.into_iter().filter_map(|id| image.topic_by_id(id)).map(|topic| (None, topic)),
        );
        self.components.registry.next_generation();
        self.report_changes();
    }

    /// Puts the replicas of a directory back into service after its disk has hung, and applies the metadata
    /// changes that they have missed. If the disk hangs again meanwhile, they stay out of service until the
    /// next call.
    pub(crate) fn resume(&mut self, dir: &Dir) {
        let Components { registry, assignments, .. } = self.components.clone();
        if self.closed {
            dir.activity.recover(|| ());
            return;
        }
        let image = registry.image();
        let mut replicas = Vec::new();
        registry.each_in(dir, |replica| replicas.push(Arc::clone(replica)));
        let topics: HashSet<TopicId> = replicas.iter().map(|replica| replica.topic_id).collect();
        // Requests are served only after this step, in which former leaders learn that they were replaced.
        let is_healthy = dir.activity.recover(|| {
            // Configuration changes were skipped during the hang, so apply the settings of all topics.
            self.apply_topic_configs(&image, &image, true);
            // Without a previous state, the role of every partition is applied again.
            self.host_topics(topics.into_iter().filter_map(|id| Some((None, image.topic_by_id(id)?))));
        });
        if is_healthy {
            tracing::info!(
                "Log dir {} answers again. Its replicas are back in service and rejoin the ISR",
                dir.path().display()
            );
        }
        for (replica, reason) in std::mem::take(&mut self.pending_removals) {
            self.remove(&replica, reason);
        }
        if !is_healthy {
            // The replicas must stay ineligible, because the failover marks them only once for each hang.
            replicas.clear();
        }
        // Skip the retired replicas: a log that was elected during the hang and has been salvaged has a new
        // replica (see `salvage_if_elected`).
        for replica in replicas.into_iter().filter(|replica| replica.is_in_service()) {
            assignments.set_ineligible(&replica, IneligibleReason::Hang, false);
            // The fetchers have stopped fetching these replicas during the hang.
            self.changes.following.push(replica.id());
        }
        registry.next_generation();
        self.report_changes();
    }

    fn apply_topics(&mut self, delta: &TopicsDelta) {
        self.remove_replicas(delta);
        let created = delta.created.iter().map(|topic| (None, topic));
        self.host_topics(created.chain(delta.changed.iter().map(|(before, topic)| (Some(before), topic))));
    }

    /// Creates and changes the replicas of topics. Each topic comes with its previous state, if it existed
    /// before.
    fn host_topics<'a>(&mut self, topics: impl Iterator<Item = (Option<&'a Arc<Topic>>, &'a Arc<Topic>)>) {
        self.log_counts.clear();
        let hosted: Vec<_> = topics.map(|(before, topic)| self.host_topic(before, topic)).collect();
        let mut loaded = Vec::new();
        if self.is_first_image {
            loaded.extend(hosted.iter().flat_map(HostedTopic::replicas).cloned());
        }
        self.components.registry.replace(hosted);
        // Report the corruption that was found at startup, while the producer state was rebuilt.
        loaded.iter().for_each(|replica| replica.report_corruption());
        // The scrubber thread updates the eligibility of replicas with a loss, and looks them up in the
        // registry. It is therefore notified only now, also of a replica whose election has already cleared
        // its loss.
        for replica in self.changes.incomplete.drain(..) {
            replica.location().dir.loss_changed(replica.id());
        }
    }

    /// Counts the logs of each directory, unless they were already counted for the current change.
    fn count_logs(&mut self) {
        if !self.log_counts.is_empty() {
            return;
        }
        let Components { registry, dirs, moves, .. } = &self.components;
        let mut counts = vec![0; dirs.opened().len()];
        if counts.len() > 1 {
            registry.each(|replica| counts[replica.location().dir.number] += 1);
            let futures = moves.list().into_iter().filter_map(|replica| replica.future_log());
            futures.for_each(|future| counts[future.dir.number] += 1);
        }
        self.log_counts = counts;
    }

    /// Creates the missing replicas of one topic, and applies the role of each partition that has changed
    /// since `before`. Returns the topic's new entry for the registry.
    fn host_topic(&mut self, before: Option<&Arc<Topic>>, topic: &Arc<Topic>) -> HostedTopic {
        let registry = Arc::clone(&self.components.registry);
        let hosted = registry.topic_by_id(topic.id);
        let settings =
            topic_settings(&registry.config(), &topic.name, registry.image().topic_config(&topic.name));
        let traffic = hosted.as_ref().map(|topic| Arc::clone(&topic.traffic)).unwrap_or_default();
        self.create_logs_in_parallel(topic, hosted.as_deref(), &settings);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for (number, assigned) in topic.iter() {
            let existing = hosted.as_ref().and_then(|topic| topic.partition(number)).cloned();
            // A salvage retires the replica, which is then created again below from the salvaged log.
            let existing = existing.filter(|replica| !self.salvage_if_elected(replica, assigned));
            let is_new = existing.is_none();
            let replica = if assigned.is_replica(registry.node) {
                existing.or_else(|| self.create(topic, &traffic, number, assigned, &settings))
            } else {
                None
            };
            // The partition was added to an existing topic.
            if before.is_some_and(|before| number >= before.partition_count()) {
                self.changes.added.insert(TopicPartitionId { topic: topic.id, partition: number });
            }
            let before = before.and_then(|topic| topic.partition(number));
            // Apply the role if the replica is new or its partition has changed, unless its disk hangs.
            if let Some(replica) = replica.as_ref().filter(|replica| !replica.is_stuck())
                && (is_new || before.is_none_or(|before| !Arc::ptr_eq(before, assigned)))
            {
                self.apply_role(replica, assigned, &settings);
                self.check_dir(replica, assigned);
                if before.is_some_and(|before| removes_needed_copy(before, assigned, &settings)) {
                    // Start the sync without waiting for it.
                    drop(replica.request_sync());
                }
            }
            partitions.push(replica);
        }
        if self.logs.found.is_empty() {
            self.logs.found.shrink_to_fit();
        }
        HostedTopic { name: Arc::clone(&topic.name), id: topic.id, traffic, partitions }
    }

    fn partition_settings(&self, settings: &TopicConfig, partition: i32) -> PartitionSettings {
        PartitionSettings {
            cutover: settings.mirror_cutover.filter(|cutover| partition < cutover.partitions),
            mirror: settings.mirror.as_ref().map(|mirror| mirror.state),
            was_writable: settings.mirror.as_ref().is_some_and(|mirror| mirror.start_epoch.is_some()),
            min_insync_replicas: settings.min_insync_replicas,
            replica_lag_time_max_ms: self.components.registry.config().replica_lag_time_max_ms,
        }
    }

    /// Reports the log's directory to the controller if the controller has assigned another one.
    fn check_dir(&self, replica: &Replica, assigned: &Assigned) {
        let reported_dir = replica.reported_dir();
        let assigned = assigned.directory_of(self.components.registry.node);
        let (Some(reported_dir), Some(assigned)) = (reported_dir, assigned) else { return };
        if reported_dir == assigned || replica.is_offline() {
            return;
        }
        let future = replica.with(|state| state.future.clone());
        // If the replica is already moving to the assigned directory, there is nothing to correct, unless the
        // replica must be ineligible.
        if replica.is_ineligible() || future.is_none_or(|future| future.dir.id() != Some(assigned)) {
            self.components.assignments.report(replica);
        }
    }

    /// Makes a replica lead or follow, as the image says.
    fn apply_role(&mut self, replica: &Arc<Replica>, assigned: &Assigned, settings: &TopicConfig) {
        let before = replica.view();
        let leader_epoch = assigned.leader_epoch;
        let node = self.components.registry.node;
        let leads = assigned.leader == node;
        replica.with(|state| {
            state.is_adding_replica = assigned.adding_replicas_catching_up().any(|adding| adding == node);
            state.is_eligible = assigned.is_eligible(node);
        });
        let is_closed = before.has_loss && replica.location().reader.loss_description().is_some();
        if leads && is_closed {
            // A closed log, whose files contradict their checkpoint, cannot lead. Either the controller has
            // not learned yet that the replica is ineligible, or the salvage has failed.
            replica.on(Event::Follow { leader: NO_LEADER, leader_epoch });
        } else if leads {
            let is_new = before.leader != assigned.leader;
            let term = self.leader_term(replica, assigned, settings);
            if is_new && term.recovering && assigned.replicas.len() > 1 {
                self.changes.unclean.push(replica.name.clone());
            }
            self.lead_or_await_remote_check(replica, assigned, term);
        } else {
            replica.on(Event::Follow { leader: assigned.leader, leader_epoch });
        }
        let needs_report = assigned.replicas.len() > 1 || is_closed;
        if !assigned.has_leader() && needs_report && leader_epoch != before.leader_epoch {
            self.changes.leaderless.push(replica.id());
        }
        let has_new_role =
            (leads, assigned.leader, leader_epoch) != (before.is_leader, before.leader, before.leader_epoch);
        // A replica in a failed directory is also passed to the fetchers again, because the fetcher of an
        // idle partition does not notice the failure, and its fetches would bring the replica back into the
        // ISR.
        if has_new_role || replica.location().dir.is_offline() {
            self.changes.following.push(replica.id());
        }
    }

    /// Applies the configuration of the topics that the image changed, or of all topics.
    fn apply_topic_configs(&self, before: &Image, image: &Image, all: bool) {
        let registry = &self.components.registry;
        for topic in registry.topics() {
            let values = image.topic_config(&topic.name);
            if !all && Arc::ptr_eq(before.topic_config(&topic.name), values) {
                continue;
            }
            let settings = topic_settings(&registry.config(), &topic.name, values);
            for replica in topic.replicas().filter(|replica| !replica.is_stuck()) {
                let was_tiered = replica.tiering().is_some();
                replica.settings.store(Arc::clone(&settings));
                let config = log_config(&settings, replica.name.partition);
                replica.with(|state| state.log.as_mut().map(|log| log.update_config(config)));
                replica
                    .on(Event::SettingsChanged(self.partition_settings(&settings, replica.name.partition)));
                replica.drop_remote_if_switched_off(was_tiered);
            }
        }
    }

    /// Stops applying images. Returns the broker epoch for the clean shutdown files, and the logs without a
    /// replica.
    ///
    /// The epoch tells the next startup that no replica has lost records. In two cases it is -1, which makes
    /// no replica of this broker eligible:
    ///
    /// - A replica still lacks records that it has lost.
    /// - A corrupt replica is still in the ISR or the ELR. It is recreated empty once an operator has moved
    ///   its log away, and must then not be elected.
    pub(crate) fn close(&mut self, broker_epoch: i64) -> (i64, Vec<(Arc<Dir>, Log)>) {
        self.closed = true;
        let mut has_loss = self.logs.has_loss();
        self.components.registry.each(|replica| has_loss |= replica.has_lost_records());
        let LoadedLogs { found, duplicates, futures, corrupt, .. } = std::mem::take(&mut self.logs);
        let image = self.components.registry.image();
        let node = self.components.registry.node;
        let lost = has_loss || corrupt.iter().any(|name| may_be_elected(node, broker_epoch, name, &image));
        let found = found.into_values().chain(duplicates).map(|(dir, found)| (dir, found.log));
        (if lost { -1 } else { broker_epoch }, found.chain(futures.into_values()).collect())
    }
}

/// True if a reassignment removes an in-sync replica, and few remain. The log must then be synced, because
/// acknowledgements have relied on the removed replica, and Kafka's controllers do not wait for a sync.
fn removes_needed_copy(before: &Assigned, after: &Assigned, settings: &TopicConfig) -> bool {
    after.isr.len() < settings.min_insync_replicas.max(2)
        && before.isr.iter().any(|node| !after.is_replica(*node))
}
