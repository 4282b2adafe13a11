//! A log directory on a full disk. Each test runs on a small tmpfs in its own mount namespace.

#[path = "it/support/mod.rs"]
mod support;

use std::{fs, os::unix::fs::FileExt, path::Path, process::Command, sync::Arc};

use ottla_records::{Codec, Producer, StampedBatch};
use ottla_storage::{
    CollectingLoader, DirOptions, Family, IoThrottle, Log, LogConfig, LogDir, SegmentRewrite, StorageError,
};
use ottla_storage_core::recovery::LogLoss;
use ottla_types::{SystemClock, TopicPartition};
use support::{TestDir, batch, meta, partition, read_all, simple, topic_id};

/// Environment variable with the path of the full disk. It is absent in an ordinary test run.
const DISK: &str = "OTTLA_STORAGE_FULL_DISK";

/// Runs one test of this file again, with a disk of `megabytes` MB.
/// The names of the callers end with `_a_small_disk`, so that `scripts/test` can skip them if user namespaces
/// are unavailable.
fn on_a_small_disk(test: &str, megabytes: u32) {
    let files = TestDir::new();
    let script = format!("mount -t tmpfs -o size={megabytes}m tmpfs \"$0\" && exec \"$@\"");
    let ran = Command::new("unshare")
        .args(["--map-root-user", "--mount", "sh", "-c", &script])
        .arg(files.path())
        .arg(std::env::current_exe().expect("this test"))
        .args(["--exact", test, "--nocapture"])
        .env(DISK, files.path())
        .output()
        .expect("unshare is installed");
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
}

#[test]
fn goes_on_after_filling_a_small_disk() {
    on_a_small_disk("child_fills_the_disk", 24);
}

fn open(path: &Path) -> LogDir {
    LogDir::open(path, DirOptions::default(), Arc::new(SystemClock::new())).expect("opens")
}

fn full(done: Result<impl std::fmt::Debug, StorageError>) -> bool {
    done.is_err_and(|error| error.is_disk_full() && error.is_temporary())
}

/// Appends until the disk is full.
fn fill(log: &mut Log) {
    while log.append(&[simple(log.log_end(), 100_000)]).is_ok() {}
    while log.append(&[simple(log.log_end(), 100)]).is_ok() {}
}

/// Runs in the child process.
#[test]
fn child_fills_the_disk() {
    let Some(path) = std::env::var_os(DISK) else { return };
    let path = Path::new(&path);
    meta().format(path).expect("formats");
    let dir = open(path);
    dir.fill_reserve().expect("reserves");
    let config = LogConfig { segment_bytes: 1 << 20, ..LogConfig::default() };
    let mut log = dir.create_log(&partition(), topic_id(), Arc::new(config.clone())).expect("creates");
    fill(&mut log);
    let end = log.log_end();
    assert!(full(log.append(&[simple(end, 10_000)])));
    let oldest = |log: &Log| log.reader().sealed_segments(log.log_end())[..2].to_vec();
    let compaction = |log: &Log| SegmentRewrite::begin(&oldest(log), 4096);
    assert!(full(compaction(&log)));
    SegmentRewrite::begin(&oldest(&log)[..1], 4096).expect("one segment may shrink to nothing");

    // Deletions still work.
    dir.free_reserve().expect("frees");
    let bytes = read_all(&log.reader(), 0, 1 << 20);
    let segments = log.reader().segments();
    log.advance_log_start(segments[segments.len() / 2].base_offset, b"").expect("moves");
    assert!(log.delete_below_start().expect("deletes").bytes > 5 << 20);
    dir.checkpoint().expect("checkpoints");
    let left = read_all(&log.reader(), log.log_start(), 1 << 20);
    assert!(bytes.ends_with(&left), "lost records");
    dir.fill_reserve().expect("reserves");
    log.append(&[simple(end, 100_000)]).expect("there is room");
    compaction(&log).expect("there is room");

    // Startup works too, even if other files have filled the disk in the meantime.
    fill(&mut log);
    let end = log.log_end();
    drop((log, dir));
    fill_with_zeros(path);
    let collect = CollectingLoader::new(config);
    open(path).load(&collect).expect("loads");
    assert_eq!(collect.into_logs()[0].log_end(), end);
}

#[test]
fn stops_cleanly_without_its_reserve_on_a_small_disk() {
    on_a_small_disk("child_stops_without_its_reserve", 64);
}

/// Runs in the child process.
#[test]
fn child_stops_without_its_reserve() {
    let Some(path) = std::env::var_os(DISK) else { return };
    let path = Path::new(&path);
    meta().format(path).expect("formats");
    drop(open(path));
    fs::write(path.join("room"), vec![0; 2_500_000]).expect("writes");
    fill_with_zeros(path);
    fs::remove_file(path.join("room")).expect("removes");
    let dir = open(path);
    assert!(dir.space().expect("measures").1 > 2_000_000, "the store has taken the last free space");
    fill_with_zeros(path);
    let mut changes = dir.store().changes();
    changes.put(Family::Raft, b"refused", &[7; 50_000]);
    assert!(full(changes.commit()));
    dir.close(7).expect("closes");
    fs::remove_file(path.join("other")).expect("removes");
    assert!(open(path).was_clean());
}

