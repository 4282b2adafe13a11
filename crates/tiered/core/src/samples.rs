//! A small segment for tests. Classes of Kafka 4.3.1 and of Aiven's plug-in 1.0.0 wrote all these bytes.
//!
//! The segment has 8 batches of 77 bytes with 2 records each. Every second batch has an index entry.

use ottla_types::{Millis, TopicId, TopicPartitionId};
use uuid::Uuid;

use crate::{RemoteSegment, SegmentId};

pub(crate) const ADDED: &[u8] = include_bytes!("../tests/samples/added.record");
pub(crate) const CHANGED: &[u8] = include_bytes!("../tests/samples/changed.record");
pub(crate) const INDEXES: &[u8] = include_bytes!("../tests/samples/segment.indexes");
pub(crate) const PLAIN: &[u8] = include_bytes!("../tests/samples/plain.batches");
pub(crate) const PLAIN_MANIFEST: &str = include_str!("../tests/samples/plain.rsm-manifest");
/// The batches in compressed blocks of 200 bytes.
pub(crate) const ZSTD: &[u8] = include_bytes!("../tests/samples/zstd.batches");
pub(crate) const ZSTD_MANIFEST: &str = include_str!("../tests/samples/zstd.rsm-manifest");
/// Custom metadata with a size, the prefix `old/` and the key `x/y`.
pub(crate) const CUSTOM: &[u8] = b"\x03\x00\x03\x80\x89\x0f\x01\x05\x05old/\x02\x04\x04x/y";

pub(crate) fn segment() -> RemoteSegment {
    let topic = TopicId(Uuid::from_u64_pair(0x0123_4567_89ab_cdef, 0xfedc_ba98_7654_3211));
    RemoteSegment {
        id: SegmentId(Uuid::from_u64_pair(0xfbf0_0000_0000_0001, 0x8000_0000_0000_00ff)),
        topic: "orders".into(),
        partition: TopicPartitionId { topic, partition: 7 },
        offsets: 100..116,
        max_timestamp: 1050,
        size: 616,
        epochs: vec![(3, 100), (5, 106)],
        has_no_aborts: true,
        custom: None,
        broker: 2,
        started: Millis(1_700_000_000_000),
    }
}
