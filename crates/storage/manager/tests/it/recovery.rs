//! Recovery after crashes, corruption and lost files.

use std::{fs, os::unix::fs::FileExt, path::Path, sync::Arc};

use bytes::Bytes;
use ottla_records::{BatchHeader, Codec, Producer, StampedBatch};
use ottla_storage::{CollectingLoader, DirOptions, LoadReport, Log, LogConfig, LogDir, StorageError};
use ottla_types::{Clock, Offset, TopicId, TopicPartition};

use crate::size::sized;
use crate::support::{
    self, Loaded, StoppedClock, TestDir, batch, load, partition, read_all, simple, topic_id,
};

const SEGMENT: &str = "topic-0/00000000000000000000.log";

fn options() -> DirOptions {
    DirOptions { recovery_threads: 1, ..DirOptions::default() }
}

fn create(files: &TestDir) -> (LogDir, Log) {
    let dir = files.open(options());
    let log = dir.create_log(&partition(), topic_id(), Arc::default()).expect("creates");
    (dir, log)
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("creates");
    for entry in fs::read_dir(from).expect("lists") {
        let entry = entry.expect("lists");
        if entry.file_type().expect("has a type").is_dir() {
            copy(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).expect("copies");
        }
    }
}

/// Creates a log directory as a killed process leaves it: five batches, the first three of them in a
/// checkpoint.
fn killed() -> (TestDir, Vec<StampedBatch>) {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    let batches: Vec<StampedBatch> =
        (0..5).map(|i| simple(i, 20 + usize::try_from(i).expect("small"))).collect();
    log.append(&batches[..3]).expect("appends");
    dir.checkpoint().expect("checkpoints");
    log.append(&batches[3..]).expect("appends");
    drop((log, dir));
    (files, batches)
}

fn open_copy(
    original: &TestDir,
    corruption: impl FnOnce(&Path),
) -> (tempfile::TempDir, LogDir, Log, LoadReport) {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    copy(original.path(), temporary.path());
    corruption(&temporary.path().join(SEGMENT));
    let clock: Arc<dyn Clock> = Arc::new(StoppedClock::default());
    let dir = LogDir::open(temporary.path(), options(), clock).expect("opens");
    let collect = CollectingLoader::new(LogConfig::default());
    let report = dir.load(&collect).expect("loads");
    let log = collect.into_logs().remove(0);
    (temporary, dir, log, report)
}

/// The leader of epoch 3 loses its leadership without having written anything, and then fetches missing
/// batches of epoch 2 from the next leader. If its epoch cache still said that epoch 3 begins before these
/// batches, a follower would truncate committed records.
#[test]
fn drops_an_empty_epoch_when_an_older_one_continues() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    let of_epoch_2 = |base| batch(base, 2, &[0], b"value", Producer::NONE, Codec::None).stamped();
    log.append(&[of_epoch_2(0)]).expect("appends");
    log.assign_epoch(3, 1);
    dir.checkpoint().expect("checkpoints");
    log.truncate_to(1).expect("has nothing to cut");
    log.append(&[of_epoch_2(1), of_epoch_2(2)]).expect("appends");
    assert_eq!(log.epochs(), [(2, 0)]);
    drop((log, dir));
    let (_dir, log, _) = files.reopen(options(), &LogConfig::default());
    assert_eq!((log.log_end(), log.epochs()), (3, vec![(2, 0)]));
}

#[test]
fn truncates_a_torn_tail_to_whole_batches() {
    let (files, batches) = killed();
    let ends: Vec<usize> = batches
        .iter()
        .scan(0, |end, batch| {
            *end += batch.size_in_bytes();
            Some(*end)
        })
        .collect();
    // The short version of this test truncates only at every fifth byte, and next to the ends of batches.
    let step = sized(5, 1);
    let is_tested = |cut: &usize| cut.is_multiple_of(step) || ends.iter().any(|end| end.abs_diff(*cut) <= 1);
    for cut in (ends[1]..=ends[4]).filter(is_tested) {
        let (_temporary, dir, mut log, report) = open_copy(&files, |segment| {
            fs::File::options().write(true).open(segment).expect("opens").set_len(cut as u64).expect("cuts");
        });
        let whole = ends.iter().filter(|&&end| end <= cut).count();
        assert_eq!(log.log_end(), whole as Offset, "cut at {cut}");
        assert_eq!(report.truncated_bytes, (cut - ends[..whole].last().copied().unwrap_or(0)) as u64);
        let expected: Vec<u8> = batches[..whole].iter().flat_map(|batch| batch.to_bytes().to_vec()).collect();
        assert_eq!(read_all(&log.reader(), 0, 1 << 20), expected);
        log.append(&[simple(log.log_end(), 5)]).expect("goes on");
        assert_eq!(log.log_end(), whole as Offset + 1);
        drop(dir);
    }
}

