//! Tests of the judgement about a log.

use super::*;

fn whole(base: Offset, end: Offset) -> Segment {
    Segment { base, end, empty: base == end, torn: false }
}

fn torn(base: Offset, end: Offset) -> Segment {
    Segment { torn: true, ..whole(base, end) }
}

fn known(synced: Offset) -> Expected {
    Expected { start: 0, synced, gaps: Gaps::Known }
}

fn kept(keep: usize) -> Judgement {
    Judgement { keep, loss: None }
}

fn lost(keep: usize, synced: Offset, hole: Option<Offset>) -> Judgement {
    Judgement { keep, loss: Some(Loss { synced, hole }) }
}

#[test]
fn keeps_all_segments_when_none_is_missing() {
    assert_eq!(judge(&known(25), &[whole(0, 10), whole(10, 20), torn(20, 25)]), kept(3));
    assert_eq!(judge(&known(0), &[]), kept(0));
    assert_eq!(judge(&known(0), &[whole(0, 10), whole(3 << 30, 4 << 30)]), kept(2), "a far batch");
}

#[test]
fn ends_log_when_unsynced_records_are_missing() {
    assert_eq!(judge(&known(10), &[whole(0, 10), whole(10, 10), whole(20, 30)]), kept(2));
    assert_eq!(judge(&known(5), &[whole(0, 10), whole(20, 30)]), kept(1));
    assert_eq!(judge(&known(5), &[torn(0, 7), whole(10, 20)]), kept(1));
    assert_eq!(judge(&known(0), &[whole(10, 20)]), kept(0));
    assert_eq!(judge(&known(0), &[whole(0, 25), torn(20, 20), whole(25, 30)]), kept(1), "an old file");
}

#[test]
fn reports_loss_when_synced_records_are_missing() {
    assert_eq!(judge(&known(30), &[whole(0, 10), whole(10, 20)]), lost(2, 30, None));
    assert_eq!(judge(&known(30), &[]), lost(0, 30, None));
    assert_eq!(judge(&known(30), &[whole(0, 10), whole(20, 30)]), lost(2, 30, Some(10)));
    assert_eq!(judge(&known(30), &[torn(0, 4), whole(10, 30)]), lost(2, 30, Some(4)));
    assert_eq!(judge(&known(30), &[whole(10, 30)]), lost(1, 30, Some(0)));
    let twice = [whole(0, 10), whole(20, 30), whole(40, 50)];
    assert_eq!(judge(&known(30), &twice), lost(2, 30, Some(10)), "the second gap was not synced");
}

#[test]
fn drops_empty_segments_when_they_follow_a_hole() {
    assert_eq!(judge(&known(30), &[whole(0, 10), whole(20, 20), whole(30, 30)]), lost(1, 30, None));
}

#[test]
fn ignores_damage_when_it_is_before_the_log_start() {
    let expected = Expected { start: 20, ..known(0) };
    assert_eq!(judge(&expected, &[torn(0, 4), whole(20, 30)]), kept(2));
    assert_eq!(judge(&Expected { synced: 20, ..expected }, &[whole(0, 4)]), kept(1));
}

#[test]
fn removes_no_records_for_a_gap_without_checkpoint() {
    let segments = [whole(0, 10), whole(20, 30)];
    let normal = |up_to| Expected { gaps: Gaps::NormalUpTo(up_to), ..known(0) };
    assert_eq!(judge(&normal(20), &segments), kept(2));
    assert_eq!(judge(&normal(19), &segments), lost(2, 10, Some(10)));
    let synced = Expected { synced: 30, ..normal(30) };
    assert_eq!(judge(&synced, &[torn(0, 4), whole(20, 30)]), lost(2, 30, Some(4)));
}

#[test]
fn merges_losses_of_two_starts() {
    let loss = |synced, hole| Some(Loss { synced, hole });
    assert_eq!(Loss::merge(None, None, 9), None);
    assert_eq!(Loss::merge(loss(30, Some(10)), loss(25, Some(20)), 25), loss(30, Some(10)));
    assert_eq!(Loss::merge(loss(30, Some(10)), None, 10), loss(30, None));
}

#[test]
fn claims_no_more_records_when_a_hole_is_found_again() {
    let segments = [whole(0, 10), whole(20, 30)];
    let first = judge(&Expected { gaps: Gaps::NormalUpTo(0), ..known(0) }, &segments).loss;
    let second = judge(&known(30), &segments).loss;
    assert_eq!(Loss::merge(first, second, 30), Some(Loss { synced: 10, hole: Some(10) }));
}

#[test]
fn lists_all_holes_when_several_files_are_lost() {
    let segments = [whole(5, 10), torn(10, 14), whole(20, 30), whole(40, 50)];
    assert_eq!(holes(&known(50), &segments), [0..5, 14..20, 30..40]);
}
