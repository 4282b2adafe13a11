//! Reads real segments through the caches, with a test driver whose downloads complete immediately.

use std::{collections::HashMap, ops::Range};

use bytes::Bytes;
use ottla_records::{Batch, BatchBuilder, Producer, batches};
use ottla_storage_core::{AbortedTransaction, ProducerTable};
use ottla_tiered_core::{
    Catalog, RemoteSegment, SegmentId, SegmentRecord, SegmentState,
    indexes::{IndexBuilder, Indexes},
    manifest::Manifest,
};
use ottla_types::TopicId;
use uuid::Uuid;

use super::{
    caches::RemoteReadError,
    objects::{Batches, SegmentLayout},
    *,
};

const PARTITION: TopicPartitionId = TopicPartitionId { topic: TopicId(Uuid::from_u128(7)), partition: 0 };

/// Size of the value of the one record in each batch. A chunk has a few batches.
const VALUE_BYTES: usize = 40_000;

#[derive(Default)]
struct World {
    caches: Caches,
    catalog: Catalog,
    log: Lineage,
    objects: HashMap<SegmentId, (Arc<SegmentLayout>, Bytes)>,
    /// The log's aborted transactions. With any, all batches are transactional.
    aborted: Vec<AbortedTransaction>,
    downloaded_chunks: usize,
    now: Millis,
}

impl World {
    /// Returns a log whose records before `local_start` are remote. Each cache has `bytes`.
    fn new(local_start: Offset, bytes: u64) -> Self {
        let log = Lineage { epochs: LeaderEpochs::new([(0, 0)]), log_start: 0, local_start, log_end: 1000 };
        let mut world = Self { log, ..Self::default() };
        let limits = Limits {
            bytes,
            spent_bytes: bytes,
            running: 30,
            queued: 10,
            idle_ms: IDLE_MS,
            unread_idle_ms: UNREAD_IDLE_MS,
        };
        world.caches.layouts.limits = limits;
        world.caches.chunks.limits = limits;
        world
    }

    /// Adds a segment with a batch per offset. The timestamp of a record is ten times its offset.
    fn add(&mut self, offsets: Range<Offset>) {
        let mut builder = IndexBuilder::new(offsets.start);
        let mut log = Vec::new();
        for offset in offsets.clone() {
            let producer = Producer { id: 1, epoch: 0, base_sequence: offset as i32 };
            let batch = BatchBuilder::new(offset).leader_epoch(0).producer(producer);
            let mut batch = batch.transactional(!self.aborted.is_empty());
            batch.append(10 * offset, None, Some(&vec![0; VALUE_BYTES][..]), &[]);
            let batch = Batch::parse(&batch.build(), 0).expect("a batch");
            builder.add(&batch.header);
            log.extend_from_slice(&batch.bytes);
        }
        let aborted: Vec<_> =
            self.aborted.iter().filter(|one| offsets.contains(&one.last_offset)).copied().collect();
        let producers = ProducerTable::default().at_local_start(offsets.end, &self.aborted);
        let encoded = builder.finish(&[(0, 0)], &producers, &aborted);
        let segment = RemoteSegment {
            id: SegmentId(Uuid::from_u128(1 + self.objects.len() as u128)),
            topic: "topic".into(),
            partition: PARTITION,
            max_timestamp: 10 * (offsets.end - 1),
            size: log.len() as u32,
            epochs: vec![(0, offsets.start)],
            offsets,
            has_no_aborts: aborted.is_empty(),
            custom: None,
            broker: 1,
            started: Millis(0),
        };
        let manifest = Manifest::decode(&Manifest::encode(&segment, &encoded, None)).expect("a manifest");
        let indexes = Indexes::decode(&segment, &manifest, &encoded.bytes, 128 << 10).expect("indexes");
        self.catalog.apply(SegmentRecord::Added(segment.clone()));
        self.catalog.apply(SegmentRecord::change(&segment, SegmentState::CopyFinished, 1, Millis(0)));
        let layout = Arc::new(SegmentLayout { segment: Arc::new(segment), manifest, indexes });
        self.objects.insert(layout.segment.id, (layout, log.into()));
    }

