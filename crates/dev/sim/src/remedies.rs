//! The work of an operator after losses from which no cluster recovers by itself.

use ottla_transactions::{Markers, Producer, Unwritten};
use ottla_types::TopicPartition;

use crate::{OPERATOR, log::Log, message::Message, world::World};

/// Applies the remedies that the losses of this run call for.
pub(crate) fn apply(world: &mut World) {
    world.known.leaderless = world.oracle.needs_operator();
    restore_last_copies(world);
    abort_hanging_transactions(world);
}

/// Aborts the transactions that have lost their markers or their state, as `kafka-transactions abort` does.
fn abort_hanging_transactions(world: &mut World) {
    let mut aborts = Vec::new();
    let brokers = world.nodes.values().filter_map(|node| node.broker.as_ref());
    for replica in
        brokers.flat_map(|broker| broker.replicas.values()).filter(|it| it.partition.leads().is_some())
    {
        let Some(topic) = world.oracle.image.topic_by_id(replica.tp.topic) else { continue };
        for (producer_id, state) in replica.partition.producers().iter() {
            if state.transaction_start().is_some()
                && world.oracle.transactions.may_hang((producer_id, state.epoch()))
            {
                let producer =
                    Producer { transactional_id: "".into(), producer_id, producer_epoch: state.epoch() };
                let partitions = vec![TopicPartition::new(topic.name.clone(), replica.tp.partition)];
                let markers = Markers { producer, commit: false, partitions, client_version: 0 };
                let markers = vec![(state.coordinator_epoch(), Unwritten::new((0, 0), markers))];
                aborts.push((replica.partition.node(), markers));
            }
        }
    }
    for (leader, markers) in aborts {
        let id = world.id();
        world.post(OPERATOR, leader, Message::WriteMarkers { id, markers });
    }
}

/// Restores damaged batches whose healthy copies are deleted or destroyed, as from a backup.
fn restore_last_copies(world: &mut World) {
    let mut restored = Vec::new();
    for (id, node) in &world.nodes {
        for (tp, log) in &node.disk.logs {
            let has_source = |last| {
                let mut logs = world.nodes.values().filter_map(|other| other.disk.logs.get(tp));
                logs.any(|other| {
                    if !log.damage[&last].is_copyable {
                        // A replica starts over only from a whole log without any damage.
                        return other.damage.is_empty()
                            && other.loss.is_none()
                            && other.entry(last) == log.entry(last);
                    }
                    let serves = other.loss.is_some()
                        || other.end() <= last
                        || (other.entry(last) == log.entry(last) && !other.damage.contains_key(&last));
                    // A simulated log remembers its deleted batches, but serves none.
                    serves
                        && other.start() <= last
                        && other.unconfirmed(last).and_then(|batch| batch.entry(last)) == log.entry(last)
                })
            };
            let is_hopeless = |last: &i64| {
                let has_lost_copy = log.damage[last].follows_scrub
                    // Only a whole log can replace a compacted one, so any lost file counts.
                    || (!log.damage[last].is_copyable && world.oracle.lacks_files_beside(*id, *tp))
                    || world.oracle.is_destroyed_beside(*id, *tp, *last)
                    || log.entry(*last).is_some_and(|entry| world.oracle.is_deleted_late(*tp, *last, entry))
                    || world
                        .oracle
                        .removals(*tp)
                        .iter()
                        .skip(log.damage[last].removals)
                        .any(|offsets| offsets.contains(last));
                // Compacted logs cannot be merged, so two with such damage do not help each other.
                let is_stuck = |node: &_| {
                    world
                        .nodes
                        .get(node)
                        .and_then(|it| it.disk.logs.get(tp))
                        .is_some_and(Log::must_start_over)
                };
                let assigned = world.oracle.image.partition_by_id(tp.topic, tp.partition);
                let is_mutual = !log.damage[last].is_copyable
                    && assigned.is_some_and(|it| {
                        it.isr.iter().all(is_stuck)
                            && it.replicas.iter().any(|other| other != id && is_stuck(other))
                    });
                *last < world.oracle.deleted_before(*tp)
                    || ((has_lost_copy || is_mutual) && !has_source(*last))
            };
            restored.extend(log.damage.keys().copied().filter(is_hopeless).map(|last| (*id, *tp, last)));
        }
    }
    for (id, tp, last) in restored {
        if let Some(log) = world.nodes.get_mut(&id).and_then(|node| node.disk.logs.get_mut(&tp)) {
            log.damage.remove(&last);
        }
    }
}
