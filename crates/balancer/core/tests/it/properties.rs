//! The planner's rules, on random clusters.

use std::collections::BTreeSet;

use ottla_balancer_core::{Cluster, Goals, Partition, Problem, Reason, plan};

use crate::{
    oracle::{self, above_limit, accepts, crowding, leaders, replicas, spread},
    random::{drift, healthy, troubled, unequal},
    size::sized,
    world::{MIB, Rng, add_placed, apply, broker, bytes_on},
};

/// Runs a check with many seeds. The output of a failed test ends with the seed.
pub(crate) fn for_seeds(mut check: impl FnMut(&mut Rng)) {
    for seed in 0..sized(200, 5000) {
        println!("seed {seed}");
        check(&mut Rng(seed));
    }
}

fn balanced(cluster: &Cluster) -> Cluster {
    apply(cluster, &plan(cluster, &Goals::default()))
}

/// Returns the racks, and the replicas of each topic.
fn layout(cluster: &Cluster) -> String {
    let racks: Vec<_> = cluster.brokers.iter().map(|one| one.rack.as_deref().unwrap_or("")).collect();
    let topics = cluster
        .topics
        .iter()
        .map(|topic| topic.partitions.iter().map(|one| one.brokers().collect()).collect());
    format!("{racks:?} {:?}", topics.collect::<Vec<Vec<Vec<_>>>>())
}

fn is_stuck(partition: &Partition) -> bool {
    partition.leader < 0 || partition.is_moving()
}

#[test]
fn moves_only_allowed_replicas_when_troubled() {
    for_seeds(|dice| {
        let tight = dice.one_in(2);
        let (cluster, goals) = troubled(dice, tight);
        let planned = plan(&cluster, &goals);
        assert_eq!(planned, plan(&cluster, &goals));
        let is_down = |id: &i32| !cluster.brokers[*id as usize].running && !goals.leaving.contains(id);
        for one in &planned.moves {
            assert!(!is_stuck(cluster.partition(&one.topic, one.index).unwrap().1), "{one:?}");
            for id in one.to.iter().filter(|id| !one.from.contains(id)) {
                assert!(accepts(&cluster.brokers[*id as usize], &goals), "{one:?}");
            }
            let leaves = |id: &i32| goals.leaving.contains(id);
            // A drain keeps a dead broker only if it has used all others.
            let uses_all = cluster.brokers.iter().all(|it| !accepts(it, &goals) || one.to.contains(&it.id));
            let may_stay = |id| goals.only_leaving && !cluster.is_running(id) && (tight || uses_all);
            assert!(one.from == one.to || one.to.iter().all(|id| !leaves(id) || may_stay(*id)), "{one:?}");
            for id in one.from.iter().filter(|id| !one.to.contains(id)) {
                let must_go = !accepts(&cluster.brokers[*id as usize], &goals) && one.from.iter().any(leaves);
                assert!(!is_down(id) && (must_go || !goals.only_leaving), "{one:?}");
            }
            assert!(!goals.only_leaving || one.dirs.iter().all(|(id, _)| !one.from.contains(id)), "{one:?}");
            assert!(one.reason <= Reason::Disk || !one.from.iter().any(is_down), "{one:?}");
            let is_weight = matches!(one.reason, Reason::Bytes | Reason::Traffic);
            assert!(!is_weight || !goals.pinned.contains(&(one.topic_id, one.index)), "{one:?}");
        }
    });
}

#[test]
fn moves_no_replica_between_dirs_when_its_dir_is_unknown() {
    for_seeds(|dice| {
        let racks = dice.below(4);
        let mut cluster = healthy(dice, racks, unequal);
        for partition in cluster.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition
                .replicas
                .iter_mut()
                .for_each(|one| one.dir = one.dir.and_then(|dir| dice.one_in(2).then_some(dir)));
        }
        for one in plan(&cluster, &Goals::default()).moves {
            let (_, partition) = cluster.partition(&one.topic, one.index).unwrap();
            let mut staying = one.dirs.iter().filter_map(|(id, _)| partition.replica(*id));
            assert!(staying.all(|replica| replica.dir.is_some()), "{one:?}");
        }
    });
}

