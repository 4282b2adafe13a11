//! Reasons why connections end.

use std::{io, net::SocketAddr};

use tracing::{debug, info, warn};

use crate::{frame_reader::FrameError, memory::RequestMemory};

/// Reason why a connection ended.
pub(crate) enum CloseReason {
    /// The client closed the connection.
    Peer,
    /// The connection was idle for too long.
    Idle,
    /// The service refused a request.
    Refused,
    /// A request held memory without progress while other requests waited for it.
    Stalled,
    /// A request announced `size` bytes, which is more than `socket.request.max.bytes`.
    TooLarge { size: i64, limit: usize },
    /// Responses stayed unsent for too long while memory was low.
    Unread,
    /// The client did not finish the TLS handshake in time.
    HandshakeTimeout,
    /// The client did not authenticate in time.
    Unauthenticated,
    /// The TLS handshake failed.
    Handshake(String),
    /// The process is shutting down.
    Drained,
    /// The socket failed, or a frame was invalid.
    Failed(FrameError),
}

impl From<FrameError> for CloseReason {
    fn from(error: FrameError) -> Self {
        match error {
            FrameError::Closed => Self::Peer,
            error => Self::Failed(error),
        }
    }
}

impl From<io::Error> for CloseReason {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.into())
    }
}

impl CloseReason {
    /// Logs the reason. Only invalid frames and stalled requests are logged as warnings.
    pub(crate) fn log(&self, peer: SocketAddr, memory: &RequestMemory) {
        match self {
            Self::Peer => debug!("Connection with {peer} closed by the peer"),
            Self::Idle => debug!("Connection with {peer} closed: idle longer than connections.max.idle.ms"),
            Self::Refused => debug!("Connection with {peer} closed: a request could not be served"),
            Self::TooLarge { size, limit } => warn!(
                "Closing connection with {peer}: {}. {}",
                FrameError::Size(*size, *limit),
                remedy_for_size(*size)
            ),
            Self::Stalled if memory.should_warn_about(peer) => {
                warn!("Closing connection with {peer}: its request has stalled, and others wait for memory");
            }
            Self::Stalled => {
                debug!("Connection with {peer} closed: its request has stalled, and others wait for memory");
            }
            Self::Unread => info!(
                "Closing connection with {peer}: memory for responses is low, and the client is not \
                 reading its responses. If the client is healthy, give the node more memory \
                 (ottla.memory.bytes)"
            ),
            Self::HandshakeTimeout => debug!("Connection with {peer} closed: no TLS handshake in time"),
            Self::Unauthenticated => {
                info!("Failed authentication with {peer}: the client has not authenticated in time");
            }
            Self::Handshake(why) => {
                info!("Failed authentication with {peer} (SSL handshake failed): {why}");
            }
            Self::Drained => debug!("Connection with {peer} closed: shutting down"),
            Self::Failed(FrameError::Io(e)) => debug!("Connection with {peer} lost: {e}"),
            Self::Failed(e) => warn!("Closing connection with {peer}: {e}"),
        }
    }
}

/// Returns advice for a request whose length prefix `size` is too large. The first four bytes of another
/// protocol, such as TLS or HTTP, also look like a huge size, and raising the limit would not help then.
fn remedy_for_size(size: i64) -> &'static str {
    let [.., a, b, c, d] = size.to_be_bytes();
    match &[a, b, c, d] {
        [0x16, 0x03, ..] => {
            "The client has begun a TLS handshake, but this listener does not use TLS. Check the client's \
             security.protocol and port"
        }
        b"GET " | b"HEAD" | b"POST" | b"PUT " => {
            "The client has sent an HTTP request, but this listener serves only Kafka's protocol. Check the \
             client's port"
        }
        _ => {
            "For larger requests, raise socket.request.max.bytes and queued.max.request.bytes. In a small \
             container, both are derived from the available memory"
        }
    }
}
