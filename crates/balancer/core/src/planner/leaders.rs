//! The pass of the balancer's planner that evens out the number of partitions that each broker leads.
//!
//! It works on the planner's in-memory [`Model`], in which a *slot* is a replica. [`level`] picks pairs of
//! brokers between which a leadership should shift, and there are two ways to shift one:
//!
//! 1. An election makes a *successor* the leader, which is a follower that is already on the receiving
//!    broker. This only reorders the partition's replicas, so it costs nothing.
//! 2. A *swap* moves a leader replica to the receiving broker, and usually a follower replica of another
//!    partition back, so that the replica counts stay even. This copies data, so it is the last resort, and
//!    it is only made if it does not unbalance topics, bytes or traffic.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    level::{Units, level},
    model::Model,
    weights::{Scale, SwapCandidate, is_harmless},
};
use crate::Reason;

/// Maximum number of partitions that are compared for one change of leader. Further ones are ignored.
const MAX_SUCCESSORS_COMPARED: usize = 32;

/// Presents leaderships as the units that [`level`] shifts between brokers.
struct Leaders<'m, 'a> {
    model: &'m mut Model<'a>,
    /// For each pair of a leading broker and another broker, the slots on the latter that could take over a
    /// leadership. Some entries may be stale.
    successors: Vec<BTreeMap<usize, Vec<usize>>>,
    /// Maximum number of copies that one change may add to the plan. `None` forbids swaps altogether.
    budget: Option<i8>,
    /// Pairs of brokers for which no swap was found within the current `budget`.
    blocked: BTreeSet<(usize, usize)>,
    scale: Scale,
}

/// Brings brokers within one leader of each other, where their replicas allow it.
pub(super) fn even_leaders(model: &mut Model<'_>) {
    let open = model.open.clone();
    let counts = || open.iter().map(|&node| model.nodes[node].leaders);
    if counts().max() <= counts().min().map(|low| low + 1) {
        return;
    }
    let successors = vec![BTreeMap::new(); model.nodes.len()];
    let scale = Scale::from_bins(model, &open);
    let mut leaders = Leaders { model, successors, budget: None, blocked: BTreeSet::new(), scale };
    (0..leaders.model.partitions.len()).for_each(|partition| leaders.add_successors(partition));
    // Elections alone are tried first, and then swaps that add more and more copies.
    for budget in [None, Some(0), Some(1), Some(2)] {
        leaders.budget = budget;
        leaders.blocked.clear();
        level(&mut leaders, &open);
    }
}

/// True if a slot can take the leadership from one broker to another.
fn is_successor(model: &Model<'_>, slot: usize, from: usize, to: usize) -> bool {
    let leader = model.partition_of(slot).leader_slot.map(|lead| model.slots[lead].node);
    leader == Some(from) && model.slots[slot].node == to && model.can_lead(slot)
}

impl Leaders<'_, '_> {
    /// Adds a partition's followers to `successors`, if the partition may be changed.
    fn add_successors(&mut self, partition: usize) {
        let model = &*self.model;
        let Some(lead) = model.partitions[partition].leader_slot else { return };
        if !model.may_rebalance(partition) {
            return;
        }
        for slot in model.partitions[partition].slots.clone().filter(|&slot| slot != lead) {
            self.successors[model.slots[lead].node].entry(model.slots[slot].node).or_default().push(slot);
        }
    }

    /// Returns up to `limit` slots that can take over a leadership, and removes stale entries.
    fn valid_successors(&mut self, from: usize, to: usize, limit: usize) -> &[usize] {
        let Some(slots) = self.successors[from].get_mut(&to) else { return &[] };
        let mut valid = 0;
        while valid < slots.len().min(limit) {
            if is_successor(self.model, slots[valid], from, to) {
                valid += 1;
            } else {
                slots.swap_remove(valid);
            }
        }
        &slots[..valid]
    }

    /// Finds a leader replica that can move, and a follower replica that moves in the opposite direction if
    /// that is needed to keep the replica counts balanced.
    fn find_swap(&mut self, from: usize, to: usize) -> Option<(usize, Option<usize>)> {
        let budget = if self.blocked.contains(&(from, to)) { return None } else { self.budget? };
        let model = &*self.model;
        let offers = |from, to, leads: bool| {
            let slots = model.candidates(from, to).filter(|&slot| model.leads(slot) == leads);
            let slots = slots.filter(|&slot| !leads || model.home(slot, to).is_none_or(|home| home.in_sync));
            slots.map(|slot| self.scale.candidate(model, slot, to)).collect::<Vec<_>>()
        };
        // `outs` are the leader replicas (`true`) that can leave `from`, and `backs` are the follower
        // replicas (`false`) that can move there in exchange.
        let mut outs = offers(from, to, true);
        let mut backs = offers(to, from, false);
        backs.extend((model.bins[from].count > model.bins[to].count).then_some(SwapCandidate::NOTHING));
        for offers in [&mut outs, &mut backs] {
            offers.sort_by_key(|offer| (offer.cost, offer.slot.map(|slot| model.partition_of(slot).bytes)));
        }
        let gap = self.scale.gap(model, from, to);
        // Both lists are sorted by cost and size, so the search begins with the pairs that copy least.
        let swap = outs.iter().find_map(|out| {
            let back = backs
                .iter()
                .take_while(|back| out.cost + back.cost <= budget)
                .find(|back| out.keeps_topics_balanced(back) && is_harmless(model, gap, out, back))?;
            Some((out.slot?, back.slot))
        });
        self.blocked.extend(swap.is_none().then_some((from, to)));
        swap
    }
}

impl Units for Leaders<'_, '_> {
    fn count(&self, node: usize) -> usize {
        self.model.nodes[node].leaders
    }

    fn can_shift(&mut self, from: usize, to: usize) -> bool {
        !self.valid_successors(from, to, 1).is_empty() || self.find_swap(from, to).is_some()
    }

    fn shift(&mut self, from: usize, to: usize) -> bool {
        let successors = self.valid_successors(from, to, MAX_SUCCESSORS_COMPARED).to_vec();
        let model = &*self.model;
        // Prefers the topic of which `from` leads the most partitions compared with `to`, then a partition
        // that `to` leads in the real cluster, and then one that moves for a more urgent reason anyway.
        let best = successors.into_iter().min_by_key(|&slot| {
            let partition = model.partition_of(slot);
            let surplus =
                model.topic_counts(partition.topic, from)[1] - model.topic_counts(partition.topic, to)[1];
            (Reverse(surplus), partition.source.1.leader != model.nodes[to].id, partition.reason)
        });
        let changed = if let Some(slot) = best {
            self.model.elect(slot);
            [Some(slot), None]
        } else if let Some((slot, back)) = self.find_swap(from, to) {
            self.model.swap(slot, to, back, Reason::Leaders);
            [Some(slot), back]
        } else {
            return false;
        };
        changed.into_iter().flatten().for_each(|slot| self.add_successors(self.model.slots[slot].partition));
        true
    }
}
