//! Refuses changes of internal topics that would make the brokers lose the state that they store there. Kafka
//! allows these changes.

use ottla_types::{REMOTE_METADATA_TOPIC, fixed_topic_configs, is_protected_topic};

use crate::prelude::*;

/// Refuses more partitions for a protected topic.
pub(super) fn check_growth(topic: &str) -> Result<(), ApiError> {
    refuse_if_protected(
        topic,
        "cannot get more partitions: the brokers would no longer find their state in it",
    )
}

/// Refuses the deletion of a protected topic.
pub(super) fn check_deletion(topic: &str) -> Result<(), ApiError> {
    refuse_if_protected(topic, "cannot be deleted: the brokers keep their state in it")
}

fn refuse_if_protected(topic: &str, reason: &str) -> Result<(), ApiError> {
    if is_protected_topic(topic) {
        let message = format!("The internal topic {topic} {reason}.");
        return Err(ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message));
    }
    Ok(())
}

/// Checks the configs of a new topic.
///
/// Any `retention.ms` is accepted for `__remote_log_metadata`, because a Kafka broker creates that topic with
/// the retention from its configuration file, and its tiered storage would never start if that were refused.
pub(super) fn check_initial_configs(topic: &str, values: &ConfigValues) -> Result<(), ApiError> {
    // `accepted` is passed as the previous config, so that its entries count as unchanged and are not
    // checked.
    let mut accepted = values.clone();
    accepted.retain(|key, _| topic == REMOTE_METADATA_TOPIC && **key == *"retention.ms");
    check_fixed_configs(topic, &accepted, values)
}

/// Refuses changes of the configs that must have a fixed value in an internal topic. A different value that
/// Kafka accepted earlier may stay, because replicas ignore it.
pub(crate) fn check_fixed_configs(
    topic: &str,
    before: &ConfigValues,
    after: &ConfigValues,
) -> Result<(), ApiError> {
    for (key, fixed) in fixed_topic_configs(topic) {
        let value = after.get(*key);
        if value != before.get(*key) && value.is_none_or(|value| value.trim() != *fixed) {
            let message = format!(
                "The internal topic {topic} needs {key}={fixed}, so that the brokers keep their state."
            );
            return Err(invalid_config(message));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_other_retention_only_when_it_is_unchanged() {
        let with = |ms: &str| ConfigValues::from([("retention.ms".into(), ms.into())]);
        let accepts = |before, after| check_fixed_configs(REMOTE_METADATA_TOPIC, &before, &after).is_ok();
        assert!(accepts(with("5"), with("5")));
        assert!(accepts(with("5"), with("-1")));
        assert!(!accepts(with("5"), with("6")));
        assert!(!accepts(with("-1"), ConfigValues::new()));
    }

    #[test]
    fn accepts_retention_when_kafka_creates_its_catalog() {
        let accepts =
            |topic, key: &str| check_initial_configs(topic, &[(key.into(), "5".into())].into()).is_ok();
        assert!(accepts(REMOTE_METADATA_TOPIC, "retention.ms"));
        assert!(!accepts(REMOTE_METADATA_TOPIC, "cleanup.policy"));
        assert!(!accepts(ottla_types::SHARE_STATE_TOPIC, "retention.ms"));
    }
}
