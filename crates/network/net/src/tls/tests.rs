//! TLS over real sockets: key stores, trust, client certificates, reloading of settings, and clients that
//! violate the protocol.

use ottla_config::{ClientAuth, KeyStoreConfig};
use rustls::pki_types::ServerName;
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::*;
use crate::tests::*;

pub(super) fn path(name: &str) -> String {
    format!("{}/../../security/tls/tests/certificates/{name}", env!("CARGO_MANIFEST_DIR"))
}

pub(super) fn store(format: &str, name: &str, password: Option<&str>) -> KeyStoreConfig {
    KeyStoreConfig {
        format: format.into(),
        location: Some(path(name)),
        password: password.map(Into::into),
        certificates: None,
    }
}

/// Settings with a PEM file as key store.
pub(crate) fn config(name: &str) -> TlsConfig {
    TlsConfig {
        key_store: store("PEM", name, None),
        trust_store: store("PEM", "ca.pem", None),
        protocols: vec!["TLSv1.2".into(), "TLSv1.3".into()],
        checks_host_names: true,
        ..TlsConfig::default()
    }
}

pub(crate) fn tls(config: TlsConfig) -> Arc<Tls> {
    Tls::new("SECURE", config, true).expect("usable settings")
}

pub(super) async fn start(config: TlsConfig) -> World {
    protected_world(Limits::default(), ConnectionLimits::default(), Some(tls(config))).await
}

pub(super) async fn connect(
    world: &World,
    client: TlsConfig,
    host: &str,
) -> std::io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(world.addr).await.expect("connected");
    let name = ServerName::try_from(host.to_owned()).expect("a host");
    TlsConnector::from(Tls::new("SECURE", client, false).expect("usable settings").client())
        .connect(name, stream)
        .await
}

pub(super) async fn echoes(client: &mut TlsStream<TcpStream>, body: &[u8]) {
    send(client, body).await;
    assert!(receive(client).await == body, "{} bytes", body.len());
}

#[tokio::test]
async fn receives_and_sends_frames_of_every_size() {
    let world = start(config("server.pem")).await;
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let settings = TlsConfig { protocols: vec![protocol.into()], ..config("client.pem") };
        let client = connect(&world, settings, "localhost").await.expect("trusted");
        let (mut rx, mut tx) = tokio::io::split(client);
        let sizes = [1, 5, 16_383, 16_384, 16_385, 40_000, 65_536, 131_068, 700_001, 3 << 20, 7_000_001, 2];
        let bodies: Vec<Vec<u8>> = sizes.iter().map(|n| (0..*n).map(|i| (i % 253) as u8).collect()).collect();
        let writing = async {
            for body in &bodies {
                send(&mut tx, body).await;
            }
            send(&mut tx, b"f").await;
        };
        let reading = async {
            for body in &bodies {
                assert!(receive(&mut rx).await == *body, "{} bytes", body.len());
            }
            let file = receive(&mut rx).await;
            assert!(file[..100_000].iter().zip(5u32..).all(|(b, i)| *b == (i % 251) as u8));
            assert_eq!(&file[100_000..], b"end");
        };
        tokio::join!(writing, reading);
    }
}

#[tokio::test]
async fn serves_further_requests_after_a_file() {
    let world = start(config("server.pem")).await;
    let mut client = connect(&world, config("client.pem"), "localhost").await.expect("trusted");
    for size in [1, 20_000, 3 << 20] {
        send(&mut client, b"f").await;
        let file = receive(&mut client).await;
        assert!(file[..100_000].iter().zip(5u32..).all(|(b, i)| *b == (i % 251) as u8));
        echoes(&mut client, &vec![b'x'; size]).await;
    }
    send(&mut client, b"c").await;
    assert_eq!(client.read(&mut [0]).await.expect("the alert that ends a connection"), 0);
}

