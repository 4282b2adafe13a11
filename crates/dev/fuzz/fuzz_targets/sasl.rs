//! Fuzzes the SASL authentication of a connection. No user other than `ann` may be authenticated.
//!
//! The input is normally a list of steps, each of which consists of a kind byte, a length byte, and that many
//! bytes. If the first byte is 255, the rest is two messages from an impostor server. If it is 254, the rest
//! is the header and the claims of an OAuth token and an identity provider's keys, separated by zero bytes.

#![no_main]

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use base64::{
    Engine as _,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use libfuzzer_sys::fuzz_target;
use ottla_codec::persisted::metadata::DelegationTokenRecord;
use ottla_config::{ConfigSources, FileText, PasswordCredentials, SaslConfig, SaslMechanism, load};
use ottla_metadata::{Image, MetadataEntry};
use ottla_security_core::{
    sasl::{
        Authentication, Client, KeySet, KeySets, SaslContext,
        scram::{Credential, Hash, MIN_ITERATIONS, TokenCredentials},
    },
    token,
};
use ottla_types::Millis;

const PASSWORD: &str = "secret";
/// `delegation.token.secret.key`.
const TOKEN_SECRET: &str = "key";
/// The id of a delegation token of `ann`.
const TOKEN_ID: &str = "id";
/// Wall clock time at the first step, in milliseconds.
const START: i64 = 1_000_000;
const KEYS_URL: &str = "file:///keys";
/// The identity provider's key.
const KEYS: &str = r#"{"keys":[{"kty":"EC","crv":"P-256","kid":"k",
    "x":"fy_t-PQtERL44_UKMPjdxf8Z8aXr4yt-anmsF3zY-pQ","y":"p_8fehURwhCALQFR8ZvIE-sRCtR3rSrMHmPp9fFVbwE"}]}"#;
/// The only OAuth token that this key has signed. It is for `ann`, and expires 1000 seconds after the start.
const SIGNED: &str = "eyJhbGciOiJFUzI1NiIsImtpZCI6ImsifQ.eyJzdWIiOiJhbm4iLCJpc3MiOiJtZSIsImF1ZCI6ImthZmthIiwiaWF0IjoxLCJle\
    HAiOjIwMDB9.WDC1PnlapirJdP59v_Cqq6gwBlBBrbT3pAGDacCyj49155duFHVxXuwgi59mALcqW5xD2vGaomu8IT-qqPaFcA";
/// Sessions expire after ten seconds, so that clients can reauthenticate. The listener OPEN accepts unsigned
/// tokens.
const SETTINGS: &str = r#"
node.id=1
process.roles=broker
controller.quorum.voters=2@localhost:1
controller.listener.names=C
listeners=PLAINTEXT://:1,CLIENTS://:2,OPEN://:3
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLIENTS:SASL_PLAINTEXT,OPEN:SASL_PLAINTEXT,C:PLAINTEXT
connections.max.reauth.ms=10000
listener.name.clients.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER
listener.name.clients.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="secret";
listener.name.clients.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.clients.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.clients.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;
listener.name.clients.oauthbearer.sasl.server.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler
sasl.oauthbearer.jwks.endpoint.url=file:///keys
sasl.oauthbearer.expected.issuer=me
sasl.oauthbearer.expected.audience=kafka
listener.name.open.sasl.enabled.mechanisms=OAUTHBEARER
listener.name.open.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;
"#;
/// The mechanisms with which `ann` authenticates: three with her password, one with her delegation token, and
/// one with her OAuth token.
const MECHANISMS: [&str; 5] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "SCRAM-SHA-256", "OAUTHBEARER"];

/// The rules of the listeners, and the credentials of `ann`.
static CONFIG: LazyLock<SaslConfig> = LazyLock::new(|| {
    let file = FileText { path: "server.properties", text: SETTINGS };
    let loaded =
        load(&ConfigSources { file: Some(file), ..ConfigSources::default() }).expect("valid settings");
    loaded.broker.sasl.clone()
});

static IMAGE: LazyLock<Image> = LazyLock::new(|| {
    let mut image = Image::new();
    for hash in [Hash::Sha256, Hash::Sha512] {
        let salted = hash.salted_password(PASSWORD, b"salt", MIN_ITERATIONS);
        let record = Credential::new(hash, &salted, b"salt", MIN_ITERATIONS).record(hash, "ann");
        image.apply(&MetadataEntry::at_level(record, i16::MAX));
    }
    let delegation = DelegationTokenRecord::default()
        .with_token_id(TOKEN_ID.into())
        .with_owner("User:ann".into())
        .with_max_timestamp(i64::MAX)
        .with_expiration_timestamp(START + 60_000);
    image.apply(&MetadataEntry::at_level(delegation, i16::MAX));
    image
});

static KEY_SETS: LazyLock<KeySets> = LazyLock::new(|| key_sets(KEYS.as_bytes()).expect("valid keys"));
static TOKEN_CREDENTIALS: LazyLock<TokenCredentials> = LazyLock::new(TokenCredentials::default);

fn key_sets(text: &[u8]) -> Option<KeySets> {
    Some(KeySets::from([(KEYS_URL.to_owned(), Arc::new(KeySet::parse(text).ok()?))]))
}

