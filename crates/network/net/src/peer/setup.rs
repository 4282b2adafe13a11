//! Establishes one outgoing connection to another node (a peer).
//!
//! A host name can have several addresses, and some of them may be dead, or belong to a different node by
//! now. The addresses are therefore tried in parallel, staggered as in Happy Eyeballs (RFC 8305), and the
//! first one to complete these steps wins:
//!
//! 1. Open the TCP connection.
//! 2. Perform the TLS handshake, if the listener uses TLS.
//! 3. Send ApiVersions, with which the peer can also check that it is the intended node (KIP-1242).
//!
//! Only the winner then authenticates. A bare connection stops after step 2. It is for `contact`, which only
//! needs an idle connection to notice when the peer's process exits.

use std::{
    io::{self, ErrorKind},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::{net::TcpStream, time::sleep};

use super::{
    PeerError, PeerOptions,
    connection::PeerConnection,
    dns::DnsEntry,
    progress_timeout::run_for,
    socket::{NETWORK_TIMEOUT, Socket, set_options},
    target::Target,
};
use crate::BufferPool;

/// Delay after which the next address is tried in parallel.
const STAGGER: Duration = Duration::from_millis(250);
/// Maximum number of addresses in one setup. Further ones are left to the next setup.
const MAX_TRIED: usize = 32;

/// One attempt to connect.
pub(super) struct Setup<'a> {
    target: &'a Target,
    options: &'a PeerOptions,
    pool: Arc<BufferPool>,
    /// Timeout of each stage: the DNS lookup, the handshakes with one address, and authentication.
    limit: Duration,
    /// True if the connection sends nothing except the TLS handshake. Its socket also gets no TCP keepalive
    /// and no TCP user timeout.
    is_connect_only: bool,
}

impl<'a> Setup<'a> {
    pub(super) fn new(
        target: &'a Target,
        options: &'a PeerOptions,
        pool: Arc<BufferPool>,
        limit: Duration,
    ) -> Self {
        Self { target, options, pool, limit, is_connect_only: false }
    }

