//! Checking, decoding and encoding of payloads.

use ottla_schema_format::Schema;

use super::{assert_has, field, json, list, parse, record};

const INTS: &str = "{'type':'array','items':'int'}";
const NULLS: &str = "{'type':'array','items':'null'}";
const ENUM: &str = "{'type':'enum','name':'n.E','symbols':['A','B']}";
const FIXED: &str = "{'type':'fixed','name':'F','size':2}";

#[track_caller]
fn assert_refused(schema: &str, payload: &[u8], reason: &str) {
    let schema = parse(schema);
    let refusal = schema.check(&[], payload).expect_err("the payload is invalid");
    assert_has(&refusal.0, reason);
    assert_eq!(schema.decode(&[], payload, usize::MAX), Err(refusal));
}

#[test]
fn converts_each_type_as_the_specification_says() {
    let union = format!("['null','int',{ENUM}]");
    let cases: &[(&str, &[u8], &str)] = &[
        ("'null'", b"", "null"),
        ("'boolean'", b"\x01", "true"),
        ("'int'", b"\x7f", "-64"),
        ("'int'", b"\x80\x01", "64"),
        ("'int'", b"\xff\xff\xff\xff\x0f", "-2147483648"),
        ("'long'", b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01", "9223372036854775807"),
        ("'float'", b"\xcd\xcc\xcc\x3d", "0.1"),
        ("'float'", b"\x00\x00\x80\xff", "'-Infinity'"),
        ("'double'", b"\0\0\0\0\0\0\xf8\x3f", "1.5"),
        ("'double'", b"\0\0\0\0\0\0\xf8\x7f", "'NaN'"),
        (&field("'bytes'"), b"\x04\x00\xf6", "{'a':'\\u0000ö'}"),
        ("'string'", b"\x06\n\xc3\xb6", "'\\nö'"),
        (FIXED, b"a\xff", "'aÿ'"),
        (ENUM, b"\x02", "'B'"),
        (INTS, b"\x00", "[]"),
        (INTS, b"\x04\x06\x36\x00", "[3,27]"),
        ("{'type':'map','values':'int'}", b"\x04\x02b\x02\x02a\x04\x00", "{'b':1,'a':2}"),
        (&union, b"\x00", "null"),
        (&union, b"\x02\x02", "{'int':1}"),
        (&union, b"\x04\x00", "{'n.E':'A'}"),
        (&field("['null','R']"), b"\x02\x00", "{'a':{'R':{'a':null}}}"),
    ];
    for (schema, payload, value) in cases {
        let schema = parse(schema);
        assert_eq!(schema.check(&[], payload), Ok(()));
        assert_eq!(schema.decode(&[], payload, 100), Ok(json(value)));
        assert_eq!(schema.encode(&[], &json(value)).as_deref(), Ok(*payload), "{value}");
    }
}

#[test]
fn expects_no_length_when_the_whole_schema_is_bytes() {
    for text in ["'bytes'", "{'type':'bytes','connect.name':'x'}"] {
        let schema = parse(text);
        for (payload, value) in [(&b"ab\xff"[..], "'abÿ'"), (b"", "''")] {
            assert_eq!(schema.check(&[], payload), Ok(()));
            assert_eq!(schema.decode(&[], payload, 6), Ok(json(value)));
            assert_eq!(schema.encode(&[], &json(value)).as_deref(), Ok(payload));
        }
        assert!(schema.decode(&[], b"abcde", 6).is_err());
    }
}

#[test]
fn reads_array_when_it_has_blocks_with_sizes() {
    assert_eq!(parse(INTS).decode(&[], b"\x03\x04\x02\x04\x02\x06\x00", 100).unwrap(), "[1,2,3]");
    assert_refused(INTS, b"\x03\x06\x02\x04\x00", "states a size of 3 bytes, but has 2");
}

#[test]
fn refuses_payload_when_it_does_not_fit() {
    let cases: &[(&str, &[u8], &str)] = &[
        ("'string'", b"\x0aa", "ends in the middle"),
        ("'boolean'", b"", "ends in the middle"),
        ("['null','int']", b"", "ends in the middle"),
        (&field("'double'"), b"1234567", "Field `a`: The payload ends"),
        (FIXED, b"a", "ends in the middle"),
        ("'int'", b"\x02\x02", "1 bytes after the end"),
        ("'boolean'", b"\x02", "0 or 1"),
        ("'int'", b"\x80\x80\x80\x80\x10", "more bits than an int"),
        ("'int'", b"\x80\x80\x80\x80\x80\x00", "more bits than an int"),
        ("'long'", b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02", "more bits than a long"),
        (&field("'bytes'"), b"\x01", "length -1"),
        ("'string'", b"\x02\xff", "UTF-8"),
        ("{'type':'map','values':'null'}", b"\x02\x02\xff\x00", "UTF-8"),
        (ENUM, b"\x04", "index 2, but the enum has 2"),
        ("['null']", b"\x01", "index -1"),
    ];
    for (schema, payload, reason) in cases {
        assert_refused(schema, payload, reason);
    }
}

#[test]
fn refuses_payload_when_it_is_too_deep() {
    let chain = |records: usize| [vec![2; records - 1], vec![0]].concat();
    let linked = field("['null','R']");
    assert!(parse(&linked).decode(&[], &chain(100), 10_000).is_ok());
    assert_refused(&linked, &chain(101), "Field `a...a.a`: The payload is nested deeper than 100");
    assert_refused(&linked, &chain(100_000), "deeper than 100");
    assert_refused(&field("'R'"), b"", "deeper than 100");
}

#[test]
fn refuses_payload_when_few_bytes_stand_for_many_values() {
    assert_eq!(parse(NULLS).check(&[], b"\xd0\x0f\x00"), Ok(()));
    // apache-avro builds 8 million values from these five bytes, which takes over 400 MB.
    assert_refused(NULLS, b"\x80\x80\x80\x08\x00", "too many values");
    assert_refused(NULLS, &[[0xd0, 0x0f].repeat(10), vec![0]].concat(), "too many values");
    assert_refused(NULLS, b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x00\x00", "too many values");
    let doubling = |n: usize| {
        let of = n.checked_sub(1).map_or("null".into(), |below| format!("T{below}"));
        let fields = list(2, |index| format!("{{'name':'f{index}','type':'{of}'}}"));
        format!("{{'name':'f{n}','type':{{'type':'record','name':'T{n}','fields':[{fields}]}}}}")
    };
    assert_refused(&record(&list(60, doubling)), b"", "too many values");
}

#[test]
fn refuses_to_decode_when_json_is_longer_than_the_limit() {
    let schema = parse(&field("['int']"));
    assert_eq!(schema.decode(&[], b"\x00\x02", 15).unwrap(), json("{'a':{'int':1}}"));
    assert_has(&schema.decode(&[], b"\x00\x02", 14).unwrap_err().0, "longer than 14 bytes");
}

#[test]
fn refuses_to_encode_when_value_does_not_fit() {
    let many_nulls = format!("[{}]", list(2000, |_| "null".into()));
    let cases: &[(&str, &str, &str)] = &[
        ("'int'", "{", "not valid JSON"),
        (&field("'int'"), "{'a':2147483648}", "Field `a`: 2147483648 is not a value of the type int"),
        (&field("'int','default':1"), "{}", "Field `a`: The value is missing"),
        (&field("'int'"), "{'a':1,'b':2}", "no field `b`"),
        ("'long'", "1.5", "type long"),
        ("'float'", "1e39", "type float"),
        ("'double'", "'1'", "type double"),
        ("'bytes'", "'€'", "one character up to"),
        (FIXED, "'a'", "2 characters"),
        (ENUM, "'C'", "one of its symbols"),
        ("['null','int']", "1", "branches are: `null`, `int`"),
        ("['int']", "null", "names no branch"),
        (NULLS, &many_nulls, "too many values"),
    ];
    for (schema, value, reason) in cases {
        assert_has(&parse(schema).encode(&[], &json(value)).unwrap_err().0, reason);
    }
}