/// Returns Ottla's own SASL client and its first token. `credentials` is an index into [`MECHANISMS`].
fn client(credentials: usize) -> (Client, Vec<u8>) {
    let mechanism = SaslMechanism::named(MECHANISMS[credentials]).expect("known");
    let credentials = match credentials {
        0..3 => PasswordCredentials::new(mechanism, "ann", PASSWORD),
        3 => {
            let hmac = BASE64_STANDARD.encode(token::hmac(TOKEN_SECRET, TOKEN_ID));
            PasswordCredentials { is_token: true, ..PasswordCredentials::new(mechanism, TOKEN_ID, &hmac) }
        }
        _ => return Client::with_token(SIGNED, &BTreeMap::new()),
    };
    Client::with_password(&credentials, &[7; 32])
}

fn sasl_context(keys: &KeySets, now: i64, drawn: u8) -> SaslContext<'_> {
    SaslContext {
        image: &IMAGE,
        token_secret: Some(TOKEN_SECRET),
        token_credentials: &TOKEN_CREDENTIALS,
        keys,
        kerberos: None,
        wall: Millis(START + now),
        now: Millis(now),
        random: [drawn; 32],
    }
}

fuzz_target!(|data: &[u8]| {
    if let [0xff, messages @ ..] = data {
        return impersonate_server(messages);
    }
    if let [0xfe, parts @ ..] = data {
        return forge(parts);
    }
    let rules = &CONFIG.listeners["CLIENTS"];
    let mut server = Authentication::default();
    let mut now = 0;
    let mut drawn = 0_u8;
    // Our own client, and its next token.
    let mut own: Option<(Client, Vec<u8>)> = None;
    let mut rest = data;
    while let [kind, length, after @ ..] = rest {
        let (step, after) = after.split_at(after.len().min(usize::from(*length)));
        rest = after;
        let chosen = usize::from(step.first().copied().unwrap_or_default());
        let mut token = step.to_vec();
        let mut is_own = false;
        match kind % 6 {
            0 if server.handshake(rules, &String::from_utf8_lossy(step), 1).is_err() => return,
            1 if server
                .handshake(rules, MECHANISMS[chosen % MECHANISMS.len()], i16::from(*kind > 6))
                .is_err() =>
            {
                return;
            }
            0 | 1 => continue,
            2 => {
                now += i64::from(*length) * 100;
                let _ = server.is_expired(Millis(now));
                server.begin_reauthentication(Millis(now));
                continue;
            }
            3 => {
                own = Some(client(chosen % MECHANISMS.len()));
                continue;
            }
            4 => {
                // The step's bytes are an XOR mask for our own client's next token.
                let Some((_, next)) = &own else { continue };
                token = next.clone();
                is_own = true;
                for (byte, mask) in token.iter_mut().zip(step) {
                    *byte ^= mask;
                }
            }
            _ => {}
        }
        drawn = drawn.wrapping_add(1);
        // After a refusal, the connection is closed.
        let Ok(accepted) = server.token(rules, &token, &sasl_context(&KEY_SETS, now, drawn)) else { return };
        assert!(server.principal().is_none_or(|principal| principal.as_str() == "User:ann"));
        if is_own && let Some((mut client, _)) = own.take() {
            match client.answer(&accepted.token) {
                Ok(Some(next)) => own = Some((client, next)),
                Ok(None) => assert!(server.principal().is_some(), "only one side is satisfied"),
                Err(_) => {}
            }
        }
    }
});

/// Sends our own client the messages of a server that does not know the credential. The client must not
/// complete the authentication.
fn impersonate_server(messages: &[u8]) {
    let (first, last) = messages.split_at(messages.len() / 2);
    let (mut client, _) = client(1);
    if matches!(client.answer(first), Ok(Some(_))) {
        assert!(client.answer(last).is_err());
    }
}

/// Sends OAuth tokens with arbitrary headers and claims. Only the listener OPEN may accept a user other than
/// `ann`.
fn forge(parts: &[u8]) {
    let mut parts = parts.split(|byte| *byte == 0);
    let [header, claims] = [(); 2].map(|()| BASE64_URL_SAFE_NO_PAD.encode(parts.next().unwrap_or_default()));
    let user = |listener: &str, signature: &str, keys: &KeySets| {
        let rules = &CONFIG.listeners[listener];
        let mut server = Authentication::default();
        server.handshake(rules, "OAUTHBEARER", 1).expect("enabled");
        let (_, message) = Client::with_token(&format!("{header}.{claims}.{signature}"), &BTreeMap::new());
        let _ = server.token(rules, &message, &sasl_context(keys, 0, 0));
        server.principal().cloned()
    };
    let (_, copied) = SIGNED.rsplit_once('.').expect("three parts");
    user("OPEN", "", &KEY_SETS);
    assert!(user("CLIENTS", "", &KEY_SETS).is_none());
    assert!(user("CLIENTS", copied, &KEY_SETS).is_none_or(|user| user.as_str() == "User:ann"));
    if let Some(keys) = parts.next().and_then(key_sets) {
        user("CLIENTS", copied, &keys);
    }
}
