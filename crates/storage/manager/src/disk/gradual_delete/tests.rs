//! Tests with real files. The tests keep each file open, so that they can see whether it was truncated before
//! its removal.

use std::{os::unix::fs::symlink, sync::Arc};

use ottla_records::{Batch, BatchBuilder};
use ottla_types::{SystemClock, TopicId, TopicPartition};

use super::*;
use crate::{DetachedSegments, DirOptions, Log, LogConfig, LogDir, LogSlice, MetaProperties, SliceChunk};

/// Size of each batch's value in bytes. Each segment has one batch.
const VALUE: usize = 5_000_000;

struct Files {
    temporary: tempfile::TempDir,
    dir: LogDir,
}

impl Files {
    /// Creates a log of four segments.
    fn create() -> (Self, Log) {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let meta = MetaProperties { cluster_id: "c".into(), node_id: 1, directory_id: None };
        meta.format(temporary.path()).expect("formats");
        let options = DirOptions { tail_bytes: 0, ..DirOptions::default() };
        let dir = LogDir::open(temporary.path(), options, Arc::new(SystemClock::new())).expect("opens");
        let config = LogConfig { segment_bytes: 5_500_000, ..LogConfig::default() };
        let name = TopicPartition::new("t", 0);
        let mut log = dir.create_log(&name, TopicId::METADATA, Arc::new(config)).expect("creates");
        append(&mut log, 4);
        (Self { temporary, dir }, log)
    }

    fn path(&self, base: Offset) -> PathBuf {
        self.temporary.path().join("t-0").join(names::segment(base))
    }

    /// Opens the files of the log's segments.
    fn segments(&self) -> [File; 4] {
        [0, 1, 2, 3].map(|base| File::open(self.path(base)).expect("opens"))
    }

    /// Removes the log, and waits until its files are removed.
    fn remove(&self, log: Log) {
        self.dir.remove_log(log).expect("removes");
        self.dir.shared.deleter.wait();
        let names = fs::read_dir(self.temporary.path()).expect("lists");
        let mut names = names.map(|entry| entry.expect("lists").file_name());
        assert!(!names.any(|name| name.to_string_lossy().starts_with("t-0")));
    }
}

fn append(log: &mut Log, count: usize) {
    for _ in 0..count {
        let mut builder = BatchBuilder::new(log.log_end());
        builder.append(1, None, Some(&vec![7; VALUE]), &[]);
        log.append(&[Batch::parse(&builder.build(), 0).expect("parses").stamped()]).expect("appends");
    }
    log.flush().expect("syncs");
}

fn read(log: &Log, from: Offset) -> LogSlice {
    let slice = log.reader().read(from, 1, Offset::MAX, true).expect("reads");
    assert!(matches!(slice.parts[..], [SliceChunk::File { .. }]));
    slice
}

fn detach(log: &mut Log, before: Offset) -> DetachedSegments {
    let mut head = DetachedSegments::default();
    log.advance_log_start(before, b"").expect("moves");
    log.reader().detach_below_start(&mut head).expect("detaches");
    head
}

fn are_shortened(files: &[File]) -> Vec<bool> {
    files.iter().map(|file| file.metadata().expect("is open").len() <= STEP).collect()
}

#[test]
fn shortens_files_that_no_reader_uses() {
    let (files, mut log) = Files::create();
    let segments = files.segments();
    let held = [read(&log, 1), read(&log, 2)];
    detach(&mut log, 2).remove_files(&|| true).expect("removes");
    assert_eq!(are_shortened(&segments), [true, false, false, false]);
    files.remove(log);
    assert_eq!(are_shortened(&segments), [true, false, false, true]);
    drop(held);
}

#[test]
fn frees_files_of_removed_log_at_once_if_disk_is_full() {
    for full in [true, false] {
        let (files, log) = Files::create();
        let segments = files.segments();
        files.dir.free_reserve().expect("frees");
        if !full {
            files.dir.fill_reserve().expect("reserves");
        }
        files.remove(log);
        assert_eq!(are_shortened(&segments), [!full; 4]);
    }
}

#[test]
fn keeps_hard_links_of_removed_files_whole() {
    let (files, mut log) = Files::create();
    let segments = files.segments();
    for base in [0, 2] {
        fs::hard_link(files.path(base), files.temporary.path().join(base.to_string())).expect("links");
    }
    detach(&mut log, 2).remove_files(&|| true).expect("removes");
    files.remove(log);
    assert_eq!(are_shortened(&segments), [false, true, false, true]);
}

#[test]
fn keeps_files_behind_a_symbolic_link() {
    let (files, _log) = Files::create();
    let link = files.temporary.path().join("link");
    symlink(files.temporary.path().join("t-0"), &link).expect("links");
    remove_dir(&link, &[], &|| true).expect("removes");
    assert!(!link.exists());
    assert_eq!(are_shortened(&files.segments()), [false; 4]);
}

/// Otherwise, a power failure could bring back a truncated file under its old name.
#[test]
fn syncs_new_names_before_a_file_is_shortened() {
    let (_files, mut log) = Files::create();
    let head = detach(&mut log, 2);
    let reader = log.reader();
    assert!(reader.state.read().dir_unsynced);
    let synced = std::cell::Cell::new(None);
    let gently = || {
        synced.set(synced.get().or(Some(!reader.state.read().dir_unsynced)));
        true
    };
    head.remove_files(&gently).expect("removes");
    assert_eq!(synced.get(), Some(true));
}

#[test]
fn keeps_newer_file_with_the_same_name_whole() {
    let (files, mut log) = Files::create();
    let older = detach(&mut log, 2);
    log.truncate_fully_and_start_at(0).expect("truncates");
    append(&mut log, 4);
    let segments = files.segments();
    let held = read(&log, 0);
    let newer = detach(&mut log, 2);
    older.remove_files(&|| true).expect("removes");
    assert_eq!(are_shortened(&segments), [false; 4]);
    newer.remove_files(&|| true).expect("ignores missing files");
    drop(held);
}
