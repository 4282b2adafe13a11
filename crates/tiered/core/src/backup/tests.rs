//! Tests of the rules for backups of compacted topics.

use ottla_records::BatchBuilder;
use ottla_storage_core::{LeaderEpochs, Lineage};
use ottla_types::{LeaderEpoch, Millis, Offset, TopicId, TopicPartitionId};

use super::{
    chunk::ChunkName,
    plan::{BackupStep, LogState, MAX_AGE_MS, SeriesSummary},
    series::{Series, StoredChunk, UnusedSince, obsolete, restorable, unused_objects},
};
use crate::sweep::GracePeriod;

const ID: TopicPartitionId = TopicPartitionId { topic: TopicId::ZERO, partition: 0 };
/// The first chunk of series 0, with offsets 0 to 9 of leader epoch 3.
const FIRST: &str = "1.0.3.0.3.0.10.0.whole";

/// Returns the series of chunks that were written one per second, from time 0.
fn series(names: &[&str]) -> Vec<Series> {
    let listed = names.iter().zip(0..).map(|(name, second)| (*name, 100, Millis(1000 * second)));
    Series::find("", &listed.collect::<Vec<_>>())
}

fn ends(chain: &[StoredChunk]) -> Vec<Offset> {
    chain.iter().map(|stored| stored.chunk.end).collect()
}

fn tip(name: &str) -> SeriesSummary {
    SeriesSummary::from_chunks(&series(&[name])[0].chain).expect("has a chunk")
}

fn log(log_start: Offset, log_end: Offset, epochs: &[(LeaderEpoch, Offset)]) -> LogState {
    let epochs = LeaderEpochs::new(epochs.iter().copied());
    let lineage = Lineage { epochs, log_start, local_start: log_start, log_end };
    LogState { lineage, last_stable_offset: log_end, size: 100 }
}

fn batch_at(offset: Offset) -> Vec<u8> {
    let mut batch = BatchBuilder::new(offset);
    batch.append(0, Some(b"key"), Some(b"value"), &[]);
    batch.build().to_vec()
}

#[test]
fn ignores_name_when_it_is_not_that_of_a_chunk() {
    for name in ["", "1.0.3.0.3.0.10.0.whole#1", "1.0.3.0.3.11.10.0.whole", "1.0.3.0.3.0.10.-1.part"] {
        assert_eq!(ChunkName::parse(name), None, "{name}");
    }
}

#[test]
fn calls_chunk_newer_only_when_its_checksum_fits() {
    let chunk = tip(FIRST).last;
    let checksum = crc32c::crc32c(format!("{}new\x02", chunk.path("", ID)).as_bytes());
    let check = |sum: u32| chunk.check_format(ID, "it", &[&b"new\x02"[..], &sum.to_be_bytes()].concat());
    assert!(check(checksum).is_err_and(|why| why.contains("it has format 2")));
    assert_eq!(check(checksum ^ 1), Ok(()));
}

#[test]
fn refuses_chunk_when_changed_truncated_or_moved() {
    let chunk = tip(FIRST).last;
    let object = chunk.encode(ID, batch_at(9));
    assert_eq!(chunk.decode(ID, object.clone()).map(|batches| batches.len()), Ok(1));
    for at in 0..object.len() {
        let mut changed = object.to_vec();
        changed[at] ^= 1;
        assert!(chunk.decode(ID, changed.into()).is_err(), "byte {at}");
        assert!(chunk.decode(ID, object.slice(..at)).is_err(), "length {at}");
    }
    assert!(chunk.decode(TopicPartitionId { partition: 1, ..ID }, object).is_err());
    for batches in [batch_at(10), [batch_at(5), batch_at(5)].concat()] {
        assert!(chunk.decode(ID, chunk.encode(ID, batches)).is_err());
    }
}

#[test]
fn follows_new_leader_when_replaced_one_writes_more() {
    let all =
        series(&[FIRST, "1.0.3.1.4.10.15.0.whole", "1.0.3.1.3.10.30.0.whole", "1.0.3.2.4.15.20.0.part"]);
    assert!(!all[0].has_gap);
    assert_eq!(ends(&all[0].chain), [10, 15, 20]);
    assert_eq!(ends(restorable(&all[0].chain)), [10, 15]);
}

