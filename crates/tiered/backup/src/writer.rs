//! The task that periodically writes this broker's share of the cluster's backup to the bucket.
//!
//! The backup consists of *sections* ([`BackupSection`]), each with one writer at a time. Each write of a
//! section creates a new object, a *generation*, and the newest one is current. The task runs one *round* per
//! backup interval, in which it confirms that this cluster still owns the bucket, lists the backup, and
//! uploads those of these sections that have changed, in this order:
//!
//! | Section | Contents |
//! |---|---|
//! | `Settings` | this broker's topic defaults and security settings |
//! | `Starts` | the log start offsets of the tiered partitions that it leads or has led |
//! | `Offsets` | the *positions* (committed offsets) in each `__consumer_offsets` partition that it leads |
//! | `Sources` | the last stable offsets of its compacted partitions, for rewinding Kafka Connect |
//! | `Ends` | its log end offsets, which tell a restore whether the output for those positions survived |
//! | `MetadataCopy`, `Metadata` | the cluster metadata, if it leads `__remote_log_metadata-0` |
//! | `Valid` | the names of its objects that are still current; written in every round |
//!
//! The round ends by deleting old generations. Between rounds, `early` writes the changes that clients wait
//! for. Each *incarnation* of a cluster, its lifetime from a format or a restore on, has its own backup,
//! which is named after the topic id of `__remote_log_metadata`.

mod early;
mod generations;

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use ottla_coordinator_manager::{Coordinators, ShareStateClient};
use ottla_membership::controller::ActiveController;
use ottla_metadata::{Image, ImageCell, Security};
use ottla_net::blocking::block_in_place;
use ottla_replica_manager::ReplicaManager;
use ottla_service::{Task, run_while};
use ottla_tiered_core::backup::{
    generations::Generations,
    object::{BackupObjectName, BackupSection},
};
use ottla_tiered_manager::Tiering;
use ottla_types::{Clock, LeaderEpoch, Millis, NodeId, OFFSETS_TOPIC, REMOTE_METADATA_TOPIC, TopicId};

use crate::{
    BackupCounts, compacted,
    contents::{self, LogStarts},
    health::{Health, Outcome},
    objects::{self, BackupObjects},
    positions,
};

/// Number of partitions of `__consumer_offsets` that are collected and written at a time. Others wait.
const PARALLEL_SHARDS: usize = 8;
/// Maximum delay before the next round if the last one failed or was incomplete, or if the backup has no
/// metadata yet.
const RETRY: Duration = Duration::from_secs(5);

/// The broker components that backups depend on.
pub struct BackupDependencies {
    /// Tiered storage, which has the bucket and knows its owner.
    pub tiering: Arc<Tiering>,
    /// The cluster's id.
    pub cluster_id: Arc<str>,
    /// This broker's replica manager, which also has the metadata and the configuration.
    pub replicas: Arc<ReplicaManager>,
    /// The metadata that the replicas have applied.
    pub image: Arc<ImageCell>,
    /// This broker's group coordinators.
    pub groups: Arc<Coordinators>,
    /// The client of the share coordinators.
    pub share_states: Arc<ShareStateClient>,
    /// Confirms that this broker's metadata is current.
    pub controller: ActiveController,
    /// Counters for the metrics endpoint.
    pub counts: Arc<BackupCounts>,
    /// Source of time.
    pub clock: Arc<dyn Clock>,
}

/// Starts the tasks that back up the cluster's state and the compacted topics, each in a round every
/// `ottla.remote.backup.interval.ms`. Shutdown does not wait for the bucket.
pub fn start(deps: BackupDependencies) -> [Task; 2] {
    let deps = Arc::new(deps);
    [Task::start("backups", run(Arc::clone(&deps))), Task::start("compacted-backups", compacted::run(deps))]
}

async fn run(deps: Arc<BackupDependencies>) {
    let Ok(interval_ms) = u64::try_from(deps.replicas.config().remote.backup_interval_ms) else { return };
    let interval = Duration::from_millis(interval_ms);
    let counts = &deps.counts;
    let mut state = WriterState::default();
    let mut health = Health::default();
    loop {
        let mut pause = interval.min(RETRY);
        let at = deps.clock.wall();
        let seen = early::UrgentMetadata::from_image(&deps.image.get());
        let incarnation = deps.replicas.image().topic(REMOTE_METADATA_TOPIC).map(|topic| topic.id);
        if let Some(incarnation) = incarnation {
            if state.incarnation != incarnation {
                state = WriterState { incarnation, since: at, ..WriterState::default() };
            }
            // The response to a group's first commit in a topic is delayed until the commit is backed up.
            // This round stores the commits that are waiting now, and dropping `waiting` below releases their
            // responses.
            let waiting = deps.groups.first_commits().take();
            let round = Box::pin(round(&deps, &mut state, at));
            // The round is abandoned as soon as this broker loses its controller session.
            let outcome = match run_while(|| deps.replicas.has_session(), round).await {
                Some(outcome) => outcome.unwrap_or_else(Outcome::Failed),
                None => Outcome::Incomplete(
                    "this broker has no controller session. Check its connection to the controllers".into(),
                ),
            };
            deps.groups.first_commits().set_backup_healthy(!matches!(outcome, Outcome::Failed(_)));
            drop(waiting);
            if matches!(outcome, Outcome::Complete) {
                pause = interval;
                counts.complete_at.set(at.0);
            }
            if health.record(outcome, deps.clock.ticks()) {
                counts.errors.add(1);
            }
        }
        early::store_until_round(&deps, &mut state, seen, pause).await;
    }
}

