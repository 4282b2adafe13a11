//! Serves one accepted connection: reads requests, passes them to the service, and sends the responses in
//! order. The *session* is the service's state for this connection, such as its user and its quotas.
//!
//! An idle connection is only a small future without buffers ([`serve`]). When bytes arrive, it allocates an
//! [`ActiveConnection`], which repeats these steps until no request is in flight or partly read:
//!
//! 1. `read` moves complete requests from the socket to the queue `arrived`.
//! 2. `dispatch` calls the service for each of them. Unlike in Kafka, several requests can be in flight, so a
//!    response that is unfinished, or that follows an unfinished one, waits in `pending_responses`.
//! 3. `wait` waits for the next response or for more bytes, and enforces the timeouts.
//!
//! Three resources are shared with the other connections:
//!
//! - The *memory budget* for requests. Each request holds a `permit` for its bytes until its response is
//!   sent.
//! - The *response budgets*, against which large responses count while they are unsent.
//! - The *call permits*, which limit how many expensive requests ([`WorkClass`]) run at once.
//!
//! A slow client must not keep these from others, so its connection is closed if it holds memory without
//! making progress while that memory is scarce.

use std::{
    collections::VecDeque,
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, ready},
    stream::FuturesOrdered,
};
use tokio::{
    sync::{OwnedSemaphorePermit, watch},
    time::{Instant, Sleep, sleep, timeout_at},
};

use crate::{
    CallOutcome, Frame, NextRequest, SendMeter, WorkClass,
    any_session::AnySession,
    blocking::TimeSlice,
    close_reason::CloseReason,
    disk_writers::SOCKET,
    frame_reader::{FrameError, FrameReader, ReceivedFrame, SLOW_AFTER},
    memory::SMALL_READ,
    outbox::{Outbox, PendingResponses, QueuedResponseCounts, Response},
    response_memory::ResponseKind,
    shared::{CallPermit, ListenerState, drain_begins, interruption},
    transport::Transport,
};

/// Maximum bytes of finished responses queued behind an unfinished one, per connection. Above this, no more
/// requests are read from the connection.
const READY_MAX: usize = 8 << 20;
/// Minimum share of the memory budget, in bytes, that a request keeps while it waits for its response.
const HELD_MIN: usize = 1 << 10;
/// Estimated bytes of a waiting request's futures and timer. A request beyond the connection's limit reserves
/// them, because the permit of its frame may be tiny, or even empty.
const WAITING_OVERHEAD: usize = 2 << 10;
/// Interval for checking that a client is still connected while nothing is read from it.
pub(crate) const DISCONNECT_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Serves one connection until it ends.
pub(crate) async fn serve(
    shared: &ListenerState,
    transport: Transport,
    mut session: Box<dyn AnySession>,
) -> CloseReason {
    let mut draining = shared.draining.clone();
    draining.mark_unchanged();
    let auth_deadline = Instant::now() + shared.limits.auth_timeout;
    let mut is_unused = true;
    let mut timer = pin!(sleep(shared.limits.idle));
    loop {
        if let Err(end) = pause(shared, &transport, &mut *session, &mut draining).await {
            return end;
        }
        let expiry = Instant::now() + shared.limits.idle;
        let must_authenticate = !session.is_authenticated() && auth_deadline < expiry;
        let deadline = if must_authenticate { auth_deadline } else { expiry };
        tokio::select! {
            biased;
            readable = transport.readable(1) => match readable {
                Err(e) => return e.into(),
                // Tokio assumes that an accepted socket is readable.
                Ok(()) => is_unused = is_unused && transport.unread() == 0,
            },
            () = wait_until(timer.as_mut(), deadline) => {
                if must_authenticate {
                    return CloseReason::Unauthenticated;
                }
                if session.stays_open() {
                    continue;
                }
                if is_unused {
                    // Reset instead of closing. A controller keeps a connection on which it sends nothing, in
                    // order to detect crashes, and interprets its orderly close as the exit of this process
                    // (ADR 0047).
                    transport.reset();
                }
                return CloseReason::Idle;
            }
            () = drain_begins(&mut draining) => return CloseReason::Drained,
        }
        // Boxed, so that an idle connection does not reserve the space that an active one needs.
        let active = ActiveConnection::new(shared, &transport, timer.as_mut(), auth_deadline);
        let active = SOCKET.scope(transport.socket(), active.run(&mut *session, &mut draining)).boxed();
        if let Err(end) = active.await {
            return end;
        }
    }
}

