//! Groups the chunks of a segment into spans, the unit of download. Spans are large when there are few
//! readers, and small when there are many.

use std::{ops::Range, sync::Arc};

use super::{
    cache::Cache,
    objects::{Batches, SegmentLayout, Span},
};

/// The cache of downloaded spans.
pub(super) type Chunks = Cache<Span, Arc<Batches>, Arc<SegmentLayout>>;

/// Returns the span that contains the first chunk in `numbers`, and advances `numbers` past it. A span that
/// the cache already has is preferred. A new span has at least one chunk and up to about `bytes`, and
/// overlaps no other span.
pub(super) fn next_span(
    chunks: &Chunks,
    layout: &SegmentLayout,
    numbers: &mut Range<usize>,
    bytes: u64,
) -> Option<Span> {
    let start = numbers.next()?;
    let segment = layout.segment.id;
    // Find the last cached span that begins at or before `start`, and the first one that begins after it.
    let around = chunks.keys_around(Span { segment, start, end: usize::MAX });
    let [before, after] = around.map(|span| span.filter(|span| span.segment == segment));
    let span = before.filter(|span| span.end > start).unwrap_or_else(|| {
        let end = layout.indexes.chunks.end_of_window(start, bytes);
        Span { segment, start, end: end.min(after.map_or(usize::MAX, |span| span.start)) }
    });
    numbers.start = span.end;
    Some(span)
}
