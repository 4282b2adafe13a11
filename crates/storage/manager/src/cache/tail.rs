//! The tail cache, which keeps the most recent batches of all logs in a log directory in memory, for
//! consumers that keep up.
//!
//! Each log holds its own list of cached batches (its *tail*), and [`TailCache`] manages the memory budget
//! that all logs share. [`CacheSizer`] decides how much of that budget is used. An append goes through three
//! steps:
//!
//! 1. `prepare` builds the cache entries. Small batches are copied into chunks that the logs share, because a
//!    few bytes would otherwise keep a whole network buffer alive. The payload of a large batch remains a
//!    slice of its network buffer, and a [`BufferPin`] makes that buffer count once toward the cache's size.
//! 2. The log adds the entries to its tail, and `record_added` puts the append into a queue for all logs.
//! 3. `evict` takes the oldest appends from that queue until the cache is small enough, and the caller drops
//!    their batches from the logs that it names.
//!
//! An unsent response can keep a chunk or buffer alive after its eviction. Each of them therefore has a
//! [`BufferGuard`], which counts its bytes until the last user is gone, so that reads can bypass the cache
//! when too much memory is held this way.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::{Bytes, BytesMut};
use ottla_records::StampedBatch;
use ottla_types::Offset;
use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::cache::{
    buffers::{BufferAccounting, BufferGuard},
    demand::CacheSizer,
    pin::BufferPin,
};

/// Maximum size of a batch that is copied, in bytes. Larger ones keep their network buffer.
const COPY_MAX: usize = 8 << 10;
/// Size of a chunk for copies, in bytes.
const CHUNK: usize = 64 << 10;
/// Estimated memory overhead per cached batch, in bytes.
const OVERHEAD: usize = 128;

/// A cached batch.
#[derive(Clone, Debug)]
pub(crate) struct TailBatch {
    pub(crate) base: Offset,
    pub(crate) next: Offset,
    /// The header, or the whole batch if `rest` is empty.
    pub(crate) head: Bytes,
    pub(crate) rest: Bytes,
    /// Position in the sequence of all appended bytes, as [`CacheSizer`] counts them.
    pub(crate) append_position: u64,
    /// The buffers of `head` and of `rest`.
    pub(crate) buffers: [Option<Arc<BufferGuard>>; 2],
    _pin: Option<BufferPin>,
}

impl TailBatch {
    pub(crate) fn len(&self) -> usize {
        self.head.len() + self.rest.len()
    }
}

/// The batches of one append, prepared before the log's lock is taken.
pub(crate) struct PreparedBatches {
    pub(crate) batches: SmallVec<TailBatch, 2>,
    /// Memory that these batches use in bytes, excluding pinned network buffers.
    own_bytes: usize,
}

/// The tail cache of one log directory. `L` is the type of the logs that own the cached batches.
#[derive(Debug)]
pub(crate) struct TailCache<L> {
    budget: usize,
    /// Decides how much of the budget is used.
    pub(crate) sizer: CacheSizer,
    /// Limits the buffers that the cache and its readers keep alive to twice the size of the cache, plus an
    /// allowance for its partly used first and last chunks.
    pub(crate) accounting: BufferAccounting,
    pinned: Arc<AtomicUsize>,
    /// The unused remainder of the newest chunk, and the guard that accounts for that chunk.
    chunk: Mutex<(BytesMut, Option<Arc<BufferGuard>>)>,
    queue: Mutex<Queue<L>>,
}

/// Cached batches in the order of their appends, oldest first.
#[derive(Debug)]
struct Queue<L> {
    entries: VecDeque<QueueEntry<L>>,
    own_bytes: usize,
}

#[derive(Debug)]
struct QueueEntry<L> {
    log: Weak<L>,
    /// Evicting the entry evicts every batch of the log that ends at or before this offset.
    up_to: Offset,
    own_bytes: usize,
}

impl<L> TailCache<L> {
    pub(crate) fn new(budget: usize) -> Self {
        Self {
            budget,
            sizer: CacheSizer::new(budget),
            accounting: BufferAccounting::new(budget.saturating_add(CHUNK).saturating_mul(2)),
            pinned: Arc::default(),
            chunk: Mutex::default(),
            queue: Mutex::new(Queue { entries: VecDeque::new(), own_bytes: 0 }),
        }
    }

