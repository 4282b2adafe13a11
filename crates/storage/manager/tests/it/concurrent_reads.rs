//! Readers run concurrently with a writer that appends, rolls and truncates.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, Ordering},
};

use ottla_records::StampedBatch;
use ottla_storage::{DirOptions, LogConfig, ReadError};
use ottla_types::Offset;

use crate::support::{TestDir, bytes_of, partition, simple, topic_id};

#[test]
fn reads_whole_batches_while_writer_rolls_and_truncates() {
    let files = TestDir::new();
    let options = DirOptions { tail_bytes: 8_000, max_open_files: 2, ..DirOptions::default() };
    let dir = files.open(options);
    let config = LogConfig { segment_bytes: 20_000, index_interval_bytes: 1024, ..LogConfig::default() };
    let mut log = dir.create_log(&partition(), topic_id(), Arc::new(config)).expect("creates");
    let done = AtomicBool::new(false);
    let safe = AtomicI64::new(0);
    let reader = log.reader();
    std::thread::scope(|scope| {
        for step in [1, 3_000, 100_000] {
            let reader = &reader;
            let done = &done;
            let safe = &safe;
            scope.spawn(move || {
                while !done.load(Ordering::Relaxed) {
                    // The writer never truncates below this offset, so these reads must be exact.
                    let bound = safe.load(Ordering::Acquire);
                    let mut from = (bound - 200).max(0);
                    while from < bound {
                        let slice = reader.read(from, step, bound, true).expect("reads");
                        for batch in ottla_records::batches(bytes_of(&slice)) {
                            let batch = batch.expect("whole");
                            batch.verify_crc().expect("sound");
                            assert_eq!(batch.header.base_offset, from);
                            from = batch.header.next_offset();
                        }
                    }
                    match reader.read(bound + 40, step, Offset::MAX, true) {
                        Ok(_) | Err(ReadError::OutOfRange { .. }) => {}
                        Err(error) => panic!("{error}"),
                    }
                    reader.find_by_timestamp(bound, &mut |_| true).expect("searches");
                }
            });
        }
        let reader = &reader;
        let done = &done;
        scope.spawn(move || {
            while !done.load(Ordering::Relaxed) {
                reader.sync_up_to(reader.log_end()).expect("syncs");
            }
        });
        for round in 0..600 {
            let from = log.log_end();
            let batches: Vec<StampedBatch> =
                (from..from + 20).map(|i| simple(i, usize::try_from(i % 400).expect("small"))).collect();
            log.append(&batches).expect("appends");
            if round % 3 == 0 {
                log.truncate_to(from + 5).expect("truncates");
            }
            if round % 7 == 0 {
                dir.checkpoint().expect("checkpoints");
            }
            // Batches that are more than one round old are never truncated.
            safe.store(from, Ordering::Release);
        }
        done.store(true, Ordering::Relaxed);
    });
    assert!(log.log_end() > 5_000);
}
