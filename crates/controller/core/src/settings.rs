//! The static settings of this node, and the feature levels that it supports.

use ottla_codec::messages::broker_registration_request::Feature;
use ottla_config::BrokerConfig;
use ottla_metadata::FeatureRange;

use crate::{LATEST, RELEASES, prelude::*};

/// Settings that the controller needs and that are not in the metadata log. Read once at startup.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Node id of this controller.
    pub node_id: NodeId,
    /// Cluster id. Registrations with another id are refused.
    pub cluster_id: Arc<str>,
    /// `num.partitions`.
    pub num_partitions: i32,
    /// `default.replication.factor`.
    pub default_replication_factor: i16,
    /// `delete.topic.enable`.
    pub delete_topic_enable: bool,
    /// `broker.session.timeout.ms`.
    pub broker_session_timeout_ms: i64,
    /// Feature levels that a new cluster is bootstrapped with, `metadata.version` included.
    pub bootstrap: Vec<(String, i16)>,
    /// Other records that a new cluster is bootstrapped with: its first users.
    pub bootstrap_records: Vec<MetadataRecord>,
    /// Static configuration of this node: defaults of topics, and the base that dynamic values are checked
    /// against.
    pub config: Arc<BrokerConfig>,
}

/// Returns the feature ranges that this version supports, in Kafka's order. Raft handles `kraft.version`.
#[must_use]
pub fn supported_features() -> Vec<FeatureRange> {
    [
        (feature::GROUP_VERSION, 0, 1),
        (feature::KRAFT_VERSION, 0, 1),
        (feature::METADATA_VERSION, RELEASES[0].level, LATEST.level),
        (feature::SHARE_VERSION, 0, 2),
        (feature::STREAMS_VERSION, 0, 1),
        (feature::TRANSACTION_VERSION, 0, 2),
        (feature::ELIGIBLE_LEADER_REPLICAS_VERSION, 0, 1),
    ]
    .map(|(name, min, max)| FeatureRange { name: name.into(), min, max })
    .to_vec()
}

/// Returns the request with which a broker of this version registers, without its listeners and log dirs.
pub fn registration_request(node: NodeId, cluster_id: &str, incarnation: Uuid) -> BrokerRegistrationRequest {
    let mirrors = FeatureRange { name: BrokerRegistration::MIRRORS.into(), min: 0, max: 1 };
    let features = supported_features().into_iter().chain([mirrors]).map(|feature| {
        Feature::default()
            .with_name(wire(&feature.name))
            .with_min_supported_version(feature.min)
            .with_max_supported_version(feature.max)
    });
    BrokerRegistrationRequest::default()
        .with_broker_id(BrokerId(node))
        .with_cluster_id(wire(cluster_id))
        .with_incarnation_id(incarnation)
        .with_features(features.collect())
}

/// Returns the feature levels of a new cluster if no release is requested: the levels of the newest release.
#[must_use]
pub fn bootstrap_features() -> Vec<(String, i16)> {
    LATEST.features()
}
