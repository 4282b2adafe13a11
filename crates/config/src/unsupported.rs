//! Settings that Ottla can neither honor nor safely ignore: Java plug-ins, and tiered topics on a broker
//! without tiered storage.

use crate::{
    key::{ConfigType, Key, Status},
    overrides::Overrides,
    remote::{REMOTE_STORAGE_SYSTEM_ENABLE, URL},
    rule::{RuleViolation, custom_class_violation},
    settings::Layers,
    table,
    topic::TopicValues,
    value::{Value, default_of},
};

/// Kafka's implementation of `ssl.engine.factory.class`. Naming it is the same as leaving the key unset.
const DEFAULT_SSL_ENGINE: &str = "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory";

/// True if `text` is an unsupported value for a key with the status `Unsupported`.
pub(crate) fn is_unsupported(key: &Key, text: &str) -> bool {
    !["", DEFAULT_SSL_ENGINE].contains(&text.trim()) && Value::parse(key, text).ok() != default_of(key)
}

/// Returns a violation for each `Unsupported` key that is set to an unsupported value, with or without a
/// listener prefix. The default is always accepted.
pub(crate) fn violations(layers: &Layers) -> Vec<RuleViolation> {
    layers.explicit_names().filter_map(|name| violation_of(layers, name)).collect()
}

fn violation_of(layers: &Layers, name: &str) -> Option<RuleViolation> {
    let key = table::find_broker(name).filter(|key| key.status == Status::Unsupported)?;
    let text = layers.explicit_text(name)?.trim();
    if !is_unsupported(key, text) {
        return None;
    }
    let remedy = format!("remove {name} if you can do without it");
    Some(match key.kind {
        ConfigType::Class => custom_class_violation(key.name, text, remedy),
        _ => RuleViolation::new(key.name, format!("Ottla supports only the default. {}", key.doc), remedy),
    })
}

/// Checks that a broker with these `layers` can serve a topic with the values `overrides`.
///
/// # Errors
/// If the topic is tiered but tiered storage is disabled on the broker, which would make the remote records
/// invisible.
pub fn check_tiering_is_on(layers: &Layers, topic: &str, overrides: &Overrides) -> Result<(), String> {
    let values = TopicValues { overrides, layers };
    if !values.wants_tiering() || layers.flag(REMOTE_STORAGE_SYSTEM_ENABLE) {
        return Ok(());
    }
    Err(format!(
        "Topic {topic} has remote.storage.enable=true, but tiered storage is off on this broker. \
         The broker cannot serve the remote records, and refuses to start in this state. \
         Set {URL} and remove {REMOTE_STORAGE_SYSTEM_ENABLE}=false, or turn tiering off for the topic"
    ))
}

/// Checks the dynamic configs that Kafka has left in the metadata, before a migrated broker serves clients.
/// `layers` holds those of the broker, and `topics` the name and configs of each topic.
///
/// Returns a message with advice for each value that Ottla can neither honor nor ignore.
pub fn inherited_refusals<'a>(
    layers: &Layers,
    topics: impl Iterator<Item = (&'a str, &'a Overrides)>,
) -> Vec<String> {
    let is_dynamic = |name: &&str| layers.broker.contains_key(*name) || layers.cluster.contains_key(*name);
    let of_broker = layers.explicit_names().filter(is_dynamic).filter_map(|name| {
        let rule = violation_of(layers, name)?;
        let problem = rule.problem.trim_end_matches('.');
        Some(format!("The dynamic value of {name} is refused: {problem}. Delete it while still on Kafka"))
    });
    let of_topics = topics.filter_map(|(topic, values)| check_tiering_is_on(layers, topic, values).err());
    of_broker.chain(of_topics).collect()
}
