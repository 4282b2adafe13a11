//! The server side of the TLS handshake, which a listener runs for each new connection, under a timeout.
//!
//! The client is not authenticated yet, so the resources that it can consume are limited:
//!
//! - Memory: a client that leaves a handshake message unfinished forces the server to buffer it. Beyond
//!   [`UNRESERVED_MAX`] bytes, the handshake must therefore reserve the memory from a budget that all
//!   handshakes share. It is aborted if that budget is exhausted, or if more than half of it is in use and
//!   the reservation is older than `SLOW_AFTER`.
//! - CPU time: if the listener asks for client certificates, a semaphore limits how many handshakes compute
//!   at a time.
//! - Wakeups: the socket's low-water mark (`SO_RCVLOWAT`) is set to the bytes that the current TLS record
//!   lacks.

use std::{io, sync::Arc};

use futures::future::OptionFuture;
use parking_lot::Mutex;
use rustls::ServerConfig;
use tokio::{
    net::TcpStream,
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};

use super::{
    Transport,
    encrypted::{Encrypted, receive},
    threshold::ReceiveLowWaterMark,
};
use crate::{
    blocking::block_in_place_if, frame_reader::SLOW_AFTER, memory::RequestMemory, tls::session::TlsSession,
};

/// Number of bytes of an incomplete message that may be buffered without reserving handshake memory. Typical
/// certificate chains are shorter, so an attacker who exhausts that memory cannot lock out ordinary clients.
const UNRESERVED_MAX: usize = 8 << 10;

/// The memory that a handshake has reserved for an incomplete message, and the time of its first reservation.
type HandshakeReservation = Option<(OwnedSemaphorePermit, Instant)>;

impl Transport {
    /// Performs the TLS handshake with a client. Returns the connection and the client's certificate.
    ///
    /// Verifying a forged certificate chain can take milliseconds. If `permits` is given, each step therefore
    /// acquires a permit from it and runs off the worker thread.
    ///
    /// # Errors
    /// The client disconnected, did not speak TLS, or the negotiation failed. The client is sent an alert
    /// with the reason.
    pub(crate) async fn accept(
        stream: TcpStream,
        config: Arc<ServerConfig>,
        memory: &RequestMemory,
        permits: Option<&Semaphore>,
    ) -> io::Result<(Self, Option<Vec<u8>>)> {
        // Wait for the first byte, so that a silent client costs only its socket. This uses `peek` because
        // Tokio assumes that a new socket is readable.
        stream.peek(&mut [0]).await?;
        let mut session = TlsSession::new(config)?;
        let mut reservation = None;
        let threshold = ReceiveLowWaterMark::default();
        while session.is_handshaking() {
            grow_reservation(&mut reservation, session.incomplete(), memory)?;
            match reservation {
                None => stream.readable().await?,
                // Wake up regularly, so that a slow client loses its reservation when memory is low.
                Some(_) => match timeout(SLOW_AFTER, stream.readable()).await {
                    Ok(readable) => readable?,
                    Err(_) => continue,
                },
            }
            let permit = OptionFuture::from(permits.map(Semaphore::acquire)).await;
            let step =
                block_in_place_if(permit.is_some(), || receive(&stream, &mut session, &memory.pool, &mut []));
            drop(permit);
            let received = match step {
                Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                    continue;
                }
                received => received,
            };
            // After an error, this sends the alert to the client.
            let sent = send_all(&stream, &session.take_outgoing()).await;
            if received?.is_none() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            sent?;
            // With this threshold, a client that sends byte by byte wakes the worker only once per TLS
            // record.
            threshold.set_exactly(&stream, session.missing())?;
        }
        let certificate = session.certificate().map(<[u8]>::to_vec);
        let session = Mutex::new(session);
        let pool = memory.pool.clone();
        let encrypted = Encrypted { session, pool, threshold };
        Ok((Self { stream: stream.into(), encrypted: Some(Box::new(encrypted)) }, certificate))
    }
}

/// Grows the memory reservation of a handshake to `bytes` bytes.
///
/// # Errors
/// The handshake memory is exhausted, or it is running low and this handshake is slow.
fn grow_reservation(
    reservation: &mut HandshakeReservation,
    bytes: usize,
    memory: &RequestMemory,
) -> io::Result<()> {
    let low = || io::Error::other("memory for TLS handshakes is low: raise queued.max.request.bytes");
    let reserve = |bytes| memory.try_reserve_handshake(bytes).ok_or_else(low);
    match reservation {
        None if bytes > UNRESERVED_MAX => *reservation = Some((reserve(bytes)?, Instant::now())),
        None => {}
        Some((_, since)) if since.elapsed() >= SLOW_AFTER && memory.is_scarce_for_handshakes() => {
            return Err(low());
        }
        Some((permit, _)) => permit.merge(reserve(bytes.saturating_sub(permit.num_permits()))?),
    }
    Ok(())
}

/// Writes all bytes. The caller is responsible for the timeout.
async fn send_all(stream: &TcpStream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        stream.writable().await?;
        match stream.try_write(bytes) {
            Ok(sent) => bytes = &bytes[sent..],
            Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}
