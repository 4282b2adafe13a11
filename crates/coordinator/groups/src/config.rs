//! The broker settings that the group coordinator uses.

use std::sync::Arc;

use crate::types::consumer::Assignor;

pub use ottla_config::BoundedDefault;

/// Limits and timeouts of the group coordinator. Each field is named after its setting.
#[derive(Clone, Debug, PartialEq, Eq)]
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
    /// Time after which the first JoinGroup of a new member fails. Kafka fixes it at five minutes.
    pub new_member_join_timeout_ms: i32,
    /// `offset.metadata.max.bytes`. Despite the name, Kafka and Ottla count UTF-16 code units.
    pub offset_metadata_max_bytes: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`: shortest time between two expiry checks of a group.
    pub offsets_retention_check_interval_ms: i64,
    /// `group.consumer.*`.
    pub consumer: ConsumerConfig,
    /// `group.streams.*`.
    pub streams: StreamsConfig,
    /// `group.share.*`.
    pub share: ShareConfig,
}

impl GroupsConfig {
    pub(crate) fn allows_session(&self, session_timeout_ms: i32) -> bool {
        (self.min_session_timeout_ms..=self.max_session_timeout_ms).contains(&session_timeout_ms)
    }
}

impl Default for GroupsConfig {
    fn default() -> Self {
        Self {
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            max_size: i32::MAX as usize,
            new_member_join_timeout_ms: 300_000,
            offset_metadata_max_bytes: 4_096,
            offsets_retention_ms: 10_080 * 60_000,
            offsets_retention_check_interval_ms: 600_000,
            consumer: ConsumerConfig::default(),
            streams: StreamsConfig::default(),
            share: ShareConfig::default(),
        }
    }
}

/// Settings that consumer groups, Streams groups and share groups all have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModernConfig {
    /// `session.timeout.ms`.
    pub session_timeout_ms: BoundedDefault,
    /// `heartbeat.interval.ms`.
    pub heartbeat_interval_ms: BoundedDefault,
    /// `assignment.interval.ms`: shortest time between two target assignments (KIP-1263).
    pub assignment_interval_ms: BoundedDefault,
    /// `assignor.offload.enable`: large groups are assigned without the shard's lock.
    pub offloads_assignor: bool,
    /// `max.size`: maximum members of a group. Further members get `GROUP_MAX_SIZE_REACHED`.
    pub max_size: usize,
}

impl Default for ModernConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms: BoundedDefault { value: 45_000, min: 45_000, max: 60_000 },
            heartbeat_interval_ms: BoundedDefault { value: 5_000, min: 5_000, max: 15_000 },
            assignment_interval_ms: BoundedDefault { value: 1_000, min: 0, max: 15_000 },
            offloads_assignor: true,
            max_size: i32::MAX as usize,
        }
    }
}

/// Settings of consumer groups (KIP-848).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerConfig {
    /// Timeouts and limits.
    pub modern: ModernConfig,
    /// `assignors`. The first one is the default for groups whose members do not name one.
    pub assignors: Vec<Assignor>,
    /// `migration.policy`.
    pub migration_policy: MigrationPolicy,
    /// `regex.refresh.interval.ms`: longest time until regular expressions are resolved again.
    pub regex_refresh_interval_ms: i64,
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        Self {
            modern: ModernConfig::default(),
            assignors: vec![Assignor::Uniform, Assignor::Range],
            migration_policy: MigrationPolicy { upgrade: true, downgrade: true },
            regex_refresh_interval_ms: 600_000,
        }
    }
}

/// Directions in which a group with members may change its protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MigrationPolicy {
    /// A classic group may become a consumer group.
    pub upgrade: bool,
    /// A consumer group may become a classic group.
    pub downgrade: bool,
}

/// Settings of Streams groups (KIP-1071).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsConfig {
    /// Timeouts and limits.
    pub modern: ModernConfig,
    /// `initial.rebalance.delay.ms`: time that the first assignment waits for more members.
    pub initial_rebalance_delay_ms: i32,
    /// `num.standby.replicas`.
    pub standby_replicas: BoundedDefault,
    /// `rack.aware.assignment.tags`.
    pub rack_aware_tags: Vec<Arc<str>>,
    /// `task.offset.interval.ms`.
    pub task_offset_interval_ms: BoundedDefault,
    /// `acceptable.recovery.lag`, in records.
    pub acceptable_recovery_lag: i64,
    /// True if `topology.description.plugin.class` names Kafka's in-memory plugin (KIP-1331).
    pub keeps_descriptions: bool,
}

impl Default for StreamsConfig {
    fn default() -> Self {
        Self {
            modern: ModernConfig::default(),
            initial_rebalance_delay_ms: 3_000,
            standby_replicas: BoundedDefault { value: 0, min: 0, max: 2 },
            rack_aware_tags: Vec::new(),
            task_offset_interval_ms: BoundedDefault { value: 60_000, min: 15_000, max: i32::MAX },
            acceptable_recovery_lag: 10_000,
            keeps_descriptions: false,
        }
    }
}

/// Settings for the members of share groups (KIP-932).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareConfig {
    /// Timeouts and limits.
    pub modern: ModernConfig,
    /// True if the operator has not set `assignment.interval.ms`. A member without partitions then does not
    /// wait for that interval.
    pub assigns_at_once: bool,
    /// `initialize.retry.interval.ms`: maximum backoff before a failed request to the share coordinators is
    /// retried.
    pub initialize_retry_interval_ms: i32,
}

impl Default for ShareConfig {
    fn default() -> Self {
        Self {
            modern: ModernConfig { max_size: 200, ..ModernConfig::default() },
            assigns_at_once: true,
            initialize_retry_interval_ms: 30_000,
        }
    }
}
