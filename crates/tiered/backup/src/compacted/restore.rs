//! Selects and verifies the backups of compacted partitions when a cluster is restored from the bucket.
//!
//! A partition's backup consists of objects called *chunks*. A *series* of chunks begins with a copy of the
//! whole log and continues with the later batches, and the bucket usually has several series for a partition.
//! A *chain* is the run of consecutive chunks from the start of one series. The restore uses
//! [`CompactedLogs`] in three steps:
//!
//! 1. [`CompactedLogs::read`] downloads and verifies the chunks, and remembers the newest intact chain of
//!    each partition (`verify`). It also recognizes the topics in which Kafka Connect keeps its source
//!    offsets (`connect`).
//! 2. [`CompactedLogs::truncate_at`] drops the newest source offsets if the records that the connectors wrote
//!    for them are lost, because the connectors would otherwise skip that input.
//! 3. `CompactedLogs::write` downloads the chunks again, and writes them to the new logs (`write`).

mod connect;
mod verify;
mod write;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use futures::{StreamExt as _, stream};
use ottla_bucket::Bucket;
use ottla_metadata::Topic;
use ottla_tiered_core::{
    backup::{chunk::ChunkName, series::StoredChunk},
    owner::History,
};
use ottla_types::{LeaderEpoch, Millis, Offset, TopicId, TopicPartition, TopicPartitionId};

use self::connect::Connectors;
pub(super) use self::verify::download;

/// Number of partitions that are verified concurrently, and of concurrent chunk downloads for each of them.
const PARALLEL: usize = 4;

/// The backups of all partitions of compacted topics.
#[derive(Debug, Default)]
pub(crate) struct CompactedLogs {
    partitions: BTreeMap<TopicPartitionId, VerifiedBackup>,
}

/// The intact part of a partition's backup.
#[derive(Debug)]
struct VerifiedBackup {
    name: TopicPartition,
    /// Chains of chunks that end with a chunk that reached the last stable offset, newest first. Normally the
    /// first one is restored. Older chains are only collected for partitions with Connect's source offsets.
    chains: Vec<Vec<StoredChunk>>,
    connectors: Connectors,
    /// True if the partition has the source offsets of Kafka Connect.
    has_source_offsets: bool,
    /// Records from this offset on are left out.
    truncate_at: Option<Offset>,
    /// The lowest `max_timestamp` of any batch.
    oldest: Option<Millis>,
    /// Descriptions of corrupt or missing objects that cause a loss of records.
    corruption: Vec<String>,
    /// Objects that are left out for other reasons.
    skipped_objects: Vec<String>,
}

impl VerifiedBackup {
    fn last_chunk(&self) -> Option<ChunkName> {
        self.chains.first()?.last().map(|stored| stored.chunk)
    }

    fn range(&self) -> Range<Offset> {
        self.last_chunk().map_or(0..0, |last| last.log_start..last.end)
    }

    fn bytes(&self) -> u64 {
        self.chains.first().into_iter().flatten().map(|stored| stored.size).sum()
    }
}

impl CompactedLogs {
    /// Downloads and verifies the backups of these topics. Adds a line to `corruption` for each loss of
    /// records.
    ///
    /// # Errors
    /// If object storage fails.
    pub(crate) async fn read(
        bucket: &Bucket,
        history: &History,
        topics: &[&Topic],
        with_deleted: bool,
        corruption: &mut Vec<String>,
    ) -> Result<Self, String> {
        let partitions = topics.iter().flat_map(|topic| topic.iter().map(move |(index, _)| (topic, index)));
        let reads = partitions.map(|(topic, partition)| async move {
            let id = TopicPartitionId { topic: topic.id, partition };
            let name = TopicPartition::new(Arc::clone(&topic.name), partition);
            (id, VerifiedBackup::read(bucket, history, id, name, with_deleted).await)
        });
        let mut reads = stream::iter(reads).buffered(PARALLEL);
        let mut logs = Self::default();
        while let Some((id, verified)) = reads.next().await {
            let mut verified = verified?;
            corruption.append(&mut verified.corruption);
            logs.partitions.insert(id, verified);
        }
        logs.find_source_offsets();
        Ok(logs)
    }

