//! The interface between connections and the code that understands frames.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;

use ottla_metrics::LoginCounts;
use ottla_security_core::Principal;

use crate::{Crowding, Frame, SecurityProtocol};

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
    pub certified: Option<Principal>,
    /// Counters of the listener.
    pub logins: Arc<LoginCounts>,
}

/// The time at which the next request of the same connection is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Immediately, while this request still waits for its response.
    AtOnce,
    /// After the response was sent, so that the next request sees all effects of this one. Meanwhile, later
    /// requests stay in the socket, except the bytes of at most one read.
    WhenAnswered,
}

/// Result of a request.
pub enum Outcome {
    /// The response is ready.
    Now(Frame),
    /// The response comes later. The order of the request's effects is already fixed. If the future returns
    /// `None`, there is no response, and the connection is closed after the earlier responses.
    Later {
        /// Future of the response.
        answer: BoxFuture<'static, Option<Frame>>,
        /// Bytes of memory that the request holds while it waits; `None` for the whole frame.
        holds: Option<usize>,
        /// The time at which the connection's next request is served.
        next: Next,
    },
    /// The response comes later, and the connection is closed after it. `None` closes the connection without
    /// a response.
    Last(BoxFuture<'static, Option<Frame>>),
    /// There is no response, as for Produce with acks=0.
    Silent,
    /// The connection is closed after the earlier responses.
    Close,
}

impl Outcome {
    /// Replaces the future of a response that comes later.
    pub(crate) fn map_later(
        self,
        change: impl FnOnce(BoxFuture<'static, Option<Frame>>) -> BoxFuture<'static, Option<Frame>>,
    ) -> Self {
        match self {
            Self::Later { answer, holds, next } => Self::Later { answer: change(answer), holds, next },
            other => other,
        }
    }
}

/// The work that a frame may cause. All work but the quick one leaves the worker threads, and few such calls
/// run at the same time (docs/adr/0029).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// A few milliseconds at most.
    Quick,
    /// The same as `Quick`, but the call waits until the connection's earlier responses are sent. So its
    /// response never shows an older state than they do (docs/adr/0017).
    Query,
    /// A step of a login that may block its thread.
    Login,
    /// A large request whose work grows only with its size, or a request for the controller.
    Large,
    /// The same as `Large`, but from another node. It never waits for the work of clients.
    Cluster,
    /// Work and response may grow with the node's state. The call waits until the connection's earlier
    /// responses are sent, and until there is memory for responses.
    Long,
}

impl Work {
    pub(crate) fn is_quick(self) -> bool {
        matches!(self, Self::Quick | Self::Query)
    }
}

/// Serves frames. One value serves all connections.
pub trait FrameService: Send + Sync + 'static {
    /// State of one connection.
    type Session: Send + 'static;

    /// Called when a connection is ready for requests, with TLS after the handshake.
    fn open(&self, connection: ConnectionInfo) -> Self::Session;

    /// True once the client has authenticated. Until then, [`Limits::login`] limits the lifetime of the
    /// connection.
    fn is_authenticated(&self, session: &Self::Session) -> bool {
        let _ = session;
        true
    }

    /// Returns the maximum size of the session's next frame in bytes. A longer frame closes the connection.
    /// `None` if only [`Limits::request_max_bytes`] applies.
    fn frame_max_bytes(&self, session: &Self::Session) -> Option<usize> {
        let _ = session;
        None
    }

    /// Returns the time for which the session's next frame must wait, because the client has exceeded a
    /// quota. Meanwhile, frames stay in the socket, except the bytes of at most one read. Earlier responses
    /// are sent.
    fn pause(&self, session: &Self::Session) -> Option<Duration> {
        let _ = session;
        None
    }

    /// Returns the meter for the writes from the session's last call until its next one. Without a meter,
    /// nothing is measured, unless earlier responses are unsent: the earlier meter then stays.
    fn send_meter(&self, session: &Self::Session) -> Option<Arc<dyn SendMeter>> {
        let _ = session;
        None
    }

    /// True if the connection of a session must not be closed now, although it is idle.
    fn stays_open(&self, session: &Self::Session) -> bool {
        let _ = session;
        false
    }

    /// True if a waiting request must end as soon as the client closes the connection. Otherwise that can
    /// take two seconds while no further request is read.
    fn ends_with_peer(&self, session: &Self::Session) -> bool {
        let _ = session;
        false
    }

    /// Returns the work that the session's next frame may cause.
    fn work(&self, session: &Self::Session, frame: &Bytes) -> Work;

    /// Serves a complete frame, without its length prefix. The calls of one session come in order of arrival
    /// and never at the same time. After [`Next::WhenAnswered`], the next call comes when the response was
    /// sent. The call must not block, except for writes to local files, or if its [`Work`] is not quick.
    fn call(&self, session: &mut Self::Session, frame: Bytes) -> Outcome;
}

/// Limits for a frame, a connection, and all connections together.
#[derive(Clone, Debug)]
pub struct Limits {
    /// `socket.request.max.bytes`: a longer frame closes the connection.
    pub request_max_bytes: usize,
    /// `queued.max.request.bytes`: memory for requests that are being read or served, over all connections.
    /// About a quarter of it is reserved for finishing half-read requests.
    pub queued_max_bytes: usize,
    /// Memory for each of the two kinds of unsent responses, unless `queued_max_bytes` is less.
    pub unsent_max_bytes: usize,
    /// Maximum number of requests per connection that wait for their responses. Beyond it, no more requests
    /// are read from the connection.
    pub in_flight_max: usize,
    /// `connections.max.idle.ms`: an idle connection without requests in flight is closed after this time.
    /// The same applies to half a request without further bytes, and to a client that does not read its
    /// response.
    pub idle: Duration,
    /// Maximum time for the TLS handshake of a client.
    pub handshake: Duration,
    /// Maximum time until a client has authenticated. Afterwards, its connection is closed, even if the
    /// client still sends bytes.
    pub login: Duration,
    /// Time that requests in flight have to finish during the shutdown.
    pub drain: Duration,
    /// `socket.send.buffer.bytes`; `None` lets the kernel decide.
    pub send_buffer: Option<usize>,
    /// `socket.receive.buffer.bytes`; `None` lets the kernel decide.
    pub receive_buffer: Option<usize>,
    /// Limits of socket buffers on a node with little memory. `None` if only the two sizes above apply.
    pub crowding: Option<Crowding>,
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
            login: Duration::from_secs(600),
            drain: Duration::from_secs(2),
            send_buffer: None,
            receive_buffer: None,
            crowding: None,
            backlog: 512,
        }
    }
}

/// Counts the time for sending responses against a quota.
pub trait SendMeter: Send + Sync {
    /// Adds time that a thread has spent on a write. Waits for the client do not count.
    fn add_time(&self, time: Duration);
}
