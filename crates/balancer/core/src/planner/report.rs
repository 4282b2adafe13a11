//! The last stage of the balancer's planner, which turns its model of the cluster into a [`Plan`].
//!
//! The earlier stages have moved replicas and leaderships in an in-memory [`Model`]. This file compares the
//! result with the original state, emits one [`Move`] for each partition that differs, and explains the goals
//! that were not reached.
//!
//! In the model, a *slot* is a replica, its *home* is its original location, and it is a *copy* if it has
//! moved to a new one. A replica is *lost* if its broker or log directory has failed permanently. A slot is
//! *closed* if it is lost, or if its broker is cordoned or being drained. A *bin* is a broker or a log
//! directory, and is *open* if it accepts replicas.

use std::collections::BTreeSet;

use ottla_types::NodeId;

use super::{
    model::{Model, Node, PartitionState},
    required::must_leave,
};
use crate::{Cluster, Load, Move, Plan, Problem, Reason};

/// Returns the moves that lead from `cluster` to the model, and the goals that the model has not reached.
pub(super) fn report(model: &Model<'_>, cluster: &Cluster) -> Plan {
    let mut moves: Vec<_> = model
        .partitions
        .iter()
        .filter_map(|state| Some((move_of(model, state)?, state.healthy_replicas)))
        .collect();
    moves.sort_by_key(|(one, copies)| (one.reason, *copies));
    let moves = moves.into_iter().map(|(one, _)| one).collect();
    let before = cluster.loads();
    let after = loads(model);
    let has_racks = cluster.brokers.iter().any(|broker| broker.rack.is_some());
    let without_rack = cluster.brokers.iter().filter(|it| it.running && it.rack.is_none() && has_racks);
    Plan {
        moves,
        fewer_racks: None,
        failed_dirs: failed_dirs(model),
        problems: problems(model),
        nearly_full: nearly_full(model, &after),
        without_rack: without_rack.map(|broker| broker.id).collect(),
        before,
        after,
    }
}

/// Returns the running brokers whose lost replicas the plan replaces. On a running broker, a replica can only
/// be lost because its log directory has failed.
fn failed_dirs(model: &Model<'_>) -> BTreeSet<NodeId> {
    let replaced = model.slots.iter().filter(|slot| slot.home.lost && slot.node != slot.home.node);
    replaced
        .map(|slot| &model.nodes[slot.home.node])
        .filter(|node| node.running)
        .map(|node| node.id)
        .collect()
}

/// Returns the brokers that have at least two replicas fewer than another broker, and only nearly full disks.
fn nearly_full(model: &Model<'_>, loads: &[Load]) -> Vec<NodeId> {
    let most = loads.iter().map(|load| load.replicas).max().unwrap_or(0);
    let is_full = |dir| model.disk(Some(dir)).is_none_or(|disk| model.disks[disk].is_near_limit());
    let is_short_of_replicas =
        |node: &&usize| loads[**node].replicas + 1 < most && model.nodes[**node].dirs.clone().all(is_full);
    model
        .open
        .iter()
        .filter(|node| model.all_goals && !model.nodes[**node].degraded && is_short_of_replicas(node))
        .map(|&node| model.nodes[node].id)
        .collect()
}

