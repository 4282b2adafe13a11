//! Tests of listings, and of the choice of a log's segments.

use std::ops::Range;

use ottla_storage_core::retention::RetentionLimits;
use ottla_types::{LeaderEpoch, TopicId, TopicPartitionId};
use uuid::Uuid;

use super::*;

const TIERED: TopicPartitionId = TopicPartitionId { topic: TopicId(Uuid::from_u128(9)), partition: 0 };

fn segment(offsets: Range<Offset>, epoch: LeaderEpoch) -> RemoteSegment {
    RemoteSegment {
        id: SegmentId(Uuid::from_u64_pair(offsets.start as u64, epoch as u64)),
        topic: "t".into(),
        partition: TIERED,
        epochs: vec![(epoch, offsets.start)],
        max_timestamp: offsets.end,
        offsets,
        size: 100,
        has_no_aborts: true,
        custom: None,
        broker: 1,
        started: Millis(0),
    }
}

fn chain(
    mut segments: Vec<RemoteSegment>,
    epochs: &[(LeaderEpoch, Offset)],
    log_start: Offset,
) -> RecoveredLog {
    RecoveredLog::sort(&mut segments);
    RecoveredLog::new(segments, epochs, Default::default(), log_start..log_start)
}

/// Returns the offsets of a log, and the first and last offset of its gaps.
fn shape(chain: &RecoveredLog) -> (Range<Offset>, Vec<(Offset, Offset)>) {
    let gaps = chain.gaps.iter().map(|gap| (gap.start, gap.end - 1));
    (chain.prefix.log_start..chain.prefix.local_start, gaps.collect())
}

#[test]
fn starts_log_at_the_greatest_known_start() {
    let segments = || vec![segment(20..30, 1), segment(10..20, 1)];
    assert_eq!(shape(&chain(segments(), &[(1, 0)], 0)), (10..30, vec![]), "the head has expired");
    assert_eq!(shape(&chain(segments(), &[(1, 0)], 15)), (15..30, vec![]), "from the backup");
    assert_eq!(shape(&chain(segments(), &[(1, 22)], 15)), (22..30, vec![]), "from the epochs");
    assert_eq!(shape(&chain(segments(), &[(1, 0)], 40)), (40..40, vec![]), "all are deleted");
    assert_eq!(shape(&chain(Vec::new(), &[], 7)), (7..7, vec![]));
    assert_eq!(chain(segments(), &[(1, 0)], 15).prefix.epochs.entries(), [(1, 15)]);
}

#[test]
fn reports_gap_when_a_middle_segment_is_missing() {
    let found = chain(vec![segment(0..10, 1), segment(20..30, 1)], &[(1, 0)], 0);
    assert_eq!(shape(&found), (0..30, vec![(10, 19)]));
}

#[test]
fn follows_the_later_leader_when_logs_have_diverged() {
    let segments = vec![segment(0..10, 1), segment(15..25, 2), segment(10..20, 1), segment(20..40, 1)];
    let found = chain(segments, &[(1, 0), (2, 15)], 0);
    assert_eq!((shape(&found), found.bytes, found.records().count()), ((0..25, vec![]), 300, 8));
    assert_eq!(found.replaced(), 2);
}

#[test]
fn reports_gap_when_only_a_replaced_leader_has_offsets() {
    let found = chain(vec![segment(0..20, 1), segment(20..30, 2)], &[(1, 0), (2, 12)], 0);
    assert_eq!(shape(&found), (0..30, vec![(12, 19)]));
}

#[test]
fn groups_objects_when_they_share_a_stem() {
    let [first, second] =
        [0..10, 10..20].map(|offsets| ObjectNames::for_segment("p/", &segment(offsets, 1)).expect("names"));
    let marker = second.log.replace(".log", MARKER);
    let mut listing = Listing::default();
    for name in [&marker, &first.log, &first.indexes, &first.manifest, &format!("{}#1", second.log)] {
        listing.add(name, 5, Millis(7));
    }
    let found: Vec<_> =
        listing.finish().iter().map(|one| (one.base, one.is_complete(), one.marked)).collect();
    assert_eq!(found, [(0, true, None), (10, false, Some(Millis(7)))]);
}

#[test]
fn keeps_intact_records_when_a_marked_copy_overlaps() {
    let marked = vec![segment(10..25, 1), segment(0..10, 1), segment(40..50, 1)];
    let mut scan = Scan { marked, ..Scan::default() };
    assert_eq!(scan.start_after_marked(0), 25);
    scan.intact.push(segment(20..30, 2));
    assert_eq!([0, 22].map(|start| scan.start_after_marked(start)), [20, 22]);
}

#[test]
fn moves_start_back_when_deleted_records_are_wanted() {
    let segments = vec![segment(0..5, 1), segment(10..20, 1), segment(20..30, 2), segment(30..40, 2)];
    let found = chain(segments, &[(2, 33)], 0).with_deleted_records();
    assert_eq!(shape(&found), (10..40, vec![]));
    assert_eq!(found.prefix.epochs.entries(), [(1, 10), (2, 20)]);
}

#[test]
fn predicts_expiry_when_segments_are_old_or_too_many() {
    let found = chain(vec![segment(0..10, 1), segment(10..20, 1)], &[(1, 0)], 3);
    let expiring = |ms, bytes| found.expiring(RetentionLimits { ms, bytes }, Millis(100));
    assert_eq!(
        [expiring(-1, -1), expiring(85, -1), expiring(1, -1), expiring(-1, 100)],
        [3..3, 3..10, 3..20, 3..10]
    );
}
