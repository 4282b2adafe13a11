//! The metadata and the logs of the new cluster's first node.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use ottla_bucket::Bucket;
use ottla_codec::{
    persisted::metadata::{MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord},
    text::wire,
};
use ottla_config::mirror;
use ottla_metadata::{MetadataEntry, ResourceType, Topic, directory, feature};
use ottla_records::{Batch, BatchBuilder};
use ottla_storage::{Log, LogDir, StorageError};
use ottla_storage_core::{RemotePrefix, TransactionEnd, TransactionOutcome, marker};
use ottla_tiered_core::{SegmentRecord, SegmentState, metadata_partition};
use ottla_types::{
    LeaderEpoch, Millis, NO_LEADER, NodeId, REMOTE_METADATA_TOPIC, TopicId, TopicPartition, TopicPartitionId,
};
use uuid::Uuid;

use super::{Plan, Progress, is_left_out};
use crate::contents::{Entry, backed_up_records, producer_ids};

/// Broker epoch of the node in the restored metadata. The log directories must be closed with this epoch, so
/// that the controller sees a clean shutdown and knows that they have all records.
pub const BROKER_EPOCH: i64 = 1;

/// Number of leader epochs that are skipped. Clients may have seen later epochs than the bucket has.
const SKIPPED_EPOCHS: LeaderEpoch = 1000;
/// Number of producer ids that are skipped. The old cluster may have used them after its last backup.
/// Ottla's controller also skips a random distance, so that two restores of one backup issue different ids.
const SKIPPED_PRODUCER_IDS: i64 = 1_000_000_000;
/// Size in bytes at which a batch of an internal topic ends. Further records begin a new batch.
const BATCH_BYTES: usize = 256 << 10;

/// The nodes and log directories that the cluster is restored to.
#[derive(Clone, Debug)]
pub struct Target {
    /// Node id of the first node.
    pub node: NodeId,
    /// Node ids of further brokers, which join with empty log dirs.
    pub others: Vec<NodeId>,
    /// Directory ids of the first node's log dirs. There is at least one.
    pub dirs: Vec<Uuid>,
    /// A random id for `__remote_log_metadata`. It names the new cluster's backup.
    pub incarnation: TopicId,
    /// Wall-clock time of the restore.
    pub now: Millis,
}

/// A partition of the new cluster.
struct PlacedPartition<'a> {
    topic: &'a Topic,
    /// The id in the backup.
    old_id: TopicPartitionId,
    /// The topic's id in the new cluster.
    topic_id: TopicId,
    /// The index among all partitions, which is used to spread them over log directories and brokers.
    number: usize,
    leader_epoch: LeaderEpoch,
}

impl Target {
    fn dir_of(&self, partition: &PlacedPartition<'_>) -> Uuid {
        self.dirs[partition.number % self.dirs.len()]
    }

    fn create_log(&self, dirs: &[LogDir], partition: &PlacedPartition<'_>) -> Result<Log, StorageError> {
        let dir = dirs.iter().find(|dir| dir.meta().directory_id == Some(self.dir_of(partition)));
        let name = TopicPartition::new(Arc::clone(&partition.topic.name), partition.old_id.partition);
        dir.expect("the target's log dirs are open").create_log(&name, partition.topic_id, Arc::default())
    }

    /// Returns as many replicas as the partition had, if there are enough brokers. The first node is always
    /// among them. The preferred leader rotates, so that leadership spreads over the brokers later.
    fn replicas_of(&self, partition: &PlacedPartition<'_>) -> Vec<NodeId> {
        let old = partition.topic.partition(partition.old_id.partition).or(partition.topic.partition(0));
        // The number of replicas besides the first node.
        let other_replicas = old.map_or(0, |old| old.replicas.len().saturating_sub(1)).min(self.others.len());
        let others =
            (0..other_replicas).map(|step| self.others[(partition.number + step) % self.others.len()]);
        let mut replicas: Vec<NodeId> = std::iter::once(self.node).chain(others).collect();
        // The division makes the rotation independent of which brokers were chosen above.
        replicas.rotate_left(partition.number / self.others.len().max(1) % (other_replicas + 1));
        replicas
    }
}