    /// Marks the partitions that hold Connect's source offsets. The restore may drop their newest records,
    /// which would destroy data in any other topic, so keys that look like source offsets are not enough
    /// evidence: either the topic name must contain "offset", or one of the connectors must appear in
    /// Connect's config topic.
    fn find_source_offsets(&mut self) {
        let configured: BTreeSet<String> = self
            .partitions
            .values()
            .flat_map(|backup| backup.connectors.configured.iter().cloned())
            .collect();
        for backup in self.partitions.values_mut().filter(|backup| !backup.connectors.with_offsets.is_empty())
        {
            backup.has_source_offsets = backup.name.topic.to_ascii_lowercase().contains("offset")
                || !backup.connectors.with_offsets.is_disjoint(&configured);
        }
    }

    /// Returns the log start and the log end of each partition. Both are 0 without a backup.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = (TopicPartitionId, Range<Offset>)> {
        self.partitions.iter().map(|(id, backup)| (*id, backup.range()))
    }

    /// True if the topic is among the compacted topics that were passed to [`read`](Self::read).
    pub(crate) fn has_topic(&self, topic: TopicId) -> bool {
        self.backups_of_topic(topic).next().is_some()
    }

    /// True if Kafka Connect keeps the offsets of its sources in the topic.
    pub(crate) fn has_source_offsets(&self, topic: TopicId) -> bool {
        self.backups_of_topic(topic).any(|backup| backup.has_source_offsets)
    }

    /// Leaves out the records of a partition from `end` on. Their offsets are not reused for new records.
    pub(crate) fn truncate_at(&mut self, id: TopicPartitionId, end: Offset) {
        if let Some(backup) = self.partitions.get_mut(&id) {
            backup.truncate_at = (end < backup.range().end).then_some(end);
        }
    }

    /// Returns the greatest leader epoch in the backup of a partition, or 0.
    pub(crate) fn newest_epoch(&self, id: TopicPartitionId) -> LeaderEpoch {
        let last = self.partitions.get(&id).and_then(VerifiedBackup::last_chunk);
        last.map_or(0, |last| last.last_epoch.max(last.series.leader_epoch))
    }

    /// Returns a line of the restore's summary for each partition with records.
    pub(crate) fn lines(&self) -> Vec<String> {
        let line = |backup: &VerifiedBackup| {
            let Range { start, end } = backup.range();
            format!("  {}: offsets {start} to {}, {} bytes, compacted", backup.name, end - 1, backup.bytes())
        };
        self.partitions.values().filter(|backup| !backup.range().is_empty()).map(line).collect()
    }

    /// Returns the summary's lines about records and objects that are left out.
    pub(crate) fn losses(&self) -> Vec<String> {
        let mut losses = Vec::new();
        for (id, backup) in &self.partitions {
            if !backup.connectors.with_offsets.is_empty() && !self.has_source_offsets(id.topic) {
                losses.push(format!(
                    "older positions in {}, whose keys look like source offsets of unknown connectors. If \
                     they are, rewind these connectors",
                    backup.name
                ));
            }
            if backup.chains.is_empty() {
                losses
                    .push(format!("records of the compacted partition {}, which has no backup", backup.name));
            }
            losses.extend(backup.truncate_at.map(|truncate_at| {
                format!("source offsets in {} from offset {truncate_at} on", backup.name)
            }));
            losses.extend(backup.skipped_objects.iter().cloned());
        }
        losses
    }

    /// True if a partition of the topic has a batch from before `time`, or more than `bytes`.
    pub(crate) fn exceeds(&self, topic: TopicId, time: Option<Millis>, bytes: Option<u64>) -> bool {
        self.backups_of_topic(topic).any(|backup| {
            (backup.oldest.is_some() && backup.oldest < time)
                || bytes.is_some_and(|bytes| backup.bytes() > bytes)
        })
    }

    fn backups_of_topic(&self, topic: TopicId) -> impl Iterator<Item = &VerifiedBackup> {
        let from_first = self.partitions.range(TopicPartitionId { topic, partition: 0 }..);
        from_first.take_while(move |(id, _)| id.topic == topic).map(|(_, backup)| backup)
    }
}
