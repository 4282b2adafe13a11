//! The input of the diagnosis, which `ottla-gatherer` collects from a running cluster. Most of it comes from
//! reports, which are the brokers' responses to Ottla's private OttlaReport request. A missing entry always
//! means "unknown".

use std::collections::{BTreeMap, HashMap};

use ottla_balancer_core::Quorum;
use ottla_report::{Report, SharePartitionReport, network::NodeView, progress::ProbeResult};
use ottla_types::NodeId;

/// The information that was collected from a cluster with one user's permissions. It comes from different
/// nodes, so it may be contradictory.
#[derive(Clone, Debug, Default)]
pub struct ClusterSnapshot {
    /// The registered brokers, sorted by id.
    pub brokers: Vec<Broker>,
    /// The reports of the brokers that have answered.
    pub reports: BTreeMap<NodeId, Report>,
    /// The abnormal partitions of all topics, and the number of replicas on each broker. Any broker can
    /// compute this report from its metadata, so only one is asked.
    pub layout: Option<Report>,
    /// The metadata quorum.
    pub controllers: QuorumState,
    /// Each responding node's view of which other nodes it can reach.
    pub network: Vec<NodeView>,
    /// The state of each log at the offsets of groups, as reported by its leader, by topic and then by
    /// partition and offset.
    pub logs: HashMap<String, HashMap<(i32, i64), ProbeResult>>,
    /// Share partitions that no leader has loaded. They have only their stored start and lag.
    pub stored_share_partitions: Vec<SharePartitionReport>,
    /// Transactional ids by producer id.
    pub transactions: HashMap<i64, String>,
    /// For each share group, the number of records in its dead letter topic that it has neither resent nor
    /// discarded.
    pub dead_letters: HashMap<String, i64>,
}

/// A registered broker.
#[derive(Clone, Debug, Default)]
pub struct Broker {
    /// Node id.
    pub id: NodeId,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// True if the controller has taken the broker out of service.
    pub is_fenced: bool,
    /// True if the broker supports only Kafka's APIs. Its report then contains at most its disks.
    pub is_kafka_only: bool,
}

/// The result of asking the active controller for the state of the quorum.
#[derive(Clone, Debug, Default)]
pub enum QuorumState {
    /// No active controller answers.
    #[default]
    Silent,
    /// The user may not describe the quorum.
    Denied,
    /// The quorum, as its leader sees it.
    Known(Quorum),
}

impl ClusterSnapshot {
    /// True if the reports list each group of the cluster.
    #[must_use]
    pub fn has_all_groups(&self) -> bool {
        let is_heard = |broker: &Broker| broker.is_fenced || self.reports.contains_key(&broker.id);
        !self.reports.is_empty()
            && self.brokers.iter().all(is_heard)
            && crate::cluster::missing_groups(self).is_empty()
    }

    /// Returns the number of replicas on a broker.
    #[must_use]
    pub fn replicas_on(&self, id: NodeId) -> Option<usize> {
        let layout = self.layout.as_ref().filter(|layout| !layout.hides_replica_counts)?;
        Some(layout.replica_counts.iter().find(|counts| counts.0 == id).map_or(0, |counts| counts.1))
    }
}