/// The state that is kept between rounds.
#[derive(Default)]
struct WriterState {
    incarnation: TopicId,
    /// Wall-clock time of the first round. An object that is newer and has this broker's leader epoch was
    /// written by this process, so it can be deleted without checking for a newer format.
    since: Millis,
    /// The newest object of each section, with the hash of its entries.
    written: HashMap<BackupSection, (BackupObjectName, u64)>,
    /// Log start offsets, including those of partitions that this broker no longer leads, because their new
    /// leaders may not have written them yet. `None` until the offsets that this broker wrote before its last
    /// restart have been read from the bucket.
    starts: Option<LogStarts>,
    /// True if the backup has metadata, from any broker. A restore needs it.
    has_metadata: bool,
    /// The ACLs and users in the metadata that this broker has stored last.
    security: Arc<Security>,
    /// Number of rounds so far.
    rounds: u64,
}

/// Writes the sections that have changed, and deletes their oldest generations.
async fn round(deps: &BackupDependencies, state: &mut WriterState, at: Millis) -> Result<Outcome, String> {
    state.rounds += 1;
    let round = Round::begin(deps, state, at).await?;
    state.written.clear();
    let outcome = round.write_all(state).await;
    state.has_metadata = round.listed.newest(BackupSection::Metadata).is_some()
        || state.written.contains_key(&BackupSection::Metadata);
    // Old objects are deleted after a failure too. Otherwise one failing section would let them pile up.
    let deleted = round.delete_replaced(state).await;
    let outcome = outcome?;
    deleted?;
    if !state.has_metadata {
        let why = format!("the backup has no metadata. Check the leader of {REMOTE_METADATA_TOPIC}-0");
        return Ok(Outcome::Incomplete(why));
    }
    Ok(outcome)
}

/// Returns the partitions of a topic that this broker leads, in order, with their leader epochs.
fn led_partitions(deps: &BackupDependencies, image: &Image, topic: &str) -> Vec<(i32, LeaderEpoch)> {
    let partitions = image.topic(topic).into_iter().flat_map(|topic| topic.iter());
    let led = partitions.filter(|(_, partition)| partition.leader == deps.replicas.node());
    led.map(|(index, partition)| (index, partition.leader_epoch)).collect()
}

/// One run of the backup, with the listing of the bucket that it works from.
struct Round<'a> {
    deps: &'a BackupDependencies,
    incarnation: TopicId,
    /// The objects of the backup before this round.
    listed: Generations,
    at: Millis,
    number: u64,
    /// The objects that were up to date in the previous round.
    previously_written: HashMap<BackupSection, (BackupObjectName, u64)>,
}

impl<'a> Round<'a> {
    /// Confirms the bucket's owner, and lists the backup.
    async fn begin(deps: &'a BackupDependencies, state: &WriterState, at: Millis) -> Result<Self, String> {
        deps.tiering.owner().confirm().await?;
        let incarnation = state.incarnation;
        let listed = Generations(objects::list(deps.tiering.bucket(), incarnation).await?);
        let previously_written = state.written.clone();
        Ok(Self { deps, incarnation, listed, at, number: state.rounds, previously_written })
    }

