//! Work for the balancer: brokers join, get cordoned, or die for good.

use ottla_balancer_core::{Resource, Setting};
use ottla_types::{NodeId, TopicPartitionId};

use super::gray::run_for;
use crate::{
    OPERATOR,
    balancer::configure,
    broker::CORDONED_DIRS,
    message::Message,
    oracle::{Violation, wrong},
    world::{End, World},
};

/// The replication factor. So many brokers always stay.
const FEWEST: usize = 3;
/// Highest number of brokers that are not dead.
const MOST: usize = 6;
/// Time in microseconds in which the balancer begins to fill a new broker.
const FIRST_MOVES_US: u64 = 1_000_000;
/// Time in microseconds in which a host is fenced, and its successor gives up the wait for it.
const TAKEOVER_US: u64 = 4_000_000;
/// Time in microseconds in which each partition must get its copies back. After it, the run fails.
const RESTORING_US: u64 = 30_000_000;
/// Time in microseconds between two looks at the copies.
const LOOK_US: u64 = 50_000;

/// Adds, cordons or destroys one broker, if the cluster can bear that.
pub(super) fn change(world: &mut World) {
    let mut staying = world.known.brokers.clone();
    staying.retain(|id| !world.nemesis.cordoned.contains(id));
    // The lowest id hosts the balancer, so its death is the hardest case.
    let victim = staying[if world.rng.permille(500) { 0 } else { world.rng.index(staying.len()) }];
    match if staying.len() > FEWEST { world.rng.below(3) } else { 0 } {
        0 if world.known.brokers.len() < MOST => join(world),
        1 => cordon(world, victim),
        2 if may_die(world, victim) => destroy(world, victim),
        _ => {}
    }
}

/// Lets a broker join, and then pauses the balancer's host until another one has taken over its work. Random
/// pauses are too short for that, because a new host first waits for the absent broker.
pub(crate) fn replace_host(world: &mut World) -> Result<(), Violation> {
    join(world);
    run_for(world, FIRST_MOVES_US)?;
    world.pause(world.known.brokers[0], TAKEOVER_US);
    run_for(world, TAKEOVER_US)
}

/// Lets a log dir fail, and another broker die. Each partition must get all its copies back while both faults
/// last. The checks at the end of a run cannot show that, because all log dirs work again by then.
pub(crate) fn hold_failed_dir(world: &mut World) -> Result<(), Violation> {
    while world.known.brokers.len() < FEWEST + 2 {
        join(world);
    }
    run_for(world, FIRST_MOVES_US)?;
    let mut brokers = world.known.brokers.clone();
    let degraded = brokers.swap_remove(world.rng.index(brokers.len()));
    let victim = brokers[world.rng.index(brokers.len())];
    let mut lacking = Vec::new();
    for topic in world.oracle.image.topics.iter() {
        lacking.extend(topic.iter().map(|(partition, _)| TopicPartitionId { topic: topic.id, partition }));
    }
    // The two faults must leave a copy of each partition.
    if lacking.iter().any(|tp| lacks_copies(world, *tp)) {
        return Ok(());
    }
    world.known.operator_rests = true;
    super::fail_dir(world, degraded);
    if may_die(world, victim) {
        destroy(world, victim);
    }
    for _ in 0..RESTORING_US / LOOK_US {
        run_for(world, LOOK_US)?;
        lacking.retain(|tp| lacks_copies(world, *tp));
        if lacking.is_empty() {
            world.known.operator_rests = false;
            return Ok(());
        }
    }
    let first = world.oracle.image.partition_by_id(lacking[0].topic, lacking[0].partition);
    wrong("copies-return", format!("a log dir of broker {degraded} is offline, and copies lack in {first:?}"))
}

/// True if a partition has too few in-sync replicas on working disks, and a replica to copy from. It can lose
/// all of those if a change of the active controller fences a third broker.
fn lacks_copies(world: &World, tp: TopicPartitionId) -> bool {
    let works = |id: &&NodeId| world.nodes.get(id).is_some_and(|node| !node.disk.is_offline(tp));
    let partition = world.oracle.image.partition_by_id(tp.topic, tp.partition);
    partition.is_some_and(|it| {
        let has_source = it.isr.iter().chain(&it.elr).any(|id| works(&id));
        has_source && it.isr.iter().filter(works).count() < FEWEST
    })
}

fn join(world: &mut World) {
    world.nemesis.last_joined += 1;
    world.add_node(world.nemesis.last_joined, false, true);
}

/// Sends the setting to all controllers, in the operator's name. It may get lost.
fn cordon(world: &mut World, id: NodeId) {
    world.nemesis.cordoned.push(id);
    world.trace_line(id, "gets cordoned");
    let settings = [Setting { resource: Resource::Broker(id), key: CORDONED_DIRS, value: Some("*".into()) }];
    for to in world.known.controllers.clone() {
        world.post(OPERATOR, to, Message::Command { id: 0, command: Box::new(configure(&settings)) });
    }
}

/// True if a majority of the voters stays, and each partition of the broker is in sync on another one. Fewer
/// brokers die than a partition has replicas.
fn may_die(world: &World, id: NodeId) -> bool {
    let lives = |node: &&NodeId| world.nodes.contains_key(node);
    let others = |nodes: &[NodeId]| nodes.iter().filter(lives).filter(|node| **node != id).count();
    let mut partitions = world.oracle.image.topics.iter().flat_map(|topic| &topic.partitions);
    world.oracle.balance.dead.len() + 1 < FEWEST
        && super::is_dispensable(world, id)
        && partitions.all(|it| !it.is_replica(id) || others(&it.isr) > 0)
}

/// Removes a node with its disk. Messages to it vanish from now on.
fn destroy(world: &mut World, id: NodeId) {
    world.end(id, End::Killed);
    let node = world.nodes.remove(&id).expect("the known brokers exist");
    world.known.brokers.retain(|other| *other != id);
    world.oracle.died(id, &node.disk);
    world.trace_line(id, "dies for good");
}
