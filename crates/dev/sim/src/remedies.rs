//! What the simulated operator does after losses from which a cluster cannot recover by itself: requesting an
//! unclean election, salvaging corrupt logs, and aborting hanging transactions.

use std::ops::Range;

use ottla_transactions::{Markers, PendingMarkers, Producer};
use ottla_types::{NodeId, Offset, TopicPartition, TopicPartitionId};

use crate::{
    OPERATOR,
    log::Log,
    message::{Message, short_name},
    nemesis::is_repairable,
    oracle::LossCause,
    world::{ExitKind, World},
};

/// Applies the remedies that the losses of this run call for.
pub(crate) fn apply(world: &mut World) {
    forget_deleted_corruption(world);
    // The operator takes one step at a time, and first waits for the brokers that were restarted for a
    // salvage.
    let is_settled = world.known.brokers.iter().all(|id| is_in_service(world, *id));
    world.known.leaderless = if is_settled { world.oracle.needs_operator(&world.disks()) } else { None };
    if is_settled && world.known.leaderless.is_none() {
        salvage_last_copies(world);
    }
    abort_hanging_transactions(world);
}

/// Clears the corruption of records that another replica has already deleted, because retention would soon
/// delete them from this replica too.
fn forget_deleted_corruption(world: &mut World) {
    for (tp, log) in world.nodes.values_mut().flat_map(|node| &mut node.disk.logs) {
        log.corruption = log.corruption.split_off(&world.oracle.deleted_before(*tp));
    }
}

fn is_in_service(world: &World, id: NodeId) -> bool {
    let running = world.nodes.get(&id).and_then(|node| node.broker.as_ref());
    let registered = world.oracle.image.broker(id).filter(|it| it.is_active());
    running
        .zip(registered)
        .is_some_and(|(running, registered)| running.incarnation == registered.incarnation_id)
}

/// Aborts the transactions that have lost their markers or their state, as `kafka-transactions abort` does.
fn abort_hanging_transactions(world: &mut World) {
    let mut aborts = Vec::new();
    let brokers = world.nodes.values().filter_map(|node| node.broker.as_ref());
    for replica in
        brokers.flat_map(|broker| broker.replicas.values()).filter(|it| it.partition.leads().is_some())
    {
        let Some(topic) = world.oracle.image.topic_by_id(replica.tp.topic) else { continue };
        let Some(log) = world.nodes[&replica.partition.node()].disk.logs.get(&replica.tp) else { continue };
        for (producer_id, state) in replica.partition.producers().iter() {
            let Some(start) = state.transaction_start() else { continue };
            // A leader may not know the epoch of a transaction that began in remote storage.
            let first = if state.epoch() < 0 { log.batch_at(start) } else { None };
            let epoch = first.map_or(state.epoch(), |batch| batch.info.epoch);
            if world.oracle.transactions.may_hang((producer_id, epoch)) {
                // This is the epoch that DescribeProducers reports.
                let producer_epoch = state.epoch().max(0);
                let producer = Producer { transactional_id: "".into(), producer_id, producer_epoch };
                let partitions = vec![TopicPartition::new(topic.name.clone(), replica.tp.partition)];
                let markers = Markers { producer, commit: false, partitions, client_version: 0 };
                let markers = vec![(state.coordinator_epoch(), PendingMarkers::new((0, 0), markers))];
                aborts.push((replica.partition.node(), markers));
            }
        }
    }
    for (leader, markers) in aborts {
        let id = world.id();
        world.post(OPERATOR, leader, Message::WriteMarkers { id, markers });
    }
}

/// Finds a partition with corruption that cannot be repaired, and restarts the affected brokers with their
/// logs salvaged.
fn salvage_last_copies(world: &mut World) {
    let logs = world.nodes.iter().flat_map(|(id, node)| node.disk.logs.iter().map(move |it| (*id, it)));
    let corrupt = logs.filter(|(_, (_, log))| !log.corruption.is_empty());
    let hopeless = corrupt.clone().find(|(id, (tp, log))| {
        log.corruption.keys().any(|last| needs_salvage(world, (*id, **tp), log, *last))
    });
    let Some((_, (&tp, _))) = hopeless else { return };
    for id in corrupt.filter(|(_, (other, _))| **other == tp).map(|(id, _)| id).collect::<Vec<_>>() {
        world.end(id, ExitKind::Stopped);
        let log = world.nodes.get_mut(&id).and_then(|node| node.disk.logs.get_mut(&tp));
        if let Some(offsets) = log.and_then(|log| Some(log.discard_corruption()?..log.end())) {
            world.trace_line(id, &format!("is salvaged: {} from {}", short_name(tp), offsets.start));
            world.oracle.record_destroyed(id, vec![(tp, offsets)], LossCause::LostFiles);
        }
        world.restart_after(100_000, id);
    }
}

/// True if the corrupt batch that ends at `last` has no intact copy, and another fault or the operator's
/// consent explains why. Without such a reason, the corruption is left in place and the run fails.
fn needs_salvage(world: &World, (id, tp): (NodeId, TopicPartitionId), log: &Log, last: Offset) -> bool {
    let oracle = &world.oracle;
    let corruption = log.corruption[&last];
    // A resync needs a source log that is complete and free of corruption.
    let needs_resync = !is_repairable(world, tp, log, last);
    let is_stuck = |node: &NodeId| {
        let log = world.nodes.get(node).and_then(|it| it.disk.logs.get(&tp));
        log.is_some_and(|log| log.corruption.keys().any(|last| !is_repairable(world, tp, log, *last)))
    };
    let are_all_stuck = oracle.image.partition_by_id(tp.topic, tp.partition).is_some_and(|it| {
        it.isr.iter().all(is_stuck) && it.replicas.iter().any(|other| *other != id && is_stuck(other))
    });
    // A deposed leader may have offloaded its copy to a remote segment that is outside the new leader's epoch
    // lineage.
    let is_removed = |offsets: &Range<Offset>| {
        offsets.contains(&last)
            || (oracle.is_offloaded(tp, last) && oracle.tiers.is_excluded(tp, log, last, offsets.start))
    };
    let has_reason = corruption.follows_scrub
        || (needs_resync && (are_all_stuck || oracle.lacks_files_beside(id, tp)))
        || oracle.is_destroyed_beside(id, tp, last)
        || log.entry(last).is_some_and(|entry| oracle.is_deleted_late(tp, last, entry))
        || oracle.removals(tp).iter().skip(corruption.removals).any(is_removed);
    let is_source = |other: &Log| {
        if needs_resync {
            return other.corruption.is_empty()
                && other.loss.is_none()
                && other.entry(last) == log.entry(last);
        }
        let serves = other.loss.is_some()
            || other.end() <= last
            || (other.entry(last) == log.entry(last) && !other.corruption.contains_key(&last));
        // A simulated log remembers its deleted batches, but serves none.
        serves
            && other.start() <= last
            && other.unconfirmed(last).and_then(|it| it.entry(last)) == log.entry(last)
    };
    let mut logs = world.nodes.values().filter_map(|node| node.disk.logs.get(&tp));
    has_reason && !logs.any(is_source)
}