#[tokio::test]
async fn reads_key_stores_of_every_format() {
    let inline = |name: &str| Some(std::fs::read_to_string(path(name)).expect("a file").replace('\n', " "));
    let pem =
        |certificates| KeyStoreConfig { format: "PEM".into(), certificates, ..KeyStoreConfig::default() };
    let with = |key_store, key_password: Option<&str>, trust_store| TlsConfig {
        key_store,
        key_password: key_password.map(Into::into),
        trust_store,
        ..config("server.pem")
    };
    let secret = Some("secret");
    for settings in [
        with(store("PEM", "encrypted.pem", None), secret, store("PKCS12", "trust.p12", secret)),
        // Java's tools write PKCS12 by default, and Kafka's default type is JKS.
        with(store("JKS", "server.p12", secret), None, store("JKS", "trust.p12", secret)),
        with(store("JKS", "server.jks", secret), Some("other1"), store("JKS", "trust.jks", None)),
        TlsConfig {
            key: inline("server.pem"),
            ..with(pem(inline("server.pem")), None, pem(inline("ca.pem")))
        },
    ] {
        let world = start(settings.clone()).await;
        let mut client = connect(&world, settings, "127.0.0.1").await.expect("trusted");
        echoes(&mut client, b"1").await;
    }
}

#[tokio::test]
async fn accepts_certificates_of_x509_version_1() {
    let required = |name| TlsConfig { client_auth: ClientAuth::Required, ..config(name) };
    let world = start(required("version1.pem")).await;
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let client = TlsConfig { protocols: vec![protocol.into()], ..config("version1.pem") };
        // The common name is the only host name of such a certificate.
        let mut client = connect(&world, client, "version1").await.expect("signed by the CA");
        echoes(&mut client, b"1").await;
    }
    assert_eq!(
        world.service.certified.lock()[0].as_ref().map(|user| user.as_str()),
        Some("User:CN=version1")
    );
    connect(&world, config("client.pem"), "localhost").await.expect_err("another host");

    let stranger = TlsConfig { trust_store: store("PEM", "friend.pem", None), ..config("friend.pem") };
    connect(&world, stranger.clone(), "version1").await.expect_err("an unknown CA");
    let world = start(TlsConfig { client_auth: ClientAuth::Required, ..stranger }).await;
    let trusting = TlsConfig {
        checks_host_names: false,
        trust_store: store("PEM", "friend.pem", None),
        ..config("version1.pem")
    };
    if let Ok(mut client) = connect(&world, trusting, "localhost").await {
        assert!(closed(&mut client).await);
    }
    assert!(world.service.certified.lock().is_empty());
}

#[tokio::test]
async fn server_shows_the_certificate_that_fits_the_client() {
    let both = store("PKCS12", "both.p12", Some("secret"));
    let rsa = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    let ec = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    let all = &["TLSv1.2", "TLSv1.3"][..];
    let old = &["TLSv1.2"][..];
    let new = &["TLSv1.3"][..];
    for (enabled, offered, suites, expected) in [
        (all, old, &[rsa][..], "CN=rsa"),
        (all, old, &[ec], "CN=ec"),
        (all, new, &[], "CN=ec"),
        (old, all, &["TLS_AES_128_GCM_SHA256", rsa], "CN=rsa"),
    ] {
        let with = |protocols: &[&str], suites: &[&str]| {
            let own = |names: &[&str]| names.iter().copied().map(Into::into).collect();
            let key_store = both.clone();
            let trust_store = both.clone();
            TlsConfig {
                protocols: own(protocols),
                cipher_suites: own(suites),
                key_store,
                trust_store,
                ..config("server.pem")
            }
        };
        let world = start(with(enabled, &[])).await;
        let client = connect(&world, with(offered, suites), "localhost").await.expect(expected);
        let shown = client.get_ref().1.peer_certificates().expect("a certificate");
        assert_eq!(CertificateNames::read(&shown[0]).expect("names").subject, expected);
    }
}

#[tokio::test]
async fn connects_when_both_sides_have_an_unusual_chain() {
    for family in ["ca-flag", "policy", "sha512", "p521", "pss"] {
        let trust_store = store("PEM", &format!("chains/{family}-ca.pem"), None);
        let own = config(&format!("chains/{family}.pem"));
        let settings = TlsConfig { trust_store, client_auth: ClientAuth::Required, ..own };
        let world = start(settings.clone()).await;
        for protocol in ["TLSv1.2", "TLSv1.3"] {
            let client = TlsConfig { protocols: vec![protocol.into()], ..settings.clone() };
            echoes(&mut connect(&world, client, "localhost").await.expect(family), b"1").await;
        }
    }
}

