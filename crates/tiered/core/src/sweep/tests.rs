//! Tests of the rules that delete remote segments.

use ottla_storage_core::{LeaderEpochs, retention::RetentionLimits};
use ottla_types::{TopicId, TopicPartitionId};

use super::*;
use crate::{Catalog, LocalLog, SegmentRecord};

const OFF: GracePeriod = GracePeriod { ms: 0, store_now: None };
const PARTITION: TopicPartitionId = TopicPartitionId { topic: TopicId::METADATA, partition: 0 };

fn at(now: i64) -> GracePeriod {
    GracePeriod { ms: 100, store_now: Some(Millis(now)) }
}

fn notice(epoch: LeaderEpoch) -> Option<Notice> {
    Some(Notice { epoch, at: Millis(1000) })
}

/// Returns a catalog with the offsets 10 to 19 of epoch 1, in these states.
fn catalog(states: &[SegmentState]) -> Catalog {
    let segment = RemoteSegment {
        id: SegmentId::default(),
        topic: "orders".into(),
        partition: PARTITION,
        offsets: 10..20,
        max_timestamp: 50,
        size: 1,
        epochs: vec![(1, 10)],
        has_no_aborts: true,
        custom: None,
        broker: 1,
        started: Millis(0),
    };
    let mut catalog = Catalog::default();
    catalog.apply(SegmentRecord::Added(segment.clone()));
    states.iter().for_each(|state| catalog.apply(SegmentRecord::change(&segment, *state, 1, Millis(0))));
    catalog
}

#[test]
fn keeps_objects_when_topic_is_only_missing() {
    assert_eq!(Notices::default().next_action(Presence::Unknown, OFF), TopicCleanupAction::Orphaned);
}

#[test]
fn purges_topic_only_when_grace_is_over() {
    let removed = Presence::Removed(3);
    let mut notices = Notices::default();
    assert_eq!(notices.next_action(removed, at(5000)), TopicCleanupAction::Write(NoticeKind::Deleted, 3));
    notices.deleted = notice(3);
    for grace in [at(0), at(1099), GracePeriod { ms: 100, store_now: None }] {
        assert_eq!(notices.next_action(removed, grace), TopicCleanupAction::Wait(Millis(1000)));
    }
    assert_eq!(notices.next_action(removed, at(1100)), TopicCleanupAction::Write(NoticeKind::Purged, 3));
    notices.purged = notice(3);
    assert_eq!(notices.next_action(removed, at(0)), TopicCleanupAction::Purge);
    assert_eq!(notices.next_action(Presence::Exists, OFF), TopicCleanupAction::RemoveNotices);
}

#[test]
fn ignores_old_evidence_when_topic_has_returned() {
    let mut notices = Notices { deleted: notice(3), purged: notice(3), undeleted: None };
    let epoch = notices.undelete_epoch(0);
    notices.undeleted = notice(epoch);
    assert!(!notices.is_deleted());
    assert_eq!(notices.next_action(Presence::Removed(3), OFF), TopicCleanupAction::Orphaned);
    assert_eq!(
        notices.next_action(Presence::Removed(epoch), at(5000)),
        TopicCleanupAction::Write(NoticeKind::Deleted, epoch)
    );
}

#[test]
fn deletes_segment_only_when_its_marker_is_old() {
    let catalog = catalog(&[SegmentState::CopyFinished, SegmentState::DeleteStarted]);
    let id = SegmentId::default();
    let mut markers = DeletionMarkers::default();
    assert_eq!(markers.due(catalog.segments_of(PARTITION), at(5000)).len(), 1);
    assert_eq!([at(5000), OFF].map(|grace| markers.allows_deletion(id, grace)), [false, true]);
    markers.record(id, Millis(1000));
    assert_eq!([1099, 1100].map(|now| markers.due(catalog.segments_of(PARTITION), at(now)).len()), [0, 1]);
    assert_eq!([1099, 1100].map(|now| markers.allows_deletion(id, at(now))), [false, true]);
}

#[test]
fn expires_copy_beyond_log_only_when_old_and_unused() {
    for catalog in [catalog(&[]), catalog(&[SegmentState::CopyFinished])] {
        let count = |log_end, leader_epoch, expired_before| {
            let log =
                Lineage { epochs: LeaderEpochs::new(vec![(1, 0)]), log_start: 0, local_start: 0, log_end };
            catalog
                .segments_of(PARTITION)
                .expired_beyond_log_end(&log, leader_epoch, Millis(1), Millis(expired_before))
                .len()
        };
        assert_eq!([count(5, 2, 51), count(5, 2, 50), count(5, 1, 51), count(15, 2, 51)], [1, 0, 0, 0]);
    }
}

