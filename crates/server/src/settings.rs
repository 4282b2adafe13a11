//! Converts the broker configuration into the options of coordinators, quotas and connections.

use std::{sync::Arc, time::Duration};

use ottla_config::BrokerConfig;
use ottla_coordinator_manager::InternalTopic;
use ottla_net::peer::{Network, PeerOptions, PeerSecurity};
use ottla_security_core::quotas::{Quotas, Window};
use ottla_types::{Backoff, millis};

/// Kafka's default of `replica.socket.receive.buffer.bytes`. It is replaced by the kernel's autotuning, which
/// is faster.
const DEFAULT_RECEIVE_BUFFER: usize = 65_536;

/// Returns the initial state of the client quotas.
pub(crate) fn quotas(config: &BrokerConfig) -> Quotas {
    let quotas = &config.quotas;
    let throttle_window =
        Window { samples: quotas.throttle_time_samples, sample_ms: quotas.throttle_time_sample_ms };
    Quotas::new(Window::new(quotas.samples, quotas.sample_seconds), throttle_window)
}

/// Returns the settings of the internal topics, which are created on first use.
pub(crate) fn internal_topics(config: &BrokerConfig) -> Vec<InternalTopic> {
    let offsets = &config.offsets;
    let state = &config.transactions;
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
        InternalTopic::share_states(
            config.share_coordinator.topic_num_partitions,
            replicas(config.share_coordinator.topic_replication_factor),
            config.share_coordinator.topic_segment_bytes,
            config.share_coordinator.topic_min_isr,
        ),
    ]
}

/// Returns the options for connections to brokers or controllers. `security` must match the listener to
/// connect to.
pub(crate) fn peers(
    config: &BrokerConfig,
    security: &Arc<PeerSecurity>,
    network: &Arc<Network>,
) -> PeerOptions {
    PeerOptions {
        client_id: config.node_id.to_string().into(),
        request_timeout: Duration::from_millis(config.sockets.request_timeout_ms.into()),
        setup_timeout: config.sockets.setup_timeout_ms.map_or(Duration::from_secs(2), millis),
        setup_timeout_max: config.sockets.setup_timeout_max_ms.map(millis),
        backoff: Backoff::from_millis(20, 500),
        security: security.clone(),
        network: network.clone(),
        ..PeerOptions::default()
    }
}

