//! The work of an operator after losses from which no cluster recovers by itself.

use crate::world::World;

/// Applies the remedies that the losses of this run call for.
pub(crate) fn apply(world: &mut World) {
    world.known.leaderless = world.oracle.needs_operator();
    restore_last_copies(world);
}

/// Restores damaged batches whose healthy copies are deleted or destroyed, as an operator does from a backup.
fn restore_last_copies(world: &mut World) {
    let mut restored = Vec::new();
    for (id, node) in &world.nodes {
        for (tp, log) in &node.disk.logs {
            let has_source = |last| {
                let mut logs = world.nodes.values().filter_map(|other| other.disk.logs.get(tp));
                logs.any(|other| other.damage.is_empty() && other.entry(last) == log.entry(last))
            };
            let is_hopeless = |last: &i64| {
                *last < world.oracle.deleted_before(*tp)
                    || (world.oracle.is_destroyed_beside(*id, *tp, *last) && !has_source(*last))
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
