//! The admin requests that the core tells its driver to send.

use std::sync::Arc;

use ottla_types::{NodeId, TopicPartition};

/// Requests of one step. The driver sends them in the order of the fields, and stops at the first error.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Actions {
    /// IncrementalAlterConfigs: throttles.
    pub config_changes: Vec<ConfigChange>,
    /// AlterReplicaLogDirs: a broker, its replica, and the path of a log dir. The replica may not exist yet.
    pub dirs: Vec<(NodeId, TopicPartition, String)>,
    /// AlterPartitionReassignments: the new replicas. `None` cancels a reassignment.
    pub reassignments: Vec<(TopicPartition, Option<Vec<NodeId>>)>,
    /// Like `reassignments`, but for partitions whose replication factor may change.
    pub resizes: Vec<(TopicPartition, Option<Vec<NodeId>>)>,
    /// ElectLeaders: partitions that get their preferred leader.
    pub elections: Vec<TopicPartition>,
}

/// A change of one dynamic config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigChange {
    /// The topic or broker.
    pub resource: Resource,
    /// The key.
    pub key: &'static str,
    /// The new value. `None` deletes the key.
    pub value: Option<String>,
}

/// The resource that a config belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// A topic, by name.
    Topic(Arc<str>),
    /// A broker.
    Broker(NodeId),
}
