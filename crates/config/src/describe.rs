//! Entries of DescribeConfigs responses (KIP-133, KIP-226, KIP-569): values with their sources and synonyms.

use crate::{
    groups::{MAX_BACKOFF, STREAMS_ASSIGNORS, assignors},
    key::{ConfigType, DefaultValue, Key, Scope},
    origin::Origin,
    overrides::Overrides,
    remote,
    settings::Layers,
    synonyms, table, topic,
    value::Value,
};

/// The layer that a value comes from. The discriminants are those of the wire protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigSource {
    /// Set on the topic.
    DynamicTopic = 1,
    /// Dynamic config of this broker.
    DynamicBroker = 2,
    /// Dynamic cluster-wide default for all brokers.
    DynamicDefaultBroker = 3,
    /// Set at broker startup, by the file, an environment variable or an argument.
    StaticBroker = 4,
    /// Not set.
    Default = 5,
    /// A log level set on the broker.
    DynamicBrokerLogger = 6,
    /// Set on the client metrics subscription.
    ClientMetrics = 7,
    /// Set on the group.
    Group = 8,
}

/// The value of a key, or of one of its synonyms, in one layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The key that was set.
    pub name: String,
    /// The value, or `None` if it is sensitive. Kafka shows broker configs as they were written, and the
    /// configs of other resources in their parsed form.
    pub value: Option<String>,
    /// The layer.
    pub source: ConfigSource,
}

/// An entry of the response. It has the fields of `DescribeConfigsResourceResult`, in the same order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The key.
    pub name: String,
    /// The value that is in effect. `None` if it is null or sensitive.
    pub value: Option<String>,
    /// True if the value cannot be altered.
    pub read_only: bool,
    /// The layer that the value comes from.
    pub source: ConfigSource,
    /// True if the value is hidden.
    pub is_sensitive: bool,
    /// The values of the key and its synonyms in all layers. The first one is in effect.
    pub synonyms: Vec<ConfigSynonym>,
    /// Type of the value. `ConfigType::wire` returns its number.
    pub kind: ConfigType,
    /// Description of the key.
    pub documentation: Option<&'static str>,
}

/// Describes a topic. Entries are ordered by name. CreateTopics responses have the same entries (KIP-525).
pub fn describe_topic(overrides: &Overrides, layers: &Layers) -> Vec<ConfigEntry> {
    visible_keys(Scope::Topic, overrides)
        .map(|key| {
            let own = own_value(key, overrides, ConfigSource::DynamicTopic);
            let broker = synonyms::of_topic_key(key.name);
            let value = topic::effective(key, overrides, layers);
            entry(key, value, own, broker.map_or_else(Vec::new, |name| broker_synonyms(name, layers)))
        })
        .collect()
}

/// Describes a group. Entries are ordered by name.
pub fn describe_group(overrides: &Overrides, layers: &Layers) -> Vec<ConfigEntry> {
    visible_keys(Scope::Group, overrides)
        .map(|key| {
            let own = own_value(key, overrides, ConfigSource::Group);
            let broker = broker_key_of_group(key.name);
            let mut rest = broker.map_or_else(Vec::new, |name| broker_synonyms(name, layers));
            if broker.is_none() {
                let value = key.default_text().map(str::to_owned);
                rest.push(ConfigSynonym { name: key.name.to_owned(), value, source: ConfigSource::Default });
            }
            let set = overrides.get(key.name).and_then(|text| Value::parse(key, text).ok());
            let value = set.or_else(|| match broker? {
                // The broker key lists all assignors. The first one is the default.
                STREAMS_ASSIGNORS => {
                    assignors(layers, STREAMS_ASSIGNORS).first().map(|name| Value::Text((*name).to_owned()))
                }
                broker => layers.value(broker),
            });
            entry(key, value.or_else(|| crate::value::default_of(key)), own, rest)
        })
        .collect()
}

/// Describes a client metrics subscription. Entries are ordered by name.
pub fn describe_client_metrics(overrides: &Overrides) -> Vec<ConfigEntry> {
    visible_keys(Scope::ClientMetrics, overrides)
        .map(|key| {
            let own = own_value(key, overrides, ConfigSource::ClientMetrics);
            let set = overrides.get(key.name).and_then(|text| Value::parse(key, text).ok());
            entry(key, set.or_else(|| crate::value::default_of(key)), own, Vec::new())
        })
        .collect()
}

/// Describes a broker: all known keys, and unknown keys that were set. Entries are ordered by name.
pub fn describe_broker(layers: &Layers) -> Vec<ConfigEntry> {
    let known = table::of(Scope::Broker).filter(|key| !key.internal).map(|key| key.name);
    let mut names: Vec<&str> = known.chain(layers.explicit_names()).collect();
    names.sort_unstable();
    names.dedup();
    names.into_iter().map(|name| broker_entry(name, layers)).collect()
}

/// Describes the cluster-wide dynamic defaults, which belong to the broker resource with the empty name.
pub fn describe_broker_default(layers: &Layers) -> Vec<ConfigEntry> {
    let entries = layers.cluster.keys().map(|name| {
        let mut entry = broker_entry(name, layers);
        // Kafka shows these values as written, without parsing them.
        entry.value = (!entry.is_sensitive).then(|| layers.cluster[name].to_string());
        entry.synonyms.retain(|synonym| synonym.source == ConfigSource::DynamicDefaultBroker);
        entry.source = ConfigSource::DynamicDefaultBroker;
        entry
    });
    entries.collect()
}

