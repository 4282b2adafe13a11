//! Examples of the election rule. The model in `model_tests` checks all small histories.

use ottla_metadata::LeaderRecoveryState;
use ottla_types::{LeaderEpoch, NO_LEADER, Offset};

use super::{
    ReplicaStatus::{Absent, CannotReport, Reported},
    *,
};

fn log(epochs: &[(LeaderEpoch, Offset)], end: Offset) -> LogReport {
    let start = epochs.first().map_or(end, |(_, first)| *first);
    LogReport { leader_epoch: 9, start, end, epochs: epochs.to_vec(), loss: None }
}

fn broken(epochs: &[(LeaderEpoch, Offset)], end: Offset) -> LogReport {
    LogReport { loss: Some(LogLoss::End), ..log(epochs, end) }
}

/// Returns the winners of an automatic election before the timeout, of one after the timeout, and of an
/// unclean election. The replicas are 1, 2 and 3, and the first member was the last leader.
fn leaders(members: &[NodeId], replicas: [ReplicaStatus<'_>; 3]) -> [Option<NodeId>; 3] {
    let partition = Partition {
        replicas: vec![1, 2, 3],
        directories: Vec::new(),
        isr: Vec::new(),
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        elr: Vec::new(),
        last_known_elr: members.to_vec(),
        leader: NO_LEADER,
        leader_recovery_state: LeaderRecoveryState::Recovered,
        leader_epoch: 9,
        partition_epoch: 9,
    };
    let ballot =
        Candidates::new(&partition, members.to_vec(), |node| replicas[node.unsigned_abs() as usize - 1]);
    [ballot.automatic_winner(false), ballot.automatic_winner(true), ballot.unclean_winner()]
}

fn winner(members: &[NodeId], logs: [&LogReport; 3]) -> Option<NodeId> {
    leaders(members, logs.map(Reported))[0]
}

#[test]
fn elects_the_most_complete_member() {
    let short = log(&[(1, 0)], 5);
    let long = log(&[(1, 0)], 100);
    assert_eq!(winner(&[3, 1, 2], [&short, &long, &log(&[], 0)]), Some(2));
    assert_eq!(winner(&[3, 1, 2], [&log(&[(1, 0), (2, 5)], 6), &long, &short]), Some(1), "a newer epoch");
    assert_eq!(winner(&[3, 1, 2], [&long, &log(&[], 200), &short]), Some(2), "the others are outdated");
}

#[test]
fn prefers_the_last_leader_when_logs_are_equal() {
    let same = log(&[(1, 0)], 5);
    assert_eq!(winner(&[3, 2], [&same, &same, &same]), Some(3));
    assert_eq!(winner(&[3, 2], [&same, &same, &broken(&[(1, 0)], 5)]), Some(2));
}

/// Figure 8 of the Raft paper. Broker 3 has committed offset 1 of epoch 0, without a record of its own epoch.
#[test]
fn ignores_the_newer_epoch_of_a_replaced_leader() {
    let committed = log(&[(0, 0)], 2);
    let replaced = log(&[(0, 0), (1, 1)], 30);
    assert_eq!(leaders(&[3, 1], [&committed, &replaced, &broken(&[], 0)].map(Reported)), [Some(1); 3]);
}

#[test]
fn elects_another_replica_when_it_continues_the_members_log() {
    let member = log(&[(1, 0)], 10);
    assert_eq!(winner(&[3], [&log(&[(1, 0)], 12), &log(&[(1, 0), (2, 12)], 15), &member]), Some(2));
    assert_eq!(winner(&[3], [&log(&[(2, 40)], 50), &member, &member]), Some(1), "it has deleted that log");
}

#[test]
fn elects_a_replica_when_a_third_log_shows_that_it_continues() {
    let all_deleted = log(&[], 125);
    let longest = log(&[(4, 121), (5, 161)], 163);
    assert_eq!(winner(&[3], [&longest, &all_deleted, &all_deleted]), Some(3), "no epoch shows it");
    assert_eq!(winner(&[3], [&longest, &log(&[(4, 134)], 161), &all_deleted]), Some(1));
}

/// Broker 2 has missed an unclean election, so its high log start offset does not prove that the member's
/// records were deleted.
#[test]
fn ignores_a_longer_log_when_it_has_lost_its_oldest_files() {
    let lacking =
        |epochs, end| LogReport { loss: Some(LogLoss::Start { former_start: 0 }), ..log(epochs, end) };
    let member = lacking(&[(1, 5), (5, 10)], 20);
    assert_eq!(winner(&[3], [&lacking(&[(5, 22)], 30), &log(&[(3, 32)], 39), &member]), Some(3));
}

#[test]
fn elects_an_equal_log_when_the_member_lacks_its_start() {
    let member = LogReport { loss: Some(LogLoss::Start { former_start: 0 }), ..log(&[(1, 10)], 30) };
    assert_eq!(
        [30, 29].map(|end| winner(&[3], [&log(&[], 0), &log(&[(1, 0)], end), &member])),
        [Some(2), Some(3)]
    );
}

/// Broker 1 has missed the unclean election of epoch 5, and its log starts beyond the end of the new log.
#[test]
fn ignores_a_late_start_when_its_log_was_replaced() {
    let member = log(&[(1, 0), (5, 10)], 20);
    for replaced in [log(&[(3, 32)], 39), log(&[], 39)] {
        assert_eq!(winner(&[3], [&replaced, &member, &member]), Some(3));
    }
}

#[test]
fn waits_for_an_operator_when_two_longer_logs_differ() {
    let logs = [log(&[(1, 0)], 20), log(&[(1, 0), (2, 10)], 12), log(&[(1, 0)], 10)];
    assert_eq!(leaders(&[3], logs.each_ref().map(Reported)), [None, None, Some(2)]);
}

#[test]
fn waits_for_an_operator_when_all_members_are_broken() {
    let logs = [log(&[(1, 0)], 20), broken(&[(1, 0)], 5), broken(&[], 0)];
    assert_eq!(leaders(&[3, 2], logs.each_ref().map(Reported)), [None, None, Some(1)]);
}

#[test]
fn ends_the_wait_only_when_the_absent_replica_is_no_member() {
    let short = log(&[(1, 0)], 5);
    let long = log(&[(1, 0)], 100);
    let replicas = [Absent, Reported(&long), Reported(&short)];
    assert_eq!(leaders(&[3, 2], replicas), [None, Some(2), Some(2)]);
    assert_eq!(leaders(&[3, 1], replicas), [None, None, Some(2)]);
    assert_eq!(leaders(&[3], [Absent, CannotReport, Absent]), [None; 3]);
}

#[test]
fn prefers_a_kafka_broker_only_to_a_broken_log() {
    assert_eq!(leaders(&[2, 3], [CannotReport, Reported(&log(&[(1, 0)], 5)), CannotReport]), [Some(2); 3]);
    let corrupt = broken(&[(1, 0)], 5);
    assert_eq!(leaders(&[2, 3], [CannotReport, Reported(&corrupt), CannotReport]), [Some(3); 3]);
    assert_eq!(leaders(&[2], [CannotReport, Reported(&corrupt), CannotReport]), [None, None, Some(1)]);
}

#[test]
fn elects_a_closed_log_only_when_its_salvage_keeps_most() {
    let closed = |end| LogReport { loss: Some(LogLoss::Closed { end, missing: 10 }), ..log(&[], 0) };
    let stale = log(&[(1, 0)], 20);
    for (end, winner) in [(30, 1), (31, 3)] {
        let logs = [&stale, &closed(15), &closed(end)];
        assert_eq!(leaders(&[2, 3], logs.map(Reported)), [None, None, Some(winner)]);
    }
    assert_eq!(winner(&[3, 1], [&stale, &stale, &closed(20)]), Some(1), "a member has all its records");
    assert_eq!(winner(&[3, 1], [&stale, &stale, &closed(21)]), None, "that member may have lost its end");
}

#[test]
fn needs_no_operator_when_only_the_oldest_segments_are_gone() {
    let from = |start| LogReport { loss: Some(LogLoss::Start { former_start: 0 }), ..log(&[(1, start)], 30) };
    assert_eq!(winner(&[3, 1, 2], [&from(20), &from(10), &from(20)]), Some(2));
    assert_eq!(winner(&[3, 1, 2], [&log(&[(1, 0)], 30), &from(10), &from(20)]), Some(1));
    assert_eq!(winner(&[3, 1], [&log(&[(1, 0)], 29), &from(10), &from(10)]), None, "either choice may lose");
    let member = log(&[(1, 0)], 10);
    assert_eq!(winner(&[3], [&from(20), &member, &member]), Some(3), "it may continue a replaced leader");
}
