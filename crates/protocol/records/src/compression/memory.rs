//! Limits the total memory of the buffers and codec contexts that threads cache for their next batch. The
//! limit is process-wide, because a node can have thousands of threads while its disk is slow.

use std::sync::atomic::{AtomicUsize, Ordering};

static LIMIT: AtomicUsize = AtomicUsize::new(usize::MAX);
static CACHED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Sets the size in bytes of this process's memory pool for decompression. Until then, there is no limit.
pub fn set_memory_limit(bytes: usize) {
    LIMIT.store(bytes, Ordering::Relaxed);
}

/// Returns the value of [`set_memory_limit`].
pub fn memory_limit() -> usize {
    LIMIT.load(Ordering::Relaxed)
}

/// Returns the total bytes that all threads currently have cached.
pub fn cached_bytes() -> usize {
    CACHED_BYTES.load(Ordering::Relaxed)
}

/// A buffer capacity in bytes that makes the allocator return the buffer to the kernel when it is freed.
///
/// glibc keeps freed buffers of up to 32 MiB in each thread's arena, and unmaps only larger ones. Large
/// buffers that are rarely needed therefore reserve more than that. Their untouched pages take no memory.
pub const MAPPED_CAPACITY: usize = 33 << 20;

/// A cached value, which counts against the limit until it is taken or dropped.
pub(super) struct Cached<T> {
    value: T,
    _reservation: Reservation,
}

struct Reservation(usize);

impl<T> Cached<T> {
    /// Counts a value of `bytes` bytes against the limit. Drops it and returns `None` if it would exceed the
    /// limit.
    pub(super) fn new(value: T, bytes: usize) -> Option<Self> {
        let before = CACHED_BYTES.fetch_add(bytes, Ordering::Relaxed);
        let cached = Self { value, _reservation: Reservation(bytes) };
        (before + bytes <= memory_limit()).then_some(cached)
    }

    pub(super) fn into_value(self) -> T {
        self.value
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        CACHED_BYTES.fetch_sub(self.0, Ordering::Relaxed);
    }
}