#[test]
fn compaction_leaves_room_on_a_small_disk() {
    on_a_small_disk("child_compacts_until_the_disk_is_nearly_full", 64);
}

/// Runs in the child process.
#[test]
fn child_compacts_until_the_disk_is_nearly_full() {
    struct NoPauses;
    impl IoThrottle for NoPauses {
        type Error = StorageError;

        fn next_bytes(&self) -> usize {
            1 << 20
        }

        fn on_transferred(&self, _: usize) -> Result<(), StorageError> {
            Ok(())
        }
    }
    let Some(path) = std::env::var_os(DISK) else { return };
    let path = Path::new(&path);
    meta().format(path).expect("formats");
    let dir = open(path);
    let mut log = dir.create_log(&partition(), topic_id(), Arc::default()).expect("creates");
    let batches: Vec<StampedBatch> = (0..400).map(|offset| simple(offset, 100_000)).collect();
    log.append(&batches).expect("appends");
    log.roll().expect("rolls");
    let mut new = SegmentRewrite::begin(&log.reader().sealed_segments(1), 4096).expect("most batches may go");
    assert!(full(batches.iter().try_for_each(|batch| {
        new.add(&NoPauses, |out| {
            out.extend_from_slice(&batch.to_bytes());
            Ok(Some(batch.header))
        })
    })));
    assert!(dir.space().expect("measures").1 > dir.reserve_size().expect("measures") / 2);
}

#[test]
fn store_goes_on_after_filling_a_small_disk() {
    on_a_small_disk("child_fills_the_disk_of_the_store", 24);
}

/// Runs in the child process.
#[test]
fn child_fills_the_disk_of_the_store() {
    let Some(path) = std::env::var_os(DISK) else { return };
    let path = Path::new(&path);
    meta().format(path).expect("formats");
    let dir = open(path);
    let write = |number: u32| {
        let mut changes = dir.store().changes();
        changes.put(Family::Raft, &number.to_be_bytes(), &[7; 50_000]);
        changes.commit_synced()
    };
    let read = |number: u32| dir.store().get(Family::Raft, &number.to_be_bytes()).expect("reads").is_some();
    for round in 0..3 {
        fill_with_zeros(path);
        let from = round * 10_000;
        let end = (from..).find(|number| full(write(*number))).expect("the disk is full");
        assert!(full(write(end)), "refuses writes while the disk is full");
        assert!((from..end).all(read), "reads go on");
        fs::remove_file(path.join("other")).expect("removes");
        write(end).expect("there is room");
        assert!((from..=end).all(read), "lost an acknowledged write");
    }
}

#[test]
fn store_syncs_beside_a_write_that_fills_a_small_disk() {
    on_a_small_disk("child_syncs_while_a_write_fails", 24);
}

/// Runs in the child process. Debian's RocksDB is built with assertions, which used to abort the process
/// (OT-7).
#[test]
fn child_syncs_while_a_write_fails() {
    let Some(path) = std::env::var_os(DISK) else { return };
    let path = Path::new(&path);
    meta().format(path).expect("formats");
    let dir = open(path);
    let write = || {
        let mut changes = dir.store().changes();
        changes.put(Family::Raft, b"key", &[7; 50_000]);
        changes.commit()
    };
    for _ in 0..20 {
        write().expect("there is room");
        fill_with_zeros(path);
        std::thread::scope(|threads| {
            let writer = threads.spawn(|| while !full(write()) {});
            while !writer.is_finished() {
                let synced = dir.store().sync();
                assert!(synced.is_ok() || full(synced));
            }
        });
        fs::remove_file(path.join("other")).expect("removes");
    }
}

/// Fills the disk with another file.
fn fill_with_zeros(path: &Path) {
    let other = fs::File::create(path.join("other")).expect("creates");
    (0..).take_while(|at| other.write_all_at(&[1; 4096], at * 4096).is_ok()).for_each(drop);
}

#[test]
fn truncates_all_or_nothing_after_filling_a_small_disk() {
    on_a_small_disk("child_truncates_on_a_full_disk", 64);
}