#[test]
fn ends_chain_when_a_chunk_is_missing() {
    let all = series(&[FIRST, "1.0.3.2.3.20.30.0.whole"]);
    assert!(all[0].has_gap);
    assert_eq!(ends(&all[0].chain), [10]);
}

#[test]
fn deletes_series_when_two_replace_it_and_grace_is_over() {
    let second = "1.1.3.0.3.0.20.0.whole";
    let gone = |third, now| obsolete(&series(&[FIRST, second, third]), Millis(now), 5000);
    assert_eq!(gone("2.0.9.0.3.0.30.0.whole", 6000), [tip(FIRST).last]);
    assert_eq!(gone("2.0.9.0.3.0.30.0.whole", 5999), []);
    assert_eq!(gone("2.0.9.0.3.0.30.0.part", 99_000), []);
    assert_eq!(gone("1.2.9.0.9.0.5.0.whole", 99_000), [], "the cluster has lost records");
}

#[test]
fn keeps_replaced_series_when_it_has_a_marker() {
    let all = series(&[FIRST, "1.0.3.keep", "1.1.3.0.3.0.20.0.whole", "1.2.3.0.3.0.30.0.whole"]);
    assert_eq!(obsolete(&all, Millis(99_000), 5000), []);
}

#[test]
fn continues_series_only_when_log_has_its_history() {
    for (log, step) in [
        (log(0, 10, &[(3, 0)]), BackupStep::UpToDate),
        (LogState { last_stable_offset: 5, ..log(1, 20, &[(3, 1)]) }, BackupStep::UpToDate),
        (log(0, 20, &[(3, 0), (4, 10)]), BackupStep::Continue),
        (log(5, 10, &[(3, 5)]), BackupStep::Continue),
        (log(12, 20, &[(3, 12)]), BackupStep::Renew),
        (log(0, 20, &[(3, 0), (4, 9)]), BackupStep::RenewAfterLoss),
        (log(0, 9, &[(3, 0)]), BackupStep::RenewAfterLoss),
        (log(0, 0, &[(4, 0)]), BackupStep::Preserve),
    ] {
        assert_eq!(tip(FIRST).next_step(&log, Millis(0)), step, "{log:?}");
    }
    assert_eq!(
        tip("1.0.3.0.-1.7.7.7.whole").next_step(&log(7, 7, &[(3, 7)]), Millis(0)),
        BackupStep::UpToDate
    );
}

#[test]
fn renews_series_when_it_is_old_or_outweighs_the_log() {
    let small = log(0, 10, &[(3, 0)]);
    assert_eq!(tip(FIRST).next_step(&small, Millis(MAX_AGE_MS)), BackupStep::Renew);
    let long = SeriesSummary::from_chunks(&[series(&[FIRST])[0].chain[0]; 100]).expect("has chunks");
    assert_eq!(long.next_step(&small, Millis(0)), BackupStep::Renew);
    assert_eq!(long.next_step(&LogState { size: 1 << 30, ..small }, Millis(0)), BackupStep::UpToDate);
}

#[test]
fn distrusts_series_when_tombstones_may_have_expired() {
    let hour = 3_600_000;
    assert!(!tip(FIRST).may_miss_tombstones(2 * hour, Millis(hour)));
    assert!(tip(FIRST).may_miss_tombstones(hour, Millis(hour)));
    assert!(tip("1.0.3.0.3.0.10.0.part").may_miss_tombstones(2 * hour, Millis(0)));
}

#[test]
fn finds_backup_unused_only_when_log_start_has_passed_it() {
    let all = series(&[FIRST, "1.0.3.keep"]);
    assert_eq!(unused_objects(&all, "d/", 9), None);
    assert_eq!(unused_objects(&all, "d/", 10), Some(vec!["d/1.0.3.keep".into(), format!("d/{FIRST}")]));
}

#[test]
fn waits_another_grace_period_when_backup_was_used_again() {
    let mut since = UnusedSince::default();
    let mut due =
        |unused: &[_], now| since.update(unused, GracePeriod { ms: 100, store_now: Some(Millis(now)) }).len();
    assert_eq!(
        [due(&[ID], 0), due(&[], 50), due(&[ID], 100), due(&[ID], 199), due(&[ID], 200)],
        [0, 0, 0, 0, 1]
    );
}
