//! A connection to another node that is used only to detect whether the node's process is alive.
//!
//! When a process exits, its kernel closes all its sockets at once. Controllers and brokers therefore keep an
//! idle connection to each broker (see `ottla-membership`), so that they notice a killed broker long before
//! its session expires:
//!
//! 1. [`contact`] opens the connection.
//! 2. [`LivenessConnection::lost`] waits until it ends.
//! 3. [`LivenessConnection::was_closed_by_peer`] then distinguishes an orderly close from a reset, which a
//!    firewall could have caused while the process is still running.
//!
//! An open connection does not show that the process still serves requests. For that,
//! [`LivenessConnection::probe`] sends one.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use futures::FutureExt;
use tokio::time::sleep_until;

use super::{PeerError, PeerId, PeerOptions, connection::PeerConnection, setup::Setup, target::Target};
use crate::BufferPool;

/// Longest response to a probe that is read, in bytes. Kafka 4.4 answers with less than 1 KiB.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// Connects to an address to find out whether a process is listening there. Sends nothing except the TLS
/// handshake. `within` limits the DNS lookup, and the attempt at each IP address. Without an `id`, a failure
/// is not reported to the operator.
///
/// # Errors
/// The error of the operating system or of TLS, or `TimedOut`. `ConnectionReset` means that the peer accepted
/// and closed the connection at once. This happens while the peer's process ends.
pub async fn contact(
    id: Option<PeerId>,
    host: &str,
    port: u16,
    within: Duration,
    options: &PeerOptions,
) -> io::Result<LivenessConnection> {
    // Failures of an optional connection are not reported to the operator.
    let is_optional = options.is_optional || id.is_none();
    let options = PeerOptions {
        max_response_bytes: MAX_RESPONSE_BYTES,
        setup_timeout: within,
        is_optional,
        ..options.clone()
    };
    let target = match id {
        Some(_) => options.network.target(id, host, port),
        None => Target::new(None, (host.into(), port)),
    };
    let connected = Setup::new(&target, &options, BufferPool::new(0), within).connect_only().await;
    let connection =
        connected.inspect_err(|_| target.record_failure(&options)).map_err(|error| match error {
            PeerError::Connect(error) => error,
            other => io::Error::other(other.to_string()),
        })?;
    let checks_identity = id.is_some() && options.network.cluster_id.is_some();
    let needs_handshake = checks_identity || options.security.auth.is_some();
    Ok(LivenessConnection { connection, target, options, needs_handshake })
}

/// An idle connection. It lasts as long as the other node's process.
pub struct LivenessConnection {
    connection: PeerConnection,
    target: Arc<Target>,
    options: PeerOptions,
    /// True while the peer's identity must still be checked, or this node must still authenticate. The first
    /// probe then does both, because before authentication, Kafka answers only one ApiVersions request.
    needs_handshake: bool,
}

impl LivenessConnection {
    /// Returns the address that was reached.
    pub fn socket(&self) -> SocketAddr {
        self.connection.socket
    }

    /// Completes when the other node closes the connection, or sends unsolicited data.
    pub async fn lost(&self) {
        self.connection.lost().await;
    }

    /// True if the other machine has closed the connection in an orderly way. A firewall would reset it
    /// instead.
    pub fn was_closed_by_peer(&self) -> bool {
        self.connection.meter.was_closed_gracefully()
    }

    /// Completes when the connection should be replaced, because the other node limits its lifetime
    /// (KIP-368).
    pub async fn expired(&self) {
        match self.connection.renewal() {
            Some(at) => sleep_until(at).await,
            None => std::future::pending().await,
        }
    }

    /// Sends a small request and waits for the response, which shows that the other process is alive and
    /// serving requests. The request is ApiVersions version 0, which every Kafka broker answers. If
    /// necessary, the first call checks the node's identity and authenticates instead. A caller that drops
    /// the future must also drop the connection.
    ///
    /// # Errors
    /// [`PeerError`] if there is no response. [`PeerError::AuthenticationFailed`] means that the other node
    /// is alive, but rejects this node's credentials.
    pub async fn probe(&mut self) -> Result<(), PeerError> {
        self.send_probe().boxed().await.inspect_err(|_| self.target.record_failure(&self.options))?;
        self.target.record_response();
        Ok(())
    }

    async fn send_probe(&mut self) -> Result<(), PeerError> {
        if !self.needs_handshake {
            return self.connection.probe(&self.options.client_id).await;
        }
        self.connection.negotiate_versions(&self.target, &self.options).await?;
        self.connection.authenticate(&self.target, &self.options).await?;
        self.needs_handshake = false;
        Ok(())
    }
}
