//! The memory budget for requests (frames) that are being read or served, shared by all connections
//! (docs/adr/0053).
//!
//! The budget is a semaphore with one permit per byte. A frame's reservation grows as its bytes arrive, so a
//! single semaphore could deadlock: half-read frames could fill it while each waits for more. A frame that
//! cannot grow within the main budget therefore takes its whole length from a *reserve*, a separate
//! semaphore, and never waits again. Each reserve is FIFO, and a frame uses the first one that applies:
//!
//! | Reserve | Frames | Why it is separate |
//! |---|---|---|
//! | `fetches` | Fetch requests | Produce requests may hold the other memory until followers have fetched |
//! | `medium` | up to [`MEDIUM_MAX`] | ordinary batches must not queue behind a burst of large ones |
//! | `finishing` | up to [`FINISHED_MAX`] | this is the general reserve |
//! | `oversized` | all others, one at a time | such a frame may exceed the whole budget |
//!
//! In addition, small frames can be read outside the budget ([`SMALL_READ`]), because the requests that hold
//! the memory may be waiting for one of them, such as a heartbeat.
//!
//! A connection is never closed because it waits for memory. Instead, while any connection waits, *stalled*
//! senders are closed: those that hold memory for a frame, but have stopped sending it.

use std::{convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};

use ottla_codec::api::FETCH;
use ottla_types::WarningLimit;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::{Instant, sleep},
};
use tracing::warn;

use crate::pool::{BufferPool, POOLED_MIN};

/// After a stalled sender is closed, each waiting frame leaves the queue for memory, and rejoins it after its
/// waiting time divided by this. The newest frames thus rejoin first, which reverses the queue.
const REJOIN_RATIO: u32 = 16;
/// A client that has waited this long for memory is logged.
const LONG_WAIT: Duration = Duration::from_secs(5);
/// Maximum bytes per read.
const READ: usize = 128 << 10;
/// Size in bytes of the largest small frame, including its prefix. While the budget is exhausted, a
/// connection without pending responses may read this much outside of it, so that heartbeats always get
/// through.
pub(crate) const SMALL_READ: usize = POOLED_MIN + 4;
/// Maximum size of a frame's buffer, as a multiple of the bytes that have arrived, including those in the
/// kernel.
const GROWTH: usize = 4;
/// While memory is low, a frame gets its whole buffer at once if it is at most this multiple of the bytes
/// that have arrived. Otherwise half-read frames would fill the budget, and frames could complete only
/// through the reserve.
const SCARCE_GROWTH: usize = 64;
/// Maximum size in bytes of a frame that uses the reserve `finishing`. Larger frames use `oversized`.
const FINISHED_MAX: usize = 8 << 20;
/// Maximum size in bytes of a frame that uses the reserve `medium`.
const MEDIUM_MAX: usize = 256 << 10;
/// Minimum size in bytes of a frame's first buffer while much memory is free.
const FIRST_BUFFER: usize = 256 << 10;

/// Memory budget that all connections share.
pub(crate) struct RequestMemory {
    pub(crate) pool: Arc<BufferPool>,
    budget: Arc<Semaphore>,
    total: usize,
    /// Reserve for half-read frames that cannot grow within `budget`. A frame takes its whole length from
    /// here and never waits again, so half-read frames cannot deadlock.
    finishing: Reserve,
    /// Replaces `finishing` for Fetch requests, because Produce requests hold their memory until followers
    /// have fetched.
    fetches: Reserve,
    /// Replaces `finishing` for medium frames. Each reserve is FIFO, so these frames would otherwise wait
    /// until a whole burst of large requests has reached the disk.
    medium: Reserve,
    /// Replaces `finishing` for larger frames. As in Kafka, one such frame at a time may exceed the budget.
    /// Fast senders may use it too, because slow ones can occupy `budget` and `finishing` for many seconds.
    oversized: Reserve,
    /// A separate budget for unfinished TLS handshakes, so that they take no memory from requests.
    handshakes: Reserve,
    /// Has one receiver for each connection that waits for memory, and notifies them when a stalled sender is
    /// closed.
    waiters: watch::Sender<()>,
    /// Limits warnings to ten clients, and then suppresses them for a minute.
    warnings: WarningLimit<10, 60_000>,
    /// Start of the clock for `warnings`.
    since: Instant,
}

/// A pool of memory outside the main budget.
struct Reserve {
    free: Arc<Semaphore>,
    total: usize,
}

impl Reserve {
    fn new(total: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(total)), total }
    }

    /// Waits for `bytes` bytes, which must not exceed the total.
    async fn take(&self, bytes: usize) -> OwnedSemaphorePermit {
        let permits = u32::try_from(bytes).expect("the total fits");
        self.free.clone().acquire_many_owned(permits).await.expect("the semaphore is never closed")
    }

    fn used(&self) -> usize {
        self.total - self.free.available_permits()
    }
}