#[test]
fn truncates_at_a_flipped_bit() {
    let (files, batches) = killed();
    let before: usize = batches[..4].iter().map(StampedBatch::size_in_bytes).sum();
    for at in 0..batches[4].size_in_bytes() {
        let (_temporary, _dir, log, _) = open_copy(&files, |segment| {
            let mut bytes = fs::read(segment).expect("reads");
            bytes[before + at] ^= 0x10;
            fs::write(segment, bytes).expect("writes");
        });
        // Only a later batch could confirm the base offset, whereas the checksum confirms the length and the
        // format version.
        if at >= 8 {
            assert_eq!(log.log_end(), if at <= 16 { 5 } else { 4 }, "byte {at}");
        }
        let read = read_all(&log.reader(), 0, 1 << 20);
        let expected: Vec<u8> = batches[..4].iter().flat_map(|batch| batch.to_bytes().to_vec()).collect();
        assert!(read.starts_with(&expected), "byte {at}");
    }
}

#[test]
fn restores_a_header_when_a_batch_follows() {
    let (files, batches) = killed();
    let before: usize = batches[..3].iter().map(StampedBatch::size_in_bytes).sum();
    let healthy = fs::read(files.path().join(SEGMENT)).expect("reads");
    for (at, bits) in (0..17).flat_map(|at| [1, 2, 0x80].map(|bits| (at, bits))) {
        let (temporary, _dir, log, _) = open_copy(&files, |segment| {
            let mut bytes = healthy.clone();
            bytes[before + at] ^= bits;
            fs::write(segment, bytes).expect("writes");
        });
        assert_eq!(read_all(&log.reader(), 0, 1 << 20), healthy, "byte {at}");
        assert_eq!(fs::read(temporary.path().join(SEGMENT)).expect("reads"), healthy, "byte {at}");
    }
}

/// Returns the log directory of a killed process that has appended these batches, and the bytes of its
/// segment. No checkpoint covers the batches.
fn killed_with(batches: &[StampedBatch]) -> (TestDir, Vec<u8>) {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.append(batches).expect("appends");
    drop((log, dir));
    let bytes = fs::read(files.path().join(SEGMENT)).expect("reads");
    (files, bytes)
}

#[test]
fn keeps_the_start_of_an_epoch_when_the_next_batch_is_corrupt() {
    let of = |(base, epoch)| batch(base, epoch, &[1], b"value", Producer::NONE, Codec::None).stamped();
    let (files, healthy) = killed_with(&[(0, 4), (1, 5), (2, 5), (3, 5)].map(of));
    let mut bytes = healthy.clone();
    bytes[healthy.len() / 2 + 15] ^= 1;
    let (_temporary, _dir, log, _) = open_copy(&files, |segment| fs::write(segment, bytes).expect("writes"));
    assert_eq!(read_all(&log.reader(), 0, 1 << 20), healthy);
}

/// These bytes cannot be told apart from a torn batch whose producer has embedded another batch after the end
/// of the compressed stream.
#[test]
fn truncates_a_compressed_batch_when_it_may_hide_another() {
    let compressed = batch(1, 0, &[1], b"value", Producer::NONE, Codec::Gzip).stamped();
    let (files, mut bytes) = killed_with(&[simple(0, 20), compressed, simple(2, 20)]);
    bytes[simple(0, 20).size_in_bytes() + 10] ^= 1;
    let (_temporary, _dir, log, _) = open_copy(&files, |segment| fs::write(segment, bytes).expect("writes"));
    assert_eq!(log.log_end(), 1);
}

/// A corrupt batch counts as torn by a power failure only if it has zeros up to the end of a sector.
#[test]
fn keeps_a_corrupt_batch_when_it_is_not_torn() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    let of_ones = |base| batch(base, 0, &[1], &[1; 2000], Producer::NONE, Codec::None).stamped();
    log.append(&[of_ones(0), of_ones(1), of_ones(2)]).expect("appends");
    drop((log, dir));
    for (zeros, end) in [(3000..3001, 3), (2560..3072, 1), (3000..3072, 1)] {
        let (_temporary, _dir, log, _) = open_copy(&files, |segment| {
            let mut bytes = fs::read(segment).expect("reads");
            bytes[zeros].fill(0);
            fs::write(segment, bytes).expect("writes");
        });
        let corrupt: Vec<_> =
            log.reader().corruption().into_iter().map(|corruption| corruption.offsets.start).collect();
        assert_eq!((log.log_end(), corrupt), (end, if end == 3 { vec![1] } else { vec![] }));
    }
}

