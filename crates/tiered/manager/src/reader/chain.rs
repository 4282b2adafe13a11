//! Looks up the consecutive segments that a read needs. Unlike the catalog's own chain, this one stops at a
//! gap in the offsets.

use std::ops::Range;

use ottla_storage_core::Lineage;
use ottla_tiered_core::{PartitionSegments, RemoteSegment, SegmentRange};
use ottla_types::Offset;

use super::cache::MIN_ENTRY_BYTES;

/// Maximum bytes in a chain, not counting its first two segments. A read and its read-ahead stop at the end
/// of the chain.
const MAX_BYTES: u64 = 128 << 20;

/// Maximum number of segments in a chain. A read and its read-ahead stop there.
const MAX_SEGMENTS: usize = 128;

/// Consecutive segments before the local log start, without the empty ones.
pub(super) struct Chain {
    pub(super) segments: Vec<SegmentRange>,
    /// The offset after the last of these segments.
    pub(super) end: Offset,
    /// The missing offsets, if the chain ends at a gap.
    pub(super) gap: Option<Range<Offset>>,
}

/// Returns the bytes that a segment is charged in a read-ahead window.
pub(super) fn weight(segment: &RemoteSegment) -> u64 {
    u64::from(segment.size).max(MIN_ENTRY_BYTES)
}

/// Iterates over the catalog's segments from `from` to the local log start. At a gap, it yields the missing
/// offsets as an error and ends.
fn until_gap<'a>(
    segments: &'a PartitionSegments,
    log: &'a Lineage,
    from: Offset,
) -> impl Iterator<Item = Result<SegmentRange, Range<Offset>>> + 'a {
    let mut chain = segments.chain(log, from);
    let mut next = from;
    std::iter::from_fn(move || {
        (next < log.local_start).then(|| match chain.next() {
            Some(range) if range.offsets.start == next => {
                next = range.offsets.end;
                Ok(range)
            }
            later => {
                let end = later.map_or(Offset::MAX, |range| range.offsets.start).min(log.local_start);
                Err(std::mem::replace(&mut next, Offset::MAX)..end)
            }
        })
    })
}

/// Returns the first segment at or after `from` that `is_wanted` accepts, or `None` if there is none before
/// the local log start.
///
/// # Errors
/// The missing offsets, if there is a gap before that segment.
pub(super) fn next_segment(
    segments: &PartitionSegments,
    log: &Lineage,
    from: Offset,
    is_wanted: impl Fn(&RemoteSegment) -> bool,
) -> Result<Option<SegmentRange>, Range<Offset>> {
    let is_skipped = |range: &SegmentRange| !is_wanted(&range.segment);
    until_gap(segments, log, from).find(|step| !step.as_ref().is_ok_and(is_skipped)).transpose()
}

impl Chain {
    /// Returns the chain that begins at `from`.
    pub(super) fn new(segments: &PartitionSegments, log: &Lineage, from: Offset) -> Self {
        let mut chain = Self { segments: Vec::new(), end: from, gap: None };
        let mut bytes = 0;
        for step in until_gap(segments, log, from) {
            let range = match step {
                Ok(range) => range,
                Err(gap) => return Self { gap: Some(gap), ..chain },
            };
            chain.end = range.offsets.end;
            if range.segment.size > 0 {
                bytes += if chain.segments.len() < 2 { 0 } else { weight(&range.segment) };
                chain.segments.push(range);
            }
            if bytes >= MAX_BYTES || chain.segments.len() >= MAX_SEGMENTS {
                break;
            }
        }
        chain
    }
}
