//! Tests of the observer's files: restarts, snapshots, truncation and corruption.

use std::{path::Path, sync::Arc};

use ottla_codec::persisted::metadata::{FeatureLevelRecord, TopicRecord};
use ottla_metadata::MetadataEntry;
use ottla_storage::{DirOptions, LogConfig, LogDir, MetaProperties};
use ottla_types::{Clock, SystemClock};
use uuid::Uuid;

use super::*;

fn open(path: &Path, snapshot_bytes: u64) -> ObserverStore {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    if MetaProperties::read(path).expect("readable").is_none() {
        let meta =
            MetaProperties { cluster_id: "c".into(), node_id: 1, directory_id: Some(Uuid::from_u128(7)) };
        meta.write(path).expect("written");
    }
    let dir = LogDir::open(path, DirOptions::default(), clock).expect("opens");
    let log = SegmentLog::open(&dir, LogConfig::default()).expect("opens");
    ObserverStore::open(log, snapshot_bytes, Arc::default()).expect("opens")
}

fn topic(name: &str, number: u128) -> MetadataEntry {
    let id = Uuid::from_u128(number);
    MetadataEntry::at_level(
        TopicRecord { name: name.to_owned().into(), topic_id: id, ..Default::default() },
        25,
    )
}

/// Returns a batch of a leader that creates one topic.
fn batch(offset: Offset, epoch: LeaderEpoch, name: &str) -> Bytes {
    let number = 1000 + u128::from(offset.unsigned_abs());
    let bytes = records::encode(&[topic(name, number)], Millis(5)).expect("encodes");
    Batch::parse(&bytes, 0).expect("just built").stamp(offset, epoch).to_bytes()
}

fn topics(store: &ObserverStore) -> Vec<String> {
    let mut names: Vec<_> = store.image().topics.iter().map(|topic| topic.name.to_string()).collect();
    names.sort();
    names
}

#[test]
fn applies_records_after_a_restart_when_they_are_committed() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path(), u64::MAX);
    store.append(batch(0, 1, "a")).expect("the disk works").expect("appended");
    store.append(batch(1, 1, "b")).expect("the disk works").expect("appended");
    // The same batch again, as after a lost response.
    store.append(batch(1, 1, "b")).expect("the disk works").expect("skipped");
    assert!(store.apply_to(1).expect("applied"));
    assert!(!store.apply_to(1).expect("nothing to do"));
    assert_eq!(topics(&store), ["a"]);
    store.sync().expect("synced");
    drop(store);
    let mut store = open(dir.path(), u64::MAX);
    assert_eq!(store.end(), LogEnd { offset: 2, epoch: 1 });
    assert_eq!(topics(&store), [""; 0], "the high watermark is unknown");
    assert!(store.apply_to(2).expect("applied"));
    assert_eq!(topics(&store), ["a", "b"]);
    assert_eq!(store.image().position.offset, 1);
}

#[test]
fn never_truncates_committed_records() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path(), u64::MAX);
    for (offset, name) in [(0, "a"), (1, "b"), (2, "c")] {
        store.append(batch(offset, 1, name)).expect("the disk works").expect("appended");
    }
    store.apply_to(1).expect("applied");
    store.truncate(1, 2).expect("the disk works").expect("truncated");
    assert_eq!(store.end(), LogEnd { offset: 2, epoch: 1 });
    assert!(store.truncate(0, 0).expect("the disk works").is_err());
    store.append(batch(2, 3, "d")).expect("the disk works").expect("appended");
    store.apply_to(3).expect("applied");
    assert_eq!(topics(&store), ["a", "b", "d"]);
    assert_eq!(store.end().epoch, 3);
}

#[test]
fn restarts_from_its_own_snapshot() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path(), 10);
    let level =
        FeatureLevelRecord { name: "metadata.version".into(), feature_level: 25, ..Default::default() };
    let bytes = records::encode(&[MetadataEntry::at_level(level, 25)], Millis(5)).expect("encodes");
    let first = Batch::parse(&bytes, 0).expect("just built").stamp(0, 1).to_bytes();
    store.append(first).expect("the disk works").expect("appended");
    store.append(batch(1, 1, "a")).expect("the disk works").expect("appended");
    store.apply_to(2).expect("applied");
    let log = store.log.path();
    assert_eq!(checkpoint::newest(&log).expect("listed"), Some(SnapshotId { end_offset: 2, epoch: 1 }));
    assert_eq!(store.log.start(), 2);
    drop(store);
    let store = open(dir.path(), 10);
    assert_eq!(topics(&store), ["a"]);
    assert_eq!(store.end(), LogEnd { offset: 2, epoch: 1 });
}

#[test]
fn fetches_everything_again_when_its_snapshot_is_corrupt() {
    let corruptions: [fn(&mut Vec<u8>); 3] =
        [|bytes| bytes[70] ^= 1, |bytes| bytes.truncate(100), Vec::clear];
    for corrupt in corruptions {
        let dir = tempfile::tempdir().expect("a directory");
        let mut store = open(dir.path(), 10);
        store.append(batch(0, 1, "a")).expect("the disk works").expect("appended");
        store.apply_to(1).expect("applied");
        let path = SnapshotId { end_offset: 1, epoch: 1 }.path(&store.log.path());
        drop(store);
        let mut bytes = std::fs::read(&path).expect("its snapshot");
        corrupt(&mut bytes);
        std::fs::write(&path, bytes).expect("written");
        let mut store = open(dir.path(), u64::MAX);
        assert_eq!(store.end(), LogEnd { offset: 0, epoch: 0 });
        assert!(!path.exists() && path.with_extension("checkpoint.damaged").exists());
        store.append(batch(0, 1, "a")).expect("the disk works").expect("appended");
        store.apply_to(1).expect("applied");
        assert_eq!(topics(&store), ["a"]);
    }
}