impl Plan {
    /// Returns the first records of the new cluster's metadata, for the bootstrap snapshot.
    #[must_use]
    pub fn metadata(&self, target: &Target) -> Vec<MetadataEntry> {
        let level = self.image().feature_level(feature::METADATA_VERSION);
        // Topics, partitions and producer ids get new records below. Configs are set aside so that they
        // follow their topics.
        let (configs, mut records): (Vec<_>, Vec<_>) = backed_up_records(self.image())
            .filter(|record| match record {
                MetadataRecord::Topic(_) | MetadataRecord::Partition(_) | MetadataRecord::ProducerIds(_) => {
                    false
                }
                MetadataRecord::Config(config) => {
                    config.resource_type != ResourceType::TOPIC.0 || !is_left_out(&config.resource_name)
                }
                _ => true,
            })
            .partition(|record| matches!(record, MetadataRecord::Config(_)));
        records.push(producer_ids(self.image().next_producer_id.saturating_add(SKIPPED_PRODUCER_IDS)));
        records.push(MetadataRecord::from(RegisterBrokerRecord {
            broker_id: target.node,
            broker_epoch: BROKER_EPOCH,
            fenced: true,
            log_dirs: if level >= directory::LEVEL { target.dirs.clone() } else { Vec::new() },
            ..Default::default()
        }));
        for partition in self.placed_partitions(target) {
            if partition.old_id.partition == 0 {
                let name = wire(&partition.topic.name);
                records
                    .push(TopicRecord { name, topic_id: partition.topic_id.0, ..Default::default() }.into());
            }
            records.push(self.partition_record(target, &partition, level).into());
        }
        records
            .into_iter()
            .chain(configs)
            .chain(self.state_records(target.now))
            .map(|record| MetadataEntry::at_level(record, level))
            .collect()
    }

    /// Returns a partition as it is after its last in-sync replica has shut down cleanly.
    fn partition_record(
        &self,
        target: &Target,
        partition: &PlacedPartition<'_>,
        level: i16,
    ) -> PartitionRecord {
        let replicas = target.replicas_of(partition);
        let dir =
            |id: &NodeId| if *id == target.node { target.dir_of(partition) } else { directory::UNASSIGNED };
        let has_elr = self.image().feature_level(feature::ELIGIBLE_LEADER_REPLICAS_VERSION) > 0;
        PartitionRecord {
            topic_id: partition.topic_id.0,
            partition_id: partition.old_id.partition,
            directories: if level >= directory::LEVEL { replicas.iter().map(dir).collect() } else { vec![] },
            replicas,
            leader: NO_LEADER,
            leader_epoch: partition.leader_epoch,
            partition_epoch: 0,
            isr: if has_elr { Vec::new() } else { vec![target.node] },
            eligible_leader_replicas: has_elr.then(|| vec![target.node]),
            last_known_elr: has_elr.then(|| vec![target.node]),
            ..Default::default()
        }
    }

    /// Creates and closes the logs in the target's log directories, which must be empty. Logs without
    /// contents are left for the broker to create. The steps of `progress` are partitions.
    ///
    /// # Errors
    /// A message with the path, if a disk fails or is full.
    ///
    /// # Panics
    /// If `dirs` lacks a log dir of the target.
    pub fn write_logs(&self, target: &Target, dirs: &[LogDir], progress: Progress<'_>) -> Result<(), String> {
        let partitions = self.placed_partitions(target);
        let mut internal = self.positions.records(self.image(), target.now).map_err(|error| error.0)?;
        for partition in &partitions {
            let remote_prefix = self
                .tiered_logs
                .get(&partition.old_id)
                .map(|tiered_log| &tiered_log.prefix)
                .filter(|remote_prefix| remote_prefix.local_start > 0);
            let batches = match remote_prefix {
                // A mirror topic gets the real markers from its source, or aborts its open transactions at
                // cutover.
                Some(_) if mirror::is_mirror_topic(self.image().topic_config(&partition.topic.name)) => {
                    Vec::new()
                }
                Some(remote_prefix) => abort_markers(remote_prefix, target.now),
                None if &*partition.topic.name == REMOTE_METADATA_TOPIC => {
                    self.catalog_batches(partition, target.now)
                }
                None => {
                    pack_into_batches(&internal.remove(&partition.old_id).unwrap_or_default(), target.now)
                }
            };
            if remote_prefix.is_some() || !batches.is_empty() {
                target
                    .create_log(dirs, partition)
                    .and_then(|log| write_log(log, partition, remote_prefix, &batches))
                    .map_err(|error| error.to_string())?;
            }
            progress(partition.number + 1, partitions.len());
        }
        Ok(())
    }

