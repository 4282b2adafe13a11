//! The typed configuration of a topic. Topic-level overrides take precedence over the broker's settings,
//! which take precedence over the defaults.

mod schema_validation;

use std::sync::Arc;

use ottla_records::{Codec, TimestampType, validate::TargetCompression};
pub use schema_validation::{FieldValidation, SchemaValidation, SubjectStrategy};

use crate::{
    fields::{FromValue, fields},
    key::{Key, Scope},
    mirror::{TopicMirror, finished_cutover},
    outdated,
    overrides::Overrides,
    remote,
    settings::Layers,
    synonyms, table,
    value::{Value, default_of},
};

/// The sources of a topic's configuration: its overrides and the broker's settings.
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

    /// Returns the retention limits and the copy lag for one unit, `ms` or `bytes`.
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
        self.wants_tiering() && self.layers.flag(remote::REMOTE_STORAGE_SYSTEM_ENABLE)
    }

    /// Returns the settings of a tiered topic with the special values resolved: a local retention of -2
    /// stands for the total retention, and a copy lag of -1 for the local retention.
    fn tiering(&self) -> Option<TopicTiering> {
        if !self.is_tiered() {
            return None;
        }
        let uploads_enabled = !self.get::<bool>("remote.log.copy.disable");
        let resolve = |unit| {
            let retention = self.retention(unit);
            // With uploads disabled, new records exist only on local disk, so the total retention applies
            // there.
            let local = if uploads_enabled { retention.effective_local() } else { retention.total };
            let local = local.max(-1);
            (local, if retention.copy_lag == -1 { local } else { retention.copy_lag })
        };
        let (local_retention_ms, lag_ms) = resolve("ms");
        let (local_retention_bytes, copy_lag_bytes) = resolve("bytes");
        // If neither an age nor a size triggers the upload, Kafka never uploads the segment.
        let copy_lag_ms = if lag_ms < 0 && copy_lag_bytes < 0 { i64::MAX } else { lag_ms };
        Some(TopicTiering {
            uploads_enabled,
            local_retention_ms,
            local_retention_bytes,
            copy_lag_ms,
            copy_lag_bytes,
        })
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
        /// True if `cleanup.policy` contains `compact` and the topic is not tiered. A tiered topic can only
        /// acquire that policy through a changed broker default. It then stays tiered and uncompacted,
        /// because its remote records would otherwise be deleted.
        cleanup_compact: bool = { from.has_policy("compact") && !from.is_tiered() };
        /// `compression.type` and the level of that codec (KIP-390).
        compression: TargetCompression = { from.compression() };
        delete_retention_ms: i64 = "delete.retention.ms";
        /// True if tiering is disabled and `remote.log.delete.on.disable` allows deleting the remote records.
        deletes_remote_on_disable: bool = { !from.wants_tiering() && from.get::<bool>("remote.log.delete.on.disable") };
        file_delete_delay_ms: i64 = "file.delete.delay.ms";
        /// True if the topic enables tiering, even if this broker has no object store.
        wants_tiering: bool = "remote.storage.enable";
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
        /// `None` unless the topic is or was a mirror topic.
        mirror: Option<TopicMirror> = { TopicMirror::of(from.overrides) };
        /// `None` unless this is a former mirror topic that a cutover has made writable.
        mirror_cutover: Option<ottla_types::FinishedCutover> = { finished_cutover(from.overrides) };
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
        /// `None` unless both `remote.log.storage.system.enable` and `remote.storage.enable` are true.
        tiering: Option<TopicTiering> = { from.tiering() };
        /// True if an out-of-sync replica may be elected leader, at the risk of losing records.
        unclean_election: bool = "unclean.leader.election.enable";
    }
}

impl TopicConfig {
    /// True if this is a mirror topic, whose next offsets are still assigned by the source cluster.
    pub fn is_mirror_topic(&self) -> bool {
        self.mirror.as_ref().is_some_and(|mirror| mirror.state.follows_source())
    }

    /// True if records expire under `retention.ms` and `retention.bytes`. A mirror topic normally follows the
    /// source's log start instead, because its copies of these limits may be outdated.
    pub fn has_retention(&self) -> bool {
        let follows = |mirror: &TopicMirror| mirror.state.follows_source() && !mirror.has_own_retention;
        self.cleanup_delete && !self.mirror.as_ref().is_some_and(follows)
    }

    /// Resolves the configuration of a topic. See [`outdated`] for how invalid stored values are handled.
    pub fn resolve(overrides: &Overrides, layers: &Layers) -> Self {
        Self::read(&mut TopicValues { overrides, layers })
    }
}

/// Settings of a tiered topic (KIP-405).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicTiering {
    /// False if `remote.log.copy.disable` is true (KIP-950).
    pub uploads_enabled: bool,
    /// Age after which an uploaded segment is deleted from local disk. -1 for no limit.
    pub local_retention_ms: i64,
    /// Size of the local log above which uploaded segments are deleted from local disk. -1 for no limit.
    pub local_retention_bytes: i64,
    /// Age at which a sealed segment is uploaded (KIP-1241). -1 if only `copy_lag_bytes` applies.
    pub copy_lag_ms: i64,
    /// A sealed segment is uploaded once the segments after it reach this size. -1 if only `copy_lag_ms`
    /// applies.
    pub copy_lag_bytes: i64,
}

/// The retention limits and the copy lag of a tiered topic for one unit, as configured: special values such
/// as -2 are not resolved.
#[derive(Clone, Copy)]
pub(crate) struct Retention {
    pub(crate) unit: &'static str,
    pub(crate) total: i64,
    pub(crate) local: i64,
    pub(crate) copy_lag: i64,
}

impl Retention {
    /// Returns the local retention, resolving -2 to the total retention.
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
    /// No replica is throttled.
    #[default]
    None,
    /// All replicas are throttled (`*`).
    All,
    /// The throttled replicas, as pairs of partition index and broker id.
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

/// Returns the effective value of a topic setting, or `None` if it is null.
pub(crate) fn effective(key: &Key, overrides: &Overrides, layers: &Layers) -> Option<Value> {
    let own = overrides.get(key.name).and_then(|text| outdated::topic_value(key, text));
    own.or_else(|| from_broker(key, layers)).or_else(|| default_of(key))
}

/// Returns the value that a topic setting inherits from its broker synonyms, converted to the unit of the
/// topic setting. The synonym with the highest precedence wins, for example `log.retention.ms` over
/// `log.retention.hours`.
fn from_broker(key: &Key, layers: &Layers) -> Option<Value> {
    let first = synonyms::of_topic_key(key.name)?;
    let (name, value) =
        synonyms::of_broker_key(first).into_iter().find_map(|name| Some((name, layers.value(name)?)))?;
    Some(match value {
        // Any negative retention means no limit, which the topic setting writes as -1 whatever the unit.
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
        Layers::static_only(settings)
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
