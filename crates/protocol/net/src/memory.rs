//! The memory budget for requests that are being read or served, shared by all connections
//! (docs/adr/0053).
//!
//! No wait for it can deadlock. A frame that holds memory and needs more gets its whole length from a
//! reserve. Requests that wait for others can hold all memory, so those others have their own ways in.

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use ottla_codec::api::FETCH;
use ottla_types::WarningLimit;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep},
};
use tracing::warn;

use crate::pool::{BufferPool, POOLED_MIN};

/// Longest time that a half-read frame waits for memory while only slow senders use the reserve. Its
/// connection is closed then. Otherwise thousands of stalled senders would be found only one after the other.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(12);
/// Time after which the log names a client that waits for memory.
const LONG_WAIT: Duration = Duration::from_secs(5);
/// Maximum bytes per read.
const READ: usize = 128 << 10;
/// Size in bytes of the longest small frame with its prefix. While the budget is used up, a connection
/// without pending responses may read this much outside of it. So heartbeats always pass.
pub(crate) const SMALL_READ: usize = POOLED_MIN + 4;
/// Maximum size of a frame's buffer, as a multiple of the bytes that have arrived, including those in the
/// kernel.
const GROWTH: usize = 4;
/// A frame gets its whole buffer at once while memory is low, if it is at most this multiple of the bytes
/// that have arrived. Half-read frames would otherwise fill the budget, and only the reserve would work.
const SCARCE_GROWTH: usize = 64;
/// Maximum size in bytes of a frame that is finished from a shared reserve. Larger ones take turns.
const FINISHED_MAX: usize = 8 << 20;
/// Maximum size in bytes of a medium frame. Larger ones wait in line with the largest batches.
const MEDIUM_MAX: usize = 256 << 10;
/// Minimum size in bytes of a frame's first buffer while much memory is free.
const FIRST_BUFFER: usize = 256 << 10;

/// Memory budget that all connections share.
pub(crate) struct Memory {
    pub(crate) pool: Arc<BufferPool>,
    budget: Arc<Semaphore>,
    total: usize,
    /// Reserve for half-read frames that `budget` cannot extend. A frame gets its whole length from here, and
    /// never waits again. So half-read frames cannot wait for each other.
    finishing: Reserve,
    /// Replaces `finishing` for Fetch requests. Produce requests keep memory until followers have fetched.
    fetches: Reserve,
    /// Replaces `finishing` for medium frames. Each reserve serves in order of arrival, so they would
    /// otherwise wait until a whole burst of large requests has reached the disk.
    medium: Reserve,
    /// Replaces `finishing` for larger frames. As in Kafka, one such frame at a time may exceed the budget.
    oversized: Reserve,
    /// Further budget for unfinished TLS handshakes. So they take nothing from requests.
    handshakes: Reserve,
    /// Admits warnings about ten clients, and then none for a minute.
    warnings: WarningLimit<10, 60_000>,
    /// Start of the clock for `warnings`.
    since: Instant,
}

/// A number of bytes beside the main budget.
struct Reserve {
    free: Arc<Semaphore>,
    total: usize,
    /// Number of frames that were finished with this memory.
    finished: AtomicU64,
    /// Number of times that a slow sender was seen with this memory.
    slow: AtomicU64,
}

impl Reserve {
    fn new(total: usize) -> Self {
        let free = Arc::new(Semaphore::new(total));
        Self { free, total, finished: AtomicU64::new(0), slow: AtomicU64::new(0) }
    }

    fn used(&self) -> usize {
        self.total - self.free.available_permits()
    }

    /// Waits until slow senders have kept this reserve from finishing a frame for [`MEMORY_TIMEOUT`]. If
    /// complete requests hold this reserve, this node is slow itself, and clients go on waiting.
    async fn stalled(&self) {
        let Self { finished, slow, .. } = self;
        loop {
            let finished_before = finished.load(Ordering::Relaxed);
            let slow_before = slow.load(Ordering::Relaxed);
            sleep(MEMORY_TIMEOUT).await;
            if finished.load(Ordering::Relaxed) == finished_before
                && slow.load(Ordering::Relaxed) > slow_before
            {
                return;
            }
        }
    }
}

impl Memory {
    pub(crate) fn new(pool: Arc<BufferPool>, queued_max_bytes: usize) -> Self {
        let all = queued_max_bytes.clamp(1 << 20, u32::MAX as usize);
        let sixteenth = all / 16;
        let total = all - 4 * sixteenth - sixteenth / 2;
        Self {
            pool,
            budget: Arc::new(Semaphore::new(total)),
            total,
            finishing: Reserve::new(3 * sixteenth),
            fetches: Reserve::new(sixteenth),
            medium: Reserve::new(sixteenth / 2),
            oversized: Reserve::new(2 * sixteenth),
            handshakes: Reserve::new(2 * sixteenth),
            warnings: WarningLimit::default(),
            since: Instant::now(),
        }
    }

    /// Returns the bytes that requests have reserved, without an oversized one.
    pub(crate) fn used(&self) -> usize {
        let of_reserves = self.finishing.used() + self.fetches.used() + self.medium.used();
        self.total - self.budget.available_permits() + of_reserves
    }

    /// True if the log may name this client now, because of memory.
    pub(crate) fn warns_about(&self, client: SocketAddr) -> bool {
        self.warnings.admits(client, self.since.elapsed().into())
    }

