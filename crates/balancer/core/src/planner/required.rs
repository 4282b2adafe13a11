//! The passes of the balancer's planner that make the moves which safety requires.
//!
//! They change the planner's in-memory [`Model`], in which a *slot* is a replica, and they run in this order
//! before any pass that balances the load:
//!
//! 1. [`evict`] moves replicas out of cordoned log directories, and moves all *closed* slots to other
//!    brokers. A slot is closed if its broker is closed (cordoned or being drained), or if it is *lost*,
//!    which means that its broker or log directory has failed permanently.
//! 2. [`spread_over_racks`] separates the replicas of a partition that share a rack unnecessarily.
//! 3. [`relieve_disks`] moves replicas off the disks that are fuller than the configured limit.
//!
//! A plan either pursues all goals (`Model::all_goals`), or is restricted to the closed slots of some
//! partitions, as for a drain or for replacing lost replicas.

use std::{cmp::Reverse, collections::BTreeSet};

use super::{
    disks::FillLimit,
    model::{Model, Slot},
};
use crate::Reason;

/// True if a slot is lost, on a broker that is being drained, or in a cordoned log directory.
pub(super) fn must_leave(model: &Model<'_>, slot: usize) -> bool {
    let dir = model.slots[slot].dir;
    let cordoned = dir.and_then(|dir| model.bins[dir].dir).is_some_and(|(dir, _)| dir.cordoned);
    (model.is_closed(slot) && model.partition_of(slot).in_scope) || (model.all_goals && cordoned)
}

/// Moves all replicas that must leave. Free space goes first to lost replicas, beginning with the partitions
/// that have the fewest healthy replicas, and then to the largest replicas.
pub(super) fn evict(model: &mut Model<'_>) {
    let all = 0..model.slots.len();
    let mut slots: Vec<_> =
        all.filter(|&slot| model.slots[slot].movable && must_leave(model, slot)).collect();
    slots.sort_by_key(|&slot| {
        let partition = model.partition_of(slot);
        (
            if model.slots[slot].home.lost { partition.healthy_replicas } else { usize::MAX },
            Reverse(partition.bytes),
        )
    });
    for slot in slots {
        leave_closed_brokers(model, slot);
        // A slot in a cordoned log directory moves to another directory of its broker if possible, and
        // otherwise to another broker.
        if must_leave(model, slot)
            && !model.is_closed(slot)
            && !model.relocate(slot, model.slots[slot].node, FillLimit::ToLimit, Reason::Leaving)
            && !model.has_closed_slot(slot)
            && let Some(to) = best_broker(model, slot, FillLimit::ToLimit, max_others_in_rack(model, slot))
        {
            model.relocate(slot, to, FillLimit::ToLimit, Reason::Leaving);
        }
    }
}

/// Returns the maximum number of the partition's other replicas that may be in the rack to which a slot
/// moves. There is a limit only if the partition must keep its rack diversity.
fn max_others_in_rack(model: &Model<'_>, slot: usize) -> usize {
    if model.partition_of(slot).keeps_racks {
        model.others_in_rack(slot, model.rack(slot))
    } else {
        usize::MAX
    }
}

/// Moves either all replicas of a slot's partition off closed brokers, or none. The controller rejects a
/// reassignment that keeps a cordoned broker, and one that keeps a lost replica copies its data but never
/// completes.
fn leave_closed_brokers(model: &mut Model<'_>, slot: usize) {
    let mut slots: Vec<_> = model.closed_slots(model.slots[slot].partition).collect();
    let accepting_brokers = model.open.iter().filter(|&&to| model.accepts(slot, to, FillLimit::LastResort));
    let racks: Vec<_> = accepting_brokers.take(slots.len()).map(|&to| model.nodes[to].rack).collect();
    if racks.len() < slots.len() || model.partition_of(slot).keeps_racks {
        // Not all of these replicas may be able to move. Moving only some is allowed if all are lost, because
        // each new replica restores redundancy, but only in a restricted plan such as the one for lost
        // replicas.
        if model.all_goals || slots.iter().any(|&slot| !model.slots[slot].home.lost) {
            return;
        }
        // Slots go first if their own rack has one of the brokers that can take a replica.
        slots.sort_by_key(|&slot| !racks.contains(&model.rack(slot)));
    }
    for slot in slots {
        let reason = if model.slots[slot].home.lost { Reason::Lost } else { Reason::Leaving };
        if let Some(to) = best_broker(model, slot, FillLimit::LastResort, max_others_in_rack(model, slot)) {
            model.relocate(slot, to, FillLimit::LastResort, reason);
        }
    }
}