#[test]
fn reports_earlier_gap_when_segment_is_retired() {
    let mut catalog = catalog(&[SegmentState::CopyFinished]);
    let segment = catalog.segments_of(PARTITION).finished().next().expect("is finished");
    catalog.apply(SegmentRecord::retirement(&segment, Millis(0)));
    let log = Lineage { epochs: LeaderEpochs::new(vec![(1, 0)]), log_start: 0, local_start: 10, log_end: 20 };
    assert_eq!(catalog.segments_of(PARTITION).state(segment.id), Some(SegmentState::DeleteStarted));
    assert_eq!(catalog.segments_of(PARTITION).undeleted_gap(&log), Some(0..10));
}

fn sweep(catalog: &Catalog) -> Sweep<'_> {
    Sweep {
        segments: catalog.segments_of(PARTITION),
        leader_epoch: 2,
        abandoned_before: Millis(1),
        is_intact: &|_| false,
    }
}

/// Returns a log that has the offsets 20 to 29 on disk.
fn log_from(log_start: i64) -> Lineage {
    Lineage { epochs: LeaderEpochs::new(vec![(1, log_start)]), log_start, local_start: 20, log_end: 30 }
}

#[test]
fn deletes_untiered_records_only_when_topic_consents() {
    let decide = |state, log_start, has_consent| {
        let left = sweep(&catalog(&[state])).leftovers(&log_from(log_start), has_consent);
        (left.obsolete.len(), left.is_by_consent, left.are_kept)
    };
    assert_eq!(decide(SegmentState::CopyFinished, 19, false), (0, false, true));
    assert_eq!(decide(SegmentState::CopyFinished, 20, false), (1, false, false));
    assert_eq!(decide(SegmentState::CopyFinished, 10, true), (1, true, false));
    assert_eq!(decide(SegmentState::DeleteStarted, 10, true), (0, true, false), "the log start must move");
    assert_eq!(decide(SegmentState::DeleteStarted, 20, true), (0, false, false));
}

#[test]
fn deletes_segment_when_retention_moves_the_log_start() {
    let catalog = catalog(&[SegmentState::CopyFinished]);
    let log = LocalLog { lineage: &log_from(10), segments: &[], last_stable_offset: 30 };
    let expire = |ms| sweep(&catalog).expiry(&log, RetentionLimits { ms, bytes: -1 }, Millis(100));
    assert_eq!(
        [-1, 50, 49].map(expire).map(|it| (it.log_start, it.obsolete.len())),
        [(10, 0), (10, 0), (20, 1)]
    );
    assert_eq!([19, 20].map(|start| retirements(&expire(49).obsolete, start, Millis(0)).len()), [1, 0]);
}

#[test]
fn spares_replaced_copy_when_it_is_whole_and_live() {
    let mut catalog = catalog(&[SegmentState::CopyFinished]);
    let finished = catalog.segments_of(PARTITION).finished().next().expect("is finished");
    let id = SegmentId(uuid::Uuid::from_u128(7));
    catalog.apply(SegmentRecord::Added(RemoteSegment { id, ..RemoteSegment::clone(&finished) }));
    let goes = |log_start, is_whole: bool| {
        let sweep = Sweep { is_intact: &|_| is_whole, ..sweep(&catalog) };
        sweep.leftovers(&log_from(log_start), false).obsolete.iter().any(|segment| segment.id == id)
    };
    assert_eq!([goes(10, false), goes(10, true), goes(20, true)], [true, false, true]);
}

#[test]
fn purges_unfinished_copy_only_when_it_is_abandoned() {
    let count = |state, before| catalog(&[state]).segments_of(PARTITION).next_purged(Millis(before)).len();
    assert_eq!([0, 1].map(|before| count(SegmentState::CopyStarted, before)), [0, 1]);
    assert_eq!(
        [SegmentState::CopyFinished, SegmentState::DeleteStarted].map(|state| count(state, 0)),
        [1, 1]
    );
}

#[test]
fn decides_again_when_notices_change_or_grace_ends() {
    let waits = TopicCleanupAction::Wait(Millis(1000));
    assert_eq!([1099, 1100].map(|now| waits.still_holds(&[NoticeKind::Deleted], at(now))), [true, false]);
    assert!(!waits.still_holds(&[NoticeKind::Deleted, NoticeKind::Purged], at(1000)));
    assert!(
        TopicCleanupAction::Orphaned.still_holds(&[], OFF)
            && !TopicCleanupAction::Orphaned.still_holds(&[NoticeKind::Purged], OFF)
    );
}

#[test]
fn offloads_records_only_when_their_segment_is_verified() {
    let catalog = catalog(&[SegmentState::CopyFinished]);
    let log = Lineage { epochs: LeaderEpochs::new([(1, 10)]), log_start: 10, local_start: 10, log_end: 30 };
    for (is_verified, wanted, expected) in [(false, 20, (10, 1)), (true, 30, (20, 0)), (true, 15, (15, 0))] {
        let (end, unverified) =
            catalog.segments_of(PARTITION).verified_end(&log, wanted, &|_| is_verified, 8);
        assert_eq!((end, unverified.len()), expected);
    }
}
