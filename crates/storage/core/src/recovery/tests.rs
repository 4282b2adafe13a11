//! Tests of `plan_recovery`: where a log ends after a restart, and which loss it has.

use super::*;

fn whole(base: Offset, end: Offset) -> VerifiedSegment {
    VerifiedSegment { base, end, empty: base == end, torn: false }
}

fn torn(base: Offset, end: Offset) -> VerifiedSegment {
    VerifiedSegment { torn: true, ..whole(base, end) }
}

fn known(synced: Offset) -> ExpectedLog {
    ExpectedLog { start: 0, synced, gaps: GapPolicy::Known }
}

fn kept(keep: usize) -> RecoveryPlan {
    RecoveryPlan { keep, ..RecoveryPlan::default() }
}

fn closed(end: Offset, missing: Offset) -> Option<LogLoss> {
    Some(LogLoss::Closed { end, missing })
}

#[test]
fn keeps_all_segments_when_none_is_missing() {
    assert_eq!(plan_recovery(&known(25), &[whole(0, 10), whole(10, 20), torn(20, 25)]), kept(3));
    assert_eq!(plan_recovery(&known(0), &[]), kept(0));
    assert_eq!(plan_recovery(&known(0), &[whole(0, 10), whole(3 << 30, 4 << 30)]), kept(2), "a far batch");
}

#[test]
fn ends_log_when_unsynced_records_are_missing() {
    assert_eq!(plan_recovery(&known(10), &[whole(0, 10), whole(10, 10), whole(20, 30)]), kept(2));
    assert_eq!(plan_recovery(&known(5), &[whole(0, 10), whole(20, 30)]), kept(1));
    assert_eq!(plan_recovery(&known(5), &[torn(0, 7), whole(10, 20)]), kept(1));
    assert_eq!(plan_recovery(&known(0), &[whole(10, 20)]), kept(0));
    assert_eq!(
        plan_recovery(&known(0), &[whole(0, 25), torn(20, 20), whole(25, 30)]),
        kept(1),
        "an old file"
    );
}

#[test]
fn closes_the_log_when_synced_records_are_missing() {
    let loss = |segments: &[VerifiedSegment]| plan_recovery(&known(30), segments).loss;
    assert_eq!(loss(&[whole(0, 10), whole(10, 20)]), closed(20, 0));
    assert_eq!(loss(&[whole(0, 10), whole(20, 30)]), closed(30, 10));
    assert_eq!(loss(&[torn(0, 4), whole(10, 30)]), closed(30, 6));
    assert_eq!(loss(&[torn(0, 0)]), closed(0, 0), "the file still has bytes");
    assert_eq!(loss(&[whole(10, 20)]), closed(20, 0), "both ends are missing");
    let twice = plan_recovery(&known(30), &[whole(0, 10), whole(20, 30), whole(40, 50)]);
    assert_eq!((twice.keep, twice.gaps.len()), (2, 1), "the second gap was not synced");
}

#[test]
fn opens_the_log_when_only_its_oldest_segments_are_gone() {
    for rest in [whole(10, 30), whole(30, 30)] {
        let judgement = plan_recovery(&known(30), &[rest]);
        assert_eq!((judgement.keep, judgement.loss), (1, Some(LogLoss::Start { former_start: 0 })));
    }
}

#[test]
fn opens_an_empty_log_when_no_record_is_left() {
    assert_eq!(plan_recovery(&known(30), &[]).loss, Some(LogLoss::End));
    assert_eq!(plan_recovery(&known(30), &[whole(0, 0), whole(30, 30)]).loss, Some(LogLoss::End));
}

#[test]
fn drops_empty_segments_when_they_follow_a_gap() {
    let judgement = plan_recovery(&known(30), &[whole(0, 10), whole(20, 20), whole(30, 30)]);
    assert_eq!(judgement, RecoveryPlan { lost_end: Some(10..30), loss: closed(10, 0), ..kept(1) });
}

#[test]
fn ignores_corruption_when_it_is_before_the_log_start() {
    let expected = ExpectedLog { start: 20, ..known(0) };
    assert_eq!(plan_recovery(&expected, &[torn(0, 4), whole(20, 30)]), kept(2));
    assert_eq!(plan_recovery(&ExpectedLog { synced: 20, ..expected }, &[whole(0, 4)]), kept(1));
}

#[test]
fn removes_no_records_for_a_gap_without_checkpoint() {
    let segments = [whole(0, 10), whole(20, 30)];
    let normal = |up_to| ExpectedLog { gaps: GapPolicy::NormalUpTo(up_to), ..known(0) };
    assert_eq!(plan_recovery(&normal(20), &segments), kept(2));
    assert_eq!(plan_recovery(&normal(19), &segments).loss, closed(30, 10));
    let synced = ExpectedLog { synced: 30, ..normal(30) };
    assert_eq!(plan_recovery(&synced, &[torn(0, 4), whole(20, 30)]).loss, closed(30, 16));
}

#[test]
fn lists_all_missing_offsets_when_several_files_are_lost() {
    let judgement = plan_recovery(&known(60), &[whole(5, 10), torn(10, 14), whole(20, 30), whole(40, 50)]);
    assert_eq!(Vec::from_iter(judgement.missing().cloned()), [0..5, 14..20, 30..40, 50..60]);
    assert_eq!(judgement.salvaged(None, 50), LogLoss::Salvaged { former_start: Some(0), gap: 14 });
}

#[test]
fn closes_the_log_when_a_far_gap_is_among_synced_records() {
    let plan = plan_recovery(&known(4 << 30), &[whole(0, 10), whole(3 << 30, 4 << 30)]);
    assert_eq!(plan.loss, closed(4 << 30, (3 << 30) - 10));
}
