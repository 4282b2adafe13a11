//! Limits the buffers and contexts that all threads keep for their next batch. A node can have thousands of
//! threads while its disk is slow.

use std::sync::atomic::{AtomicUsize, Ordering};

static LIMIT: AtomicUsize = AtomicUsize::new(usize::MAX);
static KEPT: AtomicUsize = AtomicUsize::new(0);

/// Sets the memory of this process for decompression, in bytes. There is no limit before.
pub fn set_memory_limit(bytes: usize) {
    LIMIT.store(bytes, Ordering::Relaxed);
}

/// Returns the value of [`set_memory_limit`].
pub fn memory_limit() -> usize {
    LIMIT.load(Ordering::Relaxed)
}

/// Returns the bytes that all threads keep between two batches.
pub fn kept_bytes() -> usize {
    KEPT.load(Ordering::Relaxed)
}

/// Capacity in bytes with which a buffer goes back to the kernel when it is freed.
///
/// glibc keeps freed buffers of up to 32 MiB in the arena of each thread, and unmaps larger ones. So a rare,
/// large buffer asks for more than that. Its untouched pages take no memory.
pub const MAPPED_CAPACITY: usize = 33 << 20;

/// A value that a thread keeps, with its share of the limit.
pub(super) struct Kept<T> {
    value: T,
    _share: Share,
}

struct Share(usize);

impl<T> Kept<T> {
    /// Keeps a value of `bytes` bytes. Frees it if the limit is reached.
    pub(super) fn new(value: T, bytes: usize) -> Option<Self> {
        let before = KEPT.fetch_add(bytes, Ordering::Relaxed);
        let kept = Self { value, _share: Share(bytes) };
        (before + bytes <= memory_limit()).then_some(kept)
    }

    pub(super) fn into_value(self) -> T {
        self.value
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        KEPT.fetch_sub(self.0, Ordering::Relaxed);
    }
}
