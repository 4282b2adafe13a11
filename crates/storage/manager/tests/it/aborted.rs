//! Aborted transactions in the store.

use ottla_storage::{DirOptions, Log, LogConfig};
use ottla_storage_core::AbortedTransaction;
use ottla_types::Offset;

use crate::support::{TestDir, partition, simple, topic_id};

fn aborted(producer_id: i64, first_offset: Offset, last_offset: Offset) -> AbortedTransaction {
    AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset: first_offset }
}

fn stored(log: &Log, offsets: std::ops::Range<Offset>) -> Vec<i64> {
    let found = log.reader().aborted(offsets, log.reader().aborted_end()).expect("reads");
    found.into_iter().map(|one| one.producer_id).collect()
}

#[test]
fn forgets_aborted_transactions_with_their_markers() {
    let files = TestDir::new();
    let dir = files.open(DirOptions::default());
    let mut log = dir.create_log(&partition(), topic_id(), Default::default()).expect("creates");
    (0..10).for_each(|offset| log.append(&[simple(offset, 1)]).expect("appends"));
    log.store_aborted(&[aborted(1, 0, 2), aborted(2, 1, 5), aborted(3, 6, 8)]).expect("stores");
    assert_eq!((stored(&log, 0..10), stored(&log, 3..6)), (vec![1, 2, 3], vec![2]));

    log.truncate_to(4).expect("truncates");
    (4..10).for_each(|offset| log.append(&[simple(offset, 1)]).expect("appends"));
    log.store_aborted(&[aborted(1, 0, 2), aborted(4, 4, 9)]).expect("stores");
    assert_eq!(stored(&log, 0..10), [1, 4]);

    log.forget_aborted(&[0]).expect("forgets");
    log.close().expect("closes");
    dir.close(1).expect("closes");
    let (_dir, log, _) = files.reopen(DirOptions::default(), &LogConfig::default());
    assert_eq!(stored(&log, 0..10), [4]);
}
