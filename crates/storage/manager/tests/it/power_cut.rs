//! Recovery after power failures. Acknowledged batches must survive, no matter how and when the process that
//! follows the failure ends.

use std::{fs, path::PathBuf, sync::Arc};

use bytes::Bytes;
use ottla_records::{Codec, Producer, StampedBatch};
use ottla_storage::{DirOptions, LoadReport, Log, LogConfig, LogDir};
use ottla_types::Offset;

use crate::support::{self, Loaded, TestDir, batch, copy, load, partition, read_all, simple, topic_id};

fn options() -> DirOptions {
    DirOptions { recovery_threads: 1, ..DirOptions::default() }
}

fn create(files: &TestDir) -> (LogDir, Log) {
    let dir = files.open(options());
    let log = dir.create_log(&partition(), topic_id(), Arc::default()).expect("creates");
    (dir, log)
}

fn reopen(files: &TestDir, options: DirOptions) -> (LogDir, Log, LoadReport) {
    files.reopen(options, &LogConfig::default())
}

fn append(log: &mut Log, sizes: impl IntoIterator<Item = usize>) -> Vec<StampedBatch> {
    let batches: Vec<StampedBatch> =
        (log.log_end()..).zip(sizes).map(|(at, size)| simple(at, size)).collect();
    log.append(&batches).expect("appends");
    batches
}

fn size_of(batches: &[StampedBatch]) -> usize {
    batches.iter().map(StampedBatch::size_in_bytes).sum()
}

fn bytes_of(batches: &[StampedBatch]) -> Vec<u8> {
    batches.iter().flat_map(|batch| batch.to_bytes().to_vec()).collect()
}

/// Truncates the log's first segment file to `size` bytes, as if the rest had never reached the disk.
fn cut_to(files: &TestDir, size: usize) {
    let path = files.path().join("topic-0/00000000000000000000.log");
    let file = fs::File::options().write(true).open(path).expect("opens");
    file.set_len(size as u64).expect("cuts");
}

/// Creates a log of 50 checkpointed batches, of which the first ten were synced, and removes the last `lost`
/// batches from its file.
fn lost(files: &TestDir, lost: usize) -> Vec<StampedBatch> {
    let (dir, mut log) = create(files);
    let mut batches = append(&mut log, [1000; 10]);
    log.flush().expect("syncs");
    batches.extend(append(&mut log, [300; 40]));
    dir.checkpoint().expect("checkpoints");
    drop((log, dir));
    batches.truncate(50 - lost);
    cut_to(files, size_of(&batches));
    batches
}

/// Opens the log that [`lost`] has created. It needs a salvage if some, but not all, of its synced batches
/// are gone.
fn reopen_after_loss(files: &TestDir, lost: usize) -> (LogDir, Log) {
    let (dir, mut log, _) = reopen(files, options());
    assert_eq!(log.is_closed(), (41..50).contains(&lost), "{lost} were lost");
    if log.is_closed() {
        support::salvage(&mut log);
    }
    (dir, log)
}

/// True if verification began at the last index entry within the ten synced batches, and not at the start of
/// the log.
fn verified_from_synced(batches: &[StampedBatch], report: LoadReport) -> bool {
    (size_of(&batches[10..])..size_of(batches))
        .contains(&usize::try_from(report.checked_bytes).expect("small"))
}

/// Checks that the next recovery truncates nothing. `count`, the number of batches lost earlier, is only used
/// in failure messages.
fn check_all_batches(files: &TestDir, batches: &[StampedBatch], count: usize) {
    let (_dir, log, report) = reopen(files, options());
    assert_eq!((log.log_end(), report.truncated_bytes), (batches.len() as Offset, 0), "{count} were lost");
    assert!(read_all(&log.reader(), 0, 1 << 20) == bytes_of(batches), "{count} were lost");
}

