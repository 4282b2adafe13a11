//! Plans for lost replicas, and plans that reduce rack diversity.

use std::collections::BTreeSet;

use ottla_balancer_core::{Cluster, Goals, Mover, Problem, RackLoss, Reason, plan};

use crate::{
    controller::Controller,
    properties::for_seeds,
    random::{healthy, troubled, unequal},
    world::{MIB, add_placed, apply, broker},
};

/// Returns brokers in these racks, and one topic.
pub(crate) fn racked(racks: &[i32], placed: &[&[i32]], min_in_sync: usize) -> Cluster {
    let mut cluster = Cluster::default();
    cluster.brokers.extend((0..).zip(racks).map(|(id, rack)| broker(id, Some(*rack), 1)));
    add_placed(&mut cluster, placed.iter().map(|ids| (ids.to_vec(), MIB, 0)));
    cluster.topics[0].min_in_sync = min_in_sync;
    cluster
}

pub(crate) fn racks_of(cluster: &Cluster, ids: &[i32]) -> usize {
    ids.iter().map(|id| &cluster.brokers[*id as usize].rack).collect::<BTreeSet<_>>().len()
}

#[test]
fn judges_by_the_fullest_rack_when_one_is_lost() {
    let [a, b, c] = ["a", "b", "c"].map(Some);
    assert_eq!(RackLoss::from_racks(&[a, b, c], 2), RackLoss::Survives);
    assert_eq!(RackLoss::from_racks(&[b, a, a], 1), RackLoss::Survives);
    assert_eq!(RackLoss::from_racks(&[b, a, a], 2), RackLoss::BelowMinimum);
    assert_eq!(RackLoss::from_racks(&[a, a], 1), RackLoss::Offline);
    assert_eq!(RackLoss::from_racks(&[None, None], 1), RackLoss::Offline);
}

#[test]
fn counts_the_harm_when_a_drain_gives_up_racks() {
    let harm = |racks: &[i32], placed: &[i32], minimum| {
        let goals = Goals { leaving: [0].into(), only_leaving: true, ..Goals::default() };
        let planned = plan(&racked(racks, &[placed], minimum), &goals);
        assert_eq!(planned.moves.len(), 1);
        planned.fewer_racks.map(|it| [it.partitions, it.offline, it.below_minimum])
    };
    assert_eq!(harm(&[0, 1, 1], &[0, 1], 1), Some([1, 1, 0]));
    assert_eq!(harm(&[0, 1, 2, 2], &[0, 1, 2], 2), Some([1, 0, 1]));
    assert_eq!(harm(&[0, 1, 2, 2], &[0, 1, 2], 1), Some([1, 0, 0]));
    assert_eq!(harm(&[0, 0, 1, 1, 1], &[0, 1, 2, 3], 2), Some([1, 0, 1]));
    assert_eq!(harm(&[0, 1, 2], &[0, 1], 1), None);
    assert_eq!(harm(&[0, 0, 0], &[0, 1], 1), None);
}

#[test]
fn prefers_a_healthy_broker_when_another_has_a_failed_dir() {
    for (degraded, healthy) in [(2, 3), (3, 2)] {
        let mut cluster = racked(&[0; 4], &[&[0, 1]], 1);
        cluster.brokers[degraded] = broker(degraded as i32, Some(0), 2);
        cluster.brokers[degraded].dirs[0].offline = true;
        let goals = Goals { leaving: [0].into(), only_leaving: true, ..Goals::default() };
        assert!(plan(&cluster, &goals).moves[0].adding().eq([healthy]));
    }
}

#[test]
fn keeps_all_racks_when_there_is_no_consent() {
    let mut refusals = 0;
    for_seeds(|dice| {
        let tight = dice.one_in(2);
        let (cluster, goals) = troubled(dice, tight);
        let would_give_up = plan(&cluster, &goals).fewer_racks.is_some();
        let planned = plan(&cluster, &Goals { keeps_racks: true, ..goals });
        for one in &planned.moves {
            assert!(racks_of(&cluster, &one.to) >= racks_of(&cluster, &one.from), "{one:?}");
        }
        assert_eq!(planned.problems.iter().any(|it| matches!(it, Problem::Racks(_))), would_give_up);
        refusals += usize::from(would_give_up);
    });
    assert!(refusals > 0);
}

#[test]
fn replaces_lost_replicas_when_a_dir_and_a_broker_fail() {
    for_seeds(|dice| {
        let racks = dice.below(4);
        let mut controller = Controller { cluster: healthy(dice, racks, unequal), ..Controller::default() };
        controller.fail_dir(0, 0);
        controller.cluster.brokers[1].running = false;
        controller.names().iter().for_each(|name| controller.fall_behind(name, 1));
        let cluster = controller.snapshot();
        let goals = Goals { leaving: [1].into(), failed_dirs: [0].into(), ..Goals::default() };
        assert_eq!(cluster.pause_reason(&goals), None);
        let urgent = Mover::default().replace_lost(&cluster, &goals).unwrap_or_default();
        for planned in [plan(&cluster, &goals), urgent] {
            let lost = planned.moves.iter().filter(|one| one.reason == Reason::Lost);
            let partitions = lost.map(|one| cluster.partition(&one.topic, one.index).unwrap().1);
            assert!(partitions.map(|one| one.replicas.iter().filter(|it| it.in_sync).count()).is_sorted());
            for (_, partition) in apply(&cluster, &planned).partitions() {
                let is_possible =
                    partition.leader >= 0 && partition.replicas.len() + 2 <= cluster.brokers.len();
                assert!(!is_possible || partition.replicas.iter().all(|it| it.in_sync), "{partition:?}");
            }
            for one in planned.moves.iter().filter(|one| one.reason != Reason::Lost) {
                assert!(one.adding().all(|id| id != 0), "{one:?}");
            }
        }
    });
}
