//! Fault injection: crashes, pauses, network partitions and disk failures, all derived from the seed.
//!
//! Each run draws its own weights for the kinds of faults, so that some runs have mostly crashes and others
//! mostly network faults. Situations that random faults rarely produce are scripted at the beginning of a
//! run, before the random faults begin.

mod bit_rot;
mod brokers;
mod cleaners;
mod gray_failures;
mod kafka;
mod majority;

use ottla_types::NodeId;

use crate::{
    GROUP, MEMBERS,
    env::Addr,
    message::short_name,
    oracle::{LossCause, Violation},
    rng::Rng,
    world::{ExitKind, World},
};

pub(crate) use bit_rot::{has_corruption, is_repairable};
pub(crate) use kafka::maybe_switch_to_kafka;
pub(crate) use majority::admit_change;
use majority::is_dispensable;

/// The state of the fault injector, including the relative probability of each kind of fault.
#[derive(Debug)]
pub(crate) struct Nemesis {
    kill: u64,
    power: u64,
    pause: u64,
    cut: u64,
    network_fault: u64,
    shutdown: u64,
    /// Typical time between two faults, in milliseconds.
    every_ms: i64,
    replacement: Replacement,
    /// Controllers that may be part of a quorum of fewer than three voters, and therefore must not lose their
    /// disks.
    protected_controllers: Vec<NodeId>,
    /// Brokers for which a cordon was requested.
    cordoned: Vec<NodeId>,
    /// The id of the broker that joined last. The next one gets this id plus one.
    last_joined: NodeId,
    pub(crate) is_over: bool,
}

/// The phase of a disk replacement, which can take two steps (see `replace_disk`).
#[derive(Clone, Copy, Debug)]
enum Replacement {
    Due,
    /// This voter has been isolated, so that it falls behind.
    Lagging(NodeId),
}

impl Nemesis {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let mut weight = |often: u64| if rng.permille(700) { rng.below(often) + 1 } else { 0 };
        let kill = weight(10);
        let power = weight(8);
        let pause = weight(8);
        let cut = weight(10);
        let network_fault = weight(6);
        let shutdown = weight(5);
        let every_ms = rng.between(120, 1_500);
        Self {
            kill,
            power,
            pause,
            cut,
            network_fault,
            shutdown,
            every_ms,
            replacement: Replacement::Due,
            protected_controllers: Vec::new(),
            cordoned: Vec::new(),
            last_joined: 30,
            is_over: false,
        }
    }
}

/// Begins a run with a scripted scenario that random faults rarely produce, and then enables the random
/// faults. The scenario comes first because it needs a healthy cluster.
pub(crate) fn run_opening_scenario(world: &mut World) -> Result<(), Violation> {
    let variant = world.variant;
    if variant.balances && variant.two_dirs && world.rng.permille(500) {
        brokers::hold_failed_dir(world)?;
    } else if variant.balances && world.rng.permille(400) {
        brokers::replace_host(world)?;
    } else if variant.watches_stable && variant.has_classic_group() {
        gray_failures::replace_coordinator(world, GROUP, MEMBERS)?;
    } else if variant.blocks_ports {
        gray_failures::check_persistent_partition(world)?;
    }
    world.known.has_random_faults = true;
    Ok(())
}

