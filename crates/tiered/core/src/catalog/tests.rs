//! Tests of packing, snapshots and trimming.

use bytes::Bytes;
use ottla_types::Millis;
use proptest::prelude::*;
use uuid::Uuid;

use super::*;
use crate::samples;

/// Returns a segment. Each pair of neighbors has the same offsets, and some segments have details.
fn segment(number: u16) -> RemoteSegment {
    let start = i64::from(number / 2) * 10;
    RemoteSegment {
        id: SegmentId(Uuid::from_u128(number.into())),
        offsets: start..start + 10,
        epochs: if number % 3 == 1 { vec![(3, start), (5, start + 4)] } else { vec![(3, start)] },
        custom: (number % 4 == 1).then_some(Bytes::from_static(samples::CUSTOM)),
        ..samples::segment()
    }
}

fn record(number: u16, state: SegmentState) -> SegmentRecord {
    match state {
        CopyStarted => SegmentRecord::Added(segment(number)),
        _ => SegmentRecord::change(&segment(number), state, 1, Millis(number.into())),
    }
}

/// Generates records in any order, with duplicates.
fn histories() -> impl Strategy<Value = Vec<SegmentRecord>> {
    let state = prop::sample::select(vec![CopyStarted, CopyFinished, DeleteStarted, DeleteFinished]);
    prop::collection::vec((0..6_u16, state).prop_map(|(number, state)| record(number, state)), 0..80)
}

fn replay(records: &[SegmentRecord], from: Offset) -> Catalog {
    let mut catalog = Catalog::default();
    for (offset, record) in (0..).zip(records).filter(|(offset, _)| *offset >= from) {
        catalog.apply_at(record.clone(), offset);
    }
    catalog
}

fn head() -> SnapshotHeader {
    let last = BatchIdentity { base: 5, next: 7, epoch: 2, crc: 99 };
    SnapshotHeader { source: segment(0).partition, partitions: 50, last, first_skipped: Some(0) }
}

#[test]
fn trims_only_when_records_are_known_and_unneeded() {
    let known = SnapshotHeader { first_skipped: None, ..head() };
    assert_eq!([3, 9].map(|first_needed| known.trimmed_start(first_needed, 2)), [Some(3), Some(5)]);
    assert_eq!(head().trimmed_start(3, 2), Some(0));
    assert_eq!(known.trimmed_start(3, 3), None);
}

proptest! {
    #[test]
    fn keeps_order_when_blocks_are_split(numbers in prop::collection::vec(0..400_u16, 0..600), after in 0..2100_i64) {
        let mut entries = Entries::default();
        let mut expected = BTreeMap::new();
        for entry in numbers.into_iter().map(|number| Entry::pack(segment(number), 0)) {
            prop_assert_eq!(entries.get(entry.key()), expected.get(&entry.key()));
            let removed = entries.remove(entry.key());
            prop_assert_eq!(&removed, &expected.remove(&entry.key()));
            if removed.is_none() {
                expected.insert(entry.key(), entry.clone());
                entries.insert(entry);
            }
        }
        prop_assert_eq!(entries.count, expected.len());
        prop_assert!(entries.ending_after(after).eq(expected.values().filter(|entry| entry.offsets.end > after)));
    }

    #[test]
    fn has_same_contents_when_read_from_snapshot(records in histories()) {
        let catalog = replay(&records, 0);
        prop_assert_eq!(Catalog::from_snapshot(&catalog.to_snapshot(&head(), Vec::new())), Ok((head(), catalog)));
    }

    #[test]
    fn refuses_snapshot_when_corrupt(records in histories(), at: prop::sample::Index, bits in 1_u8..) {
        let mut bytes = replay(&records, 0).to_snapshot(&head(), Vec::new());
        prop_assert!(Catalog::from_snapshot(&bytes[..at.index(bytes.len())]).is_err());
        *at.get_mut(&mut bytes) ^= bits;
        prop_assert!(Catalog::from_snapshot(&bytes).is_err());
        // Even with a matching checksum, wrong lengths must not cause a panic.
        bytes.truncate(bytes.len() - 4);
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        let _ = Catalog::from_snapshot(&bytes);
    }

    #[test]
    fn has_same_contents_when_rewritten_among_changes(mut log in histories(), mut later in histories()) {
        let contents = |log: &[SegmentRecord], from| {
            let segments = replay(log, from).segments_of(segment(0).partition).clone();
            (Vec::from_iter(segments.all()), segments.deleted_end())
        };
        // Brokers add each segment only once.
        later.retain(|record| matches!(record, SegmentRecord::Changed(_)));
        let expected = contents(&[&log[..], &later[..]].concat(), 0);
        let start = log.len() as Offset;
        let mut rewrite = Rewrite::new(&replay(&log, 0), &mut || segment(99).id);
        let mut later = later.into_iter();
        while !rewrite.is_done() {
            log.extend(later.next());
            let step = rewrite.step_records(&replay(&log, 0), 1, 1, Millis(0));
            log.extend(step.iter().flat_map(|record| SegmentRecord::decode(&record.encode()).expect("is valid")));
            rewrite.advance(1);
            prop_assert!(!rewrite.is_done() || contents(&log, start) == contents(&log, 0));
        }
        log.extend(later);
        prop_assert_eq!(&contents(&log, 0), &expected);
        prop_assert_eq!(&contents(&log, start), &expected);
    }

    #[test]
    fn has_same_segments_when_topic_is_trimmed(records in histories()) {
        let whole = replay(&records, 0);
        let trimmed = replay(&records, whole.first_needed());
        let partition = segment(0).partition;
        prop_assert_eq!(&trimmed.segments_of(partition).lists, &whole.segments_of(partition).lists);
        // A duplicate record can show that the upload of a deleted segment was finished after all.
        prop_assert!(trimmed.segments_of(partition).deleted_end() >= whole.segments_of(partition).deleted_end());
    }
}

#[test]
fn returns_same_segment_when_it_was_packed() {
    for number in 0..6 {
        let catalog = replay(&[record(number, CopyStarted), record(number, DeleteStarted)], 0);
        let deleting: Vec<_> = catalog.segments_of(segment(0).partition).deleting().collect();
        assert_eq!(deleting, [Arc::new(segment(number))]);
    }
}

#[test]
fn frees_memory_and_records_when_segments_are_deleted() {
    let states = [CopyStarted, CopyFinished, DeleteStarted, DeleteFinished];
    let records = states.map(|state| (0..1000).map(|number| record(number, state)).collect::<Vec<_>>());
    let partition = segment(0).partition;
    let bytes = |catalog: &Catalog| -> usize {
        catalog.segments_of(partition).lists.iter().map(Entries::memory).sum()
    };
    assert!(bytes(&replay(&records[..3].concat(), 0)) < 100_000);
    let mut catalog = replay(&records.concat(), 0);
    assert_eq!(bytes(&catalog), 0);
    assert_eq!(catalog.first_needed(), 999);
    catalog.forget(partition);
    assert_eq!(catalog.first_needed(), Offset::MAX);
}
