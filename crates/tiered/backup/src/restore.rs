//! Makes the first node of a new cluster from a bucket. Only reads the bucket.
//!
//! [`Plan::read`] finds all that can be restored. The caller then writes the plan's logs and its metadata.
//! The node looks like one after a clean shutdown, so it leads all partitions without an unclean election.

mod backup;
mod chain;
mod node;
mod segments;
mod summary;

use std::{collections::BTreeMap, sync::Arc};

use futures::future::LocalBoxFuture;
use ottla_bucket::Bucket;
use ottla_config::{Layers, TopicConfig};
use ottla_groups::Record;
use ottla_metadata::{Image, Topic};
use ottla_tiered_core::names::topic_prefix;
use ottla_types::{LeaderEpoch, Millis, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, TopicId, TopicPartitionId};

pub use self::node::{BROKER_EPOCH, Target};
use self::{backup::Backup, chain::Chain};

/// Number of objects that are read at a time. Further reads wait.
const PARALLEL_READS: usize = 32;

/// Names and sizes of the objects below the bucket's prefix.
type Listing = BTreeMap<String, u64>;

/// A function that gets the number of finished steps, and the number of all steps.
pub type Progress<'a> = &'a dyn Fn(usize, usize);

/// All that a restore takes from the bucket.
#[derive(Debug)]
pub struct Plan {
    backup: Backup,
    /// The partitions of tiered topics.
    chains: BTreeMap<TopicPartitionId, Chain>,
    /// Directories with segments that belong to no tiered topic of the backup.
    unknown: Vec<String>,
    damage: Vec<String>,
    /// One line for each partition whose first records are missing, and may have expired.
    expired: Vec<String>,
    /// Number of committed offsets that were beyond the end of their partition.
    lowered: usize,
    /// Number of committed offsets whose partitions are not restored.
    dropped: usize,
}

impl Plan {
    /// Reads a backup and the manifests of its tiered topics. `from` chooses among several backups. `layers`
    /// is the configuration of this node. The steps of `progress` are manifests.
    ///
    /// # Errors
    /// A text with the remedy: the bucket fails, has no usable backup, or has those of several clusters.
    /// Other damage is no error, see [`damage`](Self::damage).
    pub fn read<'a>(
        bucket: &'a Bucket,
        layers: &'a Layers,
        from: Option<TopicId>,
        progress: Progress<'a>,
    ) -> LocalBoxFuture<'a, Result<Self, String>> {
        Box::pin(async move {
            let prefix = bucket.prefix();
            let objects = bucket.list(prefix).await.map_err(|error| error.to_string())?;
            let listing: Listing = objects.into_iter().map(|object| (object.name, object.size)).collect();

            let mut damage = Vec::new();
            let backup = Backup::read(bucket, &listing, from, &mut damage).await?;
            let image = &backup.image;
            let tiered = image.topics.iter().filter(|topic| {
                TopicConfig::resolve(image.topic_config(&topic.name), layers).tiering.is_some()
            });
            let tiered: BTreeMap<String, &Topic> =
                tiered.map(|topic| (topic_prefix(prefix, &topic.name, topic.id), &**topic)).collect();
            let (manifests, unknown) = segments::find_manifests(prefix, &listing, &tiered);
            let mut found = segments::read_all(bucket, &listing, &manifests, progress, &mut damage).await?;
            for topic in tiered.values() {
                // Partitions may have been added after the backup.
                let last =
                    found.range(partitions_of(topic.id)).next_back().map_or(0, |(id, _)| id.partition + 1);
                for partition in 0..topic.partition_count().max(last) {
                    found.entry(TopicPartitionId { topic: topic.id, partition }).or_default();
                }
            }
            let chains = segments::read_chains(bucket, found, &backup.starts, &mut damage).await?;
            let mut plan =
                Self { backup, chains, unknown, damage, expired: Vec::new(), lowered: 0, dropped: 0 };
            plan.report_absent(|image, topic| {
                let config = TopicConfig::resolve(image.topic_config(topic), layers);
                config.cleanup_delete && (config.retention_ms >= 0 || config.retention_bytes >= 0)
            });
            plan.fit_offsets();
            Ok(plan)
        })
    }

    /// Returns the id of the old cluster, which the new one keeps.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.backup.cluster_id
    }

    /// Returns one line for each damaged object, and for each gap between segments. The plan leaves them out.
    #[must_use]
    pub fn damage(&self) -> &[String] {
        &self.damage
    }

    /// Reports missing records at the beginning of partitions. They are damage unless the topic `expires`.
    fn report_absent(&mut self, expires: impl Fn(&Image, &str) -> bool) {
        for (id, chain) in self.chains.iter().filter(|(_, chain)| !chain.absent.is_empty()) {
            let Some(topic) = self.backup.image.topic_by_id(id.topic) else { continue };
            let first = chain.absent.start;
            let last = chain.absent.end - 1;
            let offsets = format!("offsets {first} to {last}");
            let name = format!("{}-{}", topic.name, id.partition);
            if expires(&self.backup.image, &topic.name) {
                self.expired.push(format!("{offsets} of {name}, which may have expired since the backup"));
            } else {
                self.damage.push(format!(
                    "{name} has no segment for {offsets}, and its records never expire. They are lost, \
                     unless a client has deleted them since the backup"
                ));
            }
        }
    }

    /// Drops the committed offsets of partitions that start empty, and of other topics with the same name.
    /// Lowers those beyond the end of a partition, because their groups would skip new records.
    fn fit_offsets(&mut self) {
        let Self { backup: Backup { image, offsets, .. }, chains, lowered, dropped, .. } = self;
        let before = offsets.len();
        offsets.retain_mut(|record| {
            let Record::Offset { topic, partition, value, .. } = record else { return false };
            let partition = *partition;
            let topic = image.topic(topic).filter(|topic| topic.id == value.topic_id);
            let id = topic.map(|topic| TopicPartitionId { topic: topic.id, partition });
            let Some(chain) = id.and_then(|id| chains.get_mut(&id)) else { return false };
            chain.newest_epoch = chain.newest_epoch.max(value.leader_epoch);
            let end = chain.head.local_start;
            if value.offset > end {
                value.offset = end;
                value.leader_epoch = -1;
                *lowered += 1;
            }
            true
        });
        *dropped = before - offsets.len();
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
        self.chains.get(&id).map_or(0, |chain| chain.newest_epoch).max(in_metadata)
    }

    fn image(&self) -> &Image {
        &self.backup.image
    }
}

fn is_left_out(topic: &str) -> bool {
    topic == TRANSACTIONS_TOPIC || topic == SHARE_STATE_TOPIC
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
