//! Tests of the rules that repair a log and its catalog.

use ottla_replica_core::PendingLeaderLog;
use ottla_storage_core::{LeaderEpochs, retention::RetentionSegment};
use uuid::Uuid;

use super::*;
use crate::{Catalog, SegmentId, samples, scan::RecoveredLog};

const NOW: Millis = Millis(1000);

fn segment(offsets: Range<Offset>, epoch: LeaderEpoch) -> RemoteSegment {
    let id = SegmentId(Uuid::from_u64_pair(offsets.start as u64, epoch as u64));
    RemoteSegment { id, epochs: vec![(epoch, offsets.start)], offsets, ..samples::segment() }
}

/// Returns a log that starts at 0, and has these local offsets.
fn log(epochs: &[(LeaderEpoch, Offset)], local: Range<Offset>) -> Lineage {
    let epochs = LeaderEpochs::new(epochs.iter().copied());
    Lineage { epochs, log_start: 0, local_start: local.start, log_end: local.end }
}

/// Returns the segments of an empty catalog after a scan.
fn rebuilt(log: &Lineage, intact: &[RemoteSegment], marked: &[RemoteSegment]) -> PartitionSegments {
    let scan = Scan { intact: intact.to_vec(), marked: marked.to_vec(), ..Scan::default() };
    let mut catalog = Catalog::default();
    for record in PartitionSegments::default().missing_records(log, &scan, 1, NOW) {
        catalog.apply(record);
    }
    let segments = catalog.segments_of(samples::segment().partition).clone();
    assert!(segments.missing_records(log, &scan, 1, NOW).is_empty(), "a second scrub has work");
    segments
}

#[test]
fn continues_after_bucket_only_when_log_is_older() {
    let whole = [segment(0..10, 1), segment(10..20, 3), segment(10..30, 1)];
    let step = |log: Lineage| next_step(&log, false, 9, &whole);
    let after = PendingLeaderStep::ContinueAfter(&whole[1]);
    assert_eq!(step(log(&[], 0..0)), after);
    assert_eq!(step(log(&[(1, 0), (3, 10), (8, 19)], 0..19)), after, "epoch 8 has no record");
    assert_eq!(step(log(&[(1, 0)], 0..25)), after, "epoch 3 has replaced the last records");
    assert_eq!(step(log(&[(1, 0), (3, 10)], 0..20)), PendingLeaderStep::Lead);
    assert_eq!(step(log(&[(1, 0), (4, 5)], 0..6)), PendingLeaderStep::Lead, "a later leader has written");
    assert_eq!(step(Lineage { log_start: 20, ..log(&[(1, 20)], 20..25) }), PendingLeaderStep::Lead);
}

#[test]
fn repairs_incomplete_log_only_when_bucket_has_all_of_it() {
    let whole = [segment(0..10, 1)];
    assert_eq!(
        next_step(&log(&[(1, 0)], 0..10), true, 9, &whole),
        PendingLeaderStep::ContinueAfter(&whole[0])
    );
    assert_eq!(next_step(&log(&[(1, 0)], 0..11), true, 9, &whole), PendingLeaderStep::Lead);
}

#[test]
fn finds_head_when_the_first_files_are_lost() {
    let whole = [segment(0..10, 1), segment(10..30, 1), segment(10..20, 3), segment(10..20, 5)];
    let lost = log(&[(4, 15)], 15..40);
    assert_eq!(segment_before(&lost, 0, &whole), Some(&whole[2]));
    let head = RecoveredLog::prefix_of(&lost, 15, &whole, &whole[2], &[(1, 0)], Default::default());
    assert_eq!((head.log_start, head.local_start), (0, 15));
    assert_eq!(head.epochs.entries(), [(1, 0), (3, 10)]);
}

#[test]
fn keeps_earlier_copies_when_a_lost_file_has_none() {
    let whole = [segment(0..10, 1), segment(10..20, 1), segment(30..35, 4)];
    let lost = log(&[(4, 30)], 30..40);
    assert_eq!(segment_before(&lost, 0, &whole), Some(&whole[1]));
    let head = RecoveredLog::prefix_of(&lost, 30, &whole, &whole[1], &[(1, 0)], Default::default());
    assert_eq!((head.log_start, head.local_start), (0, 20));
    assert_eq!(segment_before(&lost, 25, &whole), None, "the offsets 20 to 24 were in the bucket");
}

#[test]
fn attaches_head_when_the_oldest_remote_segments_are_gone() {
    let whole = [segment(10..25, 3)];
    let lost = log(&[(4, 30)], 30..40);
    let head = |log_start, epochs: &[(LeaderEpoch, Offset)]| {
        let head = RecoveredLog::prefix_of(&lost, log_start, &whole, &whole[0], epochs, Default::default());
        (head.log_start..head.local_start, head.epochs.entries().to_vec())
    };
    assert_eq!(head(2, &[(1, 0), (3, 8)]), (2..25, vec![(1, 2), (3, 8)]), "they may be restored");
    assert_eq!(head(2, &[(3, 13)]), (13..25, vec![(3, 13)]), "the earlier leader had deleted them");
    assert_eq!(head(30, &[(1, 0), (3, 8)]), (10..25, vec![(3, 10)]), "the replica never relied on them");
}

