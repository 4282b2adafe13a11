//! Tests with invalid batches and their error codes.

use bytes::Bytes;
use ottla_types::ErrorCode;

use crate::{
    BatchRejection, Codec, ProduceRules, TimestampType, check_produce, compression, testing::*,
    validate::TargetCompression,
};

const SERVER_ERROR: i16 = -1;
const CORRUPT: i16 = 2;
const TOO_LARGE: i16 = 10;
const TOO_LARGE_FOR_SEGMENT: i16 = 18;
const TIMESTAMP: i16 = 32;
const NO_ZSTD: i16 = 76;
const INVALID: i16 = 87;

fn refusal_of(bytes: &Bytes, rules: &ProduceRules<'_>) -> BatchRejection {
    let refusal = check_produce(bytes, rules).expect_err("refused");
    assert!(!refusal.message.is_empty());
    refusal
}

#[track_caller]
fn refused(code: i16, bytes: &Bytes) {
    let refusal = refusal_of(bytes, &rules());
    assert_eq!(refusal.code, ErrorCode(code), "{}", refusal.message);
    assert_eq!(refusal.record_errors, [], "{}", refusal.message);
}

#[track_caller]
fn refused_by(code: i16, bytes: &Bytes, rules: &ProduceRules<'_>) {
    let refusal = refusal_of(bytes, rules);
    assert_eq!(refusal.code, ErrorCode(code), "{}", refusal.message);
}

/// Checks that the batch gets the same code with and without compression.
#[track_caller]
fn refused_both(code: i16, batch: &RawBatch) {
    refused(code, &batch.clone().build());
    for codec in ALL {
        refused(code, &batch.clone().codec(codec).build());
    }
}

fn two() -> RawBatch {
    raw(&[record(0), record(1)])
}

#[test]
fn refuses_bytes_that_are_no_batch() {
    let good = two().build();
    for len in [0, 10, 16, 20, 60, good.len() - 1] {
        refused(INVALID, &good.slice(..len));
    }
    for length in [0, -1, 13] {
        refused(CORRUPT, &two().length(length));
    }
    // 14 is valid in the oldest format. 48 is one byte less than a header needs.
    for length in [14, 48, 49] {
        refused(CORRUPT, &two().length(length).slice(..length as usize + 12));
    }
    refused(INVALID, &two().length(good.len() as i32 - 12 + 1));
    refused(SERVER_ERROR, &two().length(i32::MAX));
    for magic in [3, -1, 127] {
        refused(CORRUPT, &two().magic(magic));
    }
    for magic in [0, 1] {
        refused(INVALID, &two().magic(magic));
        refused(INVALID, &concat(&[&two().magic(magic), &good]));
    }
}

#[test]
fn refuses_second_batch() {
    let good = two().build();
    refused(INVALID, &concat(&[&good, &good]));
    refused(INVALID, &concat(&[&good, &two().magic(1)]));
    refused(CORRUPT, &concat(&[&good, &two().magic(5)]));
    refused(CORRUPT, &concat(&[&good, &[0; 20]]));
}

#[test]
fn refuses_zstd_before_version_7() {
    let zstd = two().codec(Codec::Zstd);
    for version in [3, 6] {
        let rules = ProduceRules { version, ..rules() };
        refused_by(NO_ZSTD, &zstd.clone().build(), &rules);
        refused_by(NO_ZSTD, &zstd.clone().bad_crc(), &rules);
        refused_by(SERVER_ERROR, &two().with(|h| h.attributes = 5).bad_crc(), &rules);
        refused_by(NO_ZSTD, &concat(&[&zstd.clone().build(), &two().build()]), &rules);
    }
}

#[test]
fn checks_base_offset_before_size_before_checksum() {
    refused(INVALID, &two().with(|h| h.base_offset = 5).build());
    refused(INVALID, &two().with(|h| h.base_offset = 5).bad_crc());
    refused(CORRUPT, &two().bad_crc());
    let rules = ProduceRules { max_message_bytes: 76, ..rules() };
    refused_by(TOO_LARGE, &two().build(), &rules);
    refused_by(TOO_LARGE, &two().bad_crc(), &rules);
    refused_by(INVALID, &two().with(|h| h.base_offset = 5).build(), &rules);
    // These checks also apply to a batch that is shorter than a header.
    let short = two().with(|h| h.base_offset = 5).length(48).slice(..60);
    refused_by(INVALID, &short, &rules);
}

