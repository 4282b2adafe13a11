//! The memory budget for responses that are not sent yet, shared by all connections (docs/adr/0029).
//!
//! The size of a response is known only when it exists. So a response takes its share afterwards, even beyond
//! the limit. While the budget is used up, no long request begins, and clients that leave responses unread
//! are closed.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use ottla_metrics::ResponseCounts;
use tokio::{sync::Notify, time::sleep};

use crate::{Frame, Part, end::End};

/// Size in bytes from which a response counts. Smaller ones fit into the socket.
const COUNTED_MIN: usize = 16 << 10;
/// Size in bytes from which a response is dropped at once if twice the budget is used.
const DROPPED_MIN: usize = 256 << 10;
/// Interval for checking the budget while a response is overdue.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The kinds of responses. Each has its own budget.
#[derive(Clone, Copy)]
pub(crate) enum ResponseKind {
    /// Responses to other requests than Fetch.
    Encoded,
    /// Responses to Fetch. Many consumers may share the same records, so these delay no request.
    Records,
}

impl ResponseKind {
    pub(crate) const ALL: [Self; 2] = [Self::Encoded, Self::Records];

    /// Returns the longest time that a response may stay unsent while its budget is used up. Then its
    /// connection is closed. Records get the default request timeout of consumers and followers.
    pub(crate) fn unsent_max(self) -> Duration {
        Duration::from_secs(match self {
            Self::Encoded => 5,
            Self::Records => 30,
        })
    }
}

/// The bytes of unsent responses.
pub(crate) struct ResponseMemory {
    /// Bytes of each kind.
    used: [AtomicUsize; ResponseKind::ALL.len()],
    /// Limit in bytes for each kind.
    limit: usize,
    freed: Notify,
    counts: Arc<ResponseCounts>,
}

impl ResponseMemory {
    pub(crate) fn new(limit: usize, counts: Arc<ResponseCounts>) -> Arc<Self> {
        Arc::new(Self { used: Default::default(), limit, freed: Notify::new(), counts })
    }

    /// Counts a response until the result is dropped. Returns `None` for a small response.
    pub(crate) fn count(self: &Arc<Self>, frame: &Frame) -> Option<Counted> {
        let in_memory = frame.0.iter().filter(|part| matches!(part, Part::Bytes(_)));
        let bytes = Some(in_memory.map(Part::len).sum()).filter(|bytes| *bytes >= COUNTED_MIN)?;
        // Only the responses to Fetch have several parts.
        let kind = if frame.0.len() > 1 { ResponseKind::Records } else { ResponseKind::Encoded };
        self.used[kind as usize].fetch_add(bytes, Ordering::SeqCst);
        self.counts.bytes.add(bytes as i64);
        Some(Counted { memory: self.clone(), bytes, kind })
    }

    /// True if a new response must be dropped. Requests that are not long never wait for the budget, but a
    /// few have large responses. Such is the JoinGroup of a large group's leader.
    pub(crate) fn is_excess(&self, frame: &Frame) -> bool {
        matches!(&frame.0[..], [only] if only.len() >= DROPPED_MIN)
            && self.used[ResponseKind::Encoded as usize].load(Ordering::SeqCst)
                >= self.limit.saturating_mul(2)
    }

    /// True if a budget is used up.
    pub(crate) fn is_full(&self, kind: ResponseKind) -> bool {
        self.used[kind as usize].load(Ordering::SeqCst) >= self.limit
    }

    /// Waits until a long request may begin.
    pub(crate) async fn room(&self) {
        loop {
            let freed = self.freed.notified();
            if !self.is_full(ResponseKind::Encoded) {
                return;
            }
            freed.await;
        }
    }

    /// Returns when a response that is ready now has stayed unsent for too long.
    pub(crate) async fn overdue(&self, kind: ResponseKind) -> End {
        sleep(kind.unsent_max()).await;
        while !self.is_full(kind) {
            sleep(CHECK_INTERVAL).await;
        }
        self.close()
    }

    /// Counts a connection that ends because of its unsent responses.
    pub(crate) fn close(&self) -> End {
        self.counts.closed.add(1);
        End::Unread
    }
}

/// The share of one response.
pub(crate) struct Counted {
    memory: Arc<ResponseMemory>,
    pub(crate) bytes: usize,
    pub(crate) kind: ResponseKind,
}

impl Drop for Counted {
    fn drop(&mut self) {
        let memory = &self.memory;
        let before = memory.used[self.kind as usize].fetch_sub(self.bytes, Ordering::SeqCst);
        memory.counts.bytes.add(-(self.bytes as i64));
        if before >= memory.limit {
            memory.freed.notify_waiters();
        }
    }
}
