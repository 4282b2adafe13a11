//! Finds another target (list of replicas) for a running reassignment that cannot complete, because a replica
//! of its target is *lost*: its broker or log directory has failed permanently.

use ottla_types::NodeId;

use super::running::must_drain;
use crate::{Broker, Cluster, Dir, Goals, Partition, Topic};

/// Returns a target with fewer lost replicas and leaving brokers, for a move that cannot complete.
/// Replacements are chosen first for their spread over racks, and then for already having the partition. Any
/// imbalance in replica counts is left to the next plan.
pub(super) fn other_target(
    cluster: &Cluster,
    goals: &Goals,
    topic: &Topic,
    partition: &Partition,
) -> Option<Vec<NodeId>> {
    let has_room = |dir: &Dir| {
        let room = u64::try_from(dir.bytes_below_limit(goals.disk_limit_percent));
        !dir.cordoned && !dir.offline && room.is_ok_and(|room| partition.bytes <= room)
    };
    let can_host_replica = |broker: &Broker| {
        let is_able = match partition.replica(broker.id) {
            Some(replica) => !cluster.is_lost(goals, partition, replica),
            None => broker.dirs.iter().any(has_room),
        };
        is_able && broker.running && !must_drain(cluster, goals, broker.id)
    };
    let old_target: Vec<_> = partition.target().collect();
    let mut to = old_target.clone();
    // The search starts at a different broker for each partition, so that one broker does not receive all
    // copies.
    let count = cluster.brokers.len();
    let brokers = cluster.brokers.iter().cycle().skip(partition.index as usize % count.max(1)).take(count);
    let must_go = |id| {
        must_drain(cluster, goals, id)
            || cluster.brokers_with_lost_replica(goals, partition).any(|lost| lost == id)
    };
    for &replaced in old_target.iter().filter(|id| must_go(**id)) {
        let mut candidate_target: Vec<_> = to.iter().copied().filter(|id| *id != replaced).collect();
        let best = brokers
            .clone()
            .filter(|broker| can_host_replica(broker) && !to.contains(&broker.id))
            .min_by_key(|broker| {
                let in_rack =
                    candidate_target.iter().filter(|id| cluster.rack(**id) == broker.rack.as_deref()).count();
                (in_rack, partition.replica(broker.id).is_none(), broker.has_offline_dir())
            });
        candidate_target.extend(best.map(|broker| broker.id));
        if best.is_some()
            && !(goals.keeps_racks && cluster.reduces_rack_diversity(topic, &old_target, &candidate_target))
        {
            to = candidate_target;
        }
    }
    // The controller rejects a target that includes a cordoned broker.
    let is_cordoned = |id: &NodeId| cluster.broker(*id).is_some_and(Broker::is_cordoned);
    (to != old_target && !to.iter().any(is_cordoned)).then_some(to)
}
