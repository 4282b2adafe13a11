//! Tests of the rules for one partition.

use super::*;

const RULES: ElectionConfig =
    ElectionConfig { min_isr: 2, unclean_election: false, elr_enabled: true, level: 33 };

fn partition(isr: &[NodeId], leader: NodeId) -> Partition {
    Partition {
        replicas: vec![1, 2, 3],
        directories: (101..104).map(Uuid::from_u128).collect(),
        isr: isr.to_vec(),
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        elr: Vec::new(),
        last_known_elr: Vec::new(),
        leader,
        leader_recovery_state: LeaderRecoveryState::Recovered,
        leader_epoch: 5,
        partition_epoch: 9,
    }
}

/// Returns `old` after a change, while the brokers `up` are active.
fn after(
    old: &Partition,
    rules: ElectionConfig,
    up: &[NodeId],
    intent: impl FnOnce(&mut PartitionChangeBuilder<'_>),
) -> Partition {
    let may_lead = |node: NodeId| up.contains(&node);
    let new_dir = |node: NodeId| Uuid::from_u128(1000 + u128::from(node.unsigned_abs()));
    let mut change = PartitionChangeBuilder::new(old, rules, &may_lead, &new_dir);
    intent(&mut change);
    let mut after = old.clone();
    if let Some(record) = change.record(TopicId::ZERO, 0) {
        after.apply(&record);
    }
    after
}

#[test]
fn changes_nothing_when_nothing_is_requested() {
    let old = partition(&[1, 2, 3], 1);
    assert_eq!(after(&old, RULES, &[1, 2, 3], |_| {}), old);
}

#[test]
fn ends_eligibility_when_new_leader_may_commit_alone() {
    let old = Partition { elr: vec![1, 2], ..partition(&[], NO_LEADER) };
    let back = after(&old, ElectionConfig { min_isr: 1, ..RULES }, &[1], |_| {});
    assert_eq!((back.leader, back.elr), (1, Vec::new()));
}

#[test]
fn replicas_stay_eligible_when_isr_is_below_minimum() {
    let old = partition(&[1, 2], 1);
    let one = after(&old, RULES, &[2], |change| change.isr = vec![2]);
    assert_eq!((&one.isr[..], &one.elr[..], one.leader), (&[2][..], &[1][..], 2));
    let none = after(&one, RULES, &[], |change| change.isr.clear());
    assert_eq!((none.isr.len(), &none.elr[..], none.leader), (0, &[1, 2][..], NO_LEADER));
    assert_eq!(none.last_known_elr, [2]);
    // An eligible replica that comes back leads, without data loss.
    let back = after(&none, RULES, &[1], |_| {});
    assert_eq!((&back.isr[..], &back.elr[..], back.leader), (&[1][..], &[2][..], 1));
    assert_eq!((back.last_known_elr.len(), back.leader_recovery_state), (0, LeaderRecoveryState::Recovered));
}

#[test]
fn elects_last_leader_when_no_replica_is_eligible() {
    let mut old = partition(&[], NO_LEADER);
    old.last_known_elr = vec![2];
    assert_eq!(after(&old, RULES, &[1, 3], |_| {}), old);
    let back = after(&old, RULES, &[1, 2, 3], |_| {});
    assert_eq!((&back.isr[..], back.leader), (&[2][..], 2));
    assert_eq!(back.leader_recovery_state, LeaderRecoveryState::Recovering);
    let forced = after(&old, RULES, &[1, 3], |change| change.election = Election::Unclean);
    assert_eq!((&forced.isr[..], forced.leader), (&[1][..], 1));
}

#[test]
fn remembers_crashed_replicas_until_the_isr_can_commit() {
    let crash = |old: &Partition, node: NodeId, up: &[NodeId]| {
        after(old, RULES, up, |change| {
            change.isr.retain(|other| *other != node);
            change.unclean = Some(node);
        })
    };
    let two = crash(&partition(&[1, 2, 3], 3), 1, &[2, 3]);
    assert_eq!(RULES.members(&two), [2, 3], "these two commit without broker 1");
    let none = crash(&crash(&two, 2, &[3]), 3, &[]);
    assert_eq!((&none.last_known_elr[..], none.last_known_leader()), (&[3, 2][..], Some(3)));
    let recovered = after(&none, RULES, &[1, 2, 3], |change| change.most_complete = Some(2));
    assert_eq!((RULES.members(&recovered), recovered.last_known_leader()), (vec![2, 3], None));
    let grown = after(&recovered, RULES, &[1, 2, 3], |change| change.isr = vec![2, 1]);
    assert_eq!((RULES.members(&grown), grown.last_known_elr), (vec![1, 2], Vec::new()));
    let forced = after(&none, RULES, &[1], |change| change.election = Election::Unclean);
    assert_eq!(RULES.members(&forced), [1]);
}

#[test]
fn forgets_a_crashed_newcomer_when_the_leader_commits_alone() {
    let old =
        Partition { replicas: vec![1, 2], adding_replicas: vec![2], elr: vec![2], ..partition(&[1], 1) };
    assert_eq!(RULES.members(&old), [1, 2]);
    assert_eq!(RULES.members(&after(&old, RULES, &[1], |change| change.unclean = Some(2))), [1]);
}

#[test]
fn keeps_last_isr_when_elr_is_disabled() {
    let rules = ElectionConfig { elr_enabled: false, ..RULES };
    let old = partition(&[1], 1);
    let none = after(&old, rules, &[2, 3], |change| change.isr.clear());
    assert_eq!((&none.isr[..], none.leader, none.elr.len()), (&[1][..], NO_LEADER, 0));
    assert_eq!(after(&none, rules, &[1, 2], |_| {}).leader, 1);
}

#[test]
fn keeps_old_elr_until_one_leads_when_elr_is_disabled() {
    let rules = ElectionConfig { elr_enabled: false, ..RULES };
    let mut old = partition(&[], NO_LEADER);
    old.elr = vec![2, 3];
    assert_eq!(after(&old, rules, &[1], |_| {}), old);
    let back = after(&old, rules, &[1, 3], |_| {});
    assert_eq!((&back.isr[..], back.leader, back.elr.len()), (&[3][..], 3, 0));
    assert_eq!(back.leader_recovery_state, LeaderRecoveryState::Recovered);
    // A replica that may have lost records is not eligible, nor is a removed one.
    let lost = after(&old, rules, &[2], |change| change.unclean = Some(2));
    assert_eq!((lost.leader, &lost.elr[..]), (NO_LEADER, &[3][..]));
    let gone = after(&old, rules, &[2], |change| change.replicas = vec![1, 3]);
    assert_eq!((gone.leader, &gone.elr[..]), (NO_LEADER, &[3][..]));
    // A replica that is in sync may have committed records that the others lack.
    let mut led = partition(&[1], 1);
    led.elr = vec![2];
    let none = after(&led, rules, &[2], |change| change.isr.clear());
    assert_eq!((&none.isr[..], none.leader, none.elr.len()), (&[1][..], NO_LEADER, 0));
}

#[test]
fn elects_preferred_replica_when_it_is_in_sync() {
    let old = partition(&[1, 2, 3], 2);
    let prefer = |change: &mut PartitionChangeBuilder<'_>| change.election = Election::Preferred;
    assert_eq!(after(&old, RULES, &[1, 2, 3], prefer).leader, 1);
    assert_eq!(after(&old, RULES, &[2, 3], prefer), old);
    assert_eq!(after(&partition(&[2, 3], 2), RULES, &[1, 2, 3], prefer).leader, 2);
}

#[test]
fn completes_reassignment_when_remaining_replicas_are_in_sync() {
    let mut old = partition(&[1, 2, 3], 1);
    old.replicas = vec![4, 2, 1, 3];
    old.directories = (201..205).map(Uuid::from_u128).collect();
    old.adding_replicas = vec![4];
    old.removing_replicas = vec![1, 3];
    let same = after(&old, RULES, &[1, 2, 3, 4], |change| change.isr = vec![1, 2]);
    assert_eq!(same.replicas, old.replicas);
    let done = after(&old, RULES, &[1, 2, 3, 4], |change| change.isr = vec![1, 2, 3, 4]);
    assert_eq!((&done.replicas[..], &done.isr[..], done.leader), (&[4, 2][..], &[2, 4][..], 4));
    assert_eq!((done.adding_replicas.len(), done.removing_replicas.len()), (0, 0));
    assert_eq!(done.directories, [Uuid::from_u128(201), Uuid::from_u128(202)]);
    assert_eq!(done.leader_epoch, old.leader_epoch + 1);
}

#[test]
fn raises_leader_epoch_when_a_replica_is_removed() {
    let old = partition(&[1, 2], 1);
    let fewer = after(&old, RULES, &[1, 2, 3], |change| change.replicas = vec![1, 2]);
    assert_eq!((fewer.leader, fewer.leader_epoch), (1, 6));
}

#[test]
fn omits_directories_when_level_is_old() {
    let old = partition(&[1, 2, 3], 1);
    let shrink = |change: &mut PartitionChangeBuilder<'_>| change.isr = vec![1, 2];
    let rules = ElectionConfig { level: 11, elr_enabled: false, ..RULES };
    assert_eq!(after(&old, rules, &[1, 2, 3], shrink).leader_epoch, 6);
    assert_eq!(after(&old, RULES, &[1, 2, 3], shrink).leader_epoch, 5);
    let mut undirected = old;
    undirected.directories.clear();
    let moved = after(&undirected, rules, &[1, 2, 3], |change| change.replicas = vec![4, 1, 2, 3]);
    assert!(moved.directories.is_empty());
}

#[test]
fn removes_replicas_only_when_a_remaining_one_has_synced() {
    let waiting = after(&partition(&[1, 2, 3], 3), RULES, &[1, 2, 3], |change| {
        change.reports_syncs = &|_| true;
        change.removing = vec![2, 3];
    });
    assert!(waiting.reassignment_awaits_fsync());
    assert_eq!((&waiting.isr[..], waiting.leader), (&[1, 2, 3][..], 1));
    let synced = after(&waiting, RULES, &[1, 2, 3], |change| {
        change.reports_syncs = &|_| true;
        change.is_synced = true;
    });
    assert_eq!(synced.replicas, [1]);
    assert_eq!(after(&waiting, RULES, &[1, 2, 3], |_| {}), synced, "a leader of Kafka reports no sync");
}

#[test]
fn ends_cancellation_when_an_earlier_replica_lags() {
    let old = Partition { adding_replicas: vec![1], removing_replicas: vec![1], ..partition(&[1, 2], 2) };
    assert!(old.reassignment_awaits_fsync());
    assert_eq!(after(&old, RULES, &[1, 2], |change| change.is_synced = true).replicas, [2, 3]);
}