#[test]
fn names_the_file_and_the_remedy() {
    let secret = Some("secret");
    let keys = |key_store| TlsConfig { key_store, ..config("server.pem") };
    for (settings, expected) in [
        (keys(KeyStoreConfig::default()), "SSL needs a certificate. Set ssl.keystore.location"),
        (keys(store("JKS", "missing.jks", secret)), "missing.jks of type JKS: No such file"),
        (keys(store("JKS", "server.pem", secret)), "server.pem is a PEM file. Set ssl.keystore.type=PEM"),
        (
            keys(store("PKCS12", "server.p12", Some("no"))),
            "the password is wrong. Correct ssl.keystore.password",
        ),
        (keys(store("JKS", "server.jks", Some("no"))), "the password is wrong. Correct ssl.key.password"),
        (keys(store("PKCS12", "server.p12", None)), "key store password is not specified"),
        (keys(store("PKCS12", "create", secret)), "cannot be read"),
        (keys(store("PEM", "encrypted.pem", None)), "has an encrypted private key. Set ssl.key.password"),
        (keys(store("PEM", "server.pem", secret)), "cannot be specified with PEM format"),
        (keys(store("PEM", "ca.pem", None)), "openssl pkcs8 -topk8"),
        (keys(store("PEM", "mixed.pem", None)), "the private key does not belong to the certificate"),
        (keys(store("PEM", "unusual/pss-key.pem", None)), "keys of the type RSASSA-PSS are not supported"),
        (
            TlsConfig { protocols: vec!["TLSv1.1".into()], ..config("server.pem") },
            "must contain TLSv1.2 or TLSv1.3",
        ),
        (
            TlsConfig { cipher_suites: vec!["RC4".into()], ..config("server.pem") },
            "no supported cipher suite",
        ),
        (TlsConfig { principal_rules: "CN".into(), ..config("server.pem") }, "ssl.principal.mapping.rules"),
    ] {
        let problem = Tls::new("SECURE", settings, true).expect_err(expected).to_string();
        assert!(problem.starts_with("listener SECURE: ") && problem.contains(expected), "{problem}");
    }
}

#[tokio::test]
async fn knows_the_user_of_a_client_certificate() {
    let rules = "RULE:^O=Ottla,CN=(.*)$/$1/L".to_owned();
    let settings =
        |client_auth| TlsConfig { client_auth, principal_rules: rules.clone(), ..config("server.pem") };
    let anonymous = TlsConfig { key_store: KeyStoreConfig::default(), ..config("client.pem") };
    for (auth, certified) in [(ClientAuth::Required, Some("User:alice")), (ClientAuth::None, None)] {
        let world = start(settings(auth)).await;
        let mut client = connect(&world, config("client.pem"), "localhost").await.expect("trusted");
        echoes(&mut client, b"1").await;
        assert_eq!(world.service.certified.lock()[0].as_ref().map(|user| user.as_str()), certified);
    }
    let world = start(settings(ClientAuth::Requested)).await;
    let mut client = connect(&world, anonymous.clone(), "localhost").await.expect("trusted");
    echoes(&mut client, b"1").await;
    let world = start(settings(ClientAuth::Required)).await;
    // In TLS 1.3, the client learns about the refusal when it reads.
    if let Ok(mut client) = connect(&world, anonymous, "localhost").await {
        assert!(closed(&mut client).await);
    }
    // No rule matches this certificate's name.
    let mut client = connect(&world, config("named.pem"), "localhost").await.expect("trusted");
    assert!(closed(&mut client).await);
    assert!(world.service.certified.lock().is_empty());
}

