//! Producers whose memory is freed before their expiry.

use ottla_replica_core::{BatchInfo, EarlyExpiry, Origin, ProducerRefusal, ProducerTable, Verdict};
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

fn expire_early(table: &mut ProducerTable, now: i64, lacks_memory: bool) {
    let now = Millis(now);
    table.expire_early(EarlyExpiry { now, earliest: now, retry_ms: RETRY_MS, lacks_memory });
}

#[test]
fn refuses_forgotten_ids_until_they_cannot_retry() {
    let mut table = ProducerTable::default();
    table.record(&BatchInfo { transactional: true, ..batch(0, 0, 0) }, Millis(0));
    (1..9).for_each(|id| table.record(&batch(id, 0, id), Millis(id)));
    assert!(table.forget_older_half());
    table = ProducerTable::from_snapshot(&table.snapshot()).expect("own snapshot");
    assert_eq!(table.iter().map(|(id, _)| id).collect::<Vec<_>>(), [0, 5, 6, 7, 8]);
    let check = |table: &ProducerTable, id| table.check(&batch(id, 0, 9), Origin::ClientFromZero);
    assert_eq!(check(&table, 4), Err(ProducerRefusal::Forgotten { producer_id: 4 }));
    assert_eq!(check(&table.before(9), 4), Err(ProducerRefusal::Forgotten { producer_id: 4 }));
    assert_eq!(check(&table, 9), Ok(Verdict::Append));
    expire_early(&mut table, 0, false);
    expire_early(&mut table, RETRY_MS + 3, false);
    assert!(check(&table, 4).is_err());
    expire_early(&mut table, 2 * RETRY_MS, false);
    assert_eq!((check(&table, 4), table.len()), (Ok(Verdict::Append), 5));
    expire_early(&mut table, 2 * RETRY_MS, true);
    assert_eq!((table.len(), table.first_unstable()), (1, Some(0)), "the open transaction stays");
    assert!(!table.forget_older_half());
}

proptest! {
    /// Each producer may retry its last two batches. A retry must be neither appended, nor taken for a gap.
    #[test]
    fn never_appends_a_retry_when_memory_is_freed(steps in vec((0..12, 0..6_usize, 0..30_i64), 1..120)) {
        let mut table = ProducerTable::default();
        let mut log = Vec::new();
        // The time of each producer's appends.
        let mut sent: [Vec<i64>; 6] = Default::default();
        let mut now = 0;
        for (step, producer, pause) in steps {
            now += pause;
            let times = &mut sent[producer];
            let next = batch(producer as i64, times.len() as i32, log.len() as i64);
            match step {
                0 => _ = table.forget_older_half(),
                1 | 2 => expire_early(&mut table, now, step == 1),
                3 => table = ProducerTable::from_snapshot(&table.snapshot()).expect("own snapshot"),
                4 => {
                    table = ProducerTable::default();
                    log.iter().for_each(|batch: &BatchInfo| table.record(batch, batch.max_timestamp));
                }
                // A follower gets batches that its own table would refuse.
                _ if step < 8 || table.check(&next, Origin::Client).is_ok() => {
                    table.record(&next, Millis(now));
                    log.push(next);
                    times.push(now);
                }
                _ => {}
            }
            for (id, times) in sent.iter().enumerate() {
                for (sequence, _) in times.iter().enumerate().rev().take(2).filter(|(_, at)| now - **at < RETRY_MS) {
                    let verdict = table.check(&batch(id as i64, sequence as i32, 0), Origin::Client);
                    let is_safe = matches!(verdict, Ok(Verdict::Duplicate { .. }) | Err(ProducerRefusal::Forgotten { .. }));
                    prop_assert!(is_safe, "producer {id}, sequence {sequence}: {verdict:?}");
                }
            }
        }
    }
}
