//! Deletion of old segments, including during reads and with a crash at any step.

use std::{fs, sync::Arc};

use ottla_records::{Codec, Producer};
use ottla_storage::{DetachedSegments, DirOptions, Log, LogConfig, LogDir};
use ottla_types::{Millis, Offset};

use crate::support::{self, TestDir, batch, partition, read_all, simple, topic_id};

fn options() -> DirOptions {
    DirOptions { recovery_threads: 1, ..DirOptions::default() }
}

/// Creates five segments of one batch each. The last checkpoint knows them, and the log start is in the
/// fourth.
fn long_log(files: &TestDir) -> (LogDir, Log) {
    let dir = files.open(DirOptions { tail_bytes: 0, ..options() });
    let mut log = dir.create_log(&partition(), topic_id(), Arc::new(short_segments())).expect("creates");
    for offset in 0..5 {
        log.append(&[simple(offset, 600)]).expect("appends");
    }
    assert_eq!(log.reader().segments().len(), 5);
    dir.checkpoint().expect("checkpoints");
    log.advance_log_start(3, b"").expect("moves");
    (dir, log)
}

fn short_segments() -> LogConfig {
    LogConfig { segment_bytes: 1000, ..LogConfig::default() }
}

fn segment_files(files: &TestDir) -> Vec<String> {
    let listed = fs::read_dir(files.path().join("topic-0")).expect("lists");
    let names = listed.map(|entry| entry.expect("lists").file_name().to_string_lossy().into_owned());
    let mut names: Vec<_> = names.filter(|name| name.contains(".log")).collect();
    names.sort();
    names
}

fn segment_names(bases: &[Offset]) -> Vec<String> {
    bases.iter().map(|base| format!("{base:020}.log")).collect()
}

#[test]
fn deletes_segments_below_log_start_during_reads() {
    let files = TestDir::new();
    let (dir, mut log) = long_log(&files);
    let reader = log.reader();
    let index = files.path().join("topic-0/00000000000000000001.timeindex");
    fs::write(&index, b"Kafka's").expect("writes");
    log.flush().expect("syncs");
    dir.checkpoint().expect("checkpoints");
    let held = reader.read(3, 10_000, 5, true).expect("reads");
    let deleted = log.delete_below_start().expect("deletes");
    assert_eq!((deleted.segments, deleted.bytes), (3, 3 * simple(0, 600).size_in_bytes() as u64));
    assert_eq!(segment_files(&files), segment_names(&[3, 4]));
    assert!(!index.exists());
    assert_eq!(log.delete_below_start().expect("nothing is left to do").segments, 0);
    assert_eq!(support::bytes_of(&held).len(), simple(3, 600).size_in_bytes());
    assert!(matches!(
        reader.read(2, 1, 5, true),
        Err(ottla_storage::ReadError::OutOfRange { log_start: 3, .. })
    ));
    assert_eq!(read_all(&reader, 3, 1 << 20).len(), 2 * simple(3, 600).size_in_bytes());
    let hit = reader.find_by_timestamp(0, &mut |_| true).expect("searches").expect("a record");
    assert_eq!(hit.offset, 3);
    // The log start is at the log end. The active segment must stay.
    log.advance_log_start(5, b"").expect("moves");
    assert_eq!(log.delete_below_start().expect("deletes").segments, 1);
    assert_eq!(segment_files(&files), segment_names(&[4]));
    log.append(&[simple(5, 10)]).expect("appends");
    drop((held, reader, log, dir));
    let (_dir, log, report) = files.reopen(options(), &short_segments());
    assert_eq!((log.log_start(), log.log_end()), (5, 6));
    assert_eq!(
        report.checked_bytes,
        simple(5, 10).size_in_bytes() as u64,
        "verified batches of the checkpoint"
    );
}