    /// Copies or slices `batches` for the cache. Returns `None` if they are too large for it. The caller must
    /// then clear the log's tail, because a tail has no gaps.
    pub(crate) fn prepare(
        &self,
        batches: &[StampedBatch],
        bytes: usize,
        pin: Option<&BufferPin>,
    ) -> Option<PreparedBatches> {
        let append_position = self.sizer.record_append(bytes);
        let pinned = pin.map_or(0, |pin| {
            if batches.iter().any(|batch| batch.size_in_bytes() > COPY_MAX) { pin.bytes() } else { 0 }
        });
        // One append may use at most a quarter of the budget, including the network buffer that it would pin.
        if bytes.max(pinned) > self.budget / 4 {
            return None;
        }
        let mut prepared = PreparedBatches { batches: SmallVec::with_capacity(batches.len()), own_bytes: 0 };
        let (chunk, chunk_guard) = &mut *self.chunk.lock();
        for batch in batches {
            let is_copied = batch.size_in_bytes() <= COPY_MAX;
            // A small batch is copied into the chunk as a whole. Of a large one, only the header is copied.
            let len = if is_copied { batch.size_in_bytes() } else { batch.head.len() };
            if chunk.capacity() - chunk.len() < len {
                *chunk = BytesMut::with_capacity(CHUNK);
                *chunk_guard = Some(self.accounting.count(CHUNK));
            }
            chunk.extend_from_slice(&batch.head);
            if is_copied {
                chunk.extend_from_slice(&batch.payload);
            }
            let head = chunk.split().freeze();
            prepared.own_bytes += len + OVERHEAD;
            let rest = if is_copied { Bytes::new() } else { batch.payload.clone() };
            let pin = if is_copied { None } else { pin };
            // A pin counts the whole network buffer once. Without a pin, the payload is counted by itself.
            let rest_guard = match pin {
                Some(pin) => Some(Arc::clone(pin.count(&self.pinned, &self.accounting))),
                None => {
                    prepared.own_bytes += rest.len();
                    (!is_copied).then(|| self.accounting.count(rest.len()))
                }
            };
            let buffers = [chunk_guard.clone(), rest_guard];
            let base = batch.header.base_offset;
            let next = batch.header.next_offset();
            prepared.batches.push(TailBatch {
                base,
                next,
                head,
                rest,
                append_position,
                buffers,
                _pin: pin.cloned(),
            });
        }
        Some(prepared)
    }

    /// Counts the batches that were added to a log's tail. Call [`evict`](Self::evict) afterwards.
    pub(crate) fn record_added(&self, log: &Arc<L>, up_to: Offset, own_bytes: usize) {
        let mut queue = self.queue.lock();
        queue.own_bytes += own_bytes;
        queue.entries.push_back(QueueEntry { log: Arc::downgrade(log), up_to, own_bytes });
    }

    /// Returns the next log whose cached batches must be evicted, and the offset up to which to evict them.
    /// Returns `None` when the cache is small enough. The newest entry stays if it is within the budget, for
    /// consumers that wait at the log end.
    pub(crate) fn evict(&self) -> Option<(Arc<L>, Offset)> {
        let mut queue = self.queue.lock();
        loop {
            let used = queue.own_bytes + self.pinned.load(Ordering::Relaxed);
            if used <= self.sizer.target_bytes() || (queue.entries.len() == 1 && used <= self.budget) {
                return None;
            }
            let entry = queue.entries.pop_front()?;
            queue.own_bytes -= entry.own_bytes;
            if let Some(log) = entry.log.upgrade() {
                return Some((log, entry.up_to));
            }
        }
    }

    /// Returns the bytes that the cache keeps in memory.
    pub(crate) fn used(&self) -> usize {
        self.queue.lock().own_bytes + self.pinned.load(Ordering::Relaxed)
    }
}