#[test]
fn truncates_zeros_and_garbage_behind_the_log() {
    let (files, _) = killed();
    for garbage in [vec![0; 4096], vec![0xff; 100], (0..=255).collect::<Vec<u8>>()] {
        let (_temporary, _dir, log, report) = open_copy(&files, |segment| {
            let mut bytes = fs::read(segment).expect("reads");
            bytes.extend_from_slice(&garbage);
            fs::write(segment, bytes).expect("writes");
        });
        assert_eq!(log.log_end(), 5);
        assert_eq!(report.truncated_bytes, garbage.len() as u64);
    }
}

#[test]
fn removes_segments_behind_corruption() {
    let files = TestDir::new();
    let dir = files.open(options());
    let config = LogConfig { segment_bytes: 300, ..LogConfig::default() };
    let mut log = dir.create_log(&partition(), topic_id(), Arc::new(config)).expect("creates");
    for i in 0..12 {
        log.append(&[simple(i, 50)]).expect("appends");
    }
    let segments = log.reader().segments();
    assert!(segments.len() > 3);
    drop((log, dir));
    fs::remove_dir_all(files.path().join(support::STORE)).expect("removes");
    let corrupt = files.path().join(format!("topic-0/{:020}.log", segments[1].base_offset));
    let mut bytes = fs::read(&corrupt).expect("reads");
    *bytes.last_mut().expect("has bytes") ^= 1;
    fs::write(&corrupt, bytes).expect("writes");
    let (_dir, log, _) = files.reopen(options(), &LogConfig::default());
    assert_eq!(log.reader().segments().len(), 2);
    assert!(log.log_end() < segments[2].base_offset);
}

fn of_producer(base: Offset, sequence: i32) -> StampedBatch {
    let producer = Producer { id: 9, epoch: 0, base_sequence: sequence };
    batch(base, 0, &[1], b"v", producer, Codec::None).stamped()
}

#[test]
fn restores_snapshot_and_later_batches() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.append(&[of_producer(0, 0), of_producer(1, 1)]).expect("appends");
    log.set_producer_snapshot(2, Bytes::from_static(b"two"));
    log.flush().expect("syncs");
    dir.checkpoint().expect("checkpoints");
    log.append(&[of_producer(2, 2)]).expect("appends");
    dir.checkpoint().expect("checkpoints");
    log.append(&[of_producer(3, 3)]).expect("appends");
    drop((log, dir));
    let (dir, log, loaded) = load(&files, options());
    assert_eq!(loaded, Loaded { restored: Some((2, b"two".to_vec())), batches: vec![2, 3], controls: 0 });
    // The log's owner has set no new snapshot, so the loader receives the old one again.
    log.close().expect("closes");
    dir.close(-1).expect("closes");
    let (_dir, _log, loaded) = load(&files, options());
    assert_eq!(loaded.restored, Some((2, b"two".to_vec())));
    assert_eq!(loaded.batches, [2, 3]);
}

#[test]
fn extends_snapshot_while_no_producer_writes() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    for i in 0..50 {
        log.append(&[simple(i, 10)]).expect("appends");
    }
    log.flush().expect("syncs");
    dir.checkpoint().expect("checkpoints");
    log.append(&[simple(50, 10), of_producer(51, 0), simple(52, 10)]).expect("appends");
    drop((log, dir));
    let (_dir, _log, loaded) = load(&files, options());
    assert_eq!(loaded.restored, Some((50, Vec::new())));
    assert_eq!(loaded.batches, [50, 51], "the batch after the last producer is not read again");
}

#[test]
fn replays_every_batch_when_store_is_lost() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    let control = ottla_records::BatchBuilder::new(2).control(true).transactional(true);
    let mut control = control.producer(Producer { id: 9, epoch: 0, base_sequence: -1 });
    control.append(1, Some(&[0, 0, 0, 1]), Some(&[0, 0, 0, 0, 0, 0]), &[]);
    let control = ottla_records::Batch::parse(&control.build(), 0).expect("parses").stamped();
    log.append(&[of_producer(0, 0), simple(1, 10), control]).expect("appends");
    log.set_producer_snapshot(3, Bytes::from_static(b"three"));
    log.close().expect("closes");
    dir.close(-1).expect("closes");
    fs::remove_dir_all(files.path().join(support::STORE)).expect("removes");
    let (dir, log, loaded) = load(&files, options());
    assert_eq!(loaded, Loaded { restored: None, batches: vec![0, 1, 2], controls: 1 });
    assert_eq!(log.epochs(), [(0, 0)]);
    drop((log, dir));

    // The log is replayed from its start if the loader cannot decode the snapshot.
    let (dir, mut log, _) = load(&files, options());
    log.set_producer_snapshot(3, Bytes::from_static(b"not understood"));
    log.close().expect("closes");
    dir.close(-1).expect("closes");
    let (_dir, _log, loaded) = load(&files, options());
    assert_eq!(loaded.batches, [0, 1, 2]);
}