#[tokio::test]
async fn trusts_only_known_certificates_and_hosts() {
    let world = start(config("server.pem")).await;
    let refused = connect(&world, config("client.pem"), "other.example").await.expect_err("another host");
    assert!(refused.to_string().contains("certificate"), "{refused}");
    let lenient = TlsConfig { checks_host_names: false, ..config("client.pem") };
    connect(&world, lenient, "other.example").await.expect("the host is not checked");
    let stranger = TlsConfig { trust_store: store("PEM", "named.pem", None), ..config("client.pem") };
    // The file also contains the issuer's certificate. Trusting only its first certificate must not be
    // enough.
    connect(&world, stranger.clone(), "localhost").await.expect("its issuer is trusted");
    let text = std::fs::read_to_string(path("named.pem")).expect("a file");
    let own = text.split_inclusive("-----END CERTIFICATE-----").next().map(Into::into);
    let only = KeyStoreConfig { format: "PEM".into(), certificates: own, ..KeyStoreConfig::default() };
    let stranger = TlsConfig { trust_store: only, ..stranger };
    connect(&world, stranger.clone(), "localhost").await.expect_err("an unknown certificate");
    // As in Java, a certificate in the trust store needs no trusted issuer, and its common name serves as its
    // host name.
    let world = start(config("named.pem")).await;
    connect(&world, stranger.clone(), "LOCALHOST").await.expect("the certificate itself is trusted");
    connect(&world, stranger, "other.example").await.expect_err("another host");
}

#[tokio::test]
async fn refuses_signatures_of_trusted_leaf_certificates() {
    // `friend.pem` is not allowed to sign certificates, but has signed the one in `impostor.pem`.
    let trust_store = store("PEM", "friend.pem", None);
    let trusting = |name| TlsConfig { trust_store: trust_store.clone(), ..config(name) };
    let server = TlsConfig { client_auth: ClientAuth::Required, ..trusting("server.pem") };
    let world = start(server).await;
    let mut client = connect(&world, config("friend.pem"), "localhost").await.expect("trusted");
    echoes(&mut client, b"1").await;
    if let Ok(mut client) = connect(&world, config("impostor.pem"), "localhost").await {
        assert_eq!(timeout(Duration::from_secs(20), closed(&mut client)).await, Ok(true));
    }
    assert_eq!(world.service.certified.lock().len(), 1);
    let world = start(config("impostor.pem")).await;
    connect(&world, trusting("client.pem"), "localhost").await.expect_err("an unknown certificate");
}

#[tokio::test]
async fn uses_new_certificates_without_a_restart() {
    let server = tls(config("server.pem"));
    assert!(!server.update(config("server.pem")).expect("the same settings"));
    let refused = server.update(config("renamed.pem")).expect_err("another name").to_string();
    assert!(refused.contains("DistinguishedName does not match: existing=O=Ottla,CN=server"), "{refused}");
    let two_keys =
        TlsConfig { key_store: store("PKCS12", "both.p12", Some("secret")), ..config("server.pem") };
    let refused = server.update(two_keys).expect_err("another number of keys").to_string();
    assert!(refused.contains("existing store contains 1 entries, new store contains 2"), "{refused}");
    let allowed = TlsConfig { allow_dn_changes: true, ..config("renamed.pem") };
    assert!(server.update(allowed.clone()).expect("permitted"));
    let fewer = TlsConfig { key_store: store("PEM", "named.pem", None), ..allowed };
    assert!(server.update(fewer.clone()).expect_err("fewer names").to_string().contains("SubjectAltNames"));
    assert!(server.update(TlsConfig { allow_san_changes: true, ..fewer }).expect("permitted"));

    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("keys.pem");
    std::fs::copy(path("encrypted.pem"), &file).expect("copied");
    let location = Some(file.to_string_lossy().into_owned());
    let key_store = KeyStoreConfig { format: "PEM".into(), location, ..KeyStoreConfig::default() };
    let settings = TlsConfig { key_store, key_password: Some("secret".into()), ..config("server.pem") };
    let server = tls(settings.clone());
    std::fs::copy(path("server.pem"), &file).expect("copied");
    assert!(server.update(settings).expect("the file has changed"));
}

