//! Random clusters.

use ottla_balancer_core::{Cluster, Goals};

use crate::world::{MIB, Rng, add_placed, broker};

/// Returns healthy brokers with replicas at random places. `load` returns bytes and traffic.
pub(crate) fn healthy(dice: &mut Rng, racks: usize, mut load: impl FnMut(&mut Rng) -> (u64, u64)) -> Cluster {
    let count = 2 + dice.below(6);
    let dirs = dice.pick(&[1, 1, 2, 3]);
    let mut cluster = Cluster::default();
    for id in 0..count {
        let rack = (racks > 0).then(|| if id < racks { id } else { dice.below(racks) } as i32);
        cluster.brokers.push(broker(id as i32, rack, dirs));
    }
    let usual = 1 + dice.below(count.min(4));
    let mixed = dice.one_in(2);
    let most = dice.pick(&[1, 6, 30]);
    for _ in 0..1 + dice.below(if most == 1 { 40 } else { 8 }) {
        let factor = if mixed { 1 + dice.below(count.min(4)) } else { usual };
        // Some topics are older than the last brokers.
        let known = if dice.one_in(3) { factor + dice.below(count - factor + 1) } else { count };
        let placed = (0..1 + dice.below(most)).map(|_| {
            let mut ids: Vec<_> = (0..known as i32).collect();
            let (bytes, traffic) = load(dice);
            ((0..factor).map(|_| ids.swap_remove(dice.below(ids.len()))).collect(), bytes, traffic)
        });
        add_placed(&mut cluster, placed);
    }
    cluster
}

pub(crate) fn unequal(dice: &mut Rng) -> (u64, u64) {
    let bytes = (MIB << dice.below(11)) * dice.below(8) as u64;
    (bytes, if dice.one_in(2) { 0 } else { 10_000 << dice.below(10) })
}

/// Shrinks the disks, so that some are above the limit and others near it. All have different sizes.
pub(crate) fn tighten_disks(dice: &mut Rng, cluster: &mut Cluster) {
    for (at, dir) in cluster.brokers.iter_mut().flat_map(|broker| &mut broker.dirs).enumerate() {
        let used = dir.total_bytes - dir.free_bytes + 1000 * MIB;
        dir.total_bytes = used * 100 / dice.pick(&[10, 30, 50, 70, 80, 84, 90, 99]) / MIB * MIB + at as u64;
        dir.free_bytes = dir.total_bytes - used;
    }
}

/// Returns a cluster with failures, cordons and running moves, and goals for it.
pub(crate) fn troubled(dice: &mut Rng, tight: bool) -> (Cluster, Goals) {
    let racks = dice.below(5);
    let mut cluster = healthy(dice, racks, unequal);
    if tight {
        tighten_disks(dice, &mut cluster);
    }
    let mut goals = Goals { only_leaving: dice.one_in(5), ..Goals::default() };
    for broker in &mut cluster.brokers {
        goals.leaving.extend(dice.one_in(7).then_some(broker.id));
        broker.dirs.iter_mut().for_each(|dir| dir.cordoned = dice.one_in(10));
        if dice.one_in(10) {
            broker.running = false;
            broker.dirs = Vec::new();
        }
    }
    for topic in &mut cluster.topics {
        for partition in &mut topic.partitions {
            goals.pinned.extend(dice.one_in(5).then_some((topic.id, partition.index)));
            for replica in &mut partition.replicas {
                let running = cluster.brokers[replica.broker as usize].running;
                replica.in_sync = running && !dice.one_in(20);
                replica.dir = if running { replica.dir } else { None };
            }
            let in_sync: Vec<_> = partition.replicas.iter().filter(|one| one.in_sync).collect();
            let at = if dice.one_in(10) { in_sync.len().saturating_sub(1) } else { 0 };
            partition.leader = in_sync.get(at).map_or(-1, |one| one.broker);
            if let [.., added, removed] = partition.replicas[..]
                && dice.one_in(30)
            {
                partition.adding = vec![added.broker];
                partition.removing = vec![removed.broker];
            }
        }
    }
    (cluster, goals)
}

/// Changes each partition's bytes and traffic by up to 3 %.
pub(crate) fn drift(dice: &mut Rng, cluster: &mut Cluster) {
    for partition in cluster.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        partition.bytes = partition.bytes * (97 + dice.below(7) as u64) / 100;
        partition.traffic = partition.traffic * (97 + dice.below(7) as u64) / 100;
        for replica in &mut partition.replicas {
            if let Some(at) = replica.dir {
                let dir = &mut cluster.brokers[replica.broker as usize].dirs[at];
                dir.free_bytes = (dir.free_bytes + replica.bytes).saturating_sub(partition.bytes);
            }
            replica.bytes = partition.bytes;
        }
    }
}