impl PreparedBatches {
    pub(crate) fn own_bytes(&self) -> usize {
        self.own_bytes
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::{Batch, BatchBuilder};
    use ottla_types::{SystemClock, TopicId, TopicPartition};

    use super::*;
    use crate::{DirOptions, LogDir, MetaProperties, SliceChunk};

    fn batch(size: usize) -> Batch {
        let mut builder = BatchBuilder::new(0);
        builder.append(1, None, Some(&vec![1; size]), &[]);
        Batch::parse(&builder.build(), 0).expect("parses")
    }

    #[test]
    fn reads_thousands_of_small_batches_in_few_parts() {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let meta = MetaProperties { cluster_id: "c".into(), node_id: 1, directory_id: None };
        meta.format(temporary.path()).expect("formats");
        let clock = Arc::new(SystemClock::new());
        let dir = LogDir::open(temporary.path(), DirOptions::default(), clock).expect("opens");
        let partition = TopicPartition::new("t", 0);
        let mut log = dir.create_log(&partition, TopicId::METADATA, Arc::default()).expect("creates");
        let size = |offset| if offset == 1000 { 20_000 } else { 100 };
        let batches: Vec<_> = (0..3000).map(|offset| batch(size(offset)).stamp(offset, 0)).collect();
        log.append(&batches).expect("appends");
        let slice = log.reader().read_cached(1, 1 << 20, 2999, true).expect("cached");
        let in_memory = |part: &SliceChunk| match part {
            SliceChunk::Memory(bytes) => bytes.to_vec(),
            SliceChunk::File { .. } => panic!("a part in a file"),
        };
        let written: Vec<u8> = batches[1..2999].iter().flat_map(StampedBatch::to_bytes).collect();
        assert!(slice.parts.iter().flat_map(in_memory).eq(written.iter().copied()));
        assert_eq!((slice.first_batch_offset, slice.end, slice.bytes), (1, 2999, written.len()));
        assert_eq!(slice.parts.len(), 4, "two runs, and the header and the records of the large batch");
    }

    #[test]
    fn counts_the_whole_buffers_that_unsent_reads_keep() {
        const BUDGET: usize = 1 << 20;
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let meta = MetaProperties { cluster_id: "c".into(), node_id: 1, directory_id: None };
        meta.format(temporary.path()).expect("formats");
        let options = DirOptions { tail_bytes: BUDGET, ..DirOptions::default() };
        let dir = LogDir::open(temporary.path(), options, Arc::new(SystemClock::new())).expect("opens");
        let partition = TopicPartition::new("t", 0);
        let mut log = dir.create_log(&partition, TopicId::METADATA, Arc::default()).expect("creates");
        // A large batch keeps its request buffer alive. A small one keeps a chunk alive, and nine of them
        // need more than one chunk.
        for (size, appends, prepared) in [(10_000, 1, 200_000), (7500, 9, CHUNK)] {
            let mut unsent = Vec::new();
            for _ in 0..100 {
                for _ in 0..appends {
                    let batch = batch(size).stamp(log.log_end(), 0);
                    log.append_pinned(&[batch], &BufferPin::new(200_000)).expect("appends");
                }
                unsent.extend(log.reader().read_cached(log.log_end() - 1, 1, log.log_end(), true));
            }
            let held = unsent.len() * prepared;
            assert!((BUDGET..3 * BUDGET).contains(&held), "batches of {size} bytes keep {held}");
        }
    }

    #[test]
    fn keeps_copies_slices_and_pinned_buffers_within_budget() {
        const BUDGET: usize = 400_000;
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let meta = MetaProperties { cluster_id: "c".into(), node_id: 1, directory_id: None };
        meta.format(temporary.path()).expect("formats");
        let options = DirOptions { tail_bytes: BUDGET, ..DirOptions::default() };
        let dir = LogDir::open(temporary.path(), options, Arc::new(SystemClock::new())).expect("opens");
        let log = |n| {
            let partition = TopicPartition::new("t", n);
            dir.create_log(&partition, TopicId::METADATA, Arc::default()).expect("creates")
        };
        let mut logs = [log(0), log(1), log(2)];
        let tail = &dir.shared.tail_cache;
        for round in 0..200 {
            let log = &mut logs[round % 3];
            let batch = batch([10, 30_000, 12_000][round % 3]).stamp(log.log_end(), 0);
            match round % 5 {
                0 => log.append_pinned(&[batch], &BufferPin::new(90_000)).expect("appends"),
                1 => log.append_pinned(&[batch], &BufferPin::new(10_000_000)).expect("appends"),
                _ => log.append(&[batch]).expect("appends"),
            };
            assert!(tail.used() <= BUDGET, "{} in round {round}", tail.used());
            let newest = log.reader().read(log.log_end() - 1, 1, log.log_end(), true).expect("reads");
            assert!(!newest.is_empty());
        }
        assert!(tail.used() > BUDGET / 4);
        let reader = logs[0].reader();
        let newest = reader.read(logs[0].log_end() - 1, 1, logs[0].log_end(), true).expect("reads");
        assert!(matches!(newest.parts[0], SliceChunk::Memory(_)));
        let oldest = reader.read(0, 1, logs[0].log_end(), true).expect("reads");
        assert!(matches!(oldest.parts[0], SliceChunk::File { .. }));
    }
}
