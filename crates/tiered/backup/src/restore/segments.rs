//! The step of a restore that rebuilds the logs of tiered topics from the remote segments in the bucket.
//!
//! The lost cluster's `__remote_log_metadata` is not in the backup, so the segments are found by listing each
//! partition's directory and reading their manifests. No records are downloaded. A segment ends up in one of
//! four groups:
//!
//! - *Restored* segments are intact, and are joined into the partition's log.
//! - *Deleted* segments have a marker object that says so, or belong to a topic whose tiering was disabled
//!   with the option to delete them. The new cluster finishes their deletion.
//! - *Discarded* segments do not fit into the log, for example because a later leader has replaced their
//!   records, or they are corrupt and lie beyond its end. The new cluster lists them as unfinished uploads,
//!   so that their objects are kept until the log start passes them.
//! - *Foreign* segments were written by another cluster, and are only counted for the summary.
//!
//! A corrupt segment within the log is reported, and is left in place so that the operator can replace it.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use futures::{StreamExt as _, stream};
use ottla_bucket::{Bucket, BucketError};
use ottla_metadata::Topic;
use ottla_tiered_core::{RemoteSegment, owner::History};
use ottla_tiered_manager::{
    notices,
    scan::{self, RecoveredLog},
};
use ottla_types::{Millis, Offset, TopicPartitionId};

use super::{
    PARALLEL_READS, Plan, Progress, partitions_of,
    topics::{TopicDescriptions, set_config},
};

/// Maximum number of partitions that a topic may have gained since the backup. A directory with a higher
/// partition index counts as corruption.
const MAX_NEW_PARTITIONS: i32 = 10_000;
/// Number of partitions that are scanned at a time. Others wait.
const PARALLEL_PARTITIONS: usize = 8;

/// A partition that may have segments.
struct PartitionToScan {
    topic: Arc<Topic>,
    id: TopicPartitionId,
    /// The offsets from the log start to the local log start according to the backup. These records must be
    /// in remote storage.
    remote: Range<Offset>,
    /// True if tiering was disabled with the option to delete the remote segments.
    is_dropped: bool,
}

/// The segments of a partition.
struct ScannedPartition {
    tiered_log: RecoveredLog,
    deleted: Vec<RemoteSegment>,
    /// Placeholders for the segments that are neither restored nor marked as deleted, and are discarded.
    discarded: Vec<RemoteSegment>,
    /// Number of segments that another cluster has written.
    foreign: usize,
    last_unowned_copy: Option<Millis>,
    corruption: Vec<String>,
}

impl Plan {
    /// Reads the logs of all topics that are tiered, or have segments.
    pub(super) async fn read_segments(
        &mut self,
        bucket: &Bucket,
        descriptions: &TopicDescriptions,
        with_deleted: bool,
        progress: Progress<'_>,
    ) -> Result<(), BucketError> {
        let mut directories = notices::tiered_topics(bucket).await?;
        let mut topics: Vec<Arc<Topic>> = self.topics().into_iter().cloned().collect();
        // Keep the topics that have a directory or are tiered. The directories that remain belong to no
        // restored topic.
        topics.retain(|topic| directories.remove(&topic.id).is_some() || self.is_tiered(topic));
        for (id, name) in directories {
            self.left_out.push(if descriptions.deleted.contains(&id) {
                let undelete = format!("ottla remote undelete --topic {name} --topic-id={id}");
                format!("the deleted topic {name}. To get it back: {undelete}")
            } else {
                format!("segments of a topic that the backup does not list as tiered: {name}-{id}")
            });
        }

        let to_scan = self.partitions_to_scan(bucket, &topics).await?;
        let history = self.backup.history.clone();
        let reads = to_scan.iter().map(|partition| partition.read(bucket, &history, with_deleted));
        let mut reads = stream::iter(reads).buffered(PARALLEL_PARTITIONS).enumerate();
        while let Some((index, scanned)) = reads.next().await {
            let mut scanned = scanned?;
            // If the topic was deleted and later brought back with `ottla remote undelete`, it has used at
            // least this leader epoch, even if no segment shows it.
            let undelete_epoch = descriptions.epochs.get(&to_scan[index].id.topic).copied().unwrap_or(0);
            scanned.tiered_log.newest_epoch = scanned.tiered_log.newest_epoch.max(undelete_epoch);
            self.add_partition(&to_scan[index], scanned);
            progress(index + 1, to_scan.len());
        }
        for topic in &topics {
            if !self.is_tiered(topic) {
                self.reconcile_untiered(topic);
            }
        }
        Ok(())
    }

    fn is_tiered(&self, topic: &Topic) -> bool {
        self.config_of(topic).tiering.is_some()
    }

