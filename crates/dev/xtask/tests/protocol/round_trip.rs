//! Round trips of every message and every record in every version. A decoded body must be encoded to the same
//! bytes.

use bytes::{Bytes, BytesMut};
use ottla_codec::samples::{self, Fill};
use ottla_codec::{Decodable, Encodable, Message, Request, api, for_each_api, for_each_record};
use proptest::prelude::*;

use crate::support::numbers;

/// Decodes a body and encodes it again.
fn again<T: Decodable + Encodable>(what: &str, version: i16, body: &[u8]) -> Vec<u8> {
    let mut buf = Bytes::copy_from_slice(body);
    let value =
        T::decode(&mut buf, version).unwrap_or_else(|e| panic!("{what} v{version}: {e:#} in {body:02x?}"));
    assert!(buf.is_empty(), "{what} v{version} left {} bytes of {body:02x?}", buf.len());
    let mut out = BytesMut::new();
    value.encode(&mut out, version).unwrap_or_else(|e| panic!("{what} v{version}: {e:#}"));
    assert_eq!(value.compute_size(version).expect("it was encoded"), out.len(), "{what} v{version}: size");
    out.to_vec()
}

/// Compiles only if `A` is the response type of `R`.
fn pair<R: Request<Response = A>, A>() {}

macro_rules! check_api {
    ($($key:literal => $request:ident, $response:ident;)*) => {
        fn check_api(key: i16, version: i16, request: &[u8], response: &[u8]) {
            use ottla_codec::messages::*;
            match key {
                $($key => {
                    assert_eq!(again::<$request>(stringify!($request), version, request), request,
                        concat!(stringify!($request), " v{}"), version);
                    assert_eq!(again::<$response>(stringify!($response), version, response), response,
                        concat!(stringify!($response), " v{}"), version);
                })*
                _ => panic!("unknown key {key}"),
            }
        }

        #[test]
        fn types_have_the_versions_of_the_api_table() {
            use ottla_codec::messages::*;
            $(
                let api = api::by_key($key).expect("the key is in the table");
                assert_eq!($request::KEY, $key);
                assert!($request::VERSIONS.min <= api.min && $request::VERSIONS.max >= api.max, stringify!($request));
                assert!($response::VERSIONS.min <= api.min && $response::VERSIONS.max >= api.max, stringify!($response));
                pair::<$request, $response>();
            )*
        }

        #[test]
        fn header_versions_agree_with_the_types() {
            use ottla_codec::HeaderVersion;
            use ottla_codec::messages::*;
            $(
                let api = api::by_key($key).expect("the key is in the table");
                for version in api.min..=api.max {
                    assert_eq!($request::header_version(version), api.request_header_version(version), stringify!($request));
                    assert_eq!($response::header_version(version), api.response_header_version(version), stringify!($response));
                }
            )*
        }
    };
}
for_each_api!(check_api);

macro_rules! check_record {
    ($($module:ident::$record:ident;)*) => {
        fn check_records(fill: Fill, random: &mut dyn FnMut() -> u32) {
            $({
                use ottla_codec::persisted::$module::$record;
                let range = $record::VERSIONS;
                for version in range.min..=range.max {
                    let body = samples::record(stringify!($record), version, fill, random).expect("a sample");
                    assert_eq!(again::<$record>(stringify!($record), version, &body), body,
                        concat!(stringify!($record), " v{}"), version);
                }
            })*
        }
    };
}
for_each_record!(check_record);

fn every_message(fill: Fill, random: &mut dyn FnMut() -> u32) {
    for api in api::all() {
        for version in api.min..=api.max {
            let request = samples::request(api.key, version, fill, random).expect("a sample");
            let response = samples::response(api.key, version, fill, random).expect("a sample");
            check_api(api.key, version, &request, &response);
        }
    }
}

#[test]
fn bodies_with_all_fields_round_trip() {
    every_message(Fill::All, &mut numbers(1));
    check_records(Fill::All, &mut numbers(2));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn bodies_round_trip(seed in any::<u64>()) {
        every_message(Fill::Some, &mut numbers(seed));
    }

    #[test]
    fn records_round_trip(seed in any::<u64>()) {
        check_records(Fill::Some, &mut numbers(seed));
    }
}
