//! Socket I/O for one connection, including responses that contain file ranges.
//!
//! On a plaintext connection, large file ranges are sent zero-copy with `sendfile`. With TLS, the ranges are
//! read into pooled buffers and encrypted there.

use std::{fs::File, io, io::IoSlice, sync::Arc, time::Duration};

use bytes::{Buf, Bytes};
use futures::FutureExt;
use ottla_service::{needs_disk, read_at};
use smallvec::SmallVec;
use tokio::{
    io::Interest,
    net::TcpStream,
    time::{Instant, timeout},
};

use crate::{
    Frame, FramePart,
    blocking::{TimeSlice, block_in_place_if, on_disk},
    memory::RequestMemory,
};
use encrypted::Encrypted;

mod encrypted;
mod handshake;
mod threshold;

/// How often a write that is blocked on a slow peer checks whether other connections are waiting for memory.
const UNREAD_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Limits for a peer that does not read its responses.
#[derive(Clone, Copy)]
pub(crate) struct WriteLimits<'a> {
    /// Longest time without progress.
    pub(crate) idle: Duration,
    /// Longest time without progress while other connections wait for memory.
    pub(crate) scarce: Duration,
    /// The request memory that other connections may be waiting for.
    pub(crate) memory: &'a RequestMemory,
}

/// The socket of one connection.
pub(crate) struct Transport {
    stream: Arc<TcpStream>,
    /// `None` for plaintext.
    encrypted: Option<Box<Encrypted>>,
}

/// File ranges up to this length in bytes are read into memory and sent together with the surrounding bytes,
/// which takes one write instead of three.
const INLINE_FILE: usize = 16 << 10;
/// Maximum total size in bytes of the short ranges that a connection holds in memory. Further ranges are read
/// once these have been sent.
const INLINE_MAX: usize = 128 << 10;
/// Maximum bytes per `sendfile`. With a fast reader, one call would otherwise send a whole response.
const SENDFILE_MAX: usize = 4 << 20;
/// To find out whether a long range is in the page cache, the byte at this distance from its end is probed.
/// The probe is near the end because reads fill the cache from the start, but not on the very last page,
/// which appends keep cached anyway.
const PROBED_BEFORE_END: u64 = 8 << 10;
/// Maximum number of buffers per vectored write.
const IOVECS: usize = 64;

impl Transport {
    /// Returns a connection without TLS.
    pub(crate) fn plaintext(stream: TcpStream) -> Self {
        Self { stream: Arc::new(stream), encrypted: None }
    }

    /// Returns the socket, so that another thread can close the connection.
    pub(crate) fn socket(&self) -> Arc<TcpStream> {
        Arc::clone(&self.stream)
    }

    /// Returns the address of the peer, unless the connection is broken.
    pub(crate) fn peer(&self) -> Option<std::net::SocketAddr> {
        self.stream.peer_addr().ok()
    }

    /// Aborts the connection with a TCP reset. If `SO_LINGER` cannot be set, the connection is closed
    /// gracefully.
    pub(crate) fn reset(&self) {
        let _ = rustix::net::sockopt::set_socket_linger(&self.stream, Some(Duration::ZERO));
    }

    /// Waits until there is something to read. With TLS, waits for `missing` bytes, but at most for 32 KiB.
    pub(crate) async fn readable(&self, missing: usize) -> io::Result<()> {
        if let Some(encrypted) = &self.encrypted {
            if encrypted.is_readable() {
                return Ok(());
            }
            encrypted.set_read_threshold(&self.stream, missing)?;
        }
        self.stream.readable().await
    }

    pub(crate) fn try_read(&self, buf: &mut [u8]) -> io::Result<usize> {
        match &self.encrypted {
            Some(encrypted) => encrypted.try_read(&self.stream, buf),
            None => read_available(&self.stream, buf),
        }
    }

    /// Returns the number of received bytes that have not been read yet, whether in the kernel or already
    /// decrypted.
    pub(crate) fn unread(&self) -> usize {
        let ready = self.encrypted.as_ref().map_or(0, |encrypted| encrypted.ready());
        let bytes = rustix::io::ioctl_fionread(&self.stream).unwrap_or(0) + ready as u64;
        // Kernel buffers are smaller than this. The limit prevents an overflow when a frame's length is
        // added.
        usize::try_from(bytes).unwrap_or(0).min(1 << 30)
    }

    /// True if the peer has closed its end, or the connection is broken.
    pub(crate) fn is_peer_closed(&self) -> bool {
        let ready = self.stream.ready(Interest::READABLE).now_or_never();
        ready.is_some_and(|ready| ready.is_ok_and(|ready| ready.is_read_closed()))
    }

    /// Waits until [`is_peer_closed`](Self::is_peer_closed) is true. Unread bytes do not end the wait.
    pub(crate) async fn wait_peer_closed(&self) {
        ottla_os::wait_peer_closed(&self.stream).await;
    }

