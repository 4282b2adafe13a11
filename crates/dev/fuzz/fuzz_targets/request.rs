//! Fuzzes request and response bodies. The first two bytes choose the API and the version, the rest is a
//! body.
//!
//! Every body must either be rejected by the guard, which checks a message's structure before it is decoded,
//! or be accepted by the decoder. A decoded message must stay the same when it is encoded and decoded again.
//! `-malloc_limit_mb` limits the memory of the decoder.

#![no_main]

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;
use ottla_codec::{Decodable, DecodeError, Encodable, api, for_each_api, messages};

fn round_trip<T: Decodable + Encodable + Debug>(key: i16, version: i16, body: &[u8]) {
    let message = ottla_codec::decode::<T>(key, version, &mut Bytes::copy_from_slice(body));
    let Some(message) = unless_guarded(message) else { return };
    check_reencoding(version, &message, |bytes| ottla_codec::decode::<T>(key, version, bytes).ok());
}

fn round_trip_response<T: Decodable + Encodable + Debug>(key: i16, version: i16, body: &[u8]) {
    let message = ottla_codec::decode_response::<T>(key, version, &mut Bytes::copy_from_slice(body));
    let Some(message) = unless_guarded(message) else { return };
    check_reencoding(version, &message, |bytes| ottla_codec::decode_response::<T>(key, version, bytes).ok());
}

/// Returns the message, or `None` if the guard refused the body. The decoder must accept all other bodies,
/// even if they have strings that are not UTF-8.
fn unless_guarded<T>(decoded: Result<T, DecodeError>) -> Option<T> {
    match decoded {
        Err(DecodeError::Body(e)) => panic!("the guard accepts a body that the decoder refuses: {e:#}"),
        decoded => decoded.ok(),
    }
}

/// Encodes and decodes a message again, and checks that the bytes stay the same.
fn check_reencoding<T: Encodable + Debug>(
    version: i16,
    message: &T,
    decode: impl Fn(&mut Bytes) -> Option<T>,
) {
    // kafka-protocol stores unknown tags of 2^31 and above as negative numbers, and then counts them but does
    // not write them. No code forwards such messages, so they are skipped here.
    if format!("{message:?}").contains("tagged_fields: {-") {
        return;
    }
    let mut first = BytesMut::new();
    if message.encode(&mut first, version).is_err() {
        return;
    }
    assert_eq!(message.compute_size(version).ok(), Some(first.len()));
    let first = first.freeze();
    let decoded = decode(&mut first.clone()).expect("own bytes decode");
    let mut second = BytesMut::new();
    decoded.encode(&mut second, version).expect("encoded before");
    assert_eq!(first, second.freeze());
}

macro_rules! dispatch {
    ($($key:literal => $request:ident, $response:ident;)*) => {
        fn dispatch(key: i16, version: i16, response: bool, body: &[u8]) {
            match (key, response) {
                $(
                    ($key, false) => round_trip::<messages::$request>(key, version, body),
                    ($key, true) => round_trip_response::<messages::$response>(key, version, body),
                )*
                _ => {}
            }
        }
    };
}
for_each_api!(dispatch);

fuzz_target!(|data: &[u8]| {
    let [choice, version, body @ ..] = data else { return };
    let api = api::all().cycle().nth(usize::from(*choice)).expect("there are APIs");
    let versions = i16::max(api.max - api.min + 1, 1);
    // The highest bit of the version byte chooses the response.
    let version_of = api.min + i16::from(version & 0x7f) % versions;
    dispatch(api.key, version_of, version & 0x80 != 0, body);
});
