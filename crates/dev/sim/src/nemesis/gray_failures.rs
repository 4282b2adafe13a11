//! Gray failures, which heartbeats to the controller do not reveal, and the check that the cluster works
//! around a persistent network partition (ADR 0048).

use std::ops::Range;

use ottla_types::{NodeId, OFFSETS_TOPIC};

use super::isolate;
use crate::{env::Addr, oracle::Violation, quorum::SESSION_MS, world::World};

/// Time in microseconds within which the cluster must have worked around a network partition. Otherwise the
/// run fails. It is shorter than the `replica.lag.time.max.ms` of these runs.
const REACTION_US: u64 = 3 * SESSION_MS.unsigned_abs() * 1000;

/// Time in microseconds within which a coordinator expires all silent members of its classic group.
const EXPIRY_US: u64 = 2_000_000;
/// Time in microseconds in which members find a new coordinator, join, and commit offsets.
const REJOINING_US: u64 = 4_000_000;

/// Makes a broker's port unreachable for one or all of the other brokers, and returns those brokers.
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

/// Isolates one broker of a healthy cluster or blocks its port, and waits until the cluster has worked around
/// that.
pub(crate) fn check_persistent_partition(world: &mut World) -> Result<(), Violation> {
    run_for(world, 500_000)?;
    let victim = world.known.brokers[world.rng.index(world.known.brokers.len())];
    if world.rng.permille(350) {
        let nodes: Vec<NodeId> = world.nodes.keys().copied().collect();
        isolate(world, victim, &nodes);
        return wait_for(world, "steps-aside", victim, &|world| {
            let node = &world.nodes[&victim];
            let voters = node.controller.as_ref().map(|it| it.voters()).unwrap_or_default();
            let is_in_each_quorum = voters.len() <= 2 && voters.contains(&victim);
            let is_self_fenced = node.broker.as_ref().is_some_and(|broker| broker.is_self_fenced());
            node.balancer.is_none() && (is_self_fenced || is_in_each_quorum)
        });
    }
    let cut = close_port(world, victim);
    wait_for(world, "leader-is-reachable", victim, &|world| {
        let mut partitions = world.oracle.image.topics.iter().flat_map(|topic| &topic.partitions);
        !partitions.any(|it| it.leader == victim && it.isr.iter().any(|member| cut.contains(member)))
    })
}

/// Isolates a group's coordinator from the other nodes until its successor has accepted offset commits.
/// Clients outside the group can still reach the old coordinator, which tests whether it serves stale
/// offsets.
///
/// The members are expired first. Otherwise the old coordinator would have written records that never commit,
/// and would not respond to any read. That is also why random faults rarely make it respond from stale state.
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
    world.network.heal_partitions();
    // The operator may have moved the coordinator meanwhile.
    let Some((_, victim)) = world.oracle.image.coordinator_of(OFFSETS_TOPIC, group) else { return Ok(()) };
    members.for_each(|member| world.network.cut(member, victim));
    isolate(world, victim, &nodes);
    run_for(world, SESSION_MS.unsigned_abs() * 1000 + REJOINING_US)?;
    world.network.heal_partitions();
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
