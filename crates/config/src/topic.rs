//! The typed configuration of a topic. Values of the topic override values of the broker, and these override
//! the defaults.

mod schema_validation;

use std::sync::Arc;

use ottla_records::{Codec, TimestampType, validate::TargetCompression};
pub use schema_validation::{FieldValidation, SchemaValidation, SubjectStrategy};

use crate::{
    fields::{FromValue, fields},
    key::{Key, Scope},
    mirror::{TopicMirror, finished_switch},
    overrides::Overrides,
    remote,
    settings::Layers,
    stored, synonyms, table,
    value::{Value, default_of},
};

/// The values that the configuration of a topic is read from.
pub(crate) struct TopicValues<'a> {
    pub(crate) overrides: &'a Overrides,
    pub(crate) layers: &'a Layers,
}

impl TopicValues<'_> {
    fn value(&self, name: &str) -> Option<Value> {
        effective(table::find(Scope::Topic, name).expect("a topic key"), self.overrides, self.layers)
    }

    pub(crate) fn get<T: FromValue>(&self, name: &str) -> T {
        T::from_value(self.value(name))
    }

    pub(crate) fn has_policy(&self, policy: &str) -> bool {
        self.get::<Vec<String>>("cleanup.policy").iter().any(|item| item == policy)
    }

    /// True if `remote.storage.enable` is true.
    pub(crate) fn wants_tiering(&self) -> bool {
        self.get("remote.storage.enable")
    }

    /// Returns the limits in one unit, `ms` or `bytes`.
    pub(crate) fn retention(&self, unit: &'static str) -> Retention {
        let get = |name: &str| self.get::<i64>(&format!("{name}.{unit}"));
        Retention {
            unit,
            total: get("retention"),
            local: get("local.retention"),
            copy_lag: get("remote.copy.lag"),
        }
    }

    fn is_tiered(&self) -> bool {
        self.wants_tiering() && self.layers.flag(remote::SWITCH)
    }

    fn tiering(&self) -> Option<TopicTiering> {
        if !self.is_tiered() {
            return None;
        }
        let copies = !self.get::<bool>("remote.log.copy.disable");
        let resolve = |unit| {
            let retention = self.retention(unit);
            // Without copies, new records exist only locally. So they get the total retention.
            let local = if copies { retention.effective_local() } else { retention.total };
            let local = local.max(-1);
            (local, if retention.copy_lag == -1 { local } else { retention.copy_lag })
        };
        let (local_retention_ms, lag_ms) = resolve("ms");
        let (local_retention_bytes, copy_lag_bytes) = resolve("bytes");
        // Without any limit, Kafka never copies.
        let copy_lag_ms = if lag_ms < 0 && copy_lag_bytes < 0 { i64::MAX } else { lag_ms };
        Some(TopicTiering { copies, local_retention_ms, local_retention_bytes, copy_lag_ms, copy_lag_bytes })
    }

    fn segment_bytes(&self) -> u32 {
        let internal = self.value("internal.segment.bytes");
        u32::from_value(internal.or_else(|| self.value("segment.bytes")))
    }

    fn compression(&self) -> TargetCompression {
        let level = |key| Some(self.get::<i32>(key));
        match self.get::<Option<String>>("compression.type").as_deref() {
            Some("uncompressed") => TargetCompression::Codec(Codec::None, None),
            Some("snappy") => TargetCompression::Codec(Codec::Snappy, None),
            Some("gzip") => TargetCompression::Codec(Codec::Gzip, level("compression.gzip.level")),
            Some("lz4") => TargetCompression::Codec(Codec::Lz4, level("compression.lz4.level")),
            Some("zstd") => TargetCompression::Codec(Codec::Zstd, level("compression.zstd.level")),
            _ => TargetCompression::Producer,
        }
    }
}

