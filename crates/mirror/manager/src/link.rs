//! The *link*: the state that the tasks of one mirror share on one broker.
//!
//! A mirror copies topics, committed offsets and ACLs from a *source* cluster, until a *cutover* makes the
//! topics writable here. Each broker has one [`MirrorLink`] per mirror, and the mirror's tasks are its
//! methods, most of them in other modules. This file has what they all need:
//!
//! - The connections to the source and its latest metadata, which the task `watch_source` refreshes.
//! - A [`LedPartition`] with the progress of each mirrored partition that this broker leads.
//! - This broker's *report* ([`Status`]), which covers those partitions, its groups, and a [`Note`] for
//!   anything that is not copied. No broker knows the whole state, so `merge_other_brokers` adds the reports
//!   of the others.
//! - `alter`, which asks the controller to change the mirror's state in the metadata.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::future::BoxFuture;
use ottla_client::{Client, Error, PeerOptions};
use ottla_coordinator_manager::{Coordinators, ShareStateClient};
use ottla_membership::{broker_client, controller::ActiveController};
use ottla_metadata::ImageCell;
use ottla_metrics::Counter;
use ottla_mirror_core::{
    Action, DOUBT, MirrorProblem, Note, PartitionStatus, Progress, Status, TopicStatus,
    compare::DifferenceKind,
    snapshots::{LeaderCoverage, Snapshots},
};
use ottla_mirror_state::{
    MirrorChange,
    stored::{Mirror, MirroredTopic},
};
use ottla_replica_manager::{Replica, ReplicaManager};
use ottla_types::{Backoff, Clock, Millis, MirrorState, NodeId, TopicPartitionId, millis};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};
use tracing::{info, warn};

use crate::{
    requests,
    source::{Source, SourceMetadata},
};

/// Backoff between two requests for the source's metadata. It grows while the metadata stays the same.
const REFRESH_PAUSE: Backoff = Backoff::from_millis(100, 2_000);
/// Milliseconds for which a cutover reports an ACL that the mirror has deleted.
const RECENT_MS: i64 = 86_400_000;

/// The components of a broker that mirrors use.
pub struct MirrorContext {
    /// Id of this cluster.
    pub cluster_id: Arc<str>,
    /// The metadata that this broker has applied.
    pub image: Arc<ImageCell>,
    /// This broker's replicas.
    pub replicas: Arc<ReplicaManager>,
    /// This broker's group coordinators.
    pub groups: Arc<Coordinators>,
    /// Reads the start offsets of share groups.
    pub share_states: Arc<ShareStateClient>,
    /// Asks the controller to create `__consumer_offsets`. A failure is only logged.
    pub create_offsets_topic: Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>,
    /// Sends this broker's requests to the controller.
    pub controller: ActiveController,
    /// Settings of connections to the other brokers of this cluster.
    pub peers: PeerOptions,
    /// Source of time.
    pub clock: Arc<dyn Clock>,
    /// Returns a random number generator for SASL authentication.
    pub random: fn() -> Box<dyn FnMut() -> u64 + Send>,
}

/// A mirrored partition that this broker leads.
pub(crate) struct LedPartition {
    pub(crate) replica: Arc<Replica>,
    /// Identifies the period of mirroring. See [`MirroredTopic::start_epoch`].
    start_epoch: Option<ottla_types::LeaderEpoch>,
    pub(crate) progress: Mutex<Progress>,
    pub(crate) coverage: Mutex<LeaderCoverage>,
}

impl LedPartition {
    /// Stores a problem, and logs each new kind of failure.
    pub(crate) fn report_problem(&self, problem: MirrorProblem) {
        let before = {
            let mut progress = self.progress.lock();
            let before = progress.reported_problem().cloned();
            progress.record_problem(problem.clone());
            before
        };
        let kind = std::mem::discriminant;
        if problem.is_failure() && before.as_ref().map(kind) != Some(kind(&problem)) {
            warn!("The mirror cannot copy {}: {problem}. See kafka-cluster-mirrors", self.replica.name());
        }
    }
}

