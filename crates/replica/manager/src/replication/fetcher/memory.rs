//! Divides the memory pool for Fetch responses among the fetchers, and tracks its use.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use ottla_config::{BrokerConfig, MemoryPool};

use crate::FrameRef;

/// The memory of all fetchers.
#[derive(Default)]
pub(super) struct FetcherMemory {
    fetchers: AtomicUsize,
    /// Bytes of records that have arrived and are not appended yet.
    used: AtomicUsize,
}

impl FetcherMemory {
    pub(super) fn set_fetchers(&self, fetchers: usize) {
        self.fetchers.store(fetchers, Ordering::Relaxed);
    }

    /// Returns the bytes that one fetcher may hold or request.
    pub(super) fn share(&self, config: &BrokerConfig) -> usize {
        config.memory.of(MemoryPool::Followers) / self.fetchers.load(Ordering::Relaxed).max(1)
    }

    pub(super) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Counts the memory of a response until the returned value is dropped.
    pub(super) fn hold(self: &Arc<Self>, bytes: usize) -> Arc<ResponseBuffer> {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        Arc::new(ResponseBuffer { frame: FrameRef::new(bytes), bytes, memory: Arc::clone(self) })
    }
}

/// The buffer of a response whose records are being appended.
pub(super) struct ResponseBuffer {
    pub(super) frame: FrameRef,
    bytes: usize,
    memory: Arc<FetcherMemory>,
}

impl Drop for ResponseBuffer {
    fn drop(&mut self) {
        self.memory.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