/// Injects one random fault or heals all network partitions, and schedules the next call.
pub(crate) fn cause_fault(world: &mut World) {
    if world.nemesis.is_over {
        return;
    }
    let every = world.nemesis.every_ms / if world.variant.frequent_faults { 3 } else { 1 };
    let pause = world.rng.between(every / 4, every * 2).unsigned_abs() * 1000;
    world.nemesis_after(pause);
    if !world.known.has_random_faults {
        return;
    }
    majority::release_protected_disks(world);
    if world.variant.balances && world.rng.permille(400) {
        brokers::change(world);
    }
    let kinds = [
        world.nemesis.kill,
        world.nemesis.power,
        world.nemesis.pause,
        world.nemesis.cut,
        world.nemesis.network_fault,
        world.nemesis.shutdown,
        if world.variant.fails_syncs { 5 } else { 0 },
        if world.variant.blackouts { 4 } else { 0 },
        if world.variant.loses_files { 5 } else { 0 },
        if world.variant.replaces_disks { 5 } else { 0 },
        if world.variant.hangs { 6 } else { 0 },
        if world.variant.fills { 4 } else { 0 },
        if world.variant.two_dirs { 4 } else { 0 },
    ];
    let mut drawn = world.rng.below(kinds.iter().sum::<u64>() + 2);
    let kind = kinds.iter().position(|weight| {
        let hit = drawn < *weight;
        drawn = drawn.saturating_sub(*weight);
        hit
    });
    let nodes: Vec<NodeId> = world.nodes.keys().copied().collect();
    let node = nodes[world.rng.index(nodes.len())];
    if world.variant.blocks_ports && world.rng.permille(250) {
        gray_failures::close_port(world, node);
    }
    if world.variant.compacts {
        cleaners::run(world);
    }
    if world.variant.bit_rot {
        bit_rot::bit_rot(world, node);
    }
    match kind {
        _ if matches!(world.nemesis.replacement, Replacement::Lagging(_)) => {
            replace_disk(world, node, &nodes)
        }
        Some(0) => crash(world, node, ExitKind::Killed),
        Some(1) => crash(world, node, ExitKind::PowerCut),
        Some(2) => {
            let us = world.rng.between(50_000, 3_000_000).unsigned_abs();
            if world.rng.permille(700) { world.pause(node, us) } else { world.delay_metadata(node, us) }
        }
        Some(3) => cut(world, node, &nodes),
        Some(4) => network_fault(world),
        Some(5 | 8) => {
            // No check can fail here, because the start of a shutdown only adds a line to the trace.
            let _ = world.shut_down(node);
        }
        Some(6) => crash(world, node, ExitKind::SyncFailed),
        Some(7) => {
            world.trace_line(0, "all nodes lose power");
            nodes.iter().for_each(|node| crash(world, *node, ExitKind::PowerCut));
        }
        Some(12) => fail_dir(world, node),
        Some(9) => replace_disk(world, node, &nodes),
        Some(kind @ (10 | 11)) => {
            let ms = world.rng.between(100, 3_000).unsigned_abs();
            let hit = world.nodes.get_mut(&node).expect("the node exists");
            let (until, state) =
                if kind == 10 { (&mut hit.hung_until, "hung") } else { (&mut hit.full_until, "full") };
            *until = world.now + ms * 1000;
            world.trace_line(node, &format!("has a {state} disk for {ms} ms"));
        }
        _ => {
            world.network.heal_partitions();
            world.trace_line(0, "all network cuts end");
        }
    }
}

/// Takes one log directory of a broker offline until the broker restarts.
fn fail_dir(world: &mut World, node: NodeId) {
    let Some(hit) = world.nodes.get_mut(&node).filter(|it| it.broker.is_some()) else { return };
    let dir = *hit.disk.failed_dir.get_or_insert(world.rng.index(2));
    world.trace_line(node, &format!("loses its log dir {dir}"));
}

fn crash(world: &mut World, node: NodeId, how: ExitKind) {
    if !world.is_up(node) {
        return;
    }
    world.end(node, how);
    if world.variant.loses_files && world.rng.permille(100) {
        lose_journal(world, node);
    }
    if world.rng.permille(200) {
        corrupt_stopped_node(world, node);
    }
    let pause =
        if world.rng.permille(500) { world.rng.between(5, 300) } else { world.rng.between(300, 4_000) };
    world.restart_after(pause.unsigned_abs() * 1000, node);
}

/// Removes or corrupts the journal in one log directory of a node that has crashed.
fn lose_journal(world: &mut World, node: NodeId) {
    let Some(stopped) = world.nodes.get_mut(&node) else { return };
    let hit = stopped.disk.lose_journal(world.rng.index(world.variant.dirs()), &mut world.rng);
    for (tp, offsets) in &hit {
        world.trace_line(node, &format!("loses the journal of {} with {offsets:?}", short_name(*tp)));
    }
    world.oracle.record_destroyed(node, hit, LossCause::LostFiles);
}

