//! The typed configuration of groups: classic, consumer (KIP-848), Streams (KIP-1071) and share (KIP-932).

use crate::{fields::fields, key::Scope, reader::ConfigReader, settings::Layers, table};

pub(crate) const PROTOCOLS: &str = "group.coordinator.rebalance.protocols";
const CONSUMER_ASSIGNORS: &str = "group.consumer.assignors";
pub(crate) const STREAMS_ASSIGNORS: &str = "group.streams.assignors";
const SHARE_ASSIGNORS: &str = "group.share.assignors";
const DESCRIPTION_PLUGIN: &str = "group.streams.topology.description.plugin.class";
pub(crate) const MAX_BACKOFF: &str = "group.share.max.release.backoff.ms";

/// The only plug-in for topology descriptions that Ottla implements.
const IN_MEMORY_PLUGIN: &str = "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin";

/// Kafka's built-in assignors, as the setting that lists each, its short name, and its class relative to the
/// package `org.apache.kafka.coordinator.group`.
const ASSIGNORS: [(&str, &str, &str); 4] = [
    (CONSUMER_ASSIGNORS, "uniform", "assignor.UniformAssignor"),
    (CONSUMER_ASSIGNORS, "range", "assignor.RangeAssignor"),
    (STREAMS_ASSIGNORS, "sticky", "streams.assignor.StickyTaskAssignor"),
    (SHARE_ASSIGNORS, "simple", "assignor.SimpleAssignor"),
];

fields! {
    /// `group.*`. Fields that do not name a group type apply to classic groups.
    GroupLimits(from: ConfigReader<'_>) {
        initial_rebalance_delay_ms: i32 = "group.initial.rebalance.delay.ms";
        min_session_timeout_ms: i32 = "group.min.session.timeout.ms";
        max_session_timeout_ms: i32 = "group.max.session.timeout.ms";
        max_size: i32 = "group.max.size";
        /// True if `group.coordinator.rebalance.protocols` contains `consumer`.
        serves_consumer_groups: bool = { serves(from.layers, "consumer") };
        /// True if `group.coordinator.rebalance.protocols` contains `streams`.
        serves_streams_groups: bool = { serves(from.layers, "streams") };
        /// `group.consumer.*`.
        consumer: ConsumerGroupLimits = { ConsumerGroupLimits::read(from) };
        /// `group.streams.*`.
        streams: StreamsGroupLimits = { StreamsGroupLimits::read(from) };
    }
}

fields! {
    /// `group.consumer.*`.
    ConsumerGroupLimits(from: ConfigReader<'_>) {
        /// Timeouts, intervals and the maximum size.
        modern: ModernGroupLimits = { ModernGroupLimits::read(from.layers, "consumer") };
        /// `group.consumer.assignors`, each by its name: `uniform` or `range`.
        assignors: Vec<&'static str> = { assignors(from.layers, CONSUMER_ASSIGNORS) };
        /// True if `group.consumer.migration.policy` lets a classic group become a consumer group.
        allows_upgrade: bool = { allows_migration(from.layers, "upgrade") };
        /// True if `group.consumer.migration.policy` lets a consumer group become a classic group.
        allows_downgrade: bool = { allows_migration(from.layers, "downgrade") };
        regex_refresh_interval_ms: i64 = "group.consumer.regex.refresh.interval.ms";
    }
}

fields! {
    /// `group.streams.*`.
    StreamsGroupLimits(from: ConfigReader<'_>) {
        /// Timeouts, intervals and the maximum size.
        modern: ModernGroupLimits = { ModernGroupLimits::read(from.layers, "streams") };
        initial_rebalance_delay_ms: i32 = "group.streams.initial.rebalance.delay.ms";
        /// `group.streams.num.standby.replicas`.
        standby_replicas: BoundedDefault = { BoundedDefault::read(from.layers, "streams", "num.standby.replicas") };
        rack_aware_tags: Vec<String> = "group.streams.rack.aware.assignment.tags";
        /// `group.streams.task.offset.interval.ms`.
        task_offset_interval_ms: BoundedDefault = {
            BoundedDefault::read(from.layers, "streams", "task.offset.interval.ms")
        };
        acceptable_recovery_lag: i64 = "group.streams.acceptable.recovery.lag";
        /// `group.streams.topology.description.plugin.class`, if it names Kafka's in-memory plug-in.
        description_plugin: Option<String> = {
            from.layers.text(DESCRIPTION_PLUGIN).filter(|class| class == IN_MEMORY_PLUGIN)
        };
    }
}

fields! {
    /// `group.share.*` and `errors.deadletterqueue.*`.
    ShareGroupLimits(from: ConfigReader<'_>) {
        /// Timeouts, intervals and the maximum size.
        modern: ModernGroupLimits = { ModernGroupLimits::read(from.layers, "share") };
        /// True if the operator has set `group.share.assignment.interval.ms`, even to its default.
        is_assignment_interval_set: bool = {
            from.layers.explicit_text("group.share.assignment.interval.ms").is_some()
        };
        initialize_retry_interval_ms: i32 = "group.share.initialize.retry.interval.ms";
        /// `group.share.record.lock.duration.ms`.
        lock_ms: BoundedDefault = { BoundedDefault::read(from.layers, "share", "record.lock.duration.ms") };
        /// `group.share.delivery.count.limit`.
        delivery_limit: BoundedDefault = { BoundedDefault::read(from.layers, "share", "delivery.count.limit") };
        /// `group.share.partition.max.record.locks`.
        max_locks: BoundedDefault = { BoundedDefault::read(from.layers, "share", "partition.max.record.locks") };
        max_backoff_ms: i32 = "group.share.max.release.backoff.ms";
        max_sessions: usize = "group.share.max.share.sessions";
        /// `errors.deadletterqueue.topic.name.prefix`. The empty prefix allows all names.
        dead_letter_prefix: String = {
            from.layers.text("errors.deadletterqueue.topic.name.prefix").unwrap_or_default()
        };
        creates_dead_letter_topics: bool = "errors.deadletterqueue.auto.create.topics.enable";
    }
}

