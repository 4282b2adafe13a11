//! Limits fault injection so that a majority of the voters always has the metadata, even though disks are
//! lost and the voter set changes.
//!
//! At most one controller at a time is without its disk, and never one that is part of a quorum of fewer than
//! three voters.

use ottla_raft::VoterChange;
use ottla_types::NodeId;

use crate::{quorum::Controller, world::World};

/// The smallest number of voters that can tolerate the loss of one disk.
const FEWEST_VOTERS: usize = 3;

/// True if the quorum keeps a majority without this node's disk.
pub(super) fn is_dispensable(world: &World, node: NodeId) -> bool {
    let controllers = &world.known.controllers;
    !controllers.contains(&node)
        || (!world.nemesis.protected_controllers.contains(&node)
            && controllers.iter().all(|id| has_disk(world, *id)))
}

/// Records a voter change that arrives at a controller. Returns false if the change must be dropped, because
/// no majority of the new voters would have the metadata.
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
        world.nemesis.protected_controllers.extend(voters);
    }
    is_safe
}

/// Allows the protected controllers to lose their disks again, once all controllers know of at least three
/// voters and no removal can still take effect.
pub(super) fn release_protected_disks(world: &mut World) {
    let all = || world.known.controllers.iter().map(|id| running(world, *id));
    let Some(leader) = all().flatten().find(|it| it.is_active() && it.has_answered_all()) else { return };
    if all().all(|it| it.is_some_and(|it| it.term() == leader.term() && it.voters().len() >= FEWEST_VOTERS)) {
        world.nemesis.protected_controllers.clear();
    }
}

fn running(world: &World, id: NodeId) -> Option<&Controller> {
    world.nodes.get(&id)?.controller.as_ref()
}

/// True if a controller still has its original disk, or has fully rejoined the quorum with a new one.
fn has_disk(world: &World, id: NodeId) -> bool {
    world.nodes.get(&id).is_some_and(|node| node.disk.quorum.replacements == 0)
        || running(world, id).is_some_and(|it| it.has_returned(id))
}
