//! Keeps the web console within its memory limit, so that browsing cannot exhaust the memory of the node that
//! it runs in (ADR 0066).
//!
//! The console gets a fixed part of the node's memory (its memory pool), which [`Memory`] divides as shown
//! below. A *page* here is one HTTP request, from the Kafka requests that it makes to the HTML that it
//! returns.
//!
//! 1. Before a page runs, `server/scheduling.rs` obtains a [`Reservation`] for it from [`Memory::reserve`],
//!    if it shows records or schemas or is known to read large responses from the brokers. Other pages run
//!    without one, but are restarted with one if their responses exceed a small [`ResponseBudget`].
//! 2. While the page runs, the record batches that it fetches take their bytes from [`Memory::fetches`].
//! 3. Once the page is rendered, [`Memory::body`] keeps a reservation for a large result until the browser
//!    has read it. So that a stalled browser cannot hold that memory forever, its result is dropped, and its
//!    download fails, when another page needs the space.
//!
//! | Sixteenths of the pool | Use |
//! |--:|---|
//! | 3 | fetched batches |
//! | 5 | the one batch that is being decompressed |
//! | 6 | reservations; if there is a schema registry, 1 of these 6 goes to the schema cache instead |
//! | 2 | the responses that pages without a reservation read |

mod response_budget;

use std::{
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use axum::body::Body;
use bytes::Bytes;
use parking_lot::Mutex;
pub(crate) use response_budget::ResponseBudget;
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, timeout},
};

/// Lower bound of the size limit for a batch or a record, in bytes, so that batches of Kafka's default size
/// fit in any budget.
const MIN_RECORD_LIMIT: usize = 1280 << 10;
/// Size of the chunks in which a page is passed to its connection. A shorter page is passed in one piece.
const CHUNK_BYTES: usize = 32 << 10;
/// How long a browser may go without reading before its page can be dropped to free memory for another one.
const GRACE: Duration = Duration::from_secs(3);

/// A rendered page that the browser has not finished reading.
struct UnsentPage {
    bytes: Vec<u8>,
    last_read: Instant,
    _reservation: Reservation,
}

/// The limits and the current usage of the console's memory pool.
pub(crate) struct Memory {
    /// Maximum size in bytes of a fetched batch, and of a decompressed record. Pages list a larger one
    /// without its contents.
    pub record_limit: usize,
    /// Free bytes for fetched batches.
    pub fetches: Arc<Semaphore>,
    fetch_limit: usize,
    /// Maximum total bytes of reservations, which include those of unsent pages.
    pub page_limit: usize,
    /// Total bytes of broker responses that running pages hold beyond their reservations. It only serves to
    /// report the usage.
    pub unreserved_response_bytes: Arc<AtomicUsize>,
    /// Total bytes of all reservations. Pages that need memory wait for it to change.
    reserved_bytes: watch::Sender<usize>,
    /// Serves reservations in order, so that small pages cannot starve a large one.
    reservation_queue: tokio::sync::Mutex<()>,
    /// The pages that are being sent. An entry becomes `None` when its page is dropped to free memory.
    unsent: Mutex<Vec<Weak<Mutex<Option<UnsentPage>>>>>,
}

/// A memory reservation, which is released when this value is dropped.
pub(crate) struct Reservation {
    bytes: usize,
    used: watch::Sender<usize>,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.used.send_modify(|used| *used -= self.bytes);
    }
}

impl Memory {
    pub(crate) fn new(bytes: usize) -> Self {
        let record_limit = (bytes / 8).max(MIN_RECORD_LIMIT);
        let fetch_limit = (bytes / 16 * 3).max(record_limit);
        Self {
            record_limit,
            fetches: Semaphore::new(fetch_limit).into(),
            fetch_limit,
            page_limit: bytes / 16 * 6,
            reserved_bytes: watch::Sender::new(0),
            unreserved_response_bytes: Arc::default(),
            reservation_queue: Default::default(),
            unsent: Mutex::default(),
        }
    }

    /// Returns the maximum bytes of a schema registry's response, and of a decoded key or value.
    pub(crate) fn schema_limit(&self) -> usize {
        self.record_limit / 8
    }

