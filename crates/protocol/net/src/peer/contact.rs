//! A connection to another node that shows whether the node is alive.

use std::{io, sync::Arc, time::Duration};

use tokio::{
    net::TcpStream,
    time::{sleep_until, timeout},
};

use super::{PeerError, PeerOptions, PeerSecurity, link::Link};
use crate::BufferPool;

/// Longest response to a probe that is read, in bytes. Kafka 4.4 answers with less than 1 KiB.
const MAX_ANSWER: usize = 64 << 10;

/// Connects to an address to learn whether a process listens there. Sends nothing but the handshake of TLS.
///
/// # Errors
/// The error of the operating system or of TLS, or `TimedOut`. `ConnectionReset` means that the peer accepted
/// and closed the connection at once. This happens while the peer's process ends.
pub async fn contact(
    host: &str,
    port: u16,
    within: Duration,
    security: &Arc<PeerSecurity>,
) -> io::Result<Contact> {
    let connecting = async {
        let stream = TcpStream::connect((host, port)).await?;
        let stream = security.protect(stream, host).await?;
        let security = security.clone();
        let options = PeerOptions { max_response_bytes: MAX_ANSWER, security, ..PeerOptions::default() };
        let link = Link::start((host, port), stream, &options, BufferPool::new(0));
        Ok(Contact { link, needs_login: options.security.login.is_some(), options })
    };
    timeout(within, connecting).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// An idle connection. It lasts as long as the other node's process.
pub struct Contact {
    link: Link,
    options: PeerOptions,
    /// True until this node has authenticated. Before that, Kafka answers only one probe.
    needs_login: bool,
}

impl Contact {
    /// Returns when the other node has closed the connection, or has sent something that was not asked for.
    pub async fn lost(&self) {
        self.link.lost().await;
    }

    /// Returns when the connection should be replaced, because the other node limits its lifetime (KIP-368).
    pub async fn expired(&self) {
        match self.link.renewal() {
            Some(at) => sleep_until(at).await,
            None => std::future::pending().await,
        }
    }

    /// Sends a small request and returns when it is answered. A response shows that the other process is
    /// alive and serves requests. The request is ApiVersions version 0, which every Kafka broker answers. If
    /// the other node wants a login, the first call sends the login instead. A caller that drops the future
    /// must drop the connection, too.
    ///
    /// # Errors
    /// [`PeerError`] if there is no response. After [`PeerError::Refused`], the other node is alive, but does
    /// not accept this node's login.
    pub async fn probe(&mut self) -> Result<(), PeerError> {
        if self.needs_login {
            self.link.prepare(&self.options).await?;
            self.needs_login = false;
            return Ok(());
        }
        self.link.probe(&self.options.client_id).await
    }
}
