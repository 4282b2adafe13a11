//! Defines all of Kafka's configuration keys, and parses and validates their values.
//!
//! * [`table`] has one row per key, with type, default, valid values and meaning.
//! * [`load()`] reads `server.properties`, `KAFKA_*` variables and `--override` arguments. The results are
//!   the [`Settings`], which know where each value was set, and the typed [`BrokerConfig`].
//! * [`BrokerConfig::reconfigure`] applies dynamic broker configs, and [`BrokerConfig::topic`] applies the
//!   overrides of a topic.
//! * [`describe_topic`] and the other `describe_*` functions build DescribeConfigs responses.
//!   [`validate_topic_override`] and the other `validate_*` functions check the values in CreateTopics and
//!   IncrementalAlterConfigs requests.
//! * [`state`] stores the state of Ottla's own features in hidden dynamic configs.
//!
//! To add a key, add its row to [`table`]. To use its value, add a field to a struct of `broker.rs` or
//! `topic.rs`.
//!
//! This crate reads neither files nor the environment. Callers pass their contents.

mod authorizer;
mod balance;
mod bearer;
mod broker;
mod cleaner;
mod client;
mod client_keys;
mod client_metrics;
mod console;
mod controller;
mod credentials;
mod derived;
mod describe;
mod duration;
pub mod environment;
mod error;
mod fields;
mod flat_source;
mod groups;
pub mod guards;
mod jaas;
mod jvm;
mod kerberos;
mod key;
mod listeners;
mod load;
mod location;
mod log_levels;
mod lookup;
mod mechanism;
mod memory;
mod memory_limit;
pub mod mirror;
mod msk;
mod origin;
pub mod outdated;
mod overrides;
mod pattern;
mod placeholders;
pub mod preserved_topic_configs;
pub mod properties;
mod reader;
mod reconfigure;
mod remote;
pub mod restored;
mod rule;
mod sasl;
pub mod schema_ids;
mod schema_registry;
mod settings;
mod spelling;
pub mod state;
mod synonyms;
pub mod table;
mod tls;
mod topic;
mod unit;
pub mod units;
mod unsupported;
mod validate;
mod value;

pub use authorizer::AuthorizerConfig;
pub use balance::BalanceConfig;
pub use bearer::{
    BearerCredentials, Claim, HttpTimeouts, JwksSource, TokenProvider, TokenRefresh, TokenSource,
    TokenValidationConfig,
};
pub use broker::{
    AcksAllFsync, BrokerConfig, ConnectionLimits, LogDirsConfig, OffsetsConfig, QuorumConfig,
    ReplicaFetchConfig, ReplicationThrottle, ShareCoordinatorConfig, SocketConfig, TopicCreationConfig,
    Voter,
};
pub use cleaner::CleanerConfig;
pub use client::ClientSecurity;
pub use client_keys::{CLIENT_KEYS, ClientKeyKind};
pub use client_metrics::{ClientCondition, ClientProperty, Subscription};
pub use console::{ConsoleConfig, ExternalRegistry};
pub use controller::{ControllerConfig, DelegationTokenConfig};
pub use credentials::{PasswordCredentials, SaslCredentials};
pub use describe::{
    ConfigEntry, ConfigSource, ConfigSynonym, describe_broker, describe_broker_default,
    describe_client_metrics, describe_group, describe_topic,
};
pub use duration::{java_duration_ms, reset_duration_ms};
pub use error::{ConfigError, ConfigErrors};
pub use groups::{
    BoundedDefault, ConsumerGroupLimits, GroupLimits, ModernGroupLimits, ShareGroupLimits, StreamsGroupLimits,
};
pub use jaas::{LoginContexts, LoginModule, Secret, parse_file as parse_login_file, parse_module};
pub use jvm::JvmProperties;
pub use kerberos::{KerberosIdentity, KerberosLogin, KerberosServerConfig};
pub use key::{ConfigType, DefaultValue, Importance, Key, Range, Scope, Status, UpdateMode};
pub use listeners::{Endpoint, Listener, Listeners, SecurityProtocol};
pub use load::{ConfigSources, FileText, LoadedConfig, inspect, load};
pub use location::{HttpUrl, Location};
pub use log_levels::{LogLevel, LogLevels, ROOT_LOGGER};
pub use lookup::Lookup;
pub use mechanism::SaslMechanism;
pub use memory::{
    ClientStateMemory, MemoryBudget, MemoryPool, StateAdmission, StateCreator, StateKind, StateReservation,
};
pub use memory_limit::{MemoryLimit, MemoryOrigin};
pub use msk::AwsIdentity;
pub use origin::Origin;
pub use ottla_types::{ClientAuth, KeyStoreConfig, REVOCATION_LISTS, TlsConfig};
pub use overrides::{BrokerResource, Overrides};
pub use pattern::Pattern;
pub use placeholders::{KubernetesSecret, ReadFile, ReadKubernetesSecret};
pub use reconfigure::validate_broker_change;
pub use remote::{RemoteConfig, RemoteQuota, StoreConfig, StoreLocation};
pub use rule::RuleViolation;
pub use sasl::{SaslConfig, SaslListener, SaslMechanismConfig};
pub use schema_registry::SchemaRegistryConfig;
pub use settings::{Layers, Setting, Settings};
pub use spelling::closest;
pub use synonyms::{of_broker_key, of_topic_key};
pub use tls::client_tls_config;
pub use topic::{
    FieldValidation, SchemaValidation, SubjectStrategy, ThrottledReplicas, TopicConfig, TopicTiering,
};
pub use unit::Unit;
pub use unsupported::{check_tiering_is_on, inherited_refusals};
pub use validate::{
    validate_broker_overrides, validate_group_overrides, validate_topic_change, validate_topic_override,
    validate_topic_overrides,
};
pub use value::{Value, ValueError, java_trim};
