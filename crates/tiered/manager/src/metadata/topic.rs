//! Creates `__remote_log_metadata` when the bucket is first needed.

use std::time::Duration;

use ottla_client::new_topic;
use ottla_codec::messages::create_topics_request::CreatableTopic;
use ottla_config::BrokerConfig;
use ottla_membership::controller::ActiveController;
use ottla_types::{REMOTE_METADATA_TOPIC, WarnEachMinute};
use tokio::time::sleep;
use tracing::{info, warn};

use super::MetadataLog;

/// Pause after a request to create the topic.
const PAUSE: Duration = Duration::from_secs(1);

/// Size of the topic's segments in bytes. Trimming frees the disk only in whole segments.
const SEGMENT_BYTES: u32 = 8 << 20;

impl MetadataLog {
    /// Reports that a tiered partition waits for its facts. The topic is then created if it is missing.
    pub(crate) fn want_topic(&self) {
        self.wants_topic.notify_one();
    }

    /// Creates the topic whenever it is wanted and missing. Never returns.
    pub(crate) async fn create_topic(&self, controller: &ActiveController) {
        let trouble = WarnEachMinute::default();
        loop {
            self.wants_topic.notified().await;
            let image = self.replicas.image();
            if image.topic(REMOTE_METADATA_TOPIC).is_some() {
                continue;
            }
            let topic = creation(&self.replicas.config(), image.brokers.len());
            let replicas = topic.replication_factor;
            let created = controller.create_topic(topic).await;
            if created == Ok(true) {
                info!("Created {REMOTE_METADATA_TOPIC} with the replication factor {replicas}");
            } else if let Err(reason) = created
                && trouble.warns(self.clock.ticks())
            {
                warn!(
                    "Tiered storage waits, because {REMOTE_METADATA_TOPIC} cannot be created: {reason}. \
                     Start all brokers, or lower rlmm.config.remote.log.metadata.topic.replication.factor. \
                     Its default is offsets.topic.replication.factor. With an authorizer, allow Create on \
                     the topic for the brokers' principal"
                );
            }
            sleep(PAUSE).await;
        }
    }
}

/// Returns the topic with its settings, for a cluster with this number of registered brokers.
fn creation(config: &BrokerConfig, brokers: usize) -> CreatableTopic {
    let remote = &config.remote;
    let replicas = remote
        .metadata_replication_factor
        .unwrap_or_else(|| default_replicas(config.offsets.topic_replication_factor, brokers));
    let configs = [
        ("cleanup.policy", "delete".to_owned()),
        ("min.insync.replicas", remote.metadata_min_isr.unwrap_or(replicas.min(2)).to_string()),
        ("remote.storage.enable", "false".to_owned()),
        ("retention.bytes", "-1".to_owned()),
        ("retention.ms", "-1".to_owned()),
        ("segment.bytes", SEGMENT_BYTES.to_string()),
    ];
    new_topic(REMOTE_METADATA_TOPIC, remote.metadata_partitions, replicas, &configs)
}

/// Returns Kafka's three replicas, or fewer for a smaller cluster. The brokers alone do not show the
/// cluster's size, because some may not have started yet. The replicas of `__consumer_offsets` show the
/// intended size.
fn default_replicas(of_offsets: i32, brokers: usize) -> i16 {
    of_offsets.max(brokers.min(3) as i32).clamp(1, 3) as i16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_one_replica_only_when_cluster_has_one_node() {
        assert_eq!(default_replicas(1, 1), 1);
        assert_eq!(default_replicas(3, 1), 3);
        assert_eq!(default_replicas(1, 5), 3);
    }
}