    /// Names a client in the log after [`LONG_WAIT`]. Never returns.
    pub(crate) async fn report_wait(&self, client: impl FnOnce() -> Option<SocketAddr>) -> Infallible {
        sleep(LONG_WAIT).await;
        if let Some(client) = client().filter(|client| self.warns_about(*client)) {
            warn!(
                "A request of {client} has waited {LONG_WAIT:?} for memory. If the disks are not slow, give \
                 the node more memory (ottla.memory.bytes, queued.max.request.bytes)"
            );
        }
        std::future::pending().await
    }

    /// Reserves memory for `bytes` bytes of an unfinished TLS handshake if it is free now.
    pub(crate) fn try_reserve_handshake(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.handshakes.free.clone().try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()
    }

    /// True if little memory is left for TLS handshakes. Slow ones must then end.
    pub(crate) fn is_scarce_for_handshakes(&self) -> bool {
        self.handshakes.used() > self.handshakes.total / 2
    }

    /// Waits until requests may hold `bytes` more bytes. A request larger than the whole budget takes all of
    /// it.
    async fn reserve(&self, bytes: usize) -> OwnedSemaphorePermit {
        let permits = self.permits(bytes);
        self.budget.clone().acquire_many_owned(permits).await.expect("the semaphore is never closed")
    }

    /// Extends the reservation of a frame of `len` bytes to at least `size` bytes. `start` has the first
    /// bytes of the frame. Returns `None` after [`MEMORY_TIMEOUT`] without progress.
    pub(crate) async fn extend(
        &self,
        held: &mut OwnedSemaphorePermit,
        size: usize,
        len: usize,
        start: &[u8],
    ) -> Option<()> {
        if self.reserve_of(held).is_some() {
            return Some(());
        }
        let more = size.min(self.total).saturating_sub(held.num_permits());
        let (reserve, whole) = if start.starts_with(&FETCH.to_be_bytes()) && len <= self.fetches.total / 2 {
            (&self.fetches, len)
        } else if len <= MEDIUM_MAX.min(self.medium.total / 2) {
            (&self.medium, len)
        } else if len <= self.finished_max() {
            (&self.finishing, len)
        } else {
            // An oversized frame does not ask for all permits, because long polls keep a few of them.
            (&self.oversized, self.oversized.total / 4 * 3)
        };
        let finishing = async { reserve.free.clone().acquire_many_owned(self.permits(whole)).await };
        tokio::select! {
            biased;
            permit = self.reserve(more) => held.merge(permit),
            permit = finishing => *held = permit.expect("the semaphore is never closed"),
            () = reserve.stalled() => return None,
        }
        Some(())
    }

    fn finished_max(&self) -> usize {
        FINISHED_MAX.min(self.finishing.total / 2)
    }

    fn reserve_of(&self, held: &OwnedSemaphorePermit) -> Option<&Reserve> {
        let reserves = [&self.finishing, &self.fetches, &self.medium, &self.oversized];
        reserves.into_iter().find(|reserve| Arc::ptr_eq(held.semaphore(), &reserve.free))
    }

    /// Notes that the frame with this reservation is complete.
    pub(crate) fn note_finished(&self, held: &OwnedSemaphorePermit) {
        if let Some(reserve) = self.reserve_of(held) {
            reserve.finished.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Notes that the frame with this reservation has long waited for its sender.
    pub(crate) fn note_slow(&self, held: &OwnedSemaphorePermit) {
        if let Some(reserve) = self.reserve_of(held) {
            reserve.slow.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns a reservation of no bytes.
    pub(crate) fn nothing(&self) -> OwnedSemaphorePermit {
        self.try_reserve(0).expect("zero bytes are always free")
    }

    /// Reserves memory for `bytes` bytes if it is free now.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.budget.clone().try_acquire_many_owned(self.permits(bytes)).ok()
    }

    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.total)).expect("the total fits")
    }

    /// Reserves [`READ`] bytes for one read. If they are not free and the connection `may_borrow`, returns
    /// `None` instead of waiting.
    pub(crate) async fn reserve_read(&self, may_borrow: bool) -> Option<OwnedSemaphorePermit> {
        match self.try_reserve(READ) {
            None if !may_borrow => Some(self.reserve(READ).await),
            reserved => reserved,
        }
    }

    /// True if little memory is left. Connections that hold memory without progress must then be closed.
    pub(crate) fn is_scarce(&self) -> bool {
        // A frame that waits for a reserve also waits for the budget, and so empties it.
        self.budget.available_permits() < self.total / 4
    }

    fn is_plentiful(&self) -> bool {
        self.budget.available_permits() > self.total / 2
    }

    /// Returns the buffer size for a frame of `len` bytes. `arrived` bytes of it have been read, and `unread`
    /// bytes wait in the kernel. The buffer is larger than `arrived`, unless the frame is complete.
    pub(crate) fn buffer_size(&self, unread: usize, arrived: usize, len: usize) -> usize {
        let is_usual = len <= self.finished_max().min((arrived + unread) * SCARCE_GROWTH);
        if len <= arrived * GROWTH || (is_usual && self.is_scarce()) {
            return len;
        }
        let floor = if self.is_plentiful() { FIRST_BUFFER } else { 0 };
        len.min(((arrived + unread) * GROWTH).max(floor))
    }
}
