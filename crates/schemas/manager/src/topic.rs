//! Creates and follows the topic `_schemas`, and checks that its configuration cannot lose schemas.

use std::{future::pending, sync::Arc};

use ottla_client::new_topic;
use ottla_codec::messages::create_topics_request::CreatableTopic;
use ottla_config::BrokerConfig;
use ottla_membership::internal_topic::{self, default_replication_factor};
use ottla_metadata::Image;
use ottla_schemas_core::MAX_APPEND_BYTES;

use crate::{RegistryDependencies, Service, TOPIC};

const CREATION_REMEDY: &str = "The schema registry waits for it. Start all brokers, or create the topic with \
                               one partition and cleanup.policy=compact";

impl Service {
    /// Keeps the copy current, and creates the topic whenever it is missing. Never returns.
    pub(crate) async fn keep_topic(self: Arc<Self>) {
        let RegistryDependencies { controller, image, clock, replicas, .. } = &self.dependencies;
        let settings = |brokers| creation(&replicas.config(), brokers);
        let create = async {
            loop {
                internal_topic::create(controller, image, &**clock, settings, CREATION_REMEDY).await;
                image.watch().until(|image| image.topic(TOPIC).is_none()).await;
            }
        };
        tokio::join!(internal_topic::follow(&self, image, clock, pending()), create);
    }
}

/// Returns the topic with its settings, for a cluster with this number of registered brokers.
fn creation(config: &BrokerConfig, brokers: usize) -> CreatableTopic {
    let replicas = default_replication_factor(config.offsets.topic_replication_factor, brokers);
    let configs = [
        ("cleanup.policy", "compact".to_owned()),
        ("max.message.bytes", MAX_APPEND_BYTES.next_power_of_two().to_string()),
        ("min.insync.replicas", replicas.min(2).to_string()),
        ("unclean.leader.election.enable", "false".to_owned()),
    ];
    new_topic(TOPIC, 1, replicas, &configs)
}

/// Returns a message with the remedy if the topic could lose schemas or is read-only.
pub(crate) fn unsafe_config_message(image: &Image, config: &BrokerConfig) -> Option<String> {
    let topic = image.topic(TOPIC)?;
    let settings = config.topic(image.configs.topic(TOPIC));
    if let Some(mirror) = settings.mirror.as_ref().filter(|mirror| mirror.state.follows_source()) {
        return Some(format!("The registry cannot write to {TOPIC}. {}", mirror.refusal()));
    }
    let problem = if topic.partitions.len() != 1 {
        "has several partitions, so its records have no order. Copy them into a new topic with one partition"
    } else if settings.tiering.is_some() {
        "is tiered, so it cannot be compacted. Copy its records into a new topic with cleanup.policy=compact"
    } else if settings.cleanup_delete || !settings.cleanup_compact {
        "has a cleanup.policy other than compact, so it can lose schemas. Set cleanup.policy=compact on it"
    } else if settings.unclean_election {
        "allows unclean elections, which can lose schemas. Set unclean.leader.election.enable=false on it"
    } else {
        return None;
    };
    Some(format!("The topic {TOPIC} {problem}"))
}
