//! Tests the planner with inconsistent and extreme input.

use ottla_balancer_core::plan;

use crate::{properties::for_seeds, random::troubled, world::Rng};

fn size(dice: &mut Rng) -> u64 {
    dice.pick(&[0, 1, 1 << 53, u64::MAX / 2, u64::MAX])
}

fn id(dice: &mut Rng) -> i32 {
    dice.pick(&[i32::MIN, -1, 0, 1, 2, 99, i32::MAX])
}

#[test]
fn keeps_replication_factors_when_input_is_absurd() {
    for_seeds(|dice| {
        let (mut cluster, mut goals) = troubled(dice, true);
        goals.disk_limit_percent = dice.pick(&[0, 85, 100, 255]);
        goals.leaving.insert(id(dice));
        for dir in cluster.brokers.iter_mut().flat_map(|broker| &mut broker.dirs) {
            if dice.one_in(2) {
                dir.total_bytes = size(dice);
                dir.free_bytes = size(dice);
                dir.offline = dice.one_in(5);
            }
        }
        match dice.below(10) {
            0 => cluster.brokers.clear(),
            1 => cluster.brokers.reverse(),
            2 => cluster.brokers[0].id = id(dice),
            _ => {}
        }
        for partition in cluster.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            match dice.below(20) {
                0 => partition.replicas.clear(),
                1 => partition.replicas.push(partition.replicas[0]),
                2 => partition.replicas[0].broker = id(dice),
                3 => partition.replicas[0].dir = dice.pick(&[None, Some(usize::MAX)]),
                4 => partition.replicas[0].future = Some((dice.pick(&[0, usize::MAX]), size(dice))),
                5 => partition.replicas[0].bytes = size(dice),
                6 => partition.leader = id(dice),
                7 => partition.removing = partition.brokers().collect(),
                8 => partition.adding = vec![id(dice)],
                9 | 10 => {
                    partition.bytes = size(dice);
                    partition.traffic = size(dice);
                }
                _ => {}
            }
        }
        for one in plan(&cluster, &goals).moves {
            let mut to = one.to.clone();
            to.sort_unstable();
            to.dedup();
            assert_eq!((to.len(), one.to.len()), (one.from.len(), one.from.len()), "{one:?}");
        }
    });
}
