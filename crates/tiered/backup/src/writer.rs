//! The task that writes this broker's parts of the backup, in rounds.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use ottla_bucket::Bucket;
use ottla_coordinator_manager::Coordinators;
use ottla_groups::{CommittedOffset, ListGroups, OffsetFetch, Record};
use ottla_metadata::Image;
use ottla_net::blocking::{block_in_place, block_in_place_if};
use ottla_replica_manager::ReplicaManager;
use ottla_service::Task;
use ottla_types::{Clock, LeaderEpoch, Millis, OFFSETS_TOPIC, REMOTE_METADATA_TOPIC, TopicId};
use tokio::time::timeout;
use tracing::warn;

use crate::{
    BackupCounts,
    contents::{self, Starts},
    health::{Health, Outcome},
    object::{MAX_OBJECT_BYTES, Name, Part, one_backup},
};

/// Number of partitions of `__consumer_offsets` that are collected and written at a time. Others wait.
const PARALLEL_SHARDS: usize = 8;
/// Longest wait for the offsets of one such partition. Afterwards, the round leaves the partition out.
const SHARD_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of entries that an async worker encodes. With more, another thread takes its tasks.
const MANY_ENTRIES: usize = 500;
/// Longest pause after a round that has left a partition out, and while the backup has no metadata.
const RETRY: Duration = Duration::from_secs(5);

/// The parts of a broker that backups need.
pub struct BackupParts {
    /// The bucket of tiered storage.
    pub bucket: Arc<Bucket>,
    /// The cluster's id.
    pub cluster_id: Arc<str>,
    /// This broker's replica manager, which also has the metadata and the configuration.
    pub replicas: Arc<ReplicaManager>,
    /// This broker's group coordinators.
    pub groups: Arc<Coordinators>,
    /// Counters for the page of metrics.
    pub counts: Arc<BackupCounts>,
    /// Source of time.
    pub clock: Arc<dyn Clock>,
}

/// Starts a round every `ottla.remote.backup.interval.ms`. A stop does not wait for the bucket.
pub fn start(parts: BackupParts) -> Task {
    Task::start("backups", run(parts))
}

async fn run(parts: BackupParts) {
    let Ok(interval_ms) = u64::try_from(parts.replicas.config().remote.backup_interval_ms) else { return };
    let interval = Duration::from_millis(interval_ms);
    let counts = &parts.counts;
    let mut memory = Memory::default();
    let mut health = Health::default();
    loop {
        let mut pause = interval.min(RETRY);
        let at = parts.clock.wall();
        let incarnation = parts.replicas.image().topic(REMOTE_METADATA_TOPIC).map(|topic| topic.id);
        if let Some(incarnation) = incarnation {
            if memory.incarnation != incarnation {
                memory = Memory { incarnation, ..Memory::default() };
            }
            let outcome = round(&parts, &mut memory, at).await.unwrap_or_else(Outcome::Failed);
            if memory.has_metadata && !matches!(outcome, Outcome::Incomplete(_)) {
                pause = interval;
            }
            if matches!(outcome, Outcome::Complete) {
                counts.complete_at.set(at.0);
            }
            if health.note(outcome, parts.clock.ticks()) {
                counts.errors.add(1);
            }
        }
        tokio::time::sleep(pause).await;
    }
}

/// Facts that one round leaves to the next.
#[derive(Default)]
struct Memory {
    incarnation: TopicId,
    /// The newest object of each part, with the hash of its entries.
    written: HashMap<Part, (Name, u64)>,
    /// Log starts, also of partitions that this broker has led earlier. Their next leaders may not have
    /// written them yet. `None` until those of the previous process are read.
    starts: Option<Starts>,
    /// True if the backup has metadata, from any broker. A restore needs it.
    has_metadata: bool,
}

