//! Limits the memory of the records that all pages read.

use ottla_records::DEFAULT_RECORD_LIMIT;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Smallest share of a fetch in bytes. A response has at least one batch, which can have this size.
const SHARE_MIN: usize = 1 << 20;

/// The console's part of the memory budget.
pub(crate) struct ReadMemory {
    free: Semaphore,
    bytes: usize,
}

impl ReadMemory {
    pub(crate) fn new(bytes: usize) -> Self {
        let bytes = bytes.clamp(SHARE_MIN, u32::MAX as usize);
        Self { free: Semaphore::new(bytes), bytes }
    }

    /// Waits until a fetch of `bytes` may begin. The caller must not hold another share meanwhile.
    pub(super) async fn reserve(&self, bytes: usize) -> SemaphorePermit<'_> {
        let share = bytes.clamp(SHARE_MIN, self.bytes) as u32;
        self.free.acquire_many(share).await.expect("the semaphore is never closed")
    }

    /// Returns the maximum size of a decompressed record in bytes. A page shows an error for a larger one.
    pub(super) fn record_limit(&self) -> usize {
        self.bytes.min(DEFAULT_RECORD_LIMIT)
    }

    /// Returns the reserved bytes.
    pub(crate) fn used(&self) -> usize {
        self.bytes - self.free.available_permits()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn lets_a_fetch_wait_when_the_memory_is_used() {
        let memory = ReadMemory::new(3 << 20);
        let first = memory.reserve(2 << 20).now_or_never().expect("free");
        let second = memory.reserve(1).now_or_never().expect("free");
        assert_eq!(memory.used(), 3 << 20);
        assert!(memory.reserve(1).now_or_never().is_none());
        drop((first, second));
        assert!(memory.reserve(usize::MAX).now_or_never().is_some(), "a large fetch runs alone");
    }
}
