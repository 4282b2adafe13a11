//! Logs that lack records which a crash cannot have taken.

use std::{fs, path::PathBuf, sync::Arc};

use ottla_replica_core::{Holes, recovery::Loss};
use ottla_storage::{
    Collect, DirOptions, KeptSegments, Loader, Log, LogConfig, LogDir, MissingLog, PartitionLoader,
};
use ottla_types::{Offset, TopicId, TopicPartition};
use parking_lot::Mutex;

use crate::support::{TestDir, partition, simple, topic_id};

fn config() -> LogConfig {
    LogConfig { segment_bytes: 4000, ..LogConfig::default() }
}

/// Creates a log with segments at the offsets 0, 3, 6 and 9. It ends at 10.
fn create(files: &TestDir) -> (LogDir, Log) {
    let dir = files.open(DirOptions::default());
    let mut log = dir.create_log(&partition(), topic_id(), Arc::new(config())).expect("creates");
    log.append(&(0..10).map(|at| simple(at, 1000)).collect::<Vec<_>>()).expect("appends");
    (dir, log)
}

fn closed() -> TestDir {
    let files = TestDir::new();
    let (dir, log) = create(&files);
    log.close().expect("closes");
    dir.close(7).expect("closes");
    // A clean stop leaves this file in a log with idempotent producers.
    fs::write(segment(&files, 0).with_extension("snapshot"), b"").expect("writes");
    files
}

fn reopen(files: &TestDir) -> (LogDir, Log) {
    let (dir, log, _) = files.reopen(DirOptions::default(), &config());
    (dir, log)
}

fn segment(files: &TestDir, base: Offset) -> PathBuf {
    files.path().join(format!("topic-0/{base:020}.log"))
}

/// Shortens a segment to `size` bytes, or removes it.
fn damage(files: &TestDir, base: Offset, size: Option<u64>) {
    let path = segment(files, base);
    let cut = |size| fs::File::options().write(true).open(&path)?.set_len(size);
    size.map_or_else(|| fs::remove_file(&path), cut).expect("damages");
}

#[test]
fn reports_loss_at_every_start_when_a_file_is_damaged() {
    for (base, size, end, hole) in [
        (0, None, 10, Some(0)),
        (3, None, 10, Some(3)),
        (3, Some(0), 10, Some(3)),
        (3, Some(1500), 10, Some(4)),
        (9, None, 9, None),
        (9, Some(100), 9, None),
    ] {
        let files = closed();
        damage(&files, base, size);
        for start in 0..3 {
            let (dir, log) = reopen(&files);
            let expected = (end, Some(Loss { synced: 10, hole }));
            assert_eq!((log.log_end(), log.loss()), expected, "{base} {size:?}, start {start}");
            if start == 1 {
                log.close().expect("closes");
                dir.close(-1).expect("closes");
            }
        }
        reopen(&files).1.set_loss(None).expect("stores");
        assert_eq!(reopen(&files).1.loss(), None, "{base} {size:?}");
    }
}

#[test]
fn reports_loss_when_the_topic_id_is_gone_too() {
    for (base, hole) in [(0, Some(0)), (3, Some(3)), (9, None)] {
        let files = closed();
        damage(&files, base, None);
        fs::remove_file(files.path().join("topic-0/partition.metadata")).expect("removes");
        assert_eq!(reopen(&files).1.loss(), Some(Loss { synced: 10, hole }));
    }
}

#[test]
fn reports_loss_when_the_store_is_gone_too() {
    for (base, hole) in [(0, Some(0)), (3, Some(3)), (9, None)] {
        let files = closed();
        damage(&files, base, None);
        fs::remove_dir_all(files.path().join(crate::support::STORE)).expect("removes");
        assert_eq!(reopen(&files).1.loss(), Some(Loss { synced: 10, hole }));
    }
}

#[test]
fn reports_no_loss_when_a_start_without_store_dies() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.advance_log_start(3, b"").expect("moves");
    log.delete_below_start().expect("deletes");
    drop((log, dir));
    fs::remove_dir_all(files.path().join(crate::support::STORE)).expect("removes");
    drop(files.open(DirOptions::default()));
    let (_dir, log) = reopen(&files);
    assert_eq!((log.log_start(), log.log_end(), log.loss()), (3, 10, None));
}

#[test]
fn ends_at_a_gap_when_it_is_behind_the_recovery_point() {
    for size in [None, Some(0)] {
        let files = TestDir::new();
        let (dir, log) = create(&files);
        dir.checkpoint().expect("checkpoints");
        drop((log, dir));
        damage(&files, 3, size);
        let (_dir, log) = reopen(&files);
        assert_eq!((log.log_end(), log.loss()), (3, None));
        assert!(!segment(&files, 6).exists() && !segment(&files, 9).exists());
    }
}

