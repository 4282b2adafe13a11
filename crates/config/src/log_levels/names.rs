//! Maps the names of Kafka's loggers to Ottla's modules.

/// The root packages of Kafka's classes. Any name in them is accepted as a logger.
pub(super) const PACKAGES: [&str; 2] = ["kafka", "org.apache.kafka"];

/// Modules that log, each with Kafka's loggers for the same work. The entry of a submodule takes precedence
/// over that of its crate.
pub(super) const MODULES: &[(&str, &[&str])] = &[
    (
        "ottla_server",
        &["kafka.server.BrokerServer", "kafka.server.ControllerServer", "kafka.server.KafkaRaftServer"],
    ),
    (
        "ottla_membership",
        &[
            "org.apache.kafka.clients",
            "org.apache.kafka.image",
            "org.apache.kafka.server.BrokerLifecycleManager",
            "org.apache.kafka.server.NodeToControllerChannelManagerImpl",
        ],
    ),
    ("ottla_coordinator_manager", &["kafka.coordinator", "org.apache.kafka.coordinator"]),
    ("ottla_exporter", &["org.apache.kafka.common.metrics"]),
    ("ottla_net", &["kafka.network", "org.apache.kafka.common.network", "org.apache.kafka.network"]),
    ("ottla_raft", &["org.apache.kafka.controller", "org.apache.kafka.raft"]),
    (
        "ottla_replica_manager",
        &[
            "kafka.cluster",
            "kafka.server.ReplicaManager",
            "org.apache.kafka.server.partition",
            "state.change.logger",
        ],
    ),
    (
        "ottla_replica_manager::maintenance::cleaner",
        &[
            "kafka.log.LogCleaner",
            "org.apache.kafka.storage.internals.log.Cleaner",
            "org.apache.kafka.storage.internals.log.LogCleaner",
        ],
    ),
    (
        "ottla_replica_manager::replication::fetcher",
        &["kafka.server.ReplicaFetcherManager", "kafka.server.ReplicaFetcherThread"],
    ),
    ("ottla_router", &["kafka.server.ControllerApis", "kafka.server.KafkaApis"]),
    ("ottla_router::authentication", &["org.apache.kafka.common.security.authenticator"]),
    ("ottla_router::quotas", &["org.apache.kafka.server.quota"]),
    ("ottla_share_manager", &["kafka.server.share"]),
    ("ottla_storage", &["kafka.log", "org.apache.kafka.storage"]),
    ("ottla_tiered_manager", &["org.apache.kafka.server.log.remote"]),
    ("ottla_tls", &["org.apache.kafka.common.security.ssl"]),
    // The audit log of the controller's decisions. Kafka has no such logger.
    ("ottla.audit", &[]),
    // Ottla logs directly under these names of Kafka's loggers.
    ("kafka.authorizer.logger", &[]),
    ("kafka.request.logger", &[]),
    ("org.apache.kafka.common.utils.LoggingSignalHandler", &[]),
];

/// Further classes whose level operators often change. They must be listed, because Kafka's tool only sets
/// loggers that the broker reports.
pub(super) const CLASSES: &[&str] = &[
    "kafka.cluster.Partition",
    "kafka.coordinator.transaction.TransactionCoordinator",
    "kafka.coordinator.transaction.TransactionStateManager",
    "kafka.log.LogManager",
    "kafka.network.ConnectionQuotas",
    "kafka.network.Processor",
    "kafka.network.SocketServer",
    "kafka.server.share.SharePartition",
    "kafka.server.share.SharePartitionManager",
    "org.apache.kafka.clients.NetworkClient",
    "org.apache.kafka.common.network.Selector",
    "org.apache.kafka.common.network.SslTransportLayer",
    "org.apache.kafka.common.security.authenticator.SaslServerAuthenticator",
    "org.apache.kafka.common.security.ssl.SslFactory",
    "org.apache.kafka.controller.ClusterControlManager",
    "org.apache.kafka.controller.QuorumController",
    "org.apache.kafka.controller.ReplicationControlManager",
    "org.apache.kafka.coordinator.common.runtime.CoordinatorRuntime",
    "org.apache.kafka.coordinator.group.GroupCoordinatorService",
    "org.apache.kafka.coordinator.group.GroupMetadataManager",
    "org.apache.kafka.coordinator.group.OffsetMetadataManager",
    "org.apache.kafka.coordinator.share.ShareCoordinatorService",
    "org.apache.kafka.image.loader.MetadataLoader",
    "org.apache.kafka.raft.KafkaRaftClient",
    "org.apache.kafka.raft.QuorumState",
    "org.apache.kafka.server.log.remote.storage.RemoteLogManager",
    "org.apache.kafka.server.quota.ClientQuotaManager",
    "org.apache.kafka.server.quota.ClientQuotaManager$ThrottledChannelReaper",
    "org.apache.kafka.storage.internals.log.LogLoader",
    "org.apache.kafka.storage.internals.log.LogManager",
    "org.apache.kafka.storage.internals.log.ProducerStateManager",
    "org.apache.kafka.storage.internals.log.UnifiedLog",
];