/// The checkpoint from before the power failure records a longer file than the one that survived. Later the
/// file reaches that length again, but with new batches in place of the lost ones.
#[test]
fn keeps_batches_written_in_place_of_lost_ones() {
    for (count, synced) in [(20, true), (40, true), (45, true), (20, false)] {
        let files = TestDir::new();
        let mut batches = lost(&files, count);
        let (dir, mut log) = reopen_after_loss(&files, count);
        assert_eq!(log.log_end(), batches.len() as Offset);
        batches.extend(append(&mut log, (0..200).map(|at| 71 + at)));
        if synced {
            assert_eq!(log.flush().expect("syncs"), batches.len() as Offset);
        }
        drop((log, dir));
        check_all_batches(&files, &batches, count);
    }
}

/// If the process dies during startup before it has opened the logs, the next startup must still verify them.
#[test]
fn verifies_logs_when_the_first_start_after_a_power_cut_dies() {
    let files = TestDir::new();
    let batches = lost(&files, 0);
    // The whole file is there except one page.
    let path = files.path().join("topic-0/00000000000000000000.log");
    let mut bytes = fs::read(&path).expect("reads");
    let hole = size_of(&batches[..25]);
    bytes[hole..hole + 400].fill(0);
    fs::write(&path, &bytes).expect("writes");
    drop(files.open(options()));
    let (dir, log, report) = reopen(&files, options());
    assert_eq!((log.log_end(), report.recovered), (25, 1));
    assert_eq!(report.truncated_bytes, size_of(&batches[25..]) as u64);
    drop((log, dir));

    // The same applies if the process shuts down cleanly without having opened any log.
    let files = TestDir::new();
    lost(&files, 0);
    fs::write(files.path().join("topic-0/00000000000000000000.log"), &bytes).expect("writes");
    files.open(options()).close(-1).expect("closes");
    let (dir, log, _) = reopen(&files, options());
    assert_eq!((dir.was_clean(), log.log_end()), (true, 25));
}

/// After a failed sync, the pages can still be read from the page cache although they never reach the disk.
/// Therefore, having verified them once must not let a later startup trust them.
#[test]
fn verifies_batches_at_each_start_until_they_are_synced() {
    let files = TestDir::new();
    let batches = lost(&files, 0);
    for _ in 0..2 {
        let (dir, _log, report) = reopen(&files, options());
        assert!(verified_from_synced(&batches, report));
        dir.checkpoint().expect("checkpoints");
    }
    let (dir, mut log, _) = reopen(&files, options());
    dir.checkpoint().expect("checkpoints");
    log.flush().expect("syncs");
    dir.checkpoint().expect("checkpoints");
    drop((log, dir));
    let (_dir, log, report) = reopen(&files, options());
    assert_eq!((log.log_end(), report.checked_bytes, report.recovered), (50, 0, 0));
}

#[test]
fn trusts_a_closed_log() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    append(&mut log, [100; 30]);
    log.close().expect("closes");
    dir.close(-1).expect("closes");
    let (dir, mut log, report) = reopen(&files, options());
    assert_eq!((dir.was_clean(), report), (true, LoadReport { logs: 1, ..LoadReport::default() }));
    // This run has written no new checkpoint, so only new batches are verified.
    let new = append(&mut log, [100; 3]);
    drop((log, dir));
    let (dir, log, report) = reopen(&files, options());
    assert_eq!((log.log_end(), report.checked_bytes), (33, size_of(&new) as u64));
    log.close().expect("closes");
    drop(dir);
    // The log was closed, but its directory was not.
    let (_dir, log, report) = reopen(&files, options());
    assert_eq!((log.log_end(), report.checked_bytes), (33, 0));
}

/// A disk that was detached and attached again loses the same batches as in a power failure. A disk that
/// acknowledges syncs without performing them loses even more.
#[test]
fn replaces_a_stale_checkpoint_before_new_appends() {
    for count in [20, 45, 50] {
        let files = TestDir::new();
        let mut batches = lost(&files, count);
        let (dir, mut log) = reopen_after_loss(&files, count);
        assert_eq!(log.log_end(), batches.len() as Offset);
        batches.extend(append(&mut log, (0..200).map(|at| 71 + at)));
        log.flush().expect("syncs");
        drop((log, dir));
        check_all_batches(&files, &batches, count);
    }
}

fn small_segments() -> LogConfig {
    LogConfig { segment_bytes: 4000, ..LogConfig::default() }
}

