//! Logs that are missing synced records, which a crash cannot explain.

use std::{fs, path::PathBuf, sync::Arc};

use bytes::Bytes;
use ottla_storage::{
    CollectingLoader, DirOptions, Loader, Log, LogConfig, LogDir, MissingLog, PartitionLoader,
};
use ottla_storage_core::{EpochEnd, recovery::LogLoss};
use ottla_types::{Offset, TopicId, TopicPartition, TopicPartitionId};
use parking_lot::Mutex;

use crate::support::{
    self, Recording, STORE, TestDir, contents, partition, read_all, salvage, simple, topic_id,
};

/// The loss after the removal of a segment, by its base offset.
const REMOVALS: [(Offset, LogLoss); 3] = [
    (0, LogLoss::Start { former_start: 0 }),
    (3, LogLoss::Closed { end: 10, missing: 3 }),
    (9, LogLoss::Closed { end: 9, missing: 0 }),
];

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
    // A clean shutdown leaves this file in a log with idempotent producers.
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
fn corrupt(files: &TestDir, base: Offset, size: Option<u64>) {
    let path = segment(files, base);
    let cut = |size| fs::File::options().write(true).open(&path)?.set_len(size);
    size.map_or_else(|| fs::remove_file(&path), cut).expect("damages");
}

fn stop((dir, log): (LogDir, Log)) {
    log.close().expect("closes");
    dir.close(-1).expect("closes");
}

/// Returns the bytes that [`create`] has written for these offsets.
fn written(offsets: impl Iterator<Item = Offset>) -> Vec<u8> {
    offsets.flat_map(|at| simple(at, 1000).to_bytes()).collect()
}

fn put_back(files: &TestDir, base: Offset) {
    fs::write(segment(files, base), written((base..10).take(3))).expect("writes");
}

fn check_whole(log: &Log) {
    assert_eq!((log.log_start(), log.log_end(), log.loss()), (0, 10, None));
    assert!(read_all(&log.reader(), 0, 1 << 20) == written(0..10));
}

/// Checks that the log stays closed and unchanged through crashes, checkpoints and a clean shutdown.
fn check_closed(files: &TestDir, loss: LogLoss) {
    let before = files.log_files();
    for start in 0..4 {
        let (dir, log) = reopen(files);
        assert_eq!((log.is_closed(), log.log_end(), log.loss()), (true, 0, Some(loss)), "start {start}");
        if start == 1 {
            dir.checkpoint().expect("checkpoints");
            dir.write_kafka_checkpoints().expect("writes");
        } else if start == 2 {
            stop((dir, log));
        }
        assert!(files.log_files() == before, "{loss:?}, start {start}");
    }
}

#[test]
fn stays_closed_until_a_corrupt_file_is_put_back() {
    for (base, size, end, missing) in [
        (0, Some(0), 10, 3),
        (3, None, 10, 3),
        (3, Some(0), 10, 3),
        (3, Some(1500), 10, 2),
        (9, None, 9, 0),
        (9, Some(100), 9, 0),
    ] {
        let files = closed();
        corrupt(&files, base, size);
        check_closed(&files, LogLoss::Closed { end, missing });
        put_back(&files, base);
        check_whole(&reopen(&files).1);
    }
}

#[test]
fn starts_later_when_the_oldest_file_is_gone() {
    let files = closed();
    corrupt(&files, 0, None);
    for start in 0..3 {
        let (dir, log) = reopen(&files);
        assert_eq!((log.log_start(), log.loss()), (3, Some(LogLoss::Start { former_start: 0 })));
        assert!(read_all(&log.reader(), 3, 1 << 20) == written(3..10));
        if start == 1 {
            stop((dir, log));
        }
    }
    reopen(&files).1.set_loss(None).expect("stores");
    assert_eq!(reopen(&files).1.loss(), None);
}

#[test]
fn reports_loss_when_the_topic_id_is_gone_too() {
    for (base, loss) in REMOVALS {
        let files = closed();
        corrupt(&files, base, None);
        fs::remove_file(files.path().join("topic-0/partition.metadata")).expect("removes");
        assert_eq!(reopen(&files).1.loss(), Some(loss));
    }
}

