//! Corrupts each byte of a batch in turn. This crate must never panic, and must detect every change to the
//! payload.

use bytes::Bytes;
use ottla_records::{
    Batch, BatchBuilder, BatchHeader, Codec, Header, ProduceRules, TimestampType, batches, batches_lenient,
    check_produce,
    validate::{TargetCompression, is_transactional, request_error},
};
use ottla_types::{Millis, TopicPartition};

const NOW: i64 = 1_700_000_000_000;
const ALL: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

fn sample(codec: Codec) -> Bytes {
    let mut builder = BatchBuilder::new(0).compression(codec, None);
    for i in 0..4 {
        let header = Header { key: b"name", value: Some(b"value") };
        builder.append(NOW + i, Some(b"key"), Some(b"a value, a value, a value"), &[header; 2]);
    }
    builder.build()
}

/// Calls every function that takes untrusted bytes.
fn exercise(bytes: &Bytes, partition: &TopicPartition) {
    let _ = (request_error(bytes), is_transactional(bytes));
    let rules = ProduceRules::new(partition, 12, Millis(NOW));
    let _ = check_produce(bytes, &rules);
    let strict = ProduceRules {
        compacted: true,
        timestamp_type: TimestampType::LogAppendTime,
        compression: TargetCompression::Codec(Codec::Lz4, None),
        ..rules
    };
    let _ = check_produce(bytes, &strict);
    batches(bytes.clone()).chain(batches_lenient(bytes.clone())).filter_map(Result::ok).for_each(|batch| {
        let _ = batch.records().map(|mut records| while let Ok(Some(_)) = records.try_next() {});
        let _ = batch.stamp(i64::MAX, i32::MAX).to_batch().header.next_offset();
    });
}

/// Returns the replacement values to try for a byte: all other values if `all` is set, otherwise the
/// single-bit flips and some boundary values.
fn changes(byte: u8, all: bool) -> Vec<u8> {
    let mut values: Vec<u8> = if all {
        (0..=255).collect()
    } else {
        let bits = (0..8).map(|bit| byte ^ 1 << bit);
        bits.chain([0, 0x7f, 0x80, 0xff, byte.wrapping_add(1), byte.wrapping_sub(1)]).collect()
    };
    values.retain(|value| *value != byte);
    values
}

/// Recomputes the checksum, so that validation gets past the CRC check.
fn resealed(mut bytes: Vec<u8>) -> Bytes {
    if bytes.len() >= BatchHeader::LEN {
        let crc = crc32c::crc32c(&bytes[BatchHeader::CRC_FROM..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    }
    Bytes::from(bytes)
}

#[test]
fn never_panics_when_truncated() {
    let partition = TopicPartition::new("topic", 0);
    for codec in ALL {
        let whole = sample(codec);
        for len in 0..whole.len() {
            let cut = whole.slice(..len);
            exercise(&cut, &partition);
            assert!(Batch::parse(&cut, 0).is_err());
            // Truncated, with a matching length field.
            if len >= BatchHeader::LEN {
                let mut bytes = cut.to_vec();
                bytes[8..12].copy_from_slice(&(len as i32 - 12).to_be_bytes());
                let bytes = resealed(bytes);
                exercise(&bytes, &partition);
                let truncated = Batch::parse(&bytes, 0).expect("a batch");
                assert_eq!(truncated.verify_crc(), Ok(()));
                let mut records = truncated.records().expect("a codec");
                let mut found = 0;
                while let Ok(Some(_)) = records.try_next() {
                    found += 1;
                }
                // All records may be there if only the trailer of a gzip or LZ4 payload is missing.
                assert!(found < 4 || codec != Codec::None);
            }
        }
    }
}

#[test]
fn never_panics_when_any_byte_changes() {
    let partition = TopicPartition::new("topic", 0);
    for codec in ALL {
        let whole = sample(codec);
        for at in 0..whole.len() {
            for value in changes(whole[at], codec == Codec::None || at < BatchHeader::LEN) {
                let mut bytes = whole.to_vec();
                bytes[at] = value;
                let changed = Bytes::from(bytes.clone());
                if at >= BatchHeader::CRC_FROM {
                    let refused = check_produce(&changed, &ProduceRules::new(&partition, 12, Millis(NOW)));
                    assert_eq!(refused.expect_err("the checksum covers it").code.0, 2);
                } else {
                    exercise(&changed, &partition);
                }
                exercise(&resealed(bytes), &partition);
            }
        }
    }
}
