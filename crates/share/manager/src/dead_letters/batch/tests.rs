//! Tests of the batches of dead letters.

use std::ops::Range;

use ottla_records::{
    BatchHeader, Codec, DEFAULT_RECORD_LIMIT, ProduceRules, check_produce, compression::compress,
};

use super::*;

const ROOMY: Limits = Limits { several_letters_bytes: 1 << 20, single_letter_bytes: 1 << 20 };
const NOW: Millis = Millis(9_000);

/// A dead letter as a consumer reads it.
#[derive(Debug, PartialEq, Eq)]
struct Letter {
    key: Option<String>,
    value: Option<String>,
    /// Each header as `key=value`.
    headers: Vec<String>,
}

impl Letter {
    fn header(&self, key: &str) -> Option<&str> {
        self.headers.iter().find_map(|header| header.strip_prefix(key)?.strip_prefix('='))
    }
}

fn rejected(offsets: Range<Offset>) -> DeadLetter {
    DeadLetter { offsets, delivery_count: 1, cause: DeadLetterCause::Rejected }
}

/// Returns a compressed batch up to `last`. Each record has a key, a header and a value of `bytes`.
fn source(offsets: &[Offset], last: Offset, bytes: usize) -> Batch {
    let mut builder = BatchBuilder::new(offsets[0]).compression(Codec::Lz4, None);
    for &offset in offsets {
        let key = format!("k{offset}");
        let value = "v".repeat(bytes);
        builder.append_at(offset, 5, Some(key.as_bytes()), Some(value.as_bytes()), &[header("trace", "t")]);
    }
    Batch::parse(&builder.last_offset(last).build(), 0).expect("a batch")
}

fn marker(offset: Offset) -> Batch {
    let mut builder = BatchBuilder::new(offset).control(true);
    builder.append(5, Some(&[0, 0, 0, 1]), Some(&[0; 6]), &[]);
    Batch::parse(&builder.build(), 0).expect("a batch")
}

fn build(log: &[Batch], letters: &[DeadLetter], copies_record: bool, limits: Limits) -> EncodedLetters {
    let source = TopicPartition { topic: "orders".into(), partition: 3 };
    let sender = LetterContext { source: &source, group: "workers", copies_record, now: NOW };
    let mut batch = LetterBatchBuilder::new(sender, letters, limits);
    for one in log {
        batch.add_batch(one);
    }
    batch.build()
}

fn read(built: &EncodedLetters) -> Vec<Letter> {
    let target = TopicPartition { topic: "dlq.orders".into(), partition: 0 };
    check_produce(&built.bytes, &ProduceRules::new(&target, 13, NOW)).expect("a leader takes it");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let batch = Batch::parse(&built.bytes, 0).expect("a batch");
    let mut records = batch.records().expect("records");
    let mut letters = Vec::new();
    while let Some(record) = records.try_next().expect("a record") {
        assert_eq!(record.timestamp, NOW.0);
        let headers =
            record.headers.map(|one| format!("{}={}", text(one.key), text(one.value.unwrap_or_default())));
        letters.push(Letter {
            key: record.key.map(text),
            value: record.value.map(text),
            headers: headers.collect(),
        });
    }
    letters
}

/// Returns each dead letter as `offset:key`.
fn keys(built: &EncodedLetters) -> Vec<String> {
    let show = |letter: Letter| {
        let offset = letter.header("__dlq.errors.offset").expect("an offset");
        format!("{offset}:{}", letter.key.as_deref().unwrap_or_default())
    };
    read(built).into_iter().map(show).collect()
}

#[test]
fn puts_headers_of_record_before_those_of_kafka() {
    let letters = [
        rejected(7..8),
        DeadLetter { offsets: 8..9, delivery_count: 5, cause: DeadLetterCause::LimitReached },
    ];
    let found = read(&build(&[source(&[7, 8], 8, 1)], &letters, false, ROOMY));
    let headers = [
        "trace=t",
        "__dlq.errors.topic=orders",
        "__dlq.errors.partition=3",
        "__dlq.errors.offset=7",
        "__dlq.errors.group=workers",
        "__dlq.errors.delivery.count=1",
        "__dlq.errors.message=Offset rejected by client.",
    ];
    assert_eq!(found[0], Letter { key: None, value: None, headers: headers.map(String::from).to_vec() });
    assert_eq!(found[1].header("__dlq.errors.delivery.count"), Some("5"));
    assert_eq!(
        found[1].header("__dlq.errors.message"),
        Some("Offset delivery count exceeded the threshold.")
    );
}

