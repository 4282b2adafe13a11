//! Reads and writes on a client connection that uses TLS.

use std::{io, sync::Arc};

use bytes::Buf;
use parking_lot::Mutex;
use tokio::net::TcpStream;

use super::{Transport, WriteLimits, read_available, read_exactly, threshold::ReceiveLowWaterMark};
use crate::{
    BufferPool, FramePart,
    tls::session::{RECORD_MAX, TlsSession},
};

/// Maximum bytes per read.
const READ_MAX: usize = 256 << 10;
/// Number of bytes that are encrypted together, and then written by one system call.
const BLOCK: usize = 64 << 10;

/// The TLS state of a connection, and the pool from which its reads and writes borrow buffers.
pub(super) struct Encrypted {
    pub(super) session: Mutex<TlsSession>,
    pub(super) pool: Arc<BufferPool>,
    pub(super) threshold: ReceiveLowWaterMark,
}

impl Encrypted {
    /// True if a read returns at once, without new bytes from the socket.
    pub(super) fn is_readable(&self) -> bool {
        let session = self.session.lock();
        session.ready() > 0 || session.is_closed()
    }

    /// Returns the number of decrypted bytes that are ready to be read.
    pub(super) fn ready(&self) -> usize {
        self.session.lock().ready()
    }

    /// Sets the socket's low-water mark, so that it becomes readable only when the next `missing` bytes of
    /// data, or a large chunk of them, have arrived.
    pub(super) fn set_read_threshold(&self, stream: &TcpStream, missing: usize) -> io::Result<()> {
        // Ciphertext is longer than plaintext, so the client will send at least this many bytes.
        self.threshold.set(stream, missing.saturating_sub(self.session.lock().incomplete()))
    }

    /// Reads decrypted data from the client. Returns 0 at the end of the stream.
    pub(super) fn try_read(&self, stream: &TcpStream, out: &mut [u8]) -> io::Result<usize> {
        let mut session = self.session.lock();
        if session.ready() > 0 {
            return Ok(session.take_ready(out));
        }
        if session.is_closed() {
            return Ok(0);
        }
        match receive(stream, &mut session, &self.pool, out) {
            Ok(Some(0)) if !session.is_closed() => Err(io::ErrorKind::WouldBlock.into()),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                // Send the TLS alert on a best-effort basis, without waiting for a client that does not read.
                let _ = stream.try_write(&session.take_outgoing());
                Err(error)
            }
            received => Ok(received?.unwrap_or(0)),
        }
    }
}

/// Reads once from the socket and decrypts. Returns `None` at the end of the connection.
pub(super) fn receive(
    stream: &TcpStream,
    session: &mut TlsSession,
    pool: &Arc<BufferPool>,
    out: &mut [u8],
) -> io::Result<Option<usize>> {
    let kept = session.incomplete();
    let size = kept + out.len().clamp(RECORD_MAX, READ_MAX);
    let mut buffer = pool.take(size);
    let input = &mut buffer.as_mut()[..size];
    session.resume(input);
    match read_available(stream, &mut input[kept..])? {
        0 => Ok(None),
        count => session.receive(&mut input[..kept + count], out).map(Some),
    }
}

impl Transport {
    /// Encrypts and writes the parts of a frame.
    pub(super) async fn write_encrypted(
        &self,
        encrypted: &Encrypted,
        parts: &mut [FramePart],
        limits: WriteLimits<'_>,
    ) -> io::Result<()> {
        let size = parts.iter().map(FramePart::len).sum::<usize>().min(BLOCK);
        let mut block = encrypted.pool.take(size);
        let mut filled = 0;
        let mut out = encrypted.pool.take(TlsSession::encrypted_max(size));
        let mut slice = crate::blocking::TimeSlice::begin();
        for part in parts {
            while !part.is_empty() {
                slice.yield_if_over().await;
                // A full block that is already contiguous in memory is encrypted without a copy.
                if let FramePart::Bytes(bytes) = part
                    && filled == 0
                    && bytes.len() >= size
                {
                    self.send_encrypted(encrypted, &bytes[..size], out.as_mut(), limits).await?;
                    bytes.advance(size);
                    continue;
                }
                filled += fill(part, &mut block.as_mut()[filled..size])?;
                if filled == size {
                    self.send_encrypted(encrypted, &block.as_ref()[..size], out.as_mut(), limits).await?;
                    filled = 0;
                }
            }
        }
        if filled > 0 {
            self.send_encrypted(encrypted, &block.as_ref()[..filled], out.as_mut(), limits).await?;
        }
        Ok(())
    }

    /// Encrypts `data` into `out` and sends it, after any pending TLS protocol messages.
    async fn send_encrypted(
        &self,
        encrypted: &Encrypted,
        data: &[u8],
        out: &mut [u8],
        limits: WriteLimits<'_>,
    ) -> io::Result<()> {
        let (messages, length) = {
            let mut session = encrypted.session.lock();
            (session.take_outgoing(), session.encrypt(data, out)?)
        };
        self.send(&messages, limits).await?;
        self.send(&out[..length], limits).await
    }

    async fn send(&self, mut bytes: &[u8], limits: WriteLimits<'_>) -> io::Result<()> {
        while !bytes.is_empty() {
            match self.stream.try_write(bytes) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(sent) => bytes = &bytes[sent..],
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => self.writable(limits).await?,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }
}

impl Drop for Transport {
    /// Sends close_notify on a best-effort basis, without waiting for a client that does not read.
    fn drop(&mut self) {
        let Some(encrypted) = &self.encrypted else { return };
        // Skip close_notify before a reset, because the client would take the reset for a graceful close.
        let is_reset = rustix::net::sockopt::socket_linger(&self.stream).is_ok_and(|it| it.is_some());
        if !is_reset && let Some(message) = encrypted.session.lock().close() {
            let _ = self.stream.try_write(&message);
        }
    }
}

/// Moves bytes from the start of a part into `block`, and returns how many were moved.
fn fill(part: &mut FramePart, block: &mut [u8]) -> io::Result<usize> {
    let count = part.len().min(block.len());
    match part {
        FramePart::Bytes(bytes) => bytes.copy_to_slice(&mut block[..count]),
        FramePart::File { file, offset, len } => {
            read_exactly(file, &mut block[..count], *offset)?;
            *offset += count as u64;
            *len -= count;
        }
    }
    Ok(count)
}

#[cfg(test)]
mod tests;
