//! The typed configuration of a node, whether it is a broker, a controller or both.

mod consistency;

use std::{path::Path, sync::Arc};

use crate::{
    authorizer::AuthorizerConfig,
    balance::BalanceConfig,
    cleaner::CleanerConfig,
    console::ConsoleConfig,
    controller::{ControllerConfig, DelegationTokenConfig},
    fields::{FromValue, fields},
    groups::{GroupLimits, ShareGroupLimits},
    listeners::{Listeners, parse_server},
    memory::{self, MemoryBudget},
    overrides::Overrides,
    placeholders::dynamic::Secrets,
    reader::ConfigReader,
    remote::RemoteConfig,
    rule::RuleViolation,
    sasl::SaslConfig,
    schema_registry::SchemaRegistryConfig,
    settings::{Layers, Settings},
    topic::TopicConfig,
    value::Value,
};

fields! {
    /// The configuration of a node. Fields take their names and units from the settings that they are read
    /// from.
    BrokerConfig(from: ConfigReader<'_>) {
        /// The untyped values from which the other fields were read.
        layers: Layers = { from.layers.clone() };
        /// `node.id`, or -1 if it is not set.
        node_id: i32 = { from.layers.maybe_number("node.id").map_or(-1, |id| id as i32) };
        /// True if `process.roles` contains `broker`.
        is_broker: bool = { from.has_role("broker") };
        /// True if `process.roles` contains `controller`.
        is_controller: bool = { from.has_role("controller") };
        rack: Option<String> = "broker.rack";
        /// Host and port of the HTTP server. `None` if there is no HTTP server.
        http_address: Option<String> = "ottla.http.address";
        http_host_names: Vec<String> = "ottla.http.host.names";
        metrics_groups_max_bytes: i64 = "ottla.metrics.groups.max.bytes";
        telemetry_max_bytes: i32 = "telemetry.max.bytes";
        /// `listeners` and related settings.
        listeners: Listeners = { Listeners::read(from) };
        /// `sasl.*` of all listeners.
        sasl: SaslConfig = { SaslConfig::read(from) };
        /// `controller.quorum.*` and the metadata log.
        quorum: QuorumConfig = { QuorumConfig::read(from) };
        /// Periodic work and quotas of the active controller.
        controller: ControllerConfig = { ControllerConfig::read(from) };
        /// `delegation.token.*`.
        tokens: DelegationTokenConfig = { DelegationTokenConfig::read(from) };
        /// `ottla.memory.bytes` and its division into memory pools.
        memory: MemoryBudget = { MemoryBudget::read(from.layers) };
        /// Log directories.
        dirs: LogDirsConfig = { LogDirsConfig::read(from) };
        /// `log.cleaner.*`.
        cleaner: CleanerConfig = { CleanerConfig::read(from) };
        /// `ottla.balance.*`.
        balance: BalanceConfig = { BalanceConfig::read(from) };
        /// `ottla.console.*`.
        console: ConsoleConfig = { ConsoleConfig::read(from) };
        /// `ottla.schema.registry.*`.
        schema_registry: SchemaRegistryConfig = { SchemaRegistryConfig::read(from) };
        mirror_token_urls: Vec<String> = "ottla.mirror.allowed.token.urls";
        mirror_iam_domains: Vec<String> = "ottla.mirror.allowed.iam.domains";
        /// Tiered storage.
        remote: RemoteConfig = { RemoteConfig::read(from) };
        /// `socket.*`, timeouts and memory for requests.
        sockets: SocketConfig = { SocketConfig::read(from) };
        /// `max.connections*`.
        connections: ConnectionLimits = { ConnectionLimits::read(from) };
        /// Sampling windows of client quotas.
        quotas: QuotaWindow = { QuotaWindow::read(from) };
        /// The authorizer, which enforces ACLs.
        authorizer: AuthorizerConfig = { AuthorizerConfig::read(from) };
        /// Creation and deletion of topics.
        new_topics: TopicCreationConfig = { TopicCreationConfig::read(from) };
        /// Configuration of topics without overrides. For other topics, use [`topic`](Self::topic).
        topic_defaults: Arc<TopicConfig> = { Arc::new(TopicConfig::resolve(&Overrides::new(), from.layers)) };
        /// `group.*`.
        groups: GroupLimits = { GroupLimits::read(from) };
        /// `group.share.*` and `errors.deadletterqueue.*`.
        share: ShareGroupLimits = { ShareGroupLimits::read(from) };
        /// `share.coordinator.*`.
        share_coordinator: ShareCoordinatorConfig = { ShareCoordinatorConfig::read(from) };
        /// `offsets.*`.
        offsets: OffsetsConfig = { OffsetsConfig::read(from) };
        producer_id_expiration_ms: i32 = "producer.id.expiration.ms";
        producer_id_expiration_min_ms: i64 = "ottla.producer.id.expiration.min.ms";
        producer_id_expiration_check_interval_ms: i32 = "producer.id.expiration.check.interval.ms";
        /// `transaction.*`.
        transactions: TransactionsConfig = { TransactionsConfig::read(from) };
        fetch_max_bytes: i32 = "fetch.max.bytes";
        max_incremental_fetch_session_cache_slots: i32 = "max.incremental.fetch.session.cache.slots";
        max_request_partition_size_limit: i32 = "max.request.partition.size.limit";
        replica_lag_time_max_ms: i64 = "replica.lag.time.max.ms";
        /// Settings for fetching from leaders as a follower.
        replica_fetch: ReplicaFetchConfig = { ReplicaFetchConfig::read(from) };
        /// Throttled replication (KIP-73).
        replication_throttle: ReplicationThrottle = { ReplicationThrottle::read(from) };
        broker_heartbeat_interval_ms: i32 = "broker.heartbeat.interval.ms";
        controlled_shutdown_enable: bool = "controlled.shutdown.enable";
        broker_session_timeout_ms: i32 = "broker.session.timeout.ms";
        initial_broker_registration_timeout_ms: i32 = "initial.broker.registration.timeout.ms";
        /// Validation rules that the dynamic configs violate. Empty if there are no dynamic configs.
        violations: Vec<RuleViolation> = { Vec::new() };
    }
}