#[test]
fn checks_segment_size_after_all_other_limits() {
    let small = ProduceRules { segment_bytes: 76, ..rules() };
    refused_by(TOO_LARGE_FOR_SEGMENT, &two().build(), &small);
    refused_by(TOO_LARGE, &two().build(), &ProduceRules { max_message_bytes: 76, ..small });
    let no_key = raw(&[RawRecord { key: None, ..record(0) }, record(1)]).build();
    refused_by(INVALID, &no_key, &ProduceRules { compacted: true, ..small });
    let exact = ProduceRules { segment_bytes: two().build().len(), ..rules() };
    assert!(check_produce(&two().build(), &exact).is_ok());
}

#[test]
fn limits_records_in_compressed_batches_only() {
    let small = ProduceRules { max_record_bytes: 6, ..rules() };
    let rewritten = ProduceRules { compression: TargetCompression::Codec(Codec::None, None), ..small };
    for rules in [small, rewritten] {
        refused_by(INVALID, &two().codec(Codec::Gzip).build(), &rules);
    }
    assert!(check_produce(&two().build(), &small).is_ok());
    let enough = ProduceRules { max_record_bytes: 100, ..rules() };
    assert!(check_produce(&two().codec(Codec::Gzip).build(), &enough).is_ok());
}

#[test]
fn refuses_unknown_codecs() {
    for codec in [5, 6, 7] {
        refused(SERVER_ERROR, &two().with(|h| h.attributes = codec).build());
    }
    refused(
        SERVER_ERROR,
        &two()
            .with(|h| {
                h.attributes = 5;
                h.last_offset_delta = 7;
            })
            .build(),
    );
    refused(SERVER_ERROR, &two().with(|h| h.attributes = 0x25).build());
    refused(CORRUPT, &two().with(|h| h.attributes = 5).bad_crc());
    refused(
        INVALID,
        &two()
            .with(|h| {
                h.attributes = 5;
                h.base_offset = 5;
            })
            .build(),
    );
}

#[test]
fn refuses_wrong_counts_control_bit_and_sequence() {
    for (count, last) in [(0, 0), (0, -1), (-1, 1), (3, 1), (2, 5), (2, -5), (-4, -5), (i32::MIN, i32::MAX)] {
        refused_both(
            INVALID,
            &two().with(|h| {
                h.records_count = count;
                h.last_offset_delta = last;
            }),
        );
    }
    refused_both(INVALID, &two().with(|h| h.attributes = 0x20));
    for sequence in [-1, -7] {
        refused_both(
            INVALID,
            &two().with(|h| {
                h.producer_id = 500;
                h.base_sequence = sequence;
            }),
        );
    }
}

#[test]
fn refuses_malformed_records() {
    let broken = |change: &dyn Fn(&mut RawRecord)| {
        let mut first = record(0);
        change(&mut first);
        raw(&[first, record(1)])
    };
    refused_both(INVALID, &broken(&|r| r.size_error = 100));
    refused_both(INVALID, &broken(&|r| r.size_error = -9));
    refused_both(INVALID, &broken(&|r| r.tail = b"xx"));
    refused_both(INVALID, &broken(&|r| r.header_count = Some(-1)));
    refused_both(INVALID, &broken(&|r| r.header_count = Some(100_000)));
    refused_both(INVALID, &broken(&|r| r.headers = vec![(None, Some(b"x"))]));
    // Kafka's brokers do not compare a record's length with its fields in compressed batches. Its consumers
    // do.
    refused_both(INVALID, &broken(&|r| r.size_error = 1));
    refused_both(INVALID, &broken(&|r| r.size_error = -1));
    refused_both(
        INVALID,
        &two().with(|h| {
            h.records_count = 3;
            h.last_offset_delta = 2;
        }),
    );
    refused_both(
        INVALID,
        &two().with(|h| {
            h.records_count = 1;
            h.last_offset_delta = 0;
        }),
    );
    let payload = [&record(0).bytes()[..], &[0]].concat();
    refused_both(INVALID, &raw(&[record(0)]).payload(payload));
    refused_both(INVALID, &raw(&[record(0)]).payload(vec![0, 1, 2]));
    // If a record's length has too many bytes, Kafka answers -1 for uncompressed batches.
    refused_both(INVALID, &raw(&[record(0)]).payload(vec![0xff; 8]));
    refused_both(INVALID, &raw(&[record(0)]).payload([&[28, 0][..], &[0xff; 11], &[0, 0]].concat()));
}