    /// Returns the partitions of the topics, also those that were added after the backup.
    async fn partitions_to_scan(
        &mut self,
        bucket: &Bucket,
        topics: &[Arc<Topic>],
    ) -> Result<Vec<PartitionToScan>, BucketError> {
        let listings = topics.iter().map(|topic| scan::partitions(bucket, &topic.name, topic.id));
        let mut listings = stream::iter(listings).buffered(PARALLEL_READS).enumerate();
        let mut to_scan = Vec::new();
        while let Some((index, listed)) = listings.next().await {
            let topic = &topics[index];
            let mut count = topic.partition_count();
            for partition in listed? {
                if partition - topic.partition_count() < MAX_NEW_PARTITIONS {
                    count = count.max(partition + 1);
                } else {
                    self.corruption
                        .push(format!("{} has objects of the unknown partition {partition}", topic.name));
                }
            }
            let is_dropped = self.config_of(topic).deletes_remote_on_disable;
            for partition in 0..count {
                let id = TopicPartitionId { topic: topic.id, partition };
                let remote = self.backup.starts.get(&id).cloned().unwrap_or_default();
                to_scan.push(PartitionToScan { topic: Arc::clone(topic), id, remote, is_dropped });
            }
        }
        Ok(to_scan)
    }

    fn add_partition(&mut self, to_scan: &PartitionToScan, scanned: ScannedPartition) {
        let ScannedPartition { tiered_log, deleted, discarded, foreign, last_unowned_copy, corruption } =
            scanned;
        self.last_unowned_copy = self.last_unowned_copy.max(last_unowned_copy);
        let name = format!("{}-{}", to_scan.topic.name, to_scan.id.partition);
        let replaced = tiered_log.replaced();
        for (count, why) in [
            (foreign, "that another cluster has written"),
            (replaced, "with records that a later leader has replaced"),
            (deleted.len(), "that are deleted. A restore test can read them with --with-deleted"),
        ] {
            if count > 0 {
                self.left_out.push(format!("{count} segments of {name} {why}"));
            }
        }
        self.corruption.extend(corruption);
        self.tiered_logs.insert(to_scan.id, tiered_log);
        self.deleted.insert(to_scan.id, deleted);
        self.discarded.extend(discarded);
    }

    /// Enables tiering for a topic that has remote records although its restored config does not enable it. A
    /// missing setting is not taken as permission to discard those records.
    fn reconcile_untiered(&mut self, topic: &Topic) {
        let has_records =
            self.tiered_logs.range(partitions_of(topic.id)).any(|(_, tiered_log)| tiered_log.bytes > 0);
        if has_records && !self.config_of(topic).cleanup_compact {
            set_config(&mut self.backup.image, &topic.name, "remote.storage.enable", Some("true"));
            return;
        }
        if has_records {
            self.left_out.push(format!("remote segments of {}, which is now compacted", topic.name));
        }
        self.tiered_logs.retain(|id, _| id.topic != topic.id);
    }
}

impl PartitionToScan {
    /// Lists the partition's segments and joins the intact ones into a log. `with_deleted` also includes
    /// those that are marked as deleted.
    async fn read(
        &self,
        bucket: &Bucket,
        history: &History,
        with_deleted: bool,
    ) -> Result<ScannedPartition, BucketError> {
        let listed = scan::list(bucket, &self.topic.name, self.id).await?;
        let mut scanned = scan::read(bucket, &listed, history).await?;
        if with_deleted {
            scanned.intact.append(&mut scanned.marked);
        } else if self.is_dropped {
            scanned.marked.append(&mut scanned.intact);
            scanned.corrupt.clear();
        }
        // The offsets that remote storage must have, without those of deleted segments at the start. With
        // `with_deleted`, the backed-up offsets are ignored, so that older segments are restored too.
        let remote = scanned.start_after_marked(self.remote.start)..self.remote.end;
        let remote = if with_deleted && !scanned.intact.is_empty() { 0..0 } else { remote };
        // Intact segments that do not become part of the log are discarded.
        let mut to_discard: BTreeSet<_> = scanned.intact.iter().map(|segment| segment.id).collect();
        let (tiered_log, problems) = scan::recover_log(bucket, scanned.intact, remote).await?;
        for restored in &tiered_log.segments {
            to_discard.remove(&restored.id);
        }
        // A corrupt segment before the restored end can still be replaced with an intact copy. Later ones are
        // discarded, because new records will reuse their offsets.
        let corrupt = scanned.corrupt.iter().map(|(objects, _)| objects);
        to_discard.extend(
            corrupt.filter(|segment| segment.base >= tiered_log.prefix.local_start).map(|segment| segment.id),
        );
        let to_discard = listed.iter().filter(|segment| to_discard.contains(&segment.id));
        Ok(ScannedPartition {
            discarded: to_discard
                .map(|segment| segment.discarded_placeholder(Arc::clone(&self.topic.name), self.id))
                .collect(),
            tiered_log: if with_deleted && tiered_log.bytes > 0 {
                tiered_log.with_deleted_records()
            } else {
                tiered_log
            },
            deleted: scanned.marked,
            foreign: scanned.foreign.len(),
            last_unowned_copy: scanned.last_unowned_copy,
            corruption: scanned.corrupt.into_iter().map(|(_, why)| why).chain(problems).collect(),
        })
    }
}
