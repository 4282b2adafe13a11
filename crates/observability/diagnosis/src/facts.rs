//! The input of the diagnosis. A missing entry always means "unknown".

use std::collections::{BTreeMap, HashMap};

use ottla_balancer_core::Quorum;
use ottla_report::{Queue, Report, network::NodeView, progress::Log};
use ottla_types::NodeId;

/// The answers of a cluster to one user. They come from different nodes, so they may contradict each other.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The registered brokers, sorted by id.
    pub brokers: Vec<Broker>,
    /// The reports of the brokers that have answered.
    pub reports: BTreeMap<NodeId, Report>,
    /// The report of any broker with the states of all topics.
    pub layout: Option<Report>,
    /// The metadata quorum.
    pub controllers: Controllers,
    /// The views of the nodes that have told theirs.
    pub network: Vec<NodeView>,
    /// The answers of leaders: by topic, and then by partition and offset.
    pub logs: HashMap<String, HashMap<(i32, i64), Log>>,
    /// Share partitions that no leader has loaded. They have only their stored start and lag.
    pub stored_queues: Vec<Queue>,
    /// Transactional ids by producer id.
    pub transactions: HashMap<i64, String>,
    /// The records in each share group's topic for dead letters that it has neither sent again nor discarded.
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
    /// True if the broker answers only Kafka's requests. Its report then has disks at most.
    pub is_foreign: bool,
}

/// The answer of the active controller.
#[derive(Clone, Debug, Default)]
pub enum Controllers {
    /// No active controller answers.
    #[default]
    Silent,
    /// The user may not describe the quorum.
    Denied,
    /// The quorum, as its leader sees it.
    Known(Quorum),
}

impl Facts {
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
        let layout = self.layout.as_ref().filter(|layout| !layout.hides_shares)?;
        Some(layout.shares.iter().find(|share| share.0 == id).map_or(0, |share| share.1))
    }
}