/// Waits until `deadline` with the connection's only timer. Each request postpones the deadline, and adding
/// or removing a timer takes a lock that all workers share, so the timer is postponed only once it has fired.
async fn wait_until(mut timer: Pin<&mut Sleep>, deadline: Instant) {
    if timer.deadline() < deadline {
        timer.as_mut().await;
    }
    if timer.deadline() != deadline {
        timer.as_mut().reset(deadline);
    }
    timer.await;
}

/// Waits while the client is throttled by a quota, but no longer than the idle limit. Holds no buffer
/// meanwhile.
async fn pause(
    shared: &ListenerState,
    transport: &Transport,
    session: &mut dyn AnySession,
    draining: &mut watch::Receiver<bool>,
) -> Result<(), CloseReason> {
    let mut since = None;
    while let Some(left) = session.pause() {
        let idle = shared.limits.idle.saturating_sub(since.get_or_insert_with(Instant::now).elapsed());
        if idle.is_zero() {
            return Err(CloseReason::Idle);
        }
        tokio::select! {
            () = sleep(left.min(idle).min(DISCONNECT_CHECK_INTERVAL)) => {}
            () = drain_begins(draining) => return Err(CloseReason::Drained),
        }
        if transport.is_peer_closed() {
            return Err(CloseReason::Peer);
        }
    }
    Ok(())
}

/// A connection with requests in flight or partly read.
struct ActiveConnection<'a> {
    shared: &'a ListenerState,
    transport: &'a Transport,
    /// See [`wait_until`].
    timer: Pin<&'a mut Sleep>,
    reader: FrameReader,
    arrived: VecDeque<ReceivedFrame>,
    pending_responses: PendingResponses,
    /// True if the next request must wait until all of `pending_responses` are sent. Meaningless while
    /// `pending_responses` is empty.
    next_must_wait: bool,
    /// True if the last request has [`NextRequest::WhenDone`]. Meaningless while `pending_responses` is
    /// empty.
    outlives_client: bool,
    /// True if the last request has reserved all the memory that it needs while it waits, so that the next
    /// one may exceed the limit on requests in flight.
    next_may_exceed_limit: bool,
    /// Counts the responses in `pending_responses` that are finished. Created with the first unfinished
    /// response.
    queued: Option<Arc<QueuedResponseCounts>>,
    /// When the connection began to wait for the first of `pending_responses`.
    awaited_since: Instant,
    /// How long this connection may keep running before it yields.
    slice: TimeSlice,
    /// Time of the last progress in either direction.
    last_activity: Instant,
    /// Deadline for the client to authenticate.
    auth_deadline: Instant,
    /// True if no more requests are read, because the service refused one or the process is shutting down.
    closing: bool,
    /// Time until which no more requests are served, because the client has exceeded a quota.
    paused_until: Option<Instant>,
    /// Records the time spent in writes, if the last request or an unsent response counts against quotas.
    meter: Option<Arc<dyn SendMeter>>,
}

impl<'a> ActiveConnection<'a> {
    fn new(
        shared: &'a ListenerState,
        transport: &'a Transport,
        timer: Pin<&'a mut Sleep>,
        auth_deadline: Instant,
    ) -> Self {
        let now = Instant::now();
        Self {
            shared,
            transport,
            timer,
            reader: FrameReader::default(),
            arrived: VecDeque::new(),
            pending_responses: FuturesOrdered::new(),
            next_must_wait: false,
            outlives_client: false,
            next_may_exceed_limit: false,
            queued: None,
            awaited_since: now,
            slice: TimeSlice::begin_at(now),
            last_activity: now,
            auth_deadline,
            closing: false,
            paused_until: None,
            meter: None,
        }
    }

