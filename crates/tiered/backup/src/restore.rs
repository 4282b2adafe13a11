//! Builds the first node of a new cluster from the backup and the remote segments in a bucket.
//!
//! [`Plan::read`] finds everything that can be restored, and the caller then writes the plan's logs and
//! metadata. The resulting node looks as if it had been shut down cleanly, so it can lead all partitions
//! without an unclean election.

mod backup;
mod compacted;
mod node;
mod positions;
mod segments;
mod settings;
mod state;
mod summary;
mod topics;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::future::LocalBoxFuture;
use ottla_bucket::Bucket;
use ottla_config::{BrokerConfig, Overrides, TopicConfig};
use ottla_metadata::{Image, Topic};
use ottla_storage_core::retention::RetentionLimits;
use ottla_tiered_core::{RemoteSegment, scan::RecoveredLog};
use ottla_types::{LeaderEpoch, Millis, TRANSACTIONS_TOPIC, TopicId, TopicPartitionId};

use self::{backup::Backup, topics::TopicDescriptions};
pub use self::{
    node::{BROKER_EPOCH, Target},
    settings::risks_of_starting,
};
pub use crate::positions::{OffsetChoice, UnknownGroups};
use crate::{compacted::CompactedLogs, positions::Positions};

/// Number of objects that are read at a time. Further reads wait.
const PARALLEL_READS: usize = 32;

/// A callback that receives the number of finished steps and the total number of steps.
pub type Progress<'a> = &'a dyn Fn(usize, usize);

/// The operator's choices.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The incarnation (a cluster's lifetime from a format or a restore on) to restore. `None` for the one
    /// that currently owns the bucket.
    pub from: Option<TopicId>,
    /// True to also restore deleted topics and records that are still in the bucket. Only for restore tests.
    pub with_deleted: bool,
    /// The positions of consumers. `None` selects the covered positions, but fails if an application might
    /// then skip input.
    pub offsets: Option<OffsetChoice>,
    /// Where groups without a position start.
    pub unknown_groups: UnknownGroups,
    /// Wall-clock time of the restore. No position is placed among records that have expired by then.
    pub now: Millis,
    /// The number of ids that the schema registry skips, if the cluster had one.
    pub skipped_schema_ids: i32,
}

/// Everything that a restore takes from the bucket.
#[derive(Debug, Default)]
pub struct Plan {
    backup: Backup,
    /// The configuration of this node, with the restored dynamic defaults.
    config: BrokerConfig,
    /// The partitions of tiered topics.
    tiered_logs: BTreeMap<TopicPartitionId, RecoveredLog>,
    /// Deleted segments whose objects still exist.
    deleted: BTreeMap<TopicPartitionId, Vec<RemoteSegment>>,
    /// The partitions of compacted topics.
    compacted_logs: CompactedLogs,
    positions: Positions,
    unknown_groups: UnknownGroups,
    /// `None` if the cluster had no schema registry.
    skipped_schema_ids: Option<i32>,
    /// Corrupt segments beyond the restored ends of their partitions, which are discarded.
    discarded: Vec<RemoteSegment>,
    last_unowned_copy: Option<Millis>,
    /// Names of the topics that are missing from the metadata backup, and were restored from their
    /// descriptions.
    added_topics: Vec<String>,
    /// Defaults of the lost cluster that are now set on topics, each as `key=value`.
    kept_defaults: BTreeSet<String>,
    /// Summary lines about data that is not restored for reasons other than corruption.
    left_out: Vec<String>,
    corruption: Vec<String>,
}

