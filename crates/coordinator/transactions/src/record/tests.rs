//! Bytes that Apache Kafka 4.4.0 wrote, taken from its log, and properties of the format.

use proptest::{collection::btree_set, prelude::*};

use super::*;

fn unhex(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|i| u8::from_str_radix(&hex[i..i + 2], 16).expect("hex")).collect()
}

fn golden(id: &str, value: &str, expected: Transaction, is_flexible: bool) {
    let key = [&[0, 0, 0, id.len() as u8], id.as_bytes()].concat();
    let value = unhex(value);
    let expected = Record::Transaction { transactional_id: id.into(), value: expected, is_flexible };
    assert_eq!(Record::decode(&key, Some(&value)), Ok(Some(expected.clone())));
    let (our_key, our_value) = expected.encode().expect("short names");
    assert_eq!((&our_key[..], our_value.as_deref()), (&key[..], Some(&value[..])));
}

fn transaction(state: State, producer_epoch: i16, partitions: &[(&str, i32)]) -> Transaction {
    Transaction {
        producer_id: 0,
        previous_producer_id: 0,
        next_producer_id: -1,
        producer_epoch,
        last_producer_epoch: NO_EPOCH,
        timeout_ms: 60_000,
        state,
        partitions: partitions.iter().map(|(topic, id)| TopicPartition::new(*topic, *id)).collect(),
        started_ms: -1,
        updated_ms: 0,
        client_version: 0,
    }
}

#[test]
fn encodes_a_new_producer_as_kafka() {
    let value = Transaction {
        previous_producer_id: 1,
        producer_id: 1,
        updated_ms: 0x01a2_9df5_ff88,
        ..transaction(State::Empty, 0, &[])
    };
    golden(
        "b",
        "0001000000000000000100000000ea600000000001a29df5ff88ffffffffffffffff0100080000000000000001",
        value,
        true,
    );
}

#[test]
fn encodes_an_ongoing_transaction_as_kafka() {
    let value = Transaction {
        started_ms: 0x01a2_9df5_fd65,
        updated_ms: 0x01a2_9df5_fd65,
        client_version: 2,
        ..transaction(State::Ongoing, 2, &[("t", 0)])
    };
    golden(
        "a",
        "0001000000000000000000020000ea6001020274020000000000000001a29df5fd65000001a29df5fd65020008000000000000000002020002",
        value,
        true,
    );
}

#[test]
fn encodes_a_producer_without_epochs_left_as_kafka() {
    let prepared = Transaction {
        producer_id: 3,
        previous_producer_id: 3,
        next_producer_id: 4,
        started_ms: 0x01a2_9df9_01a7,
        updated_ms: 0x01a2_9df9_01a9,
        client_version: 2,
        ..transaction(State::PrepareCommit, i16::MAX, &[("t", 0)])
    };
    golden(
        "e",
        concat!(
            "000100000000000000037fff0000ea6002020274020000000000000001a29df901a9000001a29df901a7",
            "03000800000000000000030108000000000000000402020002"
        ),
        prepared.clone(),
        true,
    );
    golden(
        "e",
        "0001000000000000000400000000ea600401000001a29df901aa000001a29df901a7020008000000000000000302020002",
        prepared.complete(0x01a2_9df9_01aa),
        true,
    );
}

#[test]
fn encodes_version_0_as_kafka() {
    let value = Transaction {
        producer_id: 6,
        previous_producer_id: -1,
        updated_ms: 0x01a2_9dfc_8765,
        ..transaction(State::Empty, 0, &[])
    };
    golden(
        "v0",
        "0000000000000000000600000000ea6000ffffffff000001a29dfc8765ffffffffffffffff",
        value.clone(),
        false,
    );
    let ongoing = Transaction {
        started_ms: 0x01a2_9dfc_8766,
        updated_ms: 0x01a2_9dfc_8766,
        state: State::Ongoing,
        partitions: [TopicPartition::new("t", 0)].into(),
        ..value
    };
    golden(
        "v0",
        "0000000000000000000600000000ea6001000000010001740000000100000000000001a29dfc8766000001a29dfc8766",
        ongoing,
        false,
    );
}

#[test]
fn refuses_malformed_records_and_skips_later_types() {
    assert_eq!(Record::decode(&[0, 1, 0, 1, b'a'], Some(&[0, 0])), Ok(None));
    assert!(Record::decode(&[], None).is_err());
    assert!(Record::decode(&[0, 0, 0, 9, b'a'], None).is_err());
    assert!(Record::decode(&[0, 0, 0, 1, b'a'], Some(&[0, 2])).is_err());
    let dead = unhex("0000000000000000000600000000ea6006ffffffff000001a29dfc8765ffffffffffffffff");
    assert!(Record::decode(&[0, 0, 0, 1, b'a'], Some(&dead)).is_err());
    assert!(Record::Tombstone { transactional_id: "x".repeat(40_000).into() }.encode().is_err());
}

prop_compose! {
    fn any_transaction()(
        ids in any::<[i64; 3]>(),
        producer_epoch in any::<i16>(),
        last_producer_epoch in any::<i16>(),
        timeout_ms in any::<i32>(),
        state in proptest::sample::select(&State::ALL[..]),
        partitions in btree_set(("[a-c]{1,2}", any::<i32>()), 0..9),
        times in any::<[i64; 2]>(),
        client_version in 0i16..3,
    ) -> Transaction {
        let partitions = if state == State::Empty { Default::default() } else { partitions };
            let partitions = partitions.into_iter();
        Transaction {
            producer_id: ids[0],
            previous_producer_id: ids[1],
            next_producer_id: ids[2],
            producer_epoch,
            last_producer_epoch,
            timeout_ms,
            state,
            partitions: partitions.map(|(topic, id)| TopicPartition::new(topic, id)).collect(),
            started_ms: times[0],
            updated_ms: times[1],
            client_version,
        }
    }
}

proptest! {
    #[test]
    fn reads_back_every_record(value in any_transaction(), id in ".{0,9}", is_flexible: bool) {
        let written = Record::Transaction { transactional_id: id.into(), value: value.clone(), is_flexible };
        let (key, bytes) = written.encode().expect("short names");
        let read = Record::decode(&key, bytes.as_deref()).expect("our own bytes").expect("our own type");
        if is_flexible {
            prop_assert_eq!(read, written);
        } else {
            let Record::Transaction { value: read, .. } = read else { panic!("the record has a value") };
            let lost = (read.previous_producer_id, read.next_producer_id, read.client_version);
            prop_assert_eq!(lost, (-1, -1, 0));
            let value = Transaction { last_producer_epoch: NO_EPOCH, ..value };
            let previous_producer_id = value.previous_producer_id;
            let next_producer_id = value.next_producer_id;
            let client_version = value.client_version;
            prop_assert_eq!(Transaction { previous_producer_id, next_producer_id, client_version, ..read }, value);
        }
    }

    #[test]
    fn never_panics_on_any_bytes(key: Vec<u8>, value: Vec<u8>) {
        let _ = Record::decode(&key, Some(&value));
        let _ = Record::decode(&[0, 0, 0, 1, b'a'], Some(&[&[0, 1], &value[..]].concat()));
    }
}
