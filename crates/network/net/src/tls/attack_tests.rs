//! Clients that violate the TLS protocol after a valid handshake, or stall during the handshake.

use futures::{StreamExt, stream::FuturesUnordered};
use rustls::{
    ConnectionTrafficSecrets, ContentType, ProtocolVersion, SupportedCipherSuite,
    crypto::cipher::{InboundOpaqueMessage, MessageDecrypter, MessageEncrypter, OutboundPlainMessage},
    pki_types::ServerName,
};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::{
    tests::{config, connect, start, tls},
    *,
};
use crate::tests::*;

/// A client that encrypts its records itself, so that they can contain anything.
struct Attacker {
    stream: TcpStream,
    encrypter: Box<dyn MessageEncrypter>,
    decrypter: Box<dyn MessageDecrypter>,
    sent: u64,
    received: u64,
}

impl Attacker {
    /// Performs a handshake with this protocol and cipher suite.
    async fn connect(world: &World, protocol: &str, suite: &str) -> Self {
        let settings = TlsConfig {
            protocols: vec![protocol.into()],
            cipher_suites: vec![suite.into()],
            ..config("client.pem")
        };
        let mut settings = ClientConfig::clone(&tls(settings).client());
        settings.enable_secret_extraction = true;
        let stream = TcpStream::connect(world.addr).await.expect("connected");
        let host = ServerName::try_from("localhost").expect("a host");
        let client = TlsConnector::from(Arc::new(settings)).connect(host, stream).await.expect("trusted");
        let (stream, connection) = client.into_inner();
        let suite = connection.negotiated_cipher_suite().expect("a suite");
        let secrets = connection.dangerous_extract_secrets().expect("permitted");
        let (sent, own) = secrets.tx;
        let (received, other) = secrets.rx;
        let [(own_key, own_iv), (key, iv)] = [own, other].map(|secrets| match secrets {
            ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => (key, iv),
            _ => panic!("these tests use only ChaCha20"),
        });
        let (encrypter, decrypter) = match suite {
            SupportedCipherSuite::Tls13(suite) => {
                (suite.aead_alg.encrypter(own_key, own_iv), suite.aead_alg.decrypter(key, iv))
            }
            SupportedCipherSuite::Tls12(suite) => (
                suite.aead_alg.encrypter(own_key, own_iv.as_ref(), &[]),
                suite.aead_alg.decrypter(key, iv.as_ref()),
            ),
        };
        Self { stream, encrypter, decrypter, sent, received }
    }

    /// Sends one record. Returns false if the connection is closed.
    async fn send(&mut self, typ: ContentType, content: &[u8]) -> bool {
        let message =
            OutboundPlainMessage { typ, version: ProtocolVersion::TLSv1_2, payload: content.into() };
        let record = self.encrypter.encrypt(message, self.sent).expect("encrypted").encode();
        self.sent += 1;
        self.stream.write_all(&record).await.is_ok()
    }

    /// Receives one record.
    async fn receive(&mut self) -> (ContentType, Vec<u8>) {
        let mut head = [0; 5];
        self.stream.read_exact(&mut head).await.expect("a record");
        let mut payload = vec![0; usize::from(u16::from_be_bytes([head[3], head[4]]))];
        self.stream.read_exact(&mut payload).await.expect("a record");
        let record = InboundOpaqueMessage::new(head[0].into(), ProtocolVersion::TLSv1_2, &mut payload);
        let message = self.decrypter.decrypt(record, self.received).expect("records in their order");
        self.received += 1;
        (message.typ, message.payload.to_vec())
    }
}

#[tokio::test]
async fn closes_clients_whose_tls_message_never_ends() {
    let world = start(config("server.pem")).await;
    let mut client = Attacker::connect(&world, "TLSv1.3", "TLS_CHACHA20_POLY1305_SHA256").await;
    // The header of a message of 65,535 bytes, whose body follows in one-byte records.
    let mut open = client.send(ContentType::Handshake, &[24, 0, 0xff, 0xff]).await;
    for _ in 0..2000 {
        open = open && client.send(ContentType::Handshake, &[0]).await;
    }
    let mut rest = Vec::new();
    let end = timeout(Duration::from_secs(20), client.stream.read_to_end(&mut rest)).await;
    assert!(end.is_ok(), "the connection is still open");
}

#[tokio::test]
async fn answers_renegotiation_before_further_data() {
    let world = start(config("server.pem")).await;
    let suite = "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256";
    let mut client = Attacker::connect(&world, "TLSv1.2", suite).await;
    // A ClientHello: version, random bytes, no session, one cipher suite, no compression.
    let hello = [&[1, 0, 0, 41, 3, 3][..], &[7; 32], &[0, 0, 2, 0xcc, 0xa9, 1, 0]].concat();
    assert!(client.send(ContentType::Handshake, &hello).await);
    assert!(client.send(ContentType::ApplicationData, &[0, 0, 0, 2, b'1', b'2']).await);
    // A warning with the reason "no renegotiation".
    assert_eq!(client.receive().await, (ContentType::Alert, vec![1, 100]));
    assert_eq!(client.receive().await, (ContentType::ApplicationData, vec![0, 0, 0, 2, b'1', b'2']));
}

/// Returns the start of a record with a long ClientHello.
fn long_hello(bytes: usize) -> Vec<u8> {
    [&[22, 3, 1, 0x3f, 0xff, 1, 0, 0x3f, 0xfb][..], &vec![0; bytes]].concat()
}

#[test]
fn waits_for_the_whole_record_after_a_short_one() {
    let mut server = conversation::Server::new(&tls(config("server.pem"))).expect("a key");
    let records =
        [&[22, 3, 1, 0, 4, 1, 0, 0x3f, 0xfb][..], &[22, 3, 1, 0, 2, 0, 0], &[22, 3, 1, 0x10, 0, 0, 0]];
    server.receive(&records.concat(), 3, &mut Vec::new()).expect("incomplete");
    assert_eq!(server.0.missing(), 0x1000 - 2);
}

#[tokio::test]
async fn serves_large_requests_beside_slow_handshakes() {
    // Handshakes get 128 KiB, which is enough for 14 of these.
    let limits = Limits { queued_max_bytes: 1 << 20, ..Limits::default() };
    let world = protected_world(limits, ConnectionLimits::default(), Some(tls(config("server.pem")))).await;
    let mut slow = Vec::new();
    for _ in 0..14 {
        let mut stream = TcpStream::connect(world.addr).await.expect("connected");
        stream.write_all(&long_hello(9000)).await.expect("sent");
        slow.push(stream);
    }
    let mut client = connect(&world, config("client.pem"), "localhost").await.expect("trusted");
    let large = vec![b'x'; 800_000];
    let echoed = without_time(async {
        send(&mut client, &large).await;
        receive(&mut client).await
    });
    assert!(echoed.await == large);
}

#[tokio::test]
async fn closes_slow_handshakes_when_their_memory_is_low() {
    let limits =
        Limits { queued_max_bytes: 1 << 20, handshake: Duration::from_secs(600), ..Limits::default() };
    let world = protected_world(limits, ConnectionLimits::default(), Some(tls(config("server.pem")))).await;
    // All fit into the 128 KiB, and at most four fit into half of it.
    let mut slow = FuturesUnordered::new();
    for _ in 0..8 {
        let mut stream = TcpStream::connect(world.addr).await.expect("connected");
        stream.write_all(&long_hello(16_000)).await.expect("sent");
        slow.push(async move { closed(&mut stream).await });
    }
    for _ in 0..4 {
        assert_eq!(timeout(Duration::from_secs(60), slow.next()).await.expect("closed"), Some(true));
    }
}
