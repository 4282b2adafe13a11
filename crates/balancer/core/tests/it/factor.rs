//! Plans that change a replication factor.

use std::collections::BTreeSet;

use ottla_balancer_core::{Cluster, FactorChange, Goals, Plan, Problem, plan};

use crate::{
    failures::{racked, racks_of},
    properties::for_seeds,
    random::{healthy, troubled, unequal},
};

/// Plans the factor for the first topic.
fn resized(cluster: &Cluster, replicas: usize) -> Plan {
    let factor = Some(FactorChange { topic: cluster.topics[0].name.clone(), replicas });
    plan(cluster, &Goals { factor, ..Goals::default() })
}

#[test]
fn uses_most_racks_and_fewest_copies_when_factor_changes() {
    for_seeds(|dice| {
        let racks = dice.below(4);
        let cluster = healthy(dice, racks, unequal);
        let factor = 1 + dice.below(cluster.brokers.len());
        let planned = resized(&cluster, factor);
        let differing = cluster.topics[0].partitions.iter().filter(|one| one.replicas.len() != factor);
        assert_eq!(planned.moves.len(), differing.count());
        let all = racks_of(&cluster, &Vec::from_iter(0..cluster.brokers.len() as i32));
        for one in &planned.moves {
            let added = factor.saturating_sub(one.from.len());
            assert_eq!(
                (one.to.len(), one.adding().count(), one.to[0]),
                (factor, added, one.from[0]),
                "{one:?}"
            );
            let most = (racks_of(&cluster, &one.from) + added).min(all).min(factor);
            assert_eq!(racks_of(&cluster, &one.to), most, "{one:?}");
        }
    });
}

#[test]
fn keeps_in_sync_replicas_when_cluster_is_troubled() {
    for_seeds(|dice| {
        let (cluster, _) = troubled(dice, false);
        let factor = 1 + dice.below(3);
        let takes = |id: i32| cluster.is_running(id) && !cluster.brokers[id as usize].is_cordoned();
        for one in resized(&cluster, factor).moves {
            assert_eq!(one.topic_id, cluster.topics[0].id);
            assert_eq!(BTreeSet::from_iter(one.to.iter().filter(|id| takes(**id))).len(), factor, "{one:?}");
            let (_, partition) = cluster.partition(&one.topic, one.index).unwrap();
            let good = || partition.replicas.iter().filter(|it| it.in_sync && takes(it.broker));
            assert_eq!(good().filter(|it| one.to.contains(&it.broker)).count(), good().count().min(factor));
        }
    });
}

#[test]
fn evens_brokers_when_factor_changes() {
    let placed: Vec<_> = (0..24).map(|at| [at % 6, (at + 1) % 6, (at + 2) % 6]).collect();
    let cluster = racked(&[0; 6], &Vec::from_iter(placed.iter().map(|ids| &ids[..])), 1);
    for factor in [1, 2, 4, 5] {
        let after = resized(&cluster, factor).after;
        assert_eq!(after.len(), 6);
        assert!(after.iter().all(|load| load.replicas.abs_diff(4 * factor) <= 1), "{after:?}");
    }
}

#[test]
fn needs_consent_when_the_other_rack_is_not_in_sync() {
    let mut cluster = racked(&[0, 0, 1], &[&[0, 1, 2]], 1);
    assert_eq!(resized(&cluster, 2).fewer_racks, None);
    cluster.topics[0].partitions[0].replicas[2].in_sync = false;
    let planned = resized(&cluster, 2);
    assert_eq!(planned.moves[0].to, [0, 1]);
    assert_eq!(planned.fewer_racks.map(|it| it.offline), Some(1));
}

#[test]
fn moves_nothing_when_factor_is_impossible() {
    let problem = |cluster: &Cluster, factor| {
        let mut planned = resized(cluster, factor);
        assert_eq!(planned.moves, []);
        planned.problems.remove(0)
    };
    let mut cluster = racked(&[0; 3], &[&[0, 1], &[1, 2]], 2);
    assert!(matches!(problem(&cluster, 1), Problem::BelowMinimum { minimum: 2, .. }));
    assert!(matches!(problem(&cluster, usize::MAX), Problem::FactorTooHigh { brokers: 3, .. }));
    cluster.brokers[2].dirs[0].free_bytes = 0;
    assert!(matches!(problem(&cluster, 3), Problem::NoRoom { partitions: 1, .. }));
    cluster.topics[0].partitions[1].leader = -1;
    assert!(matches!(problem(&cluster, 3), Problem::Offline { partitions: 1, .. }));
}