    /// Reads, serves and responds until the connection is idle again, or returns the reason to close it.
    async fn run(
        mut self,
        session: &mut dyn AnySession,
        draining: &mut watch::Receiver<bool>,
    ) -> Result<(), CloseReason> {
        let mut read_now = true;
        loop {
            let limit = self.time_limit(session);
            if read_now {
                within(limit, self.read(self.frame_max(session))).await?;
            }
            within(limit, self.dispatch(session)).await?;
            let is_idle = self.reader.is_empty() && self.arrived.is_empty();
            if self.pending_responses.is_empty() && (self.closing || is_idle) {
                return if self.closing { Err(CloseReason::Refused) } else { Ok(()) };
            }
            let mut now = Instant::now();
            if self.slice.is_over(now) {
                self.slice.yield_if_over().await;
                now = Instant::now();
            }
            let limit = self.time_limit(session);
            read_now = within(limit, self.wait(session, draining, now)).await?;
        }
    }

    /// Returns the authentication deadline, or `None` once the client has authenticated.
    fn time_limit(&self, session: &dyn AnySession) -> Option<Instant> {
        (!session.is_authenticated()).then_some(self.auth_deadline)
    }

    /// Returns the maximum size of the next frame in bytes.
    fn frame_max(&self, session: &dyn AnySession) -> usize {
        let all = self.shared.limits.request_max_bytes;
        session.frame_max_bytes().map_or(all, |own| own.min(all))
    }

    /// Reads the available bytes into frames of at most `max` bytes. Without pending responses, small frames
    /// may be read outside the memory budget.
    async fn read(&mut self, max: usize) -> Result<(), CloseReason> {
        let Self { shared, transport, .. } = *self;
        loop {
            let may_borrow = self.pending_responses.is_empty();
            // Keep sending responses, because they free memory that this read may be waiting for.
            let response = tokio::select! {
                biased;
                done = self.reader.read(transport, &shared.memory, max, may_borrow, &mut self.arrived) => {
                    return done.map_err(|error| match error {
                        FrameError::Size(size @ 1.., _) if max == shared.limits.request_max_bytes => {
                            CloseReason::TooLarge { size, limit: max }
                        }
                        error => error.into(),
                    });
                }
                Some(response) = self.pending_responses.next(), if !may_borrow => response,
                never = shared.memory.report_wait(|| transport.peer()) => match never {},
            };
            self.send_ready(response).await?;
        }
    }

    /// True if the requests not yet served hold more of the budget than [`SMALL_READ`], which any connection
    /// may read outside of it.
    fn holds_requests(&self) -> bool {
        let arrived: usize = self.arrived.iter().map(|arrived| arrived.permit.num_permits()).sum();
        arrived + self.reader.reserved() > SMALL_READ
    }

    async fn send(&mut self, outbox: Outbox) -> Result<(), CloseReason> {
        let holds_more = !self.pending_responses.is_empty() || self.holds_requests();
        outbox.send(self.shared, self.transport, self.meter.as_deref(), holds_more).await
    }

    /// Sends a response, and all following ones that are ready.
    async fn send_ready(&mut self, first: Response) -> Result<(), CloseReason> {
        let outbox = Outbox::of_ready(first, &mut self.pending_responses);
        self.send(outbox).await
    }

