//! The pass of the balancer's planner that evens out bytes and traffic.
//!
//! It works on the planner's in-memory [`Model`], in which a *slot* is a replica and a *bin* is a broker or a
//! log directory. A *weight* is the pair `[bytes, traffic]`, and a *gap* is the difference between the
//! weights of two bins, relative to the mean.
//!
//! An earlier pass has evened out the replica counts, which must stay even. The most loaded bin therefore
//! *trades* with a less loaded one: it swaps a heavy replica (`out`) for a light one (`back`), or for nothing
//! if it has more replicas. Every swap must lower a single objective, the sum of the squares of all bins'
//! bytes and traffic, each relative to its mean, so that the two goals cannot undo each other's work. The
//! amount by which a swap lowers that sum is its *gain*.
//!
//! Sizes and traffic always drift a little, which must not cause moves. The first replica that a plan moves
//! therefore needs a larger gap and a larger gain than later ones (see `Model::uses_low_thresholds`).

use super::model::Model;
use crate::Reason;

/// Difference between two bins, as a fraction of the mean, that triggers moves. Moves then continue until the
/// difference is half this value.
const TOLERANCE: f64 = 0.25;
/// Differences in bytes and in bytes per second that never start moves.
const FLOOR: [f64; 2] = [32.0 * 1024.0 * 1024.0, 1e6];
/// Minimum [`Scale::gain`] per unit of moved weight. A step that gains less is not worth the bytes that it
/// copies.
const MIN_GAIN: f64 = 0.02;
/// Fraction by which sizes and traffic are expected to drift. The first copy must gain more than such a drift
/// can account for.
const DRIFT: f64 = 0.04;
/// Maximum number of bins that one bin tries to trade with in a round. Those that differ most are tried
/// first.
const PARTNERS: usize = 8;
/// Maximum number of light replicas that a heavy one is compared with. The lightest are tried first.
const MAX_LIGHT_COMPARED: usize = 32;

/// The mean bytes and the mean traffic of some bins. Dividing by them makes bytes and traffic comparable.
pub(super) struct Scale([f64; 2]);

/// A slot that may move to a certain bin.
#[derive(Clone, Copy)]
pub(super) struct SwapCandidate {
    /// `None` stands for a move without a swap.
    pub(super) slot: Option<usize>,
    /// The number of replica copies that the move adds to the plan: -1, 0 or 1.
    pub(super) cost: i8,
    weight: [f64; 2],
    topic: Option<usize>,
    /// True if moving only this slot keeps its topic sufficiently balanced.
    keeps_topic: bool,
}

impl SwapCandidate {
    pub(super) const NOTHING: Self =
        Self { slot: None, cost: 0, weight: [0.0; 2], topic: None, keeps_topic: true };

    /// True if swapping the two candidates does not unbalance any topic.
    pub(super) fn keeps_topics_balanced(&self, other: &Self) -> bool {
        self.topic == other.topic || (self.keeps_topic && other.keeps_topic)
    }
}

impl Scale {
    /// Computes the means of these bins. Small means are raised, so that a difference below [`FLOOR`] starts
    /// no move.
    pub(super) fn from_bins(model: &Model<'_>, bins: &[usize]) -> Self {
        Self([0, 1].map(|kind| {
            let sum: f64 = bins.iter().map(|&bin| model.bins[bin].weight[kind]).sum();
            (sum / bins.len().max(1) as f64).max(FLOOR[kind] / TOLERANCE)
        }))
    }

    /// Returns how much more one bin has than the other.
    pub(super) fn gap(&self, model: &Model<'_>, from: usize, to: usize) -> [f64; 2] {
        [0, 1].map(|kind| (model.bins[from].weight[kind] - model.bins[to].weight[kind]) / self.0[kind])
    }

    /// Describes the move of a slot to the bin `to`.
    pub(super) fn candidate(&self, model: &Model<'_>, slot: usize, to: usize) -> SwapCandidate {
        let partition = model.partition_of(slot);
        let from = model.slots[slot].node;
        let onto = model.bins[to].node;
        let [here, there] = [from, onto].map(|node| model.topic_counts(partition.topic, node)[0]);
        let mean = (model.topics[partition.topic].slots.len() / model.open.len()) as i64;
        SwapCandidate {
            slot: Some(slot),
            cost: model.cost(slot, to),
            weight: [0, 1].map(|kind| partition.weight[kind] / self.0[kind]),
            topic: Some(partition.topic),
            // The topic stays balanced if the slot remains on its broker, if it goes to a broker with fewer
            // of the topic's replicas, or if both brokers end up near the mean.
            keeps_topic: from == onto || here > there || (here >= mean && there <= mean + 1),
        }
    }

    /// Returns by how much a swap lowers the sum of squares, and the weight that it moves.
    pub(super) fn gain(gap: [f64; 2], out: &SwapCandidate, back: &SwapCandidate) -> (f64, f64) {
        let net = [0, 1].map(|kind| out.weight[kind] - back.weight[kind]);
        let moved = out.weight[0] + out.weight[1] + back.weight[0] + back.weight[1];
        (net[0] * (gap[0] - net[0]) + net[1] * (gap[1] - net[1]), moved)
    }
}

/// True if a swap that is made for another goal does not trigger further swaps for bytes or traffic.
pub(super) fn is_harmless(
    model: &Model<'_>,
    gap: [f64; 2],
    out: &SwapCandidate,
    back: &SwapCandidate,
) -> bool {
    let (gain, moved) = Scale::gain(gap, out, back);
    let after = [0, 1].map(|kind| gap[kind] - 2.0 * (out.weight[kind] - back.weight[kind]));
    let stays_even =
        after.iter().all(|gap| gap.abs() <= TOLERANCE / if model.uses_low_thresholds { 2.0 } else { 8.0 });
    // The small term covers rounding errors.
    stays_even || out.weight == back.weight || gain >= (drift(model, gap) - 1e-9) * moved
}

