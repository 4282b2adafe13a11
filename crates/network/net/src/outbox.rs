//! Sends the responses of a connection in order, coalescing several into one write, and accounts for their
//! memory until they are sent.
//!
//! A finished [`Response`] holds two resources that all connections share: its request's `permit` from the
//! memory budget for requests, and, if it is large, a charge against a budget for unsent responses. The
//! connection collects the responses that are ready in an [`Outbox`], and both resources are released after
//! the write. A client that does not read its responses would hold them indefinitely, so [`Outbox::send`]
//! ends the connection sooner than the idle timeout if either budget is exhausted.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::FuturesOrdered,
};
use smallvec::SmallVec;
use tokio::{sync::OwnedSemaphorePermit, time::Instant};

use crate::{
    Frame, SendMeter,
    close_reason::CloseReason,
    memory::SMALL_READ,
    response_memory::{ResponseKind, ResponseMemory, ResponseReservation},
    shared::ListenerState,
    transport::{Transport, WriteLimits},
};

/// Collected responses are written once they reach this size in bytes. Coalescing lets the responses to one
/// read cost a single system call, and wake the client only once.
const GATHERED: usize = 64 << 10;
/// How long a client may leave responses unread while its requests hold memory that others are waiting for.
const UNREAD_SCARCE: Duration = Duration::from_secs(10);

/// A response, with the resources that are released after it was sent.
pub(crate) struct Response {
    frame: Option<Frame>,
    /// True if the connection ends after this response.
    last: bool,
    /// True if the response was dropped for lack of memory, which ends the connection.
    is_dropped: bool,
    permit: OwnedSemaphorePermit,
    accounting: ResponseAccounting,
}

/// Responses that are sent in one write, in their order.
#[derive(Default)]
pub(crate) struct Outbox {
    frame: Frame,
    bytes: usize,
    last: bool,
    has_dropped: bool,
    /// Resources that are released after the write.
    held: SmallVec<(OwnedSemaphorePermit, ResponseAccounting), 4>,
}

impl Outbox {
    /// Collects a response, and all following ones that are ready.
    pub(crate) fn of_ready(first: Response, pending_responses: &mut PendingResponses) -> Self {
        let mut outbox = Self::default();
        outbox.push(first);
        // The caller polls the responses again before it waits, so no wake-up is lost.
        while !outbox.is_full()
            && let Some(Some(next)) = pending_responses.next().now_or_never()
        {
            outbox.push(next);
        }
        outbox
    }

    pub(crate) fn push(&mut self, response: Response) {
        let Response { frame, last, is_dropped, permit, accounting } = response;
        if let Some(frame) = frame {
            self.bytes += frame.len();
            self.frame.0.extend(frame.0);
        }
        self.last |= last;
        self.has_dropped |= is_dropped;
        self.held.push((permit, accounting));
    }

    /// True if there is nothing to write.
    pub(crate) fn is_empty(&self) -> bool {
        self.frame.is_empty()
    }

    /// True if the responses should be written before others are added.
    pub(crate) fn is_full(&self) -> bool {
        self.last || self.bytes >= GATHERED
    }

    /// Writes the responses. `holds_more` is true if other requests of the connection may hold much memory.
    pub(crate) async fn send(
        self,
        shared: &ListenerState,
        transport: &Transport,
        meter: Option<&dyn SendMeter>,
        holds_more: bool,
    ) -> Result<(), CloseReason> {
        if !self.frame.is_empty() {
            let held: usize = self.held.iter().map(|(permit, _)| permit.num_permits()).sum();
            // `scarce` is the write timeout while other connections wait for request memory. It is short only
            // if this connection holds such memory, because a consumer that merely pauses between polls
            // blocks nobody.
            let scarce = if holds_more || held > SMALL_READ { UNREAD_SCARCE } else { shared.limits.idle };
            let limits = WriteLimits { idle: shared.limits.idle, scarce, memory: &shared.memory };
            let counted = self.held.iter().filter_map(|(_, accounting)| accounting.reservation.as_ref());
            let largest = counted.max_by_key(|counted| counted.bytes).map(|counted| counted.kind);
            let mut write = pin!(transport.write(self.frame, limits));
            let metered = poll_fn(|cx| {
                let Some(meter) = meter else { return write.poll_unpin(cx) };
                let began = Instant::now();
                let progress = write.poll_unpin(cx);
                meter.add_time(began.elapsed());
                progress
            });
            tokio::select! {
                biased;
                written = metered => written?,
                Some(end) = OptionFuture::from(largest.map(|kind| shared.responses.overdue(kind))) => return Err(end),
            }
        }
        if self.has_dropped {
            return Err(shared.responses.record_close());
        }
        if self.last { Err(CloseReason::Refused) } else { Ok(()) }
    }
}

/// Responses of one connection in the order of its requests.
pub(crate) type PendingResponses = FuturesOrdered<BoxFuture<'static, Response>>;

/// The finished responses of a connection that wait for earlier ones.
#[derive(Default)]
pub(crate) struct QueuedResponseCounts {
    /// Their length in bytes.
    pub(crate) bytes: AtomicUsize,
    /// How many of them are charged to the budget of each [`ResponseKind`].
    pub(crate) counted: [AtomicUsize; ResponseKind::ALL.len()],
}

/// Accounts for a finished response until it is sent.
struct ResponseAccounting {
    bytes: usize,
    reservation: Option<ResponseReservation>,
    queued: Option<Arc<QueuedResponseCounts>>,
}

impl Response {
    /// Accounts for a finished response. If there is no memory for it, it is dropped and the connection will
    /// end.
    pub(crate) fn new(
        frame: Option<Frame>,
        last: bool,
        permit: OwnedSemaphorePermit,
        responses: &Arc<ResponseMemory>,
        queued: Option<Arc<QueuedResponseCounts>>,
    ) -> Self {
        let is_dropped = frame.as_ref().is_some_and(|frame| responses.must_drop(frame));
        let frame = if is_dropped { None } else { frame };
        let accounting = ResponseAccounting::count(frame.as_ref(), responses, queued);
        Self { frame, last: last || is_dropped, is_dropped, permit, accounting }
    }
}

impl ResponseAccounting {
    /// Counts a response in `responses`, and in `queued` if it may have to wait for earlier ones.
    fn count(
        frame: Option<&Frame>,
        responses: &Arc<ResponseMemory>,
        queued: Option<Arc<QueuedResponseCounts>>,
    ) -> Self {
        let (bytes, reservation) = frame.map_or((0, None), |frame| (frame.len(), responses.charge(frame)));
        if let Some(queued) = &queued {
            queued.bytes.fetch_add(bytes, Ordering::Relaxed);
            if let Some(reservation) = &reservation {
                queued.counted[reservation.kind as usize].fetch_add(1, Ordering::Relaxed);
            }
        }
        Self { bytes, reservation, queued }
    }
}

impl Drop for ResponseAccounting {
    fn drop(&mut self) {
        if let Some(queued) = &self.queued {
            queued.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
            if let Some(counted) = &self.reservation {
                queued.counted[counted.kind as usize].fetch_sub(1, Ordering::Relaxed);
            }
        }
    }
}
