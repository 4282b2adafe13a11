//! The settings of one group that the leader of a partition needs.

use std::sync::Arc;

use ottla_config::{BoundedDefault, BrokerConfig, reset_duration_ms};
use ottla_metadata::{Image, feature};

/// First level of `share.version` with dead letters (KIP-1191).
const DEAD_LETTERS_LEVEL: i16 = 2;
/// Default of `share.release.backoff.ms`.
const DEFAULT_BACKOFF_MS: i32 = 2_000;

/// The delivery settings of one group. The comment on each field names its group config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliverySettings {
    /// `share.auto.offset.reset`.
    pub offset_reset: OffsetReset,
    /// True if `share.isolation.level` is `read_committed`.
    pub reads_committed: bool,
    /// `share.record.lock.duration.ms`.
    pub lock_ms: i32,
    /// `share.delivery.count.limit`.
    pub delivery_limit: i16,
    /// `share.partition.max.record.locks`.
    pub max_locks: i64,
    /// `share.renew.acknowledge.enable`.
    pub allows_renewal: bool,
    /// `errors.deadletterqueue.*`. `None` if the group names no topic, or `share.version` is below 2.
    pub dead_letters: Option<DeadLetterSettings>,
    /// `share.release.backoff.*` (KIP-1395).
    pub backoff: ReleaseDelay,
    /// `ottla.share.key.order.enable`: a record waits while an earlier record of its key is open.
    pub orders_keys: bool,
    /// `ottla.share.count.open.records.enable`: `max_locks` limits the open records, not a span of offsets.
    pub counts_open_records: bool,
    /// `ottla.share.record.lock.max.ms`: locks of a live member last up to this time. 0 turns this off.
    pub max_lock_ms: i32,
}

/// The rule that chooses the first start offset of a share partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// The end of the log.
    Latest,
    /// The start of the log.
    Earliest,
    /// The first record that is at most this many milliseconds old.
    ByDuration(i64),
}

/// The backoff before a record is redelivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseDelay {
    /// No wait.
    Off,
    /// The same wait each time, in milliseconds.
    Fixed(i32),
    /// A wait that doubles with each delivery, and varies by up to 20 %.
    Exponential {
        /// The wait after the first delivery.
        first_ms: i32,
        /// The longest wait.
        max_ms: i32,
    },
}

/// The dead-letter settings of a group (KIP-1191).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterSettings {
    /// `errors.deadletterqueue.topic.name`.
    pub topic: Arc<str>,
    /// `errors.deadletterqueue.copy.record.enable`: dead letters have the record's key and value.
    pub copies_record: bool,
}

impl DeliverySettings {
    /// Returns the settings of a group. Values outside the broker's limits are clamped to them.
    pub fn of(config: &BrokerConfig, image: &Image, group: &Arc<str>) -> Self {
        let limits = &config.share;
        let overrides = GroupOverrides { image, group };
        let delivery_limit =
            limits.delivery_limit.with_override(overrides.number("share.delivery.count.limit"));
        Self {
            offset_reset: overrides.offset_reset(),
            reads_committed: overrides.text("share.isolation.level") == "read_committed",
            lock_ms: limits.lock_ms.with_override(overrides.number("share.record.lock.duration.ms")),
            delivery_limit: i16::try_from(delivery_limit).unwrap_or(i16::MAX),
            max_locks: limits
                .max_locks
                .with_override(overrides.number("share.partition.max.record.locks"))
                .into(),
            allows_renewal: !overrides.text("share.renew.acknowledge.enable").eq_ignore_ascii_case("false"),
            dead_letters: overrides.dead_letters(),
            backoff: overrides.backoff(limits.max_backoff_ms),
            orders_keys: overrides.is_on("ottla.share.key.order.enable"),
            counts_open_records: overrides.is_on("ottla.share.count.open.records.enable"),
            max_lock_ms: overrides.number("ottla.share.record.lock.max.ms").unwrap_or(0),
        }
    }

    /// True if records can wait for a retry or for their key. Kafka has neither.
    #[must_use]
    pub fn lets_records_wait(&self) -> bool {
        self.orders_keys || self.backoff != ReleaseDelay::Off
    }

    /// True if any number of later records may finish while an earlier one is still open.
    pub(crate) fn has_unbounded_span(&self) -> bool {
        self.counts_open_records || self.lets_records_wait()
    }
}

/// The configs that are set on one group.
struct GroupOverrides<'a> {
    image: &'a Image,
    group: &'a Arc<str>,
}

impl GroupOverrides<'_> {
    fn number(&self, key: &str) -> Option<i32> {
        self.image.configs.group_value(self.group, key)
    }

    /// Returns an empty string if the config is not set.
    fn text(&self, key: &str) -> String {
        self.image.configs.group_value(self.group, key).unwrap_or_default()
    }

    fn is_on(&self, key: &str) -> bool {
        self.text(key).eq_ignore_ascii_case("true")
    }

    fn offset_reset(&self) -> OffsetReset {
        match self.text("share.auto.offset.reset").as_str() {
            "earliest" => OffsetReset::Earliest,
            text => reset_duration_ms(text).map_or(OffsetReset::Latest, OffsetReset::ByDuration),
        }
    }

    fn dead_letters(&self) -> Option<DeadLetterSettings> {
        let topic = self.text("errors.deadletterqueue.topic.name");
        if topic.is_empty() || self.image.feature_level(feature::SHARE_VERSION) < DEAD_LETTERS_LEVEL {
            return None;
        }
        let copies_record = self.is_on("errors.deadletterqueue.copy.record.enable");
        Some(DeadLetterSettings { topic: topic.into(), copies_record })
    }

    /// Returns the wait before a retry. No wait is longer than the broker's limit or the group's maximum.
    fn backoff(&self, limit_ms: i32) -> ReleaseDelay {
        let longest = BoundedDefault { value: limit_ms, min: 0, max: limit_ms };
        let max_ms = longest.with_override(self.number("share.release.backoff.max.ms"));
        let first_ms = self.number("share.release.backoff.ms").unwrap_or(DEFAULT_BACKOFF_MS).clamp(0, max_ms);
        match self.text("share.release.backoff.mode").as_str() {
            "fixed" => ReleaseDelay::Fixed(first_ms),
            "exponential" => ReleaseDelay::Exponential { first_ms, max_ms },
            _ => ReleaseDelay::Off,
        }
    }
}

