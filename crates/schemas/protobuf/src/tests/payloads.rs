//! Checking, decoding and encoding.

use ottla_schema_format::{Schema, limits::MAX_DEPTH};

use super::{parse, proto3};
use crate::Protobuf;

/// Encodes a length-delimited field. `number` must be below 16.
pub(super) fn delimited(number: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = vec![number << 3 | 2];
    prost_reflect::prost::encode_length_delimiter(content.len(), &mut bytes).unwrap();
    [&bytes, content].concat()
}

fn any(name: &str, content: &[u8]) -> Vec<u8> {
    [delimited(1, format!("t/{name}").as_bytes()), delimited(2, content)].concat()
}

pub(super) fn with_well_known_types() -> Protobuf {
    parse(&proto3(
        "import 'google/protobuf/any.proto'; import 'google/protobuf/struct.proto';
         import 'google/protobuf/timestamp.proto'; import 'google/protobuf/duration.proto';
         import 'google/protobuf/field_mask.proto';
         message M { repeated M list = 1; google.protobuf.Any any = 2;
           google.protobuf.Duration took = 10; google.protobuf.FieldMask mask = 11;
           repeated google.protobuf.Value values = 3;
           google.protobuf.Timestamp at = 4; int64 big_number = 5; optional int32 zero = 6;
           map<int32, bytes> blobs = 7; google.protobuf.NullValue nothing = 8; repeated bool flags = 9; }",
    ))
}

#[test]
fn names_the_field_when_a_payload_does_not_fit() {
    let schema = parse(
        "message M { optional string s = 1; repeated fixed32 f = 2;
           optional group G = 3 { required bool b = 3; } repeated int32 v = 4; extensions 500; }
         extend M { optional string far = 500; }",
    );
    let valid: [&[u8]; 6] = [
        b"",
        b"\x0A\x02\xC3\xB6",
        b"\x12\x04abcd\x15abcd",
        b"\x1B\x18\x01\x1C",
        b"\x22\x03\x01\x80\x01\x20\x01",
        b"\x28\x01\x31abcdefgh\x3A\x01\xFF\x43\x4B\x4C\x44",
    ];
    for payload in valid {
        assert_eq!(schema.check(&[0], payload), Ok(()));
    }
    let invalid: [(&[u8], &str); 12] = [
        (b"\x0A\x01\xFF", "The field M.s (string) is not valid UTF-8."),
        (b"\xA2\x1F\x01\xFF", "M.far (string) is not valid UTF-8"),
        (b"\x08\x01", "M.s (string) has the wrong wire type"),
        (b"\x0A\x05ab", "M.s (string) is truncated"),
        (b"\x12\x03abc", "M.f (fixed32) is truncated"),
        (b"\x22\x01\x80", "M.v (int32) is truncated"),
        (b"\x20\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\x02", "has a malformed number"),
        (b"\x1B\x1C", "M.G.b (bool) is required"),
        (b"\x1B\x18\x01", "no valid field number"),
        (b"\x43\x4C", "has the wrong wire type"),
        (b"\x2F", "The unknown field 5 of M has the wrong wire type"),
        (b"\x00", "no valid field number"),
    ];
    for (payload, expected) in invalid {
        let error = schema.check(&[0], payload).unwrap_err();
        assert!(error.0.contains(expected), "{error}");
        assert_eq!(schema.decode(&[0], payload, 99), Err(error));
    }
    assert!(schema.check(&[1], b"").unwrap_err().0.contains("no message at the indexes [1]"));
}

#[test]
fn finds_missing_field_when_hundreds_are_required() {
    let fields = |count| (1..=count).map(|n| format!("required bool f{n} = {n};")).collect::<String>();
    let schema = parse(&format!("message M {{ {} }}", fields(511)));
    let json = |last| (1..=last).map(|n| format!("\"f{n}\":true")).collect::<Vec<_>>().join(",");
    assert!(schema.encode(&[0], &format!("{{{}}}", json(511))).is_ok());
    assert!(
        schema
            .encode(&[0], &format!("{{{}}}", json(510)))
            .unwrap_err()
            .0
            .contains("M.f511 (bool) is required")
    );
    assert!(super::refusal(&format!("message M {{ {} }}", fields(512))).contains("more than 511 required"));
}

