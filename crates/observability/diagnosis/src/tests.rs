//! Tests of the rules that are hard to trigger in a real cluster. `compat-tests/tests/console` provokes the
//! findings in real clusters.

use std::time::Duration;

use ottla_balancer_core::{Quorum, Voter};
use ottla_report::{
    GroupLag, LogDirReport, PartitionCondition, Report, SharePartitionLimit, SharePartitionReport,
    TopicState,
    network::NodeView,
    progress::{GroupPosition, NextRecord, OffsetMovement, ProbeResult},
    section,
};

use super::*;

/// Returns a healthy broker with one group. The group is at offset 5 of 9.
fn snapshot(next: NextRecord, motion: OffsetMovement) -> ClusterSnapshot {
    let place = GroupPosition { partition: 0, leader: 1, offset: 5, is_assigned: true, motion };
    let positions = vec![("t".into(), vec![place])];
    let group =
        GroupLag { id: "g".into(), state: "Stable".into(), members: 1, positions, ..GroupLag::default() };
    let log = ProbeResult { stable: 9, end: 9, next, ..ProbeResult::default() };
    ClusterSnapshot {
        brokers: vec![Broker { id: 1, ..Broker::default() }],
        reports: [(1, Report { groups: vec![group], ..Report::default() })].into(),
        layout: Some(Report::default()),
        controllers: QuorumState::Known(Quorum { leader: 1, voters: Vec::new() }),
        logs: [("t".into(), [((0, 5), log)].into())].into(),
        ..ClusterSnapshot::default()
    }
}

fn report(snapshot: &mut ClusterSnapshot) -> &mut Report {
    snapshot.reports.entry(1).or_default()
}

fn aged(ms: i64) -> NextRecord {
    NextRecord::Record { offset: 5, age_ms: Some(ms), producer: None }
}

fn verdict(snapshot: &ClusterSnapshot) -> &'static str {
    Diagnosis::of(snapshot).groups[0].verdict().kind
}

#[test]
fn is_not_healthy_when_any_part_is_unknown() {
    let gaps: [fn(&mut ClusterSnapshot); 13] = [
        |it| it.reports.clear(),
        |it| it.logs.clear(),
        |it| it.layout = None,
        |it| it.layout = Some(Report { hides_topics: true, ..Report::default() }),
        |it| it.controllers = QuorumState::Silent,
        |it| it.controllers = QuorumState::Denied,
        |it| it.brokers[0].is_kafka_only = true,
        |it| report(it).denied = section::DISKS,
        |it| report(it).lacks_groups = true,
        |it| report(it).lacks_coordinator = true,
        |it| report(it).hides_groups = true,
        |it| report(it).groups[0].hides_topics = true,
        |it| report(it).groups[0].lacks_assignment = true,
    ];
    for (number, gap) in gaps.iter().enumerate() {
        let mut snapshot = snapshot(NextRecord::Nothing, OffsetMovement::Moves);
        assert!(Diagnosis::of(&snapshot).is_healthy());
        gap(&mut snapshot);
        assert!(!Diagnosis::of(&snapshot).is_healthy(), "gap {number}");
    }
}

#[test]
fn has_at_most_one_problem_when_the_report_is_full() {
    let mut snapshot = snapshot(NextRecord::Nothing, OffsetMovement::Moves);
    let omitted = |members, state: &str| {
        let group = GroupLag { members, state: state.into(), lacks_assignment: true, ..GroupLag::default() };
        (0..1000).map(move |number| GroupLag { id: format!("{members}-{number}"), ..group.clone() })
    };
    report(&mut snapshot).groups.extend(omitted(0, "Empty"));
    assert!(Diagnosis::of(&snapshot).is_healthy());
    report(&mut snapshot).groups.extend(omitted(1, "Stable"));
    let diagnosis = Diagnosis::of(&snapshot);
    assert_eq!((diagnosis.cluster.len(), diagnosis.troubled().count()), (1, 0));
    assert!(diagnosis.cluster[0].evidence.contains("1,000 groups") && !diagnosis.is_healthy());
}