/// The log must begin at its log start, whichever part of a deletion a crash leaves.
#[test]
fn completes_a_head_deletion_after_a_crash() {
    for (kept, checkpointed) in [(0, true), (1, true), (3, true), (0, false), (2, false)] {
        let files = TestDir::new();
        let (dir, mut log) = long_log(&files);
        log.flush().expect("syncs");
        dir.checkpoint().expect("checkpoints");
        let partition_dir = files.path().join("topic-0");
        let segment = |base: i64| partition_dir.join(format!("{base:020}.log"));
        let copies: Vec<_> = (0..3).map(|base| fs::read(segment(base)).expect("reads")).collect();
        if checkpointed {
            // The checkpoint includes the deletion, but the last `kept` files come back.
            log.delete_below_start().expect("deletes");
            drop((log, dir));
            for base in 3 - kept..3 {
                fs::write(segment(base), &copies[usize::try_from(base).expect("small")]).expect("writes");
            }
        } else {
            // The process dies after it has renamed all but the last `kept` files.
            drop((log, dir));
            for base in 0..3 - kept {
                fs::rename(segment(base), segment(base).with_extension("log.deleted")).expect("renames");
            }
        }
        let (_dir, mut log, report) = files.reopen(options(), &short_segments());
        assert_eq!((log.log_start(), log.log_end()), (3, 5), "{kept} {checkpointed}");
        assert_eq!((report.checked_bytes, report.truncated_bytes), (0, 0), "{kept} {checkpointed}");
        log.delete_below_start().expect("deletes");
        assert_eq!(segment_files(&files), segment_names(&[3, 4]), "{kept} {checkpointed}");
        log.append(&[simple(5, 10)]).expect("appends");
        assert_eq!(
            read_all(&log.reader(), 3, 1 << 20).len(),
            2 * simple(3, 600).size_in_bytes() + simple(5, 10).size_in_bytes()
        );
    }
}

#[test]
fn keeps_deleted_files_until_the_caller_removes_them() {
    let files = TestDir::new();
    let (_dir, log) = long_log(&files);
    let mut head = DetachedSegments::default();
    log.reader().detach_below_start(&mut head).expect("deletes");
    assert_eq!(head.deletion.segments, 3);
    let deleted = (0..3).map(|base| format!("{base:020}.log.deleted"));
    let names: Vec<_> = deleted.chain(segment_names(&[3, 4])).collect();
    assert_eq!(segment_files(&files), names);
    head.remove_files(&|| true).expect("removes");
    assert_eq!(segment_files(&files), segment_names(&[3, 4]));
    head.remove_files(&|| true).expect("ignores missing files");
}

#[test]
fn frees_disk_space_of_segments_when_a_rename_fails() {
    let files = TestDir::new();
    let (_dir, log) = long_log(&files);
    let index = files.path().join("topic-0/00000000000000000001.index");
    fs::write(&index, b"Kafka's").expect("writes");
    fs::create_dir(index.with_extension("index.deleted")).expect("creates");
    let mut head = DetachedSegments::default();
    log.reader().detach_below_start(&mut head).expect_err("cannot rename the index");
    assert_eq!(head.deletion.segments, 3);
    head.remove_files(&|| true).expect("removes");
    assert_eq!(segment_files(&files), segment_names(&[3, 4]));
}

/// Deletes everything that a log has. The active segment must be rolled first.
fn delete_all(log: &mut Log) {
    log.roll().expect("rolls");
    log.advance_log_start(5, b"").expect("moves");
    log.reader().detach_below_start(&mut DetachedSegments::default()).expect("deletes");
}

#[test]
fn deletes_the_active_segment_after_a_roll() {
    let files = TestDir::new();
    let (dir, mut log) = long_log(&files);
    delete_all(&mut log);
    log.roll().expect("has nothing to do");
    let segments = || log.reader().segments().iter().map(|s| (s.base_offset, s.size)).collect::<Vec<_>>();
    assert_eq!((log.log_start(), log.log_end(), segments()), (5, 5, vec![(5, 0)]));
    assert!(log.reader().last_write(5).is_some_and(|at| at > Millis(0)));
    drop((log, dir));
    let (_dir, mut log, _) = files.reopen(options(), &short_segments());
    assert_eq!(segment_files(&files), segment_names(&[5]));
    log.append(&[simple(5, 10)]).expect("appends");
    assert_eq!(read_all(&log.reader(), 5, 1 << 20).len(), simple(5, 10).size_in_bytes());
}

