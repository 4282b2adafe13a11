//! Behavior when the process runs out of file descriptors, which must not be treated as a disk failure. These
//! tests need their own process, because the limit applies to the whole process.

#[path = "it/support/mod.rs"]
mod support;

use std::{
    fs::{self, File},
    sync::Arc,
};

use ottla_records::{Codec, Producer, StampedBatch};
use ottla_storage::{DirOptions, Log, LogConfig, LogDir, LogSlice, StorageError};
use ottla_types::Offset;
use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use support::{TestDir, batch, partition, read_all, topic_id};

/// Lets one test run at a time.
static ALONE: Mutex<()> = Mutex::new(());

/// Uses up all free file descriptors of the process.
struct Full {
    held: Vec<File>,
    limit: Rlimit,
}

impl Full {
    fn new() -> Self {
        let limit = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: Some(200), ..limit }).expect("may be less");
        let held = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
        Self { held, limit }
    }

    fn again(&mut self) {
        self.held.extend(std::iter::from_fn(|| File::open("/dev/null").ok()));
    }

    fn give_back(&mut self) {
        self.held.clear();
    }
}

impl Drop for Full {
    fn drop(&mut self) {
        setrlimit(Resource::Nofile, self.limit).expect("as before");
    }
}

/// Turns the tail cache off: reads come from files, and a slice keeps its file open.
fn options() -> DirOptions {
    DirOptions { tail_bytes: 0, recovery_threads: 1, ..DirOptions::default() }
}

fn of_epoch(epoch: i32, base: Offset) -> StampedBatch {
    batch(base, epoch, &[0], b"value", Producer::NONE, Codec::None).stamped()
}

fn create(files: &TestDir) -> (LogDir, Log) {
    let dir = files.open(options());
    let log = dir.create_log(&partition(), topic_id(), Arc::default()).expect("creates");
    (dir, log)
}

/// Keeps the log's file open, so that it cannot be closed to free a descriptor.
fn pinned(log: &Log) -> LogSlice {
    log.reader().read(log.log_start(), 1, Offset::MAX, true).expect("reads")
}

fn is_refused<T>(done: Result<T, StorageError>) -> bool {
    done.is_err_and(|error| error.is_out_of_descriptors())
}

#[test]
fn syncs_the_store_without_a_descriptor() {
    let _alone = ALONE.lock();
    let files = TestDir::new();
    let (dir, _log) = create(&files);
    let before = dir.store().syncs();
    let _full = Full::new();
    dir.store().sync().expect("syncs");
    assert_eq!(dir.store().syncs(), before + 1);
}

#[test]
fn truncates_completely_or_not_at_all() {
    let _alone = ALONE.lock();
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    let old: Vec<StampedBatch> = (0..9).map(|base| of_epoch(i32::from(base >= 3), base)).collect();
    log.append(&old).expect("appends");
    dir.checkpoint().expect("checkpoints");
    let size =
        || fs::metadata(files.path().join("topic-0/00000000000000000000.log")).expect("is there").len();
    let whole = size();
    let each = old[0].size_in_bytes() as u64;

    let slice = pinned(&log);
    let mut full = Full::new();
    assert!(is_refused(log.truncate_to(3)), "opened a file without a descriptor");
    assert_eq!((log.log_end(), size()), (9, whole));
    assert!(is_refused(log.truncate_fully_and_start_at(50)));
    assert_eq!((log.log_end(), size()), (9, whole));

    // Now there is a descriptor for the segment to truncate, but none for `leader-epoch-checkpoint`.
    drop(slice);
    full.again();
    log.truncate_to(3).expect("truncates");
    assert_eq!((log.log_end(), log.epochs(), size()), (3, vec![(0, 0)], 3 * each));
    full.give_back();

    let new: Vec<StampedBatch> = (3..6).map(|base| of_epoch(2, base)).collect();
    log.append(&new).expect("appends");
    dir.checkpoint().expect("checkpoints");
    let epochs = fs::read_to_string(files.path().join("topic-0/leader-epoch-checkpoint")).expect("is there");
    assert_eq!(epochs, "0\n2\n0 0\n2 3\n");
    let bytes = read_all(&log.reader(), 0, 1000);
    drop((log, dir));
    let (_dir, log, _) = files.reopen(options(), &LogConfig::default());
    assert_eq!((log.log_end(), read_all(&log.reader(), 0, 1000)), (6, bytes));
}

#[test]
fn repeats_a_sync_that_lacked_descriptors() {
    let _alone = ALONE.lock();
    let files = TestDir::new();
    let (_dir, mut log) = create(&files);
    log.append(&[of_epoch(0, 0)]).expect("appends");
    let slice = pinned(&log);
    let mut full = Full::new();
    assert!(is_refused(log.flush()));
    log.append(&[of_epoch(0, 1)]).expect("appends after the refused sync");
    assert!(is_refused(log.flush()));
    full.give_back();
    drop(slice);
    // The directories still need a sync. Move one away to see whether the log tries it.
    let path = files.path().join("topic-0");
    let away = files.path().join("away");
    fs::rename(&path, &away).expect("renames");
    let refused = log.flush().expect_err("cannot be synced");
    assert!(refused.to_string().contains("sync"), "{refused}");
    fs::rename(&away, &path).expect("renames");
    assert!(
        matches!(log.flush(), Err(StorageError::EarlierWriteFailed { .. })),
        "a missing directory is a failure of the disk"
    );
}

#[test]
fn closes_an_unused_file_to_sync() {
    let _alone = ALONE.lock();
    let files = TestDir::new();
    let (dir, mut log) = create(&files);
    let other = ottla_types::TopicPartition::new("topic", 1);
    let mut other = dir.create_log(&other, topic_id(), Arc::default()).expect("creates");
    other.append(&[of_epoch(0, 0)]).expect("appends");
    log.append(&[of_epoch(0, 0)]).expect("appends");
    let _full = Full::new();
    // The sync closes the other log's file to free a descriptor.
    assert_eq!(log.flush().expect("syncs"), 1);
}
