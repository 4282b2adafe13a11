//! Tests of indexes and chunks, with a segment of Kafka and with our own.

use ottla_records::{BatchBuilder, BatchHeader, batches};
use proptest::prelude::*;

use super::*;
use crate::samples::{self, INDEXES, PLAIN, PLAIN_MANIFEST};

const ABORTED: AbortedTransaction =
    AbortedTransaction { producer_id: 4, first_offset: 90, last_offset: 100, last_stable_offset: 101 };

fn kafka_indexes(object: &[u8], chunk_bytes: u64) -> Result<Indexes, FormatError> {
    Indexes::decode(&samples::segment(), &Manifest::decode(PLAIN_MANIFEST.as_bytes())?, object, chunk_bytes)
}

/// Verifies all chunks. Returns each header with the number of its chunk.
fn read(
    segment: &RemoteSegment,
    indexes: &Indexes,
    log: &[u8],
) -> Result<Vec<(usize, BatchHeader)>, FormatError> {
    let mut found = Vec::new();
    for (number, chunk) in indexes.chunks.iter().enumerate() {
        let bytes = log.get(chunk.bytes.start as usize..chunk.bytes.end as usize).unwrap_or_default();
        chunk.verify(segment, &Bytes::copy_from_slice(bytes), |_, header| found.push((number, *header)))?;
    }
    Ok(found)
}

/// A segment that Ottla has uploaded.
struct Copied {
    segment: RemoteSegment,
    log: Vec<u8>,
    object: Bytes,
    manifest: Manifest,
}

impl Copied {
    /// Builds a segment of single-record batches. Each tuple gives the offset gap before the batch, its
    /// timestamp, and the size of its value.
    fn new(records: &[(i64, i64, usize)]) -> Self {
        let mut log = Vec::new();
        let mut end = 100i64;
        for (gap, timestamp, size) in records {
            let mut batch = BatchBuilder::new(end + gap).leader_epoch(3);
            let value = vec![7; *size];
            end = batch.append(*timestamp, None, Some(&value[..]), &[]) + 1;
            log.extend_from_slice(&batch.build());
        }
        let mut builder = IndexBuilder::new(100);
        batches(Bytes::from(log.clone())).for_each(|batch| builder.add(&batch.expect("a batch").header));
        let encoded = builder.finish(&[(1, 0), (3, 80)], &ProducerTable::default(), &[ABORTED]);
        let size = log.len() as u32;
        let epochs = vec![(3, 100)];
        let segment =
            RemoteSegment { offsets: 100..end, size, epochs, has_no_aborts: false, ..samples::segment() };
        let manifest = Manifest::decode(&Manifest::encode(&segment, &encoded, None)).expect("our manifest");
        Self { segment, log, object: encoded.bytes, manifest }
    }

    fn indexes(&self, object: &[u8]) -> Result<Indexes, FormatError> {
        Indexes::decode(&self.segment, &self.manifest, object, 100_000)
    }
}

fn records() -> impl Strategy<Value = Vec<(i64, i64, usize)>> {
    prop::collection::vec((0..3i64, -1..40i64, prop_oneof![0..50usize, 20_000..70_000usize]), 1..16)
}

#[test]
fn reads_the_indexes_of_kafka() {
    let indexes = kafka_indexes(INDEXES, 200).expect("valid indexes");
    let ranges: Vec<_> = indexes.chunks.iter().map(|chunk| chunk.bytes).collect();
    assert_eq!(ranges, [0..308, 308..462, 462..616]);
    assert_eq!(read(&samples::segment(), &indexes, PLAIN).map(|found| found.len()), Ok(8));
    assert_eq!([0, 108, 109, 112, 113].map(|offset| indexes.chunk_of_offset(offset)), [0, 0, 1, 1, 2]);
    assert_eq!([0, 1049, 1050, 2000].map(|timestamp| indexes.chunk_of_time(timestamp)), [0, 0, 1, 1]);
    assert_eq!(indexes.epochs, [(1, 0), (3, 80), (5, 106)]);
    let epochs = ottla_storage_core::checkpoint_files::epochs_text(&indexes.epochs);
    assert_eq!(epochs.as_bytes(), &INDEXES[162..]);
    assert_eq!(indexes.producers_before(110).first_unstable(), Some(90));
    assert!(!indexes.are_open_aborted);
}

#[test]
fn refuses_any_changed_bit_of_kafkas_segment() {
    let indexes = kafka_indexes(INDEXES, 1000).expect("valid indexes");
    for bit in 0..PLAIN.len() * 8 {
        let mut log = PLAIN.to_vec();
        log[bit / 8] ^= 1 << (bit % 8);
        assert!(read(&samples::segment(), &indexes, &log).is_err(), "bit {bit}");
    }
}