    /// Waits until the kernel accepts more bytes.
    ///
    /// # Errors
    /// `TimedOut` if the peer reads nothing for too long.
    async fn writable(&self, limits: WriteLimits<'_>) -> io::Result<()> {
        let began = Instant::now();
        let interval = limits.scarce.min(UNREAD_CHECK_INTERVAL);
        loop {
            let left = limits.idle.saturating_sub(began.elapsed());
            if let Ok(writable) = timeout(left.min(interval), self.stream.writable()).await {
                return writable;
            }
            let quiet = began.elapsed();
            if quiet >= limits.idle || (quiet >= limits.scarce && limits.memory.has_waiters()) {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "the peer does not read its responses"));
            }
        }
    }

    /// Writes the whole frame.
    pub(crate) async fn write(&self, frame: Frame, limits: WriteLimits<'_>) -> io::Result<()> {
        let mut parts = frame.0;
        if let Some(encrypted) = &self.encrypted {
            return self.write_encrypted(encrypted, &mut parts, limits).await;
        }
        // Cork the socket, so that file ranges share packets with the surrounding bytes. Each additional
        // packet would wake the peer.
        let corked = parts.len() > 1 && parts.iter().any(is_long_range);
        if corked {
            ottla_os::set_corked(&self.stream, true)?;
        }
        self.write_parts(&mut parts, limits).await?;
        if corked {
            ottla_os::set_corked(&self.stream, false)?;
        }
        Ok(())
    }

    /// Writes the parts in order: long file ranges with `sendfile`, and everything between them with vectored
    /// writes.
    async fn write_parts(&self, parts: &mut [FramePart], limits: WriteLimits<'_>) -> io::Result<()> {
        let mut at = 0;
        let mut time_slice = TimeSlice::begin();
        while at < parts.len() {
            if let FramePart::File { file, offset, len } = &parts[at]
                && *len > INLINE_FILE
            {
                self.write_file(file, *offset, *len, limits, &mut time_slice).await?;
                at += 1;
            } else {
                let end = at + read_short_ranges(&mut parts[at..])?;
                self.write_bytes(&mut parts[at..end], limits, &mut time_slice).await?;
                // Free the sent buffers now, rather than when the whole frame has been sent.
                parts[at..end].fill(FramePart::Bytes(Bytes::new()));
                at = end;
            }
        }
        Ok(())
    }

    async fn write_bytes(
        &self,
        parts: &mut [FramePart],
        limits: WriteLimits<'_>,
        time_slice: &mut TimeSlice,
    ) -> io::Result<()> {
        loop {
            time_slice.yield_if_over().await;
            let written = {
                let slices: SmallVec<IoSlice<'_>, IOVECS> = parts
                    .iter()
                    .filter_map(|part| match part {
                        FramePart::Bytes(bytes) if !bytes.is_empty() => Some(IoSlice::new(bytes)),
                        _ => None,
                    })
                    .collect();
                if slices.is_empty() {
                    return Ok(());
                }
                self.stream.try_write_vectored(&slices)
            };
            match written {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => advance(parts, n),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => self.writable(limits).await?,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
    }

    /// Sends a file range with `sendfile`. Until the range is found in the page cache, each call may wait for
    /// the disk, so it runs with `block_in_place`.
    async fn write_file(
        &self,
        file: &Arc<File>,
        offset: u64,
        len: usize,
        limits: WriteLimits<'_>,
        time_slice: &mut TimeSlice,
    ) -> io::Result<()> {
        let mut at = offset;
        let end = offset + len as u64;
        let mut is_cold = true;
        while at < end {
            time_slice.yield_if_over().await;
            let left = usize::try_from(end - at).unwrap_or(usize::MAX).min(SENDFILE_MAX);
            let sent = self.stream.try_io(Interest::WRITABLE, || {
                on_disk(|| {
                    is_cold = is_cold && needs_disk(file, end - PROBED_BEFORE_END);
                    let send = || ottla_os::send_file(&self.stream, file, &mut at, left);
                    block_in_place_if(is_cold, send)
                })
            });
            match sent {
                // The log was truncated during the write, so the frame cannot be completed.
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(_) => {}
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => self.writable(limits).await?,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }
}

/// Reads the bytes that have arrived. Returns 0 at the end of the connection.
///
/// A read that does not fill `buf` has drained the socket, so its readiness is cleared and
/// [`TcpStream::readable`] waits for new bytes. This saves one system call per request, which would only
/// return `WouldBlock`.
fn read_available(stream: &TcpStream, buf: &mut [u8]) -> io::Result<usize> {
    let mut count = 0;
    let size = buf.len();
    let read = stream.try_io(Interest::READABLE, || {
        count = rustix::io::read(stream, &mut *buf)?;
        let is_drained = (1..size).contains(&count);
        // Returning `WouldBlock` makes Tokio clear the readiness. It still remembers if the peer has closed
        // the connection.
        if is_drained { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
    });
    match read {
        Err(_) if count > 0 => Ok(count),
        read => read.map(|()| count),
    }
}

/// True if the part is a file range that is sent with `sendfile`.
fn is_long_range(part: &FramePart) -> bool {
    matches!(part, FramePart::File { len, .. } if *len > INLINE_FILE)
}

/// Reads the short file ranges among the leading parts into memory. Returns how many parts can be sent in one
/// vectored write.
fn read_short_ranges(parts: &mut [FramePart]) -> io::Result<usize> {
    let mut count = 0;
    let mut read = 0;
    for part in parts.iter_mut().take(IOVECS).take_while(|part| !is_long_range(part)) {
        if let FramePart::File { file, offset, len } = part {
            read += *len;
            if read > INLINE_MAX {
                break;
            }
            *part = FramePart::Bytes(read_range(file, *offset, *len)?.into());
        }
        count += 1;
    }
    Ok(count)
}

fn read_range(file: &File, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut buf = vec![0; len];
    read_exactly(file, &mut buf, offset)?;
    Ok(buf)
}

/// Fills `out` with the bytes of a file from `offset` on.
fn read_exactly(file: &File, out: &mut [u8], offset: u64) -> io::Result<()> {
    let mut filled = 0;
    while filled < out.len() {
        match on_disk(|| read_at(file, &mut out[filled..], offset + filled as u64)) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(count) => filled += count,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

/// Removes `n` bytes from the front of the byte parts.
fn advance(parts: &mut [FramePart], mut n: usize) {
    for part in parts {
        if let FramePart::Bytes(bytes) = part {
            let step = n.min(bytes.len());
            bytes.advance(step);
            n -= step;
        }
    }
}
