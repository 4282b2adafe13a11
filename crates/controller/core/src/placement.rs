//! Places replicas by the rules of Kafka's `StripedReplicaPlacer`. Racks take turns, and so do the brokers of
//! each rack. The start is random, so that small topics do not all begin on one broker.
//!
//! Each partition starts at the next rack, and in each rack at the next broker. Once every active broker has
//! had its turn, racks and brokers are shuffled, so that the same replica sets do not repeat. Within a rack,
//! fenced brokers come after active ones. A fenced broker never becomes the leader.

use std::{collections::BTreeMap, sync::Arc};

use ottla_types::NodeId;

/// A broker that may get replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsableBroker {
    /// Node id.
    pub id: NodeId,
    /// Rack. Brokers without a rack count as one more rack.
    pub rack: Option<Arc<str>>,
    /// True if the broker is fenced. A fenced broker gets a replica only if its rack has no active broker
    /// left, and never becomes the leader.
    pub fenced: bool,
}

/// Number of partitions and replicas to place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlacementSpec {
    /// Number of partitions.
    pub partitions: i32,
    /// Replicas per partition.
    pub replication_factor: i16,
}

/// Chooses brokers for the replicas of each partition. The first of each list is the preferred leader.
///
/// # Errors
/// Kafka's message for INVALID_REPLICATION_FACTOR: too few brokers, or none active.
pub fn place(
    brokers: &[UsableBroker],
    spec: PlacementSpec,
    rng: &mut dyn FnMut() -> u64,
) -> Result<Vec<Vec<NodeId>>, String> {
    let factor = usize::try_from(spec.replication_factor).unwrap_or(0);
    if factor == 0 {
        return Err(format!(
            "Invalid replication factor {}: the replication factor must be positive.",
            spec.replication_factor
        ));
    }
    let active = brokers.iter().filter(|broker| !broker.fenced).count();
    if active == 0 {
        return Err("All brokers are currently fenced.".into());
    }
    if factor > brokers.len() {
        return Err(format!(
            "The target replication factor of {factor} cannot be reached because only {} broker(s) are registered or \
             some brokers have all their log directories cordoned.",
            brokers.len()
        ));
    }
    let mut stripes = Stripes::new(brokers, active, rng);
    let partitions = usize::try_from(spec.partitions).unwrap_or(0);
    Ok((0..partitions).map(|_| stripes.replicas(factor, rng)).collect())
}

/// Returns a random number below `bound`. The small bias of the modulo does not matter here.
fn random_below(bound: usize, rng: &mut dyn FnMut() -> u64) -> usize {
    usize::try_from(rng() % bound.max(1) as u64).expect("smaller than a usize")
}

/// Shuffles items evenly (Fisher-Yates).
fn shuffle<T>(items: &mut [T], rng: &mut dyn FnMut() -> u64) {
    for last in (1..items.len()).rev() {
        items.swap(last, random_below(last + 1, rng));
    }
}

/// Yields brokers round-robin, each at most once per partition. Each partition starts one broker later than
/// the previous one.
#[derive(Default)]
struct Ring {
    ids: Vec<NodeId>,
    start: usize,
    yielded: usize,
    partition: usize,
}

impl Ring {
    /// Returns the next broker for a partition; `None` if the partition has all of them.
    fn next(&mut self, partition: usize) -> Option<NodeId> {
        if self.ids.is_empty() {
            return None;
        }
        if self.partition != partition {
            self.partition = partition;
            self.yielded = 0;
            self.start = (self.start + 1) % self.ids.len();
        }
        if self.yielded >= self.ids.len() {
            return None;
        }
        self.yielded += 1;
        Some(self.ids[(self.yielded - 1 + self.start) % self.ids.len()])
    }
}

#[derive(Default)]
struct Rack {
    active: Ring,
    fenced: Ring,
}

/// State of the placement, from one partition to the next.
struct Stripes {
    racks: Vec<Rack>,
    active: usize,
    start: usize,
    /// Partitions placed since the last shuffle.
    partition: usize,
}

impl Stripes {
    fn new(brokers: &[UsableBroker], active: usize, rng: &mut dyn FnMut() -> u64) -> Self {
        debug_assert!(active > 0, "some rack has an active broker");
        let mut by_rack: BTreeMap<Option<&str>, Rack> = BTreeMap::new();
        for broker in brokers {
            let rack = by_rack.entry(broker.rack.as_deref()).or_default();
            let ring = if broker.fenced { &mut rack.fenced } else { &mut rack.active };
            ring.ids.push(broker.id);
        }
        let mut racks: Vec<Rack> = by_rack.into_values().collect();
        for ring in racks.iter_mut().flat_map(|rack| [&mut rack.fenced, &mut rack.active]) {
            ring.ids.sort_unstable();
            ring.start = random_below(ring.ids.len(), rng);
        }
        let start = random_below(racks.len(), rng);
        Self { racks, active, start, partition: 0 }
    }

    /// Chooses the brokers of one partition. The leader comes from the first rack that has an active broker.
    fn replicas(&mut self, factor: usize, rng: &mut dyn FnMut() -> u64) -> Vec<NodeId> {
        if self.partition == self.active && self.active > 1 {
            self.shuffle(rng);
        }
        let count = self.racks.len();
        let mut chosen = Vec::with_capacity(factor);
        let mut leader_rack = self.start;
        // This loop ends, because the caller has checked that some rack has an active broker.
        while chosen.is_empty() {
            chosen.extend(self.racks[leader_rack].active.next(self.partition));
            if chosen.is_empty() {
                leader_rack = (leader_rack + 1) % count;
            }
        }
        let mut at = self.start;
        // The leader's rack has had its turn for this partition.
        let mut skip = Some(leader_rack);
        while chosen.len() < factor {
            if skip == Some(at) {
                skip = None;
            } else {
                let rack = &mut self.racks[at];
                let next = rack.active.next(self.partition);
                chosen.extend(next.or_else(|| rack.fenced.next(self.partition)));
            }
            at = (at + 1) % count;
        }
        debug_assert!((1..factor).all(|at| !chosen[..at].contains(&chosen[at])), "the replicas are distinct");
        self.partition += 1;
        self.start = (self.start + 1) % count;
        chosen
    }

    /// Shuffles racks and brokers, once every active broker has had its turn.
    fn shuffle(&mut self, rng: &mut dyn FnMut() -> u64) {
        shuffle(&mut self.racks, rng);
        for ring in self.racks.iter_mut().flat_map(|rack| [&mut rack.fenced, &mut rack.active]) {
            shuffle(&mut ring.ids, rng);
        }
        self.partition = 0;
    }
}

#[cfg(test)]
#[path = "placement_tests.rs"]
mod tests;