/// One mirror on this broker. A change of its settings replaces the link.
pub(crate) struct MirrorLink {
    pub(crate) name: String,
    pub(crate) mirror: Mirror,
    pub(crate) context: Arc<MirrorContext>,
    /// Empty while the settings cannot be used, as with a missing key store.
    pub(crate) source: OnceLock<Arc<Source>>,
    /// The source's last metadata, or the reason why there is none. `None` before the first attempt.
    pub(crate) source_metadata: watch::Sender<Option<Result<Arc<SourceMetadata>, String>>>,
    /// Triggers an early refresh of the source's metadata.
    pub(crate) refresh_requested: Notify,
    pub(crate) led_partitions: Mutex<HashMap<TopicPartitionId, Arc<LedPartition>>>,
    /// The result of the last run that copied topics.
    pub(crate) topics_report: Mutex<Status>,
    /// The result of the last run that copied offsets.
    pub(crate) groups_report: Mutex<Status>,
    /// The result of the last check of the partitions that only the source has.
    pub(crate) missing_report: Mutex<Status>,
    /// Serializes the runs that copy topics, so that an older run cannot undo a newer one.
    pub(crate) topics_lock: tokio::sync::Mutex<()>,
    /// The offsets that wait to be stored. The lock serializes the runs that copy offsets.
    pub(crate) snapshots: tokio::sync::Mutex<Snapshots>,
    /// For each partition of `__consumer_offsets`, the monotonic time of the last snapshot that was stored.
    pub(crate) stored_at: Mutex<BTreeMap<i32, Millis>>,
    pub(crate) copied_bytes: Counter,
    /// Number of offsets that the source has deleted before they were copied.
    pub(crate) skipped_records: Counter,
    /// Monotonic time until which the throttle allows no fetch.
    pub(crate) throttled_until: Mutex<Duration>,
    brokers: Client,
}

impl MirrorLink {
    pub(crate) fn new(name: String, mirror: Mirror, context: Arc<MirrorContext>) -> Self {
        let config = context.replicas.config();
        let listener = &config.listeners.to_brokers;
        Self {
            brokers: broker_client(context.replicas.clone(), context.peers.clone(), listener),
            name,
            mirror,
            context,
            source: OnceLock::new(),
            source_metadata: watch::Sender::new(None),
            refresh_requested: Notify::new(),
            led_partitions: Mutex::default(),
            topics_report: Mutex::default(),
            groups_report: Mutex::default(),
            missing_report: Mutex::default(),
            topics_lock: tokio::sync::Mutex::default(),
            snapshots: tokio::sync::Mutex::default(),
            stored_at: Mutex::default(),
            copied_bytes: Counter::default(),
            skipped_records: Counter::default(),
            throttled_until: Mutex::default(),
        }
    }

    /// Refreshes the source's metadata periodically or on request, and rotates among the source's brokers.
    pub(crate) async fn watch_source(self: Arc<Self>) {
        let mut pause = REFRESH_PAUSE;
        let mut before = None;
        let mut rotated_at = self.context.clock.ticks();
        loop {
            let source_metadata = self.refresh().await.ok();
            if source_metadata != before {
                pause.reset();
            }
            before = source_metadata;
            sleep(pause.next_wait()).await;
            if let Some(source_metadata) = &before {
                let interval_ms = source_metadata.source.settings.topics_ms;
                let _ = timeout(millis(interval_ms), self.refresh_requested.notified()).await;
                let now = self.context.clock.ticks();
                if now.since(rotated_at) >= interval_ms {
                    rotated_at = now;
                    source_metadata.rotate_metadata_broker();
                }
            }
        }
    }

    /// Asks the source for its metadata, and publishes the result.
    pub(crate) async fn refresh(&self) -> Result<Arc<SourceMetadata>, String> {
        let result = Box::pin(self.fetch_source_metadata()).await;
        // Log only when the source becomes reachable or unreachable, not at every attempt.
        match (self.source_metadata.send_replace(Some(result.clone())), &result) {
            (Some(Err(_)), Ok(_)) => info!("The mirror {} reaches its source again", self.name),
            (None | Some(Ok(_)), Err(error)) => warn!("The mirror {} copies nothing: {error}", self.name),
            _ => {}
        }
        result
    }

    async fn fetch_source_metadata(&self) -> Result<Arc<SourceMetadata>, String> {
        let source = match self.source.get() {
            Some(source) => source,
            None => {
                let source = Source::open(&self.name, &self.mirror.values, &self.context)?;
                self.source.get_or_init(|| source)
            }
        };
        source.verified_metadata(Some(&self.mirror.cluster_id)).await.map(Arc::new)
    }

