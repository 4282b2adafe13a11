//! Sessions whose keys have left rustls. rustls' ciphers stand in for the kernel, so the tests run on every
//! machine.

use std::io::{Read, Write};

use ottla_config::TlsConfig;
use rustls::{
    ClientConnection,
    crypto::cipher::{MessageEncrypter, OutboundPlainMessage},
};

use super::*;
use crate::tls::{
    conversation::Server,
    tests::{config, tls},
};

const SUITES: [&str; 3] =
    ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];

/// Encrypts records with a key that rustls has given away.
struct Sealer(u64, Box<dyn MessageEncrypter>);

impl Sealer {
    fn new(client: &ClientConnection, key: SendKey) -> Self {
        let suite = client.negotiated_cipher_suite().and_then(|suite| suite.tls13()).expect("TLS 1.3");
        Self::of(suite, key)
    }

    fn of(suite: &Tls13CipherSuite, (sequence, secrets): SendKey) -> Self {
        let (key, nonce) = key_and_nonce(secrets).expect("a known cipher");
        Self(sequence, suite.aead_alg.encrypter(key, nonce))
    }

    fn seal(&mut self, typ: ContentType, content: &[u8]) -> Vec<u8> {
        let message =
            OutboundPlainMessage { typ, version: ProtocolVersion::TLSv1_2, payload: content.into() };
        self.0 += 1;
        self.1.encrypt(message, self.0 - 1).expect("encrypted").encode()
    }
}

/// Both sides after a handshake.
struct Pair {
    server: Server,
    client: ClientConnection,
}

impl Pair {
    fn new(suite: &str) -> Self {
        let settings = TlsConfig { cipher_suites: vec![suite.into()], ..config("client.pem") };
        let mut settings = rustls::ClientConfig::clone(&tls(settings).client());
        settings.enable_secret_extraction = true;
        let client = ClientConnection::new(settings.into(), "localhost".try_into().expect("a host"));
        let server = Server::new(&tls(config("server.pem"))).expect("a key");
        let mut pair = Self { server, client: client.expect("usable settings") };
        while pair.server.0.is_handshaking() {
            pair.ask(b"", 1000).expect("a handshake");
            let messages = pair.server.0.take_outgoing();
            pair.read(&messages);
        }
        pair
    }

    /// Sends the client's messages and data in pieces. Returns the data that the server has decrypted.
    fn ask(&mut self, data: &[u8], piece: usize) -> std::io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let mut received = Vec::new();
        self.client.writer().write_all(data)?;
        while self.client.wants_write() {
            self.client.write_tls(&mut bytes)?;
        }
        self.server.receive(&bytes, piece, &mut received).map(|()| received)
    }

    /// Returns the data that the client finds in the server's bytes.
    fn read(&mut self, mut bytes: &[u8]) -> Vec<u8> {
        while !bytes.is_empty() {
            self.client.read_tls(&mut bytes).expect("room");
            self.client.process_new_packets().expect("correct records");
        }
        let mut data = Vec::new();
        self.client.reader().read_to_end(&mut data).expect_err("the connection stays open");
        data
    }

    /// Sends a response with rustls, and then takes its keys. Returns the stand-in for the kernel.
    fn hand_over(&mut self) -> Sealer {
        let mut out = [0; 200];
        let length = self.server.0.encrypt(b"first", &mut out).expect("encrypted");
        assert_eq!(self.read(&out[..length]), b"first");
        assert!(self.server.0.suite_to_hand_over().is_some());
        let mut taken = None;
        let install = |key| {
            taken = Some(key);
            Ok(())
        };
        self.server.0.hand_over(install).expect("TLS 1.3");
        Sealer::new(&self.client, taken.expect("a key"))
    }

    /// Sends a response as the transport does. Returns true if it needed a new key.
    fn answer(&mut self, kernel: &mut Sealer, counted: u64) -> bool {
        let key = self.server.0.offload().expect("handed over").spend(counted).expect("a key");
        let renewed = key.is_some();
        let mut bytes = Vec::new();
        if let Some(key) = key {
            bytes = kernel.seal(ContentType::Handshake, &KEY_UPDATE);
            *kernel = Sealer::new(&self.client, key);
        }
        bytes.extend(kernel.seal(ContentType::ApplicationData, b"answer"));
        assert_eq!(self.read(&bytes), b"answer");
        renewed
    }
}

/// Returns a server whose kernel encrypts, and a client that can send any record.
fn hostile() -> (Server, Sealer) {
    let mut pair = Pair::new(SUITES[0]);
    pair.hand_over();
    let suite = pair.client.negotiated_cipher_suite().and_then(|suite| suite.tls13()).expect("TLS 1.3");
    (pair.server, Sealer::of(suite, pair.client.dangerous_extract_secrets().expect("permitted").tx))
}

