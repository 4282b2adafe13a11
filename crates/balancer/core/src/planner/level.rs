//! Balances counts across bins (brokers or log directories) with augmenting paths: if no unit can move
//! directly from a full bin to an emptier one, units are shifted along a path through other bins.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Things that can be handed from bin to bin: replicas or leaderships.
pub(super) trait Units {
    fn count(&self, bin: usize) -> usize;
    /// True if shifts between these two bins are preferred, as for replicas that stay within their rack.
    fn is_near(&self, _from: usize, _to: usize) -> bool {
        true
    }
    /// True if a unit can go directly from one bin to the other.
    fn can_shift(&mut self, from: usize, to: usize) -> bool;
    /// Moves one unit from `from` to `to`. Returns false if no unit could be moved between them.
    fn shift(&mut self, from: usize, to: usize) -> bool;
}

/// Shifts units until there is no path from any bin to a bin with at least two units fewer.
pub(super) fn level(units: &mut impl Units, bins: &[usize]) {
    let mut active = bins.to_vec();
    while let Some(from) = active.iter().copied().max_by_key(|&bin| units.count(bin)) {
        let high = units.count(from);
        if active.iter().all(|&bin| units.count(bin) + 1 >= high) {
            return;
        }
        let mut lowest = None;
        let mut best = usize::MAX;
        for &to in &active {
            // A near bin is preferred even if it has one unit more.
            let rank = 2 * units.count(to) + if units.is_near(from, to) { 0 } else { 3 };
            if rank < best && units.count(to) + 1 < high && units.can_shift(from, to) {
                lowest = Some(to);
                best = rank;
            }
        }
        if !lowest.is_some_and(|to| units.shift(from, to)) {
            // No direct shift was possible, so a path through other bins is tried.
            let settled = augment(units, &active, from);
            active.retain(|bin| !settled.contains(bin));
        }
    }
}

/// Shifts units along a shortest path from `start` to a bin with at least two units fewer. Returns the bins
/// that cannot be improved.
fn augment(units: &mut impl Units, active: &[usize], start: usize) -> BTreeSet<usize> {
    let mut previous = BTreeMap::from([(start, start)]);
    let mut queue = VecDeque::from([start]);
    let mut unseen: Vec<_> = active.iter().copied().filter(|&bin| bin != start).collect();
    unseen.sort_by_key(|&bin| units.count(bin));
    while let Some(from) = queue.pop_front() {
        for &(mut to) in &unseen {
            if !units.can_shift(from, to) {
                continue;
            }
            previous.insert(to, from);
            queue.push_back(to);
            if units.count(to) + 1 < units.count(start) {
                // The path is followed backwards, so that each bin frees space before it receives a unit.
                while to != start && units.shift(previous[&to], to) {
                    to = previous[&to];
                }
                return if to == start { BTreeSet::new() } else { BTreeSet::from([start]) };
            }
        }
        unseen.retain(|bin| !previous.contains_key(bin));
    }
    previous.into_keys().collect()
}