fields! {
    /// The resolved configuration of a topic. Times are in milliseconds, sizes in bytes.
    TopicConfig(from: TopicValues<'_>) {
        /// True if `cleanup.policy` contains `delete`.
        cleanup_delete: bool = { from.has_policy("delete") };
        /// True if `cleanup.policy` contains `compact`. A tiered topic can only get that from a new default
        /// of the broker. It then stays tiered, because its remote records would be deleted otherwise.
        cleanup_compact: bool = { from.has_policy("compact") && !from.is_tiered() };
        /// `compression.type` and the level of that codec (KIP-390).
        compression: TargetCompression = { from.compression() };
        delete_retention_ms: i64 = "delete.retention.ms";
        /// True if the topic has switched tiering off, and consents to the deletion of its remote records.
        drops_remote: bool = { !from.wants_tiering() && from.get::<bool>("remote.log.delete.on.disable") };
        file_delete_delay_ms: i64 = "file.delete.delay.ms";
        /// Number of appended records after which the log is synced. `i64::MAX` leaves syncing to the kernel.
        flush_messages: i64 = "flush.messages";
        /// Maximum time before an appended record is synced. `i64::MAX` leaves syncing to the kernel.
        flush_ms: i64 = "flush.ms";
        follower_throttled: ThrottledReplicas = "follower.replication.throttled.replicas";
        index_interval_bytes: u32 = "index.interval.bytes";
        leader_throttled: ThrottledReplicas = "leader.replication.throttled.replicas";
        max_compaction_lag_ms: i64 = "max.compaction.lag.ms";
        max_decompressed_message_bytes: usize = "max.decompressed.message.bytes";
        /// Maximum size of a record batch.
        max_message_bytes: usize = "max.message.bytes";
        message_timestamp_after_max_ms: i64 = "message.timestamp.after.max.ms";
        message_timestamp_before_max_ms: i64 = "message.timestamp.before.max.ms";
        message_timestamp_type: TimestampType = "message.timestamp.type";
        min_cleanable_dirty_ratio: f64 = "min.cleanable.dirty.ratio";
        min_compaction_lag_ms: i64 = "min.compaction.lag.ms";
        min_insync_replicas: usize = "min.insync.replicas";
        /// `None` unless a mirror copies the topic, or has copied it.
        mirror: Option<TopicMirror> = { TopicMirror::of(from.overrides) };
        /// `None` unless a switch has made the topic writable.
        mirror_switch: Option<ottla_types::FinishedSwitch> = { finished_switch(from.overrides) };
        preallocate: bool = "preallocate";
        /// -1 for no limit.
        retention_bytes: i64 = "retention.bytes";
        /// -1 for no limit.
        retention_ms: i64 = "retention.ms";
        /// `None` if the topic checks neither keys nor values against schemas.
        schema_validation: Option<Arc<SchemaValidation>> = { SchemaValidation::read(from) };
        /// `segment.bytes`, or `internal.segment.bytes` if that is set.
        segment_bytes: u32 = { from.segment_bytes() };
        segment_index_bytes: u32 = "segment.index.bytes";
        segment_jitter_ms: i64 = "segment.jitter.ms";
        segment_ms: i64 = "segment.ms";
        takes_dead_letters: bool = "errors.deadletterqueue.group.enable";
        /// `None` unless the broker's switch is on, and `remote.storage.enable` is true.
        tiering: Option<TopicTiering> = { from.tiering() };
        /// True if the topic prefers a leader that may lack records to no leader.
        unclean_election: bool = "unclean.leader.election.enable";
    }
}

impl TopicConfig {
    /// True if the next offsets of the topic belong to a mirror's source.
    pub fn is_copy(&self) -> bool {
        self.mirror.as_ref().is_some_and(|mirror| mirror.state.is_copy())
    }

    /// Resolves the configuration of a topic. See [`stored`] for values that do not fit their keys.
    pub fn resolve(overrides: &Overrides, layers: &Layers) -> Self {
        Self::read(&mut TopicValues { overrides, layers })
    }
}

/// Settings of a tiered topic (KIP-405).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicTiering {
    /// False if `remote.log.copy.disable` is true (KIP-950).
    pub copies: bool,
    /// Age after which a copied segment leaves the disk. -1 for no limit.
    pub local_retention_ms: i64,
    /// Size of the local log above which copied segments leave the disk. -1 for no limit.
    pub local_retention_bytes: i64,
    /// Age at which a sealed segment is copied (KIP-1241). -1 if only the size counts.
    pub copy_lag_ms: i64,
    /// Size of the later segments at which a sealed segment is copied. -1 if only the age counts.
    pub copy_lag_bytes: i64,
}

/// The limits of a tiered topic in one unit, as they were set.
#[derive(Clone, Copy)]
pub(crate) struct Retention {
    pub(crate) unit: &'static str,
    pub(crate) total: i64,
    pub(crate) local: i64,
    pub(crate) copy_lag: i64,
}

impl Retention {
    /// Returns the local limit. -2 stands for the total limit.
    pub(crate) fn effective_local(&self) -> i64 {
        if self.local == -2 { self.total } else { self.local }
    }
}

impl FromValue for TimestampType {
    fn from_value(value: Option<Value>) -> Self {
        match Option::from_value(value).as_deref() {
            Some("LogAppendTime") => Self::LogAppendTime,
            _ => Self::CreateTime,
        }
    }
}

/// Replicas of a topic whose replication is throttled (KIP-73).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ThrottledReplicas {
    /// None.
    #[default]
    None,
    /// All.
    All,
    /// These, each as partition and broker.
    Some(Arc<[(i32, i32)]>),
}

impl ThrottledReplicas {
    /// True if the replica of this partition on this broker is throttled.
    pub fn contains(&self, partition: i32, broker: i32) -> bool {
        match self {
            Self::None => false,
            Self::All => true,
            Self::Some(replicas) => replicas.contains(&(partition, broker)),
        }
    }
}

impl FromValue for ThrottledReplicas {
    fn from_value(value: Option<Value>) -> Self {
        let items = Vec::from_value(value);
        let replica = |item: &String| {
            let (partition, broker) = item.split_once(':')?;
            Some((partition.parse().ok()?, broker.parse().ok()?))
        };
        match &items[..] {
            [] => Self::None,
            [all] if all == "*" => Self::All,
            items => Self::Some(items.iter().filter_map(replica).collect()),
        }
    }
}

