//! Watches the topic `_schemas`, creates it, and checks that it keeps schemas safe.

use std::{sync::Arc, time::Duration};

use ottla_client::new_topic;
use ottla_codec::messages::create_topics_request::CreatableTopic;
use ottla_config::BrokerConfig;
use ottla_metadata::Image;
use ottla_schemas_core::MAX_APPEND_BYTES;
use ottla_types::{NO_LEADER, TopicId, WarnEachMinute};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::{Service, TOPIC, link::Place};

/// Pause after a request to create the topic.
const PAUSE: Duration = Duration::from_secs(1);
/// Number of failed creations that causes a log line. Fewer failures are usual while a cluster starts.
const MANY_FAILURES: u32 = 10;

impl Place {
    pub(crate) fn of(image: &Image) -> Self {
        let topic = image.topic(TOPIC).map_or(TopicId::ZERO, |topic| topic.id);
        Self { topic, leader: image.partition(TOPIC, 0).map_or(NO_LEADER, |partition| partition.leader) }
    }
}

impl Service {
    /// Publishes the topic's place, and creates the topic whenever it is missing. Never returns.
    pub(crate) async fn watch_topic(self: Arc<Self>) {
        let mut images = self.parts.image.watch();
        let trouble = WarnEachMinute::default();
        let mut failures = 0;
        loop {
            let image = self.parts.image.get();
            let place = Place::of(&image);
            self.link.place.send_if_modified(|known| std::mem::replace(known, place) != place);
            if place.topic != TopicId::ZERO {
                failures = 0;
                drop(image);
                images.changed().await;
                continue;
            }
            let topic = creation(&self.parts.replicas.config(), image.brokers.len());
            let replicas = topic.replication_factor;
            match self.parts.controller.create_topic(topic).await {
                Ok(true) => info!("Created {TOPIC} with the replication factor {replicas}"),
                Ok(false) => {}
                Err(reason) if failures >= MANY_FAILURES && trouble.warns(self.parts.clock.ticks()) => warn!(
                    "The schema registry waits, because {TOPIC} cannot be created: {reason}. Start all \
                     brokers, or create the topic with one partition and cleanup.policy=compact"
                ),
                Err(_) => failures = MANY_FAILURES.min(failures + 1),
            }
            tokio::select! {
                () = sleep(PAUSE) => {}
                _ = images.until(|image| image.topic(TOPIC).is_some()) => {}
            }
        }
    }
}

/// Returns the topic with its settings. It has the replicas of `__remote_log_metadata`: three, or fewer if
/// both the brokers and the replicas of `__consumer_offsets` are fewer.
fn creation(config: &BrokerConfig, brokers: usize) -> CreatableTopic {
    let replicas = config.offsets.topic_replication_factor.max(brokers.min(3) as i32).clamp(1, 3) as i16;
    let configs = [
        ("cleanup.policy", "compact".to_owned()),
        ("max.message.bytes", MAX_APPEND_BYTES.next_power_of_two().to_string()),
        ("min.insync.replicas", replicas.min(2).to_string()),
        ("unclean.leader.election.enable", "false".to_owned()),
    ];
    new_topic(TOPIC, 1, replicas, &configs)
}

/// Returns the reason why the topic could lose schemas or is read-only, with the remedy.
pub(crate) fn danger(image: &Image, config: &BrokerConfig) -> Option<String> {
    let topic = image.topic(TOPIC)?;
    let settings = config.topic(image.configs.topic(TOPIC));
    if let Some(mirror) = settings.mirror.as_ref().filter(|mirror| mirror.state.is_read_only()) {
        return Some(format!("The registry cannot write to {TOPIC}. {}", mirror.refusal()));
    }
    let problem = if topic.partitions.len() != 1 {
        "has several partitions, so its records have no order. Copy them into a new topic with one partition"
    } else if settings.cleanup_delete || !settings.cleanup_compact {
        "has another cleanup.policy than compact, so it can lose schemas. Set cleanup.policy=compact on it"
    } else if settings.unclean_election {
        "allows unclean elections, which can lose schemas. Set unclean.leader.election.enable=false on it"
    } else {
        return None;
    };
    Some(format!("The topic {TOPIC} {problem}"))
}
