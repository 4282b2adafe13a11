//! Tests of the guard and the decoders with hostile bodies. They must neither panic nor allocate more than a
//! small multiple of the received bytes.

#[path = "../../../dev/xtask/tests/size/mod.rs"]
mod size;
mod support;

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use bytes::Bytes;
use ottla_codec::guard::{self, BodyError, Limits};
use ottla_codec::messages::*;
use ottla_codec::samples::{self, Fill};
use ottla_codec::{DecodeError, api, for_each_api, for_each_record};
use size::sized;
use support::numbers;

/// Counts the bytes that this thread allocates, including those that it frees again.
struct Counting;

thread_local! {
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
}

// SAFETY: every call is passed to the system's allocator unchanged. The counter is a thread-local integer
// that needs neither allocation nor destructor.
#[expect(
    unsafe_code,
    reason = "the allocator interface is unsafe, and counting allocations has no other way"
)]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.set(ALLOCATED.get() + layout.size());
        // SAFETY: the caller guarantees the same conditions.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller guarantees the same conditions.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        ALLOCATED.set(ALLOCATED.get() + size.saturating_sub(layout.size()));
        // SAFETY: the caller guarantees the same conditions.
        unsafe { System.realloc(pointer, layout, size) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Returns the number of bytes that `run` allocated, and its result.
fn allocated<T>(run: impl FnOnce() -> T) -> (usize, T) {
    let before = ALLOCATED.get();
    let result = run();
    (ALLOCATED.get() - before, result)
}

/// Returns the maximum allocation for a body of `len` bytes. The largest structure of any message takes 240
/// bytes in memory and at least four in the body. A map of unknown tags takes about 500 bytes and at least
/// three in the body. Errors add a constant.
const fn budget(len: usize) -> usize {
    4_096 + 256 * len
}

macro_rules! decoders {
    ($($key:literal => $request:ident, $response:ident;)*) => {
        fn decode_request(key: i16, version: i16, mut body: Bytes) -> Result<(), DecodeError> {
            match key {
                $($key => ottla_codec::decode::<$request>(key, version, &mut body).map(drop),)*
                _ => panic!("unknown key {key}"),
            }
        }

        fn decode_response(key: i16, version: i16, mut body: Bytes) -> Result<(), DecodeError> {
            match key {
                $($key => ottla_codec::decode_response::<$response>(key, version, &mut body).map(drop),)*
                _ => panic!("unknown key {key}"),
            }
        }
    };
}
for_each_api!(decoders);

type Decode = fn(i16, i16, Bytes) -> Result<(), DecodeError>;

/// Decodes a body and checks the allocated bytes. Only the guard may refuse a body, never the decoder.
fn bounded(what: &str, decode: Decode, key: i16, version: i16, body: Vec<u8>) -> Result<(), DecodeError> {
    let len = body.len();
    let body = Bytes::from(body);
    let (cost, result) = allocated(|| decode(key, version, body.clone()));
    assert!(cost <= budget(len), "{what} {key} v{version}: {cost} bytes allocated for {len} in {body:02x?}");
    assert!(
        !matches!(result, Err(DecodeError::Body(_))),
        "{what} {key} v{version}: {result:?} in {body:02x?}"
    );
    result
}

fn all_versions() -> impl Iterator<Item = (i16, i16)> {
    api::all().flat_map(|api| (api.min..=api.max).map(|version| (api.key, version)))
}

/// Calls `check` with every prefix of `body`, and with each byte replaced by values that matter for lengths.
fn disturb(body: &[u8], mut check: impl FnMut(Vec<u8>)) {
    for end in 0..body.len() {
        check(body[..end].to_vec());
    }
    for at in 0..body.len() {
        for value in
            [0x00, 0x01, 0x02, 0x7f, 0x80, 0xfe, 0xff, body[at] ^ 0x01, body[at] ^ 0x40, body[at] ^ 0x80]
        {
            let mut changed = body.to_vec();
            changed[at] = value;
            check(changed);
        }
    }
}

#[test]
fn accepts_valid_bodies() {
    for (key, version) in all_versions() {
        for fill in [Fill::Some, Fill::All] {
            let body = samples::request(key, version, fill, &mut numbers(7)).expect("a sample");
            bounded("request", decode_request, key, version, body).expect("a valid request");
            let body = samples::response(key, version, fill, &mut numbers(7)).expect("a sample");
            bounded("response", decode_response, key, version, body).expect("a valid response");
        }
    }
}

/// Tests all 255 other values of every byte, in the newest version of every request. The short run tests
/// every 16th value, and begins with another one at each byte.
#[test]
fn limits_allocations_when_a_byte_of_a_request_changes() {
    let step = sized(16, 1);
    for api in api::all() {
        let body = samples::request(api.key, api.max, Fill::All, &mut numbers(11)).expect("a sample");
        for at in 0..body.len() {
            for change in (1..=u8::MAX).skip(at % step).step_by(step) {
                let mut changed = body.clone();
                changed[at] ^= change;
                drop(bounded("request", decode_request, api.key, api.max, changed));
            }
        }
    }
}

#[test]
fn limits_allocations_when_a_response_is_corrupt() {
    for (key, version) in all_versions() {
        let body = samples::response(key, version, Fill::Some, &mut numbers(13)).expect("a sample");
        disturb(&body, |changed| drop(bounded("response", decode_response, key, version, changed)));
    }
}

/// Tests every truncated body and some changed bytes in every version. No truncated body may be accepted. The
/// decoder must accept each body that the guard accepts.
#[test]
fn decodes_exactly_the_bodies_that_the_guard_accepts() {
    for (key, version) in all_versions() {
        let body = samples::request(key, version, Fill::All, &mut numbers(19)).expect("a sample");
        disturb(&body, |changed| {
            let passes = guard::check(key, version, &changed, &Limits::KAFKA).is_ok();
            assert!(
                !passes || changed.len() == body.len(),
                "{key} v{version}: the guard accepts the truncated {changed:02x?}"
            );
            let result = bounded("request", decode_request, key, version, changed);
            assert_eq!(result.is_ok(), passes, "{key} v{version}: {result:?}");
        });
    }
}

/// Tests arrays with the smallest possible elements at every depth. These bodies cost the most memory per
/// byte.
#[test]
fn limits_allocations_of_the_most_expensive_bodies() {
    let mut worst = (0, String::new());
    for (key, version) in all_versions() {
        for depth in 0..5 {
            let fill = Fill::Wide { depth, count: 2_000 };
            let request = samples::request(key, version, fill, &mut numbers(31)).expect("a sample");
            let response = samples::response(key, version, fill, &mut numbers(31)).expect("a sample");
            for (what, decode, body) in
                [("request", decode_request as Decode, request), ("response", decode_response, response)]
            {
                let len = body.len();
                let body = Bytes::from(body);
                let (cost, result) = allocated(|| decode(key, version, body.clone()));
                result.unwrap_or_else(|e| panic!("{what} {key} v{version}: {e}"));
                if cost > 4_096 {
                    worst = worst.max((
                        cost / len,
                        format!("{what} {key} v{version} depth {depth}: {cost} for {len}"),
                    ));
                }
            }
        }
    }
    println!("{worst:?}");
    assert!(worst.0 <= 64, "{worst:?}");
}

#[test]
fn limits_allocations_for_random_bytes() {
    let mut random = numbers(23);
    for (key, version) in all_versions() {
        for len in [1, 5, 17, 64, 257] {
            for _ in 0..8 {
                let body = (0..len)
                    .map(|_| if random() < u32::MAX / 3 { 0 } else { random() as u8 >> (random() % 8) });
                drop(bounded("request", decode_request, key, version, body.collect()));
            }
        }
    }
}

macro_rules! records {
    ($($module:ident::$record:ident;)*) => {
        #[test]
        fn limits_allocations_when_a_byte_of_a_record_changes() {
            use ottla_codec::{Decodable, Message};
            $({
                use ottla_codec::persisted::$module::$record as Record;
                for version in Record::VERSIONS.min..=Record::VERSIONS.max {
                    let body = samples::record(stringify!($record), version, Fill::All, &mut numbers(29))
                        .expect("a sample");
                    disturb(&body, |changed| {
                        let len = changed.len();
                        let mut changed = Bytes::from(changed);
                        let (cost, _) = allocated(|| Record::decode(&mut changed, version).is_ok());
                        // The decoder may allocate a vector of a thousand elements in advance.
                        assert!(cost <= budget(len), "{} v{version}: {cost} for {len}", stringify!($record));
                    });
                }
            })*
        }
    };
}
for_each_record!(records);

#[test]
fn refuses_a_huge_array_in_five_bytes() {
    for body in [&[0x7f, 0xff, 0xff, 0xff, 1][..], &[0x7f, 0xff, 0xff, 0xff], &[0x00, 0x0f, 0x42, 0x41, 0]] {
        let result = bounded("metadata", decode_request, api::METADATA, 1, body.to_vec());
        assert!(matches!(result, Err(DecodeError::Guard(_))), "{result:?}");
    }
    let flexible = [0xff, 0xff, 0xff, 0xff, 0x07, 0, 0, 0];
    let result = bounded("metadata", decode_request, api::METADATA, 12, flexible.to_vec());
    assert!(matches!(result, Err(DecodeError::Guard(_))), "{result:?}");
}

fn error(key: i16, version: i16, body: &[u8]) -> Option<BodyError> {
    guard::check(key, version, body, &Limits::KAFKA).err().map(|e| e.error)
}

/// Returns a Metadata v1 body, which is an array of topic names.
fn topics(count: u32) -> Vec<u8> {
    let mut body = count.to_be_bytes().to_vec();
    body.resize(4 + 2 * count as usize, 0);
    body
}

#[test]
fn refuses_more_than_a_million_elements() {
    assert_eq!(error(api::METADATA, 1, &topics(1_000_000)), None);
    assert_eq!(error(api::METADATA, 1, &topics(1_000_001)), Some(BodyError::TooManyElements(1_000_001)));
}

/// Tests CreatePartitions v0 with five topics of 900,000 empty assignments each.
#[test]
fn counts_the_elements_of_the_whole_body() {
    let topic = |out: &mut Vec<u8>| {
        out.extend([0, 0, 0, 0, 0, 1]); // an empty name, one assignment
        out.extend(900_000_u32.to_be_bytes());
        out.resize(out.len() + 4 * 900_000, 0); // each an empty array of broker ids
    };
    let mut body = 5_u32.to_be_bytes().to_vec();
    (0..5).for_each(|_| topic(&mut body));
    body.extend([0; 5]);
    assert_eq!(error(api::CREATE_PARTITIONS, 0, &body), Some(BodyError::TooManyElements(4_500_005)));
}

/// Returns a Metadata v12 body without topics, with `count` unknown tags.
fn tags(count: u32) -> Vec<u8> {
    let mut body = vec![1, 1, 0];
    uvarint(&mut body, count);
    for tag in 0..count {
        uvarint(&mut body, tag);
        body.push(0);
    }
    body
}

fn uvarint(out: &mut Vec<u8>, mut value: u32) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

#[test]
fn refuses_more_than_ten_thousand_tags() {
    assert_eq!(error(api::METADATA, 12, &tags(10_000)), None);
    assert_eq!(error(api::METADATA, 12, &tags(10_001)), Some(BodyError::TooManyTags(10_001)));
    // This body only claims its tags, their bytes are missing.
    assert_eq!(error(api::METADATA, 12, &[1, 1, 0, 0x91, 0x4e]), Some(BodyError::TooManyTags(10_001)));
    bounded("tags", decode_request, api::METADATA, 12, tags(10_000)).expect("Kafka accepts them, too");
}

/// Tests many elements with one unknown tag each. Each section is small, but the total is large.
#[test]
fn counts_the_unknown_tags_of_the_whole_body() {
    let topics = 10_001;
    let mut body = Vec::new();
    uvarint(&mut body, topics + 1);
    for _ in 0..topics {
        body.extend([0; 16]); // topic id
        body.push(0); // null name
        body.extend([1, 5, 0]); // one tag, number 5, empty
    }
    body.extend([1, 0, 0]);
    assert_eq!(error(api::METADATA, 12, &body), Some(BodyError::TooManyTags(10_001)));
}

#[test]
fn limits_strings_as_kafka_does() {
    let named = |len: u32| {
        let mut body = vec![2];
        uvarint(&mut body, len + 1);
        body.resize(body.len() + len as usize, b'a');
        body.extend([0, 1, 0, 0, 0]);
        body
    };
    assert_eq!(error(api::METADATA, 9, &named(32_767)), None);
    assert_eq!(error(api::METADATA, 9, &named(32_768)), Some(BodyError::StringTooLong(32_768)));
}

/// Tests strings of one malformed byte each. These need the most memory for corrections per byte.
#[test]
fn limits_allocations_for_corrections() {
    for (key, version) in all_versions() {
        for depth in 0..5 {
            let fill = Fill::Wide { depth, count: 2_000 };
            let sample = samples::malformed_request(key, version, fill, &mut numbers(37)).expect("a sample");
            let len = sample.body.len();
            let body = Bytes::from(sample.body);
            let (cost, result) = allocated(|| decode_request(key, version, body.clone()));
            result.unwrap_or_else(|e| panic!("{key} v{version}: {e}"));
            assert!(cost <= 4_096 + 80 * len, "{key} v{version} depth {depth}: {cost} for {len}");
        }
    }
}

#[test]
fn limits_malformed_strings_after_their_correction() {
    let named = |len: u16| {
        let mut body = vec![0, 0, 0, 1];
        body.extend(len.to_be_bytes());
        body.resize(body.len() + usize::from(len), 0xff);
        body
    };
    assert_eq!(error(api::METADATA, 1, &named(10_922)), None);
    assert_eq!(error(api::METADATA, 1, &named(10_923)), Some(BodyError::StringTooLong(32_769)));
}

#[test]
fn refuses_null_where_kafka_does() {
    // Metadata v9 with one topic whose name is null. Null is allowed since v10.
    assert_eq!(error(api::METADATA, 9, &[2, 0, 0, 1, 1, 1, 0]), Some(BodyError::Null));
    // Metadata v0 requests all topics with an empty array, not with null.
    assert_eq!(error(api::METADATA, 0, &[0xff; 4]), Some(BodyError::Null));
    assert_eq!(error(api::METADATA, 1, &[0xff; 4]), None);
    // Every negative length is null.
    assert_eq!(error(api::METADATA, 1, &[0xff, 0xff, 0xff, 0xfb]), None);
    assert_eq!(error(api::METADATA, 0, &[0xff, 0xff, 0xff, 0xfb]), Some(BodyError::Null));
    assert_eq!(error(api::METADATA, 12, &[0xff, 0xff, 0xff, 0xff, 0x0f, 1, 1, 0]), None);
    assert_eq!(
        error(api::METADATA, 9, &[2, 0xff, 0xff, 0xff, 0xff, 0x0f, 0, 1, 1, 1, 0]),
        Some(BodyError::Null)
    );
}

#[test]
fn refuses_varints_of_more_than_five_bytes() {
    assert_eq!(
        error(api::METADATA, 9, &[0x81, 0x80, 0x80, 0x80, 0x80, 0, 1, 1, 1, 0]),
        Some(BodyError::Varint)
    );
    // Kafka also drops the bits that do not fit into 32 bits.
    assert_eq!(error(api::METADATA, 9, &[0x81, 0x80, 0x80, 0x80, 0x10, 1, 1, 1, 0]), None);
}

#[test]
fn ignores_bytes_after_the_body() {
    let body = [1, 1, 1, 1, 0, 9, 9, 9];
    decode_request(api::METADATA, 9, Bytes::copy_from_slice(&body)).expect("Kafka 4.4 accepts it");
}

#[test]
fn ignores_the_size_of_a_known_tag() {
    // Fetch v12 with its cluster id in tag 0. The tag's size says nine bytes, but the value has four.
    let body = [
        0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 0xff, 0xff,
        0xff, 0xff, 1, 1, 1, 1, 0, 9, 4, 0x61, 0x62, 0x63,
    ];
    decode_request(api::FETCH, 12, Bytes::copy_from_slice(&body)).expect("Kafka 4.4 accepts it");
}

/// Tests the deepest arrays, each with the largest count that its bytes allow. The recursion must not be
/// deeper than the schema.
#[test]
fn checks_the_deepest_arrays() {
    for (key, version) in all_versions() {
        let body = vec![0xff; 4_096];
        drop(bounded("request", decode_request, key, version, body));
        for value in [1, 2, 3, 0x7f] {
            drop(bounded("request", decode_request, key, version, vec![value; 4_096]));
            drop(bounded("response", decode_response, key, version, vec![value; 4_096]));
        }
    }
}

#[test]
fn refuses_unknown_keys_and_versions() {
    assert_eq!(error(-1, 0, &[]), Some(BodyError::UnknownKey(-1)));
    assert_eq!(error(i16::MAX, 0, &[]), Some(BodyError::UnknownKey(i16::MAX)));
    assert_eq!(error(4, 0, &[]), Some(BodyError::UnknownKey(4)));
    assert_eq!(error(api::PRODUCE, 2, &[]), Some(BodyError::UnsupportedVersion(2)));
    assert_eq!(error(api::API_VERSIONS, 99, &[]), Some(BodyError::UnsupportedVersion(99)));
}