#[test]
fn trusts_only_synced_batches_after_a_power_cut() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.append(&[of_producer(0, 0), of_producer(1, 1)]).expect("appends");
    log.set_producer_snapshot(2, Bytes::from_static(b"two"));
    assert_eq!(log.flush().expect("syncs"), 2);
    log.append(&[of_producer(2, 2), of_producer(3, 3)]).expect("appends");
    log.set_producer_snapshot(4, Bytes::from_static(b"four"));
    dir.checkpoint().expect("checkpoints");
    drop((log, dir));
    // The last two batches never reached the device, but the checkpoint did.
    let segment = files.path().join(SEGMENT);
    let mut bytes = fs::read(&segment).expect("reads");
    let half = bytes.len() / 2;
    bytes[half..].fill(0);
    fs::write(&segment, bytes).expect("writes");
    let (_dir, mut log, loaded) = load(&files, options());
    assert_eq!(log.log_end(), 2);
    assert_eq!(loaded, Loaded { restored: Some((2, b"two".to_vec())), batches: vec![], controls: 0 });
    log.append(&[of_producer(2, 2)]).expect("goes on");
}

#[test]
fn restores_log_start_after_a_kill() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.append(&(0..5).map(|i| simple(i, 10)).collect::<Vec<_>>()).expect("appends");
    log.advance_log_start(3, b"").expect("moves");
    assert!(matches!(log.advance_log_start(9, b""), Err(StorageError::OutOfOrder { .. })));
    drop((log, dir));
    let (_dir, log, _) = files.reopen(options(), &LogConfig::default());
    assert_eq!((log.log_start(), log.log_end()), (3, 5));
}

#[test]
fn takes_over_a_log_start_that_kafka_moved() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.append(&(0..9).map(|i| simple(i, 10)).collect::<Vec<_>>()).expect("appends");
    log.advance_log_start(3, b"").expect("moves");
    log.close().expect("closes");
    dir.close(-1).expect("closes");
    // Simulate another broker with its own marker and its own log start.
    fs::write(files.path().join(".kafka_cleanshutdown.x"), "{\"version\":0,\"brokerEpoch\":9}")
        .expect("writes");
    fs::rename(files.path().join(".kafka_cleanshutdown.x"), files.path().join(".kafka_cleanshutdown"))
        .expect("renames");
    for start in [6, 2] {
        let text = format!("0\n1\ntopic 0 {start}\n");
        fs::write(files.path().join("log-start-offset-checkpoint"), text).expect("writes");
        let (dir, log, _) = files.reopen(options(), &LogConfig::default());
        assert_eq!((log.log_start(), log.log_end()), (start, 9));
        assert!(dir.was_clean());
        drop((log, dir));
        let (dir, log, _) = files.reopen(options(), &LogConfig::default());
        assert_eq!((log.log_start(), log.log_end()), (start, 9));
        drop((log, dir));
        fs::write(files.path().join(".kafka_cleanshutdown"), "").expect("writes");
    }
}

#[test]
fn takes_over_kafkas_log_start_when_the_first_startup_ends_before_loading() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.append(&(0..9).map(|i| simple(i, 10)).collect::<Vec<_>>()).expect("appends");
    log.advance_log_start(3, b"").expect("moves");
    log.close().expect("closes");
    dir.close(-1).expect("closes");
    // Simulates that Kafka has deleted more records, and was then killed.
    fs::remove_file(files.path().join(".kafka_cleanshutdown")).expect("removes");
    fs::write(files.path().join("log-start-offset-checkpoint"), "0\n1\ntopic 0 6\n").expect("writes");
    drop(files.open(options()));
    let (dir, mut log, _) = files.reopen(options(), &LogConfig::default());
    assert_eq!((log.log_start(), log.log_end()), (6, 9));
    // From now on, the store is newer than Kafka's file.
    log.advance_log_start(7, b"").expect("moves");
    drop((log, dir));
    assert_eq!(files.reopen(options(), &LogConfig::default()).1.log_start(), 7);
}