    /// Waits until the source is reachable, and returns its latest metadata.
    pub(crate) async fn wait_for_source_metadata(&self) -> Arc<SourceMetadata> {
        let mut updates = self.source_metadata.subscribe();
        loop {
            let latest = updates.borrow_and_update().clone();
            match latest {
                Some(Ok(latest)) => return latest,
                _ => drop(updates.changed().await),
            }
        }
    }

    pub(crate) fn topics(&self) -> Vec<MirroredTopic> {
        MirroredTopic::all(&self.context.image.get(), &self.name)
    }

    /// True if the settings no longer select this topic.
    pub(crate) fn is_excluded(&self, topic: &MirroredTopic) -> bool {
        self.source.get().is_some_and(|source| !source.settings.selects_topic(&topic.topic.name))
    }

    /// Returns the ACLs that the mirror has deleted within [`RECENT_MS`].
    pub(crate) fn deleted_acls(&self) -> Vec<String> {
        let mut deleted = self.stored().unwrap_or_default().deleted_acls;
        deleted.retain(|(time, _)| self.context.clock.wall().since(Millis(*time)) < RECENT_MS);
        deleted.into_iter().map(|(_, acl)| acl).collect()
    }

    /// True if the mirror is stopped, deleted, or unreadable in the metadata.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stored().is_none_or(|mirror| mirror.is_stopped)
    }

    /// See [`Mirror::has_cut_over`].
    pub(crate) fn has_cut_over(&self) -> bool {
        self.stored().is_none_or(|mirror| mirror.has_cut_over)
    }

    fn stored(&self) -> Option<Mirror> {
        Mirror::find(&self.context.image.get(), &self.name).ok()?
    }

    /// True if this is the active broker with the lowest id, which does the work that is needed only once per
    /// cluster. It is harmless if two brokers briefly do it at the same time.
    pub(crate) fn is_coordinating_broker(&self) -> bool {
        let first = self.context.image.get().brokers.values().find(|it| it.is_active()).map(|it| it.id);
        first == Some(self.context.replicas.node()) && self.context.replicas.has_session()
    }

    /// Returns the partitions of a topic that this broker leads.
    pub(crate) fn led_partitions_of(&self, topic: &MirroredTopic) -> Vec<Arc<LedPartition>> {
        let Some(hosted) = self.context.replicas.topic_by_id(topic.topic.id) else { return Vec::new() };
        let mut led_partitions = self.led_partitions.lock();
        let led = hosted.replicas().filter(|replica| replica.view().is_leader).map(|replica| {
            let new_led_partition = || {
                Arc::new(LedPartition {
                    replica: replica.clone(),
                    start_epoch: topic.start_epoch,
                    progress: Mutex::default(),
                    coverage: Mutex::default(),
                })
            };
            let led = led_partitions.entry(replica.id()).or_insert_with(new_led_partition);
            // The replica was recreated or has been writable, so the previous progress no longer applies.
            if !Arc::ptr_eq(&led.replica, replica) || led.start_epoch < topic.start_epoch {
                *led = new_led_partition();
            }
            led.clone()
        });
        led.collect()
    }

    /// Returns an empty report that only identifies the mirror.
    pub(crate) fn empty_report(&self) -> Status {
        Status {
            name: self.name.clone(),
            servers: self.mirror.values.get("bootstrap.servers").cloned().unwrap_or_default(),
            cluster_id: self.mirror.cluster_id.clone(),
            ..Status::default()
        }
    }

    /// Returns a report with the topics, and with the partitions that this broker leads.
    pub(crate) fn partition_report(&self) -> Status {
        let mut status = self.empty_report();
        for topic in self.topics() {
            let mut partitions = vec![None; topic.topic.partitions.len()];
            for led in self.led_partitions_of(&topic) {
                if let Some(slot) = partitions.get_mut(led.replica.name().partition as usize) {
                    *slot = self.partition_status(&topic, &led);
                }
            }
            let state = topic.state.name().to_owned();
            let is_excluded = self.is_excluded(&topic);
            let entry = TopicStatus { state, partitions, is_in_doubt: topic.is_in_doubt, is_excluded };
            status.topics.insert(topic.topic.name.to_string(), entry);
        }
        status
    }

    pub(crate) fn partition_status(
        &self,
        topic: &MirroredTopic,
        led: &LedPartition,
    ) -> Option<PartitionStatus> {
        let view = led.replica.view();
        let log = led.replica.mirrored_log()?;
        // After a cutover, the mirrored records end where the first epoch with local writes begins.
        let is_own = |epoch| topic.own_epoch.is_some_and(|own| epoch >= own);
        let own_start = log.epochs.entries().iter().find(|(epoch, _)| is_own(*epoch));
        // Without such an epoch, all records are mirrored ones, and a cutover keeps those in flight too.
        let end = if topic.own_epoch.is_some() { view.log_end } else { view.high_watermark };
        let offset = own_start.map_or(end, |(_, start)| *start);
        let progress = led.progress.lock();
        let problem = progress
            .reported_problem()
            .cloned()
            .or(view.has_stale_high_watermark.then_some(MirrorProblem::Unchecked));
        let problem = if topic.state == MirrorState::Mirroring { problem } else { None };
        let is_valid = problem.is_none() && topic.state.follows_source();
        let settled =
            led.coverage.lock().settled.filter(|(epoch, _)| is_valid && *epoch == view.leader_epoch);
        let mut status = PartitionStatus {
            log_start: view.log_start,
            settled: settled.map(|(_, offset)| offset),
            leader_epoch: view.leader_epoch,
            offset,
            last_epoch: log.epochs.epoch_of(offset - 1).unwrap_or(-1),
            problem,
            is_writable: log.is_writable,
            source_start: progress.source_start,
            // A formerly writable topic has run its own retention, and compaction is local too.
            follows_start: topic.start_epoch.is_none()
                && !topic.has_own_retention
                && !led.replica.settings().cleanup_compact,
            stable_offset: view.last_stable_offset,
            has_open_transactions: log.has_open_transactions,
            aborted: log.aborted,
            ..PartitionStatus::default()
        };
        progress.describe(&mut status, self.context.clock.wall());
        Some(status)
    }

    /// Returns this broker's full report: its partitions, its groups and all notes.
    pub(crate) fn describe(&self) -> Status {
        let mut status = self.missing_notes();
        if !self.is_stopped() {
            status.merge(self.topics_report.lock().clone());
            status.merge(self.groups_report.lock().clone());
            let now = self.context.clock.ticks();
            status.snapshot_ages =
                self.stored_at.lock().iter().map(|(at, time)| (*at, now.since(*time))).collect();
            let error = self.source_metadata.borrow().clone().and_then(Result::err);
            status.is_source_down = error.is_some();
            status.notes.extend(error.map(Note::error));
        }
        status.merge(self.partition_report());
        let doubted = status.copied_topics().filter(|(_, topic)| topic.is_in_doubt);
        let doubts = Vec::from_iter(
            doubted.map(|(name, _)| Note::difference(DifferenceKind::Compaction, Some(name), DOUBT)),
        );
        status.notes.extend(doubts);
        Status { deleted_acls: self.deleted_acls(), ..status }
    }

    /// Sends `action` to the other running brokers, and merges their responses into this broker's `status`.
    pub(crate) async fn merge_other_brokers(&self, mut status: Status, action: Action) -> Status {
        let mut others: Vec<NodeId> =
            self.context.image.get().alive_brokers().map(|broker| broker.id).collect();
        others.retain(|id| *id != self.context.replicas.node());
        for (id, response) in requests::query_brokers(&self.brokers, &others, &self.name, action).await {
            match response {
                Ok(reports) => reports.into_iter().for_each(|report| status.merge(report)),
                Err(error) => drop(status.notes.insert(Note::error(format!("broker {id}: {error}")))),
            }
        }
        status
    }

    /// Sends a change to the controller, and waits until this broker's metadata has it.
    pub(crate) async fn alter(&self, change: MirrorChange) -> Result<(), String> {
        let response =
            Box::pin(self.context.controller.send(requests::alter_request(&self.name, change))).await;
        let checked =
            response.map_err(|code| Error::from_code(code, None)).and_then(|it| requests::check(&it));
        checked.map_err(|error| requests::explain(&error))
    }

    /// Replaces a stored report, and logs its new notes.
    pub(crate) fn store_report(&self, stored: &Mutex<Status>, report: &Status) {
        let before = std::mem::replace(&mut *stored.lock(), report.clone());
        for note in report.notes.difference(&before.notes) {
            warn!("The mirror {} is incomplete: {}", self.name, note.text);
        }
    }
}
