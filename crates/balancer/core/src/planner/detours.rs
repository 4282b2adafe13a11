//! Shortens the balancer's plan by removing *detours*: unnecessary copies that greedy planning has added.
//!
//! The planner moves replicas one at a time in an in-memory [`Model`], and each replica that ends up in a new
//! location is a *copy*, whose data must be transferred. It may, for example, move one replica from broker A
//! to B and later another from B to C, although a single copy from A to C gives the same replica counts.
//!
//! To find such cases, [`remove`] builds a graph whose vertices are the brokers. An edge is the cheapest move
//! of a *slot* (a replica) from one broker to another, and its cost is the number of copies that this move
//! adds to the plan:
//!
//! | Cost | Move |
//! |---|---|
//! | -1 | A copy returns to a broker that originally had the partition. |
//! | 0 | A copy goes to a different new broker, or an original replica goes to a broker that had the partition. |
//! | 1 | An original replica goes to a new broker. |
//!
//! Moving one replica along each edge of a cycle leaves all replica counts unchanged, so a cycle with a
//! negative total cost saves copies and keeps the balance. This is negative cycle cancelling, as in
//! minimum-cost flow algorithms.

use std::collections::{BTreeMap, BTreeSet};

use super::{disks::FillLimit, model::Model};
use crate::Reason;

/// Maximum number of a broker's copies that are tried on another broker. Further copies are ignored.
const MAX_COPIES_TRIED: usize = 64;
/// Maximum number of edges that all searches together may examine. Any remaining detours stay in the plan.
const MAX_WORK: usize = 30_000_000;
/// Maximum number of times that the graph is built. Any remaining detours stay in the plan.
const MAX_GRAPHS: usize = 4;

/// The cost of an edge, and the slot that moves. An edge needs no slot if it leads to a broker with exactly
/// one replica more, because omitting that move merely swaps the two brokers' counts, which is equally
/// balanced.
type Edge = (i8, Option<usize>);

/// Indexes of the slots that can move cheaply, from which the edges between brokers are computed.
struct Graph {
    /// For each pair of brokers, the slots on the first whose partition the plan moves off the second. Slots
    /// that are copies come last.
    returns: BTreeMap<(usize, usize), Vec<usize>>,
    /// For each broker, the slots that the plan copies there.
    copies: Vec<Vec<usize>>,
}

/// Finds negative cycles and moves replicas along them, until none is left or the work limit is reached.
pub(super) fn remove(model: &mut Model<'_>) {
    let open = model.open.clone();
    let mut work = 0;
    for _ in 0..MAX_GRAPHS {
        work += open.len() * open.len() * MAX_COPIES_TRIED / 8;
        // `uses_low_thresholds` is false until a replica has moved, and until then there can be no detour.
        if !model.uses_low_thresholds || work > MAX_WORK {
            return;
        }
        let mut graph = Graph::new(model);
        let steps = model.steps;
        let mut row = |from| {
            open.iter().map(|&to| graph.cheapest_edge(model, from, to).map(|(cost, _)| cost)).collect()
        };
        let mut costs: Vec<Vec<_>> = open.iter().map(|&from| row(from)).collect();
        while let Some(cycle) = negative_cycle(&costs, &mut work) {
            let pairs: Vec<_> = cycle.iter().map(|&(from, to)| (open[from], open[to])).collect();
            // The same cycle is reused for as long as it saves copies. The costs of its edges are then
            // recomputed.
            while graph.move_along(model, &pairs) {}
            let mut changed = false;
            for &(from, to) in &cycle {
                let cost = graph.cheapest_edge(model, open[from], open[to]).map(|(cost, _)| cost);
                changed |= std::mem::replace(&mut costs[from][to], cost) != cost;
            }
            if !changed {
                // Two edges of the cycle need the same partition, so one edge is removed to break the cycle.
                costs[cycle[0].0][cycle[0].1] = None;
            }
        }
        if model.steps == steps {
            return;
        }
    }
}

impl Graph {
    fn new(model: &Model<'_>) -> Self {
        let mut graph = Self { returns: BTreeMap::new(), copies: vec![Vec::new(); model.nodes.len()] };
        let mut copies = Vec::new();
        let mut others = Vec::new();
        for slot in (0..model.slots.len()).filter(|&slot| model.slots[slot].movable) {
            if model.is_copy(slot) { copies.push(slot) } else { others.push(slot) }
        }
        copies.iter().for_each(|&slot| graph.copies[model.slots[slot].node].push(slot));
        for slot in others.into_iter().chain(copies) {
            for moved_sibling in model.siblings(slot).iter().filter(|one| one.node != one.home.node) {
                graph
                    .returns
                    .entry((model.slots[slot].node, moved_sibling.home.node))
                    .or_default()
                    .push(slot);
            }
        }
        graph
    }

