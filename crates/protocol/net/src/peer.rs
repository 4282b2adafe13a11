//! Sends requests to other nodes.
//!
//! A [`Peer`] stands for one address. It connects when the first request needs it, and again after the
//! connection was lost. Each new connection first agrees on versions (ApiVersions). Many requests can be in
//! flight, and their responses come in order. Responses are checked as strictly as requests of clients.

mod connections;
mod contact;
mod erased;
mod link;
mod login;
mod security;

use std::{io, net::SocketAddr, ops::RangeInclusive, sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use ottla_codec::{DecodeError, EncodeError, Request, messages::OttlaActAsRequest};
use ottla_metrics::Channel;
use ottla_types::Backoff;
use rustix::net::sockopt;
use tokio::{
    net::TcpStream,
    sync::Mutex,
    time::{Instant, sleep_until, timeout, timeout_at},
};
use tracing::debug;

pub use connections::{Address, Connections};
pub use contact::{Contact, contact};
pub use erased::{AnyRequest, AnyResponse};
pub use login::{Credentials, Login};
pub use security::PeerSecurity;

use crate::BufferPool;
use link::Link;

/// First API key of Ottla's own APIs. ApiVersions does not list them.
const PRIVATE_KEYS: i16 = 30_000;
/// Maximum time without any packet from another node. Its operating system answers even if its process is
/// busy. After this time, the connection counts as lost.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum bytes of buffers for large responses that one peer keeps for reuse.
const KEPT_BUFFERS: usize = 4 << 20;

/// Settings for requests to a peer.
#[derive(Clone, Debug)]
pub struct PeerOptions {
    /// Client id of this node.
    pub client_id: Arc<str>,
    /// Timeout of a request, including the time to connect. After this time, the request fails with
    /// [`PeerError::TimedOut`] and its connection is closed.
    pub request_timeout: Duration,
    /// Timeout for connecting and agreeing on versions.
    pub setup_timeout: Duration,
    /// That timeout doubles after every failure, up to this time. `None` if it does not grow.
    pub setup_timeout_max: Option<Duration>,
    /// Size of the socket's receive buffer in bytes. `None` lets the kernel adapt the size.
    pub receive_buffer: Option<usize>,
    /// Wait before the next attempt to connect.
    pub backoff: Backoff,
    /// Maximum size of a response in bytes. A longer one closes the connection.
    pub max_response_bytes: usize,
    /// Counts the requests and responses.
    pub metrics: Arc<Channel>,
    /// Protection of the connection.
    pub security: Arc<PeerSecurity>,
    /// The user whom each connection acts for, after this node's own login (ADR 0034).
    pub user: Option<Arc<OttlaActAsRequest>>,
    /// An advertised address with the socket to use for it. A container may not reach its own advertised
    /// port.
    pub shortcut: Option<Arc<(Address, SocketAddr)>>,
}

impl Default for PeerOptions {
    fn default() -> Self {
        Self {
            client_id: "ottla".into(),
            request_timeout: Duration::from_secs(30),
            setup_timeout: Duration::from_secs(10),
            setup_timeout_max: None,
            receive_buffer: None,
            backoff: Backoff::from_millis(50, 1_000),
            max_response_bytes: 100 << 20,
            metrics: Arc::default(),
            security: Arc::default(),
            user: None,
            shortcut: None,
        }
    }
}

/// Reason why a request has no response. The peer may have executed the request, except after
/// [`Connect`](Self::Connect), [`Refused`](Self::Refused), [`Unsupported`](Self::Unsupported) and
/// [`Encode`](Self::Encode).
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The connection could not be established.
    #[error("cannot connect: {0}")]
    Connect(#[source] io::Error),
    /// This node could not authenticate. The peer is alive and refused it, or the node has no valid
    /// credential.
    #[error("the authentication failed: {0}")]
    Refused(String),
    /// The connection was lost or closed.
    #[error("the connection was closed")]
    Disconnected,
    /// The response did not come in time.
    #[error("the request timed out")]
    TimedOut,
    /// This node and the peer have no common version of the API.
    #[error("the peer supports no version of API key {api} that this node supports")]
    Unsupported {
        /// Key of the API.
        api: i16,
    },
    /// The response is malformed, too long, or belongs to another request. The connection was closed.
    #[error("the answer is malformed: {0}")]
    Corrupt(#[from] DecodeError),
    /// The request has a field that its version cannot encode. This is a bug in the caller.
    #[error(transparent)]
    Encode(#[from] EncodeError),
}

/// A node that receives requests. Clones share the connection.
#[derive(Clone)]
pub struct Peer(Arc<Inner>);

struct Inner {
    host: Box<str>,
    port: u16,
    options: PeerOptions,
    pool: Arc<BufferPool>,
    /// State of the attempts to connect. The lock is held while connecting, so that only one connection is
    /// made.
    state: Mutex<Attempts>,
    /// The latest connection.
    link: parking_lot::Mutex<Option<Arc<Link>>>,
}

#[derive(Default)]
struct Attempts {
    failed: u32,
    not_before: Option<Instant>,
}

impl std::fmt::Debug for Peer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Peer({}:{})", self.0.host, self.0.port)
    }
}

impl Peer {
    /// Creates a peer for an address. It connects with the first request.
    pub fn new(host: &str, port: u16, options: PeerOptions) -> Self {
        Self::with_pool(host, port, options, BufferPool::new(KEPT_BUFFERS))
    }

    /// Same as [`new`](Self::new), with a buffer pool that several peers share.
    pub fn with_pool(host: &str, port: u16, options: PeerOptions, pool: Arc<BufferPool>) -> Self {
        let state = Mutex::default();
        let link = parking_lot::Mutex::default();
        Self(Arc::new(Inner { host: host.into(), port, options, pool, state, link }))
    }

    /// Returns host and port.
    pub fn address(&self) -> (&str, u16) {
        (&self.0.host, self.0.port)
    }

    /// Sends a request in the highest version within `versions` that both sides support. `request` builds the
    /// request for this version. Returns the version and the response.
    ///
    /// After a failed connection, the call waits until the next attempt is due. Dropping the future does not
    /// cancel the request, which may have been sent.
    ///
    /// # Errors
    /// [`PeerError`] if there is no response.
    pub async fn ask<R: Request>(
        &self,
        versions: RangeInclusive<i16>,
        request: impl FnOnce(i16) -> R + Send,
    ) -> Result<(i16, R::Response), PeerError> {
        self.exchange(self.0.options.request_timeout, versions, AnyRequest::new(request)).await?.decode::<R>()
    }

    /// Same as [`ask`](Self::ask) with another timeout, for large requests.
    ///
    /// # Errors
    /// [`PeerError`] if there is no response.
    pub async fn ask_within<R: Request>(
        &self,
        limit: Duration,
        versions: RangeInclusive<i16>,
        request: impl FnOnce(i16) -> R + Send,
    ) -> Result<(i16, R::Response), PeerError> {
        self.exchange(limit, versions, AnyRequest::new(request)).await?.decode::<R>()
    }

    /// Same as [`ask_within`](Self::ask_within), for callers that are not generic.
    pub fn exchange<'a>(
        &'a self,
        limit: Duration,
        versions: RangeInclusive<i16>,
        request: AnyRequest<'a>,
    ) -> BoxFuture<'a, Result<AnyResponse, PeerError>> {
        let AnyRequest { key, encode } = request;
        Box::pin(async move {
            let deadline = Instant::now() + limit;
            let link = match self.open_link() {
                Some(link) => link,
                // The state of a handshake is large, so only a new connection allocates it.
                None => {
                    timeout_at(deadline, self.link().boxed()).await.unwrap_or(Err(PeerError::TimedOut))?
                }
            };
            let version = link.version(key, &versions).ok_or(PeerError::Unsupported { api: key })?;
            let encoded = encode(&link, version, &self.0.options.client_id)?;
            let body = timeout_at(deadline, link.exchange(encoded)).await.unwrap_or_else(|_| {
                // Responses come in order, so the responses to later requests would not come either.
                debug!("{self:?}: no answer to API key {key} in time");
                link.close();
                Err(PeerError::TimedOut)
            })?;
            Ok(AnyResponse { link, version, body })
        })
    }

    /// Closes the connection. Requests in flight fail with [`PeerError::Disconnected`], and the next request
    /// connects again.
    pub fn close(&self) {
        if let Some(link) = self.0.link.lock().take() {
            link.close();
        }
    }

    fn open_link(&self) -> Option<Arc<Link>> {
        self.0.link.lock().clone().filter(|link| link.is_open())
    }

    async fn link(&self) -> Result<Arc<Link>, PeerError> {
        let mut attempts = self.0.state.lock().await;
        // Another caller may have connected meanwhile.
        if let Some(link) = self.open_link() {
            return Ok(link);
        }
        if let Some(until) = attempts.not_before {
            sleep_until(until).await;
        }
        match self.connect(attempts.failed).await {
            Ok(link) => {
                *attempts = Attempts::default();
                let mut current = self.0.link.lock();
                if let Some(before) = current.replace(link.clone()) {
                    link.replaces(before);
                }
                Ok(link)
            }
            Err(error) => {
                let wait = self.0.options.backoff.wait(attempts.failed);
                attempts.failed = attempts.failed.saturating_add(1);
                attempts.not_before = Some(Instant::now() + wait);
                Err(error)
            }
        }
    }

    /// Makes a new connection. `failed` counts the failures since the last success.
    async fn connect(&self, failed: u32) -> Result<Arc<Link>, PeerError> {
        let Inner { host, port, options, pool, .. } = &*self.0;
        let doubled = options.setup_timeout.saturating_mul(1 << failed.min(16));
        let limit = options.setup_timeout_max.map_or(options.setup_timeout, |most| doubled.min(most));
        let made = timeout(limit, async {
            let stream = match options.shortcut.as_deref() {
                Some(((own, at), socket)) if **own == **host && at == port => {
                    TcpStream::connect(socket).await
                }
                _ => TcpStream::connect((&**host, *port)).await,
            };
            let stream = stream.map_err(PeerError::Connect)?;
            set_options(&stream, options).map_err(PeerError::Connect)?;
            let stream = options.security.protect(stream, host).await.map_err(PeerError::Connect)?;
            Link::open((host, *port), stream, options, pool.clone()).await
        });
        let too_long = || PeerError::Connect(io::ErrorKind::TimedOut.into());
        let made = made.await.unwrap_or_else(|_| Err(too_long()));
        match &made {
            Ok(_) => options.security.succeeded(),
            Err(PeerError::Refused(why)) => {
                options
                    .security
                    .log(format!("Connection to {host}:{port} failed authentication due to: {why}"));
            }
            Err(_) => {}
        }
        made
    }
}

fn set_options(stream: &TcpStream, options: &PeerOptions) -> io::Result<()> {
    stream.set_nodelay(true)?;
    if let Some(bytes) = options.receive_buffer {
        sockopt::set_socket_recv_buffer_size(stream, bytes)?;
    }
    set_network_timeout(stream)
}

/// Treats a connection as lost after [`NETWORK_TIMEOUT`] without any packet from the peer. By default, TCP
/// doubles the wait between its retries. After a long failure, it would notice the repaired network late.
fn set_network_timeout(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_tcp_user_timeout(stream, u32::try_from(NETWORK_TIMEOUT.as_millis()).unwrap_or(u32::MAX))?;
    sockopt::set_tcp_keepidle(stream, NETWORK_TIMEOUT / 2)?;
    sockopt::set_tcp_keepintvl(stream, NETWORK_TIMEOUT / 4)?;
    sockopt::set_socket_keepalive(stream, true)?;
    Ok(())
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Some(link) = self.link.get_mut().take() {
            link.close();
        }
    }
}

#[cfg(test)]
mod tests;