#[test]
fn continues_in_both_directions_with_every_suite() {
    let data: Vec<u8> = (0..40_000u32).map(|n| n as u8).collect();
    for suite in SUITES {
        let mut pair = Pair::new(suite);
        assert_eq!(pair.ask(b"before", 1000).expect("data"), b"before");
        let mut kernel = pair.hand_over();
        for piece in [7, 16_406, 100_000] {
            assert!(pair.ask(&data, piece).expect("data") == data);
            assert!(!pair.answer(&mut kernel, 6));
        }
        pair.client.send_close_notify();
        pair.ask(b"", 1).expect("a clean end");
        assert!(pair.server.0.is_closed());
    }
}

#[test]
fn changes_both_keys_when_the_client_asks() {
    let mut pair = Pair::new(SUITES[1]);
    let mut kernel = pair.hand_over();
    for _ in 0..40 {
        pair.client.refresh_traffic_keys().expect("TLS 1.3");
        assert_eq!(pair.ask(b"with a new key", 3).expect("data"), b"with a new key");
        assert!(pair.answer(&mut kernel, 6));
        assert!(!pair.answer(&mut kernel, 6));
    }
}

#[test]
fn changes_an_aes_key_after_256_gib() {
    let mut pair = Pair::new(SUITES[0]);
    let mut kernel = pair.hand_over();
    let mut renewals: Vec<u64> = (1..=600).collect();
    renewals.retain(|_| pair.answer(&mut kernel, 1 << 30));
    assert_eq!(renewals, [256, 511]);
}

#[test]
fn stays_with_rustls_while_it_is_within_a_message() {
    let mut pair = Pair::new(SUITES[0]);
    pair.server.0.encrypt(b"first", &mut [0; 200]).expect("encrypted");
    pair.server.receive(&[23, 3], 2, &mut Vec::new()).expect("the start of a record");
    pair.server.0.encrypt(b"second", &mut [0; 200]).expect("encrypted");
    assert_eq!(pair.server.0.suite_to_hand_over(), None);

    let mut pair = Pair::new(SUITES[0]);
    pair.client.refresh_traffic_keys().expect("TLS 1.3");
    pair.ask(b"", 1000).expect("a key update");
    assert_eq!(pair.server.0.suite_to_hand_over(), None, "rustls holds back its own key update");
    let mut kernel = pair.hand_over();
    assert!(!pair.answer(&mut kernel, 6));
}

#[test]
fn closes_clients_that_break_the_rules() {
    use ContentType::{Alert, ApplicationData, Handshake};
    let cases: [&[(ContentType, &[u8])]; 9] = [
        &[(Handshake, &[1, 0, 0, 1, 0])],
        &[(Handshake, &[24, 0, 0, 1, 2])],
        &[(Handshake, &[24, 0, 0, 1, 0, 24])],
        &[(Handshake, &[])],
        &[(Handshake, &[24, 0]), (ApplicationData, b"between")],
        &[(Alert, &[2, 40])],
        &[(Alert, &[1])],
        &[(ApplicationData, &[0; RECORD_DATA + 1])],
        &[(ApplicationData, &[][..]); 33],
    ];
    for (number, records) in cases.into_iter().enumerate() {
        let (mut server, mut client) = hostile();
        let mut data = Vec::new();
        let results: Vec<bool> = (records.iter())
            .map(|(typ, content)| server.receive(&client.seal(*typ, content), 1000, &mut data).is_ok())
            .collect();
        assert_eq!(results.iter().position(|ok| !ok), Some(records.len() - 1), "case {number}");
        assert!(data.is_empty() && server.0.offload().is_none(), "case {number}");
    }
}

#[test]
fn accepts_a_key_update_in_several_records() {
    let (mut server, mut client) = hostile();
    for byte in KEY_REQUEST {
        server.receive(&client.seal(ContentType::Handshake, &[byte]), 100, &mut Vec::new()).expect("a part");
    }
    assert!(server.0.offload().expect("handed over").spend(1).expect("a key").is_some());
}

#[test]
fn ignores_data_after_the_end() {
    let (mut server, mut client) = hostile();
    let mut data = Vec::new();
    let records: [(_, &[u8]); 3] = [
        (ContentType::Alert, &[1, 90]),
        (ContentType::Alert, &[1, 0]),
        (ContentType::ApplicationData, b"late"),
    ];
    let bytes = records.map(|(typ, content)| client.seal(typ, content)).concat();
    server.receive(&bytes, 1000, &mut data).expect("a clean end");
    assert!(server.0.is_closed() && data.is_empty());
}

#[test]
fn never_accepts_damaged_or_repeated_records() {
    for at in 0..26 {
        let (mut server, mut client) = hostile();
        let mut data = Vec::new();
        let mut bytes = client.seal(ContentType::ApplicationData, b"data");
        bytes[at] ^= 0x80;
        bytes.extend([0; 20_000]);
        server.receive(&bytes, 1000, &mut data).expect_err("damaged");
        assert!(data.is_empty());
    }
    let (mut server, mut client) = hostile();
    let mut data = Vec::new();
    let record = client.seal(ContentType::ApplicationData, b"data");
    server.receive(&record, 1000, &mut data).expect("the first time");
    server.receive(&record, 1000, &mut data).expect_err("repeated");
    assert_eq!(data, b"data");
}