impl Plan {
    /// Reads a backup and the manifests of its tiered topics. `config` is the configuration of this node. The
    /// steps of `progress` are partitions.
    ///
    /// # Errors
    /// A message with the remedy, if the bucket fails, has no usable backup, or has backups of several
    /// clusters. Other corruption is not an error, and is reported by [`corruption`](Self::corruption).
    pub fn read<'a>(
        bucket: &'a Bucket,
        config: &'a BrokerConfig,
        options: &'a Options,
        progress: Progress<'a>,
    ) -> LocalBoxFuture<'a, Result<Self, String>> {
        Box::pin(async move {
            let descriptions = TopicDescriptions::read(bucket).await?;
            let backup =
                Backup::read(bucket, options.from, &descriptions.intact, config.remote.metadata_partitions)
                    .await?;
            let mut plan = Self::new(backup, config);
            plan.merge_topics(&descriptions, options.with_deleted);
            plan.read_segments(bucket, &descriptions, options.with_deleted, progress).await?;
            plan.report_absent();
            plan.read_compacted(bucket, options.with_deleted).await?;
            plan.choose_positions(bucket, options).await?;
            plan.pause_mirrors();
            plan.skip_schema_ids(options.skipped_schema_ids);
            Ok(plan)
        })
    }

    fn new(mut backup: Backup, config: &BrokerConfig) -> Self {
        Self {
            config: config.with_dynamic_configs(backup.image.configs.broker_default(), &Overrides::new()),
            corruption: std::mem::take(&mut backup.corruption),
            backup,
            ..Self::default()
        }
    }

    /// Returns the id of the old cluster, which the new one keeps.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.backup.cluster_id
    }

    /// Returns the time, by the object store's clock, of the last upload that names no owner, such as an
    /// upload by Kafka.
    #[must_use]
    pub fn last_unowned_copy(&self) -> Option<Millis> {
        self.last_unowned_copy
    }

    /// Gives the new cluster a different id, for a restore test.
    pub fn set_cluster_id(&mut self, id: String) {
        self.backup.cluster_id = id;
    }

    /// Returns one line for each corrupt object and for each gap between segments. The plan leaves them out.
    #[must_use]
    pub fn corruption(&self) -> &[String] {
        &self.corruption
    }

    /// Reports records that are missing at the start of partitions. They count as data loss unless retention
    /// could have deleted them.
    fn report_absent(&mut self) {
        for (id, tiered_log) in
            self.tiered_logs.iter().filter(|(_, tiered_log)| !tiered_log.absent.is_empty())
        {
            let Some(topic) = self.backup.image.topic_by_id(id.topic) else { continue };
            let first = tiered_log.absent.start;
            let last = tiered_log.absent.end - 1;
            let offsets = format!("offsets {first} to {last}");
            let name = format!("{}-{}", topic.name, id.partition);
            let RetentionLimits { ms, bytes } = self.retention_of(topic);
            if ms >= 0 || bytes >= 0 {
                self.left_out.push(format!("{offsets} of {name}, which may have expired since the backup"));
            } else {
                self.corruption.push(format!(
                    "{name} has no segment for {offsets}, and its records never expire. They are lost, \
                     unless a client has deleted them since the backup"
                ));
            }
        }
    }

    /// Returns the effective configuration of a topic in the new cluster.
    fn config_of(&self, topic: &Topic) -> TopicConfig {
        TopicConfig::resolve(self.image().topic_config(&topic.name), &self.config.layers)
    }

    /// Returns the topics of the new cluster, sorted by name. `__transaction_state` is left out, and is
    /// recreated by its coordinator.
    fn topics(&self) -> Vec<&Arc<Topic>> {
        let mut topics: Vec<_> =
            self.image().topics.iter().filter(|topic| !is_left_out(&topic.name)).collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics
    }

    /// Returns the number of partitions of a topic in the new cluster.
    fn partition_count(&self, topic: &Topic) -> i32 {
        let last = self.tiered_logs.range(partitions_of(topic.id)).next_back();
        last.map_or(topic.partition_count(), |(id, _)| id.partition + 1)
    }

    /// Returns the greatest leader epoch that a partition is known to have had.
    fn newest_epoch(&self, id: TopicPartitionId) -> LeaderEpoch {
        let in_metadata =
            self.image().partition_by_id(id.topic, id.partition).map_or(0, |old| old.leader_epoch);
        let in_commits = self.positions.leader_epochs.get(&id).copied().unwrap_or(0);
        let in_records = self
            .tiered_logs
            .get(&id)
            .map_or(self.compacted_logs.newest_epoch(id), |tiered_log| tiered_log.newest_epoch);
        in_records.max(in_metadata).max(in_commits)
    }

    fn image(&self) -> &Image {
        &self.backup.image
    }
}

fn is_left_out(topic: &str) -> bool {
    topic == TRANSACTIONS_TOPIC
}

fn partitions_of(topic: TopicId) -> std::ops::RangeInclusive<TopicPartitionId> {
    TopicPartitionId { topic, partition: 0 }..=TopicPartitionId { topic, partition: i32::MAX }
}

/// Formats a wall-clock time in UTC.
fn format_time(at: Millis) -> String {
    let Ok(utc) = time::OffsetDateTime::from_unix_timestamp(at.0.div_euclid(1000)) else {
        return format!("{} ms after 1970", at.0);
    };
    let (hour, minute, second) = utc.to_hms();
    format!("{} {hour:02}:{minute:02}:{second:02} UTC", utc.date())
}

#[cfg(test)]
mod tests;