#[test]
fn skips_epochs_when_log_or_bucket_has_used_them() {
    assert_eq!(next_step(&log(&[], 0..0), false, 3, &[segment(0..10, 3)]), PendingLeaderStep::SkipEpochs(3));
    assert_eq!(next_step(&log(&[(7, 0)], 0..1), false, 3, &[]), PendingLeaderStep::SkipEpochs(7));
}

#[test]
fn keeps_local_log_when_it_has_the_only_copy() {
    let gaps = [0..10, 20..30];
    assert_eq!(gap_with_local_records(&log(&[], 10..21), &gaps, 0), Some(&gaps[1]));
    assert_eq!(gap_with_local_records(&log(&[], 10..20), &gaps, 0), None);
    assert_eq!(gap_with_local_records(&log(&[], 10..21), &gaps, 30), None);
}

#[test]
fn finishes_only_segments_that_fill_a_gap() {
    let intact = [segment(0..10, 1), segment(0..10, 0), segment(10..20, 1)];
    let segments = rebuilt(&log(&[(1, 0)], 10..25), &intact, &[]);
    let states = [SegmentState::CopyFinished, SegmentState::CopyStarted, SegmentState::CopyStarted];
    assert_eq!(intact.map(|one| segments.state(one.id)), states.map(Some));
}

#[test]
fn moves_log_start_only_for_markers_before_live_segments() {
    let marked = [segment(0..10, 1), segment(20..30, 1)];
    let segments = rebuilt(&log(&[(1, 0)], 30..35), &[segment(10..20, 1)], &marked);
    assert_eq!(marked.map(|one| segments.state(one.id)), [Some(SegmentState::DeleteStarted); 2]);
    assert_eq!(segments.deleted_end(), 10);
}

#[test]
fn copies_again_only_when_records_are_local() {
    let all = [segment(0..10, 1), segment(10..20, 1), segment(20..30, 1)];
    let segments = rebuilt(&log(&[(1, 0)], 30..35), &all, &[]);
    let later = Lineage { log_start: 10, ..log(&[(1, 10)], 20..35) };
    let stored = [20, 25, 32].map(|base| RetentionSegment { base, size: 1, newest: NOW });
    let local = LocalLog { lineage: &later, segments: &stored, last_stable_offset: 32 };
    assert_eq!(segments.remedy(&LocalLog { last_stable_offset: 31, ..local }, &all[2]), Remedy::Alert);
    let remedies = all.map(|one| segments.remedy(&local, &one));
    assert_eq!(remedies, [Remedy::Ignore, Remedy::Alert, Remedy::CopyAgain(vec![20, 25])]);
}

#[test]
fn retires_parts_only_when_they_are_old_and_replaced() {
    let part = |base, at| SegmentObjects {
        stem: format!("{base} at {at}"),
        base,
        id: SegmentId::default(),
        log: Some(1),
        indexes: None,
        manifest: None,
        marked: None,
        modified: Millis(at),
    };
    let listed = [part(0, 999), part(0, 1000), part(10, 999)];
    let log = log(&[(1, 0)], 10..25);
    let unused = |segments: PartitionSegments| -> Vec<String> {
        segments.unused(&log, &listed, &Scan::default(), NOW).iter().map(|one| one.stem.clone()).collect()
    };
    assert_eq!(unused(rebuilt(&log, &[segment(0..10, 1)], &[])), ["0 at 999"]);
    assert!(unused(PartitionSegments::default()).is_empty(), "the log has a gap");
}

#[test]
fn scrubs_again_when_catalog_is_reset_during_a_scrub() {
    let basis = |resets| GapCheckKey { leader_epoch: 1, resets };
    let due_at = |schedule: &ScrubSchedule| (0..).find(|at| schedule.is_due(Millis(*at), 100, 2));
    let mut schedule = ScrubSchedule::new(Millis(0), 740);
    schedule.check_for_gap(basis(0), || false);
    schedule.check_for_gap(basis(0), || panic!("the segments are walked twice"));
    assert_eq!(due_at(&schedule), Some(40));
    schedule.check_for_gap(basis(1), || true);
    schedule.on_scrub_finished(basis(0), 0, Millis(0));
    assert_eq!(due_at(&schedule), Some(0));
    schedule.on_scrub_finished(basis(1), 1, Millis(0));
    assert_eq!(due_at(&schedule), Some(20));
    schedule.on_scrub_finished(basis(1), 0, Millis(0));
    assert_eq!(due_at(&schedule), Some(100));
}

