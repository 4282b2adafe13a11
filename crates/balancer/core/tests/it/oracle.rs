//! Counts and bounds, computed from the cluster alone.

use std::collections::BTreeMap;

use ottla_balancer_core::{Broker, Cluster, Dir, Goals, Partition, Topic};

pub(crate) fn accepts(broker: &Broker, goals: &Goals) -> bool {
    broker.running
        && !goals.leaving.contains(&broker.id)
        && broker.dirs.iter().any(|d| !d.cordoned && !d.offline)
}

/// Returns the number of a partition's replicas on brokers that are leaving or cordoned.
pub(crate) fn closed(cluster: &Cluster, goals: &Goals, partition: &Partition) -> usize {
    let brokers = partition.brokers().map(|id| &cluster.brokers[id as usize]);
    brokers.filter(|one| goals.leaving.contains(&one.id) || (one.running && !accepts(one, goals))).count()
}

/// Returns a sum over the replicas of each broker.
pub(crate) fn sums(cluster: &Cluster, value: impl Fn(&Partition, i32) -> u64) -> Vec<u64> {
    let mut sums = vec![0; cluster.brokers.len()];
    for (_, partition) in cluster.partitions() {
        partition.brokers().for_each(|id| sums[id as usize] += value(partition, id));
    }
    sums
}

pub(crate) fn replicas(cluster: &Cluster) -> Vec<u64> {
    sums(cluster, |_, _| 1)
}

pub(crate) fn leaders(cluster: &Cluster) -> Vec<u64> {
    sums(cluster, |partition, id| u64::from(partition.leader == id))
}

pub(crate) fn spread(values: &[u64]) -> u64 {
    values.iter().max().unwrap() - values.iter().min().unwrap()
}

/// Returns the difference in replicas between brokers, for each topic.
pub(crate) fn topic_spreads(cluster: &Cluster) -> impl Iterator<Item = u64> {
    let alone = |topic: &Topic| Cluster { brokers: cluster.brokers.clone(), topics: vec![topic.clone()] };
    cluster.topics.iter().map(move |topic| spread(&replicas(&alone(topic))))
}

/// Returns the bytes by which a log directory is above its limit.
pub(crate) fn above_limit(dir: &Dir, goals: &Goals) -> i64 {
    let limit = dir.total_bytes * u64::from(goals.disk_limit_percent) / 100;
    dir.total_bytes.wrapping_sub(dir.free_bytes) as i64 - limit as i64
}

/// Returns the sum of the squared numbers of replicas in each rack. It is lowest for an even spread.
pub(crate) fn crowding(cluster: &Cluster, brokers: &[i32]) -> usize {
    let mut racks = BTreeMap::new();
    brokers.iter().for_each(|&id| *racks.entry(&cluster.brokers[id as usize].rack).or_insert(0) += 1);
    racks.values().map(|count| count * count).sum()
}

/// Returns all sets of `factor` accepting brokers that are spread best over racks.
pub(crate) fn best_sets(cluster: &Cluster, goals: &Goals, factor: usize) -> Vec<Vec<i32>> {
    let ids: Vec<_> = cluster.brokers.iter().filter(|one| accepts(one, goals)).map(|one| one.id).collect();
    let masks = (0..1_u32 << ids.len()).filter(|mask| mask.count_ones() as usize == factor);
    let set = |mask: u32| (0..ids.len()).filter(|at| mask >> at & 1 == 1).map(|at| ids[at]).collect();
    let mut sets: Vec<Vec<_>> = masks.map(set).collect();
    let best = sets.iter().map(|set| crowding(cluster, set)).min();
    sets.retain(|set| Some(crowding(cluster, set)) == best);
    sets
}

/// A flow network whose edges have a capacity of 1, each as start, end and cost. A used edge is reversed.
struct Network(Vec<(usize, usize, i64)>);

impl Network {
    /// Sends one unit along the cheapest path to vertex 0, which is found with Bellman-Ford. Returns the
    /// cost.
    fn send(&mut self, start: usize, vertices: usize) -> i64 {
        let mut best = vec![None; vertices];
        best[start] = Some((0, 0));
        let mut changed = true;
        while std::mem::take(&mut changed) {
            for (edge, &(from, to, cost)) in self.0.iter().enumerate() {
                if let Some((sum, _)) = best[from]
                    && best[to].is_none_or(|(known, _)| sum + cost < known)
                {
                    best[to] = Some((sum + cost, edge));
                    changed = true;
                }
            }
        }
        let mut at = 0;
        while at != start {
            let edge = &mut self.0[best[at].unwrap().1];
            *edge = (edge.1, edge.0, -edge.2);
            at = edge.1;
        }
        best[0].unwrap().0
    }
}

/// Returns the lowest sum of squared replica counts that racks allow, and the fewest copies that reach it.
/// It solves a minimum-cost flow from partitions through racks to brokers.
pub(crate) fn optimum(cluster: &Cluster) -> (u64, u64) {
    const UNEVEN: i64 = 1 << 16;
    const SAME_RACK: i64 = 1 << 40;
    let mut network = Network(Vec::new());
    let mut vertices = 1 + cluster.brokers.len();
    let mut cost = 0;
    for (number, (_, partition)) in (0..).zip(cluster.partitions()) {
        let start = vertices;
        let mut racks = BTreeMap::new();
        for broker in &cluster.brokers {
            let next = start + 1 + racks.len();
            let (rack, members) = racks.entry(&broker.rack).or_insert((next, 0));
            let vertex = 1 + broker.id as usize;
            network.0.push((start, *rack, *members * SAME_RACK));
            network.0.push((*rack, vertex, i64::from(partition.replica(broker.id).is_none())));
            network.0.push((vertex, 0, (2 * number + 1) * UNEVEN));
            *members += 1;
        }
        vertices += 1 + racks.len();
        partition.replicas.iter().for_each(|_| cost += network.send(start, vertices));
    }
    ((cost % SAME_RACK / UNEVEN) as u64, (cost % UNEVEN) as u64)
}