#[test]
fn refuses_payloads_that_cannot_be_decompressed() {
    let as_codec = |codec: Codec, payload: Vec<u8>| {
        raw(&[record(0)]).with(|h| h.set_codec(codec)).payload(payload).build()
    };
    let good = |codec| compression::compress(codec, None, &record(0).bytes());
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        refused(SERVER_ERROR, &as_codec(codec, b"not compressed at all".to_vec()));
        let cut = good(codec);
        refused(SERVER_ERROR, &as_codec(codec, cut[..cut.len() - 3].to_vec()));
    }
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4] {
        refused(SERVER_ERROR, &as_codec(codec, Vec::new()));
    }
    // An empty zstd payload, and a snappy header alone, are payloads without records.
    refused(INVALID, &as_codec(Codec::Zstd, Vec::new()));
    refused(INVALID, &as_codec(Codec::Snappy, good(Codec::Snappy)[..16].to_vec()));
    refused(SERVER_ERROR, &as_codec(Codec::Zstd, [&good(Codec::Zstd)[..], b"xyz"].concat()));
    // Only the first LZ4 frame is read.
    let frames = [good(Codec::Lz4), compression::compress(Codec::Lz4, None, &record(1).bytes())].concat();
    refused(INVALID, &two().with(|h| h.set_codec(Codec::Lz4)).payload(frames).build());
}

#[test]
fn refuses_wrong_offsets_in_compressed_batches() {
    for offsets in [[0, 0], [1, 0], [0, 5], [5, 6]] {
        for codec in [Codec::Gzip, Codec::Zstd] {
            refused(SERVER_ERROR, &raw(&offsets.map(record)).codec(codec).build());
        }
    }
}

#[test]
fn refuses_records_without_key_when_topic_is_compacted() {
    let keyless = |offset| RawRecord { key: None, ..record(offset) };
    let rules = ProduceRules { compacted: true, ..rules() };
    for codec in ALL {
        let batch = raw(&[record(0), keyless(1), keyless(2)]).codec(codec).build();
        let refusal = refusal_of(&batch, &rules);
        assert_eq!(refusal.code, ErrorCode::INVALID_RECORD);
        let at: Vec<_> = refusal.record_errors.iter().map(|(index, _)| *index).collect();
        assert_eq!(at, [1, 2]);
        assert!(
            refusal
                .record_errors
                .iter()
                .all(|(_, text)| text.as_ref().is_some_and(|t| t.contains("topic-0")))
        );
        // A malformed record takes precedence over errors of earlier records.
        let broken = RawRecord { header_count: Some(-1), ..record(1) };
        let batch = raw(&[keyless(0), broken]).codec(codec).build();
        assert_eq!(refusal_of(&batch, &rules).record_errors, []);
    }
    // As in Kafka, all invalid records are listed. The message repeats three of them.
    let many: Vec<_> = (0..3000).map(keyless).collect();
    let refusal = refusal_of(&raw(&many).build(), &rules);
    assert_eq!(refusal.record_errors.len(), 3000);
    assert_eq!(refusal.message.matches("topic-0").count(), 3);
}

#[test]
fn limits_listed_records_by_batch_size() {
    let keyless: Vec<_> = (0..100_000).map(|i| RawRecord { key: None, ..record(i) }).collect();
    let batch = raw(&keyless).codec(Codec::Zstd).build();
    let refusal = refusal_of(&batch, &ProduceRules { compacted: true, ..rules() });
    assert!(refusal.message.contains("due to 100000 record errors"));
    assert!(refusal.record_errors.len() <= 1000 + batch.len() / 7);
}

#[test]
fn lists_few_records_when_the_batch_is_tiny() {
    let keyless: Vec<_> = (0..1000).map(|_| RawRecord { key: None, ..record(0) }).collect();
    let batch = raw(&keyless).codec(Codec::Zstd).build();
    let refusal = refusal_of(&batch, &ProduceRules { compacted: true, ..rules() });
    assert!(refusal.message.contains("due to 1000 record errors"));
    assert!((30..200).contains(&refusal.record_errors.len()));
}

