//! Registrations of brokers and controllers.

use std::sync::Arc;

use ottla_types::NodeId;
use uuid::Uuid;

/// Address of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Listener name.
    pub name: Arc<str>,
    /// Advertised host.
    pub host: Arc<str>,
    /// Advertised port.
    pub port: u16,
    /// Kafka's id for the security protocol: 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub security_protocol: i16,
}

/// Levels of a feature that a node supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureRange {
    /// Feature name, such as `metadata.version`.
    pub name: Arc<str>,
    /// Lowest supported level.
    pub min: i16,
    /// Highest supported level.
    pub max: i16,
}

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerRegistration {
    /// Node id.
    pub id: NodeId,
    /// Broker epoch: the offset of its registration record.
    pub epoch: i64,
    /// Random id of the process, regenerated at every startup. It serves as a signing key, so never print it
    /// (ADR 0065).
    pub incarnation_id: Uuid,
    /// Listeners.
    pub listeners: Vec<Endpoint>,
    /// Supported features.
    pub features: Vec<FeatureRange>,
    /// Rack, if configured.
    pub rack: Option<Arc<str>>,
    /// True if the broker is fenced: it has not caught up, or its session timed out. Clients do not see
    /// fenced brokers.
    pub fenced: bool,
    /// True during a controlled shutdown, while other brokers take over its leaderships.
    pub in_controlled_shutdown: bool,
    /// Directory ids of the broker's online log directories.
    pub log_dirs: Vec<Uuid>,
    /// Directory ids of the log directories that accept no new replicas (KIP-1066). `None` until the broker
    /// reports them.
    pub cordoned_log_dirs: Option<Vec<Uuid>>,
}

impl BrokerRegistration {
    /// The feature by which a broker advertises that it keeps mirror topics read-only. It is never finalized,
    /// because Kafka could not replay the resulting record, and it is hidden from clients.
    pub const MIRRORS: &str = "ottla.mirror.version";

    /// True if the broker supports [`MIRRORS`](Self::MIRRORS).
    pub fn supports_mirrors(&self) -> bool {
        self.features.iter().any(|feature| &*feature.name == Self::MIRRORS)
    }

    /// Returns the listener with this name.
    pub fn listener(&self, name: &str) -> Option<&Endpoint> {
        self.listeners.iter().find(|listener| &*listener.name == name)
    }

    /// True if the broker's most recent registration was made by Ottla rather than Kafka. Ottla's incarnation
    /// ids are version 8 UUIDs, whereas Kafka's are version 4.
    pub fn runs_ottla(&self) -> bool {
        self.incarnation_id.get_version() == Some(uuid::Version::Custom)
    }

    /// True if the broker may lead partitions and join the ISR: it is neither fenced nor shutting down.
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }
}

/// A registered controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerRegistration {
    /// Node id.
    pub id: NodeId,
    /// Random id of the process, regenerated at every startup, and nil after the clean shutdown of an Ottla
    /// controller. It serves as a signing key, so never print it (ADR 0065).
    pub incarnation_id: Uuid,
    /// Left over from the migration from ZooKeeper. Kept because the record has the field.
    pub zk_migration_ready: bool,
    /// Listeners.
    pub listeners: Vec<Endpoint>,
    /// Supported features.
    pub features: Vec<FeatureRange>,
}
