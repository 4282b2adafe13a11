//! Creates `__remote_log_metadata` when the bucket is first needed.

use std::sync::Arc;

use ottla_client::new_topic;
use ottla_codec::messages::create_topics_request::CreatableTopic;
use ottla_config::BrokerConfig;
use ottla_membership::{
    controller::ActiveController,
    internal_topic::{self, default_replication_factor},
};
use ottla_metadata::ImageCell;
use ottla_types::REMOTE_METADATA_TOPIC;

use super::RemoteMetadataLog;

/// Size of the topic's segments in bytes. It is small because trimming frees disk space only in whole
/// segments.
const SEGMENT_BYTES: u32 = 8 << 20;

const CREATION_REMEDY: &str = "Tiered storage waits for it. Start all brokers, or lower \
    rlmm.config.remote.log.metadata.topic.replication.factor. Its default is \
    offsets.topic.replication.factor. With an authorizer, allow Create on the topic for the brokers' \
    principal";

impl RemoteMetadataLog {
    /// Signals that a tiered partition needs the topic, which is then created if it is missing.
    pub(crate) fn want_topic(&self) {
        self.wants_topic.notify_one();
    }

    /// Creates the topic whenever it is wanted and missing. Never returns.
    pub(crate) async fn create_topic(&self, controller: &ActiveController, image: &Arc<ImageCell>) {
        loop {
            self.wants_topic.notified().await;
            let settings = |brokers| creation(&self.replicas.config(), brokers);
            internal_topic::create(controller, image, &*self.clock, settings, CREATION_REMEDY).await;
        }
    }
}

/// Returns the topic with its settings, for a cluster with this number of registered brokers.
fn creation(config: &BrokerConfig, brokers: usize) -> CreatableTopic {
    let remote = &config.remote;
    let replicas = remote
        .metadata_replication_factor
        .unwrap_or_else(|| default_replication_factor(config.offsets.topic_replication_factor, brokers));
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