    /// Completes all running downloads. If there are none, advances the clock by one second.
    fn download(&mut self) {
        let layouts = mem::take(&mut self.caches.layouts.effects).started;
        let chunks = mem::take(&mut self.caches.chunks.effects).started;
        if layouts.is_empty() && chunks.is_empty() {
            self.now = self.now.plus(1000);
            self.caches.upkeep(self.now);
        }
        for (id, _) in layouts {
            self.caches.layouts.finish(id, Ok((Arc::clone(&self.objects[&id].0), 1)), self.now);
        }
        for (span, layout) in chunks {
            let Range { start, end } = layout.indexes.chunks.join(span.numbers()).bytes;
            let stored = self.objects[&span.segment].1.slice(start as usize..end as usize);
            let batches = Batches::verify(&layout, span, stored).expect("an intact chunk");
            self.caches.finish_span(&layout, span, Ok(batches), self.now);
            self.downloaded_chunks += span.numbers().len();
        }
    }

    fn poll(&mut self, from: Offset, max_bytes: usize) -> CachePoll<RemoteRecords> {
        let offsets = from..self.log.local_start;
        let read = RemoteRead { offsets, max_bytes, at_least_one_batch: true, wants_aborted: true };
        self.caches.read(self.catalog.segments_of(PARTITION), &self.log, &read, self.now)
    }

    fn wait<T>(&mut self, mut ask: impl FnMut(&mut Self) -> CachePoll<T>) -> Result<T, RemoteReadError> {
        for _ in 0..100 {
            if let Poll::Ready(answer) = ask(self) {
                return answer;
            }
            self.download();
        }
        panic!("the request makes no progress");
    }

    fn read(&mut self, from: Offset, max_bytes: usize) -> Result<RemoteRecords, RemoteReadError> {
        self.wait(|world| world.poll(from, max_bytes))
    }

    /// Returns the offsets of all remote records, as a consumer gets them.
    fn consume(&mut self, max_bytes: usize) -> Vec<Offset> {
        let mut all = Vec::new();
        let mut next = 0;
        while next < self.log.local_start {
            let records = self.read(next, max_bytes).expect("records");
            assert!(records.end > next);
            next = records.end;
            all.extend(offsets(&records));
        }
        all
    }
}

fn offsets(records: &RemoteRecords) -> Vec<Offset> {
    let all = records.parts.iter().cloned().flat_map(batches);
    all.map(|batch| batch.expect("a whole batch").header.base_offset).collect()
}

fn aborted(first_offset: Offset, last_offset: Offset, last_stable_offset: Offset) -> AbortedTransaction {
    AbortedTransaction { producer_id: 100 + first_offset, first_offset, last_offset, last_stable_offset }
}

#[test]
fn downloads_each_chunk_once_when_read_in_order() {
    for (cache_bytes, max_bytes) in [(1, 1), (1, 1 << 20), (1 << 20, 100_000), (64 << 20, 1 << 20)] {
        let mut world = World::new(45, cache_bytes);
        [0..20, 20..21, 21..45].into_iter().for_each(|offsets| world.add(offsets));
        assert_eq!(world.consume(max_bytes), Vec::from_iter(0..45));
        let chunks: usize = world.objects.values().map(|(layout, _)| layout.indexes.chunks.count()).sum();
        assert_eq!(world.downloaded_chunks, chunks, "{cache_bytes} {max_bytes}");
    }
}

#[test]
fn downloads_little_twice_when_readers_exceed_cache() {
    for cache_bytes in [1 << 20, 4 << 20] {
        let mut world = World::new(800, cache_bytes);
        world.caches.layouts.limits.bytes = u64::MAX;
        let mut readers: Vec<_> = (0..8).map(|number| 100 * number..100 * (number + 1)).collect();
        readers.iter().for_each(|offsets| world.add(offsets.clone()));
        while !readers.is_empty() {
            for offsets in &mut readers {
                if let Poll::Ready(records) = world.poll(offsets.start, 1) {
                    offsets.start = records.expect("records").end;
                }
            }
            readers.retain(|offsets| !offsets.is_empty());
            world.download();
            world.now = world.now.plus(1000);
        }
        let chunks: usize = world.objects.values().map(|(layout, _)| layout.indexes.chunks.count()).sum();
        assert!(world.downloaded_chunks * 10 <= chunks * 12, "{} of {chunks}", world.downloaded_chunks);
    }
}

#[test]
fn reads_across_segments_when_they_were_read_ahead() {
    let mut world = World::new(28, 64 << 20);
    [0..10, 10..20, 20..30].into_iter().for_each(|offsets| world.add(offsets));
    assert_eq!(offsets(&world.read(3, 3 * VALUE_BYTES).expect("records")), [3, 4]);
    let Poll::Ready(Ok(records)) = world.poll(5, usize::MAX) else { panic!("nothing was read ahead") };
    assert_eq!((offsets(&records), records.end), (Vec::from_iter(5..28), 28));
}

