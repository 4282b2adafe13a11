//! Faults that heartbeats do not show, and the check that the cluster works around a lasting cut (ADR 0048).

use std::ops::Range;

use ottla_types::{NodeId, OFFSETS_TOPIC};

use super::isolate;
use crate::{env::Addr, oracle::Violation, quorum::SESSION_MS, world::World};

/// Longest time in microseconds until the cluster has worked around a cut. After that, the run fails. It is
/// shorter than `replica.lag.time.max.ms` of these runs.
const REACTION_US: u64 = 3 * SESSION_MS.unsigned_abs() * 1000;

/// Time in microseconds in which a coordinator removes all silent members of its classic group.
const EXPIRY_US: u64 = 2_000_000;
/// Time in microseconds in which members find a new coordinator, join, and commit offsets.
const REJOINING_US: u64 = 4_000_000;

/// Keeps one other broker, or all others, from a broker's port. Returns those brokers.
pub(super) fn close_port(world: &mut World, node: NodeId) -> Vec<NodeId> {
    let mut others: Vec<NodeId> =
        world.known.brokers.iter().copied().filter(|other| *other != node).collect();
    if world.rng.permille(400) {
        others = world.rng.pick(&others).into_iter().collect();
    }
    world.network.closed_ports.extend(others.iter().map(|other| (*other, node)));
    world.trace_line(node, &format!("has a port that {others:?} cannot reach"));
    others
}

/// Causes one fault in a healthy cluster, and keeps it until the cluster has worked around it.
pub(crate) fn hold_one_cut(world: &mut World) -> Result<(), Violation> {
    run_for(world, 500_000)?;
    let victim = world.known.brokers[world.rng.index(world.known.brokers.len())];
    if world.rng.permille(350) {
        let nodes: Vec<NodeId> = world.nodes.keys().copied().collect();
        isolate(world, victim, &nodes);
        return wait_for(world, "steps-aside", victim, &|world| {
            let node = &world.nodes[&victim];
            let voters = node.controller.as_ref().map(|it| it.voters()).unwrap_or_default();
            let is_in_each_quorum = voters.len() <= 2 && voters.contains(&victim);
            let is_aside = node.broker.as_ref().is_some_and(|broker| broker.is_aside());
            node.balancer.is_none() && (is_aside || is_in_each_quorum)
        });
    }
    let cut = close_port(world, victim);
    wait_for(world, "leader-is-reachable", victim, &|world| {
        let mut partitions = world.oracle.image.topics.iter().flat_map(|topic| &topic.partitions);
        !partitions.any(|it| it.leader == victim && it.isr.iter().any(|member| cut.contains(member)))
    })
}

/// Cuts a group's coordinator off until its successor has taken commits. Other clients still reach it.
///
/// The members leave first. Otherwise the old coordinator would have records that never commit, and would
/// answer no read. So random faults rarely let it answer from an old state.
pub(crate) fn replace_coordinator(
    world: &mut World,
    group: &str,
    members: Range<Addr>,
) -> Result<(), Violation> {
    let nodes: Vec<NodeId> = world.nodes.keys().copied().collect();
    for member in members.clone() {
        nodes.iter().for_each(|node| world.network.cut(member, *node));
    }
    run_for(world, EXPIRY_US)?;
    world.network.mend();
    // The operator may have moved the coordinator meanwhile.
    let Some((_, victim)) = world.oracle.image.coordinator_of(OFFSETS_TOPIC, group) else { return Ok(()) };
    members.for_each(|member| world.network.cut(member, victim));
    isolate(world, victim, &nodes);
    run_for(world, SESSION_MS.unsigned_abs() * 1000 + REJOINING_US)?;
    world.network.mend();
    Ok(())
}

pub(super) fn run_for(world: &mut World, us: u64) -> Result<(), Violation> {
    let end = world.now + us;
    while world.now < end {
        world.step()?;
    }
    Ok(())
}

fn wait_for(
    world: &mut World,
    check: &'static str,
    victim: NodeId,
    holds: &dyn Fn(&World) -> bool,
) -> Result<(), Violation> {
    let deadline = world.now + REACTION_US;
    while !holds(world) {
        if world.now > deadline {
            return Err(Violation { check, what: format!("broker {victim} is cut off, and keeps its work") });
        }
        world.step()?;
    }
    Ok(())
}