/// Creates a log of ten batches, three per segment. The first `synced` batches were synced, and the last
/// checkpoint covers the first `known` ones.
fn segments(files: &TestDir, synced: usize, known: usize) -> Vec<StampedBatch> {
    let dir = files.open(options());
    let mut log = dir.create_log(&partition(), topic_id(), Arc::new(small_segments())).expect("creates");
    let mut batches = Vec::new();
    for count in 1..=10 {
        batches.extend(append(&mut log, [1000]));
        if count == synced {
            log.flush().expect("syncs");
        }
        if count == known {
            dir.checkpoint().expect("checkpoints");
        }
    }
    let bases: Vec<Offset> = log.reader().segments().iter().map(|segment| segment.base_offset).collect();
    assert_eq!(bases, [0, 3, 6, 9]);
    batches
}

/// The power failure shortens one segment. The later segments are either intact or empty, and must be removed
/// in both cases.
#[test]
fn removes_segments_behind_a_shortened_one() {
    let synced = [0, 2, 3];
    let known = [5, 10];
    for (synced, known) in synced.into_iter().flat_map(|synced| known.map(|known| (synced, known))) {
        for (left, empty) in [(3, false), (4, false), (4, true)] {
            let what = format!("{synced} synced, {known} known, {left} left, {empty}");
            let files = TestDir::new();
            let mut batches = segments(&files, synced, known);
            batches.truncate(left);
            let file = |base: usize| files.path().join(format!("topic-0/{base:020}.log"));
            let to = |base, size| {
                let file = fs::File::options().write(true).open(file(base)).expect("opens");
                file.set_len(size as u64).expect("cuts");
            };
            to(3, size_of(&batches[3..]));
            if empty {
                to(6, 0);
                to(9, 0);
            }
            let (dir, mut log, _) = files.reopen(options(), &small_segments());
            assert_eq!(log.log_end(), left as Offset, "{what}");
            assert!(!file(6).exists() && !file(9).exists(), "{what}");
            batches.extend(append(&mut log, [800; 7]));
            log.flush().expect("syncs");
            drop((log, dir));
            let (_dir, log, report) = files.reopen(options(), &small_segments());
            assert_eq!((log.log_end(), report.truncated_bytes), (left as Offset + 7, 0), "{what}");
            assert!(read_all(&log.reader(), 0, 1 << 20) == bytes_of(&batches), "{what}");
        }
    }
}

/// If the removal were not synced, another power failure could bring the removed files back, even empty ones,
/// behind batches that were written and synced later.
#[test]
fn syncs_removal_of_files_with_the_next_append() {
    let files = TestDir::new();
    let batches = segments(&files, 4, 10);
    for (base, size) in [(3, size_of(&batches[3..4])), (6, 0), (9, 0)] {
        let path = files.path().join(format!("topic-0/{base:020}.log"));
        fs::File::options().write(true).open(path).expect("opens").set_len(size as u64).expect("cuts");
    }
    let (_dir, mut log, report) = files.reopen(options(), &small_segments());
    assert_eq!((log.log_end(), report.truncated_bytes), (4, 0));
    append(&mut log, [10]);
    let path = files.path().join("topic-0");
    fs::rename(&path, files.path().join("away")).expect("renames");
    let refused = log.flush().expect_err("the directory is not there");
    assert!(refused.to_string().contains("sync"), "{refused}");
}

/// A segment can also be shorter than its checkpoint says because it was truncated and the store has lost
/// that update. The batches that were appended and synced after the truncation must stay.
#[test]
fn keeps_segments_behind_a_truncated_one() {
    for (to, sizes) in [(2, [2500, 10, 10, 3900, 10]), (2, [10, 3900, 10, 10, 3900]), (1, [3900; 5])] {
        let files = TestDir::new();
        let mut batches = segments(&files, 0, 10);
        let old = Old::of(&files);
        let (dir, mut log, _) = files.reopen(options(), &small_segments());
        log.truncate_to(to as Offset).expect("cuts");
        batches.truncate(to);
        batches.extend(append(&mut log, sizes));
        assert_eq!(log.flush().expect("syncs"), batches.len() as Offset);
        drop((log, dir));
        old.comes_back(&files);
        let (_dir, log, _) = files.reopen(options(), &small_segments());
        assert!(read_all(&log.reader(), 0, 1 << 20) == bytes_of(&batches), "{to}");
    }
}