fields! {
    /// `controller.quorum.*` and the metadata log.
    QuorumConfig(from: ConfigReader<'_>) {
        /// `controller.quorum.voters`. Empty if the quorum is dynamic or this process is its only member.
        voters: Vec<Voter> = { read_voters(from) };
        /// `controller.quorum.bootstrap.servers`, each as host and port.
        bootstrap_servers: Vec<(String, u16)> = { read_bootstrap_servers(from) };
        election_timeout_ms: i32 = "controller.quorum.election.timeout.ms";
        fetch_timeout_ms: i32 = "controller.quorum.fetch.timeout.ms";
        request_timeout_ms: i32 = "controller.quorum.request.timeout.ms";
        retry_backoff_ms: u32 = "controller.quorum.retry.backoff.ms";
        fetch_max_bytes: i32 = "controller.quorum.fetch.max.bytes";
        fetch_snapshot_max_bytes: i32 = "controller.quorum.fetch.snapshot.max.bytes";
        auto_join: bool = "controller.quorum.auto.join.enable";
        max_record_bytes_between_snapshots: i64 = "metadata.log.max.record.bytes.between.snapshots";
        max_snapshot_interval_ms: i64 = "metadata.log.max.snapshot.interval.ms";
        segment_bytes: i32 = "metadata.log.segment.bytes";
        segment_ms: i64 = "metadata.log.segment.ms";
        /// Negative for no limit.
        max_retention_bytes: i64 = "metadata.max.retention.bytes";
        /// Negative for no limit.
        max_retention_ms: i64 = "metadata.max.retention.ms";
    }
}

/// A controller of a static quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// Its `node.id`.
    pub id: i32,
    /// Its host.
    pub host: String,
    /// The port of its controller listener.
    pub port: u16,
}

