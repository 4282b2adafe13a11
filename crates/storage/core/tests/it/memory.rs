//! Early expiry of producers, which frees their memory.

use ottla_storage_core::{AppendDecision, BatchInfo, Origin, ProducerTable};
use ottla_types::Millis;
use proptest::{collection::vec, prelude::*};

const RETRY_MS: i64 = 100;

/// Returns a batch whose client has chosen an old timestamp.
fn batch(producer_id: i64, sequence: i32, offset: i64) -> BatchInfo {
    BatchInfo {
        producer_id,
        epoch: 0,
        first_sequence: sequence,
        last_sequence: sequence,
        base_offset: offset,
        last_offset: offset,
        max_timestamp: Millis(-1000),
        transactional: false,
        control: false,
    }
}

fn ids(table: &ProducerTable) -> Vec<i64> {
    table.iter().map(|(id, _)| id).collect()
}

#[test]
fn expires_only_idle_producers_of_the_older_half() {
    let mut table = ProducerTable::default();
    table.record(&BatchInfo { transactional: true, ..batch(0, 0, 0) }, Millis(0));
    (1..8).for_each(|id| table.record(&batch(id, 0, id), Millis(id)));
    // This batch was replayed from the log during startup, so its append time is the client's timestamp.
    table.record(&batch(8, 0, 8), Millis(-1000));
    assert!(!table.expire_oldest(Millis(RETRY_MS), RETRY_MS));
    assert!(table.expire_oldest(Millis(RETRY_MS + 2), RETRY_MS));
    assert_eq!(ids(&table), [0, 3, 4, 5, 6, 7, 8]);
    while table.expire_oldest(Millis(2 * RETRY_MS), RETRY_MS) {}
    assert_eq!((ids(&table), table.first_unstable()), (vec![0, 8], Some(0)));
}

#[test]
fn admits_new_producers_after_a_high_id_has_expired() {
    let mut table = ProducerTable::default();
    table.record(&batch(i64::MAX, 0, 0), Millis(0));
    table.record(&batch(1, 0, 1), Millis(RETRY_MS));
    assert!(table.expire_oldest(Millis(RETRY_MS), RETRY_MS));
    assert_eq!(table.check(&batch(2, 0, 2), Origin::ClientFromZero), Ok(AppendDecision::Append));
}

proptest! {
    /// Each producer may retry its last two batches. A retry must neither be appended nor be rejected as out
    /// of order.
    #[test]
    fn never_appends_a_retry_when_memory_is_freed(steps in vec((0..8, 0..6_usize, 0..30_i64), 1..120)) {
        let mut table = ProducerTable::default();
        // The time of each producer's appends.
        let mut sent: [Vec<i64>; 6] = Default::default();
        let mut now = 0;
        for (offset, (step, producer, pause)) in (0..).zip(steps) {
            now += pause;
            let times = &mut sent[producer];
            match step {
                0 | 1 => _ = table.expire_oldest(Millis(now), RETRY_MS),
                2 => table = ProducerTable::from_snapshot(&table.snapshot()).expect("own snapshot"),
                _ => {
                    table.record(&batch(producer as i64, times.len() as i32, offset), Millis(now));
                    times.push(now);
                }
            }
            for (id, times) in sent.iter().enumerate() {
                for (sequence, _) in times.iter().enumerate().rev().take(2).filter(|(_, at)| now - **at < RETRY_MS) {
                    let verdict = table.check(&batch(id as i64, sequence as i32, 0), Origin::Client);
                    let is_safe = matches!(verdict, Ok(AppendDecision::Duplicate { .. }));
                    prop_assert!(is_safe, "producer {id}, sequence {sequence}: {verdict:?}");
                }
            }
        }
    }
}
