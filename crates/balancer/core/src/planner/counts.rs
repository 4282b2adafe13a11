//! The passes of the balancer's planner that even out replica counts.
//!
//! They move replicas in the planner's in-memory [`Model`], and the planner repeats all its passes in
//! *rounds* until none of them changes anything. A *slot* is a replica, a *node* is a broker, and a *bin* is
//! a broker or a log directory, which is *open* if it accepts replicas. A bin's `weight[0]` is its size in
//! bytes.
//!
//! - [`even_brokers`] and [`even_dirs`] even out the total counts. [`level`] decides between which bins a
//!   replica moves, and [`choose_slot`] decides which replica.
//! - [`even_topics`] spreads each topic over the brokers. Where a move would unbalance the totals, it moves a
//!   replica of another topic in the opposite direction.

use std::{
    cmp::{Ordering, Reverse},
    collections::BTreeSet,
};

use super::{
    disks::FillLimit,
    level::{Units, level},
    model::Model,
};
use crate::Reason;

/// Budget that keeps planning fast in large clusters. The number of candidates that are compared for one move
/// is this number divided by the number of replicas in the cluster.
const COMPARISONS: usize = 1_000_000;
/// Minimum number of candidates that are compared for one move, however large the cluster is.
const MIN_COMPARED: usize = 6;
/// Difference between brokers in the replica count of a topic that is always tolerated. Kafka's own placement
/// produces differences of up to 3.
const TOPIC_SLACK: usize = 4;

/// Presents replicas as the units that [`level`] shifts between bins.
struct Replicas<'m, 'a> {
    model: &'m mut Model<'a>,
    /// Pairs of bins for which no candidate was found. They are tried again in the next round.
    blocked: BTreeSet<(usize, usize)>,
}

impl Units for Replicas<'_, '_> {
    fn count(&self, bin: usize) -> usize {
        self.model.bins[bin].count
    }

    /// Moves within a rack are preferred, because rack constraints never forbid them. This saves the replicas
    /// that are able to change racks for later.
    fn is_near(&self, from: usize, to: usize) -> bool {
        let rack = |bin: usize| self.model.nodes[self.model.bins[bin].node].rack;
        rack(from) == rack(to)
    }

    fn can_shift(&mut self, from: usize, to: usize) -> bool {
        if self.model.is_barred(from, to) || self.blocked.contains(&(from, to)) {
            return false;
        }
        let has_candidate = self.model.candidates(from, to).next().is_some();
        self.blocked.extend((!has_candidate).then_some((from, to)));
        has_candidate
    }

    fn shift(&mut self, from: usize, to: usize) -> bool {
        let slot = choose_slot(self.model, from, to, self.model.candidates(from, to));
        slot.is_some_and(|slot| self.model.relocate(slot, to, FillLimit::ToMargin, Reason::Replicas))
    }
}

/// Brings brokers within one replica of each other, where racks and disks allow it.
pub(super) fn even_brokers(model: &mut Model<'_>) {
    let open = model.open.clone();
    level(&mut Replicas { model, blocked: BTreeSet::new() }, &open);
}

/// Balances the log directories of each broker, if their replica counts differ by more than two plus 10%.
pub(super) fn even_dirs(model: &mut Model<'_>) {
    for node in model.open.clone() {
        let dirs = model.open_dirs(node);
        let counts = || dirs.iter().map(|&dir| model.bins[dir].count);
        let low = counts().min().unwrap_or(0);
        let high = counts().max().unwrap_or(0);
        if high > low + 2 + low / 10 {
            level(&mut Replicas { model, blocked: BTreeSet::new() }, &dirs);
        }
    }
}