#[test]
fn copies_only_the_named_records() {
    let log = [source(&[0, 1, 2], 2, 2), source(&[3], 3, 2), source(&[4, 5, 6], 6, 2)];
    let built = build(&log, &[rejected(1..2), rejected(4..6)], true, ROOMY);
    assert_eq!(keys(&built), ["1:k1", "4:k4", "5:k5"]);
    assert_eq!(read(&built)[0].value.as_deref(), Some("vv"));
    assert_eq!((built.letters, built.end), (3, 6));
}

#[test]
fn writes_no_copy_when_compaction_removed_record() {
    let built = build(&[source(&[1, 3], 4, 1), source(&[6], 6, 1)], &[rejected(0..7)], true, ROOMY);
    assert_eq!(keys(&built), ["0:", "1:k1", "2:", "3:k3", "4:", "5:", "6:k6"]);
}

#[test]
fn skips_transaction_markers() {
    let log = [source(&[0], 0, 1), marker(1), source(&[2], 2, 1)];
    assert_eq!(keys(&build(&log, &[rejected(0..3)], true, ROOMY)), ["0:k0", "2:k2"]);
    let built = build(&log, &[rejected(1..2)], true, ROOMY);
    assert_eq!((built.letters, built.end), (0, 2));
}

#[test]
fn stops_when_next_letter_exceeds_the_batch() {
    let log = [source(&[0, 1, 2], 2, 300)];
    let letters = [rejected(0..3)];
    let size = build(&log, &letters, true, ROOMY).bytes.len();
    assert_eq!(build(&log, &letters, true, Limits { several_letters_bytes: size, ..ROOMY }).end, 3);
    let built = build(&log, &letters, true, Limits { several_letters_bytes: size - 1, ..ROOMY });
    assert_eq!(keys(&built), ["0:k0", "1:k1"]);
    assert_eq!(built.end, 2);
}

#[test]
fn omits_value_then_record_when_letter_is_too_large() {
    let log = [source(&[0], 0, 300)];
    let letters = [rejected(0..1)];
    let within = |single_letter_bytes| {
        build(&log, &letters, true, Limits { several_letters_bytes: 0, single_letter_bytes })
    };
    let size = within(usize::MAX).bytes.len();
    assert_eq!(read(&within(size))[0].header(OMITTED), None);

    let shorter = within(size - 1);
    let letter = read(&shorter).remove(0);
    assert_eq!((letter.key.as_deref(), letter.value.as_deref()), (Some("k0"), None));
    assert_eq!((letter.header("trace"), letter.header(OMITTED)), (Some("t"), Some("value")));

    let letter = read(&within(shorter.bytes.len() - 1)).remove(0);
    assert_eq!((letter.key.as_deref(), letter.value.as_deref()), (None, None));
    assert_eq!((letter.header("trace"), letter.header(OMITTED)), (None, Some("record")));
    assert_eq!(letter.header("__dlq.errors.offset"), Some("0"));
}

#[test]
fn shrinks_batch_until_nothing_is_left_to_omit() {
    let log = [source(&[0, 1], 1, 300)];
    let letters = [rejected(0..2)];
    let mut next = Some(ROOMY);
    let mut attempts = Vec::new();
    while let Some(limits) = next
        && attempts.len() < 10
    {
        let built = build(&log, &letters, true, limits);
        attempts.push(format!("{} {}", built.letters, read(&built)[0].header(OMITTED).unwrap_or("whole")));
        next = limits.lowered_after(&built);
    }
    assert_eq!(attempts, ["2 whole", "1 whole", "1 value", "1 record", "1 record"]);
}

#[test]
fn omits_record_when_it_is_a_decompression_bomb() {
    // The reader refuses the record for its length field, so the test needs none of its bytes.
    let mut length = 2 * (DEFAULT_RECORD_LIMIT + 1);
    let mut payload = Vec::new();
    while length >= 0x80 {
        payload.push(length as u8 | 0x80);
        length >>= 7;
    }
    payload.push(length as u8);
    payload.extend([0; 64]);
    let mut bomb = source(&[0], 0, 1);
    bomb.bytes = [&bomb.bytes[..BatchHeader::LEN], &compress(Codec::Lz4, None, &payload)].concat().into();
    let built = build(&[bomb, source(&[1], 1, 1)], &[rejected(0..2)], true, ROOMY);
    assert_eq!(keys(&built), ["0:", "1:k1"]);
    assert_eq!(read(&built)[0].header(OMITTED), Some("record"));
}
