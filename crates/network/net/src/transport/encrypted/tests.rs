//! TLS connections whose bytes arrive in pieces.

use std::time::Duration;

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex},
    net::TcpListener,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::*;
use crate::{
    memory::RequestMemory,
    tls::{
        Tls,
        tests::{config, tls},
    },
};

/// Timeout that only a hanging test reaches.
const HANGS: Duration = Duration::from_secs(20);

/// Connects a client and a server. Bytes from the client arrive in pieces of `piece` bytes until the
/// handshake ends. Returns both sides, the client's next bytes, and the socket that leads to the server.
async fn connected(piece: usize) -> (TlsStream<DuplexStream>, Transport, DuplexStream, TcpStream) {
    let memory = RequestMemory::new(BufferPool::new(0), 1 << 20);
    let server = tls(config("server.pem"));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
    let mut socket = TcpStream::connect(listener.local_addr().expect("an address")).await.expect("open");
    socket.set_nodelay(true).expect("set");
    let (stream, _) = listener.accept().await.expect("accepted");
    let (end, mut relay) = duplex(1 << 20);
    let client = Tls::new("SECURE", config("client.pem"), false).expect("usable settings").client();
    let handshake = async {
        let client = TlsConnector::from(client).connect("localhost".try_into().expect("a host"), end);
        tokio::join!(client, Transport::accept(stream, server.server().expect("a key"), &memory, None))
    };
    let passing = async {
        let mut out = vec![0; piece];
        let mut back = vec![0; 1 << 14];
        loop {
            tokio::select! {
                sent = relay.read(&mut out) => {
                    socket.write_all(&out[..sent.expect("open")]).await.expect("sent");
                    // Gives the server a chance to read each piece.
                    tokio::task::yield_now().await;
                }
                answered = socket.readable() => {
                    answered.expect("open");
                    let length = read_available(&socket, &mut back).unwrap_or(0);
                    relay.write_all(&back[..length]).await.expect("sent");
                }
            }
        }
    };
    let (client, transport) = tokio::select! {
        (client, accepted) = handshake => (client.expect("trusted"), accepted.expect("a handshake").0),
        () = passing => unreachable!(),
    };
    (client, transport, relay, socket)
}

#[tokio::test]
async fn accepts_a_handshake_that_arrives_in_pieces() {
    for piece in [1, 4, 5, 7, 100, 1 << 14] {
        timeout(HANGS, connected(piece)).await.expect("the last byte wakes the reader");
    }
}

/// Most of the record has already been read from the socket, so its few remaining bytes must wake the reader.
#[tokio::test]
async fn wakes_up_for_the_last_bytes_of_a_record() {
    let (mut client, transport, mut relay, mut socket) = connected(1 << 14).await;
    client.write_all(&[7; 2 << 14]).await.expect("sent");
    client.flush().await.expect("sent");
    let mut records = [0; 2 * ((1 << 14) + 22)];
    relay.read_exact(&mut records).await.expect("two records");
    let (most, last) = records.split_at(records.len() - 20);
    socket.write_all(most).await.expect("sent");
    let encrypted = transport.encrypted.as_ref().expect("TLS");
    let mut data = [0; 1 << 15];
    let mut got = 0;
    while encrypted.session.lock().incomplete() < (1 << 14) {
        transport.readable(1).await.expect("open");
        got += transport.try_read(&mut data).unwrap_or(0);
    }
    assert_eq!(got, 1 << 14, "the first record");
    let (readable, sent) = tokio::join!(timeout(HANGS, transport.readable(1 << 14)), socket.write_all(last));
    sent.expect("sent");
    readable.expect("the last bytes wake the reader").expect("open");
    assert_eq!(transport.try_read(&mut data).expect("the second record"), 1 << 14);
}