#[test]
fn deletes_segments_before_its_own_snapshot() {
    let dir = tempfile::tempdir().expect("a directory");
    let open = || {
        drop(open(dir.path(), u64::MAX));
        let logs = LogDir::open(dir.path(), DirOptions::default(), Arc::new(SystemClock::new()));
        let config = LogConfig { segment_bytes: 300, ..LogConfig::default() };
        let log = SegmentLog::open(&logs.expect("opens"), config).expect("opens");
        ObserverStore::open(log, 500, Arc::default()).expect("opens")
    };
    let mut store = open();
    let level =
        FeatureLevelRecord { name: "metadata.version".into(), feature_level: 25, ..Default::default() };
    let bytes = records::encode(&[MetadataEntry::at_level(level, 25)], Millis(5)).expect("encodes");
    let first = Batch::parse(&bytes, 0).expect("just built").stamp(0, 1).to_bytes();
    store.append(first).expect("the disk works").expect("appended");
    for offset in 1..40 {
        store.append(batch(offset, 1, &format!("t{offset}"))).expect("the disk works").expect("appended");
        store.apply_to(offset + 1).expect("applied");
    }
    let segments = store.log.reader().segments();
    let start = store.log.start();
    assert!(start > 20 && segments[0].base_offset > 20, "{start}, {segments:?}");
    // The segment that was active at the last snapshot is deleted after the next one.
    assert!(segments.get(2).is_none_or(|next| next.base_offset > start), "{start}, {segments:?}");
    drop(store);
    let mut store = open();
    assert_eq!((store.log.start(), store.end()), (start, LogEnd { offset: 40, epoch: 1 }));
    store.apply_to(40).expect("applied");
    assert_eq!(topics(&store).len(), 39);
}

#[test]
fn replaces_its_log_only_by_an_intact_snapshot() {
    let source = tempfile::tempdir().expect("a directory");
    let mut leader = open(source.path(), 10);
    leader.append(batch(0, 1, "a")).expect("the disk works").expect("appended");
    leader.apply_to(1).expect("applied");
    let id = SnapshotId { end_offset: 1, epoch: 1 };
    let bytes = std::fs::read(id.path(&leader.log.path())).expect("its snapshot");

    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path(), u64::MAX);
    let mut corrupted = bytes.clone();
    *corrupted.last_mut().expect("not empty") ^= 1;
    store.begin_snapshot(id);
    assert!(store.append_to_snapshot(id, &corrupted, true).expect("the disk works").is_err());
    assert_eq!((store.end().offset, topics(&store)), (0, Vec::new()));
    store.begin_snapshot(id);
    let (half, rest) = bytes.split_at(bytes.len() / 2);
    for (piece, last) in [(half, false), (rest, true)] {
        store.append_to_snapshot(id, piece, last).expect("the disk works").expect("accepted");
    }
    assert_eq!(topics(&store), ["a"]);
    assert_eq!(store.end(), LogEnd { offset: 1, epoch: 1 });
    store.append(batch(1, 1, "b")).expect("the disk works").expect("appended");
    store.apply_to(2).expect("applied");
    assert_eq!(topics(&store), ["a", "b"]);
}

#[test]
fn resets_a_longer_log_when_a_snapshot_has_a_later_epoch() {
    let source = tempfile::tempdir().expect("a directory");
    let mut leader = open(source.path(), 10);
    leader.append(batch(0, 2, "a")).expect("the disk works").expect("appended");
    leader.apply_to(1).expect("applied");
    let id = SnapshotId { end_offset: 1, epoch: 2 };

    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path(), u64::MAX);
    for (offset, name) in [(0, "lost"), (1, "lost-too")] {
        store.append(batch(offset, 1, name)).expect("the disk works").expect("appended");
    }
    store.sync().expect("synced");
    std::fs::copy(id.path(&leader.log.path()), id.path(&store.log.path())).expect("copied");
    drop(store);

    let store = open(dir.path(), u64::MAX);
    assert_eq!(store.end(), LogEnd { offset: 1, epoch: 2 });
    assert_eq!(topics(&store), ["a"]);
}

#[test]
fn refuses_corrupt_batches_and_gaps() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path(), u64::MAX);
    let mut corrupted = batch(0, 1, "a").to_vec();
    *corrupted.last_mut().expect("not empty") ^= 1;
    assert!(store.append(corrupted.into()).expect("the disk works").is_err());
    assert!(store.append(batch(5, 1, "gap")).expect("the disk works").is_err());
    // A size limit can cut off the last batch of a response. The next response has the complete batch.
    let whole = batch(0, 1, "a");
    store.append(whole.slice(..whole.len() - 3)).expect("the disk works").expect("skipped");
    assert_eq!(store.end().offset, 0);
}

#[test]
fn fetches_again_from_a_removed_segment() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(open(dir.path(), u64::MAX));
    let open = || {
        let logs = LogDir::open(dir.path(), DirOptions::default(), Arc::new(SystemClock::new()));
        let config = LogConfig { segment_bytes: 100, ..LogConfig::default() };
        let log = SegmentLog::open(&logs.expect("opens"), config).expect("opens");
        ObserverStore::open(log, u64::MAX, Arc::default()).expect("opens")
    };
    let mut store = open();
    for (offset, name) in (0..).zip(["a", "b", "c"]) {
        store.append(batch(offset, 1, name)).expect("the disk works").expect("appended");
    }
    let second = store.log.path().join("00000000000000000001.log");
    drop(store);
    std::fs::remove_file(second).expect("removed");
    assert_eq!(open().end(), LogEnd { offset: 1, epoch: 1 });
}
