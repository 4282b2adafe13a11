//! Validates dynamic configs, with the same error messages as Kafka.

mod group;
pub(crate) mod tiering;

pub use group::validate_group_overrides;

use crate::{
    key::{ConfigType, Key, Scope},
    overrides::{BrokerResource, DynamicScopeError, Overrides, misplaced},
    settings::Layers,
    table, topic,
    unsupported::is_unsupported,
    value::{Value, has_duplicates},
};

/// Validates a single topic config. Kafka reports a failure as INVALID_CONFIG.
///
/// # Errors
/// Kafka's message.
pub fn validate_topic_override(name: &str, text: &str) -> Result<(), String> {
    Value::parse(find(Scope::Topic, name)?, text).map(drop).map_err(|error| error.to_string())
}

fn find(scope: Scope, name: &str) -> Result<&'static Key, String> {
    let what = if scope == Scope::Topic { "topic" } else { "group" };
    table::find(scope, name).ok_or_else(|| format!("Unknown {what} config name: {name}"))
}

/// Fails if a name is unknown. Like Kafka, callers check all names before the first value.
fn check_names(scope: Scope, overrides: &Overrides) -> Result<(), String> {
    overrides.keys().try_for_each(|name| find(scope, name).map(drop))
}

/// Validates all configs of a topic, individually and in combination. Kafka reports a failure as
/// INVALID_CONFIG.
///
/// # Errors
/// Kafka's message for the first invalid value or violated constraint.
pub fn validate_topic_overrides(overrides: &Overrides, layers: &Layers) -> Result<(), String> {
    check_names(Scope::Topic, overrides)?;
    overrides.iter().try_for_each(|(name, text)| validate_topic_override(name, text))?;
    let values = topic::TopicValues { overrides, layers };
    let least: i64 = values.get("min.compaction.lag.ms");
    let most: i64 = values.get("max.compaction.lag.ms");
    if least > most {
        return Err(format!(
            "conflict topic config setting min.compaction.lag.ms ({least}) > max.compaction.lag.ms ({most})"
        ));
    }
    tiering::check(overrides, layers)
}

/// Validates a change of an existing topic's configs from `before` to `after`.
///
/// # Errors
/// As for [`validate_topic_overrides`], and also if the change disables tiering without allowing the deletion
/// of the remote records (KIP-950).
pub fn validate_topic_change(before: &Overrides, after: &Overrides, layers: &Layers) -> Result<(), String> {
    validate_topic_overrides(after, layers)?;
    tiering::check_change(before, after, layers)
}

/// Validates the dynamic configs of a broker resource (KIP-226). Kafka reports a failure as INVALID_REQUEST.
/// Unknown names are accepted, because they may belong to plugins.
///
/// # Errors
/// Kafka's message.
pub fn validate_broker_overrides(overrides: &Overrides, resource: BrokerResource) -> Result<(), String> {
    let known =
        || overrides.iter().filter_map(|(name, text)| Some((&**name, text, table::find_broker(name)?)));
    for problem in
        [DynamicScopeError::NotDynamic, DynamicScopeError::NeedsListener, DynamicScopeError::NeedsBroker]
    {
        let refused = known().filter(|(name, _, key)| misplaced(name, key, resource) == Some(problem));
        let names: Vec<&str> = refused.map(|(name, ..)| name).collect();
        if !names.is_empty() {
            return Err(format!("{problem}: [{}]", names.join(", ")));
        }
    }
    known().try_for_each(|(_, text, key)| {
        if has_duplicates(key, text) {
            return Err(format!("Configuration '{}' values must not be duplicated.", key.name));
        }
        let class = text.trim();
        if key.kind == ConfigType::Class && !class.is_empty() && !class.starts_with("org.apache.kafka.") {
            let name = key.name;
            return Err(format!(
                "Invalid value {class} for configuration {name}: Class {class} could not be found."
            ));
        }
        Value::parse(key, text).map_err(|error| error.to_string())?;
        // Reject the value now, because the broker would refuse it at its next startup.
        if key.status == crate::Status::Unsupported && is_unsupported(key, text) {
            return Err(format!("Ottla supports only the default of {}.", key.name));
        }
        Ok(())
    })
}
