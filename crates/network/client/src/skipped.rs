//! Skips a batch that is too large to read.
//!
//! A client with a memory limit, such as the console, does not read a Fetch response that exceeds the limit.
//! The fetch fails with `Error::TooLong`, which keeps only the first bytes of the response. These contain the
//! header of the first batch, which shows the offsets that the batch covers, so all of them can be reported
//! as too large at once, instead of fetching the same batch again for each offset.

use std::ops::Range;

use ottla_records::{BatchHeader, NO_TIMESTAMP};

use crate::ScanItem;

/// Minimum size in bytes reported for each offset, so that the callers' byte limits also bound the number of
/// offsets.
const MIN_COST: usize = 32;

/// Like [`scan_records`](crate::scan_records), for a fetch of one partition from the start of `offsets` that
/// failed with [`Error::TooLong`](crate::Error::TooLong). `bytes` and `head` are the fields of that error.
pub fn scan_skipped(
    bytes: usize,
    head: &[u8],
    offsets: &mut Range<i64>,
    each: &mut dyn FnMut(ScanItem<'_>) -> bool,
) -> bool {
    let offset = offsets.start;
    // Skip the whole batch only if it accounts for the size of the response. A smaller batch may be readable.
    let is_cause =
        |header: &BatchHeader| header.size_in_bytes() + head.len() >= bytes && header.next_offset() > offset;
    let (should_continue, next) = match first_header(head).filter(is_cause) {
        Some(header) => (report_too_large(&header, bytes, offsets, each), header.next_offset()),
        None => (each(ScanItem::TooLarge { offset, timestamp: NO_TIMESTAMP, bytes }), offset + 1),
    };
    if should_continue {
        offsets.start = next;
    }
    should_continue
}

/// Reports each offset of a batch that is within `offsets` as too large. The `bytes` that the attempt cost
/// are divided among the batch's offsets.
pub(crate) fn report_too_large(
    header: &BatchHeader,
    bytes: usize,
    offsets: &mut Range<i64>,
    each: &mut dyn FnMut(ScanItem<'_>) -> bool,
) -> bool {
    let bytes = (bytes / (header.last_offset_delta.unsigned_abs() as usize + 1)).max(MIN_COST);
    (offsets.start.max(header.base_offset)..offsets.end.min(header.next_offset())).all(|offset| {
        offsets.start = offset;
        each(ScanItem::TooLarge { offset, timestamp: header.max_timestamp, bytes })
    })
}

/// Finds the first batch header in a prefix of a version 12 Fetch response. This is parsed by hand because
/// the codec decodes only complete responses.
fn first_header(head: &[u8]) -> Option<BatchHeader> {
    // Skip the header's tagged fields, the throttle time, the error code, the session id and the topic count.
    let mut rest = head.get(12..)?;
    let name = length(&mut rest)?;
    // Skip the topic name, the partition count, the partition index, the error code and three offsets.
    rest = rest.get(name + 31..)?;
    let aborted = length(&mut rest)?;
    // Skip the aborted transactions (producer id, first offset, tagged fields) and the preferred read
    // replica.
    rest = rest.get(aborted * 17 + 4..)?;
    length(&mut rest)?;
    BatchHeader::parse(rest).ok()
}

/// Reads the length of a compact string or array.
fn length(rest: &mut &[u8]) -> Option<usize> {
    Some((ottla_codec::get_varint(rest)? as usize).saturating_sub(1))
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
