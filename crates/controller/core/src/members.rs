//! Determines the *members* of a partition: the replicas that have received every committed record
//! (docs/adr/0081).
//!
//! If all in-sync replicas of a partition crash, each may have lost the end of its log, and the controller
//! has to compare their logs to choose a leader (see `recovery`). It must know which replicas to wait for and
//! to trust, because any other replica may lack committed records or hold uncommitted ones. The members
//! consist of three lists in the partition's metadata (KIP-966):
//!
//! - The ISR.
//! - The eligible leader replicas (ELR), which left the ISR when it was or became smaller than
//!   `min.insync.replicas`. Nothing is committed with such a small ISR, so they have missed no committed
//!   record.
//! - The last known ELR, which holds the replicas that left the other two lists because of a crash. They have
//!   missed no committed record either, but may have lost some in the crash.
//!
//! Both kinds of ELR are only valid for the `min.insync.replicas` under which they were built, so
//! [`clear_elr`] updates them when that setting changes.

use crate::{
    leadership::{ElectionConfig, SAME_LEADER},
    prelude::*,
};

impl ElectionConfig {
    /// True if the partition's ISR is large enough for its leader to commit records.
    ///
    /// This repeats the leader's own rule, which does not count the new replicas of a reassignment that are
    /// still catching up. Without the ELR feature, a leader on an older Kafka broker commits with any ISR.
    pub(crate) fn can_commit(&self, partition: &Partition) -> bool {
        let required = partition.effective_min_isr(self.min_isr);
        !partition.isr.is_empty() && (!self.elr_enabled || partition.isr.len() >= required)
    }

    /// Returns the members in the order of the replicas.
    ///
    /// The ELR and the last known ELR count only while the ISR is too small to commit, so stale entries from
    /// before a change of `min.insync.replicas` are harmless.
    pub(crate) fn members(&self, partition: &Partition) -> Vec<NodeId> {
        let has_stalled = !self.can_commit(partition);
        let has_left =
            |node: &NodeId| partition.elr.contains(node) || partition.last_known_elr.contains(node);
        let is_member = |node: &NodeId| partition.is_in_sync(*node) || (has_stalled && has_left(node));
        partition.replicas.iter().copied().filter(is_member).collect()
    }

    /// Returns the ELR and the last known ELR that a partition has after a change of `min.insync.replicas`.
    /// `self` has the old value.
    ///
    /// Kafka clears both sets. Ottla keeps them if the ISR is empty, because the partition could otherwise
    /// never get a leader again. If the ISR is not empty, the eligible replicas move to the last known ELR,
    /// so that they remain members until the ISR can commit.
    pub(crate) fn elr_after_min_isr_change(&self, partition: &Partition) -> (Vec<NodeId>, Vec<NodeId>) {
        if partition.isr.is_empty() {
            return (partition.elr.clone(), partition.last_known_elr.clone());
        }
        let mut last_known = self.members(partition);
        last_known.retain(|node| !partition.is_in_sync(*node));
        (Vec::new(), last_known)
    }
}

/// Returns the records that update the ELRs when `min.insync.replicas` changes. An empty topic name means all
/// topics.
///
/// Kafka's `ClearElrRecord` comes first and empties both lists. A `PartitionChangeRecord` for each affected
/// partition then restores the entries that Ottla keeps.
pub(crate) fn clear_elr(state: &State, name: &str) -> Vec<MetadataEntry> {
    let mut records = vec![state.entry(ClearElrRecord { topic_name: wire(name), ..Default::default() })];
    let mut topics = state.image.topics.one_or_all(name);
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    let default = state.default_election_config();
    for topic in topics {
        let config = state.election_config(default, topic);
        for (index, partition) in topic.iter() {
            let (elr, last_known) = config.elr_after_min_isr_change(partition);
            if elr.is_empty() && last_known.is_empty() {
                continue;
            }
            records.push(state.entry(PartitionChangeRecord {
                partition_id: index,
                topic_id: topic.id.0,
                leader: SAME_LEADER,
                leader_recovery_state: -1,
                eligible_leader_replicas: (!elr.is_empty()).then_some(elr),
                last_known_elr: (!last_known.is_empty()).then_some(last_known),
                ..Default::default()
            }));
        }
    }
    records
}
