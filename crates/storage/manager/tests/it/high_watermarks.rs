//! The stored high watermark of a log that becomes shorter, and then gets other records.

use std::{fs, sync::Arc};

use ottla_storage::{CollectingLoader, DirOptions, Log, LogDir};
use ottla_types::Offset;

use crate::support::{TestDir, partition, simple, topic_id};

const END: Offset = 5;

fn create(dir: &LogDir) -> Log {
    dir.create_log(&partition(), topic_id(), Arc::default()).expect("creates")
}

fn start(files: &TestDir) -> (LogDir, Log) {
    let dir = files.open(DirOptions::default());
    let collect = CollectingLoader::default();
    dir.load(&collect).expect("loads");
    let log = collect.into_logs().pop().unwrap_or_else(|| create(&dir));
    (dir, log)
}

fn fill(log: &mut Log) {
    let batches: Vec<_> = (log.log_end()..END).map(|offset| simple(offset, 20)).collect();
    log.append(&batches).expect("appends");
}

fn committed(files: &TestDir) -> (LogDir, Log) {
    let (dir, mut log) = start(files);
    fill(&mut log);
    log.set_high_watermark(END);
    dir.write_kafka_checkpoints().expect("writes");
    (dir, log)
}

/// Fills the log again, and returns its high watermark after a kill.
fn after_kill(files: &TestDir, (dir, mut log): (LogDir, Log)) -> Option<Offset> {
    fill(&mut log);
    drop((log, dir));
    let (_dir, log) = start(files);
    assert_eq!(log.log_end(), END);
    log.checkpointed_high_watermark()
}

#[test]
fn lowers_it_when_the_log_is_truncated() {
    for end in [0, 2, END - 1] {
        let files = TestDir::new();
        let (dir, mut log) = committed(&files);
        log.truncate_to(end).expect("truncates");
        assert_eq!(after_kill(&files, (dir, log)), Some(end));
    }
}

#[test]
fn lowers_it_when_the_start_finds_a_shorter_log() {
    let files = TestDir::new();
    drop(committed(&files));
    let segment = files.path().join("topic-0/00000000000000000000.log");
    let bytes = fs::read(&segment).expect("reads");
    fs::write(&segment, &bytes[..bytes.len() / 2]).expect("writes");
    assert_eq!(after_kill(&files, start(&files)), Some(2));
}

#[test]
fn removes_it_when_the_start_finds_no_log() {
    let files = TestDir::new();
    drop(committed(&files));
    fs::remove_dir_all(files.path().join("topic-0")).expect("removes");
    assert_eq!(after_kill(&files, start(&files)), None);
}

#[test]
fn removes_it_when_a_new_log_takes_the_name() {
    let files = TestDir::new();
    let (dir, old) = committed(&files);
    dir.remove_log(old).expect("removes");
    let log = create(&dir);
    assert_eq!(after_kill(&files, (dir, log)), None);
}
