//! The interface between the connections and the service that handles their request frames.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;

use ottla_metrics::AuthCounts;
use ottla_security_core::Principal;

use crate::{Frame, SecurityProtocol, SocketBufferLimits};

/// Information about a client's connection.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    /// Number of the connection, counted from 1 over all listeners of the process.
    pub id: u64,
    /// Name of the listener.
    pub listener: Arc<str>,
    /// Security protocol of the listener.
    pub protocol: SecurityProtocol,
    /// Address of the client.
    pub peer: SocketAddr,
    /// Identity from the client's TLS certificate. `None` if the client has sent none.
    pub certificate_principal: Option<Principal>,
    /// The listener's authentication counters.
    pub auth_counts: Arc<AuthCounts>,
}

/// When the next request on the same connection may be processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextRequest {
    /// Immediately, while this request still waits for its response.
    AtOnce,
    /// The same as `AtOnce`, but even beyond [`Limits::in_flight_max`], as long as more than half of the
    /// memory budget is free. The request must state its `retained_bytes`, and its response must be small.
    WhileMemoryIsFree,
    /// After the response has been sent, so that the next request sees all effects of this one. Until then,
    /// later requests stay in the socket buffer, except for what a single read may already have taken.
    WhenAnswered,
    /// The same as `WhenAnswered`, for a request whose client expects no response and may thus disconnect at
    /// once. Its later requests are still served, unless this one outlasts [`Limits::idle`].
    WhenDone,
}

/// Result of a request.
pub enum CallOutcome {
    /// The response is ready.
    Now(Frame),
    /// The response is produced asynchronously, but the order of the request's effects is already fixed. If
    /// the future returns `None`, there is no response, and the connection is closed after the earlier
    /// responses.
    Later {
        /// Resolves to the response.
        answer: BoxFuture<'static, Option<Frame>>,
        /// Bytes of memory that the request holds while it waits. `None` means the size of the whole frame.
        retained_bytes: Option<usize>,
        /// When the connection's next request may be processed.
        next: NextRequest,
    },
    /// The response is produced asynchronously, and the connection is closed after it. If the future returns
    /// `None`, the connection is closed without a response.
    Last(BoxFuture<'static, Option<Frame>>),
    /// There is no response, as for Produce with acks=0.
    Silent,
    /// The connection is closed after the earlier responses.
    Close,
}

impl CallOutcome {
    /// Replaces the future of a [`CallOutcome::Later`]. Other outcomes are returned unchanged.
    pub(crate) fn map_later(
        self,
        change: impl FnOnce(BoxFuture<'static, Option<Frame>>) -> BoxFuture<'static, Option<Frame>>,
    ) -> Self {
        match self {
            Self::Later { answer: response, retained_bytes, next } => {
                Self::Later { answer: change(response), retained_bytes, next }
            }
            other => other,
        }
    }
}

/// How much work a request may cause. Everything except `Quick` and `Query` runs off the Tokio worker
/// threads, with limited concurrency (docs/adr/0029).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkClass {
    /// A few milliseconds at most.
    Quick,
    /// The same as `Quick`, but the call waits until the connection's earlier responses have been sent, so
    /// that its response never shows an older state than they do (docs/adr/0017).
    Query,
    /// An authentication step that may block its thread.
    Authentication,
    /// A large request whose work grows only with its size, or a request for the controller.
    Large,
    /// The same as `Large`, but sent by another node. It never waits behind the requests of clients.
    Cluster,
    /// A request whose work and response may grow with the node's state, such as ListGroups. The call waits
    /// until the connection's earlier responses have been sent, and until the response budget has free
    /// capacity.
    Long,
}

impl WorkClass {
    pub(crate) fn is_quick(self) -> bool {
        matches!(self, Self::Quick | Self::Query)
    }
}

/// Handles request frames. A single instance serves all connections.
pub trait FrameService: Send + Sync + 'static {
    /// State of one connection.
    type Session: Send + 'static;

    /// Called when a connection is ready for requests. With TLS, that is after the handshake.
    fn open(&self, connection: ConnectionInfo) -> Self::Session;

    /// True once the client has authenticated. Until then, [`Limits::auth_timeout`] limits the lifetime of
    /// the connection.
    fn is_authenticated(&self, _session: &Self::Session) -> bool {
        true
    }

