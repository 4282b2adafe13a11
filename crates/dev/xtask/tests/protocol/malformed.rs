//! Tests of malformed messages and records that Kafka nevertheless accepts, in every version: strings that
//! are not UTF-8, and nulls encoded as negative lengths other than -1. Each must decode to the same values as
//! in Kafka.

use bytes::{Bytes, BytesMut};
use ottla_codec::samples::{self, Fill, Malformed};
use ottla_codec::{Decodable, DecodeError, Encodable, Message, api, for_each_api, for_each_record};
use proptest::prelude::*;

use crate::support::numbers;

fn encoded<T: Encodable>(message: &T, version: i16) -> Vec<u8> {
    let mut out = BytesMut::new();
    message.encode(&mut out, version).expect("the version has these fields");
    out.to_vec()
}

type Decode<T> = fn(i16, i16, &mut Bytes) -> Result<T, DecodeError>;

fn check<T: Decodable + Encodable>(key: i16, version: i16, decode: Decode<T>, sample: Malformed) {
    let what = std::any::type_name::<T>();
    let mut body = Bytes::from([&sample.body[..], b"rest"].concat());
    let message = decode(key, version, &mut body).unwrap_or_else(|e| panic!("{what} v{version}: {e}"));
    assert_eq!(encoded(&message, version), sample.meaning, "{what} v{version}");
    assert_eq!(body[..], *b"rest", "{what} v{version}");
}

macro_rules! messages {
    ($($key:literal => $request:ident, $response:ident;)*) => {
        fn check_messages(fill: Fill, random: &mut dyn FnMut() -> u32) {
            use ottla_codec::{decode, decode_response, messages::*};
            $({
                let api = api::by_key($key).expect("the key is in the table");
                for version in api.min..=api.max {
                    let sample = samples::malformed_request($key, version, fill, random).expect("a sample");
                    check::<$request>($key, version, decode, sample);
                    let sample = samples::malformed_response($key, version, fill, random).expect("a sample");
                    check::<$response>($key, version, decode_response, sample);
                }
            })*
        }
    };
}
for_each_api!(messages);

macro_rules! records {
    ($($module:ident::$record:ident;)*) => {
        fn check_records(fill: Fill, random: &mut dyn FnMut() -> u32) {
            $({
                use ottla_codec::persisted::$module::$record;
                for version in $record::VERSIONS.min..=$record::VERSIONS.max {
                    let sample = samples::malformed_record(stringify!($record), version, fill, random).expect("a sample");
                    check(0, version, |_, version, body| {
                        $record::decode(body, version).map_err(DecodeError::Body)
                    }, sample);
                }
            })*
        }
    };
}
for_each_record!(records);

#[test]
fn reads_every_string_that_is_not_utf_8() {
    check_messages(Fill::All, &mut numbers(1));
    check_records(Fill::All, &mut numbers(2));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn reads_every_null_and_malformed_string(seed in any::<u64>()) {
        check_messages(Fill::Some, &mut numbers(seed));
        check_records(Fill::Some, &mut numbers(seed));
    }
}
