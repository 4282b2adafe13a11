//! The brokers that serve clients, as this broker sees them.
//!
//! The active controller fences dead brokers, so the metadata normally shows which brokers are running.
//! Without an active controller, however, the metadata no longer changes and keeps listing dead brokers as
//! leaders and in-sync replicas. In that case, this broker contacts the other brokers each time a page is
//! requested.

use std::collections::HashSet;

use ottla_metadata::{Image, Partition};
use ottla_types::NodeId;

/// Corrects the metadata by treating unreachable brokers as down.
#[derive(Default)]
pub(crate) struct BrokerLiveness {
    /// Unfenced brokers that do not answer. Empty while there is an active controller.
    pub(crate) unreachable: HashSet<NodeId>,
}

impl BrokerLiveness {
    /// Returns the ids of the brokers that serve clients.
    pub(crate) fn brokers(&self, image: &Image) -> Vec<NodeId> {
        image.alive_brokers().map(|broker| broker.id).filter(|id| !self.unreachable.contains(id)).collect()
    }

    /// True if the partition has no leader, or its leader does not answer.
    pub(crate) fn is_offline(&self, partition: &Partition) -> bool {
        !partition.has_leader() || self.unreachable.contains(&partition.leader)
    }

    /// Returns the number of in-sync replicas, without those that do not answer.
    pub(crate) fn in_sync(&self, partition: &Partition) -> usize {
        partition.isr.iter().filter(|id| !self.unreachable.contains(id)).count()
    }
}