/// Returns the options for connections from followers to their leaders, based on the inter-broker options
/// `peers`.
pub(crate) fn fetchers(config: &BrokerConfig, peers: PeerOptions) -> PeerOptions {
    let fetch = &config.replica_fetch;
    let usual = PeerOptions::default();
    let receive_buffer = usize::try_from(fetch.receive_buffer_bytes).ok();
    PeerOptions {
        client_id: format!("broker-{}-fetcher", config.node_id).into(),
        request_timeout: millis(fetch.socket_timeout_ms.max(1)),
        setup_timeout: config.sockets.setup_timeout_ms.map_or(usual.setup_timeout, millis),
        receive_buffer: receive_buffer.filter(|bytes| *bytes != DEFAULT_RECEIVE_BUFFER),
        backoff: usual.backoff,
        ..peers
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::{
        messages::HeartbeatRequest,
        persisted::metadata::{ClientQuotaRecord, client_quota_record::EntityData},
    };
    use ottla_config::{BoundedDefault, ConfigSources, Overrides, load};
    use ottla_groups::GroupsConfig;
    use ottla_net::peer::Peer;
    use ottla_security_core::quotas::QuotaType;
    use ottla_types::Millis;
    use tokio::{net::TcpListener, time::Instant};

    use super::*;

    fn config(values: &[&str]) -> BrokerConfig {
        let overrides: Vec<String> = values.iter().map(|value| (*value).to_owned()).collect();
        load(&ConfigSources { overrides: &overrides, ..ConfigSources::default() }).expect("valid").broker
    }

    /// Sends three requests to a node that never responds. Returns how many seconds each took on the paused
    /// clock.
    async fn waits(options: PeerOptions) -> Vec<u64> {
        let silent = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let peer = Peer::new("127.0.0.1", silent.local_addr().expect("bound").port(), options);
        let mut waits = Vec::new();
        for _ in 0..3 {
            let began = Instant::now();
            assert!(peer.request(0..=4, |_| HeartbeatRequest::default()).await.is_err());
            waits.push(began.elapsed().as_secs());
        }
        waits
    }

    #[tokio::test(start_paused = true)]
    async fn gives_up_when_a_configured_timeout_ends() {
        let setup = "socket.connection.setup.timeout.ms=3000";
        let most = "socket.connection.setup.timeout.max.ms=7000";
        let peers = |config: &BrokerConfig| peers(config, &Arc::default(), &Arc::default());
        let growing = config(&[setup, most]);
        assert_eq!(waits(peers(&config(&[]))).await, [2, 4, 8]);
        assert_eq!(waits(peers(&config(&["request.timeout.ms=1000"]))).await, [1, 1, 1]);
        assert_eq!(waits(peers(&config(&[setup]))).await, [3, 6, 12]);
        assert_eq!(waits(peers(&growing)).await, [3, 6, 7]);
        assert_eq!(waits(fetchers(&growing, peers(&growing))).await, [3, 6, 7]);
    }

    #[test]
    fn fixes_a_followers_buffer_only_when_it_has_a_size() {
        for (bytes, expected) in [(-1, None), (65_536, None), (1_000_000, Some(1_000_000))] {
            let value = format!("replica.socket.receive.buffer.bytes={bytes}");
            assert_eq!(fetchers(&config(&[&value]), PeerOptions::default()).receive_buffer, expected);
        }
    }

    #[test]
    fn groups_have_kafkas_defaults_when_no_key_is_set() {
        let found = GroupsConfig::from(&BrokerConfig::default());
        assert_eq!((found.min_session_timeout_ms, found.max_session_timeout_ms), (6_000, 1_800_000));
        assert_eq!((found.initial_rebalance_delay_ms, found.max_size), (3_000, i32::MAX as usize));
        assert_eq!((found.offset_metadata_max_bytes, found.offsets_retention_ms), (4_096, 10_080 * 60_000));
        assert_eq!(found.offsets_retention_check_interval_ms, 600_000);
        assert_eq!(found.consumer.assignors, ["uniform", "range"]);
        assert_eq!((found.share.modern.max_size, found.share.is_assignment_interval_set), (200, false));
    }

    #[test]
    fn passes_keys_to_their_kind_of_group() {
        let config = config(&[
            "group.coordinator.rebalance.protocols=classic,streams",
            "group.consumer.assignors=org.apache.kafka.coordinator.group.assignor.RangeAssignor,uniform",
            "group.consumer.heartbeat.interval.ms=5000",
            "group.consumer.migration.policy=Upgrade",
            "group.consumer.regex.refresh.interval.ms=20000",
            "group.consumer.max.size=7",
            "group.streams.assignor.offload.enable=false",
            "group.streams.min.session.timeout.ms=6000",
            "group.streams.initial.rebalance.delay.ms=8",
            "group.streams.num.standby.replicas=3",
            "group.streams.max.standby.replicas=4",
            "group.streams.rack.aware.assignment.tags=zone",
            "group.streams.acceptable.recovery.lag=9",
            "group.streams.topology.description.plugin.class=\
             org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin",
        ]);
        assert!(!config.groups.serves_consumer_groups && config.groups.serves_streams_groups);
        let GroupsConfig { consumer, streams, .. } = (&config).into();
        assert_eq!((consumer.modern.max_size, consumer.regex_refresh_interval_ms), (7, 20_000));
        assert_eq!(consumer.assignors, ["range", "uniform"]);
        assert!(consumer.allows_upgrade && !consumer.allows_downgrade);
        assert_eq!(
            streams.modern.session_timeout_ms,
            BoundedDefault { value: 45_000, min: 6_000, max: 60_000 }
        );
        assert!(consumer.modern.offloads_assignor && !streams.modern.offloads_assignor);
        assert_eq!((streams.initial_rebalance_delay_ms, streams.acceptable_recovery_lag), (8, 9));
        assert_eq!(streams.standby_replicas, BoundedDefault { value: 3, min: 0, max: 4 });
        assert_eq!(streams.rack_aware_tags, ["zone"]);
        assert!(streams.description_plugin.is_some());
    }

    #[test]
    fn passes_keys_to_share_groups() {
        let config = config(&[
            "group.share.assignors=org.apache.kafka.coordinator.group.assignor.SimpleAssignor",
            "group.share.assignment.interval.ms=1000",
            "group.share.initialize.retry.interval.ms=8",
            "group.share.max.size=7",
        ]);
        let share = GroupsConfig::from(&config).share;
        assert_eq!((share.modern.max_size, share.initialize_retry_interval_ms), (7, 8));
        assert!(share.is_assignment_interval_set);
    }

    #[test]
    fn uses_the_limit_when_a_stored_value_exceeds_it() {
        let stored = Overrides::from([("group.streams.assignment.interval.ms".into(), "9000".into())]);
        let limited = config(&["group.streams.max.assignment.interval.ms=2000"]);
        let found = GroupsConfig::from(&limited.with_dynamic_configs(&stored, &Overrides::new()));
        assert_eq!(found.streams.modern.assignment_interval_ms.value, 2_000);
    }

    #[test]
    fn forgets_throttle_times_when_their_window_ends() {
        let ann = EntityData::default().with_entity_type("user".into()).with_entity_name(Some("ann".into()));
        let quota = ClientQuotaRecord::default()
            .with_entity(vec![ann])
            .with_key(QuotaType::Produce.key().into())
            .with_value(1.0);
        let quotas = quotas(&config(&["metrics.num.samples=5", "metrics.sample.window.ms=100000"]));
        quotas.update([quota].iter());
        let client = quotas.client("ann", "app", Millis(0));
        let usage = client.of(QuotaType::Produce).expect("has a quota");
        usage.record_throttle(Millis(0), 7);
        assert_eq!(usage.average_throttle_ms(Millis(390_000)), 7.0);
        assert!(usage.average_throttle_ms(Millis(510_000)).is_nan());
    }
}
