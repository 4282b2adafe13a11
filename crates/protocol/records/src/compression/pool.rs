//! Buffers that each thread caches for its next batch.

use std::cell::RefCell;

use super::memory::{Cached, MAPPED_CAPACITY};

/// Minimum space in bytes for the next output of a codec. Producers write LZ4 blocks of this size. A zstd
/// block has twice the size.
pub(crate) const CHUNK: usize = 64 << 10;
/// Maximum size of a cached buffer in bytes. Larger buffers are freed.
const MAX_CACHED_BYTES: usize = 1 << 20;
/// Buffer size in bytes that suffices for the blocks of typical producers. A larger buffer gets its own
/// memory mapping.
const USUAL_MAX: usize = 6 << 20;
/// Maximum number of cached buffers per thread: one to read, one to write, and one spare. Others are freed.
const MAX_CACHED_BUFFERS: usize = 3;

thread_local! {
    static BUFFERS: RefCell<Vec<Cached<Vec<u8>>>> = const { RefCell::new(Vec::new()) };
}

/// A sliding window over a stream, holding the bytes that were produced and not yet consumed.
///
/// The whole vector is initialized, so decoders can write into slices of it.
#[derive(Debug)]
pub(crate) struct Buffer {
    bytes: Vec<u8>,
    start: usize,
    end: usize,
}

impl Buffer {
    /// Returns an empty buffer, reusing a cached one if possible.
    pub(crate) fn take() -> Self {
        let cached = BUFFERS.try_with(|pool| pool.borrow_mut().pop()).ok().flatten();
        let bytes = cached.map(Cached::into_value).unwrap_or_default();
        Self { bytes, start: 0, end: 0 }
    }

    /// Returns an empty buffer that is returned to the kernel when it is dropped, instead of being cached by
    /// its thread or by the allocator.
    pub(crate) fn mapped() -> Self {
        Self { bytes: Vec::with_capacity(MAPPED_CAPACITY), start: 0, end: 0 }
    }

    /// Returns the bytes that were produced and not yet consumed.
    #[inline(always)]
    pub(crate) fn bytes(&self) -> &[u8] {
        self.bytes.get(self.start..self.end).unwrap_or_default()
    }

    /// Consumes `n` of [`Buffer::bytes`].
    #[inline(always)]
    pub(crate) fn consume(&mut self, n: usize) {
        debug_assert!(n <= self.end - self.start);
        self.start = (self.start + n).min(self.end);
    }

    /// Consumes `skip + len` bytes and returns the last `len` of them. The caller has checked that they
    /// exist.
    #[inline(always)]
    pub(crate) fn take_bytes(&mut self, skip: usize, len: usize) -> &[u8] {
        let at = self.start + skip;
        self.start = at + len;
        &self.bytes[at..at + len]
    }

    /// Consumes everything.
    pub(crate) fn clear(&mut self) {
        self.start = 0;
        self.end = 0;
    }

    /// Moves the remaining bytes to the front, to make more space behind them.
    pub(crate) fn compact(&mut self) {
        if self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
    }

    /// Returns space for at least `n` more bytes. Call [`Buffer::mark_produced`] with the number of bytes
    /// written.
    pub(crate) fn spare_capacity(&mut self, n: usize) -> &mut [u8] {
        if self.bytes.len() - self.end < n {
            let len = (self.end + n).max(2 * CHUNK).next_multiple_of(CHUNK);
            // Grows by at least half, so that a large record is not copied for every chunk.
            let len = len.max(self.end + self.end / 2);
            let capacity = if len > USUAL_MAX { len.max(MAPPED_CAPACITY) } else { len };
            self.bytes.reserve(capacity - self.bytes.len());
            self.bytes.resize(len, 0);
        }
        &mut self.bytes[self.end..]
    }

    /// Adds the first `n` bytes of [`Buffer::spare_capacity`] to the window.
    pub(crate) fn mark_produced(&mut self, n: usize) {
        self.end = (self.end + n).min(self.bytes.len());
    }

    /// Appends a copy of `input`.
    pub(crate) fn push(&mut self, input: &[u8]) {
        self.spare_capacity(input.len())[..input.len()].copy_from_slice(input);
        self.mark_produced(input.len());
    }

    /// Moves bytes from `input` until the window has `len` bytes. Returns true if it has them now.
    pub(crate) fn fill_from(&mut self, input: &mut &[u8], len: usize) -> bool {
        let (piece, rest) = input.split_at(input.len().min(len - self.bytes().len()));
        self.push(piece);
        *input = rest;
        self.bytes().len() == len
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        if bytes.is_empty() || bytes.len() > MAX_CACHED_BYTES || bytes.capacity() >= MAPPED_CAPACITY {
            return;
        }
        // If the thread is exiting, its pool is already gone, and the buffer is freed.
        let _ = BUFFERS.try_with(|pool| {
            let mut pool = pool.borrow_mut();
            if pool.len() < MAX_CACHED_BUFFERS {
                let size = bytes.len();
                pool.extend(Cached::new(bytes, size));
            }
        });
    }
}
