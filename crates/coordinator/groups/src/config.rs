//! The broker settings that the group coordinator uses.

use std::sync::LazyLock;

use ottla_config::{BrokerConfig, ConsumerGroupLimits, ShareGroupLimits, StreamsGroupLimits};

/// Limits and timeouts of the group coordinator. Each field is named after its setting.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupsConfig {
    /// `group.min.session.timeout.ms`.
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`: time that the first rebalance of an empty group waits for more
    /// members.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`: maximum members of a group. Further members are refused with
    /// `GROUP_MAX_SIZE_REACHED`.
    pub max_size: usize,
    /// `offset.metadata.max.bytes`. Despite the name, Kafka and Ottla count UTF-16 code units.
    pub offset_metadata_max_bytes: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`: shortest time between two expiry checks of a group.
    pub offsets_retention_check_interval_ms: i64,
    /// `group.consumer.*`.
    pub consumer: ConsumerGroupLimits,
    /// `group.streams.*`.
    pub streams: StreamsGroupLimits,
    /// `group.share.*`.
    pub share: ShareGroupLimits,
}

impl GroupsConfig {
    pub(crate) fn allows_session(&self, session_timeout_ms: i32) -> bool {
        (self.min_session_timeout_ms..=self.max_session_timeout_ms).contains(&session_timeout_ms)
    }
}

impl From<&BrokerConfig> for GroupsConfig {
    fn from(BrokerConfig { groups, offsets, share, .. }: &BrokerConfig) -> Self {
        Self {
            min_session_timeout_ms: groups.min_session_timeout_ms,
            max_session_timeout_ms: groups.max_session_timeout_ms,
            initial_rebalance_delay_ms: groups.initial_rebalance_delay_ms,
            max_size: groups.max_size.unsigned_abs() as usize,
            offset_metadata_max_bytes: offsets.metadata_max_bytes.unsigned_abs() as usize,
            offsets_retention_ms: i64::from(offsets.retention_minutes) * 60_000,
            offsets_retention_check_interval_ms: offsets.retention_check_interval_ms,
            consumer: groups.consumer.clone(),
            streams: groups.streams.clone(),
            share: share.clone(),
        }
    }
}

impl Default for GroupsConfig {
    fn default() -> Self {
        // Resolving a whole configuration is too slow to repeat for every case of a property test.
        static DEFAULTS: LazyLock<BrokerConfig> = LazyLock::new(BrokerConfig::default);
        Self::from(&*DEFAULTS)
    }
}
