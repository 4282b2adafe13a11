//! Small examples.

use ottla_balancer_core::{Cluster, Goals, Problem, Reason, plan};

use crate::{
    oracle::{leaders, topic_spreads},
    random::drift,
    world::{MIB, Rng, add_placed, add_topic, apply, broker},
};

fn brokers(count: i32, dirs: usize) -> Cluster {
    Cluster { brokers: (0..count).map(|id| broker(id, None, dirs)).collect(), topics: Vec::new() }
}

fn leaving(id: i32) -> Goals {
    Goals { leaving: [id].into(), only_leaving: true, ..Goals::default() }
}

fn set_disk(cluster: &mut Cluster, id: usize, total_mib: u64, used_mib: u64) {
    for dir in &mut cluster.brokers[id].dirs {
        dir.total_bytes = total_mib * MIB;
        dir.free_bytes = (total_mib - used_mib) * MIB;
    }
}

#[test]
fn takes_a_share_of_each_topic_when_a_broker_joins() {
    let mut cluster = brokers(3, 1);
    (0..5).for_each(|start| add_topic(&mut cluster, 12, 3, start, || (MIB, 0)));
    cluster.brokers.push(broker(3, None, 1));
    let planned = plan(&cluster, &Goals::default());
    assert_eq!(planned.moves.iter().map(|one| one.bytes).sum::<u64>(), 45 * MIB);
    let after = apply(&cluster, &planned);
    assert_eq!(leaders(&after), [15; 4]);
    assert!(topic_spreads(&after).all(|spread| spread == 0));
}

#[test]
fn spreads_topics_only_when_clearly_crowded() {
    for (partitions, copies) in [(3, false), (12, true)] {
        let mut cluster = brokers(3, 1);
        (0..3).for_each(|id| add_placed(&mut cluster, vec![(vec![id], MIB, 0); partitions]));
        let planned = plan(&cluster, &Goals::default());
        assert_eq!(!planned.moves.is_empty(), copies);
        assert!(topic_spreads(&apply(&cluster, &planned)).all(|spread| spread <= 3));
    }
}

#[test]
fn fills_a_log_dir_when_it_is_new() {
    let mut cluster = brokers(1, 1);
    add_topic(&mut cluster, 10, 1, 0, || (MIB, 0));
    cluster.brokers[0].dirs.push(broker(0, None, 2).dirs.remove(1));
    let moves = plan(&cluster, &Goals::default()).moves;
    assert_eq!(moves.len(), 5);
    assert!(moves.iter().all(|one| one.to == [0] && one.dirs == [(0, "/data1".to_owned())]));
}

#[test]
fn swaps_between_log_dirs_when_their_bytes_differ() {
    let mut cluster = brokers(1, 2);
    add_placed(&mut cluster, [900, 1, 900, 1].map(|mib| (vec![0], mib * MIB, 0)));
    let moves = plan(&cluster, &Goals::default()).moves;
    assert_eq!(moves.iter().map(|one| one.bytes).sum::<u64>(), 901 * MIB);
    assert!(moves.iter().all(|one| one.reason == Reason::Bytes));
}

#[test]
fn elects_the_first_replica_only_when_it_is_in_sync() {
    let mut cluster = brokers(2, 1);
    add_topic(&mut cluster, 1, 2, 0, || (MIB, 0));
    cluster.topics[0].partitions[0].leader = 1;
    let [one] = &plan(&cluster, &Goals::default()).moves[..] else { panic!("not one move") };
    assert_eq!((&one.from, &one.to, one.bytes, one.reason), (&vec![0, 1], &vec![0, 1], 0, Reason::Leaders));
    cluster.topics[0].partitions[0].replicas[0].in_sync = false;
    assert_eq!(plan(&cluster, &Goals::default()).moves, []);
}

#[test]
fn counts_a_partition_at_its_target_when_it_moves() {
    let mut cluster = brokers(2, 1);
    add_placed(&mut cluster, [vec![0], vec![0], vec![0, 1], vec![0, 1]].map(|ids| (ids, MIB, 0)));
    for partition in &mut cluster.topics[0].partitions[2..] {
        partition.adding = vec![1];
        partition.removing = vec![0];
    }
    let planned = plan(&cluster, &Goals::default());
    assert_eq!(planned.moves, []);
    assert!(planned.after.iter().all(|load| (load.replicas, load.leaders) == (2, 2)));
}

