//! Measures plans for 100,000 partitions: `cargo run --release -p ottla-balancer-core --example large_plan`.
//!
//! The bytes moved are compared with a lower bound: the bytes on leaving brokers, plus an average share for
//! each new broker. Racks can make these shares smaller, so the ratio can be below 1.
#![expect(clippy::disallowed_methods, reason = "a measurement needs a clock")]

#[expect(dead_code, reason = "the tests use the rest")]
#[path = "../tests/it/world.rs"]
mod world;

use std::time::Instant;

use ottla_balancer_core::{Cluster, Goals, plan};
use world::{MIB, Rng, add_topic, apply, broker, bytes_on};

/// Returns `old` brokers with 2,000 topics, and empty brokers up to `all`.
fn cluster(old: i32, all: i32, racks: i32, size: fn(&mut Rng) -> u64) -> Cluster {
    let brokers = |ids: std::ops::Range<i32>| ids.map(|id| broker(id, Some(id % racks), 4));
    let mut cluster = Cluster { brokers: brokers(0..old).collect(), topics: Vec::new() };
    let mut dice = Rng(1);
    for topic in 0..2000 {
        let start = dice.below(1000);
        let typical = size(&mut dice);
        add_topic(&mut cluster, [10, 30, 60, 100][topic % 4], 3, start, || {
            let bytes = (typical + size(&mut dice)) / 2;
            (bytes, bytes / 10_000)
        });
    }
    cluster.brokers.extend(brokers(old..all));
    cluster
}

fn measure(what: &str, cluster: &Cluster, goals: &Goals) {
    let start = Instant::now();
    let planned = plan(cluster, goals);
    let took = start.elapsed();
    let staying: Vec<_> = cluster.brokers.iter().filter(|one| !goals.leaving.contains(&one.id)).collect();
    let share = cluster.partitions().map(|(_, one)| 3 * one.bytes).sum::<u64>() / staying.len() as u64;
    let held = |id| bytes_on(cluster, id);
    let bound: u64 = staying.iter().filter(|one| held(one.id) == 0).map(|_| share).sum::<u64>()
        + goals.leaving.iter().map(|&id| held(id)).sum::<u64>();
    let moved: u64 = planned.moves.iter().map(|one| one.bytes).sum();
    let after = apply(cluster, &planned);
    let start = Instant::now();
    let again = plan(&after, goals).moves.len();
    println!(
        "{what:<36} {took:>8.2?} {:>6} moves  moved/bound {:>5.3}  again: {again} moves in {:.0?}",
        planned.moves.len(),
        moved as f64 / bound as f64,
        start.elapsed()
    );
}

fn main() {
    let equal: fn(&mut Rng) -> u64 = |_| 100 * MIB;
    let unequal: fn(&mut Rng) -> u64 = |dice| MIB << dice.below(11);
    for (sizes, size) in [("equal", equal), ("unequal", unequal)] {
        for racks in [1, 3, 5] {
            let what = |case| format!("{case}, {sizes} sizes, {racks} racks");
            // Topics start at random brokers, which leaves some imbalance. It is removed first, so that it
            // does not count toward the cost of a scenario.
            let settled = |old, all| {
                let mut cluster = cluster(old, all, racks, size);
                let new = cluster.brokers.split_off(old as usize);
                let mut cluster = apply(&cluster, &plan(&cluster, &Goals::default()));
                cluster.brokers.extend(new);
                cluster
            };
            measure(&what("join"), &settled(99, 100), &Goals::default());
            measure(&what("drain"), &settled(100, 100), &Goals { leaving: [7].into(), ..Goals::default() });
            measure(&what("doubling"), &settled(50, 100), &Goals::default());
        }
    }
}
