//! Tests of the rules whose violation would lose or hide records. They are not golden files, so that no
//! command can regenerate their expected results.

use std::ops::Range;

use ottla_storage_core::{
    LeaderEpochs, Lineage,
    retention::{RetentionLimits, RetentionSegment},
};
use ottla_tiered_core::{
    Catalog, CopyLag, LocalLog, PartitionSegments, SegmentRecord,
    SegmentState::{self, CopyFinished, CopyStarted, DeleteFinished, DeleteStarted},
};
use ottla_types::{LeaderEpoch, Millis, Offset};

use crate::segments::{PARTITION, change, segment};

/// Offsets and epochs of a segment, and its changes of state.
type Story<'a> = (Range<Offset>, &'a [(LeaderEpoch, Offset)], &'a [SegmentState]);

/// Returns these segments, with ids from 1 on.
fn remote(stories: &[Story<'_>]) -> PartitionSegments {
    let mut catalog = Catalog::default();
    for (id, (offsets, epochs, states)) in (1..).zip(stories) {
        catalog.apply(SegmentRecord::Added(segment(id, offsets.clone(), epochs)));
        states.iter().for_each(|state| catalog.apply(change(id, *state)));
    }
    catalog.segments_of(PARTITION).clone()
}

/// Returns a log that ends at 40.
fn log(log_start: Offset, local_start: Offset, epochs: &[(LeaderEpoch, Offset)]) -> Lineage {
    Lineage { epochs: LeaderEpochs::new(epochs.iter().copied()), log_start, local_start, log_end: 40 }
}

/// Returns segments of ten offsets and ten bytes, from the local start on.
fn local(log: &Lineage) -> Vec<RetentionSegment> {
    let bases = (log.local_start..log.log_end).step_by(10);
    bases.map(|base| RetentionSegment { base, size: 10, newest: Millis(0) }).collect()
}

fn retained_start(segments: &PartitionSegments, lineage: &Lineage, limits: RetentionLimits) -> Offset {
    let log = LocalLog { lineage, segments: &local(lineage), last_stable_offset: 40 };
    segments.retained_start(&log, limits, Millis(1_000))
}

/// Returns the ids of the obsolete segments, long after all uploads began.
fn obsolete(segments: &PartitionSegments, log: &Lineage, epoch: LeaderEpoch) -> Vec<u128> {
    let all = segments.obsolete(log, epoch, Millis(1_000));
    all.iter().map(|(segment, _)| segment.id.0.as_u128()).collect()
}

#[test]
fn relies_on_a_copy_only_when_it_is_finished() {
    let log = log(0, 0, &[(1, 0)]);
    let cases: [(&[SegmentState], bool); 5] = [
        (&[], false),
        (&[CopyFinished], true),
        (&[CopyFinished, DeleteStarted], false),
        (&[DeleteStarted, CopyFinished], false),
        (&[DeleteStarted, DeleteFinished, CopyFinished], false),
    ];
    for (states, counts) in cases {
        let segments = remote(&[(0..10, &[(1, 0)], states)]);
        assert_eq!(segments.copied_end(&log), if counts { 10 } else { 0 }, "{states:?}");
        assert_eq!(segments.find(&log, 5).is_some(), counts, "{states:?}");
        assert_eq!(segments.find_in_epoch(1, 5).is_some(), counts, "{states:?}");
    }
}

#[test]
fn ignores_records_when_their_copier_had_deleted_them() {
    let segments = remote(&[(0..10, &[(1, 4)], &[CopyFinished])]);
    let unaware = log(0, 10, &[(1, 0)]);
    assert_eq!(segments.find(&unaware, 3), None, "the copy lacks the aborted transactions there");
    assert_eq!(segments.chain(&unaware, 0).next().map(|found| found.offsets), Some(4..10));
    assert_eq!(segments.copied_end(&log(0, 0, &[(1, 0)])), 0, "this log keeps its own records");
    assert_eq!(segments.copied_end(&log(4, 4, &[(1, 0)])), 10, "until it hears of the deletion");
    assert_eq!(segments.copied_end(&log(0, 0, &[(1, 4)])), 10, "a log may begin without epochs");
}

#[test]
fn ends_copied_records_when_a_segment_is_missing() {
    let segments = remote(&[(0..10, &[(1, 0)], &[CopyFinished]), (11..30, &[(1, 11)], &[CopyFinished])]);
    assert_eq!(segments.copied_end(&log(0, 0, &[(1, 0)])), 10);
    assert_eq!(segments.find(&log(0, 30, &[(1, 0)]), 10), None);
}

#[test]
fn hides_records_when_their_leader_was_replaced() {
    let segments = remote(&[(0..10, &[(1, 0)], &[CopyFinished]), (10..20, &[(1, 10)], &[CopyFinished])]);
    let forked = log(0, 0, &[(1, 0), (2, 15)]);
    assert_eq!(segments.find(&forked, 12).map(|found| found.offsets), Some(12..15));
    assert_eq!(segments.find(&forked, 15), None);
    assert_eq!(segments.find_in_epoch(2, 15), None);
    assert_eq!(segments.copied_end(&forked), 10);
}

#[test]
fn copies_a_segment_only_when_it_is_sealed_and_stable() {
    let next = |local_start, last_stable_offset| {
        let lineage = log(0, local_start, &[(1, 0)]);
        let log = LocalLog { lineage: &lineage, segments: &local(&lineage), last_stable_offset };
        PartitionSegments::default().next_copy(&log, CopyLag::default(), Millis(0))
    };
    assert_eq!([next(20, 29), next(20, 30), next(30, 40)], [None, Some(20), None]);
}

#[test]
fn keeps_records_when_they_are_not_copied() {
    let segments = remote(&[(0..10, &[(1, 0)], &[CopyFinished]), (10..20, &[(1, 10)], &[])]);
    assert_eq!(retained_start(&segments, &log(0, 0, &[(1, 0)]), RetentionLimits { ms: 0, bytes: 0 }), 10);
}

#[test]
fn keeps_log_start_when_segments_are_only_unknown() {
    assert_eq!(
        retained_start(&PartitionSegments::default(), &log(0, 20, &[(1, 0)]), RetentionLimits::NONE),
        0
    );
}

#[test]
fn moves_log_start_when_another_leader_deleted_segments() {
    let segments = remote(&[(0..30, &[(1, 0)], &[CopyFinished, DeleteStarted])]);
    // Local records stay.
    assert_eq!(retained_start(&segments, &log(0, 20, &[(1, 0)]), RetentionLimits::NONE), 20);
}

#[test]
fn moves_log_start_when_a_late_upload_precedes_a_gap() {
    let segments = remote(&[
        (0..20, &[(1, 0)], &[CopyFinished, DeleteStarted, DeleteFinished]),
        (20..30, &[(1, 20)], &[CopyFinished]),
        (0..10, &[(1, 0)], &[CopyFinished]),
    ]);
    assert_eq!(retained_start(&segments, &log(0, 30, &[(1, 0)]), RetentionLimits::NONE), 20);
}

#[test]
fn deletes_a_segment_only_when_all_its_records_expired() {
    let segments = remote(&[(0..10, &[(1, 0)], &[CopyFinished])]);
    assert!(obsolete(&segments, &log(9, 20, &[(1, 9)]), 1).is_empty());
    assert_eq!(obsolete(&segments, &log(10, 20, &[(1, 10)]), 1), [1]);
}

#[test]
fn keeps_a_segment_when_a_later_leader_wrote_it() {
    let segments = remote(&[(0..10, &[(1, 0), (2, 5)], &[CopyFinished])]);
    assert!(obsolete(&segments, &log(20, 20, &[(1, 20)]), 1).is_empty());
    assert_eq!(obsolete(&segments, &log(20, 20, &[(2, 20)]), 2), [1]);
}

#[test]
fn sweeps_a_copy_only_when_others_have_its_records() {
    let swept = |end, state| {
        let segments = remote(&[(0..10, &[(1, 0)], &[]), (0..end, &[(1, 0)], &[state])]);
        obsolete(&segments, &log(0, 0, &[(1, 0)]), 1)
    };
    assert!(swept(9, CopyFinished).is_empty());
    assert!(swept(10, CopyStarted).is_empty());
    assert_eq!(swept(10, CopyFinished), [1]);
}

#[test]
fn keeps_a_started_copy_when_it_has_other_records() {
    // The leader of epoch 3 was elected uncleanly, and uploads records of epoch 1 that the leader of epoch 2
    // lacks. The latter is still running, and has not yet read that the upload has finished.
    let segments = remote(&[(0..20, &[(1, 0), (2, 10)], &[CopyFinished]), (10..20, &[(1, 10)], &[])]);
    assert!(obsolete(&segments, &log(0, 0, &[(1, 0), (2, 10)]), 2).is_empty());
}

#[test]
fn spares_a_whole_copy_only_when_it_has_live_records() {
    let stays = |states: &[SegmentState], log: Lineage| {
        remote(&[(0..10, &[(1, 0)], states)]).is_kept_if_intact(&log, &segment(1, 0..10, &[(1, 0)]))
    };
    assert!(stays(&[], log(9, 20, &[(1, 9)])));
    assert!(!stays(&[], log(10, 20, &[(1, 10)])), "its records have expired");
    assert!(!stays(&[], log(0, 20, &[(1, 0), (2, 9)])), "a later leader has replaced a record");
    assert!(!stays(&[DeleteStarted], log(0, 20, &[(1, 0)])));
}