#[test]
fn reports_a_hole_when_there_is_no_checkpoint_yet() {
    let files = TestDir::new();
    drop(create(&files));
    damage(&files, 3, Some(0));
    let (_dir, log) = reopen(&files);
    assert_eq!((log.log_end(), log.loss()), (10, Some(Loss { synced: 3, hole: Some(3) })));
}

#[test]
fn forgets_broker_epoch_when_only_the_marker_is_left() {
    let files = closed();
    fs::remove_dir_all(files.path().join(crate::support::STORE)).expect("removes");
    fs::remove_file(files.path().join("recovery-point-offset-checkpoint")).expect("removes");
    assert_eq!(files.open(DirOptions::default()).previous_broker_epoch(), None);
}

#[derive(Default)]
struct Missing(Mutex<Vec<MissingLog>>);

impl Loader for Missing {
    fn begin(&self, partition: &TopicPartition, topic_id: TopicId) -> Box<dyn PartitionLoader> {
        Collect::default().begin(partition, topic_id)
    }

    fn missing(&self, log: MissingLog) {
        self.0.lock().push(log);
    }
}

#[test]
fn reports_a_removed_directory_until_it_is_forgotten() {
    let files = closed();
    fs::remove_dir_all(files.path().join("topic-0")).expect("removes");
    // The first start finds the directory empty, and removes it.
    fs::create_dir(files.path().join("topic-0")).expect("creates");
    let load = || {
        let dir = files.open(DirOptions::default());
        let missing = Missing::default();
        dir.load(&missing).expect("loads");
        (dir, missing.0.into_inner())
    };
    let expected = [MissingLog { partition: partition(), topic_id: topic_id(), synced: 10 }];
    assert_eq!(load().1, expected);
    let (dir, missing) = load();
    assert_eq!(missing, expected);
    dir.forget_missing(&partition()).expect("forgets");
    drop(dir);
    assert_eq!(load().1, []);
}

#[test]
fn serves_kept_batches_when_the_topic_is_the_same() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    KeptSegments::new(&log).add(&log, 4).expect("keeps");
    log.truncate_to(4).expect("truncates");
    for offset in [4, 7] {
        assert_eq!(log.reader().read_unconfirmed(offset, 1), Some(simple(offset, 1000).to_bytes()));
    }
    dir.remove_log(log).expect("removes");
    let other = TopicId(uuid::Uuid::from_u128(!topic_id().0.as_u128()));
    let log = dir.create_log(&partition(), other, Arc::new(config())).expect("creates");
    assert_eq!(log.reader().read_unconfirmed(7, 1), None);
}

#[test]
fn keeps_offloaded_segment_when_the_bucket_may_lack_it() {
    for (holes, stays) in [(Holes::default(), false), (Holes::decode(&[1; 13]).expect("one hole"), true)] {
        let files = TestDir::new();
        let (_dir, mut log) = create(&files);
        log.set_holes(&holes, false).expect("stores");
        let mut kept = KeptSegments::new(&log);
        kept.add(&log, 4).expect("keeps");
        log.offload(6, Default::default()).expect("offloads");
        while kept.release_next(&log.reader(), Offset::MAX).expect("compares") {}
        assert_eq!((kept.has_rest(), kept.remove_if_empty()), (stays, !stays));
    }
}

#[test]
fn keeps_all_segments_when_a_lost_one_is_restored() {
    let files = closed();
    let backup = fs::read(segment(&files, 3)).expect("reads");
    damage(&files, 3, None);
    drop(reopen(&files));
    fs::write(segment(&files, 3), backup).expect("restores");
    let (_dir, log) = reopen(&files);
    assert_eq!(log.reader().batches_from(0).map_while(Result::ok).count(), 10);
}

#[test]
fn prepends_again_when_a_crash_has_come_before_the_head() {
    let files = closed();
    for base in [0, 3] {
        damage(&files, base, None);
    }
    for _ in 0..2 {
        let (_dir, mut log) = reopen(&files);
        assert_eq!(log.loss().and_then(|loss| loss.hole), Some(0));
        log.prepend(&[simple(4, 10), simple(5, 10)]).expect("prepends");
        assert_eq!(log.reader().batches_from(4).map_while(Result::ok).count(), 6);
    }
}

#[test]
fn reports_no_loss_when_a_new_log_has_started_over() {
    let files = TestDir::new();
    let dir = files.open(DirOptions::default());
    let mut log = dir.create_log(&partition(), topic_id(), Arc::new(config())).expect("creates");
    log.truncate_fully_and_start_at(5).expect("empties");
    drop((log, dir));
    fs::remove_dir_all(files.path().join(crate::support::STORE)).expect("removes");
    let (_dir, log) = reopen(&files);
    assert_eq!((log.log_start(), log.loss()), (5, None));
}