fn store(files: &TestDir) -> PathBuf {
    files.path().join(support::STORE)
}

/// A copy of the store as it was on disk at an earlier time.
struct Old(tempfile::TempDir);

impl Old {
    fn of(files: &TestDir) -> Self {
        let old = tempfile::tempdir().expect("a temporary directory");
        copy(&store(files), old.path());
        Self(old)
    }

    fn comes_back(&self, files: &TestDir) {
        fs::remove_dir_all(store(files)).expect("removes");
        copy(self.0.path(), &store(files));
    }
}

/// The power failure loses the store's record of the truncation, but the batches written after it stay in the
/// file.
#[test]
fn drops_epochs_of_truncated_batches_after_a_power_cut() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    let append_of = |log: &mut Log, epoch: i32, count: usize| {
        for _ in 0..count {
            let at = log.log_end();
            log.append(&[batch(at, epoch, &[at], b"v", Producer::NONE, Codec::None).stamped()])
                .expect("appends");
        }
    };
    append_of(&mut log, 0, 10);
    log.flush().expect("syncs");
    append_of(&mut log, 0, 10);
    append_of(&mut log, 3, 10);
    dir.checkpoint().expect("checkpoints");
    drop((log, dir));
    let old = Old::of(&files);
    let (dir, mut log, _) = reopen(&files, options());
    log.truncate_to(15).expect("cuts");
    append_of(&mut log, 2, 3);
    append_of(&mut log, 4, 30);
    drop((log, dir));
    old.comes_back(&files);
    let (_dir, log, _) = reopen(&files, options());
    assert_eq!((log.log_end(), log.epochs()), (48, vec![(0, 0), (2, 15), (4, 18)]));
}

fn of_producer(base: Offset, sequence: i32) -> StampedBatch {
    let producer = Producer { id: 9, epoch: 0, base_sequence: sequence };
    batch(base, 0, &[1], b"v", producer, Codec::None).stamped()
}

/// A producer snapshot that covers lost batches is replaced by the snapshot of the synced batches, in the
/// store too.
#[test]
fn replaces_a_snapshot_that_covers_lost_batches() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.append(&[of_producer(0, 0), of_producer(1, 1)]).expect("appends");
    log.set_producer_snapshot(2, Bytes::from_static(b"two"));
    log.flush().expect("syncs");
    log.append(&[of_producer(2, 2), of_producer(3, 3)]).expect("appends");
    log.set_producer_snapshot(4, Bytes::from_static(b"four"));
    dir.checkpoint().expect("checkpoints");
    drop((log, dir));
    cut_to(&files, 2 * of_producer(0, 0).size_in_bytes());
    let two = Some((2, b"two".to_vec()));
    let (dir, mut log, loaded) = load(&files, options());
    assert_eq!(loaded, Loaded { restored: two.clone(), ..Loaded::default() });
    log.append(&[of_producer(2, 2)]).expect("appends");
    dir.checkpoint().expect("checkpoints");
    drop((log, dir));
    let (_dir, _log, loaded) = load(&files, options());
    assert_eq!(loaded, Loaded { restored: two, batches: vec![2], controls: 0 });
}

/// The last synced checkpoint has a producer snapshot from before the log start, and the batches in between
/// are deleted.
#[test]
fn restores_producers_of_deleted_batches() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.append(&[of_producer(0, 0), of_producer(1, 1)]).expect("appends");
    log.set_producer_snapshot(2, Bytes::from_static(b"two"));
    log.flush().expect("syncs");
    dir.checkpoint().expect("checkpoints");
    log.append(&[of_producer(2, 2), of_producer(3, 3)]).expect("appends");
    log.advance_log_start(4, b"four").expect("moves");
    dir.sync_store().expect("syncs");
    let synced = Old::of(&files);
    log.roll().expect("rolls");
    log.delete_below_start().expect("deletes");
    drop((log, dir));
    synced.comes_back(&files);
    let (_dir, mut log, loaded) = load(&files, options());
    let four = (4, Bytes::from_static(b"four"));
    assert_eq!(loaded, Loaded { restored: Some((4, four.1.to_vec())), ..Loaded::default() });
    log.append(&[of_producer(4, 4), of_producer(5, 5)]).expect("appends");
    log.set_producer_snapshot(6, Bytes::from_static(b"six"));
    log.truncate_to(5).expect("cuts");
    assert_eq!(log.producer_snapshot(), Some(four));
}

