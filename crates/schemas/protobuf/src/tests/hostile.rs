//! Schemas that would exhaust the stack, the memory or the time of the libraries, or make them panic.

use ottla_schema_format::{Schema, limits::MAX_DEPTH};

use super::{assert_stable, base64, parse, payloads::delimited, references, refusal};
use crate::Protobuf;

#[track_caller]
fn assert_refused(text: &str, expected: &str) {
    let error = refusal(text);
    assert!(error.contains(expected) && error.len() < 1000, "{error:.1000}");
}

fn nested_messages(depth: usize, innermost: &str) -> String {
    "message M {".repeat(depth) + innermost + &"}".repeat(depth)
}

fn nested_descriptor(depth: usize) -> String {
    let name = delimited(1, b"M");
    let message = (1..depth).fold(name.clone(), |inner, _| [name.clone(), delimited(3, &inner)].concat());
    base64(&delimited(4, &message))
}

#[test]
fn refuses_schema_when_it_is_nested_too_deeply() {
    let option = |depth| format!("option (a) = {}1{};", "{b:".repeat(depth), "}".repeat(depth));
    assert_stable(&parse(&nested_messages(31, &option(31))), &[]);
    assert_refused(&nested_messages(32, ""), "is not valid Protobuf");
    assert_refused(&nested_messages(50_000, ""), "too much work");
    assert_refused(&option(32), "more than 32 levels");
    assert_refused(&format!("option (a) = {{{}}};", "b<".repeat(5000)), "more than 32 levels");
    assert_refused(&format!("option {}a = 1;", "a.".repeat(5000)), "more than 32 levels");
    parse(&nested_descriptor(31));
    assert_refused(&nested_descriptor(99), "nested deeper than 31");
    assert_refused(&nested_descriptor(5000), "nested too deeply");
}

#[test]
fn refuses_imports_when_they_are_circular_or_too_deep() {
    let circle = references(&[("a", "import public 'b';"), ("b", "import public 'a';")]);
    assert!(Protobuf::parse("import 'a';", &circle).unwrap_err().0.contains("imports itself"));
    let chain = |length: usize| {
        let mut files: Vec<_> =
            (1..length).map(|n| (n.to_string(), format!("import '{}';", n + 1))).collect();
        files.push((length.to_string(), nested_messages(31, "")));
        let files: Vec<_> = files.iter().map(|(name, text)| (&**name, &**text)).collect();
        Protobuf::parse("import '1';", &references(&files)).map(drop)
    };
    assert_eq!(chain(MAX_DEPTH), Ok(()));
    assert!(chain(MAX_DEPTH + 1).unwrap_err().0.contains("deeper than 100 files"));
}

#[test]
fn refuses_schema_when_it_would_grow_in_memory() {
    let long = "a".repeat(20_000);
    let ranges = "1,".repeat(5000);
    for text in [
        format!("message M {{ extensions {ranges} 2 to 3 [(a) = {{ ] }}, (b) = '{long}']; }}"),
        format!("extend {long} {{ {} }}", "optional bool a = 1;".repeat(5000)),
        format!("message M {{ reserved {} 2; }}", ranges.repeat(20)),
        format!("option (a) = {{ {} }};", "b:1e308 ".repeat(100_000)),
        "?".repeat(100_000),
    ] {
        assert_refused(&text, "too much work");
    }
    assert_refused(&format!("package {long};"), "at most 512 bytes");
    assert_refused(&format!("message {long} {{}}"), "longer than 512 bytes");
    assert_refused(&";".repeat((1 << 20) + 1), "longer than");
}

#[test]
fn refuses_group_when_it_poses_as_a_map() {
    let entry = "option map_entry = true; optional bool key = 1; optional M value = 2;";
    assert_refused(
        &format!("message M {{ repeated group G = 1 {{ {entry} }} }}"),
        "M.g has the option map_entry",
    );
}

#[test]
fn refuses_descriptor_when_it_has_countless_empty_parts() {
    assert_refused(&base64(&b"\x22\x00".repeat(250_000)), "too much work");
}

#[test]
fn refuses_text_when_its_stored_form_would_exceed_a_limit() {
    let unescaped = format!("option (a) = '{}';", "\x01".repeat(270_000));
    assert_refused(&unescaped, "no valid form as stored text. The schema is longer");
}

#[test]
fn parses_text_when_tokens_and_ranges_are_huge() {
    let long = "ö".repeat(12_000);
    let ranges =
        "message M { reserved 2 to 536870911; optional bool a = 1; } message N { extensions 1 to max; }";
    parse(&format!("// {long}\n/* {long} */ option (a) = '{long}'; {ranges}"));
}

#[test]
fn refuses_descriptor_when_its_parts_do_not_fit_together() {
    let in_message = |part: &[u8]| delimited(4, &[&delimited(1, b"M"), part].concat());
    let field = |rest: &[u8]| in_message(&delimited(2, &[b"\x0A\x01a\x18\x01", rest].concat()));
    for (bytes, expected) in [
        (b"\x50\x00".to_vec(), "has no such import"),
        (b"\x58\xFF\xFF\xFF\xFF\x0F".to_vec(), "has no such import"),
        (b"\x62\x01x".to_vec(), "The syntax 'x' is unknown"),
        (delimited(4, &delimited(1, b"A {} message B")), "is not allowed"),
        (delimited(8, b"\x0A\x05"), "options with malformed bytes"),
        (field(b""), "has no type"),
        (field(b"\x28\x0B"), "has no type"),
        (field(b"\x28\x08\x48\x00"), "in a oneof that does not exist"),
        (field(b"\x28\x0A\x32\x02.M"), "needs a message of the same name"),
        (field(b"\x28\x0C\x3A\x04\\777"), "does not fit its type"),
        (field(b"\x28\x0C\x3A\x05\\x\xE2\x82\xAC"), "does not fit its type"),
        (in_message(&delimited(7, b"\x38\x01")), "has the option map_entry"),
        (in_message(&delimited(9, b"\x08\x00\x10\x80\x80\x80\x80\x08")), "has no valid form as stored text"),
    ] {
        assert_refused(&base64(&bytes), expected);
    }
}
