//! Tests of the responses to clients that guess users and passwords.

use std::time::Duration;

use ottla_config::{ConfigSources, FileText, PasswordCredentials, load};
use ottla_metadata::{Image, MetadataEntry};
use ottla_net::{FramePart, SecurityProtocol};
use ottla_security_core::sasl::{
    Client,
    scram::{Credential, Hash, MIN_ITERATIONS},
};

use super::*;
use crate::testing::FrozenClock;

const SETTINGS: &str = r#"
node.id=1
process.roles=broker
controller.quorum.voters=2@localhost:1
controller.listener.names=C
listeners=PLAINTEXT://:1,CLIENTS://:2
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLIENTS:SASL_PLAINTEXT,C:PLAINTEXT
connection.failed.authentication.delay.ms=700
listener.name.clients.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256
listener.name.clients.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="secret";
listener.name.clients.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
"#;

/// Returns an authenticator whose only user is ann.
fn authenticator() -> Authenticator {
    let file = FileText { path: "server.properties", text: SETTINGS };
    let loaded =
        load(&ConfigSources { file: Some(file), ..ConfigSources::default() }).expect("valid settings");
    let mut image = Image::new();
    let hash = Hash::Sha256;
    let salted = hash.salted_password("secret", b"salt", MIN_ITERATIONS);
    let record = Credential::new(hash, &salted, b"salt", MIN_ITERATIONS).record(hash, "ann");
    image.apply(&MetadataEntry::at_level(record, i16::MAX));
    let configs = watch::channel(loaded.broker.into()).1;
    let image = ImageCell::new(Arc::new(image));
    Authenticator::new(configs, Arc::new(image), Arc::default(), Arc::new(FrozenClock), Box::new(|| 7))
}

/// Runs a SASL exchange. Returns the first outcome that is not an immediate response, or `None` on success.
fn authenticate(authenticator: &Authenticator, credentials: &PasswordCredentials) -> Option<CallOutcome> {
    let mut sasl = Box::<Authentication>::default();
    sasl.handshake(&authenticator.listener_config("CLIENTS"), credentials.mechanism.name(), 0)
        .expect("enabled");
    let mut session = Session {
        connection: 1,
        listener: "CLIENTS".into(),
        protocol: SecurityProtocol::SaslPlaintext,
        peer: ([127, 0, 0, 1], 1234).into(),
        principal: None,
        client: Arc::default(),
        remote_client: None,
        sasl: Some(sasl),
        cancels_on_disconnect: false,
        quotas: None,
        wrong_broker_detector: None,
        auth_counts: Default::default(),
    };
    let (mut client, mut token) = Client::with_password(credentials, &[7; 32]);
    loop {
        let frame = match authenticator.serve(&mut session, token.into()) {
            CallOutcome::Now(frame) => frame,
            other => return Some(other),
        };
        let FramePart::Bytes(bytes) = &frame.0[0] else { panic!("a part in a file") };
        token = client.answer(&bytes[4..]).expect("a valid answer")?;
    }
}

#[tokio::test(start_paused = true)]
async fn delays_wrong_passwords_and_unknown_users_alike() {
    let authenticator = authenticator();
    for mechanism in [SaslMechanism::Plain, SaslMechanism::ScramSha256] {
        assert!(
            authenticate(&authenticator, &PasswordCredentials::new(mechanism, "ann", "secret")).is_none()
        );
        for (user, password) in [("ann", "wrong"), ("eve", "secret")] {
            let outcome = authenticate(&authenticator, &PasswordCredentials::new(mechanism, user, password));
            let Some(CallOutcome::Last(mut answer)) = outcome else { panic!("{user} is not refused") };
            let early = tokio::time::timeout(Duration::from_millis(690), &mut answer).await;
            assert!(early.is_err(), "{mechanism:?} {user}");
            let due = tokio::time::timeout(Duration::from_millis(20), &mut answer).await;
            assert!(due.is_ok(), "{mechanism:?} {user}");
        }
    }
}

#[test]
fn revokes_an_authentication_when_its_plain_password_changes() {
    let mut authenticator = authenticator();
    let credentials = authenticator.check_password("CLIENTS", "ann", "secret").expect("the right password");
    for (old, new, is_kept) in [
        ("user_ann", "user_bob=other user_ann", true),
        ("secret", "changed", false),
        ("user_ann", "user_bob", false),
        ("=PLAIN,", "=", false),
    ] {
        let file = FileText { path: "server.properties", text: &SETTINGS.replace(old, new) };
        let loaded =
            load(&ConfigSources { file: Some(file), ..ConfigSources::default() }).expect("valid settings");
        authenticator.configs = watch::channel(loaded.broker.into()).1;
        assert_eq!(authenticator.still_accepts(&credentials), is_kept, "{new}");
    }
}
