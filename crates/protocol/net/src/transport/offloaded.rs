//! Connections whose responses the kernel encrypts (kTLS, ADR 0023).

use std::io;

use rustls::ContentType;
use tokio::{io::Interest, net::TcpStream};
use tracing::info;

use super::{
    Transport, WriteLimits,
    encrypted::Encrypted,
    kernel::{self, Support},
};
use crate::{
    Part,
    tls::{offload::KEY_UPDATE, session::OVERHEAD},
};

/// The alert that ends a connection without an error.
const CLOSE_NOTIFY: [u8; 2] = [1, 0];

impl Encrypted {
    /// True if the kernel encrypts all bytes that are written to the socket.
    pub(super) fn is_offloaded(&self) -> bool {
        self.session.lock().offload().is_some()
    }

    /// Lets the kernel encrypt from now on, if it can. All encrypted bytes must have been sent.
    ///
    /// # Errors
    /// The kernel refuses the key. The connection is then lost.
    pub(super) fn offload(&self, stream: &TcpStream) -> io::Result<()> {
        let mut session = self.session.lock();
        let Some(suite) = session.suite_to_hand_over() else { return Ok(()) };
        let support = self.kernel.get_or_init(|| match kernel::support(suite) {
            support if support != Support::Missing && kernel::attach(stream).is_ok() => support,
            _ => Support::Missing,
        });
        if *support == Support::Missing {
            Ok(())
        } else {
            session.hand_over(|key| kernel::set_key(stream, &key))
        }
    }
}

impl Transport {
    /// Gives the kernel a new key before these parts, if the old one is used up or the client has asked for
    /// one.
    ///
    /// # Errors
    /// The kernel cannot change keys. The connection then ends, and the client opens a new one.
    pub(super) async fn renew_key(
        &self,
        encrypted: &Encrypted,
        parts: &[Part],
        limits: WriteLimits<'_>,
    ) -> io::Result<()> {
        let bytes = parts.iter().map(|part| (part.len() + OVERHEAD) as u64).sum();
        let spent = encrypted.session.lock().offload().map(|offload| offload.spend(bytes));
        let Some(key) = spent.ok_or(io::ErrorKind::ConnectionAborted)?.map_err(io::Error::other)? else {
            return Ok(());
        };
        if encrypted.kernel.get() != Some(&Support::NewKeys) {
            info!(
                "Closing a connection that needs a new TLS key, because kTLS can change keys only since Linux 6.14"
            );
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        let announce = || kernel::send_message(&self.stream, ContentType::Handshake, &KEY_UPDATE);
        loop {
            match self.stream.try_io(Interest::WRITABLE, announce) {
                Ok(()) => break,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => self.writable(limits).await?,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        // The client now expects the new key, so it could not read a last message with the old one.
        kernel::set_key(&self.stream, &key).inspect_err(|_| encrypted.session.lock().fail())
    }

    /// Tells the client that the connection ends. Does not wait if the client reads nothing.
    pub(super) fn close_offloaded(&self) {
        let _ = kernel::send_message(&self.stream, ContentType::Alert, &CLOSE_NOTIFY);
    }
}
