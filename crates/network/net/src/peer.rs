//! Sends requests to other nodes.
//!
//! A [`Peer`] represents one address. It connects when the first request needs it, and reconnects after the
//! connection is lost. Each new connection first negotiates API versions (ApiVersions). Many requests can be
//! in flight, and their responses arrive in order. Responses are validated as strictly as client requests.
//!
//! All connections of a node share one [`Network`]. ADR 0046 has the rules for name resolution, identity
//! checks and timeouts.

mod auth;
mod connect;
mod connection;
mod connections;
mod contact;
mod dns;
mod dns_warning;
mod erased;
mod network;
mod outage;
mod progress_timeout;
mod security;
mod setup;
mod socket;
mod target;
mod versions;
mod wrong_node;

use std::{io, net::SocketAddr, ops::RangeInclusive, sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use ottla_codec::{DecodeError, EncodeError, ErrorCodes, Request, messages::OttlaActAsRequest};
use ottla_metrics::ChannelCounts;
use ottla_types::Backoff;
use tokio::sync::{Mutex, Notify, Semaphore};
use tracing::debug;

pub use auth::{Credentials, SaslAuthenticator};
pub use connections::{Address, Connections};
pub use contact::{LivenessConnection, contact};
pub use erased::{AnyRequest, AnyResponse};
pub use network::{Network, PeerId, PeerState};
pub use outage::Outage;
pub use security::PeerSecurity;
pub use versions::SOURCE_PORT_TAG;

use crate::BufferPool;
use connect::Attempts;
use connection::PeerConnection;
use progress_timeout::ProgressTimeout;
use target::Target;

/// First API key of Ottla's own APIs. ApiVersions lists them only to Ottla.
const PRIVATE_KEYS: i16 = 30_000;
/// A request to a fenced or replaced broker fails after this time without progress, so that the caller can
/// move on to the broker's successor.
const DEPOSED_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum bytes of buffers for large responses that one peer keeps for reuse.
const KEPT_BUFFERS: usize = 4 << 20;

/// Decides whether to read a response, before memory is allocated for it.
pub trait ResponseCheck: std::fmt::Debug + Send + Sync {
    /// True if a response of this API and size should be read. Otherwise it is skipped, and the request fails
    /// with [`PeerError::TooLong`].
    fn admits(&self, key: i16, bytes: usize) -> bool;
}

/// Settings for requests to a peer.
#[derive(Clone, Debug)]
pub struct PeerOptions {
    /// Client id of this node.
    pub client_id: Arc<str>,
    /// How long a request may go without progress before it fails with [`PeerError::TimedOut`] and its
    /// connection is closed. The wait for a connection has the same limit.
    pub request_timeout: Duration,
    /// Timeout for connecting and negotiating versions.
    pub setup_timeout: Duration,
    /// `setup_timeout` doubles after every failure, up to this maximum. `None` means 30 s.
    pub setup_timeout_max: Option<Duration>,
    /// Maximum time without any packet from the peer. After this time, the connection counts as lost.
    pub network_timeout: Duration,
    /// Size of the socket's receive buffer in bytes. `None` lets the kernel adapt the size.
    pub receive_buffer: Option<usize>,
    /// Wait before the next attempt to connect.
    pub backoff: Backoff,
    /// Maximum size of a response in bytes. A longer one closes the connection.
    pub max_response_bytes: usize,
    /// Memory budget for responses, in bytes, which must be at least `max_response_bytes`. A response waits
    /// for its share, and holds it until its last slice is dropped. If this is set, a response that is too
    /// long is skipped instead of closing the connection.
    pub response_memory: Option<Arc<Semaphore>>,
    /// An alternative to `response_memory` for callers that keep the contents of their responses, and
    /// therefore cannot wait for memory to be released.
    pub response_check: Option<Arc<dyn ResponseCheck>>,
    /// Counts the requests and responses.
    pub metrics: Arc<ChannelCounts>,
    /// TLS and SASL settings of the connection.
    pub security: Arc<PeerSecurity>,
    /// The user on whose behalf each connection acts, after this node has authenticated as itself (ADR 0034).
    pub user: Option<Arc<OttlaActAsRequest>>,
    /// An advertised address, and the socket address to connect to instead. This is needed because a
    /// container may be unable to reach its own advertised port.
    pub address_override: Option<Arc<(Address, SocketAddr)>>,
    /// Addresses and states of this process's peers.
    pub network: Arc<Network>,
    /// True if the cluster works without these connections, in which case their failures are not reported.
    pub is_optional: bool,
}

impl Default for PeerOptions {
    fn default() -> Self {
        Self {
            client_id: "ottla".into(),
            request_timeout: Duration::from_secs(30),
            setup_timeout: Duration::from_secs(10),
            setup_timeout_max: None,
            network_timeout: socket::NETWORK_TIMEOUT,
            receive_buffer: None,
            backoff: Backoff::from_millis(50, 1_000),
            max_response_bytes: 100 << 20,
            response_memory: None,
            response_check: None,
            metrics: Arc::default(),
            security: Arc::default(),
            user: None,
            address_override: None,
            network: Arc::default(),
            is_optional: false,
        }
    }
}

/// Reason why a request has no response. The peer may have executed the request, except after
/// [`Connect`](Self::Connect), [`AuthenticationFailed`](Self::AuthenticationFailed),
/// [`WrongNode`](Self::WrongNode), [`Unsupported`](Self::Unsupported) and [`Encode`](Self::Encode).
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The connection could not be established.
    #[error("cannot connect: {0}")]
    Connect(#[source] io::Error),
    /// This node could not authenticate. The peer is alive and refused it, or the node has no valid
    /// credential.
    #[error("the authentication failed: {0}")]
    AuthenticationFailed(String),
    /// A node with another node id or cluster id has answered at this address.
    #[error("a node with another node.id or cluster id answers at {0}")]
    WrongNode(SocketAddr),
    /// The connection was lost or closed.
    #[error("the connection was closed")]
    Disconnected,
    /// The response did not come in time.
    #[error("the request timed out")]
    TimedOut,
    /// This node and the peer have no common version of the API.
    #[error("{}", versions::describe_mismatch(*api, ours, theirs.as_ref()))]
    Unsupported {
        /// Key of the API.
        api: i16,
        /// The versions that this node can send.
        ours: RangeInclusive<i16>,
        /// The versions that the peer has listed. `None` if it lacks the API.
        theirs: Option<RangeInclusive<i16>>,
    },
    /// The response is malformed, too long, or belongs to another request. The connection was closed.
    #[error("the response is malformed: {0}")]
    Corrupt(#[from] DecodeError),
    /// The response has this many bytes, and was skipped. See [`PeerOptions::response_memory`]. The second
    /// field contains its first bytes after the correlation id.
    #[error("the response has {0} bytes, which is too long")]
    TooLong(usize, bytes::Bytes),
    /// The request has a field that its version cannot encode. This is a bug in the caller.
    #[error(transparent)]
    Encode(#[from] EncodeError),
}

/// A node that receives requests. Clones share the connection.
#[derive(Clone)]
pub struct Peer(Arc<PeerShared>);

struct PeerShared {
    target: Arc<Target>,
    options: PeerOptions,
    pool: Arc<BufferPool>,
    /// State of the attempts to connect. The lock is held while connecting, so that only one connection is
    /// made.
    attempts: Arc<Mutex<Attempts>>,
    /// Wakes and fails the requests that are waiting for a connection.
    closed: Notify,
    /// The latest connection.
    connection: parking_lot::Mutex<Option<Arc<PeerConnection>>>,
}

impl std::fmt::Debug for Peer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Peer({})", self.0.target)
    }
}

impl Peer {
    /// Creates a peer for an address. It connects with the first request.
    pub fn new(host: &str, port: u16, options: PeerOptions) -> Self {
        Self::with_pool(None, host, port, options, BufferPool::new(KEPT_BUFFERS))
    }

    /// Creates a peer with a buffer pool that several peers share.
    fn with_pool(
        id: Option<PeerId>,
        host: &str,
        port: u16,
        options: PeerOptions,
        pool: Arc<BufferPool>,
    ) -> Self {
        let target = options.network.target(id, host, port);
        let connection = parking_lot::Mutex::default();
        Self(Arc::new(PeerShared {
            target,
            options,
            pool,
            attempts: Arc::default(),
            closed: Notify::new(),
            connection,
        }))
    }

    /// Returns host and port.
    pub fn address(&self) -> (&str, u16) {
        let (host, port) = &self.0.target.address;
        (host, *port)
    }

    /// True if the SASL handshake has succeeded, but this node is still waiting for its own OAuth token or
    /// Kerberos ticket.
    pub fn waits_for_credential(&self) -> bool {
        Arc::strong_count(&self.0.target.credential_waits) > 1
    }

    /// Sends a request in the highest version within `versions` that both sides support. `request` builds the
    /// request for this version. Returns the version and the response.
    ///
    /// After a failed connection, the call waits until the next attempt is due. Dropping the future does not
    /// cancel the request, which may have been sent.
    ///
    /// # Errors
    /// [`PeerError`] if there is no response.
    pub async fn request<R: Request<Response: ErrorCodes>>(
        &self,
        versions: RangeInclusive<i16>,
        request: impl FnOnce(i16) -> R + Send,
    ) -> Result<(i16, R::Response), PeerError> {
        self.decode::<R>(
            self.exchange(self.0.options.request_timeout, versions, AnyRequest::new(request)).await?,
        )
    }

    /// Same as [`request`](Self::request) with another timeout.
    ///
    /// # Errors
    /// [`PeerError`] if there is no response.
    pub async fn request_within<R: Request<Response: ErrorCodes>>(
        &self,
        limit: Duration,
        versions: RangeInclusive<i16>,
        request: impl FnOnce(i16) -> R + Send,
    ) -> Result<(i16, R::Response), PeerError> {
        self.decode::<R>(self.exchange(limit, versions, AnyRequest::new(request)).await?)
    }

    /// Same as [`request_within`](Self::request_within), for callers that are not generic.
    pub fn exchange<'a>(
        &'a self,
        limit: Duration,
        versions: RangeInclusive<i16>,
        request: AnyRequest<'a>,
    ) -> BoxFuture<'a, Result<AnyResponse, PeerError>> {
        let AnyRequest { key, encode } = request;
        Box::pin(async move {
            let PeerShared { target, options, closed, .. } = &*self.0;
            let connection = match self.open_connection() {
                Some(connection) => connection,
                None => tokio::select! {
                    biased;
                    connection = self.connection().boxed() => connection?,
                    () = closed.notified() => return Err(PeerError::Disconnected),
                    () = self.stalled(limit, None) => return Err(PeerError::TimedOut),
                },
            };
            let version = connection.common_version(key, versions).inspect_err(|_| {
                // This may be the wrong node: a broker may have taken over a controller's address, or vice
                // versa. A missing private API, however, only shows that the peer runs Kafka or another
                // release.
                if key < PRIVATE_KEYS {
                    self.record_suspect_response(&connection);
                }
            })?;
            let encoded = encode(&connection, version, &options.client_id)?;
            let body = tokio::select! {
                biased;
                body = connection.exchange(encoded) => body,
                () = self.stalled(limit, Some(&connection)) => {
                    // Responses come in order, so the responses to later requests would not come either.
                    debug!("{self:?}: no answer to API key {key} in time");
                    connection.close();
                    Err(PeerError::TimedOut)
                }
            };
            let body = body.inspect_err(|error| {
                if !matches!(error, PeerError::TooLong(..)) {
                    target.record_failure(options);
                }
            })?;
            target.record_response();
            Ok(AnyResponse { connection, version, body })
        })
    }

    /// Completes after `limit` without progress, or sooner if the peer is a broker that was fenced or
    /// replaced.
    async fn stalled(&self, limit: Duration, connection: Option<&PeerConnection>) {
        let PeerShared { target, options, .. } = &*self.0;
        let is_deposed =
            || options.network.has_lost_role(target.id, connection.and_then(|connection| connection.epoch));
        let mut transferred = connection.map(|connection| connection.meter.read()).unwrap_or_default();
        let mut timeout = ProgressTimeout::new(limit);
        loop {
            timeout
                .wait(|| connection.map_or(0, |connection| connection.meter.progress(&mut transferred)))
                .await;
            if timeout.is_over() || (timeout.used() >= DEPOSED_TIMEOUT && is_deposed()) {
                return;
            }
        }
    }

    /// Decodes the response to a request of type `R`, and returns it with its version. Also tracks errors
    /// such as `NOT_CONTROLLER`, which suggest that the connection has reached the wrong node.
    ///
    /// # Errors
    /// The response is malformed. The connection is closed then.
    pub fn decode<R: Request<Response: ErrorCodes>>(
        &self,
        response: AnyResponse,
    ) -> Result<(i16, R::Response), PeerError> {
        let AnyResponse { connection, version, body } = response;
        let response = connection.decode::<R>(version, body)?;
        if !connection.is_verified && wrong_node::is_refusal(version, &response) {
            self.record_suspect_response(&connection);
        }
        Ok((version, response))
    }

    /// Reports that the latest response may have come from the wrong node. After 3 s of only such responses,
    /// the connection is replaced.
    pub fn suspect_wrong_node(&self) {
        if let Some(connection) = self.open_connection() {
            self.record_suspect_response(&connection);
        }
    }

    /// Records a response that may have come from the wrong node, and resolves the host name again. If such
    /// responses persist, the next connection tries another address first. Does nothing unless this process
    /// is a node.
    fn record_suspect_response(&self, connection: &PeerConnection) {
        let PeerShared { target, options, .. } = &*self.0;
        if options.network.cluster_id.is_none() {
            return;
        }
        if target.has_host_name() {
            options.network.dns.refresh(&target.address.0);
        }
        if connection.record_refusal() {
            debug!("{self:?}: replacing the connection to {}, which refuses all requests", connection.socket);
            *target.suspect.lock() = Some(connection.socket);
        }
    }

    /// Closes the connection. Requests in flight fail with [`PeerError::Disconnected`], and the next request
    /// connects again.
    pub fn close(&self) {
        self.0.closed.notify_waiters();
        if let Some(connection) = self.0.connection.lock().take() {
            connection.close();
        }
    }

    fn open_connection(&self) -> Option<Arc<PeerConnection>> {
        self.0.connection.lock().clone().filter(|connection| connection.is_open())
    }
}

impl Drop for PeerShared {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.get_mut().take() {
            connection.close();
        }
    }
}

#[cfg(test)]
mod fault_tests;
#[cfg(test)]
mod tests;
