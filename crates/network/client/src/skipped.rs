//! Names the offsets of a batch that is too large to read, so that one fetch serves them all.

use std::ops::Range;

use bytes::Buf as _;
use ottla_records::{BatchHeader, NO_TIMESTAMP};

use crate::Found;

/// Lowest number of bytes that each offset counts, so that callers reach their limits.
const MIN_COST: usize = 32;

/// Same as [`scan_records`](crate::scan_records) for the fields of [`Error::TooLong`](crate::Error::TooLong),
/// after a fetch of one partition from the start of `offsets`.
pub fn scan_skipped(
    bytes: usize,
    head: &[u8],
    offsets: &mut Range<i64>,
    each: &mut dyn FnMut(Found<'_>) -> bool,
) -> bool {
    let offset = offsets.start;
    // A batch that explains only a part of the size may be readable.
    let is_cause =
        |header: &BatchHeader| header.size_in_bytes() + head.len() >= bytes && header.next_offset() > offset;
    let (goes_on, next) = match first_header(head).filter(is_cause) {
        Some(header) => (too_large(&header, bytes, offsets, each), header.next_offset()),
        None => (each(Found::TooLarge { offset, timestamp: NO_TIMESTAMP, bytes }), offset + 1),
    };
    if goes_on {
        offsets.start = next;
    }
    goes_on
}

/// Passes the wanted offsets of a batch to `each`. They share the `bytes` that the attempt has cost.
pub(crate) fn too_large(
    header: &BatchHeader,
    bytes: usize,
    offsets: &mut Range<i64>,
    each: &mut dyn FnMut(Found<'_>) -> bool,
) -> bool {
    let bytes = (bytes / (header.last_offset_delta.unsigned_abs() as usize + 1)).max(MIN_COST);
    (offsets.start.max(header.base_offset)..offsets.end.min(header.next_offset())).all(|offset| {
        offsets.start = offset;
        each(Found::TooLarge { offset, timestamp: header.max_timestamp, bytes })
    })
}

/// Reads the start of a Fetch response of version 12. The codec only decodes whole responses.
fn first_header(head: &[u8]) -> Option<BatchHeader> {
    // These bytes have the header's tags, the throttle time, the error, the session and the number of topics.
    let mut rest = head.get(12..)?;
    let name = length(&mut rest)?;
    // The number of partitions, the index, the error and three offsets follow.
    rest = rest.get(name + 31..)?;
    let aborted = length(&mut rest)?;
    // Each transaction has a producer, an offset and tags. The preferred replica follows.
    rest = rest.get(aborted * 17 + 4..)?;
    length(&mut rest)?;
    BatchHeader::parse(rest).ok()
}

/// Reads the length of a compact string or array.
fn length(rest: &mut &[u8]) -> Option<usize> {
    let mut value = 0;
    for shift in (0..35).step_by(7) {
        let byte = rest.try_get_u8().ok()?;
        value |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value.saturating_sub(1));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use ottla_codec::{
        api, encode_response,
        messages::{FetchResponse, fetch_response::*},
    };
    use ottla_records::BatchBuilder;

    use super::*;

    #[test]
    fn skips_the_whole_batch_when_its_header_has_come() {
        for (aborted, next) in [(0, 100), (200, 100), (1000, 8)] {
            let mut batch = BatchBuilder::new(0);
            for _ in 0..100 {
                batch.append(5, None, Some(&[0; 1000]), &[]);
            }
            let partition = PartitionData::default()
                .with_aborted_transactions(Some(vec![AbortedTransaction::default(); aborted]))
                .with_records(Some(batch.build()));
            let topic = FetchableTopicResponse::default()
                .with_topic(crate::topic_name(&"t".repeat(200)))
                .with_partitions(vec![partition]);
            let response = FetchResponse::default().with_responses(vec![topic]);
            let frame = encode_response(api::FETCH, 12, 0, &response).expect("encodes");
            let mut offsets = 7..500;
            assert!(scan_skipped(frame.len() - 4, &frame[8..8200], &mut offsets, &mut |_| true));
            assert_eq!(offsets.start, next);
        }
    }
}