    /// Returns the maximum size of the session's next frame in bytes. A longer frame closes the connection.
    /// `None` if only [`Limits::request_max_bytes`] applies.
    fn frame_max_bytes(&self, _session: &Self::Session) -> Option<usize> {
        None
    }

    /// Returns how long to delay the session's next frame, because the client has exceeded a quota. During
    /// the delay, earlier responses are still sent, and new frames stay in the socket buffer, except for what
    /// a single read may already have taken.
    fn pause(&self, _session: &Self::Session) -> Option<Duration> {
        None
    }

    /// Returns the meter that is charged for the time spent on socket writes between the session's latest
    /// call and its next one. `None` turns metering off, unless earlier responses are still unsent, in which
    /// case the previous meter stays in effect.
    fn send_meter(&self, _session: &Self::Session) -> Option<Arc<dyn SendMeter>> {
        None
    }

    /// True if the session's connection is currently exempt from the idle timeout.
    fn stays_open(&self, _session: &Self::Session) -> bool {
        false
    }

    /// True if a waiting request must be canceled as soon as the client closes the connection. Otherwise it
    /// can take two seconds to notice the close while no further request is being read.
    fn cancels_on_disconnect(&self, _session: &Self::Session) -> bool {
        false
    }

    /// Estimates how much work the session's next frame may cause.
    fn work(&self, session: &Self::Session, frame: &Bytes) -> WorkClass;

    /// Handles a complete frame, given without its length prefix. The calls for one session are made in order
    /// of arrival, and never concurrently. After [`NextRequest::WhenAnswered`], the next call is made once
    /// the response has been sent. If its [`WorkClass`] is quick, the call must not block, except to write to
    /// local files.
    fn call(&self, session: &mut Self::Session, frame: Bytes) -> CallOutcome;
}

/// Limits for a frame, a connection, and all connections together.
#[derive(Clone, Debug)]
pub struct Limits {
    /// `socket.request.max.bytes`: a longer frame closes the connection.
    pub request_max_bytes: usize,
    /// `queued.max.request.bytes`: memory for requests that are being read or served, over all connections.
    /// About a quarter of it is reserved for finishing half-read requests.
    pub queued_max_bytes: usize,
    /// Budget for unsent responses, capped at `queued_max_bytes`. It applies separately to Fetch responses
    /// and to all others.
    pub unsent_max_bytes: usize,
    /// Maximum number of requests per connection that wait for their responses. Beyond it, no more requests
    /// are read from the connection, except after [`NextRequest::WhileMemoryIsFree`].
    pub in_flight_max: usize,
    /// `connections.max.idle.ms`: an idle connection without requests in flight is closed after this time.
    /// The same timeout applies to a client that stalls in the middle of a request, or does not read its
    /// response.
    pub idle: Duration,
    /// Maximum time for the TLS handshake of a client.
    pub handshake: Duration,
    /// Maximum time for a client to authenticate. After that, its connection is closed even if it is still
    /// sending bytes.
    pub auth_timeout: Duration,
    /// How long in-flight requests may take to finish during shutdown. With zero, a request that waits gets
    /// no response.
    pub drain: Duration,
    /// `socket.send.buffer.bytes`; `None` lets the kernel decide.
    pub send_buffer: Option<usize>,
    /// `socket.receive.buffer.bytes`; `None` lets the kernel decide.
    pub receive_buffer: Option<usize>,
    /// Limits on socket buffers for a node with little memory. `None` if only the two sizes above apply.
    pub socket_buffer_limits: Option<SocketBufferLimits>,
    /// `socket.listen.backlog.size`.
    pub backlog: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            request_max_bytes: 100 << 20,
            queued_max_bytes: 256 << 20,
            unsent_max_bytes: 256 << 20,
            in_flight_max: 64,
            idle: Duration::from_secs(600),
            handshake: Duration::from_secs(30),
            auth_timeout: Duration::from_secs(600),
            drain: Duration::from_secs(2),
            send_buffer: None,
            receive_buffer: None,
            socket_buffer_limits: None,
            backlog: 512,
        }
    }
}

/// Charges the time spent on sending responses to a quota.
pub trait SendMeter: Send + Sync {
    /// Adds the time that a thread has spent in a write, excluding any time spent waiting for the client.
    fn add_time(&self, time: Duration);
}
