//! An LRU cache of [`UnpackedBatch`]es, shared by all groups.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_types::{Millis, Offset, TopicPartitionId};

use super::UnpackedBatch;

/// Milliseconds after its last use at which a batch may be evicted even if the cache is not full.
const KEPT_MS: i64 = 10_000;
/// Memory of an entry in bytes, without its pages.
const ENTRY_BYTES: usize = 512;

/// Identifies a stored batch. The checksum distinguishes it from a batch that has replaced it after
/// compaction or truncation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BatchId {
    pub(crate) partition: TopicPartitionId,
    pub(crate) base_offset: Offset,
    pub(crate) crc: u32,
    pub(crate) leader_epoch: i32,
}

#[derive(Debug, Default)]
pub(crate) struct Cache {
    batches: BTreeMap<BatchId, (Millis, Arc<UnpackedBatch>)>,
    by_use: BTreeSet<(Millis, BatchId)>,
    bytes: usize,
}

impl Cache {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn get(&mut self, id: BatchId, now: Millis) -> Option<Arc<UnpackedBatch>> {
        let (used, unpacked) = self.batches.get_mut(&id)?;
        self.by_use.remove(&(std::mem::replace(used, now), id));
        self.by_use.insert((now, id));
        Some(unpacked.clone())
    }

    pub(crate) fn insert(
        &mut self,
        id: BatchId,
        unpacked: Arc<UnpackedBatch>,
        now: Millis,
        max_bytes: usize,
    ) {
        self.remove(id);
        self.bytes += ENTRY_BYTES + unpacked.bytes;
        self.batches.insert(id, (now, unpacked));
        self.by_use.insert((now, id));
        self.shrink(now, max_bytes);
    }

    /// Evicts the batches that have been idle for too long, and then the least recently used ones until the
    /// cache fits into `max_bytes`.
    pub(crate) fn shrink(&mut self, now: Millis, max_bytes: usize) {
        while let Some(&(used, id)) = self.by_use.first()
            && (self.bytes > max_bytes || used.plus(KEPT_MS) <= now)
        {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: BatchId) {
        if let Some((used, unpacked)) = self.batches.remove(&id) {
            self.by_use.remove(&(used, id));
            self.bytes -= ENTRY_BYTES + unpacked.bytes;
        }
    }
}
