//! Limits the total memory of the ListOffsets searches by timestamp (ADR 0071).
//!
//! To find the first record at or after a timestamp, a search has to read a batch and may have to decompress
//! it, so many concurrent searches could exhaust the broker's memory. They therefore share one
//! [`SearchMemory`], and each attempt of a search (see `searches.rs`) takes its part through a
//! [`SearchReservation`]. A search finds out only while it runs how much it needs, but it never waits while
//! it holds memory or a thread:
//!
//! 1. The attempt calls `try_grow_to` before it allocates memory.
//! 2. If that fails, `needed_bytes` records the amount. The caller discards the attempt's result and drops
//!    the reservation, which releases its memory.
//! 3. The caller calls `wait` on a new reservation until the full amount is free, and starts the search
//!    again.
//!
//! A search that is blocked on a hung disk cannot release its memory, so the waiting searches take its
//! permits back.

use std::{
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

/// Maximum memory of all searches in bytes, however large the memory budget is. Further searches wait.
const MAX_BYTES: usize = 24 << 20;
/// Maximum memory in bytes of a search from the console, which is enough for any batch that the console can
/// display. For a batch that needs more, the result is the batch's first offset.
pub(super) const CONSOLE_MAX_BYTES: usize = 18 << 20;
/// Interval at which a waiting search checks whether searches on hung disks are holding memory.
const HANG_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The memory that all searches share, as a semaphore with one permit per byte.
pub(super) struct SearchMemory {
    free: Arc<Semaphore>,
    total: usize,
    holders: Mutex<Vec<Weak<ReservedPermits>>>,
}

/// The permits of one reservation. [`SearchMemory`] keeps a weak reference to them, so that it can take them
/// back if the search's disk hangs.
struct ReservedPermits {
    permits: Mutex<Vec<OwnedSemaphorePermit>>,
    hangs: Box<dyn Fn() -> bool + Send + Sync>,
}

impl SearchMemory {
    /// `pool_bytes` is the size in bytes of the `decompression` memory pool, of which searches use at most
    /// half.
    pub(super) fn new(pool_bytes: usize) -> Arc<Self> {
        let total = (pool_bytes / 2).min(MAX_BYTES);
        Arc::new(Self { free: Semaphore::new(total).into(), total, holders: Mutex::default() })
    }

    pub(super) fn used(&self) -> usize {
        self.total - self.free.available_permits()
    }

    /// Releases the reservations of searches on hung disks, so that searches on other disks can continue.
    fn release_hung_reservations(&self) {
        for holder in self.holders.lock().iter().filter_map(Weak::upgrade).filter(|it| (it.hangs)()) {
            holder.permits.lock().clear();
        }
    }
}

/// The memory reservation for one attempt of a search.
pub(super) struct SearchReservation<'a> {
    memory: &'a SearchMemory,
    holder: Arc<ReservedPermits>,
    /// Set if this attempt could not get enough memory, to the bytes that the next attempt must wait for. The
    /// result of this attempt must then be discarded.
    pub(super) needed_bytes: Option<u32>,
}

impl<'a> SearchReservation<'a> {
    /// `hangs` returns true while the disk that the search reads from is unresponsive.
    pub(super) fn new(memory: &'a SearchMemory, hangs: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        let holder = Arc::new(ReservedPermits { permits: Mutex::default(), hangs: Box::new(hangs) });
        Self { memory, holder, needed_bytes: None }
    }

    /// Waits for the memory that an earlier attempt could not get. Waiting searches are served in order of
    /// arrival.
    pub(super) async fn wait(&self, bytes: u32) {
        let mut granted = pin!(self.memory.free.clone().acquire_many_owned(bytes));
        loop {
            match timeout(HANG_CHECK_INTERVAL, &mut granted).await {
                Ok(permit) => return self.hold(permit.expect("the semaphore stays open")),
                Err(_) => self.memory.release_hung_reservations(),
            }
        }
    }

    fn hold(&self, permit: OwnedSemaphorePermit) {
        self.holder.permits.lock().push(permit);
        let mut holders = self.memory.holders.lock();
        holders.retain(|holder| holder.strong_count() > 0);
        holders.push(Arc::downgrade(&self.holder));
    }

    /// Tries to grow the reservation to `bytes` without waiting. Returns false if the memory is not
    /// available.
    pub(super) fn try_grow_to(&mut self, bytes: usize) -> bool {
        // A reservation counts as at most three quarters of the total, even if the search uses more.
        // Therefore only one very large search runs at a time, and small ones can still run alongside it.
        let bytes = bytes.min(self.memory.total / 4 * 3);
        let held = self.holder.permits.lock().iter().map(OwnedSemaphorePermit::num_permits).sum();
        let more = bytes.saturating_sub(held);
        if more > 0 {
            match self.memory.free.clone().try_acquire_many_owned(more as u32) {
                Ok(permit) => self.hold(permit),
                Err(_) => self.needed_bytes = self.needed_bytes.max(Some(bytes as u32)),
            }
        }
        self.needed_bytes.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn runs_one_search_at_a_time_when_each_is_very_large() {
        let memory = SearchMemory::new(2000);
        let [mut small, mut first, mut second, mut again] =
            [(); 4].map(|()| SearchReservation::new(&memory, || false));
        assert!(small.try_grow_to(50) && small.try_grow_to(100) && first.try_grow_to(usize::MAX));
        assert!(!second.try_grow_to(5000));
        assert_eq!((memory.used(), second.needed_bytes), (850, Some(750)));
        assert!(timeout(LONG, again.wait(750)).await.is_err());
        drop(first);
        assert!(timeout(LONG, again.wait(750)).await.is_ok() && again.try_grow_to(5000));
        assert_eq!(memory.used(), 850);
    }

    #[tokio::test(start_paused = true)]
    async fn lets_a_search_go_on_when_the_disk_of_another_hangs() {
        let memory = SearchMemory::new(2000);
        let mut hung = SearchReservation::new(&memory, || true);
        assert!(hung.try_grow_to(usize::MAX));
        assert!(timeout(LONG, SearchReservation::new(&memory, || false).wait(750)).await.is_ok());
    }
}
