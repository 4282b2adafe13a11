//! Finds the dead-letter partition for a source partition, and validates the dead-letter topic.

use std::sync::Arc;

use ottla_config::{BrokerConfig, TopicConfig};
use ottla_metadata::Image;
use ottla_types::{ErrorCode, NO_LEADER, NodeId, TopicPartitionId};

/// The topic config that allows dead letters.
const ENABLE: &str = "errors.deadletterqueue.group.enable";
/// Kafka's settings for a new dead-letter topic.
pub(super) const CONFIGS: &[(&str, &str)] = &[(ENABLE, "true"), ("message.timestamp.type", "CreateTime")];

/// A partition of a dead-letter topic.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) id: TopicPartitionId,
    pub(super) leader: NodeId,
    pub(super) config: Arc<TopicConfig>,
}

impl Target {
    /// Returns the target for the source partition with the index `source`, or `None` if the topic does not
    /// exist.
    ///
    /// # Errors
    /// The reason why the topic cannot take dead letters, with the remedy.
    pub(super) fn find(
        image: &Image,
        broker: &BrokerConfig,
        name: &str,
        source: i32,
    ) -> Result<Option<Self>, String> {
        check_name(name, &broker.share.dead_letter_prefix)?;
        let Some(topic) = image.topic(name) else { return Ok(None) };
        let config = broker.topic(image.configs.topic(name));
        if !config.takes_dead_letters {
            return Err(format!("the topic does not allow them. Set {ENABLE}=true on the topic"));
        }
        // Dead letters are often exactly the records that match no schema.
        if config.schema_validation.as_ref().is_some_and(|validation| validation.refuses) {
            return Err("the topic refuses records without a valid schema. Set \
                        ottla.schema.validation.mode=count on the topic"
                .to_owned());
        }
        let partition = source.checked_rem(topic.partition_count()).unwrap_or(0);
        let leader = topic.partition(partition).map_or(NO_LEADER, |state| state.leader);
        if leader == NO_LEADER {
            return Err(format!("partition {partition} has no leader. Start the brokers of its replicas"));
        }
        Ok(Some(Self { id: TopicPartitionId { topic: topic.id, partition }, leader, config }))
    }

    /// Returns a message that explains an error from the leader, including the remedy.
    pub(super) fn explain(&self, error: ErrorCode) -> String {
        let remedy = match error {
            ErrorCode::INVALID_RECORD if self.config.cleanup_compact => {
                "A compacted topic refuses dead letters without a key. Set cleanup.policy=delete on the topic"
            }
            ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => {
                "Raise max.message.bytes of the topic"
            }
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => "Allow the brokers' principal to write to the topic",
            _ => "Check the leader and the in-sync replicas of the partition",
        };
        format!("broker {} returned {error} for partition {}. {remedy}", self.leader, self.id.partition)
    }
}

/// Validates the name of a dead-letter topic. The broker writes with its own permissions, so without these
/// rules anyone who may configure a group could write to arbitrary topics.
fn check_name(name: &str, prefix: &str) -> Result<(), String> {
    let remedy = "Change the group's errors.deadletterqueue.topic.name";
    if name.starts_with("__") {
        return Err(format!("the name begins with __. {remedy}"));
    }
    if !name.starts_with(prefix) {
        return Err(format!(
            "the name does not begin with {prefix:?} (errors.deadletterqueue.topic.name.prefix). {remedy}"
        ));
    }
    Ok(())
}

/// Returns the remedy for a missing topic.
pub(super) fn how_to_create() -> String {
    format!("Create the topic with {ENABLE}=true")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_name_when_it_is_internal_or_lacks_prefix() {
        assert_eq!(check_name("dlq.orders", "dlq."), Ok(()));
        assert_eq!(check_name("orders", ""), Ok(()));
        assert!(check_name("orders", "dlq.").is_err_and(|text| text.contains("\"dlq.\"")));
        assert!(check_name("__consumer_offsets", "").is_err_and(|text| text.contains("begins with __")));
    }
}