    /// Downloads the compacted topics into the target's log dirs. The steps of `progress` are partitions.
    ///
    /// # Errors
    /// A message with the path, if object storage or a disk fails.
    ///
    /// # Panics
    /// If `dirs` lacks a log dir of the target.
    pub fn write_compacted<'a>(
        &'a self,
        bucket: &'a Bucket,
        target: &'a Target,
        dirs: &'a [LogDir],
        progress: Progress<'a>,
    ) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let mut partitions = self.placed_partitions(target);
            partitions.retain(|partition| self.compacted_logs.needs_log(partition.old_id));
            for (done, partition) in partitions.iter().enumerate() {
                let log = target.create_log(dirs, partition).map_err(|error| error.to_string())?;
                self.compacted_logs.write(bucket, partition.old_id, log).await?;
                progress(done + 1, partitions.len());
            }
            Ok(())
        })
    }

    /// Returns all partitions of the new cluster, with their new topic ids and leader epochs.
    fn placed_partitions(&self, target: &Target) -> Vec<PlacedPartition<'_>> {
        let mut placed = Vec::new();
        for topic in self.topics() {
            let topic_id = if &*topic.name == REMOTE_METADATA_TOPIC { target.incarnation } else { topic.id };
            for partition in 0..self.partition_count(topic) {
                let old_id = TopicPartitionId { topic: topic.id, partition };
                // Clients can commit any leader epoch, so it is capped to keep it far from overflowing.
                let leader_epoch = self.newest_epoch(old_id).min(LeaderEpoch::MAX / 2) + SKIPPED_EPOCHS;
                placed.push(PlacedPartition { topic, old_id, topic_id, number: placed.len(), leader_epoch });
            }
        }
        placed
    }

    /// Returns the batches of one partition of `__remote_log_metadata`.
    fn catalog_batches(&self, catalog: &PlacedPartition<'_>, now: Millis) -> Vec<Bytes> {
        let is_here = |id: &TopicPartitionId| {
            metadata_partition(*id, catalog.topic.partition_count()) == catalog.old_id.partition
        };
        let live = self
            .tiered_logs
            .iter()
            .filter(|(id, _)| is_here(id))
            .flat_map(|(_, tiered_log)| tiered_log.records());
        let deleted = self.deleted.iter().filter(|(id, _)| is_here(id)).flat_map(|(_, segments)| segments);
        let deleted = deleted.flat_map(|segment| {
            [
                SegmentRecord::Added(segment.clone()),
                SegmentRecord::change(segment, SegmentState::DeleteStarted, segment.broker, now),
            ]
        });
        let discarded = self
            .discarded
            .iter()
            .filter(|segment| is_here(&segment.partition))
            .cloned()
            .map(SegmentRecord::Added);
        let entries: Vec<Entry> =
            live.chain(deleted).chain(discarded).map(|record| (None, Some(record.encode()))).collect();
        pack_into_batches(&entries, now)
    }
}

/// Returns abort markers for the transactions that are open at the end of the restored records. No
/// coordinator knows these transactions anymore, so they would block `read_committed` consumers forever.
fn abort_markers(remote_prefix: &RemotePrefix, now: Millis) -> Vec<Bytes> {
    let end = TransactionEnd { marker: TransactionOutcome::Abort, coordinator_epoch: 0 };
    let open = remote_prefix.producers.iter().filter(|(_, producer)| producer.transaction_start().is_some());
    open.map(|(id, producer)| marker(BatchBuilder::new(0), (id, producer.epoch().max(0)), end, now.0))
        .collect()
}

/// Packs records into batches of about [`BATCH_BYTES`].
fn pack_into_batches(entries: &[Entry], now: Millis) -> Vec<Bytes> {
    let mut batches = Vec::new();
    let mut batch = BatchBuilder::new(0);
    for (at, (key, value)) in entries.iter().enumerate() {
        batch.append(now.0, key.as_deref(), value.as_deref(), &[]);
        if batch.size_in_bytes() >= BATCH_BYTES || at + 1 == entries.len() {
            batches.push(std::mem::replace(&mut batch, BatchBuilder::new(0)).build());
        }
    }
    batches
}

/// Starts a new log after its remote prefix `remote_prefix`, if it has one, appends the batches, and closes
/// the log.
fn write_log(
    mut log: Log,
    placed: &PlacedPartition<'_>,
    remote_prefix: Option<&RemotePrefix>,
    batches: &[Bytes],
) -> Result<(), StorageError> {
    if let Some(remote_prefix) = remote_prefix {
        log.start_from(remote_prefix)?;
    }
    for batch in batches {
        let batch = Batch::parse(batch, 0).expect("the batch was just built");
        log.append(&[batch.stamp(log.log_end(), placed.leader_epoch)])?;
    }
    // Set the high watermark here, because a leader does not advance it while the ISR is below
    // `min.insync.replicas`.
    log.set_high_watermark(log.log_end());
    log.close()
}