impl RequestMemory {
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
            waiters: watch::Sender::new(()),
            warnings: WarningLimit::default(),
            since: Instant::now(),
        }
    }

    /// Returns the bytes that requests have reserved, not counting an oversized request.
    pub(crate) fn used(&self) -> usize {
        let of_reserves = self.finishing.used() + self.fetches.used() + self.medium.used();
        self.total - self.budget.available_permits() + of_reserves
    }

    /// True if the rate limit permits a memory warning about this client now.
    pub(crate) fn should_warn_about(&self, client: SocketAddr) -> bool {
        self.warnings.admits(client, self.since.elapsed().into())
    }

    /// Logs a warning about a client after [`LONG_WAIT`]. Never completes.
    pub(crate) async fn report_wait(&self, client: impl FnOnce() -> Option<SocketAddr>) -> Infallible {
        sleep(LONG_WAIT).await;
        if let Some(client) = client().filter(|client| self.should_warn_about(*client)) {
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

    /// True if little memory is left for TLS handshakes, in which case slow ones must be aborted.
    pub(crate) fn is_scarce_for_handshakes(&self) -> bool {
        self.handshakes.used() > self.handshakes.total / 2
    }

    /// Waits until requests may hold `bytes` more bytes. A request larger than the whole budget takes all of
    /// it.
    async fn reserve(&self, bytes: usize) -> OwnedSemaphorePermit {
        let permits = self.permits(bytes);
        self.budget.clone().acquire_many_owned(permits).await.expect("the semaphore is never closed")
    }

    /// Extends the reservation of a frame of `len` bytes to at least `size` bytes. `start` contains the first
    /// bytes of the frame. `is_fast` means that the sender has hardly kept this node waiting.
    pub(crate) async fn extend(
        &self,
        held: &mut OwnedSemaphorePermit,
        size: usize,
        len: usize,
        start: &[u8],
        is_fast: bool,
    ) {
        // A reservation from a reserve covers the whole frame.
        if !Arc::ptr_eq(held.semaphore(), &self.budget) {
            return;
        }
        let more = size.min(self.total).saturating_sub(held.num_permits());
        if let Some(permit) = self.try_reserve(more) {
            return held.merge(permit);
        }
        let (reserve, whole) = if start.starts_with(&FETCH.to_be_bytes()) && len <= self.fetches.total / 2 {
            (&self.fetches, len)
        } else if len <= MEDIUM_MAX.min(self.medium.total / 2) {
            (&self.medium, len)
        } else if len <= self.finished_max() {
            (&self.finishing, len)
        } else {
            // An oversized frame takes three quarters of this reserve, whatever its length, so that only one
            // fits at a time. It does not request all permits, because long polls may hold a few of them.
            (&self.oversized, self.oversized.total / 4 * 3)
        };
        let may_overtake = is_fast && std::ptr::eq(reserve, &self.finishing);
        let since = Instant::now();
        let mut stalls = self.waiters.subscribe();
        loop {
            tokio::select! {
                biased;
                _ = stalls.changed() => {}
                permit = self.reserve(more) => return held.merge(permit),
                permit = reserve.take(whole) => return *held = permit,
                permit = self.oversized.take(whole), if may_overtake => return *held = permit,
            }
            // A stalled sender was closed. The queue may contain thousands more, and each is detected only
            // seconds after it gets its memory. All frames therefore leave the queue, and the newest rejoin
            // first, so that a new request overtakes them.
            sleep(since.elapsed() / REJOIN_RATIO).await;
            stalls.mark_unchanged();
        }
    }

    fn finished_max(&self) -> usize {
        FINISHED_MAX.min(self.finishing.total / 2)
    }

    /// True if a connection is waiting for memory. Only then is it useful to close a stalled connection.
    pub(crate) fn has_waiters(&self) -> bool {
        self.waiters.receiver_count() > 0
    }

    /// Reverses the queue of waiting frames. Call this before a stalled sender's memory is released.
    pub(crate) fn record_stall(&self) {
        self.waiters.send_replace(());
    }

    /// Returns an empty reservation.
    pub(crate) fn empty_reservation(&self) -> OwnedSemaphorePermit {
        self.try_reserve(0).expect("zero bytes are always free")
    }

    /// Reserves memory for `bytes` bytes if it is free now.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.budget.clone().try_acquire_many_owned(self.permits(bytes)).ok()
    }

    /// Reserves memory for `bytes` bytes if more than half of the budget is free.
    pub(crate) fn try_reserve_spare(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        if self.is_plentiful() { self.try_reserve(bytes) } else { None }
    }

    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.total)).expect("the total fits")
    }

    /// Reserves [`READ`] bytes for one read. If they are not available and `may_borrow` is set, returns
    /// `None` instead of waiting.
    pub(crate) async fn reserve_read(&self, may_borrow: bool) -> Option<OwnedSemaphorePermit> {
        match self.try_reserve(READ) {
            None if !may_borrow => {
                let _waiter = self.waiters.subscribe();
                Some(self.reserve(READ).await)
            }
            reserved => reserved,
        }
    }

    /// True if little memory is left.
    pub(crate) fn is_scarce(&self) -> bool {
        // A frame that waits for a reserve also queues on the budget, which drains the budget's free permits.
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
