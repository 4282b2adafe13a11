//! Lets a model of Kafka's controllers use the disks of stopped ones, as when an operator switches the
//! program and then switches back (ADR 0092).

use std::sync::Arc;

use ottla_raft::run_kafka;

use super::crash;
use crate::{
    env::Observation,
    oracle::Violation,
    quorum::MetadataBatch,
    skew::Skew,
    world::{ExitKind, World},
};

/// Sometimes stops most controllers, and runs a few of Kafka's terms on their disks before they restart. The
/// oracle learns which batches Kafka has committed.
pub(crate) fn maybe_switch_to_kafka(world: &mut World) -> Result<(), Violation> {
    let variant = world.variant;
    // The model has fixed voters, and Kafka does not protect a quorum from a voter with an empty disk.
    let is_modeled = variant.switches_to_kafka && !variant.joiners && !variant.replaces_disks;
    if !is_modeled || world.nemesis.is_over || !world.known.has_random_faults || !world.rng.permille(100) {
        return Ok(());
    }
    let mut voters = world.known.controllers.clone();
    let count = voters.len();
    voters.retain(|id| world.nodes.contains_key(id) && world.rng.permille(800));
    for id in &voters {
        let how = if world.rng.permille(300) { ExitKind::PowerCut } else { ExitKind::Killed };
        crash(world, *id, how);
    }
    let Some(&first) = voters.first() else { return Ok(()) };
    world.trace_line(0, &format!("{voters:?} run Kafka"));
    let disks: Vec<_> = voters.iter().map(|id| (*id, world.nodes[id].disk.quorum.files())).collect();
    let now = Skew::TRUE.wall(world.now);
    for _ in 0..world.rng.below(5) {
        let committed = run_kafka(&disks, count, now, &mut || world.rng.below(u64::MAX));
        // The next startup rebuilds this list from the node's own log.
        world.nodes.get_mut(&first).expect("the node exists").disk.quorum.metadata =
            committed.iter().map(|batch| Arc::new(MetadataBatch::decode(batch))).collect();
        world.check_notes(first, vec![Observation::MetadataCommitted { from: 0 }])?;
    }
    Ok(())
}
