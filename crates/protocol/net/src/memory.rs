//! The memory budget for requests that are being read or served, shared by all connections.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::pool::{BufferPool, POOLED_MIN};

/// Longest time that a half-read frame waits for memory while no frame is finished from the reserve. Its
/// connection is closed then. Otherwise thousands of stalled senders would be found only one after the other.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(12);
/// Maximum bytes per read.
const READ: usize = 128 << 10;
/// Maximum bytes per read while fewer than [`READ`] bytes are free. This is the size of the longest small
/// frame with its prefix.
pub(crate) const SMALL_READ: usize = POOLED_MIN + 4;
/// Maximum size of a frame's buffer, as a multiple of the bytes that have arrived, including those in the
/// kernel.
const GROWTH: usize = 4;
/// Minimum size in bytes of a frame's first buffer while much memory is free.
const FIRST_BUFFER: usize = 256 << 10;

/// Memory budget that all connections share.
#[derive(Clone)]
pub(crate) struct Memory {
    pub(crate) pool: Arc<BufferPool>,
    budget: Arc<Semaphore>,
    total: usize,
    /// Reserve for frames that fit into one small read. Heartbeats pass even if large requests use all other
    /// memory.
    small: Arc<Semaphore>,
    small_total: usize,
    /// Reserve for half-read frames that `budget` cannot extend, as large as `small`. A frame gets its whole
    /// length from here, and never waits again. So half-read frames cannot wait for each other.
    finishing: Arc<Semaphore>,
    /// Replaces `finishing` for frames above a quarter of its size. As in Kafka, one such frame at a time may
    /// exceed the budget.
    oversized: Arc<Semaphore>,
    /// Number of frames that were finished with memory from `finishing` or `oversized`.
    finished: Arc<AtomicU64>,
    /// Further budget for unfinished TLS handshakes, as large as `small`. So they take nothing from requests.
    handshakes: Arc<Semaphore>,
}

impl Memory {
    pub(crate) fn new(pool: Arc<BufferPool>, queued_max_bytes: usize) -> Self {
        let all = queued_max_bytes.clamp(1 << 20, u32::MAX as usize);
        let small_total = all / 8;
        let total = all - 2 * small_total;
        let reserve = || Arc::new(Semaphore::new(small_total));
        Self {
            pool,
            budget: Arc::new(Semaphore::new(total)),
            total,
            small: reserve(),
            small_total,
            finishing: reserve(),
            oversized: reserve(),
            finished: Arc::default(),
            handshakes: reserve(),
        }
    }

    /// Reserves memory for `bytes` bytes of an unfinished TLS handshake if it is free now.
    pub(crate) fn try_reserve_handshake(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.handshakes.clone().try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()
    }

    /// True if little memory is left for TLS handshakes. Slow ones must then end.
    pub(crate) fn is_scarce_for_handshakes(&self) -> bool {
        self.handshakes.available_permits() < self.small_total / 2
    }

    /// Waits until requests may hold `bytes` more bytes. A request larger than the whole budget takes all of
    /// it.
    async fn reserve(&self, bytes: usize) -> OwnedSemaphorePermit {
        let permits = self.permits(bytes);
        self.budget.clone().acquire_many_owned(permits).await.expect("the semaphore is never closed")
    }

    /// Extends the reservation of a frame of `len` bytes to at least `size` bytes. Returns `None` after
    /// [`MEMORY_TIMEOUT`] without progress.
    pub(crate) async fn extend(
        &self,
        held: &mut OwnedSemaphorePermit,
        size: usize,
        len: usize,
    ) -> Option<()> {
        if self.is_finishing(held) {
            return Some(());
        }
        let more = size.min(self.total).saturating_sub(held.num_permits());
        let quarter = self.small_total / 4;
        // An oversized frame does not ask for all permits, because long polls keep a few of them.
        let (reserve, whole) =
            if len > quarter { (&self.oversized, 3 * quarter) } else { (&self.finishing, len) };
        let finishing = async { reserve.clone().acquire_many_owned(self.permits(whole)).await };
        tokio::select! {
            biased;
            permit = self.reserve(more) => held.merge(permit),
            permit = finishing => *held = permit.expect("the semaphore is never closed"),
            () = self.stalled() => return None,
        }
        Some(())
    }

    fn is_finishing(&self, held: &OwnedSemaphorePermit) -> bool {
        Arc::ptr_eq(held.semaphore(), &self.finishing) || Arc::ptr_eq(held.semaphore(), &self.oversized)
    }

    /// Waits until no frame was finished from the reserve for [`MEMORY_TIMEOUT`].
    async fn stalled(&self) {
        loop {
            let before = self.finished.load(Ordering::Relaxed);
            tokio::time::sleep(MEMORY_TIMEOUT).await;
            if self.finished.load(Ordering::Relaxed) == before {
                return;
            }
        }
    }

    /// Notes that the frame with this reservation is complete.
    pub(crate) fn note_finished(&self, held: &OwnedSemaphorePermit) {
        if self.is_finishing(held) {
            self.finished.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Reserves memory for `bytes` bytes if it is free now.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.budget.clone().try_acquire_many_owned(self.permits(bytes)).ok()
    }

    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.total)).expect("the total fits")
    }

    /// Reserves memory for one read. Also returns the size in bytes, and true if the memory comes from the
    /// reserve for small frames.
    pub(crate) async fn reserve_read(&self) -> (OwnedSemaphorePermit, usize, bool) {
        if let Some(permit) = self.try_reserve(READ) {
            return (permit, READ, false);
        }
        let permits = u32::try_from(SMALL_READ).expect("the size is small");
        tokio::select! {
            biased;
            permit = self.small.clone().acquire_many_owned(permits) =>
                (permit.expect("the semaphore is never closed"), SMALL_READ, true),
            permit = self.reserve(READ) => (permit, READ, false),
        }
    }

    /// True if little memory is left. Connections that hold memory without progress must then be closed.
    pub(crate) fn is_scarce(&self) -> bool {
        // A frame that waits for `finishing` or `oversized` also waits for the budget, and so empties it.
        self.budget.available_permits() < self.total / 4
            || self.small.available_permits() < self.small_total / 2
    }

    fn is_plentiful(&self) -> bool {
        self.budget.available_permits() > self.total / 2
    }

    /// Returns the buffer size for a frame of `len` bytes. `arrived` bytes of it have been read, and `unread`
    /// bytes wait in the kernel. The buffer is larger than `arrived`, unless the frame is complete.
    pub(crate) fn buffer_size(&self, unread: usize, arrived: usize, len: usize) -> usize {
        if len <= arrived * GROWTH {
            return len;
        }
        let floor = if self.is_plentiful() { FIRST_BUFFER } else { 0 };
        len.min(((arrived + unread) * GROWTH).max(floor))
    }
}
