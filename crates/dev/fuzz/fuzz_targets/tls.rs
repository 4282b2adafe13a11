//! Fuzzes TLS connections. If the first byte is odd, the server receives the rest in place of a handshake. If
//! it is even, the rest describes how to corrupt a valid conversation, as a list of two-byte positions, each
//! followed by a mask. The server must never decrypt any data that the client did not send.

#![no_main]

use std::sync::{Arc, LazyLock};

use libfuzzer_sys::fuzz_target;
use ottla_config::{ClientAuth, KeyStoreConfig, TlsConfig};
use ottla_net::{Tls, conversation};

const DATA: &[u8] = &[b'x'; 300];

/// Reads the certificates of the unit tests.
fn tls(name: &str) -> Arc<Tls> {
    let store = |name| KeyStoreConfig {
        format: "PEM".into(),
        location: Some(format!(
            "{}/../../security/tls/tests/certificates/{name}",
            env!("CARGO_MANIFEST_DIR")
        )),
        ..KeyStoreConfig::default()
    };
    let config = TlsConfig {
        key_store: store(name),
        trust_store: store("ca.pem"),
        client_auth: ClientAuth::Required,
        protocols: vec!["TLSv1.2".into(), "TLSv1.3".into()],
        ..TlsConfig::default()
    };
    Tls::new("FUZZ", config, true).expect("usable settings")
}

static SIDES: LazyLock<(Arc<Tls>, Arc<Tls>)> = LazyLock::new(|| (tls("server.pem"), tls("client.pem")));

fuzz_target!(|data: &[u8]| {
    let [kind, rest @ ..] = data else { return };
    let (server, client) = &*SIDES;
    let piece = 1 + usize::from(kind / 2) * 16;
    if kind % 2 == 1 {
        assert!(conversation::begin(server, rest, piece).unwrap_or_default().is_empty());
        return;
    }
    let corruption = |bytes: &[u8]| (usize::from(u16::from_be_bytes([bytes[0], bytes[1]]) % 4096), bytes[2]);
    let corruptions: Vec<_> = rest.chunks_exact(3).take(8).map(corruption).collect();
    if let Ok(received) = conversation::converse(server, client, piece, &corruptions, DATA) {
        assert!(DATA.starts_with(&received));
    }
});