#[test]
fn reports_loss_when_the_store_is_gone_too() {
    for (base, loss) in REMOVALS {
        let files = closed();
        corrupt(&files, base, None);
        fs::remove_dir_all(files.path().join(STORE)).expect("removes");
        assert_eq!(reopen(&files).1.loss(), Some(loss));
    }
}

#[test]
fn stays_closed_when_it_has_no_checkpoint() {
    for (base, loss) in REMOVALS.into_iter().filter(|(_, loss)| loss.is_closed()) {
        let files = closed();
        corrupt(&files, base, None);
        fs::remove_dir_all(files.path().join(STORE)).expect("removes");
        check_closed(&files, loss);
        put_back(&files, base);
        check_whole(&reopen(&files).1);
    }
}

/// The file has all its offsets, but in batches of another size, as before a compaction.
#[test]
fn stays_closed_when_a_file_is_another_version() {
    let files = closed();
    let other: Vec<u8> = (3..6).flat_map(|at| simple(at, 1100).to_bytes()).collect();
    fs::write(segment(&files, 3), other).expect("writes");
    check_closed(&files, LogLoss::Closed { end: 10, missing: 0 });
    let problem = reopen(&files).1.reader().loss_description().expect("is closed");
    assert!(problem.starts_with("00000000000000000003.log is not the file"), "{problem}");
    put_back(&files, 3);
    check_whole(&reopen(&files).1);
}

#[test]
fn changes_nothing_when_a_salvage_is_declined() {
    let files = closed();
    corrupt(&files, 3, Some(1500));
    let before = files.log_files();
    let (dir, log) = reopen(&files);
    let collect = CollectingLoader::default();
    let mut shown = String::new();
    let salvaged = log.salvage(collect.begin(&partition(), topic_id()), &mut |price| {
        shown = price.to_string();
        false
    });
    assert!(!salvaged.expect("asks"));
    assert_eq!(shown, "discards the offsets 4 to 5");
    assert!(log.is_closed() && collect.into_logs().is_empty());
    stop((dir, log));
    assert!(files.log_files() == before);
    check_closed(&files, LogLoss::Closed { end: 10, missing: 2 });
    put_back(&files, 3);
    check_whole(&reopen(&files).1);
}

/// With the old snapshot, the retry of a lost batch would count as a duplicate.
#[test]
fn reads_the_producers_again_when_it_is_salvaged() {
    // An empty batch at offset 3 fills the gap.
    for (base, expected) in [(3, vec![0, 1, 2, 3, 6, 7, 8, 9]), (9, (0..9).collect())] {
        let files = TestDir::new();
        let (dir, mut log) = create(&files);
        log.set_producer_snapshot(10, Bytes::from_static(b"ten"));
        stop((dir, log));
        corrupt(&files, base, None);
        {
            let (_dir, log) = reopen(&files);
            let recording = Recording::default();
            let loader = recording.begin(&partition(), topic_id());
            assert!(log.salvage(loader, &mut |_| true).expect("salvages"));
            let loaded = recording.loaded.lock().clone();
            assert_eq!((loaded.restored, loaded.batches), (None, expected));
        }
        let (_dir, log, loaded) = support::load(&files, DirOptions::default());
        assert_eq!(log.loss(), Some(LogLoss::Salvaged { former_start: None, gap: base }));
        assert!(loaded.restored.is_none_or(|(_, snapshot)| snapshot.is_empty()));
    }
}

#[test]
fn lowers_the_stored_high_watermark_in_a_restamp() {
    let files = closed();
    corrupt(&files, 3, None);
    let (dir, mut log) = reopen(&files);
    salvage(&mut log);
    log.set_high_watermark(10);
    log.rewrite_leader_epoch(3, 5).expect("restamps");
    drop((log, dir));
    assert_eq!(reopen(&files).1.checkpointed_high_watermark(), Some(3));
}