    /// True if one more request may be served. With no response pending, this is always true unless the
    /// client is throttled.
    fn may_serve_next(&mut self, session: &dyn AnySession) -> bool {
        // Requests that arrived before a shutdown are served without a pause.
        self.paused_until =
            if self.closing { None } else { session.pause() }.map(|left| Instant::now() + left);
        if self.paused_until.is_some() || (self.next_must_wait && !self.pending_responses.is_empty()) {
            return false;
        }
        let ready = self.queued.as_ref().map_or(0, |queued| queued.bytes.load(Ordering::Relaxed));
        let adds_to_shortage =
            self.holds(ResponseKind::Encoded) && self.shared.responses.is_full(ResponseKind::Encoded);
        let is_below_limit = self.pending_responses.len() < self.shared.limits.in_flight_max.max(1);
        (is_below_limit || self.next_may_exceed_limit) && ready < READY_MAX && !adds_to_shortage
    }

    /// True if any finished response that is queued behind an earlier one counts against the response budget
    /// of this kind.
    fn holds(&self, kind: ResponseKind) -> bool {
        self.queued.as_ref().is_some_and(|queued| queued.counted[kind as usize].load(Ordering::Relaxed) > 0)
    }

    /// Serves the requests that have arrived, as long as [`may_serve_next`](Self::may_serve_next) permits.
    async fn dispatch(&mut self, session: &mut dyn AnySession) -> Result<(), CloseReason> {
        let mut outbox = Outbox::default();
        while self.may_serve_next(session) {
            let Some(ReceivedFrame { frame, permit }) = self.arrived.pop_front() else { break };
            let work = session.work(&frame);
            // These classes run only after all earlier responses are sent, see `WorkClass`.
            if matches!(work, WorkClass::Query | WorkClass::Long) && !self.pending_responses.is_empty() {
                self.arrived.push_front(ReceivedFrame { frame, permit });
                self.next_must_wait = true;
                break;
            }
            let mut call_permit = CallPermit::Free;
            if !work.is_quick() {
                // Send the collected responses before the slow call. `true` means that the connection holds
                // further memory during the write, namely that of this request.
                std::mem::take(&mut outbox)
                    .send(self.shared, self.transport, self.meter.as_deref(), true)
                    .await?;
                // Boxed, so that the futures of all other connections stay small.
                call_permit = Box::pin(self.wait_for_call_permit(work)).await?;
            }
            let outcome = self.shared.call(session, frame, work);
            drop(call_permit);
            // Keep the meter while responses are unsent. Otherwise a client could avoid being charged for a
            // response by following it with a request that is exempt from quotas.
            let meter = session.send_meter();
            if meter.is_some() || (outbox.is_empty() && self.pending_responses.is_empty()) {
                self.meter = meter;
            }
            if let Some(response) = self.queue(outcome, permit) {
                outbox.push(response);
                if outbox.is_full() {
                    self.send(std::mem::take(&mut outbox)).await?;
                }
                self.last_activity = Instant::now();
            }
            if !self.arrived.is_empty() {
                self.slice.yield_if_over().await;
            }
        }
        self.send(outbox).await?;
        if self.closing && self.pending_responses.is_empty() {
            return Err(CloseReason::Refused);
        }
        Ok(())
    }

    /// Waits for a permit to run a request, and sends earlier responses meanwhile. A long request is dropped
    /// if it is the last one of a client that has disconnected. Other requests still run, because a client
    /// with `acks=0` may have disconnected on purpose.
    async fn wait_for_call_permit(&mut self, work: WorkClass) -> Result<CallPermit, CloseReason> {
        let transport = self.transport;
        let is_last = self.arrived.is_empty() && self.reader.is_empty();
        let client_disconnected = || async {
            loop {
                sleep(DISCONNECT_CHECK_INTERVAL).await;
                if transport.is_peer_closed() && transport.unread() == 0 {
                    return CloseReason::Peer;
                }
            }
        };
        loop {
            // Leave the queue for the permit while writing. Otherwise a slow reader could hold a permit
            // without using it.
            let response = tokio::select! {
                biased;
                call_permit = self.shared.acquire_permit(work) => return Ok(call_permit),
                Some(response) = self.pending_responses.next() => response,
                end = client_disconnected(), if work == WorkClass::Long && is_last => return Err(end),
            };
            let outbox = Outbox::of_ready(response, &mut self.pending_responses);
            outbox.send(self.shared, transport, self.meter.as_deref(), true).await?;
            self.awaited_since = Instant::now();
        }
    }

