//! Checks dynamic values, with Kafka's error messages.

mod group;
pub(crate) mod tiering;

pub use group::validate_group_overrides;

use crate::{
    key::{ConfigType, Key, Scope},
    overrides::{BrokerResource, Misplaced, Overrides, misplaced},
    refused::is_built_in,
    settings::Layers,
    table, topic,
    value::{Value, has_duplicates},
};

/// Checks one value of a topic. Kafka answers INVALID_CONFIG if it is refused.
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

/// Checks all values of a topic, each alone and together. Kafka answers INVALID_CONFIG if they are refused.
///
/// # Errors
/// Kafka's message about the first invalid value or broken rule.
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

/// Checks all new values of an existing topic, which had the values `before`.
///
/// # Errors
/// As [`validate_topic_overrides`]. Also if the change would lose remote records without consent (KIP-950).
pub fn validate_topic_change(before: &Overrides, after: &Overrides, layers: &Layers) -> Result<(), String> {
    validate_topic_overrides(after, layers)?;
    tiering::check_change(before, after, layers)
}

/// Checks the values of a broker resource (KIP-226). Kafka answers INVALID_REQUEST if they are refused.
/// Unknown keys pass, because they may belong to plugins.
///
/// # Errors
/// Kafka's message.
pub fn validate_broker_overrides(overrides: &Overrides, resource: BrokerResource) -> Result<(), String> {
    let known =
        || overrides.iter().filter_map(|(name, text)| Some((&**name, text, table::find_broker(name)?)));
    for problem in [Misplaced::NotDynamic, Misplaced::NeedsListener, Misplaced::NeedsBroker] {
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
        if key.kind == ConfigType::Class && !text.is_empty() && !is_built_in(key, text.trim()) {
            let name = key.name;
            let class = text.trim();
            return Err(format!(
                "Invalid value {class} for configuration {name}: Class {class} could not be found."
            ));
        }
        Value::parse(key, text).map_err(|error| error.to_string())?;
        // The next start would refuse such a value.
        if key.status == crate::Status::Refused && crate::refused::is_unsupported(key, text) {
            return Err(format!("Ottla supports only the default of {}.", key.name));
        }
        Ok(())
    })
}
