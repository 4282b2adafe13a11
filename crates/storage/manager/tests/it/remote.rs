//! Logs whose older records are in remote storage.

use std::{fs, sync::Arc};

use ottla_records::{Codec, Producer};
use ottla_storage::{DirOptions, Log, LogConfig, LogDir};
use ottla_storage_core::{AbortedTransaction, LeaderEpochs, ProducerTable, RemotePrefix};
use ottla_types::Offset;

use crate::support::{TestDir, batch, partition, topic_id};

/// Returns the producer state at `offset`, with a transaction that begins at offset 1 and is aborted later.
fn producers(offset: Offset) -> ProducerTable {
    let aborted =
        AbortedTransaction { producer_id: 7, first_offset: 1, last_offset: 99, last_stable_offset: 100 };
    ProducerTable::default().at_local_start(offset, &[aborted])
}

/// Creates five segments of one batch and one epoch each. The first three are offloaded after the last
/// checkpoint.
fn offloaded(files: &TestDir) -> (LogDir, Log) {
    let dir = files.open(DirOptions::default());
    let config = LogConfig { segment_bytes: 1000, ..LogConfig::default() };
    let mut log = dir.create_log(&partition(), topic_id(), Arc::new(config)).expect("creates");
    for epoch in 0..5 {
        log.append(&[batch(epoch.into(), epoch, &[1], &[7; 600], Producer::NONE, Codec::None).stamped()])
            .expect("appends");
        dir.checkpoint().expect("checkpoints");
    }
    log.flush().expect("syncs");
    log.offload(3, producers(3).snapshot()).expect("moves");
    assert_eq!(log.delete_below_start().expect("deletes").segments, 3);
    (dir, log)
}

fn reopen(files: &TestDir) -> (LogDir, Log) {
    let (dir, log, _) = files.reopen(DirOptions::default(), &LogConfig::default());
    (dir, log)
}

/// Returns the remote and the local log start, the first offsets of the epochs, and the start of the first
/// open transaction.
fn head(log: &Log) -> (Option<Offset>, Offset, Vec<Offset>, Option<Offset>) {
    let snapshot = log.reader().producers_at_start().expect("reads").unwrap_or_default();
    let open = ProducerTable::from_snapshot(&snapshot).ok().and_then(|table| table.first_unstable());
    assert_eq!(log.loss(), None);
    (log.remote_start(), log.log_start(), log.epochs().iter().map(|(_, start)| *start).collect(), open)
}

#[test]
fn keeps_remote_records_after_a_kill_and_a_lost_store() {
    let files = TestDir::new();
    let expected = (Some(0), 3, vec![0, 1, 2, 3, 4], Some(1));
    drop(offloaded(&files));
    assert_eq!(head(&reopen(&files).1), expected);
    fs::remove_dir_all(files.path().join("__cluster_metadata-2147483647")).expect("removes");
    for _ in 0..2 {
        assert_eq!(head(&reopen(&files).1), expected);
    }
}

#[test]
fn deletes_remote_records_when_the_start_moves() {
    let files = TestDir::new();
    let (dir, mut log) = offloaded(&files);
    log.advance_log_start(2, b"").expect("moves");
    dir.write_kafka_checkpoints().expect("writes");
    let text = fs::read_to_string(files.path().join("log-start-offset-checkpoint")).expect("reads");
    assert!(text.ends_with("topic 0 2\n"), "{text}");
    drop((log, dir));
    let (dir, mut log) = reopen(&files);
    assert_eq!(head(&log), (Some(2), 3, vec![2, 3, 4], Some(1)));
    log.advance_log_start(3, b"").expect("moves");
    drop((log, dir));
    assert_eq!(head(&reopen(&files).1), (None, 3, vec![3, 4], None));
}

#[test]
fn keeps_remote_records_when_all_local_ones_are_truncated() {
    let files = TestDir::new();
    let (dir, mut log) = offloaded(&files);
    log.truncate_to(3).expect("truncates");
    drop((log, dir));
    let (_dir, log) = reopen(&files);
    assert_eq!((head(&log), log.log_end()), ((Some(0), 3, vec![0, 1, 2], Some(1)), 3));
}

#[test]
fn continues_after_a_remote_head_also_in_a_copy() {
    let files = TestDir::new();
    let other = TestDir::new();
    let (dir, mut log) = offloaded(&files);
    let epochs = LeaderEpochs::new([(0, 0), (6, 20)]);
    log.start_from(&RemotePrefix { log_start: 1, local_start: 50, epochs, producers: producers(50) })
        .expect("starts");
    let mut copy = other
        .open(DirOptions::default())
        .create_log(&partition(), topic_id(), Arc::default())
        .expect("creates");
    copy.truncate_fully_and_start_at(50).expect("starts");
    copy.follow_start(&log.reader()).expect("reads").expect("writes");
    drop((log, dir, copy));
    for files in [&files, &other] {
        assert_eq!(head(&reopen(files).1), (Some(1), 50, vec![1, 20], Some(1)));
    }
}

#[test]
fn keeps_the_remote_start_when_store_and_epochs_are_lost() {
    let files = TestDir::new();
    let (dir, log) = offloaded(&files);
    dir.write_kafka_checkpoints().expect("writes");
    drop((log, dir));
    fs::remove_dir_all(files.path().join("__cluster_metadata-2147483647")).expect("removes");
    fs::write(files.path().join("topic-0/leader-epoch-checkpoint"), "").expect("writes");
    assert_eq!(head(&reopen(&files).1), (Some(0), 3, vec![3, 4], Some(1)));
}