#[test]
fn lowers_the_stored_high_watermark_when_the_end_is_given_up() {
    let files = TestDir::new();
    let (dir, log) = create(&files);
    log.set_high_watermark(10);
    stop((dir, log));
    corrupt(&files, 9, None);
    let (dir, mut log) = reopen(&files);
    salvage(&mut log);
    log.append(&[simple(9, 1000)]).expect("appends");
    drop((log, dir));
    let (_dir, log) = reopen(&files);
    assert_eq!((log.log_end(), log.checkpointed_high_watermark()), (10, Some(9)));
}

#[test]
fn begins_an_epoch_at_the_offset_of_a_restamp() {
    // The gap, the middle of a segment, and the active segment.
    for from in [3, 7, 9] {
        let files = closed();
        corrupt(&files, 3, None);
        let check = |log: &Log| {
            assert_eq!((log.log_end(), log.epochs()), (10, vec![(0, 0), (5, from)]));
            let mut offsets = Vec::new();
            for batch in log.reader().batches_from(0) {
                let batch = batch.expect("reads");
                let at = batch.header.base_offset;
                assert_eq!(batch.header.partition_leader_epoch, if at < from { 0 } else { 5 }, "{at}");
                assert!(at == 3 || batch.stamp(at, 0).to_bytes() == simple(at, 1000).to_bytes(), "{at}");
                offsets.push(at);
            }
            assert_eq!(offsets, [0, 1, 2, 3, 6, 7, 8, 9]);
        };
        let (dir, mut log) = reopen(&files);
        salvage(&mut log);
        log.rewrite_leader_epoch(from, 5).expect("restamps");
        check(&log);
        drop((log, dir));
        let opened = reopen(&files);
        check(&opened.1);
        stop(opened);
        fs::remove_dir_all(files.path().join(STORE)).expect("removes");
        check(&reopen(&files).1);
    }
}

/// The checkpoint still has the later log start, from which the resync must not begin.
#[test]
fn repeats_a_resync_when_a_kill_interrupts_its_beginning() {
    let files = closed();
    corrupt(&files, 0, None);
    let (dir, mut log) = reopen(&files);
    log.move_segments_to_stray().expect("moves");
    drop((log, dir));
    let loss = reopen(&files).1.loss().expect("a loss");
    assert_eq!((loss.former_start(), loss.must_be_ineligible(3)), (Some(0), true));
}

#[test]
fn lists_an_old_log_until_it_is_deleted_or_kept() {
    for is_deleted in [true, false] {
        let files = closed();
        corrupt(&files, 3, None);
        let (dir, mut log) = reopen(&files);
        let path = log.move_segments_to_stray().expect("moves").expect("has files");
        log.truncate_fully_and_start_at(0).expect("empties");
        log.set_loss(Some(LogLoss::End)).expect("stores");
        log.append(&[simple(0, 10)]).expect("appends");
        drop((log, dir));

        let (dir, log) = reopen(&files);
        assert_eq!((log.is_closed(), log.log_end(), log.loss()), (false, 1, Some(LogLoss::End)));
        let kept = contents(&path).into_iter().filter(|(name, _)| name.to_string_lossy().ends_with(".log"));
        assert!(kept.flat_map(|(_, bytes)| bytes).eq(written((0..3).chain(6..10))));
        let listed = dir.old_logs().expect("lists");
        let [old] = &listed[..] else { panic!("found {listed:?}") };
        let id = TopicPartitionId { topic: topic_id(), partition: 0 };
        assert_eq!((&old.path, old.id, old.end), (&path, id, EpochEnd { epoch: 0, end_offset: 10 }));
        let settled = if is_deleted { dir.delete_old_log(old) } else { old.keep() };
        settled.expect("settles");
        assert!(dir.old_logs().expect("lists").is_empty());
        stop((dir, log));
        drop(reopen(&files));
        assert_eq!(files.strays(), if is_deleted { vec![] } else { vec![path] });
    }
}