#[test]
fn refuses_timestamps_outside_limits() {
    let limited = ProduceRules { timestamp_before_max_ms: 1000, timestamp_after_max_ms: 1000, ..rules() };
    let at = |timestamp| RawRecord { timestamp, ..record(0) };
    for codec in ALL {
        for timestamp in [-DAY, DAY, -1001, 1001] {
            let batch = raw(&[record(0), RawRecord { timestamp, ..record(1) }]).codec(codec).build();
            let refusal = refusal_of(&batch, &limited);
            assert_eq!(refusal.code, ErrorCode::INVALID_TIMESTAMP);
            assert_eq!(refusal.record_errors.iter().map(|(index, _)| *index).collect::<Vec<_>>(), [1]);
        }
    }
    // The default allows one hour in the future and any time in the past.
    refused_by(TIMESTAMP, &raw(&[at(2 * 3_600_000)]).build(), &rules());
    refused_by(TIMESTAMP, &raw(&[record(0)]).with(|h| h.base_timestamp = i64::MIN).build(), &rules());
    refused_by(
        TIMESTAMP,
        &raw(&[record(0), RawRecord { timestamp: i64::MAX, ..record(1) }]).build(),
        &rules(),
    );
    // The first record has no key and an invalid timestamp. Its message names the missing key, but the error
    // code is that for timestamps.
    let both = RawRecord { key: None, ..at(-DAY) };
    let refusal = refusal_of(
        &raw(&[both, RawRecord { offset: 1, ..at(-DAY) }]).build(),
        &ProduceRules { compacted: true, ..limited },
    );
    assert_eq!(refusal.code, ErrorCode::INVALID_TIMESTAMP);
    assert!(refusal.record_errors[0].1.as_ref().is_some_and(|text| text.contains("key")));
    assert!(refusal.record_errors[1].1.as_ref().is_some_and(|text| text.contains("timestamp")));
    refused_by(INVALID, &raw(&[at(-DAY), record(1)]).with(|h| h.records_count = 1).build(), &limited);
}

#[test]
fn refuses_append_time_from_producers() {
    let rules = ProduceRules { timestamp_type: TimestampType::LogAppendTime, ..rules() };
    let refusal = refusal_of(&two().with(|h| h.attributes = 0x08).build(), &rules);
    assert_eq!(refusal.code, ErrorCode::INVALID_TIMESTAMP);
    assert_eq!(refusal.record_errors.len(), 2);
    // CreateTime topics refuse LogAppendTime, too, if the records have no timestamps.
    let claim = |h: &mut crate::BatchHeader| {
        h.attributes = 0x08;
        h.max_timestamp = -1;
    };
    refused_by(TIMESTAMP, &two().with(claim).build(), &crate::testing::rules());
}

#[test]
fn stops_bombs_at_limit() {
    let huge = RawRecord { value: Some(vec![0; 3 << 20]), ..record(0) };
    for codec in [Codec::Gzip, Codec::Lz4, Codec::Zstd] {
        let batch = raw(std::slice::from_ref(&huge)).codec(codec).build();
        refused_by(TOO_LARGE, &batch, &ProduceRules { max_uncompressed_bytes: 2 << 20, ..rules() });
        assert!(check_produce(&batch, &rules()).is_ok(), "{codec}");
    }
}

#[test]
fn counts_headers_when_a_large_record_has_many() {
    let empty = || Some(&b""[..]);
    let many = RawRecord { headers: (0..200_000).map(|_| (empty(), empty())).collect(), ..record(0) };
    let batch = raw(&[many]).codec(Codec::Gzip).build();
    refused_by(TOO_LARGE, &batch, &ProduceRules { max_uncompressed_bytes: 2 << 20, ..rules() });
    assert!(check_produce(&batch, &rules()).is_ok());
}

#[test]
fn stops_at_the_limit_when_zstd_has_a_large_window() {
    // A window of 128 MiB, and 500 blocks that each repeat one byte 128 Ki times.
    let block = |last: u8| [0x02 | last, 0, 0x10, 0];
    let blocks = (0..500).flat_map(|index| block(u8::from(index == 499)));
    let frame = [0x28, 0xb5, 0x2f, 0xfd, 0, 17 << 3].into_iter().chain(blocks).collect();
    let batch = raw(&[record(0)]).codec(Codec::Zstd).payload(frame).build();
    refused_by(TOO_LARGE, &batch, &ProduceRules { max_uncompressed_bytes: 1 << 20, ..rules() });
    refused_by(TOO_LARGE, &batch, &ProduceRules { max_held_bytes: 2 << 20, ..rules() });
    refused_by(SERVER_ERROR, &batch, &rules());
}

#[test]
fn limits_only_records_that_must_be_in_memory() {
    let huge = RawRecord { value: Some(vec![0; 3 << 20]), ..record(0) };
    let batch = raw(&[huge]).codec(Codec::Lz4).build();
    let small = ProduceRules { max_held_bytes: 2 << 20, ..rules() };
    assert!(check_produce(&batch, &small).is_ok());
    assert!(check_produce(&batch, &ProduceRules { compacted: true, ..rules() }).is_ok());
    refused_by(TOO_LARGE, &batch, &ProduceRules { compacted: true, max_held_bytes: 2 << 20, ..rules() });
    let compression = crate::validate::TargetCompression::Codec(Codec::Zstd, None);
    assert!(check_produce(&batch, &ProduceRules { compression, ..rules() }).is_ok());
    refused_by(TOO_LARGE, &batch, &ProduceRules { compression, ..small });
}