#[test]
fn stays_clean_when_the_broker_does_not_start() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.append(&[simple(0, 10)]).expect("appends");
    log.close().expect("closes");
    dir.close(7).expect("closes");
    for marker in ["", "{\"version\":0,\"brokerEpoch\":7}"] {
        if !marker.is_empty() {
            // Simulates that Kafka has used the directory.
            fs::write(files.path().join(".kafka_cleanshutdown"), marker).expect("writes");
        }
        for _ in 0..2 {
            let dir = files.open(options());
            assert_eq!((dir.was_clean(), dir.previous_broker_epoch()), (true, Some(7)));
            dir.restore_marker().expect("restores");
        }
    }
    let (dir, log, _) = files.reopen(options(), &LogConfig::default());
    assert_eq!((dir.was_clean(), log.log_end()), (true, 1));
}

#[test]
fn creates_empty_log_after_removal() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.append(&[simple(0, 10)]).expect("appends");
    let slice = log.reader().read(0, 100, 1, true).expect("reads");
    dir.checkpoint().expect("checkpoints");
    dir.remove_log(log).expect("removes");
    assert_eq!(support::bytes_of(&slice).len(), simple(0, 10).size_in_bytes());
    let other = "bbbbbbbbbbbbbbbbbbbbbA".parse().expect("an id");
    let log = dir.create_log(&partition(), other, Arc::default()).expect("creates");
    assert_eq!(log.log_end(), 0);
    assert!(matches!(dir.create_log(&partition(), other, Arc::default()), Err(StorageError::Exists { .. })));
    log.close().expect("closes");
    dir.close(-1).expect("closes");
    let names: Vec<_> =
        fs::read_dir(files.path()).expect("lists").map(|e| e.expect("lists").file_name()).collect();
    assert!(!names.iter().any(|name| name.to_string_lossy().ends_with("-delete")), "{names:?}");
    let (_dir, log, _) = files.reopen(options(), &LogConfig::default());
    assert_eq!((log.topic_id(), log.log_end()), (other, 0));
}

#[test]
fn refuses_unformatted_and_locked_directories() {
    let files = TestDir::new();
    let dir = files.open(options());
    let clock = || Arc::clone(&files.clock) as Arc<dyn Clock>;
    assert!(matches!(LogDir::open(files.path(), options(), clock()), Err(StorageError::Locked { .. })));
    drop(dir);
    let empty = tempfile::tempdir().expect("a temporary directory");
    let error = LogDir::open(empty.path(), options(), clock()).expect_err("refused");
    assert!(matches!(error, StorageError::NotFormatted { .. }));
    assert!(error.to_string().contains("format"), "{error}");
}

#[test]
fn verifies_a_segment_that_kafka_wrote_to() {
    let (files, batches) = killed();
    // Kafka appended a batch and rebuilt its index, which our checkpoint does not know.
    let extra = simple(5, 9);
    let (_temporary, _dir, log, report) = open_copy(&files, |segment| {
        let mut bytes = fs::read(segment).expect("reads");
        bytes.extend_from_slice(&extra.to_bytes());
        fs::write(segment, &bytes).expect("writes");
        fs::write(segment.with_extension("index"), b"").expect("writes");
    });
    assert_eq!(log.log_end(), 6);
    let all: usize = batches.iter().map(StampedBatch::size_in_bytes).sum::<usize>() + extra.size_in_bytes();
    assert_eq!(report.checked_bytes, all as u64);
    assert!(!_temporary.path().join("topic-0/00000000000000000000.index").exists());
}

#[test]
fn reports_old_message_formats_without_truncation() {
    let files = TestDir::new();
    let (dir, log) = create(&files);
    drop((log, dir));
    let mut message = vec![0u8; 12 + 22];
    message[11] = 22;
    message[16] = 1;
    fs::write(files.path().join(SEGMENT), message).expect("writes");
    let dir = files.open(options());
    let error = dir.load(&CollectingLoader::default()).expect_err("refused");
    assert!(matches!(error, StorageError::Segment { .. }), "{error}");
}

#[test]
fn rolls_segments_by_time_index_and_offset() {
    let files = TestDir::new();
    let dir = files.open(options());
    let config = LogConfig {
        segment_ms: 1000,
        segment_jitter_ms: 100,
        segment_index_bytes: 24,
        index_interval_bytes: 1000,
        ..LogConfig::default()
    };
    let mut log = dir.create_log(&partition(), topic_id(), Arc::new(config)).expect("creates");
    let at =
        |base, time, size| batch(base, 0, &[time], &vec![0; size], Producer::NONE, Codec::None).stamped();
    let rolls = |log: &mut ottla_storage::Log, batch| {
        let before = log.reader().segment_count();
        log.append(&[batch]).expect("appends");
        log.reader().segment_count() > before
    };
    assert!(!rolls(&mut log, at(0, 5000, 1)));
    assert!(!rolls(&mut log, at(1, 5900, 1)));
    assert!(rolls(&mut log, at(2, 5901, 1)));
    // Records without timestamps roll by the wall clock.
    assert!(rolls(&mut log, at(3, 9000, 1)));
    log.update_config(Arc::new(LogConfig { segment_ms: i64::MAX, ..(**log.config()).clone() }));
    assert!(!rolls(&mut log, at(4, 9000, 5000)));
    assert!(rolls(&mut log, at(5, 9000, 1)), "three index entries do not fit");
    let far = 5 + i64::from(i32::MAX);
    assert!(!rolls(&mut log, at(far, 9000, 1)));
    assert!(rolls(&mut log, at(far + 1, 9000, 1)));
    assert_eq!(log.reader().segments().last().map(|segment| segment.base_offset), Some(far + 1));
}