/// Settings that consumer, Streams and share groups have in common, each under its own prefix such as
/// `group.consumer.`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModernGroupLimits {
    /// `session.timeout.ms`.
    pub session_timeout_ms: BoundedDefault,
    /// `heartbeat.interval.ms`.
    pub heartbeat_interval_ms: BoundedDefault,
    /// `assignment.interval.ms`.
    pub assignment_interval_ms: BoundedDefault,
    /// `assignor.offload.enable`.
    pub offloads_assignor: bool,
    /// `max.size`.
    pub max_size: i32,
}

impl ModernGroupLimits {
    fn read(layers: &Layers, kind: &str) -> Self {
        let key = |name: &str| format!("group.{kind}.{name}");
        Self {
            session_timeout_ms: BoundedDefault::read(layers, kind, "session.timeout.ms"),
            heartbeat_interval_ms: BoundedDefault::read(layers, kind, "heartbeat.interval.ms"),
            assignment_interval_ms: BoundedDefault::read(layers, kind, "assignment.interval.ms"),
            offloads_assignor: layers.flag(&key("assignor.offload.enable")),
            max_size: layers.int(&key("max.size")),
        }
    }
}

/// The broker's default for a group setting, and the range within which a group may override it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BoundedDefault {
    /// The value for groups without an override.
    pub value: i32,
    /// The lowest value; 0 if no key limits it.
    pub min: i32,
    /// The highest value; `i32::MAX` if no key limits it.
    pub max: i32,
}

impl BoundedDefault {
    fn read(layers: &Layers, kind: &str, name: &str) -> Self {
        let limit = |which: &str| limit_key(kind, which, name).map(|key| layers.int(key));
        let min = limit("min").unwrap_or(0);
        let max = limit("max").unwrap_or(i32::MAX);
        // A dynamic config may have been set before the limits were changed. It is then clamped, as in Kafka.
        Self { value: layers.int(&format!("group.{kind}.{name}")).min(max).max(min), min, max }
    }

    /// Returns the group's override `own`, clamped to the limits, or the broker's default if there is none.
    pub fn with_override(self, own: Option<i32>) -> i32 {
        own.map_or(self.value, |own| own.min(self.max).max(self.min))
    }
}

/// Returns the broker key that limits a setting, if there is one. `which` is `min` or `max`. For example,
/// `group.streams.max.standby.replicas` limits `num.standby.replicas` of the kind `streams`.
pub(crate) fn limit_key(kind: &str, which: &str, name: &str) -> Option<&'static str> {
    let name = match name {
        "release.backoff.max.ms" => "release.backoff.ms",
        name => name.strip_prefix("num.").unwrap_or(name),
    };
    table::find(Scope::Broker, &format!("group.{kind}.{which}.{name}")).map(|key| key.name)
}

/// Returns the short name of the assignor that `text`, an entry of the list `key`, refers to by name or
/// class. `None` if it is not one of Kafka's built-in assignors.
fn assignor(key: &str, text: &str) -> Option<&'static str> {
    let short = text.strip_prefix("org.apache.kafka.coordinator.group.");
    let mut known = ASSIGNORS.into_iter();
    known.find(|&(list, name, class)| list == key && (name == text || short == Some(class))).map(|row| row.1)
}

/// Returns the names of the built-in assignors in the list `key`, or the default list if there are none.
pub(crate) fn assignors(layers: &Layers, key: &str) -> Vec<&'static str> {
    let named: Vec<_> = layers.list(key).iter().filter_map(|text| assignor(key, text)).collect();
    let defaults = ASSIGNORS.iter().filter(|row| row.0 == key).map(|row| row.1);
    if named.is_empty() { defaults.collect() } else { named }
}

/// True if `class`, an entry of the setting `key`, is an assignor or a plug-in for groups that Ottla lacks.
pub(crate) fn lacks_class(key: &str, class: &str) -> bool {
    match key {
        CONSUMER_ASSIGNORS | STREAMS_ASSIGNORS | SHARE_ASSIGNORS => assignor(key, class).is_none(),
        _ => key == DESCRIPTION_PLUGIN && class != IN_MEMORY_PLUGIN,
    }
}

/// True if the broker serves groups of this protocol.
pub(crate) fn serves(layers: &Layers, protocol: &str) -> bool {
    layers.list(PROTOCOLS).iter().any(|served| served == protocol)
}

fn allows_migration(layers: &Layers, direction: &str) -> bool {
    let policy = layers.text("group.consumer.migration.policy").unwrap_or_default();
    policy.eq_ignore_ascii_case(direction) || policy.eq_ignore_ascii_case("bidirectional")
}
