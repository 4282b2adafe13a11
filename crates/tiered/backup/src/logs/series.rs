//! Finds the series of a partition in a listing, and decides which of them can be deleted.

use std::collections::HashMap;

use ottla_bucket::Listed;
use ottla_types::{Millis, Offset};

use super::chunk::{Chunk, SeriesId};

/// A chunk in the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) chunk: Chunk,
    /// Size in bytes.
    pub(super) size: u64,
    /// Time of the write, by the store's clock.
    pub(super) modified: Millis,
}

/// The chunks with one series id.
#[derive(Debug)]
pub(super) struct Series {
    pub(super) id: SeriesId,
    /// All chunks. Late writes and replaced leaders leave several chunks with the same index.
    pub(super) all: Vec<Stored>,
    /// The chunks that follow each other, from the first one to the newest one that can be reached.
    pub(super) chain: Vec<Stored>,
    /// True if the predecessor of a chunk is missing.
    pub(super) has_gap: bool,
    /// True if a marker says that later series may lack records of this one.
    pub(super) is_kept: bool,
}

impl Series {
    /// Returns the series in the listing of a partition's `directory`, the oldest first.
    pub(super) fn find(directory: &str, listed: &[Listed]) -> Vec<Self> {
        let parse = |object: &Listed| {
            let chunk = Chunk::parse(object.name.strip_prefix(directory)?)?;
            Some(Stored { chunk, size: object.size, modified: object.modified })
        };
        let mut all: Vec<Stored> = listed.iter().filter_map(parse).collect();
        all.sort_unstable_by_key(|stored| stored.chunk);
        let link = |chunks: &[Stored]| {
            let marker = chunks[0].chunk.series.keep_marker(directory);
            Self::link(chunks, listed.iter().any(|object| object.name == marker))
        };
        all.chunk_by(|a, b| a.chunk.series == b.chunk.series).map(link).collect()
    }

    /// Links the sorted chunks of one series. A later leader wins over a longer log, as in an election.
    fn link(all: &[Stored], is_kept: bool) -> Self {
        let mut reached: HashMap<(u32, Offset), Stored> = HashMap::new();
        let before = |chunk: &Chunk| chunk.index.checked_sub(1).map(|index| (index, chunk.from));
        let mut has_gap = false;
        for stored in all {
            if before(&stored.chunk).is_none_or(|key| reached.contains_key(&key)) {
                reached.insert((stored.chunk.index, stored.chunk.end), *stored);
            } else {
                has_gap = true;
            }
        }
        let newest =
            reached.values().max_by_key(|Stored { chunk, .. }| (chunk.last_epoch, chunk.end, chunk.index));
        let backwards = std::iter::successors(newest, |stored| reached.get(&before(&stored.chunk)?));
        let mut chain: Vec<Stored> = backwards.copied().collect();
        chain.reverse();
        Self { id: all[0].chunk.series, all: all.to_vec(), chain, has_gap, is_kept }
    }

    /// Returns the end of the newest whole chunk, even if a gap is before it. `None` if there is none.
    pub(super) fn written_end(&self) -> Option<Offset> {
        self.all.iter().filter(|stored| stored.chunk.is_whole).map(|stored| stored.chunk.end).max()
    }

    /// Returns the time from which a restore could use the series. `None` if it cannot.
    fn usable_since(&self) -> Option<Millis> {
        self.chain.iter().find(|stored| stored.chunk.is_whole).map(|stored| stored.modified)
    }
}

/// Returns the beginning of a chain that ends with its last whole chunk.
pub(super) fn restorable(chain: &[Stored]) -> &[Stored] {
    &chain[..chain.iter().rposition(|stored| stored.chunk.is_whole).map_or(0, |last| last + 1)]
}

/// Returns the chunks that can be deleted. `now` is the store's clock.
///
/// A series goes once it has two usable successors, and one of them is older than the grace period. A series
/// with later offsets than the newest one, or with a marker, stays: it has records that the cluster has lost.
pub(super) fn obsolete(all: &[Series], now: Millis, grace_ms: i64) -> Vec<Chunk> {
    let mut usable = all.iter().rev().filter_map(|series| Some((series, series.usable_since()?)));
    let Some((newest, _)) = usable.next() else { return Vec::new() };
    let Some((kept, _)) = usable.find(|(_, since)| now >= since.plus(grace_ms)) else { return Vec::new() };
    let end = newest.written_end();
    let replaced =
        all.iter().filter(|series| series.id < kept.id && !series.is_kept && series.written_end() <= end);
    replaced.flat_map(|series| series.all.iter().map(|stored| stored.chunk)).collect()
}
