//! Injects bit rot into stored batches, but only where another replica has an intact copy.

use ottla_metadata::Partition;
use ottla_types::{NodeId, Offset, TopicPartitionId};

use crate::{
    log::{Corruption, Log},
    message::short_name,
    world::World,
};

/// Corrupts batches on some replicas of the node's partitions.
pub(super) fn bit_rot(world: &mut World, node: NodeId) {
    let tps: Vec<_> = world.nodes[&node].disk.logs.keys().copied().collect();
    for tp in tps {
        let partition = world.oracle.image.partition_by_id(tp.topic, tp.partition).cloned();
        let Some(partition) = partition else { continue };
        if !world.rng.permille(400) {
            continue;
        }
        for victim in &partition.replicas {
            for _ in 0..world.rng.below(3) {
                corruption(world, tp, *victim, &partition);
            }
        }
    }
}

/// True if any log has a corrupt batch.
pub(crate) fn has_corruption(world: &World) -> bool {
    world.nodes.values().flat_map(|node| node.disk.logs.values()).any(|log| !log.corruption.is_empty())
}

/// True if the corrupt batch that ends at `last` can be replaced in place. That is no longer possible once
/// compaction has left different bytes on any replica, because a repair uses the first copy that it receives.
pub(crate) fn is_repairable(world: &World, tp: TopicPartitionId, log: &Log, last: Offset) -> bool {
    let logs = world.nodes.values().filter_map(|node| node.disk.logs.get(&tp));
    let mut copies =
        logs.filter_map(|other| other.files().batch_at(last).or_else(|| other.unconfirmed(last)));
    let own = log.batch_at(last).map(|batch| &batch.stored);
    log.corruption[&last].is_writable && copies.all(|copy| Some(&copy.stored) == own)
}

/// True if `node` is being added as a replica and has stale metadata. Its log may then be left over from an
/// earlier assignment, and will be deleted when the broker learns that this assignment has ended.
fn may_miss_its_removal(world: &World, node: NodeId, tp: TopicPartitionId, partition: &Partition) -> bool {
    let broker = world.nodes[&node].broker.as_ref();
    let known = broker.and_then(|it| it.image.partition_by_id(tp.topic, tp.partition));
    partition.adding_replicas_catching_up().any(|it| it == node)
        && known.is_none_or(|it| it.partition_epoch != partition.partition_epoch)
}

/// Corrupts a committed batch, provided that another replica has an intact copy that is synced to disk.
fn corruption(world: &mut World, tp: TopicPartitionId, victim: NodeId, partition: &Partition) -> Option<()> {
    let log = world.nodes.get(&victim)?.disk.logs.get(&tp)?;
    let mut committed = log.read(log.local_start(), log.high_watermark(), usize::MAX);
    committed.retain(|batch| !batch.is_removed());
    let last = committed.get(world.rng.index(committed.len()))?.info.last_offset;
    if log.corruption.contains_key(&last) {
        return None;
    }
    let entry = log.entry(last)?;
    // Only old records suffer bit rot, so sync the batch first. Recovery at startup would treat corruption
    // after the recovery point as a torn write.
    for log in world.nodes.values_mut().filter_map(|node| node.disk.logs.get_mut(&tp)) {
        log.sync_to(last + 1);
    }
    let counts_absent = world.variant.bit_rot_with_absent_copies;
    let holders = if counts_absent { &partition.replicas } else { &partition.isr };
    let others = holders.iter().filter(|node| **node != victim && world.nodes.contains_key(node));
    let mut others = others.filter(|node| !may_miss_its_removal(world, **node, tp, partition));
    others.find(|node| {
        world.nodes[*node].disk.logs.get(&tp).is_some_and(|log| {
            // A replica that is about to resync does not count as an intact copy. Neither does a log that may
            // be truncated at startup: after a power failure, it can have a gap until the broker opens it.
            let stays = log.corruption.iter().all(|(at, corruption)| {
                *at != last && (!corruption.is_found || is_repairable(world, tp, log, *at))
            });
            let is_open = world.nodes[*node].broker.as_ref().is_some_and(|it| it.replicas.contains_key(&tp));
            let is_kept = if counts_absent { log.is_whole_to(last) } else { is_open };
            stays && is_kept && log.entry(last) == Some(entry) && log.durable_end() > last
        })
    })?;
    let replica = world.nodes[&victim].broker.as_ref().and_then(|it| it.replicas.get(&tp));
    // If the leader is stopped, the report that it sent may still be in flight.
    let follows_scrub = world.nodes[&victim].disk.logs[&tp].is_scrubbed
        && replica.map_or(partition.leader == victim && partition.reassignment_awaits_fsync(), |it| {
            it.partition.awaited_sync().is_some()
        });
    let corruption = Corruption {
        is_writable: world.rng.permille(800),
        follows_scrub,
        is_found: false,
        removals: world.oracle.removals(tp).len(),
    };
    world.nodes.get_mut(&victim)?.disk.logs.get_mut(&tp)?.corruption.insert(last, corruption);
    world.trace_line(victim, &format!("{}@{last} rots: {corruption:?}", short_name(tp)));
    Some(())
}
