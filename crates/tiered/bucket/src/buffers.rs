//! A pool of buffers for uploads and downloads, which are reused because page faults in fresh memory cost
//! more than a copy.
//!
//! Each buffer is an anonymous memory mapping. The allocator is avoided because it would keep freed buffers
//! in the arenas of many threads, and the process would grow to several times its memory budget.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use memmap2::MmapMut;
use parking_lot::Mutex;

/// Minimum size of a buffer in bytes. Smaller requests are rounded up, so that they can reuse each other's
/// buffers.
const MIN_BYTES: usize = 64 << 10;

/// A pool of free buffers of similar sizes. Unlike the buffers for network frames, they are never zeroed, and
/// they can be freed.
#[derive(Debug)]
pub struct BufferPool {
    /// Oldest first.
    free: Mutex<VecDeque<MmapMut>>,
    kept_bytes: usize,
}

/// A fixed-size allocation whose first `len` bytes are in use.
pub(crate) struct Buffer {
    memory: MmapMut,
    len: usize,
}

impl Buffer {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Extends the used length by `bytes`, which must fit, and returns the new part. The caller must
    /// overwrite its old contents.
    pub(crate) fn grow(&mut self, bytes: usize) -> &mut [u8] {
        self.len += bytes;
        &mut self.memory[self.len - bytes..self.len]
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.memory[..self.len]
    }
}

/// A buffer that returns to its pool when its last slice is dropped.
struct PooledBuffer {
    /// `None` only during the drop.
    buffer: Option<Buffer>,
    owner: Weak<BufferPool>,
}

impl BufferPool {
    /// Creates a pool that keeps at most `kept_bytes`. Beyond that, the oldest buffers are freed.
    #[must_use]
    pub fn new(kept_bytes: usize) -> Arc<Self> {
        Arc::new(Self { free: Mutex::default(), kept_bytes })
    }

    /// Returns an empty buffer with a capacity of at least `bytes`, and at most a quarter more.
    pub(crate) fn take(&self, bytes: usize) -> io::Result<Buffer> {
        let bytes = bytes.max(MIN_BYTES);
        let fits = |memory: &MmapMut| (bytes..=bytes + bytes / 4).contains(&memory.len());
        let mut free = self.free.lock();
        let reused = free.iter().rposition(fits).and_then(|at| free.remove(at));
        drop(free);
        // The extra eighth lets the buffer serve a slightly larger request later. Untouched pages cost
        // nothing.
        let memory = reused.map_or_else(|| MmapMut::map_anon(bytes + bytes / 8), Ok)?;
        Ok(Buffer { memory, len: 0 })
    }

    /// Shares the bytes of a buffer. The pool gets the buffer back when the last slice is dropped.
    pub(crate) fn lend(self: &Arc<Self>, buffer: Buffer) -> Bytes {
        Bytes::from_owner(PooledBuffer { buffer: Some(buffer), owner: Arc::downgrade(self) })
    }

    /// Frees all kept buffers.
    pub fn clear(&self) {
        let freed = std::mem::take(&mut *self.free.lock());
        drop(freed);
    }

    fn give_back(&self, Buffer { memory, .. }: Buffer) {
        if memory.len() > self.kept_bytes {
            return;
        }
        let mut free = self.free.lock();
        free.push_back(memory);
        let mut kept: usize = free.iter().map(|memory| memory.len()).sum();
        while kept > self.kept_bytes
            && let Some(oldest) = free.pop_front()
        {
            kept -= oldest.len();
        }
    }
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        self.buffer.as_ref().map_or(&[], |buffer| &buffer.memory[..buffer.len])
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        if let Some((owner, buffer)) = self.owner.upgrade().zip(self.buffer.take()) {
            owner.give_back(buffer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reuses_buffer_when_last_slice_is_dropped() {
        let buffers = BufferPool::new(1 << 20);
        let mut buffer = buffers.take(100_000).expect("memory");
        buffer.grow(7).copy_from_slice(b"records");
        let address = buffer.memory.as_ptr();
        let slice = buffers.lend(buffer).slice(1..3);
        assert!(buffers.free.lock().is_empty());
        drop(slice);
        assert_ne!(buffers.take(70_000).expect("memory").memory.as_ptr(), address, "the buffer is too large");
        let again = buffers.take(110_000).expect("memory");
        assert_eq!((again.memory.as_ptr(), again.len()), (address, 0));
    }

    #[test]
    fn frees_buffers_when_pool_is_full() {
        let buffers = BufferPool::new(300_000);
        drop([80_000; 5].map(|bytes| buffers.lend(buffers.take(bytes).expect("memory"))));
        assert_eq!(buffers.free.lock().len(), 3);
    }
}
