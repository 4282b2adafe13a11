//! Tests with valid batches.

use crate::{
    Batch, Codec, NO_TIMESTAMP, ProduceRules, TimestampType, ValidatedBatch, check_produce, compression,
    testing::*, validate::Origin,
};

#[track_caller]
fn accepted(bytes: &bytes::Bytes, rules: &ProduceRules<'_>) -> ValidatedBatch {
    let validated = check_produce(bytes, rules).unwrap_or_else(|refusal| panic!("{}", refusal.message));
    let stamped = validated.stamp(1000, 7);
    let written = stamped.to_batch();
    assert_eq!(Batch::parse(&written.bytes, 0).as_ref(), Ok(&written));
    assert_eq!(written.verify_crc(), Ok(()));
    assert_eq!((written.header.base_offset, written.header.partition_leader_epoch), (1000, 7));
    validated
}

#[track_caller]
fn unchanged(bytes: &bytes::Bytes, rules: &ProduceRules<'_>) {
    let validated = accepted(bytes, rules);
    assert_eq!(validated.stamp(0, -1).to_bytes(), bytes.slice(..validated.batch.bytes.len()));
    assert!(!validated.recompressed);
}

#[test]
fn keeps_batch_unchanged_with_every_codec() {
    for codec in ALL {
        let batch = raw(&[record(0), record(1)]).codec(codec).build();
        unchanged(&batch, &rules());
        let stamped = accepted(&batch, &rules()).stamp(5, 1);
        assert_eq!(stamped.payload.as_ptr(), batch[61..].as_ptr(), "the payload is shared");
    }
    let version = 3;
    unchanged(&raw(&[record(0)]).codec(Codec::Lz4).build(), &ProduceRules { version, ..rules() });
    let version = 7;
    unchanged(&raw(&[record(0)]).codec(Codec::Zstd).build(), &ProduceRules { version, ..rules() });
}

#[test]
fn ignores_incomplete_second_batch() {
    let good = raw(&[record(0)]).build();
    let more = raw(&[RawRecord { value: Some(vec![1; 100]), ..record(0) }]).build();
    for tail in [&[0; 5][..], &good[..40], &more[..70]] {
        unchanged(&concat(&[&good, tail]), &rules());
    }
}

#[test]
fn accepts_odd_batches_as_kafka() {
    let odd = |change: &dyn Fn(&mut RawRecord)| {
        let mut first = record(0);
        change(&mut first);
        for codec in ALL {
            unchanged(&raw(std::slice::from_ref(&first)).codec(codec).build(), &rules());
        }
    };
    odd(&|r| r.attributes = 0xff);
    odd(&|r| {
        r.key = None;
        r.value = None;
    });
    odd(&|r| r.headers = vec![(Some(b"a"), None), (Some(b"a"), Some(b"x")), (Some(b"\xff\xfe"), Some(b""))]);
    accepted(&raw(&[record(0)]).with(|h| h.partition_leader_epoch = 77).build(), &rules());
    for (id, epoch, sequence) in [(501, -1, 0), (-1, 0, 5), (-2, 0, -1)] {
        let batch = raw(&[record(0)]).with(|h| {
            h.producer_id = id;
            h.producer_epoch = epoch;
            h.base_sequence = sequence;
        });
        unchanged(&batch.build(), &rules());
    }
    // Unused attribute bits and a delete horizon stay, if the header needs no other change.
    for attributes in [0x7f80, 0x40, 0x10] {
        unchanged(&raw(&[record(0)]).with(|h| h.attributes = attributes).build(), &rules());
    }
    // Uncompressed records keep any offset deltas.
    for offsets in [[0, 0], [1, 0], [0, 5], [5, 6]] {
        unchanged(&raw(&offsets.map(record)).build(), &rules());
    }
    let empty_key = RawRecord { key: Some(b""), ..record(0) };
    unchanged(&raw(&[empty_key]).build(), &ProduceRules { compacted: true, ..rules() });
    let limit = raw(&[record(0)]).build().len();
    unchanged(&raw(&[record(0)]).build(), &ProduceRules { max_message_bytes: limit, ..rules() });
}