#[test]
fn converts_both_ways_when_json_is_in_protobufs_form() {
    let schema = with_well_known_types();
    let cases: [(&str, &[u8]); 7] = [
        (r#"{"list":[{}]}"#, b"\x0A\x00"),
        (r#"{"any":{"@type":"t/M","zero":1}}"#, b"\x12\x09\x0A\x03t/M\x12\x02\x30\x01"),
        (r#"{"values":[null,"a"]}"#, b"\x1A\x02\x08\x00\x1A\x03\x1A\x01a"),
        (r#"{"at":"1970-01-01T00:00:01Z"}"#, b"\x22\x02\x08\x01"),
        (r#"{"bigNumber":"2","zero":0}"#, b"\x28\x02\x30\x00"),
        (r#"{"blobs":{"1":"YQ=="}}"#, b"\x3A\x05\x08\x01\x12\x01a"),
        (r#"{"flags":[true,false]}"#, b"\x4A\x02\x01\x00"),
    ];
    for (json, payload) in cases {
        assert_eq!(schema.encode(&[0], json).unwrap(), payload);
        assert_eq!(schema.decode(&[0], payload, json.len()).unwrap(), json);
        assert!(schema.decode(&[0], payload, json.len() - 1).unwrap_err().0.contains("too large"));
    }
    assert_eq!(schema.encode(&[0], r#"{"big_number":0,"nothing":null}"#).unwrap(), b"");
    let extended = parse("package p; message M { extensions 1; } extend M { repeated int32 e = 1; }");
    assert_eq!(extended.encode(&[0], r#"{"[p.e]":[1,2]}"#).unwrap(), [8, 1, 8, 2]);
}

#[test]
fn refuses_json_when_it_does_not_fit() {
    let schema = with_well_known_types();
    for (json, expected) in [
        ("{} x", "not valid JSON"),
        (r#"{"other":1}"#, "unrecognized field name 'other'"),
        (r#"{"zero":"x"}"#, "does not fit the message M at the field `zero`"),
        (r#"{"zero":{"a":1}}"#, "at the field `zero`:"),
        (r#"{"zero":1.5}"#, "at the field `zero`:"),
        (r#"{"values":null}"#, "The list values cannot be null"),
        (&format!(r#"{{"list":[{}{{}}]}}"#, "{},".repeat(100_000)), "too large"),
    ] {
        let error = schema.encode(&[0], json).unwrap_err();
        assert!(error.0.contains(expected), "{error}");
    }
    assert_eq!(schema.encode(&[0], r#"{"values":null,"values":[]}"#).unwrap(), b"");
}

#[test]
fn refuses_null_when_a_list_extends_a_well_known_message() {
    let schema = parse(
        "import 'google/protobuf/descriptor.proto'; import 'google/protobuf/struct.proto';
         message M { optional google.protobuf.FieldOptions options = 1; }
         extend google.protobuf.FieldOptions { repeated google.protobuf.Value list = 5000; }",
    );
    assert!(schema.encode(&[0], r#"{"options":{"[list]":[null]}}"#).is_ok());
    let error = schema.encode(&[0], r#"{"options":{"[list]":null}}"#).unwrap_err();
    assert!(error.0.contains("cannot be null"), "{error}");
}

#[test]
fn stays_within_its_stack_when_payloads_are_deep() {
    let schema = with_well_known_types();
    let nested = |depth| (0..depth).fold(Vec::new(), |inner, _| delimited(1, &inner));
    assert!(schema.decode(&[0], &nested(MAX_DEPTH), 9999).is_ok());
    assert!(schema.check(&[0], &nested(MAX_DEPTH + 1)).unwrap_err().0.contains("nested deeper"));
    assert!(schema.check(&[0], &[0x7B; 100_000]).unwrap_err().0.contains("nested deeper"));

    let anys = |depth| (0..depth).fold(any("M", b""), |inner, _| any("google.protobuf.Any", &inner));
    assert!(schema.decode(&[0], &delimited(2, &anys(MAX_DEPTH - 2)), 1 << 20).is_ok());
    // The second part of this Any changes the type of the first part's content.
    let parts = [delimited(2, &any("M", &anys(1000))), delimited(2, &delimited(1, b"t/google.protobuf.Any"))];
    assert!(schema.decode(&[0], &parts.concat(), 1 << 30).unwrap_err().0.contains("nested deeper"));

    let json = r#"{"any":"#.to_owned() + &r#"{"any":"#.repeat(MAX_DEPTH - 2) + r#"{"@type":"t/M"}"#;
    assert!(schema.encode(&[0], &(json + &r#","@type":"t/M"}"#.repeat(MAX_DEPTH - 2) + "}")).is_ok());
}

#[test]
fn builds_no_values_when_they_would_exceed_the_limit() {
    let schema = with_well_known_types();
    // Unknown fields need memory, but give no JSON.
    let unknown = b"\x78\x00".repeat(50_000);
    let in_any = delimited(2, &any("M", &unknown));
    for payload in [unknown, in_any] {
        assert_eq!(schema.check(&[0], &payload), Ok(()));
        assert!(schema.decode(&[0], &payload, 1000).unwrap_err().0.contains("too large"));
    }
    let error = schema.decode(&[0], &delimited(2, &any("Other", b"")), 99).unwrap_err();
    assert!(error.0.contains("An Any has the type 't/Other'"), "{error}");
}

#[test]
fn treats_message_as_plain_when_it_takes_a_well_known_name() {
    let schema = parse(&proto3("package google.protobuf; message Any { int32 n = 1; }"));
    assert_eq!(schema.decode(&[0], &[8, 1], 99).unwrap(), r#"{"n":1}"#);
}