#[test]
fn shares_room_when_log_dirs_look_like_one_disk() {
    let mut cluster = brokers(2, 2);
    add_placed(&mut cluster, vec![(vec![0], 50 * MIB, 0); 2]);
    set_disk(&mut cluster, 1, 100, 10);
    let planned = plan(&cluster, &leaving(0));
    assert_eq!(planned.moves.len(), 1);
    assert_eq!(planned.problems, [Problem::NoRoom { partitions: 1, topic: "topic00000".into() }]);
}

#[test]
fn leaves_room_for_growth_when_it_relieves_a_disk() {
    let mut cluster = brokers(2, 1);
    add_topic(&mut cluster, 180, 1, 0, || (10 * MIB, 0));
    set_disk(&mut cluster, 0, 1000, 900);
    let planned = plan(&cluster, &Goals::default());
    assert_eq!(planned.moves.iter().filter(|one| one.reason == Reason::Disk).count(), 9);
    let mut after = apply(&cluster, &planned);
    drift(&mut Rng(1), &mut after);
    assert_eq!(plan(&after, &Goals::default()).moves, []);
}

#[test]
fn names_the_problem_when_replicas_cannot_leave() {
    let mut cluster = brokers(3, 1);
    add_topic(&mut cluster, 3, 3, 0, || (MIB, 0));
    cluster.topics[0].partitions[0].leader = -1;
    let texts: Vec<_> = plan(&cluster, &leaving(2)).problems.iter().map(Problem::to_string).collect();
    let too_few = "2 partitions cannot move, for example in topic topic00000. The replication factor is 3, \
                   but only 2 of the brokers can take replicas. Add a broker, or lower the factor with \
             ottla cluster set-replication-factor.";
    let offline = "A partition of topic topic00000 cannot move. There is no leader to copy from. Start a \
                   broker that has an in-sync replica, or delete the topic.";
    assert_eq!(texts, [too_few, offline]);
}

#[test]
fn moves_cordoned_replicas_too_when_another_one_leaves() {
    let mut cluster = brokers(5, 1);
    add_placed(&mut cluster, [vec![0, 1, 2], vec![0, 1]].map(|ids| (ids, MIB, 0)));
    cluster.brokers[1].dirs[0].cordoned = true;
    let [one] = &plan(&cluster, &leaving(2)).moves[..] else { panic!("not one move") };
    let mut to = one.to.clone();
    to.sort_unstable();
    assert_eq!((one.index, to), (0, vec![0, 3, 4]));
}

#[test]
fn reassigns_nothing_when_a_cordoned_replica_must_stay() {
    let mut cluster = brokers(4, 1);
    add_placed(&mut cluster, vec![(vec![0, 1, 2], MIB, 0); 4]);
    cluster.brokers[..2].iter_mut().for_each(|broker| broker.dirs[0].cordoned = true);
    let planned = plan(&cluster, &Goals::default());
    assert_eq!(planned.moves, []);
    let topic = "topic00000".into();
    assert_eq!(planned.problems, [Problem::TooFewBrokers { partitions: 4, topic, factor: 3, brokers: 2 }]);
}

#[test]
fn names_an_empty_broker_when_its_disk_is_near_the_limit() {
    let mut cluster = brokers(2, 1);
    add_topic(&mut cluster, 6, 1, 0, || (MIB, 0));
    cluster.brokers.push(broker(2, None, 1));
    for (used, moves, named) in [(700, 2, vec![]), (820, 0, vec![2])] {
        set_disk(&mut cluster, 2, 1000, used);
        let planned = plan(&cluster, &Goals::default());
        assert_eq!((planned.moves.len(), planned.nearly_full), (moves, named));
    }
}

#[test]
fn keeps_replicas_when_the_only_disk_of_a_broker_hangs() {
    let mut cluster = brokers(3, 1);
    add_topic(&mut cluster, 6, 2, 0, || (MIB, 0));
    cluster.brokers[2].dirs[0].offline = true;
    assert!(!cluster.brokers[2].is_cordoned());
    assert!(plan(&cluster, &Goals::default()).moves.iter().all(|one| one.reason != Reason::Leaving));
}