/// Returns the gain per unit of moved weight that could be due to [`DRIFT`] alone, and that a swap must
/// therefore exceed. It is 0 once the plan has moved a replica.
fn drift(model: &Model<'_>, gap: [f64; 2]) -> f64 {
    if model.uses_low_thresholds { 0.0 } else { DRIFT * (1.0 + gap[0].abs() + gap[1].abs()) }
}

/// Balances bytes and traffic across brokers.
pub(super) fn even_brokers(model: &mut Model<'_>) {
    even_bins(model, &model.open.clone());
}

/// Balances bytes and traffic across the log directories of each broker.
pub(super) fn even_dirs(model: &mut Model<'_>) {
    for node in model.open.clone() {
        even_bins(model, &model.open_dirs(node));
    }
}

/// Lets bins trade, the most different first, until no pair finds a step.
fn even_bins(model: &mut Model<'_>, bins: &[usize]) {
    let scale = Scale::from_bins(model, bins);
    let mut unsettled = bins.to_vec();
    // The loop is bounded, because rounding errors with absurd sizes could otherwise make it endless.
    for _ in 0..model.slots.len() {
        let load =
            |bin: usize| (0..2).map(|kind| model.bins[bin].weight[kind] / scale.0[kind]).fold(0.0, f64::max);
        let Some(from) = unsettled.iter().copied().max_by(|&a, &b| load(a).total_cmp(&load(b))) else {
            return;
        };
        let reachable = bins.iter().filter(|&&to| !model.is_barred(from, to));
        let mut partners: Vec<_> = reachable
            .filter_map(|&to| Some((gap_above_tolerance(model, scale.gap(model, from, to))?.0, to)))
            .collect();
        partners.sort_by(|a, b| b.0.total_cmp(&a.0));
        if !partners.iter().take(PARTNERS).any(|&(_, to)| trade(model, &scale, from, to)) {
            unsettled.retain(|&bin| bin != from);
        }
    }
}

/// Returns the larger component of a gap, bytes or traffic, with the matching reason, if it exceeds the
/// tolerance.
fn gap_above_tolerance(model: &Model<'_>, [bytes, traffic]: [f64; 2]) -> Option<(f64, Reason)> {
    let larger = if bytes >= traffic { (bytes, Reason::Bytes) } else { (traffic, Reason::Traffic) };
    (larger.0 > if model.uses_low_thresholds { TOLERANCE / 2.0 } else { TOLERANCE }).then_some(larger)
}

/// Swaps heavy replicas of one bin for light ones of another. Returns true if any moved.
fn trade(model: &mut Model<'_>, scale: &Scale, from: usize, to: usize) -> bool {
    let heavy = sorted_candidates(model, scale, from, to);
    let mut light = sorted_candidates(model, scale, to, from);
    let steps = model.steps;
    for out in heavy {
        let gap = scale.gap(model, from, to);
        let Some((_, reason)) = gap_above_tolerance(model, gap) else { break };
        let min_gain = MIN_GAIN + drift(model, gap);
        // A bin with more replicas may also give one away without getting one back. `at` is an index into
        // `light`, or `None` for that case.
        let nothing =
            (model.bins[from].count > model.bins[to].count).then_some((None, &SwapCandidate::NOTHING));
        let backs = light
            .iter()
            .enumerate()
            .take(MAX_LIGHT_COMPARED)
            .map(|(at, back)| (Some(at), back))
            .chain(nothing);
        let worthwhile_swaps =
            backs.filter(|(_, back)| out.keeps_topics_balanced(back)).filter_map(|(at, back)| {
                let (gain, moved) = Scale::gain(gap, &out, back);
                (gain > min_gain * moved).then_some((gain, at))
            });
        let Some((_, at)) = worthwhile_swaps.max_by(|a, b| a.0.total_cmp(&b.0)) else { continue };
        // The candidates are checked again, because earlier swaps have changed the free space and the topics'
        // counts.
        let revalidate = |candidate: SwapCandidate, to| match candidate.slot {
            Some(slot) => model.allows_move(slot, to).then(|| scale.candidate(model, slot, to)),
            None => Some(candidate),
        };
        let Some(out) = revalidate(out, to) else { continue };
        if let Some(back) = revalidate(at.map_or(SwapCandidate::NOTHING, |at| light.remove(at)), from)
            && let Some(slot) = out.slot
            && out.keeps_topics_balanced(&back)
        {
            model.swap(slot, to, back.slot, reason);
        }
    }
    model.steps != steps
}

/// Returns the slots that may move. Slots that narrow the gap most, or widen it least, are first.
fn sorted_candidates(model: &Model<'_>, scale: &Scale, from: usize, to: usize) -> Vec<SwapCandidate> {
    let gap = scale.gap(model, from, to);
    let slots = model.candidates(from, to).filter(|&slot| !model.partition_of(slot).pinned);
    let mut candidates: Vec<_> = slots.map(|slot| scale.candidate(model, slot, to)).collect();
    let effect = |candidate: &SwapCandidate| candidate.weight[0] * gap[0] + candidate.weight[1] * gap[1];
    candidates.sort_unstable_by(|a, b| effect(b).total_cmp(&effect(a)).then(a.slot.cmp(&b.slot)));
    candidates
}