#[test]
fn ignores_a_late_copy_only_after_a_clean_election() {
    let copies = [segment(0..10, 1), segment(10..14, 1)];
    for (is_current, last) in [(true, &copies[0]), (false, &copies[1])] {
        let lineage = log(&[(1, 0)], 10..10);
        let pending_leader = PendingLeaderLog { lineage, is_incomplete: true, is_current, lost_start: None };
        let mut whole = copies.to_vec();
        drop_late_uploads(&pending_leader, 4, &mut whole);
        assert_eq!(plan(&pending_leader, 4, &whole, 0), PendingLeaderStep::ContinueAfter(last));
    }
}

#[test]
fn skips_deleted_offsets_only_when_the_log_is_empty() {
    let pending_leader =
        |lineage| PendingLeaderLog { lineage, is_incomplete: false, is_current: false, lost_start: None };
    assert_eq!(plan(&pending_leader(log(&[], 0..0)), 9, &[], 20), PendingLeaderStep::StartAt(20));
    assert_eq!(plan(&pending_leader(log(&[], 0..0)), 9, &[], 0), PendingLeaderStep::Lead);
    assert_eq!(plan(&pending_leader(log(&[(1, 0)], 0..5)), 9, &[], 20), PendingLeaderStep::Lead);
}

#[test]
fn starts_after_lost_files_only_when_the_remote_segments_are_deleted() {
    let lineage = log(&[(1, 0)], 30..40);
    let pending_leader =
        PendingLeaderLog { lineage, is_incomplete: true, is_current: false, lost_start: Some(20) };
    assert_eq!(plan(&pending_leader, 9, &[], 20), PendingLeaderStep::AdvanceStart(30));
    assert_eq!(
        plan(&pending_leader, 9, &[], 10),
        PendingLeaderStep::Lead,
        "the offsets 10 to 19 may be restored"
    );
    let whole = [segment(20..25, 1)];
    assert_eq!(plan(&pending_leader, 9, &whole, 20), PendingLeaderStep::AttachRemotePrefix(&whole[0]));
    assert_eq!(
        plan(&PendingLeaderLog { lost_start: None, ..pending_leader }, 9, &[], 20),
        PendingLeaderStep::Lead
    );
}

#[test]
fn waits_when_a_corrupt_segment_may_be_the_last() {
    let intact = vec![segment(0..10, 1)];
    let waits = |base, marked, active_base| {
        let id = SegmentId(Uuid::nil());
        let objects = SegmentObjects {
            stem: String::new(),
            base,
            id,
            log: None,
            indexes: None,
            manifest: None,
            marked,
            modified: NOW,
        };
        let scan =
            Scan { intact: intact.clone(), corrupt: vec![(objects, String::new())], ..Scan::default() };
        PartitionInventory { scan, ..PartitionInventory::default() }
            .intact_segments(&PartitionSegments::default(), active_base)
            .is_err()
    };
    assert!(waits(10, None, 10));
    assert!(!waits(9, None, 0), "an intact segment ends later");
    assert!(!waits(10, None, 11), "the log has sealed it");
    assert!(!waits(10, Some(NOW), 0), "it is deleted");
}

#[test]
fn refuses_to_resume_when_a_gap_has_local_records() {
    let chain = || {
        RecoveredLog::new(vec![segment(0..10, 1), segment(20..30, 1)], &[(1, 0)], Default::default(), 0..0)
    };
    let resume = |end| resumed_prefix(&log(&[(1, 0)], 0..end), chain(), 0).map(|prefix| prefix.local_start);
    assert_eq!([10, 11].map(resume), [Ok(30), Err(10..20)]);
}

#[test]
fn leads_without_the_bucket_only_when_the_log_has_every_upload() {
    // The second upload is not finished, but its manifest may exist.
    let catalog = rebuilt(&log(&[(1, 0)], 10..25), &[segment(0..10, 1), segment(10..20, 2)], &[]);
    let has_all = |lineage, catalog| {
        let log = PendingLeaderLog { lineage, is_incomplete: false, is_current: false, lost_start: None };
        has_all_uploads(&log, 9, catalog)
    };
    assert!(has_all(log(&[(1, 0), (2, 10)], 10..20), &catalog));
    assert!(!has_all(log(&[(1, 0), (2, 10)], 10..19), &catalog));
    assert!(!has_all(log(&[(1, 0)], 10..25), &catalog), "epoch 2 has replaced the last records");
    let deleted = rebuilt(&log(&[(1, 0)], 10..25), &[], &[segment(0..10, 1)]);
    assert!(!has_all(log(&[], 0..0), &deleted), "deleted offsets must not be reused");
    let empty = PartitionSegments::default();
    assert!(has_all(log(&[], 0..0), &empty));
}