#[test]
fn fails_at_the_gap_when_segment_is_missing() {
    let mut world = World::new(30, 64 << 20);
    [0..10, 20..30].into_iter().for_each(|offsets| world.add(offsets));
    assert_eq!(world.read(0, usize::MAX).expect("records").end, 10);
    assert_eq!(world.read(10, usize::MAX).err(), Some(RemoteReadError::Gap(10..20)));
}

#[test]
fn stops_at_shared_end_when_leader_was_replaced() {
    let mut world = World::new(10, 64 << 20);
    world.log.epochs = LeaderEpochs::new([(0, 0), (1, 6)]);
    world.add(0..10);
    assert_eq!(offsets(&world.read(0, usize::MAX).expect("records")), Vec::from_iter(0..6));
    assert_eq!(world.read(6, usize::MAX).err(), Some(RemoteReadError::Gap(6..10)));
}

#[test]
fn finds_later_markers_when_only_one_index_fits() {
    let mut world = World::new(18, 1);
    let all = [aborted(0, 9, 1), aborted(1, 13, 2), aborted(2, 19, 20)];
    world.aborted = all.to_vec();
    (0..5).for_each(|number| world.add(4 * number..4 * number + 4));
    assert_eq!(world.read(0, 1).expect("records").aborted, all[..1]);
    assert_eq!(world.read(2, 1).expect("records").aborted, all[..2], "the last marker is local");
    assert_eq!(world.read(10, 1).expect("records").aborted, all[1..2]);
}

#[test]
fn finds_abort_when_the_next_copy_lacks_its_start() {
    // The second segment was uploaded by a replica that had resynced from offset 4, or from offset 3.
    for known in [Vec::new(), vec![AbortedTransaction { first_offset: 3, ..aborted(2, 5, 6) }]] {
        let mut world = World::new(8, 64 << 20);
        world.aborted = vec![aborted(2, 5, 6)];
        world.add(0..4);
        world.aborted = known;
        world.add(4..8);
        assert_eq!(world.consume(usize::MAX), Vec::from_iter(0..8));
        let records = world.read(0, usize::MAX).expect("records");
        assert_eq!(records.aborted, [aborted(2, 4, 2)]);
        assert_eq!(records.end, 4, "later records of the producer may be committed");
        world.log.local_start = 4;
        world.caches.abort_scans = Default::default();
        assert_eq!(world.read(2, 1).expect("records").aborted, records.aborted, "the next segment is local");
    }
}

#[test]
fn serves_open_transaction_when_kafka_has_copied_it() {
    let mut world = World::new(8, 64 << 20);
    world.aborted = vec![aborted(2, 5, 6)];
    world.add(0..4);
    world.aborted.clear();
    world.add(4..8);
    for (layout, _) in world.objects.values_mut() {
        Arc::get_mut(layout).expect("no read has begun").indexes.are_open_aborted = false;
    }
    assert!(world.read(2, 1).expect("records").aborted.is_empty());
}

#[test]
fn fails_only_when_open_transaction_reaches_a_gap() {
    let mut world = World::new(12, 64 << 20);
    world.aborted = vec![aborted(2, 9, 10)];
    [0..4, 8..12].into_iter().for_each(|offsets| world.add(offsets));
    assert!(world.read(1, 1).expect("records").aborted.is_empty());
    assert_eq!(world.read(2, 1).err(), Some(RemoteReadError::Gap(4..8)));
}

#[test]
fn finds_batch_by_time_when_it_is_after_log_start() {
    for (log_start, timestamp, expected) in [(0, 0, 0), (0, 171, 18), (23, 171, 23), (0, 290, 29)] {
        let mut world = World::new(30, 1);
        world.add(0..30);
        let mut found = world.catalog.segments_of(PARTITION).find(&world.log, log_start).expect("a segment");
        let batch = loop {
            match world.wait(|world| world.caches.search(&found, timestamp, world.now)).expect("intact") {
                (Some(batch), _) => break batch,
                (None, next) => found.offsets.start = next,
            }
            assert!(!found.offsets.is_empty());
        };
        assert_eq!(Batch::parse(&batch, 0).expect("a batch").header.base_offset, expected);
    }
}
