//! Checks real batches against a registry, as a broker does.

use std::sync::Arc;

use ottla_config::{BrokerConfig, SchemaValidation};
use ottla_records::{
    BatchBuilder, BatchHeader, BatchRejection, Codec, Header, ProduceRules,
    validate::{Inspector as _, TargetCompression, check_inspected},
};
use ottla_schemas_core::{Freshness, Registry, Validation, ValidationResults};
use ottla_types::{ErrorCode, Millis, TopicPartition};
use serde_json::{Value, json};

use crate::log::{Node, json, settings};

const IDS: &str = "confluent.value.schema.validation=true";
const PAYLOADS: &str = "ottla.value.payload.validation=true";
const COUNTS: &str = "ottla.value.payload.validation=true ottla.schema.validation.mode=count";
const STRATEGY: &str = "confluent.value.subject.name.strategy=io.confluent.kafka.serializers.subject";
const ORDER: &str = r#"{"type":"record","name":"shop.Order","fields":[{"name":"paid","type":"boolean"}]}"#;
const MESSAGES: &str = r#"syntax = "proto3"; package shop; message Refund { string why = 1; }
    message Order { message Line { bytes data = 1; } }"#;

/// Key, value and headers.
#[derive(Clone, Default)]
struct Sent(Option<Vec<u8>>, Option<Vec<u8>>, Vec<(&'static str, Vec<u8>)>);

fn framed(id: i32, rest: &[u8]) -> Vec<u8> {
    [&[0], &id.to_be_bytes()[..], rest].concat()
}

fn value(id: i32, rest: &[u8]) -> Sent {
    plain(&framed(id, rest))
}

fn plain(bytes: &[u8]) -> Sent {
    Sent(None, Some(bytes.into()), Vec::new())
}

fn register(node: &mut Node, subject: &str, format: &str, schema: &str) -> Value {
    let body = json!({"schemaType": format, "schema": schema}).to_string();
    let response = node.send("POST", &format!("/subjects/{subject}/versions"), &body);
    assert_eq!(response.status, 200, "{}", response.body);
    json(&response.body)
}

/// Returns a registry with these subjects, formats and schemas. Its ids count from 1.
fn node(schemas: &[(&str, &str, &str)]) -> Node {
    let mut node = Node::new(settings());
    for (subject, format, schema) in schemas {
        register(&mut node, subject, format, schema);
    }
    node
}

/// The conditions under which a batch for the topic `t` is validated.
#[derive(Clone)]
struct Check<'a> {
    registry: Option<&'a Registry>,
    rules: Arc<SchemaValidation>,
    freshness: Freshness,
    may_take_long: bool,
    codec: Codec,
    target: TargetCompression,
}

impl<'a> Check<'a> {
    fn new(node: &'a Node, configs: &str) -> Self {
        let pairs = configs.split(' ').map(|pair| pair.split_once('=').unwrap());
        let topic =
            BrokerConfig::default().topic(&pairs.map(|(key, text)| (key.into(), text.into())).collect());
        Self {
            registry: Some(&node.registry),
            rules: topic.schema_validation.clone().unwrap(),
            freshness: Freshness::Current,
            may_take_long: true,
            codec: Codec::None,
            target: TargetCompression::Producer,
        }
    }

    /// Returns the verdict, the findings, and whether the check has expected long work.
    fn run(&self, records: &[Sent]) -> (Result<(), BatchRejection>, Option<ValidationResults>, bool) {
        let mut batch = BatchBuilder::new(0).compression(self.codec, None);
        for Sent(key, value, headers) in records {
            let headers =
                headers.iter().map(|(key, value)| Header { key: key.as_bytes(), value: Some(value) });
            batch.append(0, key.as_deref(), value.as_deref(), &headers.collect::<Vec<_>>());
        }
        let batch = batch.build();
        let partition = TopicPartition::new("t", 0);
        let usual = ProduceRules::new(&partition, 13, Millis(0));
        let rules = ProduceRules { compression: self.target, max_held_bytes: 1 << 20, ..usual };
        let mut validation = Validation::new(self.registry, self.freshness, "t", &self.rules, batch.len());
        let is_long = validation.expects_long_work(&BatchHeader::parse(&batch).unwrap());
        validation.begin(self.may_take_long);
        let verdict = check_inspected(&batch, &rules, Some(&mut validation)).map(drop);
        (verdict, validation.results().cloned(), is_long)
    }

    fn code(&self, records: &[Sent]) -> ErrorCode {
        self.run(records).0.map_or_else(|refusal| refusal.code, |()| ErrorCode::NONE)
    }

    /// Returns the indexes of the refused records.
    fn refused(&self, records: &[Sent]) -> Vec<i32> {
        let Err(refusal) = self.run(records).0 else { return Vec::new() };
        assert_eq!(refusal.code, ErrorCode::INVALID_RECORD, "{}", refusal.message);
        refusal.record_errors.iter().map(|(index, _)| *index).collect()
    }

    fn reason(&self, record: Sent) -> String {
        self.run(&[record]).0.unwrap_err().record_errors.remove(0).1.unwrap()
    }

    /// Returns the valid, invalid and unchecked records of an accepted batch.
    fn counts(&self, records: &[Sent]) -> (usize, [usize; 5], usize) {
        let (verdict, findings, _) = self.run(records);
        assert_eq!(verdict, Ok(()));
        findings.map(|it| (it.valid, it.invalid, it.unchecked)).unwrap()
    }
}

#[test]
fn names_each_invalid_record_in_every_kind_of_batch() {
    let node = node(&[("t-value", "AVRO", ORDER), ("other", "AVRO", "\"int\"")]);
    let large = value(1, &[7; 300 << 10]);
    let records =
        [value(1, b"any"), plain(b"{}"), Sent::default(), large, value(2, b""), value(3, b""), plain(b"")];
    for codec in [Codec::None, Codec::Lz4, Codec::Zstd] {
        for target in [TargetCompression::Producer, TargetCompression::Codec(Codec::Snappy, None)] {
            let check = Check { codec, target, ..Check::new(&node, IDS) };
            assert_eq!(check.refused(&records), [1, 4, 5, 6], "{codec} to {target:?}");
        }
    }
    let check = Check::new(&node, IDS);
    assert!(check.reason(plain(b"{}")).contains("KafkaAvroSerializer"));
    assert!(
        check.reason(value(2, b"")).starts_with(
            "The value names the schema 2, which is not registered under the subject 't-value'."
        )
    );
}

#[test]
fn checks_keys_by_their_own_subject() {
    let node = node(&[("t-value", "AVRO", ORDER), ("t-key", "AVRO", "\"int\"")]);
    let keyed = |id| Sent(Some(framed(id, &[2])), Some(framed(1, &[1])), Vec::new());
    let records = [keyed(2), keyed(1), plain(b"x"), value(2, &[2])];
    assert_eq!(Check::new(&node, "confluent.key.schema.validation=true").refused(&records), [1]);
    let both = Check::new(&node, &format!("ottla.key.payload.validation=true {IDS}"));
    assert_eq!(both.refused(&records), [1, 2, 3]);
    assert!(both.reason(keyed(1)).starts_with("The key names the schema 1,"));
}

#[test]
fn reads_the_guid_and_the_indexes_of_the_last_header() {
    let mut node = node(&[]);
    let guid =
        register(&mut node, "t-value", "PROTOBUF", MESSAGES)["guid"].as_str().unwrap().replace('-', "");
    let guid = u128::from_str_radix(&guid, 16).unwrap();
    let header =
        |guid: u128, indexes: &[u8]| ("__value_schema_id", [&[1], &guid.to_be_bytes()[..], indexes].concat());
    // Only the nested message accepts bytes that are not valid UTF-8.
    let sent = |headers| Sent(None, Some(b"\x0a\x01\xff".into()), headers);
    let line = || header(guid, &[4, 2, 0]);
    let records = [
        sent(vec![line()]),
        sent(vec![header(guid, &[0])]),
        sent(vec![header(guid + 1, &[0]), line(), ("other", vec![9])]),
        sent(vec![line(), header(guid + 1, &[4, 2, 0])]),
        sent(vec![header(guid, &[])]),
        sent(vec![("__key_schema_id", line().1)]),
    ];
    assert_eq!(Check::new(&node, PAYLOADS).refused(&records), [1, 3, 4, 5]);
    assert_eq!(Check::new(&node, IDS).refused(&records), [3, 5]);
}

#[test]
fn derives_the_subject_from_the_name_of_the_record() {
    let node = node(&[
        ("shop.Order", "AVRO", ORDER),
        ("shop.Order.Line", "PROTOBUF", MESSAGES),
        ("t-shop.Refund", "PROTOBUF", MESSAGES),
        ("t-Visit", "JSON", r#"{"title":"Visit"}"#),
        ("t-value", "AVRO", "\"int\""),
    ]);
    let records = [
        value(1, b""),
        value(2, &[4, 2, 0]),
        value(2, &[0]),
        value(3, b""),
        value(4, b""),
        value(2, &[2, 9]),
        value(2, &[2, 8]),
    ];
    let by = |strategy| Check::new(&node, &format!("{IDS} {STRATEGY}.{strategy}NameStrategy"));
    assert_eq!(by("Record").refused(&records), [2, 3, 4, 5, 6]);
    assert_eq!(by("TopicRecord").refused(&records), [0, 1, 4, 5, 6]);
    assert_eq!(by("Topic").refused(&records), [0, 1, 2, 3, 5, 6]);
    assert!(by("Record").reason(value(2, &[0])).contains("under the subject 'shop.Refund'"));
}

#[test]
fn looks_only_into_the_context_of_the_topic() {
    let node = node(&[("other", "AVRO", "\"int\""), (":.team:t-value", "AVRO", ORDER)]);
    assert_eq!(Check::new(&node, PAYLOADS).refused(&[value(1, &[1])]), [0]);
    let check = Check::new(&node, &format!("{PAYLOADS} confluent.schema.validation.context.name=team"));
    assert_eq!(check.refused(&[value(1, &[1]), value(1, &[2])]), [1]);
}

#[test]
fn accepts_a_version_until_it_is_deleted_permanently() {
    let mut node = node(&[("t-value", "AVRO", ORDER), ("other", "AVRO", ORDER)]);
    assert_eq!(node.send("DELETE", "/subjects/t-value", "").status, 200);
    assert_eq!(Check::new(&node, PAYLOADS).code(&[value(1, &[1])]), ErrorCode::NONE);
    assert_eq!(node.send("DELETE", "/subjects/t-value?permanent=true", "").status, 200);
    assert_eq!(Check::new(&node, PAYLOADS).refused(&[value(1, &[1])]), [0]);
}

#[test]
fn refuses_payloads_that_do_not_fit_in_each_format() {
    let cases: [(_, _, &[u8], &[u8], _); 3] = [
        ("AVRO", ORDER, &[1], &[2], "paid"),
        ("PROTOBUF", MESSAGES, b"\0\x0a\x01a", b"\0\x0a\x01\xff", "why"),
        ("JSON", r#"{"required":["page"]}"#, br#"{"page":1}"#, b"{}", "page"),
    ];
    for (format, schema, good, bad, field) in cases {
        let node = node(&[("t-value", format, schema)]);
        let records = [value(1, good), value(1, bad), value(1, good)];
        assert_eq!(Check::new(&node, IDS).code(&records), ErrorCode::NONE);
        let check = Check::new(&node, PAYLOADS);
        assert_eq!(check.refused(&records), [1]);
        let reason = check.reason(value(1, bad));
        assert!(
            reason.starts_with("The value does not fit the schema 1.") && reason.contains(field),
            "{reason}"
        );
    }
}

#[test]
fn never_calls_a_record_invalid_when_the_copy_may_lag() {
    let node = node(&[("t-value", "AVRO", ORDER), ("other", "AVRO", "\"int\"")]);
    let cases = [
        (Freshness::MayLag, ErrorCode::OPERATION_NOT_ATTEMPTED),
        (Freshness::Unknown, ErrorCode::NOT_ENOUGH_REPLICAS),
    ];
    for (freshness, code) in cases {
        let check = Check { freshness, ..Check::new(&node, IDS) };
        assert_eq!([1, 2, 3].map(|id| check.code(&[value(id, b"")])), [ErrorCode::NONE, code, code]);
        assert_eq!(check.run(&[value(3, b"")]).1, None);
        let unloaded = Check { registry: None, ..check };
        assert_eq!(unloaded.code(&[value(1, b"")]), code);
        assert_eq!(unloaded.refused(&[plain(b"x")]), [0]);
    }
    let dropped = Check { registry: None, ..Check::new(&node, IDS) };
    assert_eq!(dropped.code(&[value(1, b"")]), ErrorCode::NOT_ENOUGH_REPLICAS);
}

#[test]
fn counts_each_reason_and_refuses_nothing_when_told_so() {
    let mut node = node(&[("t-value", "AVRO", ORDER), ("other", "AVRO", "\"int\"")]);
    node.put(r#"{"keytype":"SCHEMA","subject":"t-value","version":2}"#, Some(r#"{"id":9,"schema":"{"}"#));
    let mut records =
        vec![value(1, &[1]), plain(b"x"), value(3, b""), value(2, b""), value(9, b""), value(1, &[2])];
    records.extend([value(3, b""), value(1, &vec![0; 4 << 20]), value(1, &[0])]);
    let check = Check { codec: Codec::Lz4, ..Check::new(&node, COUNTS) };
    assert_eq!(check.counts(&records), (2, [1, 2, 1, 1, 1], 1));
    assert_eq!(
        Check { freshness: Freshness::Unknown, ..check.clone() }.counts(&records),
        (2, [1, 0, 0, 1, 1], 4)
    );
    assert_eq!(Check { registry: None, ..check }.counts(&records), (0, [1, 0, 0, 0, 0], 8));
    let refusing = Check { codec: Codec::Lz4, ..Check::new(&node, IDS) };
    assert_eq!(refusing.code(&records[7..]), ErrorCode::MESSAGE_TOO_LARGE);
}

#[test]
fn leaves_parsing_json_and_large_work_to_the_long_pass() {
    let mut node = node(&[]);
    let stored = [("\"bytes\"", "AVRO"), ("{}", "JSON")];
    for (id, (schema, format)) in (1..).zip(stored) {
        let key = json!({"keytype": "SCHEMA", "subject": "t-value", "version": id}).to_string();
        node.put(key, Some(&json!({"id": id, "schemaType": format, "schema": schema}).to_string()));
    }
    let long = Check::new(&node, COUNTS);
    let quick = Check { may_take_long: false, ..long.clone() };
    let codes = |records: &[Sent]| [&quick, &long, &quick].map(|check| check.code(records));
    let later = ErrorCode::MESSAGE_TOO_LARGE;
    assert_eq!(codes(&[value(1, &[0])]), [later, ErrorCode::NONE, ErrorCode::NONE]);
    assert_eq!(codes(&[value(2, b"1")]), [later, ErrorCode::NONE, later]);
    let many = vec![value(1, &[0]); 3000];
    assert_eq!(codes(&many), [later, ErrorCode::NONE, later]);
    assert_eq!([&many[..], &many[..100]].map(|records| long.run(records).2), [true, false]);
    let ids = Check { may_take_long: false, ..Check::new(&node, IDS) };
    assert_eq!((ids.code(&many), ids.run(&many).2), (ErrorCode::NONE, false));
    assert_eq!(ids.code(&Vec::from_iter((3..3000).map(|id| value(id, b"")))), later);
}

#[test]
fn ends_the_check_when_a_batch_needs_too_many_steps() {
    let node = node(&[("t-value", "AVRO", r#"{"type":"fixed","name":"F","size":1000000}"#)]);
    let records = vec![value(1, &vec![0; 1_000_000]); 70];
    let check = |configs| Check { codec: Codec::Zstd, ..Check::new(&node, configs) };
    assert_eq!(check(PAYLOADS).code(&records), ErrorCode::MESSAGE_TOO_LARGE);
    assert_eq!(check(COUNTS).counts(&records), (67, [0; 5], 3));
}

#[test]
fn lists_few_records_when_the_batch_is_small() {
    let node = node(&[]);
    let refusal = Check::new(&node, IDS).run(&vec![plain(b""); 100]).0.unwrap_err();
    assert!(refusal.message.starts_with("Invalid records in the batch: 100. The first one has the index 0."));
    assert!((40..60).contains(&refusal.record_errors.len()));
}