/// Moves replicas from racks with several of them to racks with at least two fewer.
pub(super) fn spread_over_racks(model: &mut Model<'_>) {
    let racks: BTreeSet<_> = model.open.iter().map(|&node| model.nodes[node].rack).collect();
    for partition in 0..model.partitions.len() {
        loop {
            // Finds a destination for each slot that shares its rack. The slot in the most crowded rack moves
            // first, with ties going to a slot that is copied anyway, and then to the fullest broker.
            let possible_moves = model.partitions[partition].slots.clone().filter_map(|slot| {
                let Slot { node, movable, .. } = model.slots[slot];
                let others = model.others_in_rack(slot, model.rack(slot));
                let max_in_rack =
                    (others > 0 && movable && !model.has_closed_slot(slot)).then(|| others - 1)?;
                racks.iter().find(|&&rack| model.others_in_rack(slot, rack) <= max_in_rack)?;
                let to = best_broker(model, slot, FillLimit::ToLimit, max_in_rack)?;
                Some((Reverse((others, model.is_copy(slot), model.bins[node].count)), slot, to))
            });
            let Some((_, slot, to)) = possible_moves.min() else { break };
            model.relocate(slot, to, FillLimit::ToLimit, Reason::Racks);
        }
    }
}

/// Moves replicas off each disk that is above its limit, until it is below the limit by its margin, which
/// leaves space for growth.
pub(super) fn relieve_disks(model: &mut Model<'_>) {
    for dir in model.nodes.len()..model.bins.len() {
        let Some(disk) = model.disk(Some(dir)).filter(|&disk| model.disks[disk].excess() > 0) else {
            continue;
        };
        let movable = model.nodes[model.bins[dir].node].movable.iter().map(|&(_, slot)| slot);
        let on_disk = movable.filter(|&slot| model.disk(model.slots[slot].dir) == Some(disk));
        let sized = on_disk.map(|slot| (i128::from(model.stored_bytes(slot)), slot));
        let mut slots: BTreeSet<_> = sized.filter(|&(bytes, _)| bytes > 0).collect();
        while let excess @ 1.. = model.disks[disk].excess() + model.disks[disk].margin {
            // The largest replica that frees no more than needed, or else the smallest.
            let Some(&next) = slots.range(..(excess + 1, 0)).next_back().or(slots.first()) else { break };
            slots.remove(&next);
            // The destination's margin may be used up only while this disk is still above its limit.
            if !move_off_disk(model, next.1, FillLimit::ToMargin) && model.disks[disk].excess() > 0 {
                move_off_disk(model, next.1, FillLimit::ToLimit);
            }
        }
    }
}

/// Moves a slot to another disk of its broker, or else to another broker. Returns false if there is no space
/// anywhere.
fn move_off_disk(model: &mut Model<'_>, slot: usize, fill: FillLimit) -> bool {
    let Slot { node, dir, .. } = model.slots[slot];
    let dirs = model.dirs_with_room(slot, node, fill).filter(|&to| model.disk(Some(to)) != model.disk(dir));
    let dir_on_same_broker = dirs.min_by_key(|&to| model.bins[to].count);
    let max_in_rack = (!model.has_closed_slot(slot)).then(|| model.others_in_rack(slot, model.rack(slot)));
    let to = dir_on_same_broker.or_else(|| best_broker(model, slot, fill, max_in_rack?));
    to.is_some_and(|to| model.relocate(slot, to, fill, Reason::Disk))
}

/// Chooses another broker for a slot, in a rack with at most `max_in_rack` other replicas of the partition.
fn best_broker(model: &Model<'_>, slot: usize, fill: FillLimit, max_in_rack: usize) -> Option<usize> {
    let topic = model.partition_of(slot).topic;
    let mean = (model.topics[topic].slots.len() / model.open.len().max(1)) as i64;
    let choices = model.open.iter().filter_map(|&to| {
        let others = model.others_in_rack(slot, model.nodes[to].rack);
        (others <= max_in_rack && model.accepts(slot, to, fill)).then(|| {
            let is_tight = model.dirs_with_room(slot, to, FillLimit::ToMargin).next().is_none();
            let bin = &model.bins[to];
            let [topic_replicas, _] = model.topic_counts(topic, to);
            // Safety ranks first. Ties are broken by the spread of the topic, the replica count and the
            // bytes.
            let safety = (others, model.nodes[to].degraded, is_tight);
            (safety, topic_replicas > mean + 2, bin.count, topic_replicas, bin.weight[0] as u64, to)
        })
    });
    choices.min().map(|(.., to)| to)
}