#[test]
fn loads_many_logs_on_several_threads() {
    let files = TestDir::new();
    let dir = files.open(DirOptions { max_open_files: 8, ..DirOptions::default() });
    let mut logs: Vec<Log> = (0..100)
        .map(|i| {
            dir.create_log(&TopicPartition::new("many", i), topic_id(), Arc::default()).expect("creates")
        })
        .collect();
    for log in &mut logs {
        log.append(&[simple(0, 100)]).expect("appends");
        log.flush().expect("syncs");
        log.set_high_watermark(1);
    }
    assert_eq!(dir.dirty().len(), 100);
    assert_eq!(dir.checkpoint().expect("checkpoints"), 100);
    assert_eq!(dir.checkpoint().expect("checkpoints"), 0);
    dir.write_kafka_checkpoints().expect("writes");
    drop((logs, dir));
    let dir = files.open(DirOptions { recovery_threads: 4, ..DirOptions::default() });
    let collect = CollectingLoader::default();
    let report = dir.load(&collect).expect("loads");
    assert_eq!(report, LoadReport { logs: 100, ..LoadReport::default() });
    let logs = collect.into_logs();
    assert!(logs.iter().all(|log| log.log_end() == 1 && log.checkpointed_high_watermark() == Some(1)));
}

/// If some epoch files cannot be written, they must stay pending, and the other logs must get theirs.
#[test]
fn retries_only_the_epoch_files_that_failed() {
    let files = TestDir::new();
    let dir = files.open(options());
    let mut logs: Vec<Log> = (0..4)
        .map(|n| dir.create_log(&TopicPartition::new("topic", n), topic_id(), Arc::default()))
        .collect::<Result<_, _>>()
        .expect("creates");
    for log in &mut logs {
        log.append(&[simple(0, 20)]).expect("appends");
    }
    let path = |n: i32, name: &str| files.path().join(format!("topic-{n}/leader-epoch-checkpoint{name}"));
    let written = || (0..4).map(|n| path(n, "").exists()).collect::<Vec<_>>();
    let refused = [0, 2];
    for n in refused {
        fs::create_dir(path(n, ".tmp")).expect("creates");
    }
    let error = dir.checkpoint().expect_err("there are directories in the way");
    assert!(error.to_string().contains("topic-0"), "the first: {error}");
    assert_eq!(written(), [false, true, false, true]);
    for n in refused {
        fs::remove_dir(path(n, ".tmp")).expect("removes");
    }
    assert_eq!(dir.checkpoint().expect("checkpoints"), 2);
    assert_eq!(written(), [true; 4]);
}

#[test]
fn serves_large_batches_without_copying_payloads() {
    // Reads return the stamped header and the original payload.
    let files = TestDir::new();
    let (_dir, mut log) = create(&files);
    let big = simple(0, 100_000);
    let pin = ottla_storage::BufferPin::new(big.payload.len());
    log.append_pinned(std::slice::from_ref(&big), &pin).expect("appends");
    let slice = log.reader().read(0, 1, 1, true).expect("reads");
    assert_eq!(slice.parts.len(), 2);
    assert_eq!(slice.parts[0].len(), BatchHeader::LEN);
    assert_eq!(support::bytes_of(&slice), big.to_bytes());
    assert!(log.reader().read(0, 1, 1, false).expect("reads").is_empty());
}