/// Writes the parts that have changed, and deletes their older objects.
async fn round(parts: &BackupParts, memory: &mut Memory, at: Millis) -> Result<Outcome, String> {
    let dir = one_backup(parts.bucket.prefix(), memory.incarnation);
    let objects = parts.bucket.list(&dir).await.map_err(|error| error.to_string())?;
    let listed: Vec<Name> =
        objects.iter().filter_map(|object| Name::parse(object.name.strip_prefix(dir.as_str())?)).collect();
    let round = Round { parts, dir, listed, at, before: std::mem::take(&mut memory.written) };
    let outcome = round.write_all(memory).await;
    memory.has_metadata =
        round.newest(Part::Metadata).is_some() || memory.written.contains_key(&Part::Metadata);
    // Old objects are deleted after a failure too. Otherwise one failing part would let them pile up.
    let mut replaced = Vec::new();
    for old in &round.listed {
        if memory.written.get(&old.part).is_some_and(|(newest, _)| old < newest) {
            replaced.push(round.path(old));
        }
    }
    let replaced: Vec<&str> = replaced.iter().map(String::as_str).collect();
    let deleted = parts.bucket.delete(&replaced).await;
    let outcome = outcome?;
    deleted.map_err(|error| error.to_string())?;
    if !memory.has_metadata {
        let why = format!("the backup has no metadata. Check the leader of {REMOTE_METADATA_TOPIC}-0");
        return Ok(Outcome::Incomplete(why));
    }
    Ok(outcome)
}

struct Round<'a> {
    parts: &'a BackupParts,
    dir: String,
    /// The objects of the backup before this round.
    listed: Vec<Name>,
    at: Millis,
    /// The objects that were up to date in the previous round.
    before: HashMap<Part, (Name, u64)>,
}