impl Default for DeliverySettings {
    fn default() -> Self {
        Self {
            offset_reset: OffsetReset::Latest,
            reads_committed: false,
            lock_ms: 30_000,
            delivery_limit: 5,
            max_locks: 2_000,
            allows_renewal: true,
            dead_letters: None,
            backoff: ReleaseDelay::Off,
            orders_keys: false,
            counts_open_records: false,
            max_lock_ms: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::{ConfigRecord, FeatureLevelRecord};
    use ottla_config::{Overrides, validate_group_overrides};
    use ottla_metadata::{MetadataEntry, ResourceType};

    use super::*;

    type Values = [(&'static str, &'static str)];

    /// Returns the settings of a group with these values, at a level of `share.version`.
    fn settings(level: i16, values: &Values) -> DeliverySettings {
        let mut image = Image::new();
        let feature =
            FeatureLevelRecord::default().with_name(feature::SHARE_VERSION.into()).with_feature_level(level);
        image.apply(&MetadataEntry::at_level(feature, 33));
        for &(name, value) in values {
            let record = ConfigRecord::default()
                .with_resource_type(ResourceType::GROUP.0)
                .with_resource_name("g".into())
                .with_name(name.into())
                .with_value(Some(value.into()));
            image.apply(&MetadataEntry::at_level(record, 33));
        }
        DeliverySettings::of(&BrokerConfig::default(), &image, &"g".into())
    }

    fn validate(values: &Values) -> Result<(), String> {
        let values: Overrides = values.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        validate_group_overrides(&values, &BrokerConfig::default().layers)
    }

    #[test]
    fn has_the_defaults_when_no_key_is_set() {
        assert_eq!(settings(2, &[]), DeliverySettings::default());
        assert_eq!(
            settings(2, &[("share.release.backoff.mode", "fixed")]).backoff,
            ReleaseDelay::Fixed(2_000)
        );
    }

    #[test]
    fn reads_each_key_of_a_group() {
        let values = [
            ("share.auto.offset.reset", "by_duration:PT1H"),
            ("share.isolation.level", "read_committed"),
            ("share.record.lock.duration.ms", " 20000 "),
            ("share.delivery.count.limit", "3"),
            ("share.partition.max.record.locks", "100"),
            ("share.renew.acknowledge.enable", "FALSE"),
            ("errors.deadletterqueue.topic.name", "dlq.g"),
            ("errors.deadletterqueue.copy.record.enable", "True"),
            ("share.release.backoff.mode", "exponential"),
            ("share.release.backoff.ms", "7"),
            ("share.release.backoff.max.ms", "8"),
            ("ottla.share.key.order.enable", "true"),
            ("ottla.share.count.open.records.enable", "true"),
            ("ottla.share.record.lock.max.ms", "43200000"),
        ];
        let expected = DeliverySettings {
            offset_reset: OffsetReset::ByDuration(3_600_000),
            reads_committed: true,
            lock_ms: 20_000,
            delivery_limit: 3,
            max_locks: 100,
            allows_renewal: false,
            dead_letters: Some(DeadLetterSettings { topic: "dlq.g".into(), copies_record: true }),
            backoff: ReleaseDelay::Exponential { first_ms: 7, max_ms: 8 },
            orders_keys: true,
            counts_open_records: true,
            max_lock_ms: 43_200_000,
        };
        assert_eq!(validate(&values), Ok(()));
        assert_eq!(settings(2, &values), expected);
        assert_eq!(settings(1, &values), DeliverySettings { dead_letters: None, ..expected });
        assert_eq!(
            settings(2, &[("share.auto.offset.reset", "earliest")]).offset_reset,
            OffsetReset::Earliest
        );
    }

    #[test]
    fn uses_the_limit_when_a_stored_value_exceeds_it() {
        let values = [
            ("share.record.lock.duration.ms", "1000"),
            ("share.delivery.count.limit", "11"),
            ("share.partition.max.record.locks", "4001"),
            ("share.release.backoff.ms", "60001"),
            ("share.release.backoff.max.ms", "60001"),
        ];
        for value in values {
            assert!(validate(&[value]).is_err(), "{}", value.0);
        }
        let found = settings(2, &[&values[..], &[("share.release.backoff.mode", "exponential")]].concat());
        assert_eq!((found.lock_ms, found.delivery_limit, found.max_locks), (15_000, 10, 4_000));
        assert_eq!(found.backoff, ReleaseDelay::Exponential { first_ms: 60_000, max_ms: 60_000 });
    }
}