/// Runs in the child process.
#[test]
fn child_truncates_on_a_full_disk() {
    let Some(path) = std::env::var_os(DISK) else { return };
    let path = Path::new(&path);
    meta().format(path).expect("formats");
    let dir = open(path);
    let mut log = dir.create_log(&partition(), topic_id(), Arc::default()).expect("creates");
    let of_epoch = |epoch: i32| batch(epoch.into(), epoch, &[0], b"value", Producer::NONE, Codec::None);
    let batches: Vec<StampedBatch> = (0..20).map(|epoch| of_epoch(epoch).stamped()).collect();
    log.append(&batches).expect("appends");
    dir.checkpoint().expect("checkpoints");
    let bytes = read_all(&log.reader(), 0, 1 << 20);
    let epochs = log.epochs();

    fill_with_zeros(path);
    // The store has allocated some space in advance.
    let fill_store = |number: u32| {
        let mut changes = dir.store().changes();
        changes.put(Family::Raft, &number.to_be_bytes(), &[7; 50_000]);
        changes.commit_synced()
    };
    (0..).find(|number| full(fill_store(*number))).expect("the disk is full");
    assert!(full(log.truncate_to(15)));
    assert!(full(log.truncate_fully_and_start_at(50)));
    assert_eq!((log.log_start(), log.log_end(), log.epochs()), (0, 20, epochs));
    assert!(read_all(&log.reader(), 0, 1 << 20) == bytes);
    let other = TopicPartition::new("other", 0);
    assert!(full(dir.create_log(&other, topic_id(), Arc::default())));
    assert!(full(dir.create_future(&other, topic_id(), Arc::default())));
    let mut names = fs::read_dir(path).expect("lists").map(|entry| entry.expect("lists").file_name());
    assert!(!names.any(|name| name.to_string_lossy().starts_with("other-")), "left a directory behind");

    fs::remove_file(path.join("other")).expect("removes");
    log.truncate_to(15).expect("there is room");
    log.append(&[batch(15, 30, &[0], b"new", Producer::NONE, Codec::None).stamped()]).expect("appends");
    let bytes = read_all(&log.reader(), 0, 1 << 20);
    let epochs = log.epochs();
    drop((log, dir));
    let collect = CollectingLoader::new(LogConfig::default());
    open(path).load(&collect).expect("loads");
    let log = &collect.into_logs()[0];
    assert_eq!((log.log_end(), log.epochs()), (16, epochs));
    assert!(read_all(&log.reader(), 0, 1 << 20) == bytes);
}

#[test]
fn opens_no_log_without_storing_its_loss_on_a_small_disk() {
    on_a_small_disk("child_finds_a_loss_on_a_full_disk", 24);
}

/// Runs in the child process.
#[test]
fn child_finds_a_loss_on_a_full_disk() {
    let Some(path) = std::env::var_os(DISK) else { return };
    let path = Path::new(&path);
    meta().format(path).expect("formats");
    let dir = open(path);
    let config = LogConfig { segment_bytes: 4000, ..LogConfig::default() };
    let mut log = dir.create_log(&partition(), topic_id(), Arc::new(config)).expect("creates");
    log.append(&(0..10).map(|offset| simple(offset, 1000)).collect::<Vec<_>>()).expect("appends");
    log.close().expect("closes");
    dir.close(7).expect("closes");
    // Without the store, recovery has no stale checkpoint to replace, so storing the loss is the only write
    // that it needs.
    fs::remove_dir_all(path.join(support::STORE)).expect("removes");
    fs::remove_file(path.join("topic-0/00000000000000000000.log")).expect("removes");

    let dir = open(path);
    fill_with_zeros(path);
    let write = || {
        let mut changes = dir.store().changes();
        changes.put(Family::Raft, b"filler", &[7; 50_000]);
        changes.commit_synced()
    };
    while !full(write()) {}
    let collect = CollectingLoader::new(LogConfig::default());
    assert!(full(dir.load(&collect).map(drop)));
    drop(dir);
    fs::remove_file(path.join("other")).expect("removes");
    open(path).load(&collect).expect("loads");
    assert_eq!(collect.into_logs()[0].loss(), Some(LogLoss::Start { former_start: 0 }));
}

#[test]
fn lowers_the_high_watermark_after_filling_a_small_disk() {
    on_a_small_disk("child_lowers_the_high_watermark", 64);
}

/// Runs in the child process.
#[test]
fn child_lowers_the_high_watermark() {
    let Some(path) = std::env::var_os(DISK) else { return };
    let path = Path::new(&path);
    meta().format(path).expect("formats");
    let dir = open(path);
    let mut log = dir.create_log(&partition(), topic_id(), Arc::default()).expect("creates");
    let batches: Vec<StampedBatch> = (0..5).map(|offset| simple(offset, 20)).collect();
    log.append(&batches).expect("appends");
    log.set_high_watermark(5);
    dir.checkpoint().expect("checkpoints");
    dir.write_kafka_checkpoints().expect("writes");

    fill_with_zeros(path);
    log.truncate_to(2).expect("the store has allocated some space in advance");
    fs::remove_file(path.join("other")).expect("removes");
    // No other replica has the new records when the broker is killed.
    log.append(&batches[2..]).expect("appends");
    drop((log, dir));
    let collect = CollectingLoader::new(LogConfig::default());
    open(path).load(&collect).expect("loads");
    let log = &collect.into_logs()[0];
    assert_eq!((log.log_end(), log.checkpointed_high_watermark()), (5, Some(2)));
}