/// Returns the keys that a response lists. An internal key is only listed if it is set.
fn visible_keys<'a>(scope: Scope, overrides: &'a Overrides) -> impl Iterator<Item = &'static Key> + 'a {
    table::of(scope).filter(|key| !key.internal || overrides.contains_key(key.name))
}

/// Returns the broker key that sets the default of a group key: the same name with the prefix `group.`. Some
/// group keys have none.
fn broker_key_of_group(name: &str) -> Option<&'static str> {
    let broker = match name {
        "streams.assignor.name" => STREAMS_ASSIGNORS.to_owned(),
        "share.release.backoff.max.ms" => MAX_BACKOFF.to_owned(),
        name => format!("group.{name}"),
    };
    table::find(Scope::Broker, &broker).map(|key| key.name)
}

/// Describes a broker setting. `name` may have a listener prefix, or be unknown.
fn broker_entry(name: &str, layers: &Layers) -> ConfigEntry {
    let key = table::find_broker(name).unwrap_or(&table::UNKNOWN);
    let set = layers.explicit_text(name).and_then(|text| Value::parse(key, text).ok());
    let default = if key.name == name { crate::value::default_of(key) } else { None };
    // As in Kafka, a configured value is shown even if the memory budget lowers it. Strimzi's operator would
    // otherwise restart the node for ever to correct the difference.
    let mut entry =
        entry(key, set.or(layers.derived_value(name)).or(default), None, broker_synonyms(name, layers));
    name.clone_into(&mut entry.name);
    entry.read_only = key.name != name || !key.is_dynamic();
    entry
}

/// Returns the value that is set on the topic, group or subscription itself, as a synonym. Kafka shows such
/// values in their parsed form (`7` for ` 007 `). A stored value that is invalid is shown as written.
fn own_value(key: &Key, overrides: &Overrides, source: ConfigSource) -> Option<ConfigSynonym> {
    let text = overrides.get(key.name)?;
    let value = Value::parse(key, text).map_or_else(|_| text.to_string(), |value| value.to_string());
    Some(ConfigSynonym { name: key.name.to_owned(), value: Some(value), source })
}

/// Builds an entry whose synonyms are the resource's own value, followed by the broker's values (`below`).
fn entry(
    key: &Key,
    value: Option<Value>,
    own: Option<ConfigSynonym>,
    below: Vec<ConfigSynonym>,
) -> ConfigEntry {
    let is_sensitive = key.kind.is_sensitive();
    let mut synonyms: Vec<_> = own.into_iter().chain(below).collect();
    if is_sensitive {
        synonyms.iter_mut().for_each(|synonym| synonym.value = None);
    }
    ConfigEntry {
        name: key.name.to_owned(),
        value: if is_sensitive { None } else { value.map(|value| value.to_string()) },
        read_only: false,
        source: synonyms.first().map_or(ConfigSource::Default, |synonym| synonym.source),
        is_sensitive,
        synonyms,
        kind: key.kind,
        documentation: Some(key.doc).filter(|doc| !doc.is_empty()),
    }
}

/// Settings that Kafka only has as dynamic configs, so it shows no default for them.
const DYNAMIC_ONLY: [&str; 3] = [
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// Returns the values of a broker key and its synonyms in all layers.
///
/// The layer with the highest precedence comes first. As in Kafka, synonyms that precede the first value of
/// the key itself are left out, so the list is empty if the key has no value.
fn broker_synonyms(name: &str, layers: &Layers) -> Vec<ConfigSynonym> {
    let names = synonyms::of_broker_key(name);
    let mut entries: Vec<ConfigSynonym> = Vec::new();
    let mut layer = |source, text: &dyn Fn(&str) -> Option<String>| {
        entries.extend(names.iter().filter_map(|name| {
            Some(ConfigSynonym { name: (*name).to_owned(), value: Some(text(name)?), source })
        }));
    };
    let dynamic = |values: &Overrides, name: &str| values.get(name).map(|text| text.to_string());
    layer(ConfigSource::DynamicBroker, &|name| dynamic(&layers.broker, name));
    layer(ConfigSource::DynamicDefaultBroker, &|name| dynamic(&layers.cluster, name));
    // A value that follows from the bucket's URL counts as a default, or Strimzi would try to remove it.
    layer(ConfigSource::StaticBroker, &|name| {
        let set = layers.static_config.get(name).filter(|set| set.origin != Origin::Derived(remote::URL));
        set.map(|set| set.text.clone())
    });
    layer(ConfigSource::Default, &|name| match table::find(Scope::Broker, name)?.default {
        DefaultValue::Value(text) if !DYNAMIC_ONLY.contains(&name) => Some(text.to_owned()),
        _ => None,
    });
    let sensitive = table::find_broker(name).unwrap_or(&table::UNKNOWN).kind.is_sensitive();
    let first = entries.iter().position(|synonym| synonym.name == name).unwrap_or(entries.len());
    entries.drain(..first);
    if sensitive {
        entries.iter_mut().for_each(|synonym| synonym.value = None);
    }
    entries
}
