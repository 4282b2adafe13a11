//! Counts the buffers that a tail cache and its readers keep in memory. A response keeps its batches after
//! their eviction, for as long as its client does not read. One batch keeps the whole buffer that it lies in.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use smallvec::SmallVec;

/// The buffers of one tail cache that are still in use.
#[derive(Debug)]
pub(crate) struct Loans {
    used: Arc<AtomicUsize>,
    /// Maximum bytes of all these buffers. Beyond it, reads use the segment file.
    limit: usize,
}

/// Counts the bytes of one buffer until it is dropped.
#[derive(Debug)]
pub(crate) struct Buffer {
    bytes: usize,
    used: Arc<AtomicUsize>,
}

/// The last part of a read, with the buffers of the whole read.
struct Loan {
    last: Bytes,
    _buffers: SmallVec<[Arc<Buffer>; 4]>,
}

impl Loans {
    pub(crate) fn new(limit: usize) -> Self {
        Self { used: Arc::default(), limit }
    }

    /// Counts a buffer of `bytes` bytes.
    pub(crate) fn count(&self, bytes: usize) -> Arc<Buffer> {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        Arc::new(Buffer { bytes, used: Arc::clone(&self.used) })
    }

    /// Keeps the `buffers` of a read counted until its `last` part is dropped. False beyond the limit.
    pub(crate) fn lend<'a>(&self, last: &mut Bytes, buffers: impl Iterator<Item = &'a Arc<Buffer>>) -> bool {
        let mut kept = SmallVec::new();
        for buffer in buffers {
            if kept.last().is_none_or(|previous| !Arc::ptr_eq(previous, buffer)) {
                kept.push(Arc::clone(buffer));
            }
        }
        *last = Bytes::from_owner(Loan { last: std::mem::take(last), _buffers: kept });
        self.used.load(Ordering::Relaxed) <= self.limit
    }
}

impl AsRef<[u8]> for Loan {
    fn as_ref(&self) -> &[u8] {
        &self.last
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