    fn objects(&self) -> BackupObjects<'_> {
        BackupObjects {
            bucket: self.deps.tiering.bucket(),
            incarnation: self.incarnation,
            names: &self.listed.0,
        }
    }

    /// Writes a section that belongs to this broker. It has no leader, so its epoch is 0.
    async fn store_own(
        &self,
        section: fn(NodeId) -> BackupSection,
        entries: Vec<Bytes>,
        state: &mut WriterState,
    ) -> Result<(), String> {
        let section = section(self.deps.replicas.node());
        state.written.insert(section, self.store(section, 0, &entries, false).await?);
        Ok(())
    }

    /// Writes all sections. The metadata follows the other contents, because it makes a new backup visible to
    /// a restore.
    async fn write_all(&self, state: &mut WriterState) -> Result<Outcome, String> {
        let image = self.deps.replicas.image();
        let settings = block_in_place(|| contents::Settings::from_config(&self.deps.replicas.config()));
        self.store_own(BackupSection::Settings, vec![settings.encode()], state).await?;
        let starts = self.update_log_starts(&image, &mut state.starts).await?;
        self.store_own(BackupSection::Starts, starts, state).await?;

        let outcome = self.write_positions(&image, state).await?;

        // Only the leader of `__remote_log_metadata-0` writes the metadata.
        let first = led_partitions(self.deps, &image, REMOTE_METADATA_TOPIC).first().copied();
        if let Some((0, epoch)) = first {
            self.store_metadata(&image, epoch, state).await?;
        }

        // Record which objects are still current, because unchanged ones keep their old timestamps.
        let names: Vec<Bytes> = state.written.values().map(|(name, _)| name.to_string().into()).collect();
        let valid = BackupSection::Valid(self.deps.replicas.node());
        state.written.insert(valid, (self.put(valid, 0, &names).await?, 0));
        Ok(outcome)
    }

    /// Brings the known log starts up to date, and returns their entries.
    async fn update_log_starts(
        &self,
        image: &Image,
        cached: &mut Option<LogStarts>,
    ) -> Result<Vec<Bytes>, String> {
        let mut starts = match cached.take() {
            Some(starts) => starts,
            None => {
                let section = BackupSection::Starts(self.deps.replicas.node());
                let stored = self.objects().newest(section, contents::decode_starts, &mut Vec::new()).await?;
                stored.map(|(_, starts)| starts).unwrap_or_default()
            }
        };
        Ok(block_in_place(|| {
            starts.retain(|id, _| image.topic_by_id(id.topic).is_some());
            self.deps.replicas.each(|replica| {
                let view = replica.view();
                if view.is_leader && view.local_start > 0 && replica.settings().tiering.is_some() {
                    contents::raise_log_starts(&mut starts, replica.id(), view.log_start..view.local_start);
                }
            });
            contents::encode_starts(cached.insert(starts))
        }))
    }

    /// Stores the positions in these partitions of `__consumer_offsets`.
    async fn store_shards(
        &self,
        shards: &[(i32, LeaderEpoch)],
        state: &mut WriterState,
    ) -> Result<Outcome, String> {
        let mut outcome = Outcome::Complete;
        for batch in shards.chunks(PARALLEL_SHARDS) {
            let running: Vec<_> =
                batch.iter().map(|&(shard, epoch)| self.store_offsets(shard, epoch)).collect();
            let results = join_all(running).await;
            for ((shard, _), result) in batch.iter().zip(results) {
                match result? {
                    Some(stored) => _ = state.written.insert(stored.0.section, stored),
                    None => {
                        outcome = Outcome::Incomplete(format!(
                            "the groups of {OFFSETS_TOPIC}-{shard} are not responding. Check its replicas, \
                             and the share coordinators"
                        ));
                    }
                }
            }
        }
        Ok(outcome)
    }

    /// Writes the positions of consumers, and then the log end offsets, which thus include all output for
    /// those positions.
    async fn write_positions(&self, image: &Image, state: &mut WriterState) -> Result<Outcome, String> {
        let outcome = self.store_shards(&led_partitions(self.deps, image, OFFSETS_TOPIC), state).await?;
        if let Some(entries) = positions::collect_sources(self.deps) {
            self.store_own(BackupSection::Sources, entries, state).await?;
        }
        let mut existing_objects = self.listed.0.clone();
        existing_objects.extend(state.written.values().map(|(name, _)| *name));
        let Some(entries) = positions::collect_ends(self.deps, &existing_objects).await else {
            let why = "no controller confirmed that this broker's metadata is current. Check the \
                controllers. With an authorizer, allow Describe on the cluster for the brokers' \
                principal";
            return Ok(Outcome::Incomplete(why.into()));
        };
        self.store_own(BackupSection::Ends, entries, state).await?;
        Ok(outcome)
    }

    /// Stores the positions in a partition of `__consumer_offsets`. Returns `None` if a coordinator does not
    /// respond.
    async fn store_offsets(
        &self,
        shard: i32,
        epoch: LeaderEpoch,
    ) -> Result<Option<(BackupObjectName, u64)>, String> {
        let Some(entries) = positions::collect_groups(self.deps, shard).await? else { return Ok(None) };
        self.store(BackupSection::Offsets(shard), epoch, &entries, false).await.map(Some)
    }

    /// Stores the metadata twice, so that a single corrupt object loses no metadata change.
    async fn store_metadata(
        &self,
        image: &Image,
        epoch: LeaderEpoch,
        state: &mut WriterState,
    ) -> Result<(), String> {
        // If the cluster's metadata was rolled back, for example, it must not replace the newer backup.
        if let Some(reason) = self.deps.tiering.owner().hold_reason() {
            return Err(format!("the metadata backup is not updated, because {reason}"));
        }
        let settings = block_in_place(|| contents::Settings::from_config(&self.deps.replicas.config()));
        let entries = block_in_place(|| contents::encode_metadata(&self.deps.cluster_id, image, &settings))?;
        // A client that changes ACLs or users waits for a newer object. One must therefore be written even if
        // the contents are unchanged, which happens if the change reverts one that was never backed up.
        let is_awaited = !Arc::ptr_eq(&state.security, &image.security);
        for section in [BackupSection::MetadataCopy, BackupSection::Metadata] {
            state.written.insert(section, self.store(section, epoch, &entries, is_awaited).await?);
        }
        state.security = Arc::clone(&image.security);
        Ok(())
    }
}
