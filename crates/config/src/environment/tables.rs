//! Environment variables of the Apache, Confluent, Bitnami and wurstmeister images that need special
//! treatment (ADR 0072).
//!
//! Every other `KAFKA_*` variable sets the key that corresponds to its name.

/// Variables that set no key.
pub(super) const NOT_KEYS: &[&str] = &[
    // JVM and logging options. `jvm.rs` and the server read some of them.
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_JMX_OPTS",
    "KAFKA_JMX_PORT",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_LOG4J_LOGGERS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_LOG4J_ROOT_LOGLEVEL",
    "KAFKA_OPTS",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    // The start scripts in `scripts/image` read these, because their effect depends on files.
    "KAFKA_CFG_CLUSTER_ID",
    "KAFKA_CFG_KRAFT_CLUSTER_ID",
    "KAFKA_CLUSTER_ID",
    "KAFKA_CREATE_TOPICS",
    "KAFKA_CREATE_TOPICS_SEPARATOR",
    "KAFKA_INITIAL_CONTROLLERS",
    "KAFKA_JMX_EXPORTER_ENABLED",
    "KAFKA_KRAFT_CLUSTER_ID",
    "KAFKA_SSL_KEYSTORE_CREDENTIALS",
    "KAFKA_SSL_KEYSTORE_FILENAME",
    "KAFKA_SSL_KEY_CREDENTIALS",
    "KAFKA_SSL_TRUSTSTORE_CREDENTIALS",
    "KAFKA_SSL_TRUSTSTORE_FILENAME",
    // These have no effect on a node.
    "KAFKA_CLIENT_LISTENER_NAME",
    "KAFKA_CLUSTER_NAME",
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_HOME",
    "KAFKA_URL",
    "KAFKA_VERSION",
];

/// Substrings of the variables that Kubernetes injects for the addresses of services, such as
/// `KAFKA_SERVICE_PORT_TLS`. A listener name may contain them too.
pub(super) const KUBERNETES_SERVICE_MARKERS: &[&str] = &["_SERVICE_HOST", "_SERVICE_PORT", "_TCP"];

/// Variables whose name does not correspond to the key that they set. They override the variable that does
/// correspond to it.
pub(super) const RENAMED: &[(&str, &str)] = &[
    ("KAFKA_LOGS_DIRS", "log.dirs"),
    ("KAFKA_PORT_NUMBER", "port"),
    ("KAFKA_SEGMENT_BYTES", "log.segment.bytes"),
    ("KAFKA_TLS_CLIENT_AUTH", "ssl.client.auth"),
];

/// Authorizer classes of ZooKeeper-based Kafka. They are mapped to Kafka's standard authorizer, which has the
/// same rules.
pub(super) const OLD_AUTHORIZERS: &[&str] =
    &["kafka.security.auth.SimpleAclAuthorizer", "kafka.security.authorizer.AclAuthorizer"];

/// Bitnami's variables for SASL users and TLS, each followed by its older aliases. For each of them,
/// `NAME_FILE` can name a file that contains the value.
pub(super) const BITNAMI: &[&[&str]] = &[
    &["KAFKA_CERTIFICATE_PASSWORD"],
    &["KAFKA_CLIENT_PASSWORDS", "KAFKA_CLIENT_PASSWORD", "KAFKA_BROKER_PASSWORD"],
    &["KAFKA_CLIENT_USERS", "KAFKA_CLIENT_USER", "KAFKA_BROKER_USER"],
    &["KAFKA_CONTROLLER_PASSWORD"],
    &["KAFKA_CONTROLLER_USER"],
    &["KAFKA_INTER_BROKER_PASSWORD"],
    &["KAFKA_INTER_BROKER_USER"],
    &["KAFKA_TLS_TRUSTSTORE_FILE"],
    &["KAFKA_TLS_TYPE"],
];

/// Directories in which Bitnami's image looks for key stores, in this order.
pub(super) const CERTIFICATES: &[&str] =
    &["/bitnami/kafka/config/certs", "/opt/bitnami/kafka/config/certs", "/opt/bitnami/kafka/conf/certs"];

/// Variables of other images that prevent startup, because a listener could lack its authentication without
/// them. Each has advice for the operator.
pub(super) const REFUSED: &[(&str, &str)] = &[
    (
        "KAFKA_ADVERTISED_PROTOCOL_NAME",
        "name the listeners in KAFKA_LISTENERS and KAFKA_ADVERTISED_LISTENERS",
    ),
    ("KAFKA_MOUNTED_CONF_DIR", "mount the files at /bitnami/kafka/config"),
    ("KAFKA_OPTS_FILE", "write the options into KAFKA_OPTS"),
    ("KAFKA_PROTOCOL_NAME", "name the listeners in KAFKA_LISTENERS and KAFKA_ADVERTISED_LISTENERS"),
];
