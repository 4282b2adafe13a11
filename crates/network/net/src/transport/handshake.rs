//! The TLS handshake with a client, which has not proved anything yet.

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
    threshold::Threshold,
};
use crate::{
    blocking::block_in_place_if, frame_reader::SLOW_AFTER, memory::Memory, tls::session::TlsSession,
};

/// Number of bytes of an unfinished message that need no share of the memory for handshakes. Usual chains of
/// certificates are shorter, so an attack cannot keep their clients out.
const FREE: usize = 8 << 10;

/// Memory that a handshake holds for an unfinished message, and the time at which it first needed some.
type Held = Option<(OwnedSemaphorePermit, Instant)>;

impl Transport {
    /// Performs the TLS handshake with a client. Returns the connection and the client's certificate.
    ///
    /// A forged chain of certificates takes milliseconds. So with `turns`, each step takes a permit, and
    /// leaves the worker.
    ///
    /// # Errors
    /// The client left, sent no TLS, or could not agree with this node. It gets a message about the reason.
    pub(crate) async fn accept(
        stream: TcpStream,
        config: Arc<ServerConfig>,
        memory: &Memory,
        turns: Option<&Semaphore>,
    ) -> io::Result<(Self, Option<Vec<u8>>)> {
        // Until the first bytes arrive, a silent client costs only its socket.
        // tokio takes a new socket for readable, so this looks for a byte.
        stream.peek(&mut [0]).await?;
        let mut session = TlsSession::new(config)?;
        let mut held = None;
        let threshold = Threshold::default();
        while session.is_handshaking() {
            hold(&mut held, session.incomplete(), memory)?;
            match held {
                None => stream.readable().await?,
                Some(_) => match timeout(SLOW_AFTER, stream.readable()).await {
                    Ok(readable) => readable?,
                    Err(_) => continue,
                },
            }
            let turn = OptionFuture::from(turns.map(Semaphore::acquire)).await;
            let step =
                block_in_place_if(turn.is_some(), || receive(&stream, &mut session, &memory.pool, &mut []));
            drop(turn);
            let received = match step {
                Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                    continue;
                }
                received => received,
            };
            // After an error, this tells the client about the reason.
            let sent = send_all(&stream, &session.take_outgoing()).await;
            if received?.is_none() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            sent?;
            // A client that sends byte by byte wakes this worker only once for each TLS record.
            threshold.set_exactly(&stream, session.missing())?;
        }
        let certificate = session.certificate().map(<[u8]>::to_vec);
        let session = Mutex::new(session);
        let pool = memory.pool.clone();
        let encrypted = Encrypted { session, pool, threshold };
        Ok((Self { stream: stream.into(), encrypted: Some(Box::new(encrypted)) }, certificate))
    }
}

/// Extends the memory of a handshake to `bytes` bytes.
///
/// # Errors
/// No memory is free, or little is free and this handshake is slow.
fn hold(held: &mut Held, bytes: usize, memory: &Memory) -> io::Result<()> {
    let low = || io::Error::other("memory for handshakes is low: raise queued.max.request.bytes");
    let reserve = |bytes| memory.try_reserve_handshake(bytes).ok_or_else(low);
    match held {
        None if bytes > FREE => *held = Some((reserve(bytes)?, Instant::now())),
        None => {}
        Some((_, since)) if since.elapsed() >= SLOW_AFTER && memory.is_scarce_for_handshakes() => {
            return Err(low());
        }
        Some((permit, _)) => permit.merge(reserve(bytes.saturating_sub(permit.num_permits()))?),
    }
    Ok(())
}

/// Writes all bytes. The caller limits the time.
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
