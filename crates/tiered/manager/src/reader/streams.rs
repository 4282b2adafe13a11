//! Detects consumers that read sequentially, and decides how far to read ahead for each.
//!
//! Reads that follow each other form a *stream*. Its read-ahead window grows with the bytes that it has read,
//! up to an equal share of half the cache.

use std::{collections::HashMap, ops::RangeInclusive};

use ottla_types::{Millis, Offset, TopicPartitionId};

use super::{CHUNK_BYTES, IDLE_MS, MAX_SPAN_BYTES};

/// Maximum number of bytes that are cached or being downloaded for one consumer. Later chunks wait.
const MAX_WINDOW_BYTES: u64 = 64 << 20;

/// Number of bytes by which each byte read widens the window.
const GROWTH: u64 = 8;

/// Maximum number of streams in a partition. Beyond it, a new stream replaces the least recently used one.
const MAX_STREAMS: usize = 8;

/// A sequence of consecutive reads.
struct Stream {
    /// The start of its first read.
    first: Offset,
    /// The offsets at which the next read may start: from the start of the last read to the end of its
    /// response, because a client may fetch part of that response again.
    next: RangeInclusive<Offset>,
    bytes: u64,
    used: Millis,
}

/// The streams of all partitions.
#[derive(Default)]
pub(super) struct Streams {
    partitions: HashMap<TopicPartitionId, Vec<Stream>>,
    count: u64,
}

impl Streams {
    /// Records a read that started at `from`, and whose response has `bytes` and ends at `end`. Returns the
    /// read-ahead window, which is the number of bytes to keep ready after `end`. All streams together get
    /// half of `cache_bytes`.
    pub(super) fn record_read(
        &mut self,
        partition: TopicPartitionId,
        (from, end): (Offset, Offset),
        bytes: u64,
        cache_bytes: u64,
        now: Millis,
    ) -> u64 {
        let streams = self.partitions.entry(partition).or_default();
        let mut stream = Stream { first: from, next: from..=end, bytes, used: now };
        let index = streams.iter().position(|stream| stream.next.contains(&from));
        if let Some(earlier) = index.map(|at| streams.remove(at)) {
            stream.first = earlier.first;
            // A read that only repeats earlier records does not widen the window.
            stream.bytes = earlier.bytes + if end > *earlier.next.end() { bytes } else { 0 };
        } else if streams.len() >= MAX_STREAMS {
            streams.remove(0);
        } else {
            self.count += 1;
        }
        let window = stream.bytes.saturating_mul(GROWTH).saturating_add(2 * MAX_SPAN_BYTES);
        streams.push(stream);
        window.min(MAX_WINDOW_BYTES).min(self.bytes_per_stream(cache_bytes))
    }

    fn bytes_per_stream(&self, cache_bytes: u64) -> u64 {
        cache_bytes / 2 / self.count.max(1)
    }

    /// Returns the size of downloads in bytes, chosen so that the cache can hold two for each stream.
    pub(super) fn span_bytes(&self, cache_bytes: u64) -> u64 {
        // Round down to a power of two.
        1 << self.bytes_per_stream(cache_bytes).clamp(CHUNK_BYTES, MAX_SPAN_BYTES).ilog2()
    }

    /// True if a read at `from` continues an existing stream, so that its reader will probably come back for
    /// more.
    pub(super) fn continues(&self, partition: TopicPartitionId, from: Offset) -> bool {
        let mut streams = self.partitions.get(&partition).into_iter().flatten();
        streams.any(|stream| stream.next.contains(&from) && from > stream.first)
    }

    /// Forgets idle streams.
    pub(super) fn expire(&mut self, now: Millis) {
        self.partitions.retain(|_, streams| {
            streams.retain(|stream| now.since(stream.used) < IDLE_MS);
            !streams.is_empty()
        });
        self.partitions.shrink_to(2 * self.partitions.len());
        self.count = self.partitions.values().map(|streams| streams.len() as u64).sum();
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::TopicId;

    use super::*;

    /// Reads 1 MiB with ten records, and returns the window in MiB.
    fn read(streams: &mut Streams, partition: i32, from: Offset, now: i64) -> u64 {
        let partition = TopicPartitionId { topic: TopicId::default(), partition };
        streams.record_read(partition, (from, from + 10), 1 << 20, 256 << 20, Millis(now)) >> 20
    }

    #[test]
    fn widens_window_only_when_reads_follow_each_other() {
        let mut streams = Streams::default();
        assert_eq!(
            [0, 10, 10, 20, 500, 30].map(|from| read(&mut streams, 0, from, 0)),
            [12, 20, 20, 28, 12, 36]
        );
    }

    #[test]
    fn shares_cache_when_many_partitions_are_read() {
        let mut streams = Streams::default();
        assert_eq!((0..32).map(|partition| read(&mut streams, partition, 0, 0)).min(), Some(4));
        assert_eq!(read(&mut streams, 0, 10, IDLE_MS), 4);
        streams.expire(Millis(IDLE_MS));
        assert_eq!(read(&mut streams, 0, 20, IDLE_MS), 28);
    }
}
