//! An in-memory TLS client and server, for tests and for the fuzz target `tls`.

use std::io::{self, Write};

use rustls::{ClientConnection, pki_types::ServerName};

use super::{
    Tls,
    session::{HANDSHAKE_MAX, TlsSession},
};

/// Maximum number of round trips. A handshake needs three.
const MAX_ROUND_TRIPS: usize = 20;

/// The server's side of a connection.
pub(super) struct Server(pub(super) TlsSession);

impl Server {
    pub(super) fn new(tls: &Tls) -> io::Result<Self> {
        TlsSession::new(tls.server().ok_or(io::ErrorKind::Unsupported)?).map(Self)
    }

    /// Receives bytes, which arrive in pieces of `chunk_size` bytes. Appends the client's data to `data`.
    pub(super) fn receive(&mut self, bytes: &[u8], chunk_size: usize, data: &mut Vec<u8>) -> io::Result<()> {
        let session = &mut self.0;
        let mut out = [0; 100];
        for part in bytes.chunks(chunk_size.max(1)) {
            let kept = session.incomplete();
            assert!(kept <= HANDSHAKE_MAX, "{kept} bytes of an incomplete message are kept");
            let mut input = vec![0; kept + part.len()];
            session.resume(&mut input);
            input[kept..].copy_from_slice(part);
            let count = session.receive(&mut input, &mut out)?;
            data.extend_from_slice(&out[..count]);
            while session.ready() > 0 {
                let count = session.take_ready(&mut out);
                data.extend_from_slice(&out[..count]);
            }
        }
        Ok(())
    }
}

/// Sends arbitrary bytes to the server as the beginning of a connection. Returns the data that the server has
/// decrypted, which is empty unless a handshake has completed.
///
/// # Errors
/// The bytes are not a valid TLS handshake.
pub fn begin(server: &Tls, bytes: &[u8], chunk_size: usize) -> io::Result<Vec<u8>> {
    let mut server = Server::new(server)?;
    let mut data = Vec::new();
    let received = server.receive(bytes, chunk_size, &mut data);
    // It must be safe to take the alerts and to close the session even after an error.
    drop((server.0.take_outgoing(), server.0.close()));
    received.map(|()| data)
}

/// Runs a handshake, after which the client sends `data`. Returns the data that the server has decrypted. The
/// client's bytes arrive in chunks of `chunk_size` bytes. Each entry of `corruptions` corrupts one byte, and
/// consists of a position in the client's byte stream and an XOR mask.
///
/// # Errors
/// One side rejects the other.
pub fn converse(
    server: &Tls,
    client: &Tls,
    chunk_size: usize,
    corruptions: &[(usize, u8)],
    data: &[u8],
) -> io::Result<Vec<u8>> {
    let mut server = Server::new(server)?;
    let name = ServerName::try_from("localhost").expect("a host");
    let mut client = ClientConnection::new(client.client(), name).map_err(io::Error::other)?;
    let mut received = Vec::new();
    let mut sent = 0;
    client.writer().write_all(data)?;
    for _ in 0..MAX_ROUND_TRIPS {
        let mut bytes = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut bytes)?;
        }
        for (at, mask) in corruptions {
            if let Some(byte) = at.checked_sub(sent).and_then(|at| bytes.get_mut(at)) {
                *byte ^= mask;
            }
        }
        sent += bytes.len();
        server.receive(&bytes, chunk_size, &mut received)?;
        let answer = server.0.take_outgoing();
        let mut answer = &*answer;
        while !answer.is_empty() {
            client.read_tls(&mut answer)?;
            client.process_new_packets().map_err(io::Error::other)?;
        }
    }
    assert!(!server.0.is_handshaking() || !corruptions.is_empty(), "the handshake does not end");
    Ok(received)
}
