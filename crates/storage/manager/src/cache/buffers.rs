//! Accounts for the buffers that a [tail cache](super::tail) and its readers keep in memory.
//!
//! Eviction alone does not bound this memory. A response keeps its batches alive after their eviction, for as
//! long as its client does not read it, and each batch keeps alive the whole buffer of which it is a slice.
//! Each buffer is therefore counted until its last reference is dropped, and reads bypass the cache while the
//! total is above a limit.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use smallvec::SmallVec;

/// Tracks the total size of one tail cache's buffers that are still referenced.
#[derive(Debug)]
pub(crate) struct BufferAccounting {
    used: Arc<AtomicUsize>,
    /// Maximum total size of these buffers in bytes. Above it, reads use the segment file instead of the
    /// cache.
    limit: usize,
}

/// A guard that counts the bytes of one buffer as used until it is dropped.
#[derive(Debug)]
pub(crate) struct BufferGuard {
    bytes: usize,
    used: Arc<AtomicUsize>,
}

/// Owns the last slice of a read, together with the guards of all buffers of that read.
struct GuardedBytes {
    last: Bytes,
    _buffers: SmallVec<Arc<BufferGuard>, 4>,
}

impl BufferAccounting {
    pub(crate) fn new(limit: usize) -> Self {
        Self { used: Arc::default(), limit }
    }

    /// Counts a buffer of `bytes` bytes.
    pub(crate) fn count(&self, bytes: usize) -> Arc<BufferGuard> {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        Arc::new(BufferGuard { bytes, used: Arc::clone(&self.used) })
    }

    /// Attaches the `buffers` of a read to its `last` slice, so that they stay counted until that slice is
    /// dropped. Returns false if the limit is exceeded.
    pub(crate) fn attach_guards<'a>(
        &self,
        last: &mut Bytes,
        buffers: impl Iterator<Item = &'a Arc<BufferGuard>>,
    ) -> bool {
        let mut kept = SmallVec::new();
        for buffer in buffers {
            if kept.last().is_none_or(|previous| !Arc::ptr_eq(previous, buffer)) {
                kept.push(Arc::clone(buffer));
            }
        }
        *last = Bytes::from_owner(GuardedBytes { last: std::mem::take(last), _buffers: kept });
        self.used.load(Ordering::Relaxed) <= self.limit
    }
}

impl AsRef<[u8]> for GuardedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.last
    }
}

impl Drop for BufferGuard {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