    /// Connects, checks the peer's identity, negotiates versions, and authenticates.
    pub(super) fn for_requests(self) -> BoxFuture<'a, Result<PeerConnection, PeerError>> {
        Box::pin(async move {
            let mut connection = self.any_address().await?;
            let auth = within(self.limit, connection.authenticate(self.target, self.options)).await;
            auth.unwrap_or_else(|| Err(timed_out("authentication timed out".to_owned())))?;
            Ok(connection)
        })
    }

    /// Connects without sending any Kafka request, so without version negotiation or SASL authentication.
    pub(super) fn connect_only(mut self) -> BoxFuture<'a, Result<PeerConnection, PeerError>> {
        self.is_connect_only = true;
        Box::pin(async move { self.any_address().await })
    }

    /// Connects to the overriding address if there is one, or else to the host's IP address or one of the
    /// addresses of its name.
    async fn any_address(&self) -> Result<PeerConnection, PeerError> {
        let (host, port) = &self.target.address;
        match (self.options.address_override.as_deref(), host.parse()) {
            (Some((own, socket)), _) if *own == self.target.address => self.attempt(*socket).await,
            (_, Ok(ip)) => self.attempt(SocketAddr::new(ip, *port)).await,
            (_, Err(_)) => self.race().await,
        }
    }

    /// Returns the first connection that succeeds. Addresses that a lookup finds in the meantime are tried
    /// too.
    async fn race(&self) -> Result<PeerConnection, PeerError> {
        let dns = &self.options.network.dns;
        let host = &self.target.address.0;
        let dns_entry = dns.find(host, self.limit).await.map_err(PeerError::Connect)?;
        let mut tried = Vec::new();
        let mut attempts = FuturesUnordered::new();
        let mut errors = Vec::new();
        loop {
            let next =
                self.candidates(&dns_entry.borrow()).into_iter().find(|socket| !tried.contains(socket));
            if let Some(socket) = next
                && tried.len() < MAX_TRIED
            {
                tried.push(socket);
                attempts.push(self.attempt(socket));
            }
            tokio::select! {
                biased;
                ended = attempts.next() => match ended {
                    Some(Ok(connection)) => return Ok(connection),
                    Some(Err(error)) => errors.push(error),
                    None => return Err(explain(errors, &dns_entry.borrow())),
                },
                // No attempt has ended yet, perhaps because the peer has moved, so look up its name again.
                // The next iteration tries another address.
                () = sleep(STAGGER) => drop(dns.refresh(host)),
            }
        }
    }

    /// Returns the addresses in the order in which they are tried. An address that seemed to belong to a
    /// different node comes last.
    fn candidates(&self, dns_entry: &DnsEntry) -> Vec<SocketAddr> {
        let mut sockets = dns_entry.addresses.clone();
        sockets.iter_mut().for_each(|socket| socket.set_port(self.target.address.1));
        let suspect = *self.target.suspect.lock();
        if let Some(index) = sockets.iter().position(|socket| Some(*socket) == suspect) {
            sockets.rotate_left(index + 1);
        }
        sockets
    }

    /// Connects to one address. Boxed, because the state of a handshake is large.
    fn attempt(&self, socket: SocketAddr) -> BoxFuture<'_, Result<PeerConnection, PeerError>> {
        let ended = move |connected: Option<_>| connected.unwrap_or_else(|| Err(no_response_error(socket)));
        within(self.limit, self.shake_hands(socket)).map(ended).boxed()
    }

    /// Opens the TCP connection, performs the TLS handshake if needed, and negotiates versions unless the
    /// connection is bare.
    async fn shake_hands(&self, address: SocketAddr) -> Result<PeerConnection, PeerError> {
        let Self { target, options, .. } = self;
        // Unlike `self.limit`, this timeout does not grow after failures. TCP retransmits at increasing
        // intervals, so one long attempt would notice later than a new one that the network has recovered.
        let limit = options.setup_timeout.min(NETWORK_TIMEOUT);
        let stream =
            within(limit, TcpStream::connect(address)).await.ok_or_else(|| no_response_error(address))?;
        let stream = stream.map_err(PeerError::Connect)?;
        if !self.is_connect_only {
            set_options(&stream, options).map_err(PeerError::Connect)?;
        }
        let socket = Socket::new(stream);
        let meter = socket.meter();
        let stream = options.security.protect(socket, &target.address.0).await.map_err(PeerError::Connect)?;
        let mut connection =
            PeerConnection::start(target, address, stream, meter, options, self.pool.clone());
        if !self.is_connect_only {
            connection.negotiate_versions(target, options).await?;
        }
        Ok(connection)
    }
}

/// Returns the result of `work`, or `None` after `limit`, not counting periods in which this process was
/// paused.
async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        result = work => Some(result),
        () = run_for(limit) => None,
    }
}

fn timed_out(text: String) -> PeerError {
    PeerError::Connect(io::Error::new(ErrorKind::TimedOut, text))
}

fn no_response_error(socket: SocketAddr) -> PeerError {
    timed_out(format!("timed out without an answer from {socket}"))
}

/// Returns the most informative error. A refused connection suggests that the peer's process has exited, so
/// it is reported only if no other address failed in a less conclusive way.
fn explain(errors: Vec<PeerError>, dns_entry: &DnsEntry) -> PeerError {
    let weight = |error: &PeerError| match error {
        PeerError::Connect(error) => match error.raw_os_error() {
            // This machine lacks IPv6 or IPv4.
            Some(libc::EAFNOSUPPORT | libc::EADDRNOTAVAIL | libc::ENETUNREACH) => 0,
            Some(libc::ECONNREFUSED) => 1,
            _ => 2,
        },
        _ => 3,
    };
    match (errors.into_iter().max_by_key(weight), &dns_entry.error) {
        (Some(PeerError::Connect(error)), Some(lookup)) => {
            let text = format!("{error}, at the last known address ({lookup})");
            PeerError::Connect(io::Error::new(error.kind(), text))
        }
        (error, _) => error.unwrap_or_else(|| PeerError::Connect(ErrorKind::NotFound.into())),
    }
}