/// Returns the move of a partition, if it needs one.
fn move_of(model: &Model<'_>, state: &PartitionState<'_>) -> Option<Move> {
    let (topic, partition) = state.source;
    let leader_node = if state.fixed { return None } else { model.slots[state.leader_slot?].node };
    let copies: Vec<_> = state.slots.clone().filter(|&slot| model.is_copy(slot)).collect();
    let leader = model.nodes[leader_node].id;
    if copies.is_empty() && state.original_leader == Some(leader_node) && partition.leader == leader {
        return None;
    }
    let from: Vec<_> = partition.brokers().collect();
    let mut to: Vec<_> = state.slots.clone().map(|slot| model.nodes[model.slots[slot].node].id).collect();
    // The leader goes first, and the other replicas keep their order. A partition that keeps a closed slot is
    // not reordered, because that would take a reassignment, which must not include such a slot.
    if !model.has_closed_slot(state.slots.start) || to != from {
        to.sort_by_key(|&id| (id != leader, from.iter().position(|&old| old == id).unwrap_or(usize::MAX)));
    }
    debug_assert_eq!(to.len(), from.len(), "a move keeps the replication factor");
    debug_assert!((1..to.len()).all(|at| !to[..at].contains(&to[at])), "a broker is named twice: {to:?}");
    let dirs = copies.iter().filter_map(|&slot| {
        let node = &model.nodes[model.slots[slot].node];
        let (dir, _) = model.bins[model.slots[slot].dir?].dir?;
        // A new replica on a broker with a single log directory needs no explicit destination.
        (node.dirs.len() > 1 || from.contains(&node.id)).then(|| (node.id, dir.path.clone()))
    });
    Some(Move {
        topic: topic.name.clone(),
        topic_id: topic.id,
        index: partition.index,
        dirs: dirs.collect(),
        from,
        to,
        bytes: state.bytes.saturating_mul(copies.len() as u64),
        reason: if copies.is_empty() { Reason::Leaders } else { state.reason },
    })
}

/// Returns the load of each broker after the moves.
fn loads(model: &Model<'_>) -> Vec<Load> {
    let load = |node: &Node| Load { broker: node.id, leaders: node.leaders, ..Load::default() };
    let mut loads: Vec<_> = model.nodes.iter().map(load).collect();
    for (slot, placement) in model.slots.iter().enumerate() {
        let (_, partition) = model.partition_of(slot).source;
        let load = &mut loads[placement.node];
        let is_estimated = partition.adding.contains(&load.broker) || !model.nodes[placement.node].running;
        let bytes = if is_estimated { partition.bytes } else { model.stored_bytes(slot) };
        load.add(bytes, partition.traffic);
    }
    loads
}

/// Returns the reasons why replicas that must leave have stayed, and the disks that remain above their limit.
fn problems(model: &Model<'_>) -> Vec<Problem> {
    let mut too_few = Vec::new();
    let mut no_room = Vec::new();
    let mut offline = Vec::new();
    for state in
        model.partitions.iter().filter(|state| state.slots.clone().any(|slot| must_leave(model, slot)))
    {
        let slots = &model.slots[state.slots.clone()];
        // Each closed slot needs its own open broker that does not have the partition yet.
        let available_brokers = model.open.iter().filter(|&&node| slots.iter().all(|slot| slot.node != node));
        let closed = state.slots.clone().filter(|&slot| model.is_closed(slot)).count();
        if state.leader_slot.is_none() {
            offline.push(state);
        } else if available_brokers.take(closed).count() < closed {
            too_few.push(state);
        } else if !state.fixed && !state.keeps_racks {
            no_room.push(state);
        }
    }
    let name = |state: &PartitionState<'_>| state.source.0.name.clone();
    let has_lost =
        |state: &PartitionState<'_>, node| model.home(state.slots.start, node).is_some_and(|home| home.lost);
    let mut problems = Vec::new();
    problems.extend(too_few.iter().max_by_key(|state| state.slots.len()).map(|state| {
        Problem::TooFewBrokers {
            partitions: too_few.len(),
            topic: name(state),
            factor: state.slots.len(),
            brokers: model.open.iter().filter(|&&node| !has_lost(state, node)).count(),
        }
    }));
    problems
        .extend(no_room.first().map(|one| Problem::NoRoom { partitions: no_room.len(), topic: name(one) }));
    problems
        .extend(offline.first().map(|one| Problem::Offline { partitions: offline.len(), topic: name(one) }));
    // Full disks are not reported for a drain, which does not try to relieve them, nor for an emptied log
    // directory that accepts no replicas.
    for bin in model.bins.iter().filter(|bin| model.all_goals && (bin.open || bin.count > 0)) {
        if let Some((dir, _)) = bin.dir.filter(|&(dir, disk)| !dir.offline && model.disks[disk].excess() > 0)
        {
            problems
                .push(Problem::DiskAboveLimit { broker: model.nodes[bin.node].id, path: dir.path.clone() });
        }
    }
    problems
}
