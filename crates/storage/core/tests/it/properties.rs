//! Property tests with random produce requests. Each sequence must be appended exactly once and in order,
//! even across restarts.

use ottla_storage_core::{AppendDecision, BatchInfo, Origin, ProducerTable, next_sequence};
use ottla_types::Millis;
use proptest::prelude::*;

#[derive(Clone, Debug)]
enum Step {
    /// The next new batch, with this number of records.
    Next(u8),
    /// A retry of the batch that was sent this many batches ago.
    Again(u8),
    /// A batch that skips this number of sequences.
    Skip(u8),
    /// The broker restarts from a snapshot.
    Restart,
    /// All but this number of batches are deleted, and the broker then restarts from the snapshot at the log
    /// start.
    Delete(u8),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        4 => (1..20u8).prop_map(Step::Next),
        3 => (0..9u8).prop_map(Step::Again),
        1 => (1..9u8).prop_map(Step::Skip),
        1 => Just(Step::Restart),
        1 => (0..9u8).prop_map(Step::Delete),
    ];
    prop::collection::vec(step, 1..80)
}

fn batch_info(first: i32, count: i32, at: i64) -> BatchInfo {
    BatchInfo {
        producer_id: 7,
        epoch: 0,
        first_sequence: first,
        last_sequence: next_sequence(first, count - 1),
        base_offset: at,
        last_offset: at + i64::from(count) - 1,
        max_timestamp: Millis(1),
        transactional: false,
        control: false,
    }
}

proptest! {
    #[test]
    fn appends_each_sequence_once_and_in_order(steps in steps(), first in prop_oneof![Just(0), Just(i32::MAX - 30), Just(i32::MAX)]) {
        let mut table = ProducerTable::default();
        let mut end = 0i64;
        let mut next = first;
        // First sequence, count and base offset of each batch.
        let mut log: Vec<(i32, i32, i64)> = Vec::new();
        for step in steps {
            match step {
                Step::Next(count) => {
                    let batch = batch_info(next, i32::from(count), end);
                    prop_assert_eq!(table.check(&batch, Origin::Client), Ok(AppendDecision::Append));
                    table.record(&batch, Millis(1));
                    log.push((next, i32::from(count), end));
                    next = next_sequence(next, i32::from(count));
                    end += i64::from(count);
                }
                Step::Again(back) => {
                    let Some(at) = log.len().checked_sub(1 + usize::from(back)) else { continue };
                    let (first, count, base) = log[at];
                    match table.check(&batch_info(first, count, end), Origin::Client) {
                        Ok(AppendDecision::Duplicate { base_offset, last_offset, .. }) => {
                            prop_assert!(back < 5);
                            prop_assert_eq!((base_offset, last_offset), (base, base + i64::from(count) - 1));
                        }
                        Ok(AppendDecision::Append) => prop_assert!(false, "appended twice"),
                        Err(_) => prop_assert!(back >= 5),
                    }
                }
                Step::Skip(by) => {
                    if log.is_empty() { continue }
                    let batch = batch_info(next_sequence(next, i32::from(by)), 1, end);
                    prop_assert!(table.check(&batch, Origin::Client).is_err());
                }
                Step::Delete(left) => {
                    let left = &log[log.len().saturating_sub(left.into())..];
                    table = table.before(left.first().map_or(end, |(_, _, base)| *base));
                    for (first, count, base) in left {
                        table.record(&batch_info(*first, *count, *base), Millis(1));
                    }
                }
                Step::Restart => table = ProducerTable::from_snapshot(&table.snapshot()).expect("own snapshot"),
            }
        }
    }

    #[test]
    fn reserves_no_memory_for_corrupt_snapshots(mut bytes in prop::collection::vec(any::<u8>(), 0..300), version in 0..3_u8) {
        if version > 0 && bytes.len() > 4 { bytes[..4].copy_from_slice(&[version, 0, 0, 0]); }
        if let Ok(table) = ProducerTable::from_snapshot(&bytes) {
            prop_assert!(table.len() <= bytes.len());
        }
    }
}
