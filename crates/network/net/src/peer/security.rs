//! TLS and SASL for connections to other nodes.

use std::{io, sync::Arc};

use ottla_config::SaslCredentials;
use ottla_types::{WarnOnce, warn_once};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{SaslAuthenticator, socket::Socket};
use crate::Tls;

/// Number of bytes that one system call can read. rustls alone reads only 4 KiB, which is slow for followers.
/// Each connection keeps this buffer even while idle, so a larger one would cost more than it saves.
const READ_BUFFER: usize = 64 << 10;

/// TLS and SASL settings for outgoing connections, which depend on the other node's listener. The default is
/// plaintext.
#[derive(Debug, Default)]
pub struct PeerSecurity {
    /// TLS settings. `None` for plaintext.
    tls: Option<Arc<Tls>>,
    /// This node's SASL credentials. `None` if the listener does not use SASL.
    pub(super) auth: Option<SaslAuthenticator>,
    /// Problems that were logged since the last success. They are not logged again.
    pub(super) logged: WarnOnce,
}

impl PeerSecurity {
    /// Creates the settings for a listener.
    pub fn new(tls: Option<Arc<Tls>>, auth: Option<SaslAuthenticator>) -> Self {
        Self { tls, auth, logged: WarnOnce::default() }
    }

    /// Replaces the credentials for new connections. Has no effect if the listener does not use SASL.
    pub fn authenticate_with(&self, settings: &Arc<SaslCredentials>) {
        if let Some(auth) = &self.auth {
            auth.replace(settings);
        }
    }

    /// Reloads changed key stores and trust stores for new connections, which does blocking I/O. If the new
    /// files are unusable, the old ones stay in use.
    pub fn reload_files(&self) {
        if let Some(Err(error)) = self.tls.as_ref().map(|tls| tls.update(tls.config())) {
            self.log(format!("Cannot reload a changed TLS file: {}", error.problem()));
        }
    }

    /// Performs the TLS handshake on a new TCP connection to `host`, if TLS is configured.
    ///
    /// # Errors
    /// The other node does not accept this one, or its certificate is not trusted.
    pub(super) async fn protect(&self, stream: Socket, host: &str) -> io::Result<Stream> {
        let Some(tls) = &self.tls else { return Ok(Box::new(stream)) };
        match connect(tls, stream, host).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => {
                // Other errors mean that the node is shutting down or unreachable, which is reported
                // elsewhere.
                if error.kind() == io::ErrorKind::InvalidData {
                    self.log(format!("SSL handshake with {host} failed: {error}"));
                }
                Err(error)
            }
        }
    }

    /// Forgets the logged problems, because a connection is ready for requests.
    pub(super) fn reset_warnings(&self) {
        self.logged.resolve();
    }

    /// Logs a problem once, until a connection succeeds.
    pub(super) fn log(&self, problem: String) {
        warn_once!(self.logged, "{problem}");
    }
}

/// Performs the TLS handshake with a server.
async fn connect<S>(tls: &Tls, stream: S, host: &str) -> io::Result<TlsStream<BufReader<S>>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let stream = BufReader::with_capacity(READ_BUFFER, stream);
    TlsConnector::from(tls.client()).connect(name, stream).await
}

/// A connection, with or without TLS.
pub(super) type Stream = Box<dyn Duplex>;

/// Reads and writes.
pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Duplex for T {}

#[cfg(test)]
mod tests {
    use std::{
        pin::Pin,
        sync::atomic::{AtomicUsize, Ordering},
        task::{Context, Poll},
    };

    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadBuf};
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::tls::tests::{config, tls};

    /// A stream that counts the reads.
    struct Counted(DuplexStream, Arc<AtomicUsize>);

    impl AsyncRead for Counted {
        fn poll_read(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            self.1.fetch_add(1, Ordering::Relaxed);
            Pin::new(&mut self.0).poll_read(context, buffer)
        }
    }

    impl AsyncWrite for Counted {
        fn poll_write(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            Pin::new(&mut self.0).poll_write(context, bytes)
        }

        fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_flush(context)
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_shutdown(context)
        }
    }

    #[tokio::test]
    async fn reads_many_tls_records_at_once() {
        let (near, far) = tokio::io::duplex(2 << 20);
        let reads = Arc::new(AtomicUsize::new(0));
        let tls = tls(config("server.pem"));
        let acceptor = TlsAcceptor::from(tls.server().expect("it accepts"));
        let (client, server) =
            tokio::join!(connect(&tls, Counted(near, reads.clone()), "localhost"), acceptor.accept(far));
        let mut client = client.expect("trusted");
        let mut server = server.expect("accepted");
        let data = vec![7; 1 << 20];
        server.write_all(&data).await.expect("sent");
        server.flush().await.expect("sent");
        let before = reads.load(Ordering::Relaxed);
        let mut received = vec![0; data.len()];
        client.read_exact(&mut received).await.expect("received");
        assert!(received == data);
        let reads = reads.load(Ordering::Relaxed) - before;
        assert!(reads <= 20, "{reads} reads for 1 MiB");
    }
}