/// Chooses the slot whose move does most for the other goals, so that they need no moves of their own.
fn choose_slot(
    model: &Model<'_>,
    from: usize,
    to: usize,
    slots: impl Iterator<Item = usize>,
) -> Option<usize> {
    let from_bin = &model.bins[from];
    let to_bin = &model.bins[to];
    let from_broker = &model.nodes[from_bin.node];
    let to_broker = &model.nodes[to_bin.node];
    let fullest = from_broker.dirs.clone().map(|dir| model.bins[dir].count).max().unwrap_or(0);
    // Moving replicas of this size would balance bytes and replica counts at the same time.
    let ideal_bytes =
        (from_bin.weight[0] - to_bin.weight[0]) / from_bin.count.saturating_sub(to_bin.count).max(1) as f64;
    // Partitions with one replica must be spread evenly, or else the leaders cannot be balanced.
    let singles = from_broker.single_replica_partitions.cmp(&(to_broker.single_replica_partitions + 1));
    slots.take((COMPARISONS / model.slots.len().max(1)).max(MIN_COMPARED)).min_by_key(|&slot| {
        // In order of priority: fewest added copies, spread of single-replica partitions, fullest log
        // directory, largest surplus of the topic, and size closest to `ideal_bytes`.
        let partition = model.partition_of(slot);
        (
            model.cost(slot, to),
            Reverse(if partition.slots.len() == 1 { singles } else { Ordering::Equal }),
            model.slots[slot].dir.map_or(0, |dir| (fullest - model.bins[dir].count) / (1 + fullest / 32)),
            Reverse(model.topic_surplus(slot, to)),
            (partition.weight[0] - ideal_bytes).abs() as u64,
        )
    })
}

/// Spreads out each topic whose replicas are clearly concentrated on some brokers.
pub(super) fn even_topics(model: &mut Model<'_>) {
    for topic in 0..model.topics.len() {
        let slots = model.topics[topic].slots.clone();
        if slots.len() <= TOPIC_SLACK || model.open.is_empty() {
            continue;
        }
        // Spreading starts above `slack`, but continues to a lower limit so that it is not soon needed again.
        let slack = TOPIC_SLACK.max(model.siblings(slots.start).len() + 1);
        // Each call makes one pass over all pairs of brokers.
        if spread_topic(model, topic, slack) {
            while spread_topic(model, topic, slack - 2) {}
        }
    }
}

/// Moves replicas of a topic between brokers whose counts differ by more than `slack` plus 25%. Returns true
/// if any moved.
fn spread_topic(model: &mut Model<'_>, topic: usize, slack: usize) -> bool {
    // The number of the topic's replicas on a broker.
    let count = |model: &Model<'_>, node| model.topic_counts(topic, node)[0];
    // The tolerance is doubled across racks, because racks of different sizes force their brokers to hold
    // different shares of a topic.
    let exceeds_tolerance = |model: &Model<'_>, from: usize, to: usize| {
        let factor = if model.nodes[from].rack == model.nodes[to].rack { 1 } else { 2 };
        count(model, from) - count(model, to) > factor * (slack as i64 + count(model, to) / 4)
    };
    let mut nodes = model.open.clone();
    nodes.sort_by_cached_key(|&node| count(model, node));
    if count(model, nodes[nodes.len() - 1]) - count(model, nodes[0]) <= slack as i64 {
        return false;
    }
    let mut slots_by_node = vec![Vec::new(); model.nodes.len()];
    for slot in model.topics[topic].slots.clone().filter(|&slot| model.slots[slot].movable) {
        slots_by_node[model.slots[slot].node].push(slot);
    }
    let steps = model.steps;
    for &from in nodes.iter().rev() {
        for &to in &nodes {
            if !exceeds_tolerance(model, from, to) || model.is_barred(from, to) {
                continue;
            }
            let slots = slots_by_node[from].iter().copied();
            let slots = slots.filter(|&slot| model.slots[slot].node == from && model.allows_move(slot, to));
            if let Some(slot) = choose_slot(model, from, to, slots) {
                exchange(model, slot, from, to);
            }
        }
    }
    model.steps != steps
}

/// Moves a slot. If that would unbalance the brokers' total counts, swaps it with a replica whose topic
/// benefits from moving in the opposite direction.
fn exchange(model: &mut Model<'_>, slot: usize, from: usize, to: usize) {
    let mut back = None;
    if model.bins[from].count <= model.bins[to].count {
        back = choose_slot(
            model,
            to,
            from,
            model.candidates(to, from).filter(|&one| model.topic_surplus(one, from) > 0),
        );
        if back.is_none() {
            return;
        }
    }
    model.swap(slot, to, back, Reason::Replicas);
}
