//! Reuses the buffers of uploads and downloads. Page faults in new memory cost more than a copy.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

/// Minimum size in bytes of a kept buffer. The allocator reuses smaller ones well.
const MIN_KEPT_BYTES: usize = 64 << 10;

/// Free buffers of similar sizes. Unlike the buffers of frames, they are never zeroed, and can be freed.
#[derive(Debug)]
pub struct Buffers {
    /// Oldest first.
    free: Mutex<VecDeque<BytesMut>>,
    kept_bytes: usize,
}

/// A buffer that returns when its last slice is dropped.
struct Lent {
    buffer: BytesMut,
    owner: Weak<Buffers>,
}

impl Buffers {
    /// Creates a pool that keeps at most `kept_bytes`. Beyond that, the oldest buffers are freed.
    #[must_use]
    pub fn new(kept_bytes: usize) -> Arc<Self> {
        Arc::new(Self { free: Mutex::default(), kept_bytes })
    }

    /// Returns an empty buffer with room for `bytes`, and for at most a quarter more.
    #[must_use]
    pub fn take(&self, bytes: usize) -> BytesMut {
        let fits = |buffer: &BytesMut| (bytes..=bytes + bytes / 4).contains(&buffer.capacity());
        let mut free = self.free.lock();
        let reused = free.iter().rposition(fits).and_then(|at| free.remove(at));
        drop(free);
        // The spare eighth lets the buffer fit a slightly larger need later. Untouched pages cost nothing.
        reused.unwrap_or_else(|| BytesMut::with_capacity(bytes + bytes / 8))
    }

    /// Shares the bytes of a buffer. The pool gets the buffer back when the last slice is dropped.
    #[must_use]
    pub fn lend(self: &Arc<Self>, buffer: BytesMut) -> Bytes {
        Bytes::from_owner(Lent { buffer, owner: Arc::downgrade(self) })
    }

    /// Frees all kept buffers.
    pub fn clear(&self) {
        let freed = std::mem::take(&mut *self.free.lock());
        drop(freed);
    }

    fn give_back(&self, mut buffer: BytesMut) {
        if !(MIN_KEPT_BYTES..=self.kept_bytes).contains(&buffer.capacity()) {
            return;
        }
        buffer.clear();
        let mut free = self.free.lock();
        free.push_back(buffer);
        let mut kept: usize = free.iter().map(BytesMut::capacity).sum();
        while kept > self.kept_bytes
            && let Some(oldest) = free.pop_front()
        {
            kept -= oldest.capacity();
        }
    }
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        if let Some(owner) = self.owner.upgrade() {
            owner.give_back(std::mem::take(&mut self.buffer));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reuses_buffer_when_last_slice_is_dropped() {
        let buffers = Buffers::new(1 << 20);
        let mut buffer = buffers.take(100_000);
        buffer.extend_from_slice(b"records");
        let address = buffer.as_ptr();
        let slice = buffers.lend(buffer).slice(1..3);
        assert!(buffers.free.lock().is_empty());
        drop(slice);
        assert_ne!(buffers.take(70_000).as_ptr(), address, "the buffer is too large");
        let again = buffers.take(110_000);
        assert_eq!((again.as_ptr(), again.len()), (address, 0));
    }

    #[test]
    fn frees_buffers_when_pool_is_full() {
        let buffers = Buffers::new(300_000);
        (0..5).for_each(|_| buffers.give_back(BytesMut::with_capacity(100_000)));
        assert_eq!(buffers.free.lock().len(), 3);
    }
}
