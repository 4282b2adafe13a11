//! Long polls: a Fetch waits until its partitions have enough bytes, or until its deadline.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicUsize, Ordering, fence},
    },
    task::Poll,
};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::time::Instant;

/// State of a long poll that the partitions share.
#[derive(Debug)]
pub(crate) struct Waiter {
    /// Number of bytes that are still missing. At 0 or below, the poll is over or was dropped.
    missing: AtomicI64,
    waker: AtomicWaker,
}

impl Waiter {
    fn is_done(&self) -> bool {
        self.missing.load(Ordering::Acquire) <= 0
    }

    fn add(&self, bytes: i64) {
        if self.is_done() {
            return;
        }
        let before = self.missing.fetch_sub(bytes, Ordering::AcqRel);
        // Only the call that supplies the last missing byte wakes the request.
        if before > 0 && before <= bytes {
            self.waker.wake();
        }
    }
}

/// Long polls on one partition.
#[derive(Debug, Default)]
pub(crate) struct LongPollList {
    list: Mutex<Vec<Arc<Waiter>>>,
    /// Length of the list, readable without the lock.
    count: AtomicUsize,
}

impl LongPollList {
    /// Reports that `bytes` more are readable. The caller has published the new view before. Returns true if
    /// a poll still waits for more.
    pub(crate) fn notify(&self, bytes: usize) -> bool {
        // Pairs with the fence in `LongPoll::watch`: either this thread sees the waiter, or the waiter sees
        // the view.
        fence(Ordering::SeqCst);
        if self.count.load(Ordering::Relaxed) == 0 {
            return false;
        }
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX / 4);
        let mut list = self.list.lock();
        list.retain(|waiter| {
            waiter.add(bytes);
            !waiter.is_done()
        });
        self.count.store(list.len(), Ordering::Relaxed);
        !list.is_empty()
    }

    pub(crate) fn register(&self, waiter: &Arc<Waiter>) {
        let mut list = self.list.lock();
        // Finished polls stay in the list until it would grow.
        if list.len() == list.capacity() {
            list.retain(|registered| !registered.is_done());
        }
        list.push(Arc::clone(waiter));
        self.count.store(list.len(), Ordering::Relaxed);
    }
}

/// A waiting Fetch.
#[derive(Debug)]
pub struct LongPoll {
    waiter: Arc<Waiter>,
}

impl LongPoll {
    /// Creates a poll that ends after `missing` more bytes, but at least one.
    #[must_use]
    pub fn new(missing: usize) -> Self {
        let missing = i64::try_from(missing).unwrap_or(i64::MAX / 4).max(1);
        Self { waiter: Arc::new(Waiter { missing: AtomicI64::new(missing), waker: AtomicWaker::new() }) }
    }

    pub(crate) fn waiter(&self) -> &Arc<Waiter> {
        &self.waiter
    }

    /// True if the bytes have arrived.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.waiter.is_done()
    }

    /// Waits until the bytes arrive or the deadline has passed. True if they have arrived.
    pub async fn wait_until(&self, deadline: Instant) -> bool {
        let woken = poll_fn(|cx| {
            if self.waiter.is_done() {
                return Poll::Ready(());
            }
            self.waiter.waker.register(cx.waker());
            if self.waiter.is_done() { Poll::Ready(()) } else { Poll::Pending }
        });
        tokio::time::timeout_at(deadline, woken).await.is_ok()
    }
}

impl Drop for LongPoll {
    fn drop(&mut self) {
        // Partitions remove finished waiters from their lists later.
        self.waiter.missing.store(i64::MIN / 2, Ordering::Release);
    }
}