#[test]
fn removes_an_interrupted_creation_but_no_offsets() {
    let files = TestDir::new();
    let (dir, log) = create(&files);
    drop((log, dir));
    let metadata = files.path().join("topic-0/partition.metadata");
    fs::write(&metadata, "").expect("writes");
    let dir = files.open(options());
    let log = dir.create_log(&partition(), topic_id(), Arc::default()).expect("reuses the directory");
    drop((log, dir));
    fs::write(&metadata, "").expect("writes");
    let dir = files.open(options());
    let collect = CollectingLoader::new(LogConfig::default());
    assert_eq!(dir.load(&collect).expect("loads").logs, 0);
    assert!(collect.into_logs().is_empty() && !files.path().join("topic-0").exists());

    // This log is empty, but it does not begin at offset 0.
    let mut log = dir.create_log(&partition(), topic_id(), Arc::default()).expect("creates");
    log.append(&[simple(0, 10)]).expect("appends");
    log.advance_log_start(1, b"").expect("advances");
    drop((log, dir));
    fs::remove_file(files.path().join(SEGMENT)).expect("removes");
    fs::remove_file(&metadata).expect("removes");
    let (_dir, mut log, _) = files.reopen(options(), &LogConfig::default());
    assert_eq!((log.topic_id(), log.log_start(), log.log_end()), (TopicId::ZERO, 1, 1));
    log.adopt(topic_id()).expect("adopts");
    log.adopt(TopicId::METADATA).expect("ignores a second adoption");
    assert_eq!((log.topic_id(), log.reader().topic_id()), (topic_id(), topic_id()));
}

#[test]
fn keeps_a_stray_log_closed() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.append(&[simple(0, 10)]).expect("appends");
    let kept = dir.stray_log(log).expect("renames");
    assert!(kept.to_string_lossy().ends_with("-stray") && kept.join("partition.metadata").exists());
    let log = dir.create_log(&partition(), topic_id(), Arc::default()).expect("the name is free");
    log.close().expect("closes");
    dir.close(-1).expect("closes");
    let (dir, log, _) = files.reopen(options(), &LogConfig::default());
    assert_eq!(log.log_end(), 0);
    assert!(kept.exists());

    // The operator renames it back.
    drop((log, dir));
    fs::remove_dir_all(files.path().join("topic-0")).expect("removes");
    fs::rename(&kept, files.path().join("topic-0")).expect("renames");
    let (_dir, log, _) = files.reopen(options(), &LogConfig::default());
    assert_eq!((log.topic_id(), log.log_end()), (topic_id(), 1));
}

/// A description of one kind of corruption, and a function that causes it.
type Corruption = (&'static str, fn(&Path));

/// The kinds of corruption after which RocksDB cannot open a store.
fn store_corruptions() -> [Corruption; 5] {
    fn named(store: &Path, prefix: &str) -> Vec<std::path::PathBuf> {
        let entries = fs::read_dir(store).expect("lists").map(|entry| entry.expect("lists").path());
        entries
            .filter(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix)))
            .collect()
    }
    [
        ("CURRENT is garbage", |store| fs::write(store.join("CURRENT"), b"no manifest").expect("writes")),
        ("CURRENT is missing", |store| fs::remove_file(store.join("CURRENT")).expect("removes")),
        ("CURRENT is empty", |store| fs::write(store.join("CURRENT"), b"").expect("writes")),
        ("the manifest is garbage", |store| {
            named(store, "MANIFEST").iter().for_each(|path| fs::write(path, [0x5a; 400]).expect("writes"));
        }),
        ("the manifest is missing", |store| {
            named(store, "MANIFEST").iter().for_each(|path| fs::remove_file(path).expect("removes"));
        }),
    ]
}

fn set_aside(dir: &Path) -> usize {
    let names = fs::read_dir(dir).expect("lists").map(|entry| entry.expect("lists").file_name());
    names.filter(|name| name.to_string_lossy().contains(".damaged-")).count()
}

#[test]
fn replaces_a_store_that_cannot_be_opened() {
    let (original, batches) = killed();
    for (what, corruption) in store_corruptions() {
        let (temporary, dir, mut log, _) = open_copy(&original, |segment| {
            let dir = segment.parent().and_then(Path::parent).expect("in a dir");
            corruption(&dir.join(support::STORE));
        });
        assert_eq!(set_aside(temporary.path()), 1, "{what}");
        let expected: Vec<u8> = batches.iter().flat_map(|batch| batch.to_bytes().to_vec()).collect();
        assert_eq!(read_all(&log.reader(), 0, 1 << 20), expected, "{what}");
        log.append(&[simple(5, 9)]).expect("appends");
        dir.checkpoint().expect("checkpoints");
        drop((log, dir));
        // The new store works like any other.
        let clock: Arc<dyn Clock> = Arc::new(StoppedClock::default());
        let dir = LogDir::open(temporary.path(), options(), clock).expect("opens again");
        let collect = CollectingLoader::new(LogConfig::default());
        dir.load(&collect).expect("loads");
        assert_eq!(collect.into_logs()[0].log_end(), 6, "{what}");
        assert_eq!(set_aside(temporary.path()), 1, "{what}");
    }
}

