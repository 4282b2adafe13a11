//! Finds the series of a partition in a listing of the bucket, and decides which of them can be deleted.
//!
//! A series is one backup of a compacted partition. Its first chunks copy the whole log, and the later ones
//! add the records that were written since.

use std::collections::HashMap;

use ottla_types::{Millis, Offset, TopicPartitionId};

use super::chunk::{ChunkName, SeriesId};
use crate::sweep::GracePeriod;

/// A chunk in the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredChunk {
    /// The name.
    pub chunk: ChunkName,
    /// Size in bytes.
    pub size: u64,
    /// Time of the write, by the store's clock.
    pub modified: Millis,
}

/// The chunks with one series id.
#[derive(Debug)]
pub struct Series {
    /// The id that all chunks have.
    pub id: SeriesId,
    /// All chunks. Delayed writes and deposed leaders can leave several chunks with the same index.
    pub all: Vec<StoredChunk>,
    /// The contiguous sequence of chunks from the first one to the newest one that can be reached without a
    /// gap.
    pub chain: Vec<StoredChunk>,
    /// True if the predecessor of a chunk is missing.
    pub has_gap: bool,
    /// True if the series has a keep marker, which means that later series may lack some of its records.
    pub is_kept: bool,
}

impl Series {
    /// Returns the series in the listing of a partition's `directory`, oldest first. Each entry of `listed`
    /// is an object's full name, size and modification time.
    pub fn find(directory: &str, listed: &[(&str, u64, Millis)]) -> Vec<Self> {
        let parse = |&(name, size, modified): &(&str, u64, Millis)| {
            Some(StoredChunk { chunk: ChunkName::parse(name.strip_prefix(directory)?)?, size, modified })
        };
        let mut all: Vec<StoredChunk> = listed.iter().filter_map(parse).collect();
        all.sort_unstable_by_key(|stored| stored.chunk);
        let link = |chunks: &[StoredChunk]| {
            let marker = chunks[0].chunk.series.keep_marker(directory);
            Self::link(chunks, listed.iter().any(|(name, ..)| *name == marker))
        };
        all.chunk_by(|a, b| a.chunk.series == b.chunk.series).map(link).collect()
    }

    /// Links the sorted chunks of one series into a chain. As in an election, a higher leader epoch takes
    /// precedence over a higher end offset.
    fn link(all: &[StoredChunk], is_kept: bool) -> Self {
        debug_assert!(all.is_sorted_by_key(|stored| stored.chunk), "the chunks are sorted");
        debug_assert!(all.iter().all(|it| it.chunk.series == all[0].chunk.series), "there is one series");
        // The chunks that can be reached from a first chunk, by their index and end offset.
        let mut reached: HashMap<(u32, Offset), StoredChunk> = HashMap::new();
        let predecessor_key = |chunk: &ChunkName| chunk.index.checked_sub(1).map(|index| (index, chunk.from));
        let mut has_gap = false;
        for stored in all {
            if predecessor_key(&stored.chunk).is_none_or(|key| reached.contains_key(&key)) {
                reached.insert((stored.chunk.index, stored.chunk.end), *stored);
            } else {
                has_gap = true;
            }
        }
        let newest = reached
            .values()
            .max_by_key(|StoredChunk { chunk, .. }| (chunk.last_epoch, chunk.end, chunk.index));
        let backwards = std::iter::successors(newest, |stored| reached.get(&predecessor_key(&stored.chunk)?));
        let mut chain: Vec<StoredChunk> = backwards.copied().collect();
        chain.reverse();
        Self { id: all[0].chunk.series, all: all.to_vec(), chain, has_gap, is_kept }
    }

    /// Returns the end of the newest chunk that reached the last stable offset, even if there is a gap before
    /// it. `None` if there is no such chunk.
    pub fn written_end(&self) -> Option<Offset> {
        self.all.iter().filter(|stored| stored.chunk.is_restore_point).map(|stored| stored.chunk.end).max()
    }

    /// Returns the time from which a restore could use the series. `None` if it cannot.
    fn usable_since(&self) -> Option<Millis> {
        self.chain.iter().find(|stored| stored.chunk.is_restore_point).map(|stored| stored.modified)
    }
}

/// Returns the prefix of a chain up to its last chunk that reached the last stable offset.
pub fn restorable(chain: &[StoredChunk]) -> &[StoredChunk] {
    &chain[..chain.iter().rposition(|stored| stored.chunk.is_restore_point).map_or(0, |last| last + 1)]
}

/// Returns the chunks that can be deleted. `now` is the store's clock.
///
/// A series is deleted once it has two usable successors, one of which is older than the grace period. A
/// series that extends further than the newest one, or has a keep marker, is kept because it holds records
/// that the cluster has lost.
pub fn obsolete(all: &[Series], now: Millis, grace_ms: i64) -> Vec<ChunkName> {
    let mut usable = all.iter().rev().filter_map(|series| Some((series, series.usable_since()?)));
    let Some((newest, _)) = usable.next() else { return Vec::new() };
    // The most recent series, apart from the newest, that has been usable for a whole grace period. Only
    // series before it are deleted.
    let Some((fallback, _)) = usable.find(|(_, since)| now >= since.plus(grace_ms)) else {
        return Vec::new();
    };
    let end = newest.written_end();
    let replaced =
        all.iter().filter(|series| series.id < fallback.id && !series.is_kept && series.written_end() <= end);
    replaced.flat_map(|series| series.all.iter().map(|stored| stored.chunk)).collect()
}

/// Returns the full names of the backup objects of a partition that is no longer compacted. `None` if there
/// are none, or if the log start has not passed all their records.
///
/// The changed cleanup policy alone does not justify deleting them, because the metadata may be outdated.
pub fn unused_objects(all: &[Series], directory: &str, log_start: Offset) -> Option<Vec<String>> {
    let chunks = || all.iter().flat_map(|series| &series.all).map(|stored| stored.chunk);
    let is_passed = chunks().map(|chunk| chunk.end).max()? <= log_start;
    let markers = all.iter().filter(|series| series.is_kept).map(|series| series.id.keep_marker(directory));
    is_passed.then(|| markers.chain(chunks().map(|chunk| format!("{directory}{chunk}"))).collect())
}

/// The store's time at which each backup was first found unused. This is kept only in memory, so a new leader
/// starts the grace period again.
#[derive(Default)]
pub struct UnusedSince(HashMap<TopicPartitionId, Millis>);

impl UnusedSince {
    /// Records which backups are currently `unused`, and returns those that have been unused for a whole
    /// grace period.
    pub fn update(&mut self, unused: &[TopicPartitionId], grace: GracePeriod) -> Vec<TopicPartitionId> {
        let previous = std::mem::take(&mut self.0);
        for id in unused {
            self.0.extend(previous.get(id).copied().or(grace.store_now).map(|since| (*id, since)));
        }
        unused
            .iter()
            .copied()
            .filter(|id| previous.get(id).is_some_and(|since| grace.is_over(*since)))
            .collect()
    }
}
