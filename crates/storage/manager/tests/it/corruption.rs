//! Corrupt segments: reads refuse them, the scrub finds them, and copies from other replicas repair them.

use std::{fs, sync::Arc};

use bytes::Bytes;
use ottla_storage::{DirOptions, Log, LogConfig, LogDir, LogReader};
use ottla_storage_core::RepairResult;
use ottla_types::{Clock, Offset};
use proptest::prelude::*;

use crate::support::{TestDir, bytes_of, partition, simple, topic_id};

const BATCHES: Offset = 40;

fn options() -> DirOptions {
    DirOptions { tail_bytes: 0, ..DirOptions::default() }
}

/// Writes one segment with several blocks. Each batch has one record, and follows the last one after `step`
/// offsets.
fn written(dir: &LogDir, step: Offset) -> (Log, Vec<u8>) {
    let config = LogConfig { index_interval_bytes: 1024, ..LogConfig::default() };
    let mut log = dir.create_log(&partition(), topic_id(), Arc::new(config)).expect("creates");
    for number in 0..BATCHES {
        log.append(&[simple(number * step, 60)]).expect("appends");
    }
    let bytes = fs::read(log.reader().segment_path(0)).expect("reads");
    (log, bytes)
}

fn flip(reader: &LogReader, healthy: &[u8], bits: &[usize]) {
    let mut bytes = healthy.to_vec();
    bits.iter().for_each(|bit| bytes[bit / 8] ^= 1 << (bit % 8));
    fs::write(reader.segment_path(0), bytes).expect("writes");
}

/// Repairs all known corruption from a copy of a log without gaps. The copy lacks the batch `missing`.
fn repair(reader: &LogReader, healthy: &[u8], missing: Offset) -> Option<RepairResult> {
    let size = healthy.len() / BATCHES as usize;
    let mut source = |offset: Offset, _| {
        (offset != missing).then(|| Bytes::copy_from_slice(&healthy[offset as usize * size..][..size]))
    };
    reader
        .corruption()
        .iter()
        .map(|corruption| reader.repair(corruption, &mut source).expect("repairs"))
        .max()
}

fn scrub(reader: &LogReader) {
    let mut next = 0;
    while let Some(scrubbed) = reader.scrub(next, &mut Vec::new()).expect("scrubs") {
        next = scrubbed.next;
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn serves_no_wrong_byte_when_bits_are_flipped(step in 1..3i64, places in prop::collection::vec((0..40usize, 0..600usize), 1..4)) {
        let files = TestDir::new();
        let (log, healthy) = written(&files.open(options()), step);
        let reader = log.reader();
        let size = healthy.len() / BATCHES as usize;
        flip(&reader, &healthy, &places.iter().map(|(batch, bit)| batch * size * 8 + bit).collect::<Vec<_>>());
        for number in 0..BATCHES {
            match reader.read(number * step, 700, Offset::MAX, true) {
                Ok(slice) => prop_assert!(!slice.is_empty() && healthy[number as usize * size..].starts_with(&bytes_of(&slice))),
                Err(_) => prop_assert!(reader.corruption().iter().any(|corruption| corruption.offsets.contains(&(number * step)))),
            }
        }
    }
}

#[test]
fn repairs_around_a_batch_that_no_copy_has() {
    let files = TestDir::new();
    let (log, healthy) = written(&files.open(options()), 1);
    let reader = log.reader();
    let bits = healthy.len() / BATCHES as usize * 8;
    // The base offset of batch 1, and the length of batch 3.
    flip(&reader, &healthy, &[bits + 60, 3 * bits + 90]);
    scrub(&reader);
    assert_eq!(reader.corruption().into_iter().map(|corruption| corruption.offsets).next(), Some(1..4));
    assert_eq!(repair(&reader, &healthy, 3), Some(RepairResult::NoCopy));
    assert_eq!(repair(&reader, &healthy, 2), Some(RepairResult::All));
    assert_eq!((reader.corruption(), fs::read(reader.segment_path(0)).expect("reads")), (vec![], healthy));
}

#[test]
fn refuses_a_copy_with_other_bytes() {
    let files = TestDir::new();
    let (log, healthy) = written(&files.open(options()), 1);
    let reader = log.reader();
    flip(&reader, &healthy, &[800]);
    scrub(&reader);
    let other = crate::support::batch(
        0,
        0,
        &[0],
        &[8; 60],
        ottla_records::Producer::NONE,
        ottla_records::Codec::None,
    );
    let copied = reader.repair(&reader.corruption()[0], &mut |_, _| Some(other.bytes.clone()));
    assert_eq!(copied.expect("works"), RepairResult::ContentDiffers);
    let compacted_away = reader.repair(&reader.corruption()[0], &mut |_, _| Some(Bytes::new()));
    assert_eq!(compacted_away.expect("works"), RepairResult::ContentDiffers);
    assert!(reader.read(0, 1, Offset::MAX, true).is_err());
}

#[test]
fn keeps_the_records_of_a_removed_file_that_is_open() {
    let files = TestDir::new();
    let (mut log, healthy) = written(&files.open(options()), 1);
    let reader = log.reader();
    fs::remove_file(reader.segment_path(0)).expect("removes");
    scrub(&reader);
    log.restore_files().expect("restores");
    assert_eq!(reader.repair(&reader.corruption()[0], &mut |_, _| None).expect("repairs"), RepairResult::All);
    assert_eq!((reader.corruption(), fs::read(reader.segment_path(0)).expect("reads")), (vec![], healthy));
}

#[test]
fn verifies_again_when_the_interval_is_over() {
    let files = TestDir::new();
    let dir =
        LogDir::open(files.path(), options(), Arc::clone(&files.clock) as Arc<dyn Clock>).expect("opens");
    let (log, healthy) = written(&dir, 1);
    let read = || log.reader().read(0, 1, Offset::MAX, true);
    read().expect("is healthy");
    flip(&log.reader(), &healthy, &[800]);
    read().expect("was verified a moment ago");
    files.clock.0.store(30_000, std::sync::atomic::Ordering::Relaxed);
    read().expect_err("is damaged");
}
