//! Takes from the catalog the segments that a read needs. Unlike the catalog, it stops at missing offsets.

use std::ops::Range;

use ottla_partition::Lineage;
use ottla_remote::{Found, RemoteSegment, Segments};
use ottla_types::Offset;

use super::cache::MIN_ENTRY_BYTES;

/// Number of bytes after the first two segments at which a chain ends. A read and its read-ahead stop there.
const MAX_BYTES: u64 = 128 << 20;

/// Maximum number of segments in a chain. A read and its read-ahead stop there.
const MAX_SEGMENTS: usize = 128;

/// Consecutive segments before the local log start, without the empty ones.
pub(super) struct Chain {
    pub(super) found: Vec<Found>,
    /// The offset after them.
    pub(super) end: Offset,
    /// The offsets after them, if no segment has these.
    pub(super) gap: Option<Range<Offset>>,
}

/// Returns the bytes that a segment counts for in a window of read-ahead.
pub(super) fn weight(segment: &RemoteSegment) -> u64 {
    u64::from(segment.size).max(MIN_ENTRY_BYTES)
}

/// Returns the first segment from `from` on that `is_wanted`. `None` if there is none before the local start.
///
/// # Errors
/// The offsets before it that no segment has.
pub(super) fn next_segment(
    segments: &Segments,
    log: &Lineage,
    mut from: Offset,
    is_wanted: impl Fn(&RemoteSegment) -> bool,
) -> Result<Option<Found>, Range<Offset>> {
    while from < log.local_start {
        let Some(found) = segments.find(log, from) else {
            let next = segments.chain(log, from).next().map_or(Offset::MAX, |found| found.offsets.start);
            return Err(from..next.min(log.local_start));
        };
        if is_wanted(&found.segment) {
            return Ok(Some(found));
        }
        from = found.offsets.end;
    }
    Ok(None)
}

impl Chain {
    /// Returns the chain that begins at `from`.
    pub(super) fn new(segments: &Segments, log: &Lineage, from: Offset) -> Self {
        let (mut chain, mut bytes) = (Self { found: Vec::new(), end: from, gap: None }, 0);
        while bytes < MAX_BYTES && chain.found.len() < MAX_SEGMENTS {
            match next_segment(segments, log, chain.end, |segment| segment.size > 0) {
                Ok(Some(found)) => {
                    bytes += if chain.found.len() < 2 { 0 } else { weight(&found.segment) };
                    chain.end = found.offsets.end;
                    chain.found.push(found);
                }
                Err(gap) => return Self { end: gap.start, gap: Some(gap), ..chain },
                Ok(None) => return Self { end: chain.end.max(log.local_start), ..chain },
            }
        }
        chain
    }
}
