//! The order in which files are removed, and the pauses between checks.

use std::fs;

use ottla_records::{Batch, BatchBuilder};
use ottla_storage::{DirOptions, Log, LogDir, MetaProperties};
use ottla_types::{SystemClock, TopicId, TopicPartition};

use super::*;
use crate::ReplicaOptions;

/// A log directory with one log.
struct Disk {
    retention: Retention,
    log: Log,
    _temporary: tempfile::TempDir,
}

impl Disk {
    fn open() -> Self {
        let options = &ReplicaOptions::new(1);
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let meta = MetaProperties { cluster_id: "test".into(), node_id: 1, directory_id: None };
        meta.format(temporary.path()).expect("formats");
        let storage = LogDir::open(temporary.path(), DirOptions::default(), Arc::new(SystemClock::new()));
        let dir =
            Dir::open(0, storage.expect("opens"), options, Arc::new(SystemClock::new()), &Arc::default())
                .expect("opens");
        let log = dir.create(&TopicPartition::new("t", 0), TopicId::METADATA, Arc::default());
        let registry = ReplicaRegistry::new(Arc::clone(&options.config), Arc::new(SystemClock::new()));
        Self {
            retention: Retention::new(Arc::new(registry), Arc::new(dir)),
            log: log.expect("creates"),
            _temporary: temporary,
        }
    }

    /// Writes and deletes `count` segments, whose files must be removed at the time `at`.
    fn delete(&mut self, count: usize, at: i64) {
        let log = &mut self.log;
        for _ in 0..count {
            let mut builder = BatchBuilder::new(log.log_end());
            builder.append(1, None, Some(b"value"), &[]);
            log.append(&[Batch::parse(&builder.build(), 0).expect("parses").stamped()]).expect("appends");
            log.roll().expect("rolls");
        }
        log.advance_log_start(log.log_end(), b"").expect("moves");
        let mut head = DetachedSegments::default();
        log.reader().detach_below_start(&mut head).expect("detaches");
        self.retention.files.lock().add(Millis(at), head);
    }

    fn deleted_files(&self) -> usize {
        let files = fs::read_dir(self.log.reader().path()).expect("lists");
        files.flatten().filter(|file| file.path().extension().is_some_and(|end| end == "deleted")).count()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.retention.dir.syncer.stop();
    }
}

#[test]
fn removes_files_of_one_segment_when_a_check_is_due() {
    let mut disk = Disk::open();
    disk.delete(2, 0);
    disk.delete(1, i64::MAX);
    disk.retention.checks.lock().next = Millis(0);
    let remove = || {
        disk.retention.remove_files();
        disk.deleted_files()
    };
    assert_eq!([remove(), remove(), remove()], [2, 1, 1]);
    disk.retention.dir.space().write_failed();
    assert_eq!(remove(), 0, "a full disk does not wait");
}

#[test]
fn removes_files_with_a_shorter_delay_first() {
    let mut disk = Disk::open();
    disk.delete(1, i64::MAX);
    disk.delete(2, 0);
    let retention = &disk.retention;
    assert_eq!(retention.files.lock().next_time(), Some(Millis(0)));
    while retention.remove_next_files() {}
    assert_eq!((disk.deleted_files(), retention.files.lock().next_time()), (1, Some(Millis(i64::MAX))));
}

#[test]
fn limits_the_pause_when_a_check_has_stalled() {
    assert_eq!([0, 30, 3_000].map(|ms| pause_ms_after(Duration::from_millis(ms))), [0, 3_000, 10_000]);
}