    /// Adds the response to a request to `pending_responses`, or returns it if it can be sent now.
    fn queue(&mut self, outcome: CallOutcome, mut permit: OwnedSemaphorePermit) -> Option<Response> {
        self.next_may_exceed_limit = false;
        if matches!(outcome, CallOutcome::Close | CallOutcome::Last(_)) {
            self.closing = true;
            self.arrived.clear();
        }
        let (frame, last) = match outcome {
            CallOutcome::Now(frame) => (Some(frame), false),
            CallOutcome::Silent => (None, false),
            CallOutcome::Close => (None, true),
            CallOutcome::Last(response) => {
                self.queue_later(response, true, permit);
                return None;
            }
            CallOutcome::Later { answer: response, retained_bytes, next } => {
                self.outlives_client = next == NextRequest::WhenDone;
                self.next_must_wait = self.outlives_client || next == NextRequest::WhenAnswered;
                let spare = retained_bytes
                    .map_or(0, |bytes| permit.num_permits().saturating_sub(bytes.max(HELD_MIN)));
                drop(permit.split(spare));
                if next == NextRequest::WhileMemoryIsFree
                    && self.pending_responses.len() + 1 >= self.shared.limits.in_flight_max
                    && let Some(bytes) = retained_bytes
                    && let Some(reserved) = self.shared.memory.try_reserve_spare(bytes + WAITING_OVERHEAD)
                {
                    permit = reserved;
                    self.next_may_exceed_limit = true;
                }
                self.queue_later(response, false, permit);
                return None;
            }
        };
        let queued = if self.pending_responses.is_empty() { None } else { self.queued.clone() };
        let response = Response::new(frame, last, permit, &self.shared.responses, queued);
        if self.pending_responses.is_empty() {
            return Some(response);
        }
        self.pending_responses.push_back(ready(response).boxed());
        None
    }

    /// Adds an unfinished response. The connection ends after it if `last` is true, or if it resolves to
    /// `None`.
    fn queue_later(
        &mut self,
        response: BoxFuture<'static, Option<Frame>>,
        last: bool,
        permit: OwnedSemaphorePermit,
    ) {
        if self.pending_responses.is_empty() {
            self.awaited_since = Instant::now();
        }
        let responses = self.shared.responses.clone();
        let queued = self.queued.get_or_insert_default().clone();
        let response = response.map(move |frame| {
            let last = last || frame.is_none();
            Response::new(frame, last, permit, &responses, Some(queued))
        });
        self.pending_responses.push_back(response.boxed());
    }