#[test]
fn drops_a_snapshot_of_truncated_batches() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.append(&[of_producer(0, 0)]).expect("appends");
    log.set_producer_snapshot(1, Bytes::from_static(b"one"));
    log.flush().expect("syncs");
    log.append(&[of_producer(1, 1), of_producer(2, 2), of_producer(3, 3)]).expect("appends");
    log.set_producer_snapshot(4, Bytes::from_static(b"four"));
    dir.checkpoint().expect("checkpoints");
    drop((log, dir));
    let old = Old::of(&files);
    let (dir, mut log, _) = load(&files, options());
    log.truncate_to(2).expect("cuts");
    let others: Vec<StampedBatch> = (2..9).map(|at| simple(at, 10)).collect();
    log.append(&others).expect("appends");
    drop((log, dir));
    old.comes_back(&files);
    let (_dir, log, loaded) = load(&files, options());
    assert_eq!(log.log_end(), 9);
    assert_eq!(loaded, Loaded { restored: Some((1, b"one".to_vec())), batches: vec![1], controls: 0 });
}

/// A snapshot stays valid while no producer writes, at least for synced batches.
#[test]
fn keeps_snapshot_after_power_cut_without_producers() {
    for blob in [Bytes::new(), Bytes::from_static(b"one")] {
        let files = TestDir::new();
        let (dir, mut log) = create(&files);
        if blob.is_empty() {
            log.append(&[simple(0, 10)]).expect("appends");
        } else {
            log.append(&[of_producer(0, 0)]).expect("appends");
            log.set_producer_snapshot(1, blob.clone());
        }
        append(&mut log, [10; 6]);
        log.flush().expect("syncs");
        append(&mut log, [10; 3]);
        dir.checkpoint().expect("checkpoints");
        drop((log, dir));
        let (_dir, _log, loaded) = load(&files, options());
        assert_eq!(loaded, Loaded { restored: Some((7, blob.to_vec())), batches: vec![], controls: 0 });
    }
}

/// A log that was killed before its first checkpoint must not inherit the recovery point of an earlier log
/// with its name.
#[test]
fn has_no_recovery_point_without_a_checkpoint() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    append(&mut log, [10; 5]);
    log.close().expect("closes");
    dir.close(-1).expect("closes");
    let (dir, log, _) = reopen(&files, options());
    dir.remove_log(log).expect("removes");
    let other = "bbbbbbbbbbbbbbbbbbbbbA".parse().expect("an id");
    let mut log = dir.create_log(&partition(), other, Arc::default()).expect("creates");
    append(&mut log, [10; 5]);
    drop((log, dir));
    let (dir, mut log, _) = reopen(&files, options());
    let recovery_points = || {
        dir.write_kafka_checkpoints().expect("writes");
        fs::read_to_string(files.path().join("recovery-point-offset-checkpoint")).expect("reads")
    };
    assert!(recovery_points().ends_with("topic 0 0\n"));
    log.flush().expect("syncs");
    assert!(recovery_points().ends_with("topic 0 5\n"));
}

/// An interrupted move to another log directory leaves the entries of the moved log in the store. They must
/// not be used if the partition later returns to this directory.
#[test]
fn ignores_store_entries_of_an_earlier_log() {
    let files = TestDir::new();
    lost(&files, 0);
    fs::remove_dir_all(files.path().join("topic-0")).expect("removes");
    let (dir, mut log) = create(&files);
    let batches = append(&mut log, (0..200).map(|at| 371 + at));
    drop((log, dir));
    let (_dir, log, report) = reopen(&files, options());
    assert_eq!((log.log_end(), report.truncated_bytes), (200, 0));
    assert!(read_all(&log.reader(), 0, 1 << 20) == bytes_of(&batches));
}
