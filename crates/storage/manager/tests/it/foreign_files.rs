//! Files and directories in a log directory that do not belong to the broker.

use std::{fs, os::unix::fs::symlink, sync::Arc};

use ottla_storage::{CollectingLoader, DirOptions, LogConfig, StorageError};
use ottla_types::TopicPartition;

use crate::support::{TestDir, partition, simple, topic_id};

#[test]
fn starts_beside_files_and_directories_of_others() {
    let files = TestDir::new();
    let options = || DirOptions { recovery_threads: 1, ..DirOptions::default() };
    let dir = files.open(options());
    let mut log = dir.create_log(&partition(), topic_id(), Arc::default()).expect("creates");
    log.append(&[simple(0, 10)]).expect("appends");
    drop((log, dir));

    // The log is on another disk, behind a symbolic link.
    let elsewhere = tempfile::tempdir().expect("a temporary directory");
    let moved = elsewhere.path().join("log");
    fs::rename(files.path().join("topic-0"), &moved).expect("renames");
    symlink(&moved, files.path().join("topic-0")).expect("links");
    let removed = format!("orders-1.{}-delete", "0123456789abcdef".repeat(2));
    let kept = ["backup-delete", "orders-1-delete", "orders-1.7-delete"];
    for name in kept.into_iter().chain([removed.as_str()]) {
        fs::create_dir(files.path().join(name)).expect("creates");
        fs::write(files.path().join(name).join("data"), b"precious").expect("writes");
    }
    fs::write(files.path().join("notes-1"), b"a file").expect("writes");

    let dir = files.open(options());
    let collect = CollectingLoader::new(LogConfig::default());
    dir.load(&collect).expect("loads");
    let logs = collect.into_logs();
    assert_eq!(logs.iter().map(|log| log.log_end()).collect::<Vec<_>>(), [1]);
    let created = dir.create_log(&TopicPartition::new("notes", 1), topic_id(), Arc::default());
    assert!(matches!(created, Err(StorageError::Exists { .. })));
    drop(logs);
    dir.close(-1).expect("closes, and waits for the deletion");
    assert!(!files.path().join(removed).exists());
    assert!(kept.iter().all(|name| files.path().join(name).join("data").exists()));
    assert!(files.path().join("notes-1").is_file());
}
