//! Tests of the records against bytes of Kafka.

use proptest::prelude::*;

use super::*;
use crate::samples::{self, segment};

#[test]
fn reads_and_writes_records_as_kafka() {
    let copied = RemoteSegment { custom: Some(Bytes::from_static(samples::CUSTOM)), ..segment() };
    let change = SegmentRecord::change(&copied, SegmentState::CopyFinished, 2, Millis(1_700_000_000_001));
    for (record, value) in [(SegmentRecord::Added(segment()), samples::ADDED), (change, samples::CHANGED)] {
        assert_eq!(record.encode(), value);
        assert_eq!(SegmentRecord::decode(value), Ok(Some(record)));
        assert!((0..value.len()).all(|end| SegmentRecord::decode(&value[..end]).is_err()));
        assert!(SegmentRecord::decode(&[value, &[0]].concat()).is_err());
    }
}

#[test]
fn skips_other_types_but_refuses_newer_versions() {
    assert_eq!(SegmentRecord::decode(&[1, 2, 0, 7]), Ok(None));
    assert!(SegmentRecord::decode(&[&[1, 0, 1], &samples::ADDED[3..]].concat()).is_err());
}

#[test]
fn refuses_record_when_its_fields_are_impossible() {
    for wrong in [
        RemoteSegment { offsets: 100..100, ..segment() },
        RemoteSegment { offsets: -1..116, ..segment() },
        RemoteSegment { size: u32::MAX, ..segment() },
        RemoteSegment { topic: "../orders".into(), ..segment() },
        RemoteSegment { epochs: vec![], ..segment() },
        RemoteSegment { epochs: vec![(3, 106), (5, 100)], ..segment() },
    ] {
        assert!(SegmentRecord::decode(&SegmentRecord::Added(wrong.clone()).encode()).is_err(), "{wrong:?}");
    }
    let again = SegmentRecord::change(&segment(), SegmentState::CopyStarted, 2, Millis(0));
    assert!(SegmentRecord::decode(&again.encode()).is_err());
}

/// Kafka 4.3.1 returned these partitions.
#[test]
fn chooses_the_metadata_partition_as_kafka() {
    let topic = segment().partition.topic;
    let of = |partition| metadata_partition(TopicPartitionId { topic, partition }, 50);
    assert_eq!([0, 1, 2, 3, 4, 5].map(of), [6, 26, 4, 27, 35, 17]);
}

proptest! {
    #[test]
    fn writes_again_whatever_it_accepts(at in 0..samples::ADDED.len(), byte: u8) {
        let mut value = samples::ADDED.to_vec();
        value[at] = byte;
        if let Ok(Some(record)) = SegmentRecord::decode(&value) {
            prop_assert_eq!(SegmentRecord::decode(&record.encode()), Ok(Some(record)));
        }
    }
}
