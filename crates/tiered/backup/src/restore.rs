//! Makes the first node of a new cluster from a bucket.
//!
//! [`Plan::read`] finds all that can be restored. The caller then writes the plan's logs and its metadata.
//! The node looks like one after a clean shutdown, so it leads all partitions without an unclean election.

mod backup;
mod compacted;
mod joining;
mod node;
mod notes;
mod positions;
mod segments;
mod settings;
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
use ottla_tiered_core::{RemoteSegment, scan::Chain};
use ottla_types::{LeaderEpoch, Millis, TRANSACTIONS_TOPIC, TopicId, TopicPartitionId};

use self::{backup::Backup, topics::Described};
pub use self::{
    joining::{risks_of_joining, risks_of_starting},
    node::{BROKER_EPOCH, Target},
};
pub use crate::positions::{OffsetChoice, UnknownGroups};
use crate::{logs::Logs, positions::Positions};

/// Number of objects that are read at a time. Further reads wait.
const PARALLEL_READS: usize = 32;

/// A function that gets the number of finished steps, and the number of all steps.
pub type Progress<'a> = &'a dyn Fn(usize, usize);

/// The operator's choices.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The incarnation to restore. `None` for the bucket's owner.
    pub from: Option<TopicId>,
    /// True if deleted topics and records come back, as far as the bucket still has them. Only for a drill.
    pub with_deleted: bool,
    /// The positions of consumers. `None` takes the covered ones, unless an application may then skip input.
    pub offsets: Option<OffsetChoice>,
    /// The start of groups without a position.
    pub unknown_groups: UnknownGroups,
    /// Wall clock of the restore. Consumers get no position among the records that expire by then.
    pub now: Millis,
}

/// All that a restore takes from the bucket.
#[derive(Debug)]
pub struct Plan {
    backup: Backup,
    /// The configuration of this node, with the restored dynamic defaults.
    config: BrokerConfig,
    /// The partitions of tiered topics.
    chains: BTreeMap<TopicPartitionId, Chain>,
    /// Deleted segments whose objects still exist.
    deleted: BTreeMap<TopicPartitionId, Vec<RemoteSegment>>,
    /// The partitions of compacted topics.
    logs: Logs,
    positions: Positions,
    unknown_groups: UnknownGroups,
    /// Damaged segments after the ends of their partitions.
    given_up: Vec<RemoteSegment>,
    last_unowned_copy: Option<Millis>,
    /// Names of the topics that only their descriptions have brought back.
    added: Vec<String>,
    /// Defaults of the lost cluster that are now set on topics, each as `key=value`.
    kept: BTreeSet<String>,
    /// Lines of the summary about data that is not restored, and is no damage.
    left_out: Vec<String>,
    damage: Vec<String>,
}

impl Plan {
    /// Reads a backup and the manifests of its tiered topics. `config` is the configuration of this node. The
    /// steps of `progress` are partitions.
    ///
    /// # Errors
    /// A text with the remedy: the bucket fails, has no usable backup, or has those of several clusters.
    /// Other damage is no error, see [`damage`](Self::damage).
    pub fn read<'a>(
        bucket: &'a Bucket,
        config: &'a BrokerConfig,
        options: &'a Options,
        progress: Progress<'a>,
    ) -> LocalBoxFuture<'a, Result<Self, String>> {
        Box::pin(async move {
            let described = Described::read(bucket).await?;
            let backup =
                Backup::read(bucket, options.from, &described.intact, config.remote.metadata_partitions)
                    .await?;
            let mut plan = Self::new(backup, config);
            plan.merge_topics(&described, options.with_deleted);
            let read = plan.read_segments(bucket, &described, options.with_deleted, progress).await;
            read.map_err(|error| error.to_string())?;
            plan.report_absent();
            plan.read_compacted(bucket).await?;
            plan.choose_positions(bucket, options).await?;
            plan.skip_schema_ids()?;
            Ok(plan)
        })
    }

    fn new(mut backup: Backup, config: &BrokerConfig) -> Self {
        Self {
            config: config.start_with(backup.image.configs.broker_default(), &Overrides::new()),
            damage: std::mem::take(&mut backup.damage),
            backup,
            chains: BTreeMap::new(),
            deleted: BTreeMap::new(),
            logs: Logs::default(),
            positions: Positions::default(),
            unknown_groups: UnknownGroups::default(),
            given_up: Vec::new(),
            last_unowned_copy: None,
            added: Vec::new(),
            kept: BTreeSet::new(),
            left_out: Vec::new(),
        }
    }

    /// Returns the id of the old cluster, which the new one keeps.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.backup.cluster_id
    }

    /// Returns the store's time of the last copy that names no owner, as those of Kafka.
    #[must_use]
    pub fn last_unowned_copy(&self) -> Option<Millis> {
        self.last_unowned_copy
    }

    /// Gives the new cluster another id, for a drill.
    pub fn set_cluster_id(&mut self, id: String) {
        self.backup.cluster_id = id;
    }

    /// Returns one line for each damaged object, and for each gap between segments. The plan leaves them out.
    #[must_use]
    pub fn damage(&self) -> &[String] {
        &self.damage
    }

    /// Reports missing records at the beginning of partitions. They are damage unless they can expire.
    fn report_absent(&mut self) {
        for (id, chain) in self.chains.iter().filter(|(_, chain)| !chain.absent.is_empty()) {
            let Some(topic) = self.backup.image.topic_by_id(id.topic) else { continue };
            let first = chain.absent.start;
            let last = chain.absent.end - 1;
            let offsets = format!("offsets {first} to {last}");
            let name = format!("{}-{}", topic.name, id.partition);
            let RetentionLimits { ms, bytes } = self.retention_of(topic);
            if ms >= 0 || bytes >= 0 {
                self.left_out.push(format!("{offsets} of {name}, which may have expired since the backup"));
            } else {
                self.damage.push(format!(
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

    /// Returns the topics of the new cluster, sorted by name. Coordinators create the missing ones again.
    fn topics(&self) -> Vec<&Arc<Topic>> {
        let mut topics: Vec<_> =
            self.image().topics.iter().filter(|topic| !is_left_out(&topic.name)).collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics
    }

    /// Returns the number of partitions of a topic in the new cluster.
    fn partition_count(&self, topic: &Topic) -> i32 {
        let last = self.chains.range(partitions_of(topic.id)).next_back();
        last.map_or(topic.partition_count(), |(id, _)| id.partition + 1)
    }

    /// Returns the greatest leader epoch that a partition is known to have had.
    fn newest_epoch(&self, id: TopicPartitionId) -> LeaderEpoch {
        let in_metadata =
            self.image().partition_by_id(id.topic, id.partition).map_or(0, |old| old.leader_epoch);
        let in_commits = self.positions.leader_epochs.get(&id).copied().unwrap_or(0);
        let in_records = self.chains.get(&id).map_or(self.logs.newest_epoch(id), |chain| chain.newest_epoch);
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

/// Returns a wall clock as a text in UTC.
fn show_time(at: Millis) -> String {
    let Ok(utc) = time::OffsetDateTime::from_unix_timestamp(at.0.div_euclid(1000)) else {
        return format!("{} ms after 1970", at.0);
    };
    let (hour, minute, second) = utc.to_hms();
    format!("{} {hour:02}:{minute:02}:{second:02} UTC", utc.date())
}

#[cfg(test)]
mod tests;