    /// Returns the bytes of fetched batches and of pages.
    pub(crate) fn used(&self) -> usize {
        let fetched = self.fetch_limit - self.fetches.available_permits();
        fetched + *self.reserved_bytes.borrow() + self.unreserved_response_bytes.load(Ordering::Relaxed)
    }

    /// Waits until `bytes` can be reserved. A very large page reserves the whole limit and therefore runs
    /// alone. The caller must not hold another reservation, because it could end up waiting for its own
    /// memory.
    pub(crate) async fn reserve(&self, bytes: usize) -> Reservation {
        let bytes = bytes.min(self.page_limit);
        let _queue_guard = self.reservation_queue.lock().await;
        self.make_room(bytes).await;
        self.take(bytes)
    }

    /// Waits until `bytes` are free, dropping the pages of stalled browsers if necessary.
    pub(crate) async fn make_room(&self, bytes: usize) {
        let mut used = self.reserved_bytes.subscribe();
        while *used.borrow_and_update() + bytes > self.page_limit {
            if !self.drop_stalled() {
                let _ = timeout(GRACE / 8, used.changed()).await;
            }
        }
    }

    /// Drops one page whose reader has stalled. False if there is none.
    fn drop_stalled(&self) -> bool {
        let unsent = self.unsent.lock();
        let mut pages = unsent.iter().filter_map(Weak::upgrade);
        pages.any(|page| page.lock().take_if(|page| page.last_read.elapsed() >= GRACE).is_some())
    }

    /// Reserves `bytes` at once, even if that exceeds the limit, as it may for a rendered page that is
    /// already in memory.
    fn take(&self, bytes: usize) -> Reservation {
        self.reserved_bytes.send_modify(|used| *used += bytes);
        Reservation { bytes, used: self.reserved_bytes.clone() }
    }

    /// Returns the HTTP body for a rendered page, whose memory stays accounted for until it is sent.
    pub(crate) fn body(&self, mut page: Vec<u8>) -> Body {
        page.shrink_to_fit();
        let length = page.len();
        if length <= CHUNK_BYTES {
            return page.into();
        }
        let page = UnsentPage { bytes: page, last_read: Instant::now(), _reservation: self.take(length) };
        let page = Arc::new(Mutex::new(Some(page)));
        let mut unsent = self.unsent.lock();
        unsent.retain(|page| page.strong_count() > 0);
        unsent.push(Arc::downgrade(&page));
        // The chunks are copies, because a slice in the connection's queue would keep the whole page alive.
        let chunks = (0..length).step_by(CHUNK_BYTES).map(move |at| match &mut *page.lock() {
            Some(page) => {
                page.last_read = Instant::now();
                Ok(Bytes::copy_from_slice(&page.bytes[at..length.min(at + CHUNK_BYTES)]))
            }
            None => Err(io::Error::other("the client reads too slowly, and other pages need the memory")),
        });
        Body::from_stream(futures::stream::iter(chunks))
    }
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;
    use futures::{FutureExt as _, StreamExt as _};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lets_a_page_wait_when_the_memory_is_used() {
        let memory = Memory::new(16 << 20);
        let first = memory.reserve(6 << 20).await;
        assert!(memory.reserve(2 << 20).now_or_never().is_none());
        assert_eq!(memory.used(), 6 << 20);
        drop(first);
        assert!(memory.reserve(usize::MAX).now_or_never().is_some(), "a large page runs alone");
    }

    #[tokio::test(start_paused = true)]
    async fn drops_only_a_stalled_page_when_room_is_needed() {
        let memory = Memory::new(16 << 20);
        let [slow, stalled] = [1, 2].map(|byte| memory.body(vec![byte; 3 << 20]));
        assert!(memory.reserve(2 << 20).now_or_never().is_none(), "both pages are too young");
        tokio::time::advance(GRACE).await;
        let mut slow = slow.into_data_stream();
        slow.next().await;
        drop(memory.reserve(2 << 20).await);
        assert!(to_bytes(stalled, usize::MAX).await.is_err());
        assert!(slow.all(async |piece| piece.is_ok()).await);
        assert_eq!(memory.used(), 0);
    }
}
