//! Tests of the rule that offsets wait for the records that were written before them.

use super::*;
use crate::{GroupState, GroupStatus, MirrorProblem, compare::DifferenceKind};

fn at(topic: &str) -> TopicPartition {
    TopicPartition::new(topic, 0)
}

/// Returns the reports of healthy topics with one partition, which have settled up to these offsets.
fn logs(topics: &[(&str, Offset)]) -> Status {
    let topics = topics.iter().map(|&(name, offset)| {
        let log = PartitionStatus { offset, settled: Some(offset), ..PartitionStatus::default() };
        let partitions = vec![Some(log)];
        (name.to_owned(), TopicStatus { state: "MIRRORING".into(), partitions, ..TopicStatus::default() })
    });
    Status { topics: topics.collect(), ..Status::default() }
}

fn log<'a>(logs: &'a mut Status, topic: &str) -> &'a mut PartitionStatus {
    logs.topics.get_mut(topic).and_then(|it| it.partitions[0].as_mut()).expect("reported")
}

/// Returns a snapshot in which the group `app` has committed `offset` in the topic `in`.
fn snapshot(offset: Offset, ends: &[(&str, Offset)]) -> Snapshot {
    let positions = (offset >= 0).then(|| (at("in"), Position::at(offset))).into_iter().collect();
    let group = SourceGroup { topics: ["in".into()].into(), positions, ..SourceGroup::default() };
    Snapshot {
        groups: [("app".into(), group)].into(),
        ends: ends.iter().map(|&(name, end)| (at(name), end)).collect(),
        ..Snapshot::default()
    }
}

/// The coordinator of the group `app`.
#[derive(Default)]
struct Coordinator {
    snapshots: Snapshots,
    local: LocalPositions,
}

impl Coordinator {
    fn with(offset: Offset, origin: PositionOrigin) -> Self {
        Self { local: [(at("in"), (Position::at(offset), origin))].into(), ..Self::default() }
    }

    /// Runs a round, and returns the stored offset.
    fn run(&mut self, logs: Status, snapshot: Option<Snapshot>) -> Option<Offset> {
        self.snapshots.update(logs, snapshot);
        let plan = self.snapshots.plan("app", &self.local);
        self.local.extend(plan.into_iter().map(|(at, it)| (at, (it, PositionOrigin::Mirror))));
        self.local.get(&at("in")).map(|(it, _)| it.offset).filter(|offset| *offset >= 0)
    }

    /// Runs a round in which all 1000 inputs are here, and the output is `copied` up to its `end`.
    fn round(&mut self, offset: Offset, copied: Offset, end: Offset) -> Option<Offset> {
        self.run(
            logs(&[("in", 1000), ("out", copied)]),
            Some(snapshot(offset, &[("in", 1000), ("out", end)])),
        )
    }

    fn status(&self) -> GroupStatus {
        self.snapshots.statuses("app", &self.local).pop().expect("the group has a topic")
    }
}

#[test]
fn stores_the_log_start_until_the_output_has_settled() {
    let mut coordinator = Coordinator::default();
    assert_eq!(coordinator.round(100, 0, 50), Some(0));
    assert_eq!(coordinator.status().state, GroupState::Behind);
    let mut open_transaction = logs(&[("in", 1000), ("out", 50)]);
    log(&mut open_transaction, "out").settled = Some(40);
    assert_eq!(coordinator.run(open_transaction, None), Some(0));
    assert_eq!(coordinator.round(100, 50, 50), Some(100));
    assert_eq!(coordinator.status().state, GroupState::Ready);
}

#[test]
fn advances_without_passing_the_output_when_the_copy_never_catches_up() {
    let mut coordinator = Coordinator::default();
    let mut stored = 0;
    for end in 1..=100 {
        stored = coordinator.round(end, end / 2, end).expect("stored");
        assert!(stored <= end / 2 && coordinator.snapshots.queue.len() <= MAX_SNAPSHOTS);
    }
    assert!(stored > 20, "{stored}");
}

#[test]
fn waits_for_a_topic_only_while_the_source_has_it() {
    let mut coordinator = Coordinator::default();
    let here = |copied| logs(&[("in", 1000), ("out", copied)]);
    coordinator.run(here(0), Some(snapshot(10, &[("in", 1000), ("out", 5), ("new", 1)])));
    assert_eq!(coordinator.run(here(5), None), Some(0));
    assert_eq!(coordinator.snapshots.note(Millis(PATIENCE_MS)), None);
    assert!(
        coordinator.snapshots.note(Millis(PATIENCE_MS + 1)).is_some_and(|it| it.text.contains("topic new"))
    );
    assert_eq!(coordinator.round(20, 5, 9), Some(10));
}

