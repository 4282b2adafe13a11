//! For tests: compares responses with those of Apache Kafka 4.4.0.

use ottla_codec::Encodable;

/// Panics unless the response without its header is `body`, in hexadecimal.
pub(crate) fn check<R: Encodable>(key: i16, version: i16, answer: &R, body: &str) {
    let frame = ottla_codec::encode_response(key, version, 7, answer).expect("the version has every field");
    // Length, correlation id, and the tags of a flexible header.
    let head = 8 + usize::from(ottla_codec::api::response_header_version(key, version) == Some(1));
    let hex: String = frame[head..].iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, body, "API {key} version {version}");
}