#[test]
fn names_the_command_and_other_files_when_a_disk_is_full() {
    let disk = LogDirReport { is_full: true, ..LogDirReport::default() };
    let remedy = disk_finding(1, &disk).expect("a finding").remedy;
    assert!(remedy.contains("`ottla topic trim`") && remedy.contains("other files"), "{remedy}");
}

#[test]
fn gives_a_reason_once_when_it_closes_several_logs() {
    let mut last_reason = String::new();
    let logs = ["is closed (no journal)", "is open", "is closed (no journal), but", "is closed (a gap)"];
    assert_eq!(
        logs.map(|log| partitions::without_repeated_reason(log, &mut last_reason)),
        ["is closed (no journal)", "is open", "is closed (for the same reason), but", "is closed (a gap)"]
    );
}

#[test]
fn weighs_age_and_motion_when_a_record_waits() {
    for (next, expected) in [
        (NextRecord::Nothing, ["finished"; 3]),
        (aged(LAG_THRESHOLD_MS - 1), ["keeps up"; 3]),
        (aged(LAG_THRESHOLD_MS), ["behind", "backlog", "stuck"]),
        (NextRecord::Tiered(LAG_THRESHOLD_MS), ["behind", "backlog", "stuck"]),
        (NextRecord::Tiered(0), ["age unknown", "backlog", "stuck"]),
        (aged(-LAG_THRESHOLD_MS), ["age unknown", "backlog", "stuck"]),
        (NextRecord::Unknown, ["age unknown", "backlog", "stuck"]),
    ] {
        let found = [OffsetMovement::Unknown, OffsetMovement::Moves, OffsetMovement::Still]
            .map(|it| verdict(&snapshot(next, it)));
        assert_eq!(found, expected, "{next:?}");
    }
}

#[test]
fn blames_a_limit_only_when_the_queue_stands() {
    for (limit, held, motion, expected) in [
        (SharePartitionLimit::Locks, 4, OffsetMovement::Moves, "backlog"),
        (SharePartitionLimit::Locks, 4, OffsetMovement::Still, "queue full"),
        (SharePartitionLimit::Waiting, 1, OffsetMovement::Moves, "backlog"),
        (SharePartitionLimit::Waiting, 0, OffsetMovement::Moves, "queue full"),
        (SharePartitionLimit::Memory, 0, OffsetMovement::Moves, "queue full"),
    ] {
        let mut snapshot = snapshot(aged(LAG_THRESHOLD_MS), OffsetMovement::Unknown);
        let queue = SharePartitionReport {
            group: "g".into(),
            topic: "t".into(),
            start: 5,
            lag: 4,
            ..SharePartitionReport::default()
        };
        report(&mut snapshot).queues.push(SharePartitionReport { full: Some(limit), held, motion, ..queue });
        assert_eq!(verdict(&snapshot), expected, "{limit:?}");
    }
}

#[test]
fn ignores_growth_when_the_waiting_records_are_new() {
    for (age, expected) in [(3000, "keeps up"), (LAG_THRESHOLD_MS, "falling behind")] {
        let mut snapshot = snapshot(aged(age), OffsetMovement::Moves);
        report(&mut snapshot).groups[0].grows = true;
        assert_eq!(verdict(&snapshot), expected);
    }
}

#[test]
fn sees_growth_when_each_commit_lowers_the_lag() {
    // Producers write 100 records per second, and the group commits every 30 s.
    let with_rate = |read: u32| {
        let lag = |time: u32| (100_000 + 100 * time - read * (time - time % 30)) as f32;
        grows(&(0..900).step_by(10).map(|time| (time, lag(time))).collect())
    };
    assert_eq!([0, 50, 95, 100, 150].map(with_rate), [true, true, true, false, false]);
    let after_burst =
        (0..900).step_by(10).map(|time| (time, if time < 600 { 0.0 } else { 9000.0 - time as f32 }));
    assert!(!grows(&after_burst.collect()));
}

