//! Accounts for the network buffers that cached batches keep alive.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicUsize, Ordering},
};

use crate::cache::buffers::{BufferAccounting, BufferGuard};

/// Represents the network buffer that contains appended batches. One cached slice keeps the whole buffer in
/// memory, so the tail cache counts the buffer once instead of its slices. [`crate::LogDir::pin`] creates one
/// per request.
#[derive(Clone, Debug)]
pub struct BufferPin(Arc<Pinned>);

#[derive(Debug)]
struct Pinned {
    bytes: usize,
    /// Set when the first slice is cached. Readers share it, so it can outlive the pin.
    counted: OnceLock<Arc<BufferGuard>>,
    total: Arc<AtomicUsize>,
}

impl BufferPin {
    pub(crate) fn new(bytes: usize, total: &Arc<AtomicUsize>) -> Self {
        Self(Arc::new(Pinned { bytes, counted: OnceLock::new(), total: Arc::clone(total) }))
    }

    /// Returns the size of the buffer in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.0.bytes
    }

    /// Adds the buffer to the total when its first slice is cached.
    pub(crate) fn count(&self, accounting: &BufferAccounting) -> &Arc<BufferGuard> {
        self.0.counted.get_or_init(|| {
            self.0.total.fetch_add(self.0.bytes, Ordering::Relaxed);
            accounting.count(self.0.bytes)
        })
    }
}

impl Drop for Pinned {
    fn drop(&mut self) {
        if self.counted.get().is_some() {
            self.total.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}