fields! {
    /// `replica.fetch.*` and related settings.
    ReplicaFetchConfig(from: ConfigReader<'_>) {
        fetchers: u32 = "num.replica.fetchers";
        max_bytes: i32 = "replica.fetch.max.bytes";
        /// True if the operator has set `max_bytes` explicitly, in which case it also limits fetches of
        /// partitions that are catching up.
        max_bytes_is_set: bool = { from.number_if_set("replica.fetch.max.bytes").is_some() };
        min_bytes: i32 = "replica.fetch.min.bytes";
        wait_max_ms: i32 = "replica.fetch.wait.max.ms";
        response_max_bytes: i32 = "replica.fetch.response.max.bytes";
        backoff_ms: i32 = "replica.fetch.backoff.ms";
        socket_timeout_ms: i32 = "replica.socket.timeout.ms";
        receive_buffer_bytes: i32 = "replica.socket.receive.buffer.bytes";
    }
}

fields! {
    /// Rates of throttled replication, in bytes per second, and the window that measures them (KIP-73).
    ReplicationThrottle(from: ConfigReader<'_>) {
        leader_rate: i64 = "leader.replication.throttled.rate";
        follower_rate: i64 = "follower.replication.throttled.rate";
        window_samples: usize = "replication.quota.window.num";
        window_sample_seconds: i32 = "replication.quota.window.size.seconds";
    }
}

fields! {
    /// The windows over which quota usage and throttle times are averaged, each as a number of samples and
    /// the length of a sample.
    QuotaWindow(from: ConfigReader<'_>) {
        samples: usize = "quota.window.num";
        sample_seconds: i32 = "quota.window.size.seconds";
        throttle_time_samples: usize = "metrics.num.samples";
        throttle_time_sample_ms: i64 = "metrics.sample.window.ms";
    }
}

/// `ottla.acks.all.fsync`: in which cases an acks=all write is synced to disk before it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcksAllFsync {
    /// Only if this broker is the sole member of the ISR, because its disk then holds the only copy.
    Alone,
    /// Always.
    Always,
    /// Never, as in Kafka.
    Never,
}

impl FromValue for AcksAllFsync {
    fn from_value(value: Option<Value>) -> Self {
        match Option::from_value(value).as_deref() {
            Some("always") => Self::Always,
            Some("never") => Self::Never,
            _ => Self::Alone,
        }
    }
}

fields! {
    /// Log directories and their maintenance.
    LogDirsConfig(from: ConfigReader<'_>) {
        /// `log.dirs`, or `log.dir` if `log.dirs` is not set. At least one directory, without duplicates.
        log_dirs: Vec<String> = { from.layers.log_dirs() };
        /// `metadata.log.dir`, or the first of `log_dirs`.
        metadata_log_dir: String = { read_metadata_log_dir(from.layers) };
        /// Log directories that receive no new replicas (KIP-1066). `*` means all of them.
        cordoned: Vec<String> = "cordoned.log.dirs";
        /// Combined limit for all replica moves between log directories, in bytes per second.
        move_rate: i64 = "replica.alter.log.dirs.io.max.bytes.per.second";
        /// `num.recovery.threads.per.data.dir`. `None` if the broker chooses the number.
        recovery_threads: Option<usize> = { read_recovery_threads(from.layers) };
        log_flush_offset_checkpoint_interval_ms: i32 = "log.flush.offset.checkpoint.interval.ms";
        high_watermark_checkpoint_interval_ms: i64 = "replica.high.watermark.checkpoint.interval.ms";
        log_initial_task_delay_ms: i64 = "log.initial.task.delay.ms";
        log_retention_check_interval_ms: i64 = "log.retention.check.interval.ms";
        acks_all_fsync: AcksAllFsync = "ottla.acks.all.fsync";
        hang_timeout_ms: i64 = "ottla.log.dir.hang.timeout.ms";
        /// Bytes per second for each log directory. 0 turns scrubbing off.
        scrub_rate: i64 = "ottla.log.scrub.bytes.per.second";
        scrub_interval_ms: i64 = "ottla.log.scrub.interval.ms";
        verify_interval_ms: i64 = "ottla.log.verify.interval.ms";
        /// Each log directory has its own cache of this size.
        tail_cache_bytes: i64 = "ottla.tail.cache.bytes";
    }
}

