//! The TLS session of one client connection, which decrypts received bytes and encrypts data to be sent. It
//! does no I/O: its caller, `Transport`, reads and writes the socket.
//!
//! It uses the unbuffered API of rustls, so that an idle connection holds no buffer, and one system call can
//! read or write many TLS records. In return, the session itself must keep the bytes of an incomplete record
//! between two reads. The caller receives data in these steps:
//!
//! 1. It borrows a buffer, and [`TlsSession::resume`] copies the kept bytes to its start.
//! 2. It appends new bytes from the socket.
//! 3. [`TlsSession::receive`] decrypts the complete records, and keeps the incomplete rest.
//! 4. [`TlsSession::take_ready`] returns any plaintext that did not fit into the output buffer.
//!
//! To send data, the caller first writes the protocol messages from [`TlsSession::take_outgoing`], and then
//! the output of [`TlsSession::encrypt`]. In this file, a record is always a TLS record.

use std::{io, sync::Arc};

use rustls::{
    ServerConfig,
    server::UnbufferedServerConnection,
    unbuffered::{ConnectionState, EncodeError, EncodeTlsData, UnbufferedStatus},
};

use super::decrypted::Decrypted;

/// Maximum plaintext size of a TLS record, in bytes.
const RECORD_DATA: usize = 16 << 10;
/// Maximum length of a TLS record in bytes, including its header and authentication tag.
pub(crate) const RECORD_MAX: usize = RECORD_DATA + 256 + HEADER_LEN;
/// Maximum number of bytes that are buffered for an incomplete handshake message. This allows for long
/// certificate chains.
pub(crate) const HANDSHAKE_MAX: usize = 64 << 10;
/// Length of a TLS record header in bytes. Its last two bytes give the length of the payload.
const HEADER_LEN: usize = 5;
/// Upper bound on the bytes that the header and authentication tag add to a TLS record.
const OVERHEAD: usize = 64;

/// State of TLS on a connection.
pub(crate) struct TlsSession {
    /// `None` after an error. The connection can then neither send nor receive.
    connection: Option<UnbufferedServerConnection>,
    /// Received bytes of an incomplete record.
    received: Vec<u8>,
    /// Length of the complete records at the start of `received`. They are fragments of a TLS protocol
    /// message that is still incomplete.
    complete: usize,
    decrypted: Decrypted,
    /// TLS protocol messages, such as handshake messages and alerts, that must be sent before any more data.
    outgoing: Vec<u8>,
}

impl TlsSession {
    pub(crate) fn new(config: Arc<ServerConfig>) -> io::Result<Self> {
        let connection = UnbufferedServerConnection::new(config).map_err(io::Error::other)?;
        let decrypted = Decrypted::default();
        let received = Vec::new();
        let outgoing = Vec::new();
        Ok(Self { connection: Some(connection), received, complete: 0, decrypted, outgoing })
    }

