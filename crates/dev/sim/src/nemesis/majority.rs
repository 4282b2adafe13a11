//! Keeps the metadata on a majority of the voters, while disks get lost and voters change.
//!
//! One controller at a time lacks its disk. That controller is never one of fewer than three voters.

use ottla_raft::VoterChange;
use ottla_types::NodeId;

use crate::{quorum::Controller, world::World};

/// Lowest number of voters that can do without one disk.
const FEWEST_VOTERS: usize = 3;

/// True if the quorum keeps a majority without this node's disk.
pub(super) fn is_dispensable(world: &World, node: NodeId) -> bool {
    let controllers = &world.known.controllers;
    !controllers.contains(&node)
        || (!world.nemesis.needed.contains(&node) && controllers.iter().all(|id| has_disk(world, *id)))
}

/// Notes a change that arrives at a controller. False if it must be dropped, because it costs the majority.
pub(crate) fn admit_change(world: &mut World, to: NodeId, change: &VoterChange) -> bool {
    let Some(leader) = running(world, to).filter(|it| it.is_active()) else { return true };
    let mut voters = leader.voters();
    match change {
        VoterChange::Add { voter, .. } if !voters.contains(&voter.id) => voters.push(voter.id),
        VoterChange::Remove { id, .. } => voters.retain(|voter| voter != id),
        _ => {}
    }
    if voters.len() >= FEWEST_VOTERS {
        return true;
    }
    let is_safe = voters.iter().all(|id| has_disk(world, *id));
    if is_safe {
        world.nemesis.needed.extend(voters);
    }
    is_safe
}

/// Frees the needed disks once all controllers know enough voters, and no removal can still take effect.
pub(super) fn review(world: &mut World) {
    let all = || world.known.controllers.iter().map(|id| running(world, *id));
    let Some(leader) = all().flatten().find(|it| it.is_active() && it.has_answered_all()) else { return };
    if all().all(|it| it.is_some_and(|it| it.term() == leader.term() && it.voters().len() >= FEWEST_VOTERS)) {
        world.nemesis.needed.clear();
    }
}

fn running(world: &World, id: NodeId) -> Option<&Controller> {
    world.nodes.get(&id)?.controller.as_ref()
}

/// True if a controller has its first disk, or has returned with a new one.
fn has_disk(world: &World, id: NodeId) -> bool {
    world.nodes.get(&id).is_some_and(|node| node.disk.quorum.replacements == 0)
        || running(world, id).is_some_and(|it| it.has_returned(id))
}
