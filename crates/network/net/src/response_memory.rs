//! The memory budget for unsent responses, which all connections share (docs/adr/0029).
//!
//! Without it, clients that request large responses and never read them could use up all memory. The size of
//! a response is known only once it has been built, so it is charged to the budget afterwards, even if that
//! exceeds the limit. While the budget is exhausted, no long request (`WorkClass::Long`) starts, and the
//! connections of clients that do not read their responses are closed.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use ottla_metrics::ResponseCounts;
use tokio::{sync::Notify, time::sleep};

use crate::{Frame, FramePart, close_reason::CloseReason};

/// Minimum size in bytes of a response that is charged to the budget. Smaller ones fit into the socket
/// buffer.
const COUNTED_MIN: usize = 16 << 10;
/// Minimum size in bytes of a response that is dropped immediately while twice the budget is in use.
const DROPPED_MIN: usize = 256 << 10;
/// Interval for checking the budget while a response is overdue.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The kinds of responses. Each has its own budget.
#[derive(Clone, Copy)]
pub(crate) enum ResponseKind {
    /// Responses to all requests except Fetch.
    Encoded,
    /// Responses to Fetch. Many consumers may share the same records in memory, so exhausting this budget
    /// does not delay any request.
    Records,
}

impl ResponseKind {
    pub(crate) const ALL: [Self; 2] = [Self::Encoded, Self::Records];

    /// Returns how long a response may stay unsent while its budget is exhausted, before its connection is
    /// closed. For Fetch responses, this is the default request timeout of consumers and followers.
    pub(crate) fn unsent_max(self) -> Duration {
        Duration::from_secs(match self {
            Self::Encoded => 5,
            Self::Records => 30,
        })
    }
}

/// Tracks the memory that unsent responses use.
pub(crate) struct ResponseMemory {
    /// Bytes in use, for each kind of response.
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

    /// Charges a response to the budget until the returned guard is dropped. Returns `None` for a small
    /// response.
    pub(crate) fn charge(self: &Arc<Self>, frame: &Frame) -> Option<ResponseReservation> {
        let in_memory = frame.0.iter().filter(|part| matches!(part, FramePart::Bytes(_)));
        let bytes = Some(in_memory.map(FramePart::len).sum()).filter(|bytes| *bytes >= COUNTED_MIN)?;
        // Only the responses to Fetch have several parts.
        let kind = if frame.0.len() > 1 { ResponseKind::Records } else { ResponseKind::Encoded };
        self.used[kind as usize].fetch_add(bytes, Ordering::SeqCst);
        self.counts.bytes.add(bytes as i64);
        Some(ResponseReservation { memory: self.clone(), bytes, kind })
    }

    /// True if a new response must be dropped, because it is large and twice the budget is in use. Only long
    /// requests wait for the budget, but a few others also have large responses, such as the JoinGroup
    /// request of a large group's leader.
    pub(crate) fn must_drop(&self, frame: &Frame) -> bool {
        matches!(&frame.0[..], [only] if only.len() >= DROPPED_MIN)
            && self.used[ResponseKind::Encoded as usize].load(Ordering::SeqCst)
                >= self.limit.saturating_mul(2)
    }

    /// True if the budget for this kind of response is exhausted.
    pub(crate) fn is_full(&self, kind: ResponseKind) -> bool {
        self.used[kind as usize].load(Ordering::SeqCst) >= self.limit
    }

    /// Waits until the budget has free capacity, so that a long request may start.
    pub(crate) async fn wait_for_capacity(&self) {
        loop {
            let freed = self.freed.notified();
            if !self.is_full(ResponseKind::Encoded) {
                return;
            }
            freed.await;
        }
    }

    /// Completes once `unsent_max` has passed since this call and the budget for `kind` is exhausted. The
    /// caller must then close the connection.
    pub(crate) async fn overdue(&self, kind: ResponseKind) -> CloseReason {
        sleep(kind.unsent_max()).await;
        while !self.is_full(kind) {
            sleep(CHECK_INTERVAL).await;
        }
        self.record_close()
    }

    /// Counts a connection that is closed because of its unsent responses.
    pub(crate) fn record_close(&self) -> CloseReason {
        self.counts.closed.add(1);
        CloseReason::Unread
    }
}

/// The bytes that one response has charged to the budget. They are released on drop.
pub(crate) struct ResponseReservation {
    memory: Arc<ResponseMemory>,
    pub(crate) bytes: usize,
    pub(crate) kind: ResponseKind,
}

impl Drop for ResponseReservation {
    fn drop(&mut self) {
        let memory = &self.memory;
        let before = memory.used[self.kind as usize].fetch_sub(self.bytes, Ordering::SeqCst);
        memory.counts.bytes.add(-(self.bytes as i64));
        if before >= memory.limit {
            memory.freed.notify_waiters();
        }
    }
}
