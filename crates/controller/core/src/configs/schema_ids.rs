//! Guards the notes in which the schema registry reserves its ids, and its topic (ADR 0075).
//!
//! A registry raises the number at the beginning of a note by one. So only one of two registries can replace
//! a note, and a late request cannot undo a newer one.

use ottla_config::SchemaRegistryConfig;
use ottla_metadata::ConfigResource;
use ottla_types::ApiError;

use super::{Setting, invalid_config};
use crate::State;

/// True if the key is a note. AlterConfigs changes none, because tools omit them or write old values back.
pub(super) fn is_note(key: &str) -> bool {
    key.starts_with(SchemaRegistryConfig::ID_NOTES)
}

/// Refuses a new value of a note unless its first number grows. An operator may delete a note.
pub(super) fn check_growth(key: &str, before: Option<&str>, after: Option<&str>) -> Result<(), ApiError> {
    let number = |value: &str| value.split(',').next().and_then(|it| it.parse::<i64>().ok()).unwrap_or(0);
    match before.zip(after) {
        Some((before, after)) if is_note(key) && number(after) <= number(before) => {
            Err(invalid_config("The schema registry has stored a newer note of its ids."))
        }
        _ => Ok(()),
    }
}

/// Refuses a policy that would let retention delete or offload the schemas, once the registry has notes.
pub(super) fn check_policy(
    state: &State,
    resource: &ConfigResource,
    setting: &Setting,
) -> Result<(), ApiError> {
    let topic = SchemaRegistryConfig::TOPIC;
    let ends_compaction = *setting.name == *"cleanup.policy"
        && setting.written
        && setting.value.as_deref().map(str::trim) != Some("compact")
        && *resource == ConfigResource::topic(topic);
    if ends_compaction && state.image.configs.broker_default().keys().any(|key| is_note(key)) {
        return Err(invalid_config(format!(
            "The schema registry keeps its schemas in {topic}, and retention would delete them. Keep \
             cleanup.policy=compact."
        )));
    }
    Ok(())
}
