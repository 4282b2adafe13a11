//! Creates work for the balancer by adding, cordoning and permanently destroying brokers.

use ottla_balancer_core::{ConfigChange, Resource};
use ottla_types::{NodeId, TopicPartitionId};

use super::gray_failures::run_for;
use crate::{
    OPERATOR,
    balancer::configure,
    broker::CORDONED_DIRS,
    message::Message,
    oracle::{Violation, violation},
    world::{ExitKind, World},
};

/// The replication factor. At least this many brokers always remain.
const MIN_BROKERS: usize = 3;
/// The maximum number of brokers, not counting destroyed ones.
const MAX_BROKERS: usize = 6;
/// Time in microseconds within which the balancer begins to move replicas to a new broker.
const FIRST_MOVES_US: u64 = 1_000_000;
/// Time in microseconds within which the balancer's paused host is fenced, and the new host stops waiting for
/// it.
const TAKEOVER_US: u64 = 4_000_000;
/// Time in microseconds within which every partition must be fully replicated again. Otherwise the run fails.
const RESTORING_US: u64 = 30_000_000;
/// Time in microseconds between two checks for under-replicated partitions.
const POLL_US: u64 = 50_000;

/// Adds, cordons or destroys one broker, if the cluster can tolerate that.
pub(super) fn change(world: &mut World) {
    let mut staying = world.known.brokers.clone();
    staying.retain(|id| !world.nemesis.cordoned.contains(id));
    // The lowest id hosts the balancer, so its death is the hardest case.
    let victim = staying[if world.rng.permille(500) { 0 } else { world.rng.index(staying.len()) }];
    match if staying.len() > MIN_BROKERS { world.rng.below(3) } else { 0 } {
        0 if world.known.brokers.len() < MAX_BROKERS => join(world),
        1 => cordon(world, victim),
        2 if may_die(world, victim) => destroy(world, victim),
        _ => {}
    }
}

/// Adds a broker, and then pauses the broker that hosts the balancer until another one has taken over. The
/// random pauses are too short for that, because a new host first waits for the absent broker.
pub(crate) fn replace_host(world: &mut World) -> Result<(), Violation> {
    join(world);
    run_for(world, FIRST_MOVES_US)?;
    world.pause(world.known.brokers[0], TAKEOVER_US);
    run_for(world, TAKEOVER_US)
}

/// Fails a log directory and destroys another broker, and checks that every partition becomes fully
/// replicated again while both failures persist. The checks at the end of a run cannot show that, because all
/// log directories work again by then.
pub(crate) fn hold_failed_dir(world: &mut World) -> Result<(), Violation> {
    while world.known.brokers.len() < MIN_BROKERS + 2 {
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
    // Every partition must have a replica that survives both failures.
    if lacking.iter().any(|tp| lacks_copies(world, *tp)) {
        return Ok(());
    }
    world.known.operator_paused = true;
    super::fail_dir(world, degraded);
    if may_die(world, victim) {
        destroy(world, victim);
    }
    for _ in 0..RESTORING_US / POLL_US {
        run_for(world, POLL_US)?;
        lacking.retain(|tp| lacks_copies(world, *tp));
        if lacking.is_empty() {
            world.known.operator_paused = false;
            return Ok(());
        }
    }
    let first = world.oracle.image.partition_by_id(lacking[0].topic, lacking[0].partition);
    violation(
        "copies-return",
        format!("a log dir of broker {degraded} is offline, and copies lack in {first:?}"),
    )
}

/// True if a partition has too few in-sync replicas on working disks, but still has a replica to copy from.
/// It can be left without any such source if a controller failover fences a third broker.
fn lacks_copies(world: &World, tp: TopicPartitionId) -> bool {
    let works = |id: &&NodeId| world.nodes.get(id).is_some_and(|node| !node.disk.is_offline(tp));
    let partition = world.oracle.image.partition_by_id(tp.topic, tp.partition);
    partition.is_some_and(|it| {
        let has_source = it.isr.iter().chain(&it.elr).any(|id| works(&id));
        has_source && it.isr.iter().filter(works).count() < MIN_BROKERS
    })
}

fn join(world: &mut World) {
    world.nemesis.last_joined += 1;
    world.add_node(world.nemesis.last_joined, false, true);
}

/// Cordons a broker by sending the config change to all controllers on behalf of the operator. The request
/// may be lost.
fn cordon(world: &mut World, id: NodeId) {
    world.nemesis.cordoned.push(id);
    world.trace_line(id, "gets cordoned");
    let settings =
        [ConfigChange { resource: Resource::Broker(id), key: CORDONED_DIRS, value: Some("*".into()) }];
    for to in world.known.controllers.clone() {
        world.post(OPERATOR, to, Message::Command { id: 0, command: Box::new(configure(&settings)) });
    }
}

/// True if the broker can be destroyed: a majority of the voters remains, each of its partitions has another
/// in-sync replica, and the number of destroyed brokers stays below the replication factor.
fn may_die(world: &World, id: NodeId) -> bool {
    let lives = |node: &&NodeId| world.nodes.contains_key(node);
    let others = |nodes: &[NodeId]| nodes.iter().filter(lives).filter(|node| **node != id).count();
    let mut partitions = world.oracle.image.topics.iter().flat_map(|topic| &topic.partitions);
    // A switch from Kafka needs an answer from every voter (ADR 0092).
    let is_needed = world.variant.switches_to_kafka && world.known.controllers.contains(&id);
    !is_needed
        && world.oracle.balance.dead.len() + 1 < MIN_BROKERS
        && super::is_dispensable(world, id)
        && partitions.all(|it| !it.is_replica(id) || others(&it.isr) > 0)
}

/// Removes a node and its disk permanently. Messages to it are dropped from now on.
fn destroy(world: &mut World, id: NodeId) {
    world.end(id, ExitKind::Killed);
    let node = world.nodes.remove(&id).expect("the known brokers exist");
    world.known.brokers.retain(|other| *other != id);
    world.oracle.died(id, &node.disk);
    world.trace_line(id, "dies for good");
}