    /// True until the handshake is complete.
    pub(crate) fn is_handshaking(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.is_handshaking())
    }

    /// Returns the client's certificate in DER encoding, directly after the handshake.
    pub(crate) fn certificate(&self) -> Option<&[u8]> {
        self.connection.as_ref()?.peer_certificates()?.first().map(|certificate| &**certificate)
    }

    /// Returns the number of decrypted bytes that are ready to be read.
    pub(crate) fn ready(&self) -> usize {
        self.decrypted.len()
    }

    /// Returns the number of received bytes that are buffered because their record or message is incomplete.
    pub(crate) fn incomplete(&self) -> usize {
        self.received.len()
    }

    /// Returns a lower bound on the number of bytes that the client must still send before rustls can
    /// continue.
    pub(crate) fn missing(&self) -> usize {
        let begun = &self.received[self.complete..];
        let needed = record_length(begun).unwrap_or(if begun.is_empty() { 1 } else { HEADER_LEN });
        needed.saturating_sub(begun.len()).max(1)
    }

    /// True if the client has closed its side of the TLS session.
    pub(crate) fn is_closed(&self) -> bool {
        self.decrypted.ended
    }

    /// Takes the pending TLS protocol messages, which the caller must send before any more data.
    pub(crate) fn take_outgoing(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.outgoing)
    }

    /// Moves buffered plaintext into `out`, and returns the number of bytes moved.
    pub(crate) fn take_ready(&mut self, out: &mut [u8]) -> usize {
        self.decrypted.take(out)
    }

    /// Copies the buffered bytes of an incomplete record to the start of `buffer`, so that the caller can
    /// append newly received bytes to them.
    pub(crate) fn resume(&self, buffer: &mut [u8]) {
        buffer[..self.received.len()].copy_from_slice(&self.received);
    }

    /// Decrypts all complete records in `input`, which begins with the bytes from [`resume`](Self::resume).
    /// Writes the plaintext to `out`, and buffers what does not fit. Returns the number of bytes written to
    /// `out`.
    ///
    /// # Errors
    /// The client violated the TLS protocol, or its certificate was rejected.
    /// [`take_outgoing`](Self::take_outgoing) then returns an alert for the client.
    pub(crate) fn receive(&mut self, input: &mut [u8], out: &mut [u8]) -> io::Result<usize> {
        let connection = self.connection.as_mut().ok_or(io::ErrorKind::ConnectionAborted)?;
        // rustls may overwrite the headers of complete records, so measure them first.
        let complete = self.complete + complete_records(&input[self.complete..]);
        let mut rest = &mut *out;
        let used = process(connection, input, &mut self.decrypted, &mut rest, &mut self.outgoing);
        let unused = rest.len();
        let used = used.inspect_err(|_| self.connection = None)?;
        // A TLS protocol message can span many records, which rustls leaves in `input` until the message is
        // complete.
        let max = if self.is_handshaking() { HANDSHAKE_MAX } else { RECORD_MAX };
        if input.len() - used > max || (!self.is_handshaking() && self.outgoing.len() > max) {
            self.connection = None;
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the client's TLS messages are too long"));
        }
        self.received = input[used..].to_vec();
        self.complete = complete.saturating_sub(used);
        Ok(out.len() - unused)
    }

    /// Returns the size of the buffer that [`encrypt`](Self::encrypt) needs for `length` bytes of data.
    pub(crate) fn encrypted_max(length: usize) -> usize {
        length + (length / RECORD_DATA + 2) * OVERHEAD
    }

    /// Encrypts `data` into `out`, and returns the number of bytes written. The bytes from
    /// [`take_outgoing`](Self::take_outgoing) must be sent first, because the client expects records in the
    /// order in which they were encrypted.
    ///
    /// # Errors
    /// The connection cannot send more data.
    pub(crate) fn encrypt(&mut self, data: &[u8], out: &mut [u8]) -> io::Result<usize> {
        let connection = self.connection.as_mut().ok_or(io::ErrorKind::ConnectionAborted)?;
        // Even for a write, rustls must be given the buffered bytes of an incomplete record.
        match connection.process_tls_records(&mut self.received).state.map_err(invalid)? {
            ConnectionState::WriteTraffic(mut writer) => writer.encrypt(data, out).map_err(io::Error::other),
            _ => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }

    /// Returns any pending protocol messages, followed by the close_notify alert. `None` after an error.
    pub(crate) fn close(&mut self) -> Option<Vec<u8>> {
        let connection = self.connection.as_mut()?;
        let mut out = std::mem::take(&mut self.outgoing);
        let mut message = [0; 2 * OVERHEAD];
        match connection.process_tls_records(&mut self.received).state {
            Ok(ConnectionState::WriteTraffic(mut writer)) => {
                let length = writer.queue_close_notify(&mut message).ok()?;
                out.extend_from_slice(&message[..length]);
                Some(out)
            }
            _ => None,
        }
    }
}

/// Passes the complete records in `input` to rustls. Returns the number of bytes that it has consumed.
fn process(
    connection: &mut UnbufferedServerConnection,
    input: &mut [u8],
    decrypted: &mut Decrypted,
    out: &mut &mut [u8],
    outgoing: &mut Vec<u8>,
) -> io::Result<usize> {
    let mut used = 0;
    let mut failure = None;
    loop {
        let UnbufferedStatus { discard, state } = connection.process_tls_records(&mut input[used..]);
        // After an error, make exactly one more call, which returns the alert for the client. A further call
        // would hit the same error again, which rustls does not expect.
        let mut ends = failure.is_some();
        match state {
            Ok(ConnectionState::EncodeTlsData(message)) => encode(message, outgoing)?,
            _ if ends => {}
            Ok(ConnectionState::TransmitTlsData(messages)) => messages.done(),
            Err(error) => failure = Some(error),
            Ok(ConnectionState::ReadTraffic(mut records)) => {
                while let Some(record) = records.next_record() {
                    decrypted.pass(record.map_err(invalid)?.payload, out);
                }
            }
            Ok(ConnectionState::PeerClosed) => decrypted.ended = true,
            Ok(ConnectionState::Closed) => {
                decrypted.ended = true;
                ends = true;
            }
            Ok(_) => ends = true,
        }
        used += discard;
        if ends {
            return failure.map_or(Ok(used), |error| Err(invalid(error)));
        }
    }
}

/// Returns the length of the complete records at the start of `bytes`.
fn complete_records(bytes: &[u8]) -> usize {
    let mut rest = bytes;
    while let Some(next) = record_length(rest).and_then(|length| rest.get(length..)) {
        rest = next;
    }
    bytes.len() - rest.len()
}

/// Returns the length of the first record including its header, or `None` if the header is incomplete.
fn record_length(bytes: &[u8]) -> Option<usize> {
    let [_, _, _, high, low] = *bytes.first_chunk()?;
    Some(HEADER_LEN + usize::from(u16::from_be_bytes([high, low])))
}

/// Appends a TLS protocol message to `outgoing`.
fn encode<D>(mut message: EncodeTlsData<'_, D>, outgoing: &mut Vec<u8>) -> io::Result<()> {
    let at = outgoing.len();
    if let Err(EncodeError::InsufficientSize(size)) = message.encode(&mut []) {
        outgoing.resize(at + size.required_size, 0);
        message.encode(&mut outgoing[at..]).map_err(io::Error::other)?;
    }
    Ok(())
}

fn invalid(error: rustls::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
