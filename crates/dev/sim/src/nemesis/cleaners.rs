//! Compacts the replicas of a partition at different times, so that logically equal logs differ in their
//! bytes.

use ottla_types::{Millis, NodeId, OFFSETS_TOPIC, TRANSACTIONS_TOPIC, TopicPartitionId};

use crate::{InjectedBug, message::short_name, oracle::stored_values, skew::Skew, world::World};

/// Compacts some replicas of the topics with `cleanup.policy=compact`.
pub(super) fn run(world: &mut World) {
    let now = Skew::TRUE.local(world.now);
    let topics = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].map(|name| world.oracle.image.topic(name).cloned());
    for topic in topics.into_iter().flatten() {
        for (partition, assigned) in topic.iter() {
            for node in &assigned.replicas {
                if world.rng.permille(400) {
                    compact(world, *node, TopicPartitionId { topic: topic.id, partition }, now);
                }
            }
        }
    }
}

fn compact(world: &mut World, id: NodeId, tp: TopicPartitionId, now: Millis) -> Option<()> {
    let node = world.nodes.get(&id).filter(|it| it.paused_until.max(it.hung_until) <= world.now)?;
    let replica = node.broker.as_ref()?.replicas.get(&tp)?;
    let end = node.disk.logs.get(&tp)?.cleanable_end(&replica.partition, now)?;
    let assigned = world.oracle.image.partition_by_id(tp.topic, tp.partition)?;
    // A run is much shorter than `delete.retention.ms`, so its expiry is modeled by an assumption: that time
    // is long enough for every replica in the ISR to sync and compact these records, and for every former
    // replica to delete its log.
    let has_expired = world.nodes.iter().filter(|(other, _)| **other != id).all(|(other, node)| {
        node.disk.logs.get(&tp).is_none_or(|log| {
            assigned.is_replica(*other) && (!assigned.is_in_sync(*other) || log.cleaned_to >= end)
        })
    });
    let may_forget = assigned.may_remove_tombstones() || world.has(InjectedBug::ForgetDeletions);
    let node = world.nodes.get_mut(&id)?;
    let partition = &mut node.broker.as_mut()?.replicas.get_mut(&tp)?.partition;
    let log = node.disk.logs.get_mut(&tp)?;
    let before = stored_values(log);
    let changed = log.compact(partition, (end, now), !(has_expired && may_forget));
    assert_eq!(stored_values(log), before, "node {id} has compacted {tp:?} up to {end}");
    world.oracle.compacted += changed;
    world.trace_line(id, &format!("compacts {} up to {end}, and changes {changed} batches", short_name(tp)));
    Some(())
}
