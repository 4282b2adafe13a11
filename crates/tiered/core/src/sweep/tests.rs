//! Tests of the rules that delete remote segments.

use ottla_replica_core::LeaderEpochs;
use ottla_types::{TopicId, TopicPartitionId};

use super::*;
use crate::{Catalog, Record};

const OFF: Grace = Grace { ms: 0, store_now: None };
const PARTITION: TopicPartitionId = TopicPartitionId { topic: TopicId::METADATA, partition: 0 };

fn at(now: i64) -> Grace {
    Grace { ms: 100, store_now: Some(Millis(now)) }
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
    catalog.apply(Record::Added(segment.clone()));
    states.iter().for_each(|state| catalog.apply(Record::change(&segment, *state, 1, Millis(0))));
    catalog
}

#[test]
fn keeps_objects_when_topic_is_only_missing() {
    assert_eq!(Notices::default().fate(Presence::Unknown, OFF), Fate::Orphaned);
}

#[test]
fn purges_topic_only_when_grace_is_over() {
    let removed = Presence::Removed(3);
    let mut notices = Notices::default();
    assert_eq!(notices.fate(removed, at(5000)), Fate::Write(NoticeKind::Deleted, 3));
    notices.deleted = notice(3);
    for grace in [at(0), at(1099), Grace { ms: 100, store_now: None }] {
        assert_eq!(notices.fate(removed, grace), Fate::Wait(Millis(1000)));
    }
    assert_eq!(notices.fate(removed, at(1100)), Fate::Write(NoticeKind::Purged, 3));
    notices.purged = notice(3);
    assert_eq!(notices.fate(removed, at(0)), Fate::Purge);
    assert_eq!(notices.fate(Presence::Exists, OFF), Fate::Withdraw);
}

#[test]
fn ignores_old_evidence_when_topic_has_returned() {
    let mut notices = Notices { deleted: notice(3), purged: notice(3), undeleted: None };
    let epoch = notices.epoch_of_return(0);
    notices.undeleted = notice(epoch);
    assert!(!notices.is_deleted());
    assert_eq!(notices.fate(Presence::Removed(3), OFF), Fate::Orphaned);
    assert_eq!(notices.fate(Presence::Removed(epoch), at(5000)), Fate::Write(NoticeKind::Deleted, epoch));
}

#[test]
fn deletes_segment_only_when_its_marker_is_old() {
    let catalog = catalog(&[SegmentState::CopyFinished, SegmentState::DeleteStarted]);
    let id = SegmentId::default();
    let mut markers = Markers::default();
    assert_eq!(markers.due(catalog.of(PARTITION), at(5000)).len(), 1);
    assert_eq!([at(5000), OFF].map(|grace| markers.allows_deletion(id, grace)), [false, true]);
    markers.note(id, Millis(1000));
    assert_eq!([1099, 1100].map(|now| markers.due(catalog.of(PARTITION), at(now)).len()), [0, 1]);
    assert_eq!([1099, 1100].map(|now| markers.allows_deletion(id, at(now))), [false, true]);
}

#[test]
fn expires_copy_beyond_log_only_when_old_and_unused() {
    for catalog in [catalog(&[]), catalog(&[SegmentState::CopyFinished])] {
        let count = |log_end, leader_epoch, expired_before| {
            let log =
                Lineage { epochs: LeaderEpochs::new(vec![(1, 0)]), log_start: 0, local_start: 0, log_end };
            catalog.of(PARTITION).outlived(&log, leader_epoch, Millis(1), Millis(expired_before)).len()
        };
        assert_eq!([count(5, 2, 51), count(5, 2, 50), count(5, 1, 51), count(15, 2, 51)], [1, 0, 0, 0]);
    }
}

#[test]
fn reports_earlier_gap_when_segment_is_retired() {
    let mut catalog = catalog(&[SegmentState::CopyFinished]);
    let segment = catalog.of(PARTITION).finished().next().expect("is finished");
    catalog.apply(Record::retirement(&segment, Millis(0)));
    let log = Lineage { epochs: LeaderEpochs::new(vec![(1, 0)]), log_start: 0, local_start: 10, log_end: 20 };
    assert_eq!(catalog.of(PARTITION).state(segment.id), Some(SegmentState::DeleteStarted));
    assert_eq!(catalog.of(PARTITION).undeleted_gap(&log), Some(0..10));
}
