//! Translates the configuration for coordinators and connections.

use std::{sync::Arc, time::Duration};

use ottla_config::BrokerConfig;
use ottla_coordinator::InternalTopic;
use ottla_groups::GroupsConfig;
use ottla_net::peer::{PeerOptions, PeerSecurity};

/// Returns limits and times of groups.
pub(crate) fn groups(config: &BrokerConfig) -> GroupsConfig {
    let (groups, offsets) = (&config.groups, &config.offsets);
    GroupsConfig {
        min_session_timeout_ms: groups.min_session_timeout_ms,
        max_session_timeout_ms: groups.max_session_timeout_ms,
        initial_rebalance_delay_ms: groups.initial_rebalance_delay_ms,
        max_size: groups.max_size.unsigned_abs() as usize,
        offset_metadata_max_bytes: offsets.metadata_max_bytes.unsigned_abs() as usize,
        offsets_retention_ms: i64::from(offsets.retention_minutes) * 60_000,
        offsets_retention_check_interval_ms: offsets.retention_check_interval_ms,
        ..GroupsConfig::default()
    }
}

/// Returns the settings of the topics that are created at their first use.
pub(crate) fn internal_topics(config: &BrokerConfig) -> Vec<InternalTopic> {
    let (offsets, state) = (&config.offsets, &config.transactions);
    let replicas = |factor: i32| i16::try_from(factor).unwrap_or(i16::MAX);
    vec![
        InternalTopic::offsets(
            offsets.topic_num_partitions,
            replicas(offsets.topic_replication_factor),
            offsets.topic_segment_bytes,
        ),
        InternalTopic::transactions(
            state.state_log_num_partitions,
            replicas(state.state_log_replication_factor),
            state.state_log_segment_bytes,
            state.state_log_min_isr,
        ),
    ]
}

/// Returns the settings for connections to brokers or controllers. `security` belongs to their listener.
pub(crate) fn peers(config: &BrokerConfig, security: &Arc<PeerSecurity>) -> PeerOptions {
    PeerOptions {
        client_id: config.node_id.to_string().into(),
        request_timeout: Duration::from_millis(config.sockets.request_timeout_ms.into()),
        setup_timeout: Duration::from_millis(
            config.sockets.setup_timeout_ms.map_or(2_000, i64::unsigned_abs),
        ),
        backoff: (Duration::from_millis(20), Duration::from_millis(500)),
        security: security.clone(),
        ..PeerOptions::default()
    }
}