fields! {
    /// Sockets, timeouts and memory for requests.
    SocketConfig(from: ConfigReader<'_>) {
        listen_backlog_size: i32 = "socket.listen.backlog.size";
        /// Negative if the kernel chooses.
        receive_buffer_bytes: i32 = "socket.receive.buffer.bytes";
        /// Negative if the kernel chooses.
        send_buffer_bytes: i32 = "socket.send.buffer.bytes";
        /// Maximum size of a frame.
        request_max_bytes: i32 = "socket.request.max.bytes";
        /// The configured maximum size of a frame, which the memory budget may have lowered in
        /// `request_max_bytes`.
        configured_request_max_bytes: usize = { memory::configured_request_max(from.layers) };
        /// `queued.max.request.bytes`. `None` if the broker chooses the limit.
        queued_max_request_bytes: Option<i64> = {
            Some(from.layers.number("queued.max.request.bytes")).filter(|bytes| *bytes > 0)
        };
        request_timeout_ms: u32 = "request.timeout.ms";
        /// `socket.connection.setup.timeout.ms`. `None` if it is not set and the broker chooses.
        setup_timeout_ms: Option<i64> = { from.number_if_set("socket.connection.setup.timeout.ms") };
        /// `socket.connection.setup.timeout.max.ms`. `None` if it is not set and the broker chooses.
        setup_timeout_max_ms: Option<i64> = { from.number_if_set("socket.connection.setup.timeout.max.ms") };
    }
}

fields! {
    /// Limits of connections.
    ConnectionLimits(from: ConfigReader<'_>) {
        max_connections: i32 = "max.connections";
        max_connections_per_ip: i32 = "max.connections.per.ip";
        max_connection_creation_rate: i32 = "max.connection.creation.rate";
        /// `max.connections.per.ip.overrides`: host name or address, and its limit.
        max_connections_per_ip_overrides: Vec<(String, i32)> = { read_connection_overrides(from) };
        /// Negative for no limit.
        connections_max_idle_ms: i64 = "connections.max.idle.ms";
        /// Delay before the response to a failed authentication.
        failed_authentication_delay_ms: i32 = "connection.failed.authentication.delay.ms";
    }
}

fields! {
    /// Creation and deletion of topics.
    TopicCreationConfig(from: ConfigReader<'_>) {
        auto_create_topics_enable: bool = "auto.create.topics.enable";
        delete_topic_enable: bool = "delete.topic.enable";
        num_partitions: i32 = "num.partitions";
        default_replication_factor: i32 = "default.replication.factor";
    }
}

fields! {
    /// `offsets.*`.
    OffsetsConfig(from: ConfigReader<'_>) {
        metadata_max_bytes: i32 = "offset.metadata.max.bytes";
        commit_timeout_ms: i32 = "offsets.commit.timeout.ms";
        retention_minutes: i32 = "offsets.retention.minutes";
        retention_check_interval_ms: i64 = "offsets.retention.check.interval.ms";
        topic_compression_codec: i32 = "offsets.topic.compression.codec";
        topic_num_partitions: i32 = "offsets.topic.num.partitions";
        topic_replication_factor: i32 = "offsets.topic.replication.factor";
        topic_segment_bytes: i32 = "offsets.topic.segment.bytes";
    }
}

fields! {
    /// `share.coordinator.*`.
    ShareCoordinatorConfig(from: ConfigReader<'_>) {
        updates_per_snapshot: u32 = "share.coordinator.snapshot.update.records.per.snapshot";
        cold_snapshot_interval_ms: i32 = "share.coordinator.cold.partition.snapshot.interval.ms";
        prune_interval_ms: i32 = "share.coordinator.state.topic.prune.interval.ms";
        write_timeout_ms: u32 = "share.coordinator.write.timeout.ms";
        topic_compression_codec: i32 = "share.coordinator.state.topic.compression.codec";
        topic_num_partitions: i32 = "share.coordinator.state.topic.num.partitions";
        topic_replication_factor: i32 = "share.coordinator.state.topic.replication.factor";
        topic_segment_bytes: i32 = "share.coordinator.state.topic.segment.bytes";
        topic_min_isr: i32 = "share.coordinator.state.topic.min.isr";
    }
}