#[test]
fn does_not_advise_waiting_for_a_failed_topic() {
    let mut coordinator = Coordinator::default();
    let mut here = logs(&[("in", 1000), ("out", 5)]);
    log(&mut here, "out").problem = Some(MirrorProblem::Differs(5));
    coordinator.run(here, Some(snapshot(10, &[("in", 1000), ("out", 9)])));
    assert!(coordinator.snapshots.note(Millis(0)).is_some_and(|it| it.text.contains("repair it")));
}

#[test]
fn forgets_snapshots_when_the_source_is_truncated() {
    let mut coordinator = Coordinator::default();
    for offset in 1..10 {
        coordinator.round(offset, 0, 500);
    }
    assert_eq!([coordinator.round(10, 0, 50), coordinator.round(11, 50, 60)], [Some(0), Some(10)]);
}

#[test]
fn forgets_a_snapshot_when_the_copy_may_have_passed_over_its_records() {
    let changes: [fn(&mut PartitionStatus); 2] = [|it| it.gaps += 1, |it| it.leader_epoch += 1];
    for change in changes {
        let mut coordinator = Coordinator::default();
        coordinator.round(10, 20, 20);
        coordinator.round(30, 20, 50);
        let mut later = logs(&[("in", 1000), ("out", 80)]);
        change(log(&mut later, "out"));
        assert_eq!(coordinator.run(later, Some(snapshot(40, &[("in", 1000), ("out", 90)]))), Some(10));
    }
}

#[test]
fn takes_a_lower_offset_at_once_when_the_group_is_rewound() {
    let mut coordinator = Coordinator::default();
    coordinator.round(100, 0, 10);
    assert_eq!([coordinator.round(5, 10, 20), coordinator.round(50, 10, 30)], [Some(5); 2]);
}

#[test]
fn gives_a_position_without_a_commit_only_to_a_group_with_members() {
    let mut coordinator = Coordinator::default();
    let mut reading = snapshot(-1, &[("in", 1000)]);
    reading.groups.values_mut().for_each(|it| it.has_members = true);
    assert_eq!(coordinator.run(logs(&[("in", 1000)]), Some(reading)), Some(0));
    assert_eq!([coordinator.round(-1, 0, 1), coordinator.round(-1, 1, 1)], [Some(0), None]);
}

#[test]
fn moves_a_share_group_without_lag_only_to_an_end_that_was_read_before() {
    let mut coordinator = Coordinator::default();
    for (end, stored) in [(10, 5), (20, 10), (20, 20), (15, 5)] {
        let mut taken = snapshot(5, &[("in", end)]);
        taken.groups.values_mut().for_each(|it| it.lags.extend([(at("in"), 0)]));
        assert_eq!(coordinator.run(logs(&[("in", 20)]), Some(taken)), Some(stored));
    }
}

#[test]
fn stores_no_offset_beyond_the_records() {
    assert_eq!(Coordinator::default().round(5000, 0, 0), Some(1000));
    let mut coordinator = Coordinator::with(100, PositionOrigin::Mirror);
    assert_eq!(coordinator.run(logs(&[("in", 70)]), None), Some(70));
}

#[test]
fn replaces_a_local_commit_only_when_it_precedes_the_failback() {
    let mut failback = Coordinator::with(7, PositionOrigin::BeforeStart);
    assert_eq!([failback.round(9, 0, 1), failback.round(9, 1, 1)], [Some(7), Some(9)]);
    for (offset, differs) in [(7, true), (9, false), (11, true)] {
        let mut coordinator = Coordinator::with(offset, PositionOrigin::Client);
        assert_eq!(coordinator.round(9, 0, 0), Some(offset));
        let status = coordinator.status();
        assert_eq!((status.state, status.has_own_offsets), (GroupState::Local, differs));
    }
}

