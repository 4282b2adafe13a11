//! Decides whether a leaderless partition has one of the reasons to wait for an operator that
//! `docs/durability.md` lists.
//!
//! The simulated operator intervenes only in those cases. A partition that waits for any other reason stays
//! without a leader, which fails the run.

use std::sync::Arc;

use ottla_metadata::Partition;
use ottla_storage_core::recovery::LogLoss;
use ottla_types::{NodeId, TopicPartitionId};

use super::{Disks, Oracle};
use crate::log::Log;

impl Oracle {
    /// Returns a partition that has no leader, and has a documented reason to wait for an operator.
    pub(crate) fn needs_operator(&self, disks: &Disks<'_>) -> Option<(Arc<str>, i32)> {
        let all = self.image.topics.iter().flat_map(|topic| topic.iter().map(move |it| (topic, it)));
        let waiting = all.filter(|(topic, (partition, assigned))| {
            let tp = TopicPartitionId { topic: topic.id, partition: *partition };
            !assigned.has_leader() && (self.awaits_dead(assigned) || lacks_proof(tp, assigned, disks))
        });
        waiting.map(|(topic, (partition, _))| (Arc::clone(&topic.name), partition)).min()
    }

    /// True if the partition waits for a broker that will never return. The recovery timeout ends the wait
    /// for replicas that were neither in sync nor eligible, but only the shortened timeout expires within a
    /// run.
    fn awaits_dead(&self, partition: &Partition) -> bool {
        let awaited =
            if self.variant.ends_recovery_wait { members(partition) } else { partition.replicas.clone() };
        awaited.iter().any(|node| self.balance.dead.contains(node))
    }
}

/// Returns the replicas that were last in sync or eligible.
pub(super) fn members(partition: &Partition) -> Vec<NodeId> {
    [&partition.isr[..], &partition.elr, &partition.last_known_elr].concat()
}

/// True if the disks do not show which log has all committed records.
pub(super) fn lacks_proof(tp: TopicPartitionId, partition: &Partition, disks: &Disks<'_>) -> bool {
    let logs = |nodes: &[NodeId]| nodes.iter().filter_map(|node| disks.log(*node, tp)).collect::<Vec<_>>();
    let is_intact = |log: &&Log| matches!(log.loss, None | Some(LogLoss::Start { .. }));
    let (intact, broken): (Vec<_>, Vec<_>) = logs(&members(partition)).into_iter().partition(is_intact);
    let Some(shortest) = intact.iter().map(|log| log.end()).min() else { return true };
    let reaches_further = |log: &&Log| log.loss != Some(LogLoss::End) && log.files().end() > shortest;
    let lacks_start = |log: &&Log| {
        log.loss.is_some() && intact.iter().any(|it| it.loss.is_none() && it.start() < log.local_start())
    };
    let mut longer = logs(&partition.replicas);
    longer.retain(|log| log.end() > shortest);
    broken.iter().any(reaches_further)
        || intact.iter().any(lacks_start)
        || longer.iter().any(|one| longer.iter().any(|other| differ(one, other)))
}

/// True if the longer of two logs does not have the last record of the shorter one.
pub(super) fn differ(one: &Log, other: &Log) -> bool {
    let last = one.end().min(other.end()) - 1;
    one.entry(last) != other.entry(last)
}