/// Removes some files from the disk of a stopped node, in runs that have the option `loses_files`.
pub(crate) fn corrupt_stopped_node(world: &mut World, node: NodeId) {
    if !world.variant.loses_files || world.nemesis.is_over {
        return;
    }
    let Some(stopped) = world.nodes.get_mut(&node) else { return };
    let hit = stopped.disk.lose_files(&mut world.rng);
    for (tp, offsets) in &hit {
        world.trace_line(node, &format!("loses files of {} in {offsets:?}", short_name(*tp)));
    }
    world.oracle.record_destroyed(node, hit, LossCause::LostFiles);
}

/// Replaces a node's disk with an empty one. Only one controller at a time is affected, because no quorum
/// survives the loss of its majority.
///
/// The worst moment for a voter to lose its disk is when a second voter lags and the third then becomes
/// unreachable. To produce that situation, the first call for a voter usually just isolates it, so that it
/// falls behind. The next call replaces the disk of another voter, and isolates the third instead.
fn replace_disk(world: &mut World, node: NodeId, nodes: &[NodeId]) {
    let mut voters = world.known.controllers.clone();
    let replaced = match world.nemesis.replacement {
        Replacement::Due if !is_dispensable(world, node) => return,
        Replacement::Due if voters.contains(&node) && world.rng.permille(700) => {
            world.nemesis.replacement = Replacement::Lagging(node);
            return isolate(world, node, nodes);
        }
        Replacement::Due => node,
        Replacement::Lagging(lagging) => {
            voters.retain(|voter| *voter != lagging);
            let away = voters.swap_remove(world.rng.index(voters.len()));
            let Some(victim) = voters.into_iter().find(|voter| is_dispensable(world, *voter)) else {
                return world.nemesis.replacement = Replacement::Due;
            };
            world.network.heal_partitions();
            isolate(world, away, nodes);
            victim
        }
    };
    world.nemesis.replacement = Replacement::Due;
    crash(world, replaced, ExitKind::Killed);
    let hit = world.nodes.get_mut(&replaced).expect("the node exists").disk.replace();
    world.oracle.record_destroyed(replaced, hit, LossCause::LostFiles);
    *world.known.replacements.entry(replaced).or_default() += 1;
    world.trace_line(replaced, "gets an empty disk");
}

/// Isolates a node from all other nodes, in both directions.
fn isolate(world: &mut World, node: NodeId, nodes: &[NodeId]) {
    for other in nodes {
        world.network.cut(node, *other);
        world.network.cut(*other, node);
    }
    world.trace_line(node, "is cut off from the other nodes");
}

fn cut(world: &mut World, node: NodeId, nodes: &[NodeId]) {
    if world.rng.permille(350) {
        world.network.heal_partitions();
        return world.trace_line(0, "all network cuts end");
    }
    let others: Vec<Addr> = nodes.iter().copied().filter(|other| *other != node).collect();
    match world.rng.below(4) {
        0 => isolate(world, node, nodes),
        // Isolate the node in one direction only.
        1 => {
            let out = world.rng.permille(500);
            for other in others {
                if out { world.network.cut(node, other) } else { world.network.cut(other, node) }
            }
            world.trace_line(
                node,
                if out { "is not heard by the other nodes" } else { "does not hear the other nodes" },
            );
        }
        // Separate the node from one other node.
        2 => {
            if let Some(other) = world.rng.pick(&others) {
                world.network.cut(node, other);
                world.network.cut(other, node);
                world.trace_line(node, &format!("is cut off from {other}"));
            }
        }
        // Split the nodes into two groups.
        _ => {
            let mut half: Vec<NodeId> = nodes.to_vec();
            half.retain(|_| world.rng.permille(500));
            for one in &half {
                for other in nodes.iter().filter(|other| !half.contains(other)) {
                    world.network.cut(*one, *other);
                    world.network.cut(*other, *one);
                }
            }
            world.trace_line(0, &format!("{half:?} are cut off"));
        }
    }
}

fn network_fault(world: &mut World) {
    let rng = &mut world.rng;
    let bad = rng.permille(600);
    let network = &mut world.network;
    network.loss = if bad { rng.below(150) } else { 0 };
    network.duplicates = if bad { rng.below(100) } else { 0 };
    network.stragglers = if bad { rng.below(150) } else { 10 };
    let slow = if rng.permille(300) { rng.between(2_000, 60_000) } else { 3_000 };
    network.delay = (200, 200 + slow);
    let text = format!("network: {network:?}");
    world.trace_line(0, &text.chars().take(150).collect::<String>());
}