#[test]
fn replaces_a_store_with_a_lost_table() {
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    log.append(&[simple(0, 9)]).expect("appends");
    dir.checkpoint().expect("checkpoints");
    // Write enough data for RocksDB to create tables.
    for round in 0..40u8 {
        let mut changes = dir.store().changes();
        for key in 0..8u8 {
            changes.put(ottla_storage::Family::Raft, &[b'x', round, key], &[round ^ key; 64 << 10]);
        }
        changes.commit_synced().expect("writes");
    }
    dir.store().quiesce();
    drop((log, dir));
    let store = files.path().join(support::STORE);
    let entries = fs::read_dir(&store).expect("lists").map(|entry| entry.expect("lists").path());
    let tables: Vec<_> = entries.filter(|path| path.extension().is_some_and(|kind| kind == "sst")).collect();
    assert!(!tables.is_empty(), "a table was written");
    tables.iter().for_each(|path| fs::remove_file(path).expect("removes"));
    let (_dir, log, _) = files.reopen(options(), &LogConfig::default());
    assert_eq!((log.log_end(), set_aside(files.path())), (1, 1));
}

#[test]
fn replaces_a_store_when_a_table_has_a_flipped_bit() {
    for family in [ottla_storage::Family::Raft, ottla_storage::Family::Index] {
        let files = TestDir::new();
        let (dir, mut log) = create(&files);
        log.append(&[simple(0, 9)]).expect("appends");
        let mut changes = dir.store().changes();
        changes.put(family, b"x", &[7; 64 << 10]);
        changes.commit_synced().expect("writes");
        drop((log, dir));
        // The next startup writes the tables.
        drop(files.reopen(options(), &LogConfig::default()));
        let entries = fs::read_dir(files.path().join(support::STORE)).expect("lists");
        let tables = entries.map(|entry| entry.expect("lists").path());
        let tables = tables.filter(|path| path.extension().is_some_and(|kind| kind == "sst"));
        let table = tables.max_by_key(|path| fs::metadata(path).expect("exists").len()).expect("a table");
        let file = fs::File::options().write(true).open(table).expect("opens");
        file.write_all_at(&[6], 32 << 10).expect("writes");
        let (_dir, log, _) = files.reopen(options(), &LogConfig::default());
        assert_eq!((log.log_end(), set_aside(files.path())), (1, 1), "{family:?}");
    }
}

/// Each startup adds a table, so RocksDB runs a compaction during some of them.
#[test]
fn keeps_a_store_when_a_compaction_deletes_tables() {
    let files = TestDir::new();
    drop(create(&files));
    for _ in 0..40 {
        let (dir, _, _) = files.reopen(options(), &LogConfig::default());
        dir.checkpoint().expect("checkpoints");
    }
    assert_eq!(set_aside(files.path()), 0);
}

#[test]
fn keeps_a_store_when_the_system_refuses_to_open_it() {
    let (original, _) = killed();
    let store = original.path().join(support::STORE);
    // With a directory in place of the lock file, RocksDB cannot open the store although its files are
    // intact.
    fs::remove_file(store.join("LOCK")).expect("removes");
    fs::create_dir(store.join("LOCK")).expect("creates");
    let clock: Arc<dyn Clock> = Arc::new(StoppedClock::default());
    let refused = LogDir::open(original.path(), options(), clock);
    assert!(matches!(refused, Err(StorageError::Store { .. })));
    assert_eq!(set_aside(original.path()), 0);
}

/// The corrupt length field covers many later batches, and reading them all could exhaust the memory.
#[test]
fn finds_corrupt_length_when_searching_a_timestamp() {
    let files = TestDir::new();
    let (_dir, mut log) = create(&files);
    let batches: Vec<StampedBatch> = (0..400).map(|offset| simple(offset, 1000)).collect();
    log.append(&batches).expect("appends");
    let file = fs::File::options().write(true).open(files.path().join(SEGMENT)).expect("opens");
    file.write_all_at(&300_000_u32.to_be_bytes(), 8).expect("writes");
    let found = log.reader().find_by_timestamp(0, &mut |_| true);
    let Err(StorageError::Segment { position: 0, what, .. }) = found else { panic!("found {found:?}") };
    assert!(what.starts_with("a batch is corrupt"), "{what}");
}

/// A follower can get several batches in one fetch that its leader has appended one at a time.
#[test]
fn rolls_between_the_batches_of_one_append_when_the_index_is_full() {
    let files = TestDir::new();
    let dir = files.open(options());
    let config = LogConfig { segment_index_bytes: 12, index_interval_bytes: 1, ..LogConfig::default() };
    let mut log = dir.create_log(&partition(), topic_id(), Arc::new(config)).expect("creates");
    log.append(&[0, 1, 2].map(|offset| simple(offset, 10))).expect("appends");
    assert_eq!(log.reader().segment_count(), 3);
}
