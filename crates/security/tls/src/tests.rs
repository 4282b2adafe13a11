//! Settings and certificates for the tests. Each directory in `tests/certificates` has a script `create`.

use std::{fs, io, path::Path, sync::Arc, time::Duration};

use ottla_types::{ClientAuth, KeyStoreConfig, TlsConfig};
use rustls::{
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime},
};

use crate::{RevocationLists, Settings, settings, stores::pem_certificates};

/// Reads a file below `tests/certificates`.
pub(crate) fn read_file(name: &str) -> io::Result<Vec<u8>> {
    fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/certificates").join(name))
}

fn read_text(name: &str) -> String {
    String::from_utf8(read_file(name).expect(name)).expect("a text")
}

/// Returns the certificates in a PEM file.
pub(crate) fn certificates(name: &str) -> Vec<CertificateDer<'static>> {
    pem_certificates(&read_text(name), name).expect("certificates")
}

pub(crate) fn store(format: &str, name: &str, password: Option<&str>) -> KeyStoreConfig {
    let location = Some(name.into());
    let password = password.map(Into::into);
    KeyStoreConfig { format: format.into(), location, password, certificates: None }
}

/// Returns settings with a PEM file as key store.
pub(crate) fn config(name: &str) -> TlsConfig {
    TlsConfig {
        key_store: store("PEM", name, None),
        trust_store: store("PEM", "ca.pem", None),
        protocols: vec!["TLSv1.2".into(), "TLSv1.3".into()],
        client_auth: ClientAuth::Required,
        checks_host_names: true,
        ..TlsConfig::default()
    }
}

pub(crate) fn usable(config: TlsConfig) -> Settings {
    Settings::read("SECURE", config, &read_file).expect("usable settings")
}

/// Returns settings with a PEM file as trust store.
pub(crate) fn trusting(name: &str) -> Settings {
    usable(TlsConfig { trust_store: store("PEM", name, None), ..config("server.pem") })
}

pub(crate) fn provider() -> CryptoProvider {
    settings::provider("SECURE", &TlsConfig::default(), &[&rustls::version::TLS13]).expect("the default")
}

pub(crate) fn in_year(year: u64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 31_557_600))
}

/// Verifies a chain twice: as a client's chain, and as that of the node at `host`.
pub(crate) fn verify_at(
    settings: &Settings,
    lists: &Arc<RevocationLists>,
    chain: &[CertificateDer<'_>],
    host: &str,
    year: u64,
) -> [Result<(), String>; 2] {
    let now = in_year(year);
    let host = ServerName::try_from(host).expect("a host");
    let client =
        settings.client_verifier(lists).expect("roots").verify_client_cert(&chain[0], &chain[1..], now);
    let node = settings.node_verifier(lists).verify_server_cert(&chain[0], &chain[1..], &host, &[], now);
    [client.map(drop), node.map(drop)].map(|result| result.map_err(|error| error.to_string()))
}

#[track_caller]
pub(crate) fn assert_refused(result: &Result<(), String>, cause: &str) {
    assert!(result.as_ref().is_err_and(|why| why.contains(cause)), "{cause}: {result:?}");
}

/// A chain of `cases/chains.pem`.
pub(crate) struct ChainCase {
    pub(crate) name: String,
    /// The expected result as a client's chain and as that of the node `localhost`: `accepted`, or a
    /// substring of the error.
    pub(crate) results: [String; 2],
    pub(crate) chain: Vec<CertificateDer<'static>>,
}

pub(crate) fn prepared() -> Vec<ChainCase> {
    let read = |text: &str| {
        let head: Vec<_> = text.lines().next().expect("a head").split(" | ").collect();
        let chain = pem_certificates(text, head[0]).expect("certificates");
        ChainCase { name: head[0].into(), results: [head[1].into(), head[2].into()], chain }
    };
    let text = format!("\n{}", read_text("cases/chains.pem"));
    text.split("\ncase ").skip(1).map(read).collect()
}

/// Returns the prepared chain with this name.
pub(crate) fn prepared_chain(name: &str) -> Vec<CertificateDer<'static>> {
    prepared().into_iter().find(|one| one.name == name).expect(name).chain
}