fields! {
    /// `transaction.*`.
    TransactionsConfig(from: ConfigReader<'_>) {
        max_timeout_ms: i32 = "transaction.max.timeout.ms";
        abort_interval_ms: u32 = "transaction.abort.timed.out.transaction.cleanup.interval.ms";
        next_transaction_wait_ms: i32 = "add.partitions.to.txn.retry.backoff.max.ms";
        retry_backoff_ms: u32 = "add.partitions.to.txn.retry.backoff.ms";
        id_expiration_ms: i32 = "transactional.id.expiration.ms";
        partition_verification: bool = "transaction.partition.verification.enable";
        state_log_num_partitions: i32 = "transaction.state.log.num.partitions";
        state_log_replication_factor: i32 = "transaction.state.log.replication.factor";
        state_log_segment_bytes: i32 = "transaction.state.log.segment.bytes";
        state_log_min_isr: i32 = "transaction.state.log.min.isr";
    }
}

impl BrokerConfig {
    /// Reads a configuration and checks that its settings are consistent with each other.
    ///
    /// # Errors
    /// Every violated validation rule. The types and ranges of individual values are not checked here,
    /// because [`crate::load()`] has already done that.
    pub fn resolve(layers: &Layers) -> Result<Self, Vec<RuleViolation>> {
        let config = Self::with_violations(layers);
        if config.violations.is_empty() { Ok(config) } else { Err(config.violations) }
    }

    /// Reads a configuration, and lists the rules that it violates in [`violations`](Self::violations).
    pub(crate) fn with_violations(layers: &Layers) -> Self {
        let mut from = ConfigReader { layers, violations: Vec::new() };
        let config = Self::read(&mut from);
        consistency::check(&config, layers, &mut from.violations);
        Self { violations: from.violations, ..config }
    }

    /// Reads a configuration without checking its consistency, for tests and the simulation.
    pub fn unchecked(settings: Settings) -> Self {
        let layers = Layers::static_only(settings);
        Self::read(&mut ConfigReader { layers: &layers, violations: Vec::new() })
    }

    /// Returns the configuration of a running broker after its dynamic configs have changed (KIP-226).
    /// `cluster` holds the cluster-wide defaults, and `broker` the configs of this broker. Returns the same
    /// `Arc` if nothing has changed.
    ///
    /// The values were validated when they were set; see [`with_dynamic_configs`](Self::with_dynamic_configs)
    /// for those that are no longer valid. As in Kafka, an open listener keeps its address until the next
    /// restart.
    pub fn reconfigure(self: &Arc<Self>, cluster: &Overrides, broker: &Overrides) -> Arc<Self> {
        if self.layers.has_same_dynamic_configs(cluster, broker) {
            return Arc::clone(self);
        }
        let mut next = self.with_dynamic_configs(cluster, broker);
        next.listeners.keep_addresses(&self.listeners);
        Arc::new(next)
    }

    /// Returns the configuration to start with, given the dynamic configs that were stored earlier.
    ///
    /// The configuration file may have changed since they were stored, so they are validated again. A value
    /// that is no longer valid for its setting is ignored. If the listeners or their SASL settings now
    /// violate a rule, those of `self` are used instead, and [`violations`](Self::violations) lists the
    /// violations.
    ///
    /// This call makes the config providers read the secrets that placeholders refer to, so callers must
    /// check permissions first.
    ///
    /// The authorizer keeps its static settings, because Kafka accepts dynamic configs for them but never
    /// applies them.
    #[must_use]
    pub fn with_dynamic_configs(&self, cluster: &Overrides, broker: &Overrides) -> Self {
        let mut layers = Layers::new(Arc::clone(&self.layers.static_config), cluster.clone(), broker.clone());
        layers.secrets = Secrets::read(&layers.static_config.providers, &layers.cluster, &layers.broker);
        let mut next = Self::with_violations(&layers);
        let breaks = |of: fn(&str) -> bool| next.violations.iter().any(|violation| of(violation.key));
        let listeners = breaks(|key| key.contains("listener"));
        if listeners || breaks(|key| key.starts_with("sasl.")) {
            next.sasl = self.sasl.clone();
        }
        if listeners {
            next.listeners = self.listeners.clone();
        }
        next.authorizer = self.authorizer.clone();
        next
    }