#[test]
fn calls_records_unread_only_when_no_commit_follows() {
    let unread = |lag: fn(u32) -> u32| {
        is_left_unread(&Vec::from_iter((0..3000).step_by(10).map(|time| (time, lag(time) as f32))))
    };
    assert!(unread(|time| time.min(50)), "one import");
    assert!(unread(|time| time.min(1000) % 300), "the commits have ended");
    assert!(!unread(|time| time % 300), "a commit every five minutes");
    assert!(!unread(|_| 7), "an abandoned topic");
}

#[test]
fn blames_no_transaction_when_the_offset_moves() {
    for (motion, expected) in
        [(OffsetMovement::Moves, "backlog"), (OffsetMovement::Still, "open transaction")]
    {
        let mut snapshot = snapshot(aged(LAG_THRESHOLD_MS), motion);
        snapshot.logs.values_mut().flat_map(|logs| logs.values_mut()).for_each(|log| log.stable = 5);
        assert_eq!(verdict(&snapshot), expected);
    }
}

#[test]
fn knows_no_queue_when_only_its_stored_state_answers() {
    let mut snapshot = snapshot(NextRecord::Nothing, OffsetMovement::Moves);
    snapshot.stored_share_partitions.push(SharePartitionReport {
        group: "g".into(),
        topic: "t".into(),
        start: 5,
        ..SharePartitionReport::default()
    });
    assert_eq!(verdict(&snapshot), "not loaded");
}

#[test]
fn offers_no_removal_when_replicas_are_hidden() {
    let mut snapshot = snapshot(NextRecord::Nothing, OffsetMovement::Moves);
    snapshot.brokers.push(Broker { id: 2, is_fenced: true, ..Broker::default() });
    assert_eq!(Diagnosis::of(&snapshot).cluster[0].action, Some(SuggestedAction::Unregister(2)));
    snapshot.layout = Some(Report { hides_replica_counts: true, ..Report::default() });
    assert_eq!(Diagnosis::of(&snapshot).cluster[0].action, Some(SuggestedAction::Drain(2)));
}

#[test]
fn calls_an_offset_still_only_when_it_had_lag_all_along() {
    let key = ("g", "t", 0);
    let mut motions = OffsetTracker::default();
    for (seconds, offset, has_lag, expected) in [
        (0, 1, false, OffsetMovement::Unknown),
        (500, 1, false, OffsetMovement::Unknown),
        (610, 1, true, OffsetMovement::Unknown),
        (620, 1, true, OffsetMovement::Still),
        (630, 2, true, OffsetMovement::Moves),
        (740, 2, true, OffsetMovement::Moves),
        (750, 2, true, OffsetMovement::Still),
    ] {
        let now = Duration::from_secs(seconds);
        motions.record(key, offset, has_lag, now);
        assert_eq!(motions.movement(key, offset, now), expected, "at {seconds} s");
    }
    let later = Duration::from_secs(900);
    assert_eq!(motions.movement(key, 3, later), OffsetMovement::Moves);
    motions.expire(later);
    assert_eq!(motions.movement(key, 2, later), OffsetMovement::Unknown);
}

#[test]
fn offers_a_drain_only_when_enough_brokers_remain() {
    for (replicas, step) in [(1, Some(SuggestedAction::Drain(2))), (2, None)] {
        let mut snapshot = snapshot(NextRecord::Nothing, OffsetMovement::Moves);
        snapshot.brokers.push(Broker { id: 2, is_fenced: true, ..Broker::default() });
        let states = vec![TopicState { replicas, ..TopicState::default() }];
        snapshot.layout = Some(Report { states, replica_counts: vec![(2, 1, 0)], ..Report::default() });
        let finding = Diagnosis::of(&snapshot).cluster.remove(0);
        assert_eq!((finding.remedy.contains("drain"), finding.action), (step.is_some(), step));
    }
}