/// Returns the value of a topic key that is in effect. `None` if it is null.
pub(crate) fn effective(key: &Key, overrides: &Overrides, layers: &Layers) -> Option<Value> {
    let own = overrides.get(key.name).and_then(|text| stored::topic_value(key, text));
    own.or_else(|| from_broker(key, layers)).or_else(|| default_of(key))
}

/// Returns the value of the broker keys behind a topic key, converted to the unit of the topic key. The key
/// of the highest rank wins.
fn from_broker(key: &Key, layers: &Layers) -> Option<Value> {
    let first = synonyms::of_topic_key(key.name)?;
    let (name, value) =
        synonyms::of_broker_key(first).into_iter().find_map(|name| Some((name, layers.value(name)?)))?;
    Some(match value {
        Value::Number(number) if first == "log.retention.ms" && number < 0 => Value::Number(-1),
        Value::Number(number) => Value::Number(number.saturating_mul(synonyms::unit_ms(name))),
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{origin::Origin, settings::Settings};

    fn layers(set: &[(&str, &str)]) -> Layers {
        let mut settings = Settings::default();
        for (name, text) in set {
            settings.set(*name, *text, Origin::Argument);
        }
        Layers::fixed_only(settings)
    }

    #[test]
    fn prefers_finer_unit_when_several_are_set() {
        let resolve = |set: &[(&str, &str)]| TopicConfig::resolve(&Overrides::new(), &layers(set));
        assert_eq!(resolve(&[]).retention_ms, 604_800_000);
        assert_eq!(resolve(&[("log.retention.hours", "2")]).retention_ms, 7_200_000);
        let all = [("log.retention.hours", "2"), ("log.retention.minutes", "3"), ("log.retention.ms", "4")];
        assert_eq!(resolve(&all[..2]).retention_ms, 180_000);
        assert_eq!(resolve(&all).retention_ms, 4);
        assert_eq!(resolve(&[("log.retention.hours", "-1")]).retention_ms, -1);
        assert_eq!(resolve(&[("log.roll.hours", "1")]).segment_ms, 3_600_000);
        assert_eq!(resolve(&[("log.flush.scheduler.interval.ms", "9")]).flush_ms, 9);
    }

    fn own(pairs: &[(&str, &str)]) -> Overrides {
        pairs.iter().map(|(name, text)| ((*name).into(), (*text).into())).collect()
    }

    #[test]
    fn prefers_value_of_topic_when_it_is_valid() {
        let layers = layers(&[("message.max.bytes", "5")]);
        let size = |pairs| TopicConfig::resolve(&own(pairs), &layers).max_message_bytes;
        assert_eq!(size(&[]), 5);
        assert_eq!(size(&[("max.message.bytes", "7")]), 7);
        assert_eq!(size(&[("max.message.bytes", "x")]), 5);
        let config = TopicConfig::resolve(&own(&[("cleanup.policy", "compact")]), &layers);
        assert_eq!((config.cleanup_compact, config.cleanup_delete), (true, false));
    }

    #[test]
    fn inherits_codec_and_level_separately() {
        let layers = layers(&[("compression.type", "zstd"), ("compression.zstd.level", "5")]);
        let compression = |pairs| TopicConfig::resolve(&own(pairs), &layers).compression;
        let zstd = |level| TargetCompression::Codec(Codec::Zstd, Some(level));
        assert_eq!(compression(&[]), zstd(5));
        assert_eq!(compression(&[("compression.zstd.level", "9")]), zstd(9));
        assert_eq!(compression(&[("compression.type", "zstd")]), zstd(5));
        assert_eq!(compression(&[("compression.type", "producer")]), TargetCompression::Producer);
        let gzip = TargetCompression::Codec(Codec::Gzip, Some(-1));
        assert_eq!(compression(&[("compression.type", "gzip")]), gzip);
    }

    #[test]
    fn prefers_internal_segment_bytes_when_set() {
        let layers = layers(&[("log.segment.bytes", "2000000")]);
        let size = |pairs| TopicConfig::resolve(&own(pairs), &layers).segment_bytes;
        assert_eq!(size(&[]), 2_000_000);
        assert_eq!(size(&[("internal.segment.bytes", "100")]), 100);
        assert_eq!(size(&[("internal.segment.bytes", "100"), ("segment.bytes", "3000000")]), 100);
    }

    #[test]
    fn reads_throttled_replicas() {
        let throttled = |text| {
            let key = "leader.replication.throttled.replicas";
            TopicConfig::resolve(&own(&[(key, text)]), &layers(&[])).leader_throttled
        };
        let some = throttled(" 0:1, 2:3,,");
        assert!(some.contains(0, 1) && some.contains(2, 3) && !some.contains(0, 3));
        assert!(throttled("*").contains(7, 7));
        assert_eq!(throttled(""), ThrottledReplicas::None);
        assert!(!ThrottledReplicas::None.contains(0, 1));
    }
}