/// A crash or a power failure can leave any combination of an old or a new checkpoint, some files renamed,
/// some removed, and the new segment with or without its file.
#[test]
fn deletes_all_segments_despite_a_crash_at_any_step() {
    let steps = [(0, 0), (0, 2), (0, 5), (3, 5), (5, 5)];
    let all = steps.into_iter().flat_map(|step| {
        [(false, false), (false, true), (true, false), (true, true)]
            .map(|(known, rolled)| (step, known, rolled))
    });
    for ((removed, renamed), known, rolled) in all {
        let what = format!("{removed} removed, {renamed} renamed, {known} {rolled}");
        let files = TestDir::new();
        let (dir, mut log) = long_log(&files);
        log.flush().expect("syncs");
        dir.checkpoint().expect("checkpoints");
        let segment = |base: i64| files.path().join(format!("topic-0/{base:020}.log"));
        let copies: Vec<_> = (0..5).map(|base| fs::read(segment(base)).expect("reads")).collect();
        if known {
            delete_all(&mut log);
        } else {
            log.advance_log_start(5, b"").expect("moves");
        }
        drop((log, dir));
        for (base, bytes) in (0..).zip(&copies) {
            let path = segment(base);
            let deleted = segment(base).with_extension("log.deleted");
            let _ = (fs::remove_file(&path), fs::remove_file(&deleted));
            if base >= renamed {
                fs::write(path, bytes).expect("writes");
            } else if base >= removed {
                // Large files are shortened before they are removed.
                fs::write(deleted, &bytes[..bytes.len() / 2]).expect("writes");
            }
        }
        let _ = fs::remove_file(segment(5));
        if rolled {
            fs::write(segment(5), b"").expect("writes");
        }
        let (dir, mut log, _) = files.reopen(options(), &short_segments());
        assert_eq!((log.log_start(), log.log_end()), (5, 5), "{what}");
        log.append(&[simple(5, 10)]).expect("appends");
        log.delete_below_start().expect("deletes");
        log.flush().expect("syncs");
        drop((log, dir));
        let (_dir, log, _) = files.reopen(options(), &short_segments());
        assert_eq!((log.log_start(), log.log_end()), (5, 6), "{what}");
        let left = read_all(&log.reader(), 5, 1 << 20);
        assert_eq!(left, simple(5, 10).to_bytes(), "{what}");
        assert!(!segment_files(&files).iter().any(|name| name.contains("deleted")), "{what}");
    }
}

#[test]
fn reads_no_records_of_new_log_with_the_same_name() {
    let files = TestDir::new();
    let (dir, log) = long_log(&files);
    let reader = log.reader();
    dir.remove_log(log).expect("removes");
    let mut log = dir.create_log(&partition(), topic_id(), Arc::new(short_segments())).expect("creates");
    for offset in 0..5 {
        log.append(&[simple(offset, 600)]).expect("appends");
    }
    assert!(reader.read(4, 1000, 5, true).is_err());
}

/// The log has unsynced records and directory entries. A failed sync would take the whole log directory
/// offline.
#[test]
fn accepts_syncs_after_a_log_was_put_aside() {
    let files = TestDir::new();
    let (dir, log) = long_log(&files);
    let aside = dir.rename_for_replacement(&log).expect("renames");
    assert_eq!(log.reader().sync_up_to(5).expect("has nothing to sync"), 5);
    dir.revert_replacement(&log, &aside).expect("renames");
}

/// Retention does not hold the partition's lock, so a new log may have the same path by then.
#[test]
fn detaches_nothing_when_the_log_was_removed() {
    let files = TestDir::new();
    let (dir, log) = long_log(&files);
    let reader = log.reader();
    let mut head = DetachedSegments::default();
    dir.remove_log(log).expect("removes");
    reader.detach_below_start(&mut head).expect("does nothing");
    assert_eq!(head.deletion.segments, 0);
}

#[test]
fn finds_next_max_timestamp_when_greatest_is_deleted() {
    // One segment, and one segment per batch.
    for config in [LogConfig::default(), short_segments()] {
        let files = TestDir::new();
        let dir = files.open(options());
        let mut log = dir.create_log(&partition(), topic_id(), Arc::new(config)).expect("creates");
        for (base, timestamps) in [(0, [90, 10]), (2, [80, 70]), (4, [20, 30])] {
            let batch = batch(base, 0, &timestamps, &[7; 300], Producer::NONE, Codec::None);
            log.append(&[batch.stamped()]).expect("appends");
        }
        let expected = [Some((2, 80)), Some((2, 80)), Some((3, 70)), Some((5, 30)), Some((5, 30)), None];
        for (log_start, expected) in (1..).zip(expected) {
            log.advance_log_start(log_start, b"").expect("moves");
            let hit = log.reader().max_timestamp(&mut |_| true).expect("reads");
            assert_eq!(hit.map(|hit| (hit.offset, hit.timestamp)), expected, "from {log_start}");
        }
    }
}