    /// Waits for a response or for more requests. `since` is the current time. Returns true if there is
    /// something to read.
    async fn wait(
        &mut self,
        session: &mut dyn AnySession,
        draining: &mut watch::Receiver<bool>,
        since: Instant,
    ) -> Result<bool, CloseReason> {
        let idle = self.shared.limits.idle;
        let may_serve = self.may_serve_next(session);
        let may_read = !self.closing && self.arrived.is_empty() && may_serve;
        // One timer serves both limits on an incomplete frame: the minimum speed and the idle timeout.
        let unfinished = may_read && !self.reader.is_empty();
        // With several pending responses, wake up periodically: a later one may finish at any time, and then
        // holds response memory while it waits for the first.
        let several = self.pending_responses.len() > 1;
        let check = since + SLOW_AFTER;
        let expiry = self.last_activity + idle;
        let check = match may_read {
            true if self.pending_responses.is_empty() => check.min(expiry),
            true => check,
            // Nothing is read now, so a read cannot detect a closed connection.
            false => {
                let check = since + DISCONNECT_CHECK_INTERVAL;
                self.paused_until.map_or(check, |end| end.min(check))
            }
        };
        // Normally, wake up only when the rest of the frame has arrived. Shortly before the idle timeout,
        // wake up for any byte, so that a slow sender does not count as idle.
        let missing = match expiry <= since + SLOW_AFTER {
            true => 1,
            false => self.reader.missing(self.shared.limits.receive_buffer),
        };
        let ends_at_once = !may_read && session.cancels_on_disconnect();
        let readable = tokio::select! {
            biased;
            () = self.transport.wait_peer_closed(), if ends_at_once => return Err(CloseReason::Peer),
            Some(response) = self.pending_responses.next(), if !self.pending_responses.is_empty() => {
                if unfinished {
                    self.reader.record_wait(since.elapsed());
                }
                self.send_ready(response).await?;
                self.last_activity = Instant::now();
                self.awaited_since = self.last_activity;
                self.slice.extend(self.last_activity - since);
                return Ok(false);
            }
            readable = self.transport.readable(missing), if may_read => {
                readable?;
                true
            }
            () = wait_until(self.timer.as_mut(), check), if unfinished || !may_read || several => false,
            drains = interruption(draining), if !self.closing => {
                if !drains || self.shared.limits.drain.is_zero() {
                    // franz-go does not retry after an orderly close that precedes its first response.
                    self.transport.reset();
                    return Err(CloseReason::Refused);
                }
                self.closing = true;
                let is_idle = self.pending_responses.is_empty() && self.arrived.is_empty();
                return if is_idle { Err(CloseReason::Drained) } else { Ok(false) };
            }
            else => return Err(CloseReason::Drained),
        };
        let now = Instant::now();
        let outlives_client = self.outlives_client && !self.pending_responses.is_empty() && now < expiry;
        if !may_read && !outlives_client && self.transport.is_peer_closed() {
            return Err(CloseReason::Peer);
        }
        self.slice.extend(now - since);
        // Close the connection if finished responses have waited too long behind an unfinished one, while
        // their budget is exhausted.
        let is_overdue = |kind: ResponseKind| {
            now >= self.awaited_since + kind.unsent_max()
                && self.holds(kind)
                && self.shared.responses.is_full(kind)
        };
        if ResponseKind::ALL.into_iter().any(is_overdue) {
            return Err(self.shared.responses.record_close());
        }
        let is_paused = self.paused_until.is_some_and(|end| end > now);
        // Close a throttled client if others need its memory: its next requests may already have been read,
        // and would hold that memory for the whole pause.
        if is_paused
            && self.pending_responses.is_empty()
            && self.holds_requests()
            && self.shared.memory.has_waiters()
        {
            return Err(CloseReason::Stalled);
        }
        if unfinished {
            self.reader.record_wait(now - since);
            // Check the speed even if bytes have just arrived, because an occasional single byte is not
            // progress.
            if self.shared.memory.has_waiters() && self.reader.is_stalled(self.transport.unread()) {
                self.shared.memory.record_stall();
                return Err(CloseReason::Stalled);
            }
        }
        if readable {
            self.last_activity = now;
        } else if self.pending_responses.is_empty() && now >= expiry {
            return Err(CloseReason::Idle);
        }
        Ok(readable)
    }
}

/// Runs `step`, and fails if the authentication deadline `limit` passes first.
async fn within<T>(
    limit: Option<Instant>,
    step: impl Future<Output = Result<T, CloseReason>>,
) -> Result<T, CloseReason> {
    match limit {
        None => step.await,
        Some(limit) => timeout_at(limit, step).await.unwrap_or(Err(CloseReason::Unauthenticated)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn postpones_the_timer_only_when_it_has_fired() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut timer = pin!(sleep(Duration::from_secs(10)));
        assert!(wait_until(timer.as_mut(), at(20)).now_or_never().is_none());
        assert_eq!(timer.deadline(), at(10));
        // The clock is simulated. The deadlines are before the timer's, after it, and the same.
        for seconds in [5, 20, 20] {
            wait_until(timer.as_mut(), at(seconds)).await;
            assert_eq!(start.elapsed().as_secs(), seconds);
        }
    }
}
