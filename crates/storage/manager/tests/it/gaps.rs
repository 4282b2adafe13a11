//! Offset gaps that are larger than a segment's offset range. Followers encounter them in logs that have been
//! compacted for years.

use std::{fs, sync::Arc};

use ottla_records::StampedBatch;
use ottla_storage::{DirOptions, Log, LogConfig, LogDir, StorageError};
use ottla_types::Offset;

use crate::support::{TestDir, partition, read_all, simple, topic_id};

/// An offset gap that is too large for one segment.
const FAR: Offset = 3 << 30;

fn options() -> DirOptions {
    DirOptions { tail_bytes: 0, recovery_threads: 1, ..DirOptions::default() }
}

fn create(files: &TestDir) -> (LogDir, Log) {
    let dir = files.open(options());
    let log = dir.create_log(&partition(), topic_id(), Arc::default()).expect("creates");
    (dir, log)
}

fn bytes(batches: &[StampedBatch]) -> Vec<u8> {
    batches.iter().flat_map(|batch| batch.head.iter().chain(batch.payload.iter())).copied().collect()
}

/// Builds three batches close together, three after a gap, and one after another gap.
fn batches() -> Vec<StampedBatch> {
    [0, 1, 2, FAR, FAR + 1, FAR + 7, 3 * FAR].map(|base| simple(base, 50)).to_vec()
}

fn bases(log: &Log) -> Vec<Offset> {
    log.reader().segments().iter().map(|segment| segment.base_offset).collect()
}

fn file(files: &TestDir, base: Offset) -> std::path::PathBuf {
    files.path().join(format!("topic-0/{base:020}.log"))
}

/// Reopens the log as after a kill.
fn again(files: &TestDir, (dir, log): (LogDir, Log)) -> (LogDir, Log) {
    drop((log, dir));
    let (dir, log, _) = files.reopen(options(), &LogConfig::default());
    (dir, log)
}

#[test]
fn begins_new_segment_after_a_large_gap() {
    for (together, checkpoint) in [(true, true), (true, false), (false, true), (false, false)] {
        let files = TestDir::new();
        let (dir, mut log) = create(&files);
        let batches = batches();
        if together {
            log.append(&batches).expect("appends");
        } else {
            for one in &batches {
                log.append(std::slice::from_ref(one)).expect("appends");
            }
        }
        if checkpoint {
            dir.checkpoint().expect("checkpoints");
        }
        let check = |log: &Log| {
            assert_eq!((bases(log), log.log_end()), (vec![0, FAR, 3 * FAR], 3 * FAR + 1));
            let reader = log.reader();
            assert_eq!(read_all(&reader, 0, 60), bytes(&batches));
            assert_eq!(read_all(&reader, 100, 1000), bytes(&batches[3..]), "reads from within the gap");
        };
        check(&log);
        let (dir, mut log) = again(&files, (dir, log));
        check(&log);
        log.flush().expect("syncs");
        dir.checkpoint().expect("checkpoints");
        drop((log, dir));
        let (_dir, mut log, _) = files.reopen(options(), &LogConfig::default());
        check(&log);
        log.advance_log_start(FAR + 1, b"").expect("moves");
        assert_eq!(log.delete_below_start().expect("deletes").segments, 1);
        assert_eq!(read_all(&log.reader(), FAR + 1, 1000), bytes(&batches[4..]));
    }
}

#[test]
fn closes_when_a_file_before_a_far_gap_is_gone() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.append(&batches()).expect("appends");
    log.flush().expect("syncs");
    dir.checkpoint().expect("checkpoints");
    let (dir, log) = again(&files, (dir, log));
    assert_eq!(log.loss(), None);
    drop((log, dir));
    fs::remove_file(file(&files, FAR)).expect("removes");
    let (_dir, log, _) = files.reopen(options(), &LogConfig::default());
    assert!(log.is_closed());
}

/// The segment after the gap is removed as a whole, because its base offset is beyond the new log end.
#[test]
fn truncates_within_a_gap() {
    for to in [3, 100, FAR, FAR + 1, 2 * FAR, 3 * FAR] {
        let files = TestDir::new();
        let (dir, mut log) = create(&files);
        let batches = batches();
        log.append(&batches).expect("appends");
        dir.checkpoint().expect("checkpoints");
        log.truncate_to(to).expect("truncates");
        let mut left: Vec<StampedBatch> =
            batches.into_iter().take_while(|batch| batch.header.base_offset < to).collect();
        log.flush().expect("syncs");
        dir.checkpoint().expect("checkpoints");
        let (dir, mut log) = again(&files, (dir, log));
        assert_eq!((log.log_end(), read_all(&log.reader(), 0, 1000)), (to, bytes(&left)), "cut to {to}");
        for next in [to, to + 1] {
            left.push(simple(next, 70));
            log.append(&left[left.len() - 1..]).expect("appends");
        }
        let (_dir, log) = again(&files, (dir, log));
        assert_eq!((log.log_end(), read_all(&log.reader(), 0, 1000)), (to + 2, bytes(&left)), "cut to {to}");
    }
}

/// Another leader's log can have batches where the first leader's log had a gap.
#[test]
fn replaces_an_empty_segment_when_offsets_are_lower() {
    for checkpoint in [true, false] {
        let files = TestDir::new();
        let (dir, mut log) = create(&files);
        log.append(&batches()[..3]).expect("appends");
        fs::create_dir(file(&files, FAR)).expect("creates");
        let refused = log.append(&batches()[3..4]).expect_err("there is a directory in the way");
        assert!(matches!(refused, StorageError::Io { .. }), "{refused}");
        // A full disk leaves an empty file.
        fs::remove_dir(file(&files, FAR)).expect("removes");
        fs::write(file(&files, FAR), b"").expect("writes");
        if checkpoint {
            dir.checkpoint().expect("checkpoints");
        }
        // The segment could hold the last offset of this batch, but not its first one.
        let mut builder = ottla_records::BatchBuilder::new(FAR - 1);
        builder.append(0, None, None, &[]);
        builder.append(0, None, None, &[]);
        let across = ottla_records::Batch::parse(&builder.build(), 0).expect("parses").stamped();
        let mut expected = batches()[..3].to_vec();
        expected.extend([across, simple(FAR + 1, 10)]);
        log.append(&expected[3..]).expect("appends");
        assert_eq!(bases(&log), [0, FAR - 1]);
        assert!(!file(&files, FAR).exists());
        let (_dir, log) = again(&files, (dir, log));
        assert_eq!((log.log_end(), read_all(&log.reader(), 0, 1000)), (FAR + 2, bytes(&expected)));
    }
}