    /// Returns the partition count and the replication factor for an auto-created topic. Each is -1 if it is
    /// not set on this broker, so that the controller's default applies.
    pub fn auto_created_counts(&self) -> (i32, i16) {
        let if_set = |key, value| if self.layers.explicit_text(key).is_some() { value } else { -1 };
        let factor = if_set("default.replication.factor", self.new_topics.default_replication_factor);
        (if_set("num.partitions", self.new_topics.num_partitions), i16::try_from(factor).unwrap_or(i16::MAX))
    }

    /// Resolves the configuration of a topic. `own` holds the topic's overrides.
    pub fn topic(&self, own: &Overrides) -> Arc<TopicConfig> {
        if own.is_empty() {
            return Arc::clone(&self.topic_defaults);
        }
        Arc::new(TopicConfig::resolve(own, &self.layers))
    }
}

impl Default for BrokerConfig {
    /// Returns Kafka's defaults for a process without id, roles and listeners.
    fn default() -> Self {
        Self::unchecked(Settings::default())
    }
}

fn read_voters(from: &mut ConfigReader<'_>) -> Vec<Voter> {
    const KEY: &str = "controller.quorum.voters";
    let mut voters = Vec::new();
    for entry in from.layers.list(KEY) {
        let parsed = entry.split_once('@').and_then(|(id, address)| {
            let (host, port) = parse_server(address)?;
            Some(Voter { id: id.parse().ok()?, host, port })
        });
        match parsed {
            Some(voter) => voters.push(voter),
            None => from.violations.push(RuleViolation::new(
                KEY,
                format!("Failed to parse entry {entry} for the configuration {KEY}."),
                "write entries as {id}@{host}:{port}, for example 1@localhost:9093",
            )),
        }
    }
    voters
}

fn read_bootstrap_servers(from: &mut ConfigReader<'_>) -> Vec<(String, u16)> {
    const KEY: &str = "controller.quorum.bootstrap.servers";
    let mut servers = Vec::new();
    for entry in from.layers.list(KEY) {
        match parse_server(&entry).filter(|(host, _)| !host.is_empty()) {
            Some(server) => servers.push(server),
            None => from.violations.push(RuleViolation::new(
                KEY,
                format!("Failed to parse host name from {entry} for the configuration {KEY}."),
                "write entries as {host}:{port}, for example localhost:9093",
            )),
        }
    }
    servers
}

/// Treats the default value as unset, because Kafka's sample file sets it explicitly, so it does not show
/// that the operator chose it.
fn read_recovery_threads(layers: &Layers) -> Option<usize> {
    const DEFAULT: usize = 2;
    usize::try_from(layers.number("num.recovery.threads.per.data.dir")).ok().filter(|n| *n != DEFAULT)
}

/// Returns the directory of the metadata log. `/data` and `/data/` are the same directory, and the spelling
/// in `log.dirs` takes precedence.
fn read_metadata_log_dir(layers: &Layers) -> String {
    let mut dirs = layers.log_dirs().into_iter();
    match layers.text("metadata.log.dir").filter(|dir| !dir.is_empty()) {
        Some(named) => dirs.find(|dir| Path::new(dir) == Path::new(&named)).unwrap_or(named),
        None => dirs.next().unwrap_or_default(),
    }
}

fn read_connection_overrides(from: &mut ConfigReader<'_>) -> Vec<(String, i32)> {
    const KEY: &str = "max.connections.per.ip.overrides";
    let mut overrides = Vec::new();
    let text = from.layers.text(KEY).unwrap_or_default();
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let parsed = entry.rsplit_once(':').and_then(|(host, limit)| {
            let limit = limit.trim().parse().ok().filter(|limit: &i32| *limit >= 0)?;
            Some((host.trim().to_owned(), limit))
        });
        match parsed {
            Some(limit) => overrides.push(limit),
            None => from.violations.push(RuleViolation::new(
                KEY,
                format!("Error parsing configuration property '{KEY}': {entry}"),
                "write entries as host:count, for example 127.0.0.1:200",
            )),
        }
    }
    overrides
}