/// Returns a cluster with one broker for each letter, which names its rack. Broker 1 is down, and the only
/// topic has three replicas.
fn with_broker_down(racks: &str) -> ClusterSnapshot {
    let broker = |(rack, id): (char, i32)| Broker {
        id,
        rack: Some(rack.into()),
        is_fenced: id == 1,
        ..Broker::default()
    };
    let brokers = Vec::from_iter(racks.chars().zip(1..).map(broker));
    let states = vec![TopicState { name: "t".into(), replicas: 3, ..TopicState::default() }];
    ClusterSnapshot {
        reports: brokers[1..].iter().map(|it| (it.id, Report::default())).collect(),
        brokers,
        layout: Some(Report { states, replica_counts: vec![(1, 1, 0)], ..Report::default() }),
        controllers: QuorumState::Known(Quorum { leader: 2, voters: Vec::new() }),
        ..ClusterSnapshot::default()
    }
}

fn add_condition(snapshot: &mut ClusterSnapshot, condition: PartitionCondition) {
    snapshot.layout.as_mut().expect("a layout").states[0].add(0, [condition].into_iter());
}

#[test]
fn offers_no_drain_when_the_balancer_would_refuse_it() {
    let offers_drain = |snapshot: &ClusterSnapshot| {
        Diagnosis::of(snapshot).cluster.iter().any(|it| it.action == Some(SuggestedAction::Drain(1)))
    };
    for (racks, expected) in [("aaa", false), ("aaaa", true), ("abcc", false), ("abca", true), ("abcd", true)]
    {
        assert_eq!(offers_drain(&with_broker_down(racks)), expected, "{racks}");
    }
    let obstacles: [fn(&mut ClusterSnapshot); 3] = [
        |it| _ = it.reports.remove(&4),
        |it| {
            let cordoned = LogDirReport { is_cordoned: true, ..LogDirReport::default() };
            it.reports.entry(4).or_default().disks.push(cordoned);
        },
        |it| add_condition(it, PartitionCondition::Offline),
    ];
    for (number, obstacle) in obstacles.iter().enumerate() {
        let mut snapshot = with_broker_down("aaaa");
        obstacle(&mut snapshot);
        assert!(!offers_drain(&snapshot), "obstacle {number}");
    }
}

#[test]
fn advises_no_start_when_the_node_is_running() {
    let mut snapshot = with_broker_down("aaa");
    add_condition(&mut snapshot, PartitionCondition::Offline);
    add_condition(&mut snapshot, PartitionCondition::BelowMinimum);
    let voters = vec![Voter { id: 1, lag: 9, current: false }];
    snapshot.controllers = QuorumState::Known(Quorum { leader: 2, voters });
    let advise_start = |snapshot: &ClusterSnapshot| {
        let findings = Diagnosis::of(snapshot).cluster.into_iter();
        Vec::from_iter(findings.filter(|it| it.remedy.contains("Start")).map(|it| it.kind))
    };
    assert_eq!(advise_start(&snapshot), ["offline", "below minimum", "voter behind"]);
    snapshot.network.push(NodeView { id: 1, ..NodeView::default() });
    assert_eq!(advise_start(&snapshot), [""; 0]);
}

/// A voter that runs Kafka among voters of Ottla looks like one that is down.
#[test]
fn names_an_unfinished_switch_when_a_voter_does_not_catch_up() {
    let mut snapshot = with_broker_down("aaa");
    let voters = vec![Voter { id: 1, lag: 9, current: false }];
    snapshot.controllers = QuorumState::Known(Quorum { leader: 2, voters });
    let findings = Diagnosis::of(&snapshot).cluster;
    let finding = findings.iter().find(|it| it.kind == "voter behind").expect("a finding");
    assert_eq!(finding.evidence, "Voter 1 of the quorum is not caught up.");
    assert!(finding.remedy.contains("Kafka or Ottla"), "{}", finding.remedy);
}