#[test]
fn serves_the_oldest_files_when_they_are_put_back() {
    let files = closed();
    corrupt(&files, 0, None);
    corrupt(&files, 3, None);
    assert_eq!(reopen(&files).1.log_start(), 6);
    for (base, loss) in [(3, Some(LogLoss::Start { former_start: 0 })), (0, None)] {
        put_back(&files, base);
        let (_dir, log) = reopen(&files);
        assert_eq!((log.log_start(), log.loss()), (base, loss));
        let [stray] = &files.strays()[..] else { panic!("found {:?}", files.strays()) };
        assert!(contents(stray).into_values().eq([written(base..base + 3)]));
        fs::remove_dir_all(stray).expect("removes");
        assert!(read_all(&log.reader(), base, 1 << 20) == written(base..10));
    }
    let (_dir, log) = reopen(&files);
    check_whole(&log);
    assert_eq!((log.epochs(), files.strays()), (vec![(0, 0)], vec![]));
}

/// Restores a file into a log that starts at offset 6. It must move to a `-stray` directory, and stay there.
fn check_stray(files: &TestDir, base: Offset) {
    put_back(files, base);
    for _ in 0..2 {
        let (_dir, log) = reopen(files);
        assert_eq!((log.log_start(), log.log_end()), (6, 10));
        let kept = files.strays().into_iter().flat_map(|stray| contents(&stray).into_values());
        assert!(kept.eq([written(base..base + 3)]) && !segment(files, base).exists());
    }
}

#[test]
fn keeps_a_file_as_stray_when_it_does_not_reach_the_log() {
    let files = closed();
    corrupt(&files, 0, None);
    corrupt(&files, 3, None);
    drop(reopen(&files));
    check_stray(&files, 0);
}

#[test]
fn keeps_a_file_as_stray_when_it_was_deleted_on_purpose() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.advance_log_start(6, b"").expect("moves");
    log.delete_below_start().expect("deletes");
    stop((dir, log));
    check_stray(&files, 3);
}

#[test]
fn reports_no_loss_when_a_start_without_store_dies() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.advance_log_start(3, b"").expect("moves");
    log.delete_below_start().expect("deletes");
    drop((log, dir));
    fs::remove_dir_all(files.path().join(STORE)).expect("removes");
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
        corrupt(&files, 3, size);
        let (_dir, log) = reopen(&files);
        assert_eq!((log.log_end(), log.loss()), (3, None));
        assert!(!segment(&files, 6).exists() && !segment(&files, 9).exists());
    }
}

/// The first sync of a log also syncs its topic id, so a power failure before it can lose both the records
/// and the id.
#[test]
fn ends_at_a_gap_when_a_power_cut_took_the_topic_id() {
    let files = TestDir::new();
    let (dir, log) = create(&files);
    dir.checkpoint().expect("checkpoints");
    drop((log, dir));
    corrupt(&files, 3, Some(0));
    fs::write(files.path().join("topic-0/partition.metadata"), b"").expect("empties");
    let (_dir, log) = reopen(&files);
    assert_eq!((log.log_end(), log.loss()), (3, None));
}

#[test]
fn ends_at_a_gap_when_there_is_no_checkpoint_yet() {
    for size in [None, Some(0)] {
        let files = TestDir::new();
        drop(create(&files));
        corrupt(&files, 3, size);
        let (_dir, log) = reopen(&files);
        assert_eq!((log.log_end(), log.loss()), (3, None));
        assert!(!segment(&files, 6).exists() && !segment(&files, 9).exists());
    }
}

#[test]
fn forgets_broker_epoch_when_only_the_marker_is_left() {
    let files = closed();
    fs::remove_dir_all(files.path().join(STORE)).expect("removes");
    fs::remove_file(files.path().join("recovery-point-offset-checkpoint")).expect("removes");
    assert_eq!(files.open(DirOptions::default()).previous_broker_epoch(), None);
}

#[derive(Default)]
struct Missing(Mutex<Vec<MissingLog>>);

impl Loader for Missing {
    fn begin(&self, partition: &TopicPartition, topic_id: TopicId) -> Box<dyn PartitionLoader> {
        CollectingLoader::default().begin(partition, topic_id)
    }