impl Round<'_> {
    /// Writes the metadata after the other parts, because it makes a new backup visible to a restore.
    async fn write_all(&self, memory: &mut Memory) -> Result<Outcome, String> {
        let image = self.parts.replicas.image();
        let node = self.parts.replicas.node();
        let starts = self.starts(&image, &mut memory.starts).await?;
        memory.written.insert(Part::Starts(node), self.store(Part::Starts(node), 0, starts).await?);

        let mut outcome = Outcome::Complete;
        let shards = self.led(&image, OFFSETS_TOPIC);
        for some in shards.chunks(PARALLEL_SHARDS) {
            let mut running = Vec::new();
            for (shard, epoch) in some {
                running.push(self.store_offsets(&image, *shard, *epoch));
            }
            let results = join_all(running).await;
            for ((shard, _), result) in some.iter().zip(results) {
                match result? {
                    Some(stored) => _ = memory.written.insert(stored.0.part, stored),
                    None => {
                        outcome = Outcome::Incomplete(format!(
                            "the groups of {OFFSETS_TOPIC}-{shard} do not answer. Check its replicas"
                        ));
                    }
                }
            }
        }

        let first = self.led(&image, REMOTE_METADATA_TOPIC).first().copied();
        if let Some((0, epoch)) = first {
            let entries = block_in_place(|| contents::encode_metadata(&self.parts.cluster_id, &image))?;
            memory.written.insert(Part::Metadata, self.store(Part::Metadata, epoch, entries).await?);
        }

        let names: Vec<Bytes> = memory.written.values().map(|(name, _)| name.to_string().into()).collect();
        memory.written.insert(Part::Valid(node), (self.put(Part::Valid(node), 0, &names).await?, 0));
        Ok(outcome)
    }

    /// Returns the partitions of a topic that this broker leads, in order, with their leader epochs.
    fn led(&self, image: &Image, topic: &str) -> Vec<(i32, LeaderEpoch)> {
        let partitions = image.topic(topic).into_iter().flat_map(|topic| topic.iter());
        let led = partitions.filter(|(_, partition)| partition.leader == self.parts.replicas.node());
        led.map(|(index, partition)| (index, partition.leader_epoch)).collect()
    }

    /// Brings the known log starts up to date, and returns their entries.
    async fn starts(&self, image: &Image, known: &mut Option<Starts>) -> Result<Vec<Bytes>, String> {
        let mut starts = match known.take() {
            Some(starts) => starts,
            None => self.earlier_starts().await?,
        };
        Ok(block_in_place(|| {
            starts.retain(|id, _| image.topic_by_id(id.topic).is_some());
            self.parts.replicas.each(|replica| {
                let view = replica.view();
                if view.is_leader && view.local_start > 0 && replica.settings().tiering.is_some() {
                    contents::raise(&mut starts, replica.id(), view.log_start..view.local_start);
                }
            });
            contents::encode_starts(known.insert(starts))
        }))
    }

    /// Reads the log starts that this broker's previous process has written. Damaged ones are replaced.
    async fn earlier_starts(&self) -> Result<Starts, String> {
        let Some(name) = self.newest(Part::Starts(self.parts.replicas.node())) else {
            return Ok(Starts::new());
        };
        let path = self.path(&name);
        let object =
            self.parts.bucket.get(&path, MAX_OBJECT_BYTES).await.map_err(|error| error.to_string())?;
        let starts = name.decode(object).and_then(|entries| contents::decode_starts(&entries));
        Ok(starts.inspect_err(|why| warn!("Replacing the backup object {path}: {why}")).unwrap_or_default())
    }

    /// Stores the offsets in a partition of `__consumer_offsets`. `None` if its coordinator does not answer.
    async fn store_offsets(
        &self,
        image: &Image,
        shard: i32,
        epoch: LeaderEpoch,
    ) -> Result<Option<(Name, u64)>, String> {
        let Ok(Some(mut offsets)) = timeout(SHARD_TIMEOUT, committed(&self.parts.groups, shard)).await else {
            return Ok(None);
        };
        let entries = block_in_place_if(offsets.len() > MANY_ENTRIES, || {
            contents::add_topic_ids(&mut offsets, image, &self.parts.replicas.image());
            contents::encode_offsets(&offsets)
        })?;
        self.store(Part::Offsets(shard), epoch, entries).await.map(Some)
    }

    /// Writes a part, unless the bucket has the same entries from the same epoch.
    async fn store(
        &self,
        part: Part,
        epoch: LeaderEpoch,
        entries: Vec<Bytes>,
    ) -> Result<(Name, u64), String> {
        let mut hasher = DefaultHasher::new();
        block_in_place_if(entries.len() > MANY_ENTRIES, || entries.hash(&mut hasher));
        let hash = hasher.finish();
        match self.before.get(&part) {
            Some(&(name, known)) if known == hash && name.epoch == epoch && self.listed.contains(&name) => {
                Ok((name, hash))
            }
            _ => Ok((self.put(part, epoch, &entries).await?, hash)),
        }
    }

    async fn put(&self, part: Part, epoch: LeaderEpoch, entries: &[Bytes]) -> Result<Name, String> {
        // The name must grow, even if the clock was set back.
        let previous = self.newest(part).filter(|name| name.epoch == epoch);
        let name = Name { part, epoch, at: previous.map_or(self.at, |name| self.at.max(name.at.plus(1))) };
        let object = block_in_place_if(entries.len() > MANY_ENTRIES, || name.encode(entries))?;
        self.parts.bucket.put(&self.path(&name), object).await.map_err(|error| error.to_string())?;
        Ok(name)
    }

    fn newest(&self, part: Part) -> Option<Name> {
        self.listed.iter().copied().filter(|name| name.part == part).max()
    }

    fn path(&self, name: &Name) -> String {
        format!("{}{name}", self.dir)
    }
}

/// Returns the committed offsets in a partition of `__consumer_offsets`, in a fixed order and without times.
/// `None` unless the partition is loaded on this broker.
async fn committed(groups: &Coordinators, shard: i32) -> Option<Vec<Record>> {
    let mut offsets = Vec::new();
    let listed = groups.submit_to(shard, ListGroups::default()).outcome().await.ok()?;
    for group in listed {
        let group_id = group.group_id.clone();
        let group = group.group_id;
        let fetch =
            OffsetFetch { group_id, member_id: None, member_epoch: -1, topics: None, require_stable: false };
        let answer = groups.submit_to(shard, fetch).outcome().await.ok()?;
        for topic in answer.topics {
            for one in topic.partitions {
                let value = CommittedOffset {
                    offset: one.offset,
                    leader_epoch: one.leader_epoch,
                    metadata: one.metadata,
                    commit_timestamp_ms: 0,
                    expire_timestamp_ms: None,
                    topic_id: TopicId::ZERO,
                };
                let group = group.clone();
                let topic = topic.name.clone();
                offsets.push(Record::Offset { group, topic, partition: one.partition, value });
            }
        }
        tokio::task::yield_now().await;
    }
    Some(offsets)
}
