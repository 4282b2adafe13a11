//! Chooses the bytes that a ShareFetch response carries for the acquired records.
//!
//! Normally these are the stored batches, as in Kafka. A group with a retry backoff or per-key ordering,
//! however, often acquires only a few records of a batch at a time, and would receive the same batch again
//! and again. For such a group, the fetch calls `Deliveries::excerpt`, which may build an
//! [excerpt](crate::excerpts): an uncompressed batch with only the acquired records. There are three cases:
//!
//! - A *tiny* batch, whose header is a large part of its size, is turned into an excerpt, so that
//!   [`ResponseRecords`] can join consecutive excerpts under one header.
//! - If most of a batch was acquired, the stored batch is sent.
//! - Otherwise the batch is *unpacked* (decompressed into small pieces) and cached, so that this excerpt and
//!   later ones can be built without decoding the whole batch again.
//!
//! The stored batch is also sent whenever an excerpt cannot be built.

use std::{
    ops::Range,
    slice,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use ottla_net::{FramePart, blocking::lock};
use ottla_records::{Batch, BatchHeader, Codec};
use ottla_replica_manager::{LogBatch, Replica};
use ottla_types::Offset;

use crate::{
    Deliveries,
    batches::with_records,
    excerpts::{BatchId, UnpackedBatch, excerpt, is_tiny, join},
};

/// Maximum bytes of one batch that are unpacked at a time. The remainder is unpacked when the group reaches
/// it.
const MAX_UNPACKED: usize = 16 << 20;
/// Cost of decompressing a tiny batch, expressed in bytes of work. It limits one fetch to about 120 such
/// batches.
const CODEC_BYTES: usize = 64 << 10;

/// The records of one partition in a response.
#[derive(Default)]
pub(crate) struct ResponseRecords {
    parts: Vec<FramePart>,
    /// Excerpts that follow the parts.
    excerpts: Vec<Batch>,
}

impl ResponseRecords {
    pub(crate) fn add_excerpt(&mut self, excerpt: Batch) {
        self.excerpts.push(excerpt);
    }

    pub(crate) fn add_stored(&mut self, batch: LogBatch) {
        self.join_excerpts();
        batch.parts.into_iter().for_each(|part| self.push(part));
    }

    pub(crate) fn finish(mut self) -> Vec<FramePart> {
        self.join_excerpts();
        self.parts
    }

    fn join_excerpts(&mut self) {
        self.parts.extend(join(&std::mem::take(&mut self.excerpts)).into_iter().map(FramePart::Bytes));
    }

    /// Adds a part. Adjacent ranges of a file become one, so that one `sendfile` call sends them.
    fn push(&mut self, part: FramePart) {
        if let (
            Some(FramePart::File { file, offset, len }),
            FramePart::File { file: next, offset: at, len: more },
        ) = (self.parts.last_mut(), &part)
            && Arc::ptr_eq(file, next)
            && *offset + *len as u64 == *at
        {
            *len += more;
        } else {
            self.parts.push(part);
        }
    }
}

impl Deliveries {
    /// Returns a batch with only the `acquired` records, or `None` if the member gets the stored batch. Adds
    /// the bytes that were read and unpacked to `work`.
    pub(crate) fn excerpt(
        &self,
        replica: &Replica,
        batch: &LogBatch,
        acquired: &[Range<Offset>],
        work: &mut usize,
    ) -> Option<Batch> {
        let header = &batch.header;
        if is_tiny(header) {
            if header.compression().is_ok_and(|codec| codec != Codec::None) {
                *work += CODEC_BYTES;
            }
            let copy = |batch: &Batch| {
                batch.verify_crc().ok()?;
                excerpt(header, slice::from_ref(batch), acquired)
            };
            return with_records(replica, batch, copy).ok()?;
        }
        let BatchHeader { base_offset, crc, partition_leader_epoch: leader_epoch, .. } = *header;
        let count: i64 = acquired.iter().map(|offsets| offsets.end - offsets.start).sum();
        // Send the stored batch if the fetch has acquired more than half of it. Unless records are
        // redelivered, this sends the batch at most once.
        if 2 * count > header.next_offset() - base_offset {
            return None;
        }
        let id = BatchId { partition: replica.id(), base_offset, crc, leader_epoch };
        let now = self.dependencies.clock.ticks();
        let cached = lock(&self.unpacked_cache).get(id, now);
        if let Some(pages) = cached.as_ref().and_then(|cached| cached.pages_with(acquired)) {
            return excerpt(header, pages, acquired);
        }
        *work += header.size_in_bytes();
        self.counts.unpacked_batches.add(1);
        // The cache gives up the memory by which loaded share partitions exceed their own limit.
        let max_bytes = self.half_of_memory.saturating_sub(self.excess_bytes.load(Relaxed));
        let unpack = |batch: &Batch| {
            // The excerpt gets a new checksum, which must not hide corruption of the stored batch.
            batch.verify_crc().ok()?;
            let unpacked =
                UnpackedBatch::unpack(batch, acquired.first()?.start, MAX_UNPACKED.min(max_bytes / 2))?;
            let sources = unpacked.pages_with(acquired).unwrap_or(slice::from_ref(batch));
            Some((excerpt(header, sources, acquired), unpacked))
        };
        let (result, unpacked) = with_records(replica, batch, unpack).ok()??;
        *work += unpacked.bytes;
        lock(&self.unpacked_cache).insert(id, Arc::new(unpacked), now, max_bytes);
        result
    }
}