    fn missing(&self, log: MissingLog) {
        self.0.lock().push(log);
    }
}

#[test]
fn reports_a_removed_directory_until_it_is_forgotten() {
    let files = closed();
    fs::remove_dir_all(files.path().join("topic-0")).expect("removes");
    // The first startup finds the directory empty, and removes it.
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
    log.keep_segments(Offset::MAX).expect("keeps");
    log.truncate_fully_and_start_at(4).expect("truncates");
    for offset in [4, 7] {
        assert_eq!(log.reader().read_unconfirmed(offset, 1), Some(simple(offset, 1000).to_bytes()));
    }
    dir.remove_log(log).expect("removes");
    let other = TopicId(uuid::Uuid::from_u128(!topic_id().0.as_u128()));
    let log = dir.create_log(&partition(), other, Arc::new(config())).expect("creates");
    assert_eq!(log.reader().read_unconfirmed(7, 1), None);
}

#[test]
fn prepends_again_when_a_crash_has_come_before_the_head() {
    let files = closed();
    for base in [0, 3] {
        corrupt(&files, base, None);
    }
    for _ in 0..2 {
        let (_dir, mut log) = reopen(&files);
        assert_eq!(log.loss(), Some(LogLoss::Start { former_start: 0 }));
        log.prepend(&[simple(4, 10), simple(5, 10)]).expect("prepends");
        assert_eq!(log.reader().batches_from(4).map_while(Result::ok).count(), 6);
    }
}

#[test]
fn reports_no_loss_when_a_new_log_was_fully_truncated() {
    let files = TestDir::new();
    let dir = files.open(DirOptions::default());
    let mut log = dir.create_log(&partition(), topic_id(), Arc::new(config())).expect("creates");
    log.truncate_fully_and_start_at(5).expect("empties");
    drop((log, dir));
    fs::remove_dir_all(files.path().join(STORE)).expect("removes");
    let (_dir, log) = reopen(&files);
    assert_eq!((log.log_start(), log.loss()), (5, None));
}

/// Creates a cleanly closed log with one batch at each of these offsets.
fn closed_with(offsets: [Offset; 3]) -> TestDir {
    let files = TestDir::new();
    let dir = files.open(DirOptions::default());
    let mut log = dir.create_log(&partition(), topic_id(), Arc::new(config())).expect("creates");
    log.append(&offsets.map(|at| simple(at, 1000))).expect("appends");
    stop((dir, log));
    files
}

#[test]
fn refuses_a_salvage_when_a_gap_is_too_wide() {
    let files = closed_with([0, 1, 1 << 32]);
    corrupt(&files, 0, Some(1500));
    let before = files.log_files();
    let (dir, log) = reopen(&files);
    let loader = CollectingLoader::default().begin(&partition(), topic_id());
    let error = log.salvage(loader, &mut |_| true).expect_err("refuses").to_string();
    assert!(error.contains("too many"), "{error}");
    assert!(log.is_closed() && files.log_files() == before);
    stop((dir, log));

    // The remedy that the error names.
    corrupt(&files, 0, None);
    let (_dir, log) = reopen(&files);
    assert_eq!((log.is_closed(), log.log_start()), (false, 1 << 32));
}

#[test]
fn keeps_deleted_records_deleted_when_their_segment_returns_after_the_store_was_lost() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.advance_log_start(1, b"").expect("moves");
    log.close().expect("closes");
    dir.close(7).expect("closes");
    let restart = || {
        let (dir, log) = reopen(&files);
        let start = log.log_start();
        log.close().expect("closes");
        dir.close(7).expect("closes");
        start
    };
    fs::remove_dir_all(files.path().join(STORE)).expect("removes");
    assert_eq!(restart(), 1);
    let oldest = fs::read(segment(&files, 0)).expect("reads");
    fs::remove_file(segment(&files, 0)).expect("removes");
    assert_eq!(restart(), 3);
    fs::write(segment(&files, 0), oldest).expect("writes");
    assert_eq!(restart(), 1);
}
