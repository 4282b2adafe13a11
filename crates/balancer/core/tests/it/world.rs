//! Builds clusters, and carries out plans. It shares no code with the planner.

use std::collections::BTreeSet;

use ottla_balancer_core::{Broker, Cluster, Dir, Partition, Plan, Replica, ThrottledReplicas, Topic};
use ottla_types::TopicId;

pub(crate) const MIB: u64 = 1 << 20;

/// Random numbers from a seed (SplitMix64).
pub(crate) struct Rng(pub(crate) u64);

impl Rng {
    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((mixed ^ (mixed >> 31)) % end as u64) as usize
    }

    pub(crate) fn one_in(&mut self, cases: usize) -> bool {
        self.below(cases) == 0
    }

    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

/// Returns a running broker with huge disks of different sizes.
pub(crate) fn broker(id: i32, rack: Option<i32>, dirs: usize) -> Broker {
    let dir = |at| {
        let total_bytes = (1 << 50) + at as u64;
        Dir { path: format!("/data{at}"), total_bytes, free_bytes: total_bytes, ..Dir::default() }
    };
    let rack = rack.map(|rack| format!("rack{rack}"));
    Broker { id, rack, running: true, dirs: (0..dirs).map(dir).collect(), ..Broker::default() }
}

/// Adds a topic. Each partition is given as its brokers, its bytes and its traffic. A broker's id must equal
/// its index.
pub(crate) fn add_placed(cluster: &mut Cluster, placed: impl IntoIterator<Item = (Vec<i32>, u64, u64)>) {
    let number = cluster.topics.len();
    let mut partitions = Vec::new();
    let mut turns = vec![number; cluster.brokers.len()];
    for (index, (brokers, bytes, traffic)) in (0..).zip(placed) {
        let replicas = brokers.iter().map(|&broker| {
            let dirs = &mut cluster.brokers[broker as usize].dirs;
            turns[broker as usize] += 1;
            let dir = turns[broker as usize] % dirs.len();
            dirs[dir].free_bytes -= bytes;
            Replica { broker, in_sync: true, dir: Some(dir), bytes, future: None }
        });
        let leader = brokers[0];
        let replicas = replicas.collect();
        partitions.push(Partition { index, leader, replicas, bytes, traffic, ..Partition::default() });
    }
    let mut id = TopicId::ZERO;
    id.0 = (number as u128 + 2).to_be_bytes().to_vec().try_into().unwrap();
    let name = format!("topic{number:05}").into();
    cluster.topics.push(Topic {
        name,
        id,
        min_in_sync: 1,
        throttled: ThrottledReplicas::default(),
        partitions,
    });
}

/// Adds a topic in stripes over all brokers, much as Kafka does. `load` returns bytes and traffic.
pub(crate) fn add_topic(
    cluster: &mut Cluster,
    partitions: usize,
    factor: usize,
    start: usize,
    mut load: impl FnMut() -> (u64, u64),
) {
    let brokers = cluster.brokers.len();
    let placed = (0..partitions).map(|index| {
        let (bytes, traffic) = load();
        ((0..factor).map(|at| ((start + index + at) % brokers) as i32).collect(), bytes, traffic)
    });
    add_placed(cluster, placed);
}

pub(crate) fn bytes_on(cluster: &Cluster, id: i32) -> u64 {
    cluster.partitions().filter(|(_, one)| one.replica(id).is_some()).map(|(_, one)| one.bytes).sum()
}

/// Returns the cluster after all moves. Panics if a move is not possible, or states wrong bytes.
pub(crate) fn apply(before: &Cluster, plan: &Plan) -> Cluster {
    let mut cluster = before.clone();
    let mut seen = BTreeSet::new();
    assert!(plan.moves.is_sorted_by_key(|one| one.reason));
    for one in &plan.moves {
        assert!(seen.insert((one.topic_id, one.index)), "second move: {one:?}");
        let topic = cluster.topics.binary_search_by_key(&one.topic_id, |topic| topic.id).unwrap();
        let partition = &mut cluster.topics[topic].partitions[one.index as usize];
        assert_eq!(one.from, partition.brokers().collect::<Vec<_>>());
        assert_eq!(one.to.iter().collect::<BTreeSet<_>>().len(), one.from.len(), "{one:?}");
        assert_eq!(one.to.len(), one.from.len());
        let is_cordoned = |id: &i32| before.brokers[*id as usize].is_cordoned();
        assert!(one.from == one.to || !one.to.iter().any(is_cordoned), "the controller refuses {one:?}");
        let old = std::mem::take(&mut partition.replicas);
        let mut copied = 0;
        for &id in &one.to {
            let kept = old.iter().find(|replica| replica.broker == id);
            let path = one.dirs.iter().find(|(broker, _)| *broker == id).map(|(_, path)| path);
            if let (Some(kept), None) = (kept, path) {
                partition.replicas.push(*kept);
                continue;
            }
            let broker = &mut cluster.brokers[id as usize];
            assert!(broker.running && (path.is_some() || broker.dirs.len() == 1), "{one:?}");
            let at = path.map_or(0, |path| broker.dirs.iter().position(|dir| dir.path == *path).unwrap());
            let dir = &mut broker.dirs[at];
            assert!(!dir.cordoned && !dir.offline && kept.is_none_or(|kept| kept.dir != Some(at)), "{one:?}");
            dir.free_bytes = dir.free_bytes.wrapping_sub(partition.bytes);
            copied += partition.bytes;
            let in_sync = kept.is_none_or(|kept| kept.in_sync);
            let bytes = partition.bytes;
            partition.replicas.push(Replica { broker: id, in_sync, dir: Some(at), bytes, future: None });
        }
        for gone in old.iter().filter(|replica| !partition.replicas.contains(replica)) {
            if let Some(dir) = gone.dir.map(|at| &mut cluster.brokers[gone.broker as usize].dirs[at]) {
                dir.free_bytes = dir.free_bytes.wrapping_add(gone.bytes);
            }
        }
        assert_eq!(copied, one.bytes, "{one:?}");
        if partition.replicas[0].in_sync {
            partition.leader = one.to[0];
        } else {
            assert!(one.from == one.to && !one.dirs.is_empty(), "{one:?}");
        }
    }
    cluster
}
