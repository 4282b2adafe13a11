//! Compares the transaction outcomes in a log before a loss and after its salvage.

use proptest::prelude::*;

use super::*;
use crate::TransactionOutcome::{Abort, Commit};

type Log = Vec<(BatchInfo, Option<TransactionEnd>)>;

/// Returns a log with one offset for each step: a producer's record, or its marker.
fn log_of(steps: &[(ProducerId, Option<TransactionOutcome>)]) -> Log {
    let batches = steps.iter().zip(0..).map(|(&(producer_id, marker), offset)| {
        let batch = BatchInfo {
            producer_id,
            epoch: 0,
            first_sequence: NO_SEQUENCE,
            last_sequence: NO_SEQUENCE,
            base_offset: offset,
            last_offset: offset,
            max_timestamp: Millis(0),
            transactional: true,
            control: marker.is_some(),
        };
        (batch, marker.map(|marker| TransactionEnd { marker, coordinator_epoch: 1 }))
    });
    batches.collect()
}

/// Returns the snapshot at `end`. The older half of its aborted transactions is in the store.
fn snapshot(log: &Log, end: Offset) -> KnownOutcomes {
    let mut producers = ProducerTable::default();
    for (batch, marker) in log.iter().filter(|(batch, _)| batch.base_offset < end) {
        match marker {
            Some(marker) => drop(producers.record_end(batch, *marker, Millis(0))),
            None => producers.record(batch, Millis(0)),
        }
    }
    let stored = producers.all_aborted().iter().filter(|one| one.last_offset < end / 2).copied().collect();
    producers.release_aborted(end / 2);
    KnownOutcomes { end, producers, stored }
}

/// Returns the log after a salvage of the gaps, and the undecided producers.
fn recover(log: &Log, gaps: &[(Offset, Offset)], known: &KnownOutcomes) -> (Log, BTreeSet<ProducerId>) {
    let gaps = gaps.iter().map(|(start, end)| *start..*end);
    let mut rest = log.clone();
    rest.retain(|(batch, _)| !gaps.clone().any(|gap| gap.contains(&batch.base_offset)));
    let mut lost = LostMarkers::new(&ProducerTable::default(), gaps);
    rest.iter().for_each(|(batch, end)| lost.record(batch, *end));
    let SyntheticMarkers { by_gap, undecided } = lost.decide(known);
    rest.extend(by_gap.iter().flatten().map(|one| (one.batch, Some(one.end))));
    rest.sort_by_key(|(batch, _)| batch.base_offset);
    assert!(rest.is_sorted_by(|(a, _), (b, _)| a.base_offset < b.base_offset));
    (rest, undecided)
}

fn outcome(log: &Log, of: &BatchInfo) -> Option<TransactionOutcome> {
    let later =
        log.iter().filter(|(it, _)| it.producer_id == of.producer_id && it.base_offset > of.base_offset);
    later.filter_map(|(_, end)| *end).map(|end| end.marker).next()
}

fn logs() -> impl Strategy<Value = Log> {
    let step = (0..3_i64, prop::sample::select(&[None, None, Some(Abort), Some(Commit)][..]));
    prop::collection::vec(step, 24).prop_map(|steps| log_of(&steps))
}

proptest! {
    #[test]
    fn keeps_all_outcomes_when_the_snapshot_is_later(
        log in logs(), start in 0..12_i64, len in 1..6_i64, lead in 0..6_i64,
    ) {
        let (rest, undecided) = recover(&log, &[(start, start + len)], &snapshot(&log, start + len + lead));
        prop_assert!(undecided.is_empty());
        for (batch, _) in rest.iter().filter(|(batch, _)| !batch.control) {
            prop_assert_eq!(outcome(&rest, batch), outcome(&log, batch), "{:?}", batch);
        }
    }

    #[test]
    fn commits_no_other_record_when_the_snapshot_is_old(
        log in logs(), first in 0..8_i64, second in 12..18_i64, len in 1..6_i64, end in 0..24_i64,
    ) {
        let gaps = [(first, first + len), (second, second + len)];
        let (rest, undecided) = recover(&log, &gaps, &snapshot(&log, end));
        prop_assert!(len < 3 || undecided.is_empty());
        for (batch, _) in rest.iter().filter(|(it, _)| !it.control && !undecided.contains(&it.producer_id)) {
            prop_assert!(outcome(&rest, batch) != Some(Commit) || outcome(&log, batch) == Some(Commit));
        }
    }
}

#[test]
fn aborts_the_older_epoch_when_only_one_marker_fits() {
    let mut log = log_of(&[(7, None), (8, None), (8, Some(Abort)), (7, Some(Commit)), (8, Some(Commit))]);
    log[3].0.epoch = 1;
    log[4].0.epoch = 2;
    let (rest, undecided) = recover(&log, &[(2, 3)], &KnownOutcomes::default());
    assert_eq!((outcome(&rest, &log[1].0), undecided), (Some(Abort), [7].into()));
}
