//! Warnings about a valid configuration: keys without an effect, and listeners that are open to everyone.

use crate::{
    broker::BrokerConfig,
    console::ConsoleConfig,
    groups,
    key::{Scope, Status},
    origin::Origin,
    remote::{self, PlugInKey},
    schema_registry::SchemaRegistryConfig,
    settings::{Setting, Settings},
    table,
    value::{Value, default_of},
};

/// Returns all warnings, one line each.
pub(super) fn all(config: &BrokerConfig) -> Vec<String> {
    let settings = &config.layers.static_config;
    let own = settings.iter().filter(|(name, setting)| {
        !settings.providers.has_key(name)
            && !is_strimzi_reporter(&setting.text)
            && !matches!(setting.origin, Origin::ZeroConfig | Origin::Derived(_))
    });
    let of_keys = own.filter_map(|(name, setting)| {
        let problem = of_prefix(name, config).or_else(|| of_key(name, setting, settings))?;
        Some(format!("{}: {problem}", setting.origin))
    });
    of_keys.chain(config.sasl.warnings()).chain(config.memory.warnings(&config.layers)).collect()
}

/// True if a value names only the classes of Strimzi's metrics reporter, whose metric names Ottla serves.
fn is_strimzi_reporter(text: &str) -> bool {
    text.split(',').all(|class| class.starts_with("io.strimzi.kafka.metrics.prometheus."))
}

/// Warns about a listener prefix that matches no listener. Kafka silently ignores such a setting, even if it
/// is `ssl.client.auth`.
fn of_prefix(name: &str, config: &BrokerConfig) -> Option<String> {
    let rest = name.strip_prefix("listener.name.")?.to_lowercase();
    let open = config.listeners.listeners.iter().map(|listener| &listener.endpoint.name);
    // Controller listeners count even on a broker, because it uses their settings to connect to controllers.
    let of_kafka = open.chain(&config.listeners.controllers).map(String::as_str);
    let console = config.console.has_tls.then_some(ConsoleConfig::LISTENER);
    let registry = config.schema_registry.has_tls.then_some(SchemaRegistryConfig::LISTENER);
    let mut listeners = of_kafka.chain(console).chain(registry);
    if !listeners.any(|listener| rest.starts_with(&format!("{}.", listener.to_lowercase()))) {
        return Some(format!("{name} has no effect: its prefix matches no listener of this node"));
    }
    (!name.ends_with(&rest))
        .then(|| format!("{name} has no effect: write it in lower case, as listener.name.{rest}"))
}

/// Warns about a key that is unknown or was removed from Kafka, and about a key without an effect whose value
/// differs from the default.
fn of_key(name: &str, setting: &Setting, settings: &Settings) -> Option<String> {
    if let Some(key) = table::find_broker(name) {
        return match key.status {
            Status::Implemented => of_class(name, &setting.text),
            Status::Unsupported => None,
            Status::NoEffect => (Value::parse(key, &setting.text).ok() != default_of(key))
                .then(|| format!("{name} has no effect: {}", key.doc)),
        };
    }
    if let Some(reason) = table::removed(name) {
        return Some(format!("{name} has no effect: {reason}"));
    }
    match remote::plug_in_key(settings, name) {
        Some(PlugInKey::Read) => return None,
        Some(PlugInKey::Ignored(reason)) => return Some(format!("{name} has no effect: {reason}")),
        None => {}
    }
    Some(match table::nearest(Scope::Broker, name).filter(|nearest| settings.get(nearest).is_none()) {
        Some(nearest) => format!("unknown key {name}, did you mean {nearest}?"),
        None => format!("unknown key {name} has no effect"),
    })
}

/// Warns about a custom class that only decides where work is done, so that Kafka's default can replace it.
fn of_class(name: &str, text: &str) -> Option<String> {
    let is_missing = |class: &str| match name {
        "replica.selector.class" => class != "org.apache.kafka.common.replica.RackAwareReplicaSelector",
        _ => groups::lacks_class(name, class),
    };
    let class = text.split(',').map(str::trim).find(|class| !class.is_empty() && is_missing(class))?;
    Some(format!("{class} in {name} has no effect: Ottla runs no Java code"))
}