#[test]
fn empties_leaving_and_cordoned_when_others_have_room() {
    for_seeds(|dice| {
        let (cluster, goals) = troubled(dice, false);
        let planned = plan(&cluster, &goals);
        let after = apply(&cluster, &planned);
        let open: Vec<_> = after.brokers.iter().filter(|one| accepts(one, &goals)).collect();
        for (_, partition) in after.partitions().filter(|(_, one)| !is_stuck(one)) {
            for replica in &partition.replicas {
                let cordoned =
                    replica.dir.is_some_and(|at| after.brokers[replica.broker as usize].dirs[at].cordoned);
                if goals.leaving.contains(&replica.broker) || (cordoned && !goals.only_leaving) {
                    assert!(open.iter().all(|one| one.id != replica.broker));
                    let free = open.iter().filter(|one| partition.replica(one.id).is_none());
                    assert!(free.count() < oracle::closed(&after, &goals, partition), "{partition:?}");
                    assert!(planned.problems.iter().any(|one| matches!(one, Problem::TooFewBrokers { .. })));
                }
            }
        }
    });
}

#[test]
fn spreads_each_partition_best_when_racks_are_set() {
    for_seeds(|dice| {
        let racks = 2 + dice.below(4);
        let cluster = healthy(dice, racks, unequal);
        let goals = Goals { leaving: [dice.below(12) as i32].into(), ..Goals::default() };
        let after = apply(&cluster, &plan(&cluster, &goals));
        for (_, partition) in after.partitions() {
            let brokers: Vec<_> = partition.brokers().collect();
            if let Some(best) = oracle::best_sets(&after, &goals, brokers.len()).first() {
                assert_eq!(crowding(&after, &brokers), crowding(&after, best), "{partition:?}");
            }
        }
    });
}

#[test]
fn respects_and_restores_limits_when_disks_are_tight() {
    for_seeds(|dice| {
        let (mut cluster, goals) = troubled(dice, true);
        for partition in cluster.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.adding = Vec::new();
            partition.removing = Vec::new();
        }
        let planned = plan(&cluster, &goals);
        let after = apply(&cluster, &planned);
        for one in &planned.moves {
            let [old, new] =
                [&cluster, &after].map(|all| &all.partition(&one.topic, one.index).unwrap().1.replicas);
            for replica in new.iter().filter(|replica| !old.contains(replica)) {
                let dir = &after.brokers[replica.broker as usize].dirs[replica.dir.unwrap()];
                assert!(above_limit(dir, &goals) <= 0, "{one:?}");
            }
        }
        for (_, partition) in after.partitions().filter(|(_, one)| !is_stuck(one) && one.bytes > 0) {
            for replica in partition.replicas.iter().filter(|one| one.dir.is_some() && !goals.only_leaving) {
                let home = &after.brokers[replica.broker as usize];
                let dir = &home.dirs[replica.dir.unwrap()];
                if above_limit(dir, &goals) <= 0 {
                    continue;
                }
                let problem = Problem::DiskAboveLimit { broker: home.id, path: dir.path.clone() };
                assert!(planned.problems.contains(&problem));
                let near = after.brokers.iter().filter(|one| one.rack == home.rack && accepts(one, &goals));
                let may_move = oracle::closed(&after, &goals, partition) == 0;
                let free =
                    near.filter(|one| one.id == home.id || may_move && partition.replica(one.id).is_none());
                for other in free.flat_map(|one| &one.dirs).filter(|other| !other.cordoned) {
                    assert!(above_limit(other, &goals) + partition.bytes as i64 > 0, "{partition:?}");
                }
            }
        }
    });
}

