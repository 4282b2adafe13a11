//! Fuzzes the formats of tiered storage. The first byte selects how the rest is used: as a remote log
//! metadata record, or in place of one of the objects of an uncompressed or compressed segment. The segment
//! is then read in the same way as a broker reads it.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use ottla_tiered_core::{
    FormatError, SegmentRecord,
    indexes::Indexes,
    manifest::Manifest,
    names::{ObjectNames, parse_manifest_name},
};

const PLAIN_MANIFEST: &[u8] = include_bytes!("../../../tiered/core/tests/samples/plain.rsm-manifest");
const ZSTD_MANIFEST: &[u8] = include_bytes!("../../../tiered/core/tests/samples/zstd.rsm-manifest");
const INDEXES: &[u8] = include_bytes!("../../../tiered/core/tests/samples/segment.indexes");
const PLAIN: &[u8] = include_bytes!("../../../tiered/core/tests/samples/plain.batches");
const ZSTD: &[u8] = include_bytes!("../../../tiered/core/tests/samples/zstd.batches");

fuzz_target!(|data: &[u8]| {
    let [kind, rest @ ..] = data else { return };
    let _ = match kind % 6 {
        0 => record(rest),
        1 => read(rest, INDEXES, PLAIN),
        2 => read(rest, INDEXES, ZSTD),
        3 => read(PLAIN_MANIFEST, rest, PLAIN),
        4 => read(PLAIN_MANIFEST, INDEXES, rest),
        _ => read(ZSTD_MANIFEST, INDEXES, rest),
    };
});

fn record(value: &[u8]) -> Result<(), FormatError> {
    let _ = parse_manifest_name(&String::from_utf8_lossy(value));
    let Some(record) = SegmentRecord::decode(value)? else { return Ok(()) };
    assert_eq!(SegmentRecord::decode(&record.encode()), Ok(Some(record.clone())));
    if let SegmentRecord::Added(segment) = record {
        assert!(!ObjectNames::for_segment("prefix/", &segment)?.log.contains("/../"));
    }
    Ok(())
}

fn read(manifest: &[u8], indexes: &[u8], log: &[u8]) -> Result<(), FormatError> {
    let manifest = Manifest::decode(manifest)?;
    let segment = manifest.segment()?;
    let indexes = Indexes::decode(&segment, &manifest, indexes, 200)?;
    let _ = indexes.producers_before(segment.offsets.start).kafka_snapshot();
    assert!(indexes.chunk_of_offset(i64::MAX).max(indexes.chunk_of_time(i64::MAX)) <= indexes.chunks.count());
    for chunk in indexes.chunks.iter() {
        let range = manifest.stored_range(chunk.bytes.clone());
        let stored = log.get(range.start as usize..range.end as usize).unwrap_or_default();
        let bytes = manifest.unpack(chunk.bytes.clone(), Bytes::copy_from_slice(stored))?;
        chunk
            .verify(&segment, &bytes, |_, header| assert!(segment.offsets.contains(&header.last_offset())))?;
    }
    Ok(())
}
