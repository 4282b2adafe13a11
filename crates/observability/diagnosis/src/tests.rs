//! Tests of the rules that are hard to trigger in a real cluster. `compat-tests/tests/console` provokes the
//! findings in real clusters.

use std::time::Duration;

use ottla_balancer_core::Quorum;
use ottla_report::{
    GroupLag, Queue, QueueLimit, Report, TopicState, part,
    progress::{Log, Motion, Next, Place},
};

use super::*;

/// Returns a healthy broker with one group. The group is at offset 5 of 9.
fn facts(next: Next, motion: Motion) -> Facts {
    let place = Place { partition: 0, leader: 1, offset: 5, is_assigned: true, motion };
    let places = vec![("t".into(), vec![place])];
    let group =
        GroupLag { id: "g".into(), state: "Stable".into(), members: 1, places, ..GroupLag::default() };
    let log = Log { stable: 9, end: 9, next, ..Log::default() };
    Facts {
        brokers: vec![Broker { id: 1, ..Broker::default() }],
        reports: [(1, Report { groups: vec![group], ..Report::default() })].into(),
        layout: Some(Report::default()),
        controllers: Controllers::Known(Quorum { leader: 1, voters: Vec::new() }),
        logs: [("t".into(), [((0, 5), log)].into())].into(),
        ..Facts::default()
    }
}

fn report(facts: &mut Facts) -> &mut Report {
    facts.reports.entry(1).or_default()
}

fn aged(ms: i64) -> Next {
    Next::Record { offset: 5, age_ms: Some(ms), producer: None }
}

fn verdict(facts: &Facts) -> &'static str {
    Diagnosis::of(facts).groups[0].verdict().kind
}

#[test]
fn is_not_healthy_when_any_part_is_unknown() {
    let gaps: [fn(&mut Facts); 13] = [
        |it| it.reports.clear(),
        |it| it.logs.clear(),
        |it| it.layout = None,
        |it| it.layout = Some(Report { hides_topics: true, ..Report::default() }),
        |it| it.controllers = Controllers::Silent,
        |it| it.controllers = Controllers::Denied,
        |it| it.brokers[0].is_foreign = true,
        |it| report(it).denied = part::DISKS,
        |it| report(it).lacks_groups = true,
        |it| report(it).lacks_coordinator = true,
        |it| report(it).hides_groups = true,
        |it| report(it).groups[0].hides_topics = true,
        |it| report(it).groups[0].lacks_assignment = true,
    ];
    for (number, gap) in gaps.iter().enumerate() {
        let mut facts = facts(Next::Nothing, Motion::Moves);
        assert!(Diagnosis::of(&facts).is_healthy());
        gap(&mut facts);
        assert!(!Diagnosis::of(&facts).is_healthy(), "gap {number}");
    }
}

#[test]
fn weighs_age_and_motion_when_a_record_waits() {
    for (next, expected) in [
        (Next::Nothing, ["finished"; 3]),
        (aged(PATIENCE_MS - 1), ["keeps up"; 3]),
        (aged(PATIENCE_MS), ["behind", "backlog", "stuck"]),
        (Next::Tiered(PATIENCE_MS), ["behind", "backlog", "stuck"]),
        (Next::Tiered(0), ["age unknown", "backlog", "stuck"]),
        (aged(-PATIENCE_MS), ["age unknown", "backlog", "stuck"]),
        (Next::Unknown, ["age unknown", "backlog", "stuck"]),
    ] {
        let found = [Motion::Unknown, Motion::Moves, Motion::Still].map(|it| verdict(&facts(next, it)));
        assert_eq!(found, expected, "{next:?}");
    }
}

#[test]
fn blames_a_limit_only_when_the_queue_stands() {
    for (limit, held, motion, expected) in [
        (QueueLimit::Locks, 4, Motion::Moves, "backlog"),
        (QueueLimit::Locks, 4, Motion::Still, "queue full"),
        (QueueLimit::Waiting, 1, Motion::Moves, "backlog"),
        (QueueLimit::Waiting, 0, Motion::Moves, "queue full"),
        (QueueLimit::Memory, 0, Motion::Moves, "queue full"),
    ] {
        let mut facts = facts(aged(PATIENCE_MS), Motion::Unknown);
        let queue = Queue { group: "g".into(), topic: "t".into(), start: 5, lag: 4, ..Queue::default() };
        report(&mut facts).queues.push(Queue { full: Some(limit), held, motion, ..queue });
        assert_eq!(verdict(&facts), expected, "{limit:?}");
    }
}

#[test]
fn ignores_growth_when_the_waiting_records_are_new() {
    for (age, expected) in [(3000, "keeps up"), (PATIENCE_MS, "falling behind")] {
        let mut facts = facts(aged(age), Motion::Moves);
        report(&mut facts).groups[0].grows = true;
        assert_eq!(verdict(&facts), expected);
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
    for (motion, expected) in [(Motion::Moves, "backlog"), (Motion::Still, "open transaction")] {
        let mut facts = facts(aged(PATIENCE_MS), motion);
        facts.logs.values_mut().flat_map(|logs| logs.values_mut()).for_each(|log| log.stable = 5);
        assert_eq!(verdict(&facts), expected);
    }
}

#[test]
fn knows_no_queue_when_only_its_stored_state_answers() {
    let mut facts = facts(Next::Nothing, Motion::Moves);
    facts.stored_queues.push(Queue { group: "g".into(), topic: "t".into(), start: 5, ..Queue::default() });
    assert_eq!(verdict(&facts), "not loaded");
}

#[test]
fn offers_no_removal_when_replicas_are_hidden() {
    let mut facts = facts(Next::Nothing, Motion::Moves);
    facts.brokers.push(Broker { id: 2, is_fenced: true, ..Broker::default() });
    assert_eq!(Diagnosis::of(&facts).cluster[0].step, Some(Step::Unregister(2)));
    facts.layout = Some(Report { hides_shares: true, ..Report::default() });
    assert_eq!(Diagnosis::of(&facts).cluster[0].step, Some(Step::Drain(2)));
}

#[test]
fn calls_an_offset_still_only_when_it_had_lag_all_along() {
    let key = ("g", "t", 0);
    let mut motions = Motions::default();
    for (seconds, offset, has_lag, expected) in [
        (0, 1, false, Motion::Unknown),
        (500, 1, false, Motion::Unknown),
        (610, 1, true, Motion::Unknown),
        (620, 1, true, Motion::Still),
        (630, 2, true, Motion::Moves),
        (740, 2, true, Motion::Moves),
        (750, 2, true, Motion::Still),
    ] {
        let now = Duration::from_secs(seconds);
        motions.note(key, offset, has_lag, now);
        assert_eq!(motions.of(key, offset, now), expected, "at {seconds} s");
    }
    let later = Duration::from_secs(900);
    assert_eq!(motions.of(key, 3, later), Motion::Moves);
    motions.expire(later);
    assert_eq!(motions.of(key, 2, later), Motion::Unknown);
}

#[test]
fn offers_a_drain_only_when_enough_brokers_remain() {
    for (replicas, step) in [(1, Some(Step::Drain(2))), (2, None)] {
        let mut facts = facts(Next::Nothing, Motion::Moves);
        facts.brokers.push(Broker { id: 2, is_fenced: true, ..Broker::default() });
        let states = vec![TopicState { replicas, ..TopicState::default() }];
        facts.layout = Some(Report { states, shares: vec![(2, 1, 0)], ..Report::default() });
        let finding = Diagnosis::of(&facts).cluster.remove(0);
        assert_eq!((finding.remedy.contains("drain"), finding.step), (step.is_some(), step));
    }
}