#[test]
fn refuses_chunk_when_its_indexed_batch_has_moved() {
    let indexes = kafka_indexes(INDEXES, 200).expect("valid indexes");
    let mut log = PLAIN.to_vec();
    log[308 + 7] -= 1;
    assert!(read(&samples::segment(), &indexes, &log).is_err());
}

#[test]
fn accepts_entry_when_it_stands_for_a_run_of_batches() {
    let mut object = INDEXES.to_vec();
    // The entry at position 308 gets the last offset of the next batch.
    object[11] += 2;
    let indexes = kafka_indexes(&object, 200).expect("valid indexes");
    assert_eq!(read(&samples::segment(), &indexes, PLAIN).map(|found| found.len()), Ok(8));
}

#[test]
fn accepts_older_epochs_only_before_the_log_start() {
    let indexes = kafka_indexes(INDEXES, 200).expect("valid indexes");
    let from =
        |start| read(&RemoteSegment { epochs: vec![(5, start)], ..samples::segment() }, &indexes, PLAIN);
    assert!(from(106).is_ok() && from(109).is_ok());
    assert!(from(104).is_err());
}

#[test]
fn refuses_objects_when_they_are_of_another_segment() {
    let own = Copied::new(&[(0, 1, 10)]);
    let other = Copied::new(&[(0, 2, 10)]);
    assert!(own.indexes(&other.object).is_err());
    assert!(read(&own.segment, &own.indexes(&own.object).expect("our indexes"), &other.log).is_err());
    let renamed = RemoteSegment { id: crate::SegmentId::default(), ..own.segment };
    assert!(Indexes::decode(&renamed, &own.manifest, &own.object, 1).is_err());
}

#[test]
fn writes_entries_with_the_meaning_of_kafka() {
    let copied = Copied::new(&[(0, 9, 70_000), (1, 5, 70_000), (0, 12, 0), (0, 12, 0), (0, 13, 0)]);
    let IndexSizes { offsets, times, .. } = copied.manifest.layout;
    let (offsets, rest) = copied.object.split_at(offsets as usize);
    let entries = formats::read_offsets(offsets, &copied.segment).expect("our index");
    let entries: Vec<_> = entries.iter().map(|entry| (entry.offset, entry.position)).collect();
    assert_eq!(entries, [(102, 70_072), (103, 140_144)]);
    let times = formats::read_times(&rest[..times as usize], &copied.segment);
    assert_eq!(times, Ok(vec![(9, 100), (12, 103), (13, 105)]));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn finds_every_offset_and_time(records in records()) {
        let copied = Copied::new(&records);
        prop_assert_eq!(copied.manifest.segment(), Ok(copied.segment.clone()));
        let indexes = copied.indexes(&copied.object).expect("our indexes");
        prop_assert_eq!(&indexes.aborted[..], &[ABORTED][..]);
        let found = read(&copied.segment, &indexes, &copied.log).expect("our batches");
        prop_assert_eq!(found.len(), records.len());
        for (number, header) in found {
            prop_assert_eq!(indexes.chunk_of_offset(header.last_offset()), number);
            prop_assert!(indexes.chunk_of_time(header.max_timestamp) <= number);
        }
    }

    #[test]
    fn refuses_any_changed_byte_of_our_objects(
        records in records(),
        place: prop::sample::Index,
        flip in 1..=255u8,
    ) {
        let copied = Copied::new(&records);
        let mut object = copied.object.to_vec();
        object[place.index(copied.object.len())] ^= flip;
        prop_assert!(copied.indexes(&object).is_err());

        let indexes = copied.indexes(&copied.object).expect("our indexes");
        let number = place.index(indexes.chunks.count());
        let chunk = indexes.chunks.join(number..number + 1);
        let bytes = &copied.log[chunk.bytes.start as usize..chunk.bytes.end as usize];
        for at in (0..BatchHeader::CRC_FROM).chain([place.index(bytes.len())]) {
            let mut changed = bytes.to_vec();
            changed[at] ^= flip;
            let result = chunk.verify(&copied.segment, &Bytes::from(changed), |_, _| {});
            prop_assert!(result.is_err(), "byte {}", at);
        }
    }

    #[test]
    fn covers_the_segment_when_kafkas_indexes_change(at in 0..INDEXES.len(), byte: u8, step in 0..700u64) {
        let mut object = INDEXES.to_vec();
        object[at] = byte;
        if let Ok(indexes) = kafka_indexes(&object, step) {
            let sizes = indexes.chunks.iter().map(|chunk| chunk.bytes.end - chunk.bytes.start);
            prop_assert_eq!(sizes.sum::<u64>(), 616);
            let found = read(&samples::segment(), &indexes, PLAIN).map(|found| found.len());
            prop_assert_eq!(found.unwrap_or(8), 8);
        }
    }
}
