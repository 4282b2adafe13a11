//! Tests of excerpts and of their cache.

use std::{slice::from_ref, sync::Arc};

use ottla_records::Header;
use ottla_types::{Millis, TopicId, TopicPartitionId};

use super::*;

/// Returns a batch that has every second one of 2,000 offsets, as it might after compaction.
fn stored(base: Offset, prepare: impl Fn(BatchBuilder) -> BatchBuilder) -> Batch {
    let mut builder = prepare(BatchBuilder::new(base).leader_epoch(7));
    for offset in (base..base + 2_000).step_by(2) {
        let text = offset.to_string();
        let headers = [Header { key: b"h", value: None }, Header { key: b"h", value: Some(text.as_bytes()) }];
        let value = (offset % 3 > 0).then_some(&[b'v'; 40][..]);
        builder.append_at(offset, 9_000 - offset % 7, Some(text.as_bytes()), value, &headers);
    }
    Batch::parse(&builder.last_offset(base + 1_999).build(), 0).unwrap()
}

/// Returns all that a consumer sees of the records with these offsets.
fn seen(batch: &Batch, wanted: &[Range<Offset>]) -> Vec<String> {
    batch.verify_crc().unwrap();
    let mut records = batch.records().unwrap();
    let mut found = Vec::new();
    while let Some(record) = records.try_next().unwrap() {
        if wanted.iter().any(|offsets| offsets.contains(&record.offset)) {
            let header = batch.header;
            found.push(format!("{record:?} {} {:?}", header.partition_leader_epoch, header.timestamp_type()));
        }
    }
    found
}

fn cut(batch: &Batch, wanted: Range<Offset>) -> Option<Batch> {
    excerpt(&batch.header, from_ref(batch), &[wanted])
}

#[test]
fn keeps_all_fields_when_it_copies_records() {
    let wanted = [101..105, 160..240, 1_001..1_002, 2_098..2_100];
    let codecs = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
    let batches = codecs.map(|codec| stored(100, |it| it.compression(codec, None)));
    for batch in batches.iter().chain([&stored(100, |it| it.log_append_time(5))]) {
        let unpacked = UnpackedBatch::unpack(batch, 101, usize::MAX).unwrap();
        for sources in [from_ref(batch), unpacked.pages_with(&wanted).unwrap()] {
            let found = excerpt(&batch.header, sources, &wanted).unwrap();
            assert_eq!(found.header.records_count, 43);
            assert_eq!(seen(&found, &wanted), seen(batch, &wanted));
        }
    }
}

#[test]
fn has_no_excerpt_when_the_stored_batch_is_smaller() {
    assert_eq!(cut(&stored(0, |it| it.compression(Codec::Zstd, None)), 0..900), None);
}

#[test]
fn copies_a_small_job_when_its_codec_has_made_it_larger() {
    let job: Vec<u8> = (0..40).collect();
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let mut builder = BatchBuilder::new(0).compression(codec, None);
        builder.append_at(0, 0, None, Some(&job), &[]);
        let batch = Batch::parse(&builder.build(), 0).unwrap();
        assert!(is_tiny(&batch.header), "{codec:?}");
        assert!(cut(&batch, 0..1).unwrap().bytes.len() <= 3 * job.len());
    }
}

#[test]
fn has_no_excerpt_when_offsets_leave_their_batch() {
    let mut batch = stored(0, |it| it);
    batch.header.last_offset_delta = 9;
    assert_eq!(cut(&batch, 8..10), None);
    assert!(UnpackedBatch::unpack(&batch, 0, usize::MAX).is_none());
}

#[test]
fn unpacks_a_part_when_memory_is_short() {
    let batch = stored(0, |it| it);
    let unpacked = UnpackedBatch::unpack(&batch, 500, 10_000).unwrap();
    assert!(unpacked.bytes < 10_500);
    let end = unpacked.offsets.end;
    let has = |wanted| unpacked.pages_with(&[wanted]).is_some();
    assert_eq!([499..501, 500..end, 500..end + 1].map(has), [false, true, false]);
    assert_eq!(excerpt(&batch.header, &unpacked.pages, from_ref(&(500..end))), cut(&batch, 500..end));
}

#[test]
fn joins_excerpts_only_when_their_headers_agree() {
    let batches = [
        stored(0, |it| it),
        stored(2_000, |it| it),
        stored(1 << 32, |it| it),
        stored((1 << 32) + 2_000, |it| it.leader_epoch(8)),
        stored((1 << 32) + 4_000, |it| it.leader_epoch(8).log_append_time(5)),
    ];
    let excerpts = batches.map(|it| cut(&it, it.header.base_offset..it.header.base_offset + 2).unwrap());
    let joined: Vec<_> = join(&excerpts).iter().map(|bytes| Batch::parse(bytes, 0).unwrap()).collect();
    let all = |batches: &[Batch]| -> Vec<_> {
        batches.iter().flat_map(|it| seen(it, from_ref(&(0..Offset::MAX)))).collect()
    };
    assert_eq!((joined.len(), all(&joined)), (4, all(&excerpts)));
}

#[test]
fn drops_batches_when_the_cache_is_full_or_unused() {
    let partition = TopicPartitionId { topic: TopicId(Default::default()), partition: 0 };
    let id = |crc| BatchId { partition, base_offset: 0, crc, leader_epoch: 0 };
    let unpacked = Arc::new(UnpackedBatch::unpack(&stored(0, |it| it), 0, 10_000).unwrap());
    let mut cache = Cache::default();
    for (time, crc) in (0..).zip([1, 1, 2]) {
        cache.insert(id(crc), unpacked.clone(), Millis(time), 25_000);
    }
    cache.get(id(1), Millis(3));
    cache.insert(id(3), unpacked, Millis(4), 25_000);
    assert_eq!([1, 2, 3].map(|crc| cache.get(id(crc), Millis(5)).is_some()), [true, false, true]);
    cache.shrink(Millis(60_000), usize::MAX);
    assert_eq!(cache.bytes(), 0);
}
