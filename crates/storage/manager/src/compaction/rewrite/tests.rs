//! Simulates power failures during a segment replacement. Startup must find either the old segments or the
//! new one.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime},
};

use ottla_records::{Batch, BatchBuilder, StampedBatch};
use ottla_types::{SystemClock, TopicId, TopicPartition};

use super::*;
use crate::{CollectingLoader, DirOptions, Log, LogConfig, LogDir, MetaProperties, disk::power_failures};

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

fn open(path: &Path) -> LogDir {
    let options = DirOptions { recovery_threads: 1, ..DirOptions::default() };
    LogDir::open(path, options, Arc::new(SystemClock::new())).expect("opens")
}

fn nth(offset: Offset) -> StampedBatch {
    let mut builder = BatchBuilder::new(offset);
    builder.append(1, None, Some(&[7; 3000]), &[]);
    Batch::parse(&builder.build(), 0).expect("parses").stamped()
}

fn written_at() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000)
}

/// Creates a synced log of seven batches, two per segment.
fn create(path: &Path) -> (LogDir, Log) {
    MetaProperties { cluster_id: "c".into(), node_id: 1, directory_id: None }.format(path).expect("formats");
    let dir = open(path);
    let config = LogConfig { segment_bytes: 7000, ..LogConfig::default() };
    let name = TopicPartition::new("t", 0);
    let mut log = dir.create_log(&name, TopicId::METADATA, Arc::new(config)).expect("creates");
    log.append(&(0..7).map(nth).collect::<Vec<_>>()).expect("appends");
    log.flush().expect("syncs");
    dir.checkpoint().expect("checkpoints");
    for base in [0, 2, 4] {
        let file = File::open(log.reader().segment_path(base)).expect("opens");
        file.set_modified(written_at()).expect("sets the time");
    }
    (dir, log)
}

/// Replaces `old` by a segment with the batches at `offsets`.
fn replace(old: &[SealedSegment], offsets: &[Offset]) {
    let mut new = SegmentRewrite::begin(old, 4096).expect("begins");
    for batch in offsets.iter().copied().map(nth) {
        let append = |out: &mut Vec<u8>| {
            out.extend_from_slice(&batch.to_bytes());
            Ok(Some(batch.header))
        };
        new.add(&NoPauses, append).expect("adds");
    }
    assert!(new.must_reach().is_none_or(|reach| new.next_offset() > reach));
    assert!(new.replace(&NoPauses).expect("replaces"));
}

/// Recovers the log from every state that a power failure during `work` could leave. Returns the distinct
/// results, as lists of batch offsets.
fn after_cuts(log: &Log, work: impl FnOnce()) -> BTreeSet<Vec<Offset>> {
    let start = |cut: tempfile::TempDir| {
        let dir = open(cut.path());
        let collect = CollectingLoader::new(LogConfig::default());
        dir.load(&collect).expect("loads");
        let log = collect.into_logs().pop().expect("the log is usable");
        let modified = fs::metadata(log.reader().segment_path(0)).and_then(|file| file.modified());
        assert_eq!(modified.expect("is there"), written_at());
        let batches = log.reader().batches_from(0).map(|batch| batch.expect("reads"));
        let intact = batches.inspect(|batch| batch.verify_crc().expect("is intact"));
        intact.map(|batch| batch.header.base_offset).collect()
    };
    power_failures::during(&log.reader().path(), work).into_iter().map(start).collect()
}

#[test]
fn leaves_old_or_new_segments_after_a_power_cut() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let (_dir, log) = create(temporary.path());
    let found = after_cuts(&log, || {
        replace(&log.reader().sealed_segments(4), &[0, 1, 3]);
        replace(&log.reader().sealed_segments(1), &[1, 3]);
    });
    let expected = [vec![0, 1, 2, 3, 4, 5, 6], vec![0, 1, 3, 4, 5, 6], vec![1, 3, 4, 5, 6]];
    assert_eq!(found, expected.into());
}

#[test]
fn survives_a_power_cut_when_last_old_segment_is_empty() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let (_dir, log) = create(temporary.path());
    replace(&log.reader().sealed_segments(6)[2..], &[]);
    let found = after_cuts(&log, || replace(&log.reader().sealed_segments(6), &[0, 3]));
    assert_eq!(found, [vec![0, 1, 2, 3, 6], vec![0, 3, 6]].into());
}

#[test]
fn survives_a_power_cut_when_a_middle_segment_is_empty() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let (_dir, log) = create(temporary.path());
    replace(&log.reader().sealed_segments(4)[1..], &[]);
    let found = after_cuts(&log, || replace(&log.reader().sealed_segments(6), &[0, 5]));
    assert_eq!(found, [vec![0, 1, 4, 5, 6], vec![0, 5, 6]].into());
}
