//! Golden scripts for compaction, and random logs that are compared with a simple model: a map from keys to
//! their last records.

mod log;
mod script;

use std::collections::BTreeMap;

use log::{Log, Record};
use ottla_records::{Batch, BatchHeader, Codec};
use proptest::prelude::*;

/// One batch of a producer, which is part of a transaction if the producer has one.
#[derive(Clone, Debug)]
enum Step {
    Write { producer: i64, keys: Vec<(u8, bool)>, codec: Codec },
    End { producer: i64, commit: bool },
}

fn step() -> impl Strategy<Value = Step> {
    let codec = prop_oneof![3 => Just(Codec::None), 1 => Just(Codec::Lz4)];
    let keys = prop::collection::vec((0u8..12, any::<bool>()), 1..6);
    prop_oneof![
        5 => (0i64..4, keys, codec).prop_map(|(producer, keys, codec)| Step::Write { producer, keys, codec }),
        1 => (1i64..4, any::<bool>()).prop_map(|(producer, commit)| Step::End { producer, commit }),
    ]
}

fn apply(log: &mut Log, step: &Step) {
    match step {
        Step::Write { producer, keys, codec } => {
            let value = log.end.to_be_bytes();
            let record = |(key, has_value): &(u8, bool)| (*key, has_value.then_some(&value[..]));
            log.write(*producer, *codec, &keys.iter().map(record).collect::<Vec<_>>());
        }
        Step::End { producer, commit } => log.end_transaction(*producer, *commit),
    }
}

fn latest(records: &[Record]) -> BTreeMap<u8, Option<Vec<u8>>> {
    let mut map: BTreeMap<_, _> = records.iter().map(|(_, key, value)| (*key, value.clone())).collect();
    map.retain(|_, value| value.is_some());
    map
}

fn last_header_of(batches: &[Batch], producer: i64) -> Option<BatchHeader> {
    let last =
        batches.iter().rev().find(|batch| batch.header.producer_id == producer && !batch.header.is_control());
    last.map(|batch| batch.header)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    /// Consumers see the same last value of each key after any number of cleanings.
    #[test]
    fn readers_see_the_last_value_of_each_key(
        rounds in prop::collection::vec((prop::collection::vec(step(), 1..25), 1usize..14, 0i64..150), 1..6)
    ) {
        let mut log = Log::default();
        let mut cleaned_to = 0;
        let mut now = 1000;
        for (steps, keys, wait) in &rounds {
            steps.iter().for_each(|step| apply(&mut log, step));
            log.table.on_high_watermark_moved(log.end);
            let stable = log.table.first_unstable().unwrap_or(log.end);
            let all = log.committed();
            let last: Vec<_> = (1..4).map(|id| last_header_of(&log.batches, id)).collect();
            if stable > cleaned_to {
                cleaned_to = log.clean((cleaned_to, stable), *keys, now);
            }
            now += wait;

            let seen = log.committed();
            prop_assert_eq!(latest(&seen), latest(&all));
            prop_assert!(seen.iter().all(|record| all.contains(record)), "records never change");
            prop_assert!(seen.windows(2).all(|pair| pair[0].0 < pair[1].0), "offsets grow");
            // Records before the end of the cleaning have different keys.
            let mut clean: Vec<u8> = seen.iter().filter(|r| r.0 < cleaned_to).map(|r| r.1).collect();
            let count = clean.len();
            clean.sort_unstable();
            clean.dedup();
            prop_assert_eq!(clean.len(), count);
            // The last batch of each producer keeps its sequence.
            for (id, last) in (1..4).zip(last) {
                let kept = last_header_of(&log.batches, id);
                prop_assert_eq!(kept.map(|h| h.last_sequence()), last.map(|h| h.last_sequence()));
            }
        }
    }
}

/// A tombstone must outlive an older value that no cleaning can remove.
#[test]
fn keeps_keys_deleted_when_a_batch_cannot_be_read() {
    let mut log = Log::default();
    let large = vec![0; 1 << 20];
    log.write(0, Codec::None, &[(3, Some(b"first"))]);
    log.write(0, Codec::Zstd, &[(1, Some(b"old")), (2, Some(&large)), (3, Some(b"second"))]);
    log.write(0, Codec::None, &[(1, None), (4, Some(b"old"))]);
    log.write(0, Codec::None, &[(4, Some(b"new"))]);
    for now in [0, 1000, 2000] {
        assert_eq!(log.clean((0, log.end), 100, now), log.end);
        let seen = log.committed();
        assert_eq!(latest(&seen).into_keys().collect::<Vec<_>>(), [2, 3, 4]);
        assert_eq!(latest(&seen)[&3].as_deref(), Some(&b"second"[..]));
        assert_eq!(seen.iter().filter(|record| record.1 == 4).count(), 1, "other batches are cleaned");
    }
}