    /// Returns the cheapest move between two brokers.
    fn cheapest_edge(&mut self, model: &Model<'_>, from: usize, to: usize) -> Option<Edge> {
        if from == to {
            return None;
        }
        let is_valid = |slot: usize| model.slots[slot].node == from && model.allows_move(slot, to);
        let edge_with_cost = |slot: usize| (model.cost(slot, to), Some(slot));
        // Three kinds of edges can be cheap: a slot returns to a broker that had its partition, the two
        // brokers swap their counts without a move (see `Edge`), or a copy goes to another broker.
        let returning = self.returns.get_mut(&(from, to)).and_then(|slots| {
            while slots.pop_if(|slot| !is_valid(*slot)).is_some() {}
            slots.last().copied()
        });
        let exchange = (model.bins[from].count + 1 == model.bins[to].count).then_some((0, None));
        let copies = self.copies[from].iter().copied().filter(|&slot| model.slots[slot].node == from);
        let copy = copies
            .take(if model.is_barred(from, to) { 0 } else { MAX_COPIES_TRIED })
            .find(|&slot| is_valid(slot));
        let cheap = returning.into_iter().chain(copy).map(edge_with_cost).chain(exchange).min();
        // The remaining moves copy an original replica. A partition without a copy is preferred, because
        // another edge of the cycle may need one that has a copy, and a cycle can use each partition only
        // once.
        let has_moved = |&slot: &usize| model.partition_of(slot).slots.clone().any(|one| model.is_copy(one));
        cheap.or_else(|| model.candidates(from, to).take(4).min_by_key(has_moved).map(edge_with_cost))
    }

    /// Moves one replica along each edge of a cycle, if that saves a copy.
    fn move_along(&mut self, model: &mut Model<'_>, cycle: &[(usize, usize)]) -> bool {
        let edges: Option<Vec<_>> =
            cycle.iter().map(|&(from, to)| self.cheapest_edge(model, from, to)).collect();
        let Some(edges) = edges else { return false };
        // The cycle is applied only if its slots belong to different partitions and its total cost is
        // negative.
        let mut partitions = BTreeSet::new();
        let has_distinct_partitions =
            edges.iter().filter_map(|edge| edge.1).all(|slot| partitions.insert(model.slots[slot].partition));
        has_distinct_partitions
            && edges.iter().map(|edge| i64::from(edge.0)).sum::<i64>() < 0
            && edges.iter().zip(cycle).all(|(&(cost, slot), &(_, to))| {
                slot.is_none_or(|slot| {
                    let before = i8::from(model.is_copy(slot));
                    // The actual cost is checked, because a replica that returns to its broker but to another
                    // log directory saves less than expected.
                    model.relocate(slot, to, FillLimit::ToMargin, Reason::Replicas)
                        && i8::from(model.is_copy(slot)) - before == cost
                })
            })
    }
}

/// Returns the edges of a cycle with a negative total cost, using the Bellman-Ford algorithm.
fn negative_cycle(costs: &[Vec<Option<i8>>], work: &mut usize) -> Option<Vec<(usize, usize)>> {
    let size = costs.len();
    let mut distance = vec![0_i64; size];
    let mut previous = vec![None; size];
    while *work < MAX_WORK {
        *work += size * size;
        let mut last = None;
        for (from, row) in costs.iter().enumerate() {
            for (to, cost) in row.iter().enumerate().filter_map(|(to, cost)| Some((to, i64::from((*cost)?))))
            {
                if distance[from] + cost < distance[to] {
                    distance[to] = distance[from] + cost;
                    previous[to] = Some(from);
                    last = Some(to);
                }
            }
        }
        // If `size` predecessors can be followed, the vertex that is reached must be on a cycle.
        if let Some(start) = (0..size).try_fold(last?, |at, _| previous[at]) {
            let mut cycle = vec![(previous[start]?, start)];
            while let Some(&(at, _)) = cycle.last().filter(|&&(at, _)| at != start) {
                cycle.push((previous[at]?, at));
            }
            return Some(cycle);
        }
    }
    None
}
