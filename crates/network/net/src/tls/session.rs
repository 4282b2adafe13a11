//! TLS for one client's connection: turns received bytes into the client's data, and data into bytes to send.
//!
//! Uses rustls without its own buffers. So an idle connection holds no buffer, and one system call can read
//! or write many TLS records.

use std::{io, sync::Arc};

use rustls::{
    ServerConfig,
    server::UnbufferedServerConnection,
    unbuffered::{ConnectionState, EncodeError, EncodeTlsData, UnbufferedStatus},
};

use super::decrypted::Decrypted;

/// Maximum bytes of data in a TLS record.
const RECORD_DATA: usize = 16 << 10;
/// Maximum length of a TLS record in bytes, with its head and its checksum.
pub(crate) const RECORD_MAX: usize = RECORD_DATA + 256 + HEAD;
/// Maximum bytes that a client may send before the handshake goes on. Long chains of certificates need some.
pub(crate) const HANDSHAKE_MAX: usize = 64 << 10;
/// Length of the head of a TLS record in bytes. Its last two bytes are the length of the rest.
const HEAD: usize = 5;
/// Number of bytes that the head and checksum of a TLS record add, at most.
const OVERHEAD: usize = 64;

/// State of TLS on a connection.
pub(crate) struct TlsSession {
    /// `None` after an error. The connection can then neither send nor receive.
    connection: Option<UnbufferedServerConnection>,
    /// Received bytes of an incomplete record.
    received: Vec<u8>,
    /// Length of the complete records at the start of `received`. They belong to an incomplete message of TLS
    /// itself.
    complete: usize,
    decrypted: Decrypted,
    /// Messages of TLS itself that must be sent next.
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

    /// True until both sides have proved who they are.
    pub(crate) fn is_handshaking(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.is_handshaking())
    }

    /// Returns the client's certificate in DER encoding, directly after the handshake.
    pub(crate) fn certificate(&self) -> Option<&[u8]> {
        self.connection.as_ref()?.peer_certificates()?.first().map(|certificate| &**certificate)
    }

    /// Returns the number of decrypted bytes that wait to be read.
    pub(crate) fn ready(&self) -> usize {
        self.decrypted.len()
    }

    /// Returns the number of received bytes that wait for the rest of their record.
    pub(crate) fn incomplete(&self) -> usize {
        self.received.len()
    }

    /// Returns the number of bytes that the client must still send until rustls can go on, or less.
    pub(crate) fn missing(&self) -> usize {
        let begun = &self.received[self.complete..];
        let needed = record_length(begun).unwrap_or(if begun.is_empty() { 1 } else { HEAD });
        needed.saturating_sub(begun.len()).max(1)
    }

    /// True if the client sends no more data.
    pub(crate) fn is_closed(&self) -> bool {
        self.decrypted.ended
    }

    /// Returns messages of TLS itself, which must be sent next.
    pub(crate) fn take_outgoing(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.outgoing)
    }

    /// Moves decrypted bytes that wait into `out`. Returns their number.
    pub(crate) fn take_ready(&mut self, out: &mut [u8]) -> usize {
        self.decrypted.take(out)
    }

    /// Copies the bytes of an incomplete record to the start of `buffer`, where newly received ones follow.
    pub(crate) fn resume(&self, buffer: &mut [u8]) {
        buffer[..self.received.len()].copy_from_slice(&self.received);
    }

    /// Decrypts all complete records in `input`, which begins with the bytes from [`resume`](Self::resume).
    /// Writes data to `out`, and keeps the rest. Returns the number of bytes in `out`.
    ///
    /// # Errors
    /// The client broke the rules of TLS, or its certificate was refused.
    /// [`take_outgoing`](Self::take_outgoing) then returns a message for the client.
    pub(crate) fn receive(&mut self, input: &mut [u8], out: &mut [u8]) -> io::Result<usize> {
        let connection = self.connection.as_mut().ok_or(io::ErrorKind::ConnectionAborted)?;
        // rustls may overwrite the heads of complete records, so they are counted before.
        let complete = self.complete + complete_records(&input[self.complete..]);
        let mut rest = &mut *out;
        let used = process(connection, input, &mut self.decrypted, &mut rest, &mut self.outgoing);
        let unused = rest.len();
        let used = used.inspect_err(|_| self.connection = None)?;
        // A message of TLS itself can have many records. rustls keeps them in `input` until the message is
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

    /// Encrypts data into `out`. Returns the number of bytes in `out`. The bytes of
    /// [`take_outgoing`](Self::take_outgoing) must be sent before, because the client expects the order in
    /// which they were encrypted.
    ///
    /// # Errors
    /// The connection cannot send more data.
    pub(crate) fn encrypt(&mut self, data: &[u8], out: &mut [u8]) -> io::Result<usize> {
        let connection = self.connection.as_mut().ok_or(io::ErrorKind::ConnectionAborted)?;
        // rustls needs the bytes of an incomplete record also for a write.
        match connection.process_tls_records(&mut self.received).state.map_err(invalid)? {
            ConnectionState::WriteTraffic(mut writer) => writer.encrypt(data, out).map_err(io::Error::other),
            _ => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }

    /// Returns the message that ends the connection, after any that are pending. `None` after an error.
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

/// Lets rustls process the complete records in `input`. Returns the number of bytes that it does not need any
/// more.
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
        // One call after an error returns the message for the client. A further one would find the same error
        // again, which rustls does not expect.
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

/// Returns the length of the first record with its head, or `None` if the head is incomplete.
fn record_length(bytes: &[u8]) -> Option<usize> {
    let [_, _, _, high, low] = *bytes.first_chunk()?;
    Some(HEAD + usize::from(u16::from_be_bytes([high, low])))
}

/// Appends a message of TLS itself to `outgoing`.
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
