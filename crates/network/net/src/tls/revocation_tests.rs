//! Revocation lists that change while a listener runs.

use std::{fs, io};

use ottla_config::ClientAuth;
use rustls::{HandshakeKind, pki_types::ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{
    tests::{config, path, store, tls},
    *,
};

/// Returns settings with the certificate `name` (`good` or `revoked`) and the given CRL files.
fn settings(name: &str, revocation_lists: Vec<String>) -> TlsConfig {
    let trust_store = store("PEM", "cases/trusted.pem", None);
    let own = config(&format!("cases/{name}.pem"));
    TlsConfig { trust_store, revocation_lists, client_auth: ClientAuth::Required, ..own }
}

/// Connects, and waits for one byte from the server. Returns the kind of handshake, such as full or resumed.
async fn shake_hands(client: &Tls, server: &Tls) -> io::Result<Option<HandshakeKind>> {
    let (near, far) = tokio::io::duplex(1 << 20);
    let serve = async {
        let mut stream = TlsAcceptor::from(server.server().expect("it accepts")).accept(far).await?;
        stream.write_all(b"1").await?;
        stream.flush().await?;
        io::Result::Ok(stream)
    };
    let ask = async {
        let host = ServerName::try_from("localhost").expect("a host");
        let mut stream = TlsConnector::from(client.client()).connect(host, near).await?;
        stream.read_u8().await?;
        io::Result::Ok(stream)
    };
    let (served, asked) = tokio::join!(serve, ask);
    served?;
    Ok(asked?.get_ref().1.handshake_kind())
}

#[tokio::test]
async fn resumes_no_session_when_there_are_lists() {
    let lists = |name: &str| vec![path(&format!("cases/{name}.crl"))];
    for is_server in [true, false] {
        let checking = tls(settings("good", Vec::new()));
        let other = tls(settings("revoked", Vec::new()));
        let (client, server) = if is_server { (&other, &checking) } else { (&checking, &other) };
        shake_hands(client, server).await.expect("no lists");
        assert_eq!(shake_hands(client, server).await.expect("no lists"), Some(HandshakeKind::Resumed));
        assert!(checking.update(settings("good", lists("empty"))).expect("a list"));
        for _ in 0..2 {
            assert_eq!(shake_hands(client, server).await.expect("not revoked"), Some(HandshakeKind::Full));
        }
        assert!(checking.update(settings("good", lists("current"))).expect("a list"));
        shake_hands(client, server).await.expect_err("revoked");
    }
}

#[tokio::test]
async fn updates_lists_and_stores_apart_from_each_other() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let usual = settings("good", vec![file.path().to_string_lossy().into_owned()]);
    let install = |name: &str| fs::copy(path(&format!("cases/{name}")), file.path()).expect("copied");
    install("empty.crl");
    let server = tls(usual.clone());
    let revoked = tls(settings("revoked", Vec::new()));
    assert!(!server.update(usual.clone()).expect("nothing has changed"));

    // An unusable key store does not prevent a new CRL from being loaded.
    install("current.crl");
    let broken = TlsConfig { key_store: store("PEM", "missing.pem", None), ..usual.clone() };
    assert!(server.update(broken).expect_err("no key store").problem().contains("missing.pem"));
    assert!(!server.has_unusable_lists());
    let why = shake_hands(&revoked, &server).await.expect_err("revoked").to_string();
    assert!(why.contains("is revoked"), "{why}");

    // If the new CRL is corrupt, the old one stays in effect, and the other settings are still updated.
    install("key.pem");
    let changed = TlsConfig { protocols: vec!["TLSv1.2".into()], ..usual };
    assert!(server.update(changed.clone()).expect_err("no list").problem().contains("is corrupt"));
    assert!(server.has_unusable_lists() && server.revocation_lists_expiry().is_some());
    assert_eq!(server.current.load().stores.settings.config(), &changed);
    shake_hands(&revoked, &server).await.expect_err("still revoked");

    install("empty.crl");
    assert!(server.update(changed).expect("a list") && !server.has_unusable_lists());
    shake_hands(&revoked, &server).await.expect("not revoked any more");
}