#[test]
fn evens_counts_with_few_copies_when_a_broker_joins() {
    let mut all_bytes = 0;
    let mut all_bounds = 0;
    for_seeds(|dice| {
        let racks = dice.pick(&[0, 0, 2, 3, 4]);
        let bytes = dice.pick(&[0, 1000, 1000 * MIB]);
        let mut cluster = balanced(&healthy(dice, racks, |_| (bytes, bytes / 1000)));
        let was_crowded = oracle::topic_spreads(&cluster).any(|spread| spread > 4);
        let rack = (racks > 0).then(|| dice.below(racks) as i32);
        cluster.brokers.push(broker(cluster.brokers.len() as i32, rack, cluster.brokers[0].dirs.len()));
        let planned = plan(&cluster, &Goals::default());
        let after = apply(&cluster, &planned);
        let counts = replicas(&after);
        let (squares, copies) = oracle::optimum(&cluster);
        assert_eq!(counts.iter().map(|count| count * count).sum::<u64>(), squares);
        assert!(racks > 0 || spread(&counts) <= 1);
        let mixed =
            cluster.partitions().map(|(_, one)| one.replicas.len()).collect::<BTreeSet<_>>().len() > 1;
        // Racks can fill some brokers with followers. Then the others hold, and lead, all single replicas.
        let singles = oracle::sums(&after, |one, _| u64::from(one.replicas.len() == 1));
        let racks_forbid = racks > 0 && singles.iter().max() == leaders(&after).iter().max();
        assert!(racks_forbid || spread(&leaders(&after)) <= 1, "{}", layout(&after));
        // The bound ignores log directories. It also ignores leader balancing, which needs copies only if
        // replication factors are mixed.
        let bounded = planned.moves.iter().filter(|one| !mixed || one.reason != Reason::Leaders);
        let moved: usize = bounded.map(|one| one.to.iter().filter(|id| !one.from.contains(id)).count()).sum();
        // With racks, the fewest copies can leave a topic crowded. Then only the total below is checked.
        let may_crowd = racks > 0 && (mixed || was_crowded);
        assert!(may_crowd || moved as u64 * 10 <= copies * 11, "{}\n{}", layout(&cluster), layout(&after));
        all_bytes += planned.moves.iter().map(|one| one.bytes).sum::<u64>();
        all_bounds += copies * bytes;
    });
    assert!(all_bytes * 100 <= all_bounds * 102, "{all_bytes} bytes instead of {all_bounds}");
}

#[test]
fn evens_bytes_and_traffic_when_partitions_are_many() {
    for_seeds(|dice| {
        let brokers = 3 + dice.below(4) as i32;
        let mut cluster = Cluster::default();
        cluster.brokers.extend((0..brokers).map(|id| broker(id, None, 1)));
        let heavy = dice.below(3) as i32;
        let busy = dice.below(3) as i32;
        for _ in 0..3 {
            let placed = (0..10 * brokers).map(|index| {
                let ids = vec![index % brokers, (index + 1) % brokers];
                let mut value = |more| (50 + dice.below(100) as u64) * if ids[0] == more { 4 } else { 1 };
                let bytes = value(heavy) * MIB;
                let traffic = value(busy) * 10_000;
                (ids, bytes, traffic)
            });
            add_placed(&mut cluster, placed);
        }
        let planned = plan(&cluster, &Goals::default());
        let after = apply(&cluster, &planned);
        assert!(spread(&replicas(&after)) <= 1 && spread(&leaders(&after)) <= 1);
        let bytes: Vec<_> = (0..brokers).map(|id| bytes_on(&after, id)).collect();
        for values in [bytes, oracle::sums(&after, |one, _| one.traffic)] {
            assert!(spread(&values) * 5 <= values.iter().sum::<u64>() / brokers as u64, "{values:?}");
        }
        assert_eq!((planned.before, planned.after), (cluster.loads(), after.loads()));
    });
}

#[test]
fn plans_nothing_when_a_plan_was_carried_out() {
    for_seeds(|dice| {
        let tight = dice.one_in(2);
        let (cluster, goals) = troubled(dice, tight);
        let after = apply(&cluster, &plan(&cluster, &goals));
        assert_eq!(plan(&after, &goals).moves, []);
    });
}

#[test]
fn plans_nothing_when_loads_drift_after_copies() {
    for_seeds(|dice| {
        let racks = dice.below(4);
        let cluster = healthy(dice, racks, unequal);
        let planned = plan(&cluster, &Goals::default());
        // A cluster that needed no copy may be just below a threshold.
        if planned.moves.iter().any(|one| one.bytes > 0) {
            let mut after = apply(&cluster, &planned);
            drift(dice, &mut after);
            assert_eq!(plan(&after, &Goals::default()).moves, []);
        }
    });
}