#[test]
fn accepts_payloads_of_several_frames() {
    let one = record(0).bytes();
    let two = record(1).bytes();
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Zstd] {
        let pieces = [&one, &two].map(|bytes| compression::compress(codec, None, bytes)).concat();
        unchanged(
            &raw(&[record(0), record(1)]).with(|h| h.set_codec(codec)).payload(pieces).build(),
            &rules(),
        );
    }
    let with_tail = |codec: Codec, tail: &[u8]| {
        let payload = [&compression::compress(codec, None, &one)[..], tail].concat();
        unchanged(&raw(&[record(0)]).with(|h| h.set_codec(codec)).payload(payload).build(), &rules());
    };
    with_tail(Codec::Gzip, b"\0");
    with_tail(Codec::Lz4, b"xyz");
    with_tail(Codec::Snappy, b"\0\0");
}

#[test]
fn corrects_maximum_timestamp() {
    let records =
        [record(0), RawRecord { timestamp: 7, ..record(1) }, RawRecord { timestamp: 7, ..record(2) }];
    for codec in ALL {
        let batch = raw(&records).with(|h| h.max_timestamp = NOW + DAY).codec(codec).build();
        let validated = accepted(&batch, &rules());
        assert_eq!((validated.max_timestamp, validated.header().max_timestamp), (NOW + 7, NOW + 7));
        assert_eq!((validated.index_of_max_timestamp, validated.log_append_time), (1, NO_TIMESTAMP));
    }
    // Correcting the maximum timestamp also clears unused attribute bits. The delete horizon stays.
    let odd = raw(&records)
        .with(|h| {
            h.max_timestamp = 5;
            h.attributes = 0x7fc0;
        })
        .build();
    assert_eq!(accepted(&odd, &rules()).header().attributes, 0x40);
}

#[test]
fn accepts_records_without_timestamps() {
    let limited = ProduceRules { timestamp_before_max_ms: 1000, timestamp_after_max_ms: 1000, ..rules() };
    let none = raw(&[record(0)])
        .with(|h| {
            h.base_timestamp = -1;
            h.max_timestamp = -1;
        })
        .build();
    unchanged(&none, &limited);
    assert_eq!(accepted(&none, &limited).max_timestamp, NO_TIMESTAMP);
    let claimed = raw(&[record(0)])
        .with(|h| {
            h.base_timestamp = -1;
            h.max_timestamp = 5;
        })
        .build();
    assert_eq!(accepted(&claimed, &limited).header().max_timestamp, NO_TIMESTAMP);
    let before_1970 = raw(&[record(0)])
        .with(|h| {
            h.base_timestamp = -5;
            h.max_timestamp = -5;
        })
        .build();
    assert_eq!(accepted(&before_1970, &rules()).max_timestamp, NO_TIMESTAMP);
}

#[test]
fn sets_append_time_when_topic_wants_it() {
    let rules = ProduceRules { timestamp_type: TimestampType::LogAppendTime, ..rules() };
    for codec in ALL {
        // The limits for timestamps do not apply.
        let batch = raw(&[RawRecord { timestamp: -DAY, ..record(0) }, record(1)]).codec(codec).build();
        let validated = accepted(&batch, &rules);
        assert_eq!(validated.header().timestamp_type(), TimestampType::LogAppendTime);
        assert_eq!((validated.max_timestamp, validated.log_append_time), (NOW, NOW));
        assert_eq!(validated.header().base_timestamp, NOW);
        let written = validated.stamp(10, 0).to_batch();
        let mut records = written.records().expect("sound");
        while let Some(record) = records.try_next().expect("sound") {
            assert_eq!(record.timestamp, NOW);
        }
    }
}

#[test]
fn clears_append_time_on_create_time_topics() {
    let records = [record(0), RawRecord { timestamp: 7, ..record(1) }];
    let claim = raw(&records)
        .with(|h| {
            h.attributes = 0x08;
            h.max_timestamp = NOW + 1000;
        })
        .build();
    let validated = accepted(&claim, &rules());
    assert_eq!(validated.header().timestamp_type(), TimestampType::CreateTime);
    assert_eq!((validated.max_timestamp, validated.index_of_max_timestamp), (NOW + 1000, 0));
}

#[test]
fn accepts_control_batches_from_coordinators() {
    let rules = ProduceRules { origin: Origin::Coordinator, ..rules() };
    unchanged(
        &raw(&[record(0)])
            .with(|h| {
                h.attributes = 0x30;
                h.producer_id = 5;
            })
            .build(),
        &rules,
    );
}