#[test]
fn names_a_position_from_before_the_failback_when_the_source_has_none() {
    let kinds = |offset, origin, taken: &Snapshot| {
        let mut coordinator = Coordinator::with(offset, origin);
        coordinator.run(logs(&[("in", 1000)]), Some(taken.clone()));
        let notes = coordinator.snapshots.stale_positions(0, "app", &coordinator.local);
        Vec::from_iter(notes.into_iter().map(|note| note.kind))
    };
    let no_group = Snapshot { shards: [0].into(), ..Snapshot::default() };
    let no_position = Snapshot { shards: [0].into(), ..snapshot(-1, &[("in", 1000)]) };
    for taken in [&no_group, &no_position] {
        assert_eq!(kinds(7, PositionOrigin::BeforeStart, taken), [Some(DifferenceKind::Groups)]);
        assert!(kinds(0, PositionOrigin::BeforeStart, taken).is_empty(), "the log start skips nothing");
        assert!(kinds(7, PositionOrigin::Client, taken).is_empty(), "the operator has reset it");
    }
    let known = Snapshot { shards: [0].into(), ..snapshot(5, &[("in", 1000)]) };
    assert!(kinds(7, PositionOrigin::BeforeStart, &known).is_empty());
    // The source has not listed all groups.
    assert!(kinds(7, PositionOrigin::BeforeStart, &Snapshot::default()).is_empty());
}

#[test]
fn names_a_local_commit_when_the_source_has_members_or_no_known_offset() {
    let mut reading = snapshot(9, &[("in", 1000)]);
    reading.groups.values_mut().for_each(|it| it.has_members = true);
    for taken in [Some(reading), Some(snapshot(-1, &[("in", 1000)])), None] {
        let mut coordinator = Coordinator::with(500, PositionOrigin::Client);
        assert_eq!(coordinator.run(logs(&[("in", 1000)]), taken), Some(500));
        assert!(coordinator.status().has_own_offsets);
    }
    let mut at_start = Coordinator::with(0, PositionOrigin::Client);
    at_start.round(-1, 0, 0);
    assert!(!at_start.status().has_own_offsets);
}

#[test]
fn names_a_group_when_the_log_start_has_passed_it() {
    let mut purged = logs(&[("in", 1000), ("out", 0)]);
    log(&mut purged, "in").log_start = 50;
    log(&mut purged, "out").problem = Some(MirrorProblem::Recreated);
    for snapshot in [None, Some(snapshot(60, &[("in", 1000), ("out", 5)]))] {
        let mut coordinator = Coordinator::with(10, PositionOrigin::Mirror);
        assert_eq!(coordinator.run(purged.clone(), snapshot), Some(50));
        assert!(coordinator.status().is_before_log_start);
    }
    // A group that is out of range at the source, too, behaves the same in both clusters.
    let mut idle = Coordinator::default();
    assert_eq!(idle.run(purged, Some(snapshot(10, &[("in", 1000)]))), Some(10));
    assert!(!idle.status().is_before_log_start);
}

#[test]
fn names_a_topic_until_it_is_copied_anew() {
    let mut coordinator = Coordinator::default();
    for (copied, is_named) in [(50, false), (0, true), (49, true), (50, false)] {
        assert_eq!(coordinator.round(100, copied, 50), Some(100));
        assert_eq!(coordinator.snapshots.incomplete_topics().contains("out"), is_named);
    }
}

#[test]
fn releases_positions_before_the_groups_that_wait_for_them() {
    let mut coordinator = Coordinator::default();
    let mut taken = snapshot(9, &[("in", 10), ("offsets", 3)]);
    taken.position_ends.insert(at("offsets"), 3);
    for (copied, positions, limit, stored) in [(9, 0, None, 0), (10, 0, Some(3), 0), (10, 3, Some(3), 9)] {
        let here = logs(&[("in", copied), ("offsets", positions)]);
        assert_eq!(coordinator.run(here, Some(taken.clone())), Some(stored));
        assert_eq!(coordinator.snapshots.position_limits().map(|it| it[&at("offsets")]), limit);
    }
}

#[test]
fn follows_a_log_start_when_all_coordinators_have_stored_later_offsets() {
    let mut all = Status { group_partitions: [(0, true), (1, true)].into(), ..logs(&[("in", 0)]) };
    let mut leader = LeaderCoverage::default();
    let mut next =
        |all: &Status, start, now| leader.next_start(start, all.deletable_before(Millis(now)), Millis(now));
    all.snapshot_ages.insert(0, 0);
    assert_eq!([next(&all, Some(5), 100), next(&all, Some(6), 200)], [None; 2]);
    all.snapshot_ages.insert(1, 201);
    assert_eq!(next(&all, Some(7), 300), None);
    all.snapshot_ages.insert(1, 200);
    assert_eq!([next(&all, Some(7), 300), next(&all, Some(8), 300)], [Some(5), None]);
    // The logs may differ.
    assert_eq!([next(&all, None, 900), next(&all, Some(9), 900)], [None; 2]);
    log(&mut all, "in").problem = Some(MirrorProblem::Recreated);
    assert_eq!(next(&all, Some(9), 901), Some(9));
    assert_eq!(Status::default().deletable_before(Millis(3_600_000)), Millis(0));
}
