//! The table of all keys: Kafka 4.4's definitions, some keys of its plugins, and Ottla's own keys.

mod classic_groups;
mod client_metrics;
mod extra;
mod group;
mod log;
mod network;
mod ottla;
mod quorum;
mod quota;
mod remote;
mod removed;
mod replication;
mod sasl;
mod share_streams_groups;
mod ssl;
mod topic;
mod transactions;

use std::{collections::BTreeMap, sync::LazyLock};

use crate::key::{ConfigType, DefaultValue, Importance, Key, Range, Scope, Status, UpdateMode};

pub use removed::removed;

/// The values of `confluent.*.subject.name.strategy`. They are the names of Java classes.
pub(crate) const STRATEGIES: &[&str] = &[
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
];

/// Turns the rows of a table file into [`Key`]s.
///
/// The first word of a row is the [`Status`]: `done` for `Implemented`, `needless` for `NoEffect`, and
/// `refused` for `Unsupported`. After the name of a topic key, the parentheses hold the broker key that
/// provides its default. The word `internal` at the end of a row sets [`Key::internal`].
macro_rules! keys {
    (@status done) => { crate::key::Status::Implemented };
    (@status needless) => { crate::key::Status::NoEffect };
    (@status refused) => { crate::key::Status::Unsupported };
    (@default required) => { crate::key::DefaultValue::Required };
    (@default null) => { crate::key::DefaultValue::Null };
    (@default $text:literal) => { crate::key::DefaultValue::Value($text) };
    (@broker) => { None };
    (@broker $key:literal) => { Some($key) };
    (@internal) => { false };
    (@internal internal) => { true };
    ($table:ident: $scope:ident; $(
        $status:ident $name:literal $(($broker_key:literal))?: $kind:ident = $default:tt, $range:ident $(($($limit:expr),+))?,
        $importance:ident, $update:ident $(, $internal:ident)?; $doc:literal
    )*) => {
        pub(super) static $table: &[crate::key::Key] = &[$(crate::key::Key {
            name: $name,
            scope: crate::key::Scope::$scope,
            broker_key: keys!(@broker $($broker_key)?),
            kind: crate::key::ConfigType::$kind,
            default: keys!(@default $default),
            range: crate::key::Range::$range $(($($limit),+))?,
            importance: crate::key::Importance::$importance,
            update: crate::key::UpdateMode::$update,
            internal: keys!(@internal $($internal)?),
            status: keys!(@status $status),
            doc: $doc,
        }),*];
    };
}
pub(crate) use keys;

static TABLES: &[&[Key]] = &[
    quorum::QUORUM,
    network::NETWORK,
    log::LOG,
    replication::REPLICATION,
    classic_groups::CLASSIC_GROUPS,
    share_streams_groups::SHARE_STREAMS_GROUPS,
    transactions::TRANSACTIONS,
    sasl::SASL,
    ssl::SSL,
    remote::REMOTE,
    extra::EXTRA,
    extra::ADDRESS_QUOTA,
    ottla::OTTLA,
    topic::TOPIC,
    group::GROUP,
    client_metrics::CLIENT_METRICS,
    quota::QUOTA,
];

static INDEX: LazyLock<BTreeMap<(Scope, &'static str), &'static Key>> =
    LazyLock::new(|| all().map(|key| ((key.scope, key.name), key)).collect());

/// Returns all keys, table by table.
pub fn all() -> impl Iterator<Item = &'static Key> {
    TABLES.iter().flat_map(|table| table.iter())
}

/// Returns the keys of a scope, ordered by name.
pub fn of(scope: Scope) -> impl Iterator<Item = &'static Key> {
    INDEX.iter().filter(move |((of, _), _)| *of == scope).map(|(_, key)| *key)
}

/// Returns the key with this name.
pub fn find(scope: Scope, name: &str) -> Option<&'static Key> {
    INDEX.get(&(scope, name)).copied()
}

/// Returns the broker key with this name. The name may have the prefix
/// `listener.name.<listener>.[<mechanism>.]`.
pub fn find_broker(name: &str) -> Option<&'static Key> {
    find(Scope::Broker, name).or_else(|| find(Scope::Broker, listener_base(name)?))
}

/// Strips the prefix `listener.name.<listener>.`, and a SASL mechanism that follows it. `None` if there is no
/// such prefix.
pub fn listener_base(name: &str) -> Option<&str> {
    let (_, rest) = name.strip_prefix("listener.name.")?.split_once('.')?;
    let behind_mechanism = rest.split_once('.').map(|(_, key)| key);
    match behind_mechanism {
        Some(key) if find(Scope::Broker, rest).is_none() && find(Scope::Broker, key).is_some() => Some(key),
        _ => Some(rest),
    }
}

/// Returns the known key with the most similar name, if `name` is probably a misspelling of it.
pub fn nearest(scope: Scope, name: &str) -> Option<&'static str> {
    crate::closest(name, of(scope).filter(|key| !key.internal).map(|key| key.name))
}

/// The definition for names that the table lacks.
pub(crate) static UNKNOWN: Key = Key {
    name: "",
    scope: Scope::Broker,
    broker_key: None,
    kind: ConfigType::Unknown,
    default: DefaultValue::Null,
    range: Range::Any,
    importance: Importance::Low,
    update: UpdateMode::ReadOnly,
    internal: true,
    status: Status::NoEffect,
    doc: "",
};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::Value;

    #[test]
    fn accepts_default_of_every_key() {
        for key in all() {
            if let Some(text) = key.default_text() {
                let value = Value::parse(key, text).unwrap_or_else(|problem| panic!("{problem}"));
                assert_eq!(value.to_string(), text, "{}", key.name);
            }
        }
    }

    #[test]
    fn has_every_key_of_kafka_once() {
        let extra = extra::EXTRA.len() + extra::ADDRESS_QUOTA.len();
        assert_eq!(all().filter(|key| !key.is_missing_in_kafka()).count() - extra, 451);
        assert_eq!(INDEX.len(), all().count(), "names are unique in their scope");
        assert!(all().all(|key| key.doc.ends_with('.') && key.doc.len() > 15), "every key has a description");
    }

    #[test]
    fn says_why_a_key_has_no_effect() {
        for key in all().filter(|key| key.status == Status::NoEffect) {
            assert!(key.doc.contains(". Ottla"), "{}", key.name);
        }
    }

    #[test]
    fn finds_keys_behind_listener_prefixes() {
        assert_eq!(
            find_broker("listener.name.a.max.connections").map(|key| key.name),
            Some("max.connections")
        );
        let jaas = "listener.name.a.scram-sha-256.sasl.jaas.config";
        assert_eq!(find_broker(jaas).map(|key| key.name), Some("sasl.jaas.config"));
        assert_eq!(find_broker("listener.name.a.foo"), None);
        assert_eq!(find_broker("listener.name"), None);
    }

    #[test]
    fn suggests_similar_names() {
        assert_eq!(nearest(Scope::Broker, "log.retention.hour"), Some("log.retention.hours"));
        assert_eq!(nearest(Scope::Broker, "advertized.listeners"), Some("advertised.listeners"));
        assert_eq!(nearest(Scope::Broker, "num.partition"), Some("num.partitions"));
        assert_eq!(nearest(Scope::Broker, "my.own.plugin.setting"), None);
        assert_eq!(nearest(Scope::Topic, "retention.mss"), Some("retention.ms"));
    }
}