#[tokio::test]
async fn closes_clients_that_do_not_finish_the_handshake() {
    let limits = Limits { handshake: Duration::from_millis(300), ..Limits::default() };
    let server = tls(config("server.pem"));
    let world = protected_world(limits, ConnectionLimits::default(), Some(server)).await;
    // The start of a long ClientHello.
    let hello = [&[22, 3, 1, 0x3f, 0xff, 1, 0, 0x3f, 0xfb][..], &[0; 9000]].concat();
    for bytes in [&b""[..], &hello[..1], &hello[..4], &hello[..]] {
        let mut client = TcpStream::connect(world.addr).await.expect("connected");
        client.write_all(bytes).await.expect("sent");
        assert_eq!(timeout(Duration::from_secs(20), closed(&mut client)).await, Ok(true), "{}", bytes.len());
    }
    assert!(world.service.certified.lock().is_empty());
}

#[tokio::test]
async fn refuses_plaintext_and_corrupt_records() {
    let world = start(config("server.pem")).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut client, &[0, 18, 0, 3, 0, 0, 0, 1]).await;
    let mut answer = Vec::new();
    let _ = timeout(Duration::from_secs(20), client.read_to_end(&mut answer)).await.expect("closes");
    assert_eq!(answer.first(), Some(&21), "the client gets an alert");
    // Sends a record with an invalid authentication tag after a complete handshake.
    let mut client = connect(&world, config("client.pem"), "localhost").await.expect("trusted");
    echoes(&mut client, b"before").await;
    let (stream, _) = client.get_mut();
    stream.write_all(&[23, 3, 3, 0, 40]).await.expect("sent");
    stream.write_all(&[7; 40]).await.expect("sent");
    let end = timeout(Duration::from_secs(20), client.read(&mut [0])).await.expect("closes");
    assert!(end.expect_err("an alert").to_string().contains("BadRecordMac"));
}

#[tokio::test]
async fn serves_others_while_many_handshakes_wait() {
    let world = start(config("server.pem")).await;
    let mut silent = Vec::new();
    for _ in 0..200 {
        silent.push(TcpStream::connect(world.addr).await.expect("connected"));
    }
    sleep(Duration::from_millis(20)).await;
    let mut client = connect(&world, config("client.pem"), "localhost").await.expect("trusted");
    echoes(&mut client, b"1").await;
    let stopping = world.stop();
    assert!(closed(&mut client).await);
    timeout(Duration::from_secs(20), stopping).await.expect("ends").expect("it ends");
}

/// Runs a handshake with client certificates in memory, and sends data.
fn converse(piece: usize, corruptions: &[(usize, u8)], data: &[u8]) -> std::io::Result<Vec<u8>> {
    let server = tls(TlsConfig { client_auth: ClientAuth::Required, ..config("server.pem") });
    conversation::converse(&server, &tls(config("client.pem")), piece, corruptions, data)
}

#[test]
fn decrypts_data_that_arrives_in_pieces() {
    let data: Vec<u8> = (0..40_000u32).map(|i| (i % 251) as u8).collect();
    for piece in [1, 7, 1000, 100_000] {
        assert!(converse(piece, &[], &data).expect("a valid conversation") == data, "{piece}");
    }
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig::with_cases(200))]

    #[test]
    fn receives_no_data_without_a_handshake(piece in 1usize..100, bytes in proptest::collection::vec(0u8.., 0..200)) {
        let record = [&[22, 3, 1, 0, 200][..], &bytes].concat();
        for bytes in [bytes, record] {
            let received = conversation::begin(&tls(config("server.pem")), &bytes, piece);
            proptest::prop_assert!(received.unwrap_or_default().is_empty());
        }
    }

    /// A corrupted byte must cause an error or truncate the data, but never change it.
    #[test]
    fn never_accepts_corrupt_data(piece in 1usize..3000, at in 0usize..3000, mask in 1u8..) {
        let data = b"data".repeat(100);
        if let Ok(received) = converse(piece, &[(at, mask)], &data) {
            proptest::prop_assert!(data.starts_with(&received));
        }
    }
}

#[test]
fn reads_stores_only_from_files_of_limited_size() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    file.as_file().set_len(1 << 30).expect("a sparse file");
    let large = file.path().to_str().expect("a text");
    for (path, why) in [("/dev/zero", "not a regular file"), (large, "larger than")] {
        let mut config = config("server.pem");
        config.key_store.location = Some(path.to_owned());
        let refused = Tls::new("TLS", config, true).expect_err("refused").to_string();
        assert!(refused.contains(why), "{refused}");
    }
}
