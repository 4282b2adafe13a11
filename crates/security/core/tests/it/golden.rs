//! Golden scripts for the authentication of a connection, and property tests with arbitrary input.
//!
//! The scripts are in `tests/golden/`. `UPDATE_GOLDENFILES=1` writes the actual output into them. Commands:
//!
//! - `listener MECHANISM[:REAUTH_MS]...`: enables mechanisms.
//! - `user NAME PASSWORD`: adds a PLAIN user, and SCRAM credentials for both mechanisms.
//! - `node NAME PASSWORD`: sets the user that nodes use to connect to each other. Use it before `listener`.
//! - `joined`: the node receives the cluster's metadata.
//! - `handshake MECHANISM [v=1]`, `token TEXT`: messages from the client. `|` stands for a zero byte.
//! - `login MECHANISM NAME PASSWORD`: runs the exchange with Ottla's own client, without a handshake.
//! - `delegate ID OWNER MS`: adds a delegation token with this lifetime.
//! - `token_login ID`: authenticates with a delegation token, using SCRAM-SHA-256.
//! - `bearer NAME SECONDS`: sends an unsigned OAuth token with this lifetime.
//! - `again`: starts re-authentication.
//! - `tick MS`: advances the clock.

use std::{collections::BTreeMap, error::Error, path::Path, sync::Arc};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use goldenscript::{Command, Context};
use ottla_codec::persisted::metadata::{DelegationTokenRecord, FeatureLevelRecord};
use ottla_config::{
    Claim, PasswordCredentials, SaslListener, SaslMechanism, SaslMechanismConfig, Secret,
    TokenValidationConfig,
};
use ottla_metadata::{Image, MetadataEntry, feature::METADATA_VERSION};
use ottla_security_core::{
    sasl::{
        Authentication, AuthenticationFailure, Client, KeySets, SaslContext, TokenError,
        scram::{Credential, Hash, MIN_ITERATIONS, TokenCredentials},
        unsigned_token,
    },
    token,
};
use ottla_types::Millis;
use proptest::prelude::*;

use crate::size::sized;

test_each_file::test_each_path! { in "./crates/security/core/tests/golden" => golden }

fn golden(path: &Path) {
    goldenscript::run(&mut Connection::default(), path).expect("the script runs as it says");
}

/// A connection, the rules of its listener, and the cluster's metadata.
#[derive(Default)]
struct Connection {
    rules: SaslListener,
    users: BTreeMap<String, Secret>,
    node: BTreeMap<String, Secret>,
    image: Image,
    authentication: Authentication,
    token_credentials: TokenCredentials,
    /// Why the last OAuth token was rejected.
    problem: Option<TokenError>,
    now: i64,
    drawn: u8,
}

impl Connection {
    fn user(&mut self, name: &str, password: &str) {
        self.users.insert(name.into(), Secret(password.into()));
        for rules in self.rules.mechanisms.iter_mut().filter(|rules| rules.mechanism == SaslMechanism::Plain)
        {
            rules.users.clone_from(&self.users);
        }
        for hash in [Hash::Sha256, Hash::Sha512] {
            let salted = hash.salted_password(password, b"salt", MIN_ITERATIONS);
            let record = Credential::new(hash, &salted, b"salt", MIN_ITERATIONS).record(hash, name);
            self.image.apply(&MetadataEntry::at_level(record, i16::MAX));
        }
    }

    fn enable(&mut self, mechanism: SaslMechanism, max_reauth_ms: i64) {
        let users = if mechanism == SaslMechanism::Plain { &self.users } else { &self.node }.clone();
        // Without keys, tokens must be unsigned.
        let rules = TokenValidationConfig {
            user_claim: "sub".into(),
            clock_skew_ms: 1000,
            ..TokenValidationConfig::default()
        };
        let bearer = (mechanism == SaslMechanism::OauthBearer).then(|| Arc::new(rules));
        self.rules.mechanisms.push(SaslMechanismConfig {
            mechanism,
            users,
            max_reauth_ms,
            bearer,
            kerberos: None,
        });
    }

    /// Sends a token, and returns the server's response token and the session lifetime.
    fn token(&mut self, token: &[u8]) -> Result<(Vec<u8>, i64), AuthenticationFailure> {
        self.drawn += 1;
        let around = SaslContext {
            image: &self.image,
            token_secret: Some("secret"),
            token_credentials: &self.token_credentials,
            keys: &KeySets::default(),
            kerberos: None,
            wall: self.wall(),
            now: Millis(self.now),
            random: [self.drawn; 32],
        };
        let accepted = self.authentication.token(&self.rules, token, &around)?;
        self.problem = accepted.problem;
        Ok((accepted.token, accepted.lifetime_ms))
    }

    fn wall(&self) -> Millis {
        Millis(1_000_000 + self.now)
    }

    fn login(&mut self, (mut client, mut token): (Client, Vec<u8>)) -> String {
        let mut shown = String::new();
        loop {
            shown.push_str(&format!("> {}\n", show(&token)));
            match self.token(&token) {
                Ok((answer, lifetime)) => {
                    shown.push_str(&format!("< {} lifetime={lifetime}\n", show(&answer)));
                    if let Some(problem) = &self.problem {
                        shown.push_str(&format!("logged: {problem:?}\n"));
                    }
                    match client.answer(&answer) {
                        Ok(Some(next)) => token = next,
                        Ok(None) => return shown + "the client is satisfied",
                        Err(why) => return format!("{shown}the client refuses: {why}"),
                    }
                }
                Err(failure) => return shown + &refused(&failure),
            }
        }
    }

    fn state(&self) -> String {
        let principal = self.authentication.principal().map_or("nobody", |principal| principal.as_str());
        let expired = if self.authentication.is_expired(Millis(self.now)) { ", expired" } else { "" };
        format!("{principal}, expects {:?}{expired}", self.authentication.stage())
    }
}

fn show(token: &[u8]) -> String {
    String::from_utf8_lossy(token).replace(['\0', '\u{1}'], "|")
}

fn refused(failure: &AuthenticationFailure) -> String {
    let details = failure.details.as_ref().map_or(String::new(), |details| format!(" ({details})"));
    format!("refused: {}{details}", failure.message)
}

impl goldenscript::Runner for Connection {
    type Command = Command;

    fn run(&mut self, line: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = line.consume_args();
        let mut next = || args.next_pos().map(str::to_owned).ok_or("an argument is missing");
        let mechanism = |name: &str| SaslMechanism::named(name).ok_or(format!("unknown mechanism {name}"));
        let answer = match line.name.as_str() {
            "listener" => {
                while let Ok(text) = next() {
                    let (name, ms) = text.split_once(':').unwrap_or((&text, "0"));
                    self.enable(mechanism(name)?, ms.parse()?);
                }
                return Ok(String::new());
            }
            "user" => {
                self.user(&next()?, &next()?);
                return Ok(String::new());
            }
            "node" => {
                self.node.insert(next()?, Secret(next()?));
                return Ok(String::new());
            }
            "delegate" => {
                let id = next()?;
                let owner = next()?;
                let ms = next()?.parse::<i64>()?;
                let token = DelegationTokenRecord::default()
                    .with_token_id(id.into())
                    .with_owner(format!("User:{owner}").into())
                    .with_max_timestamp(i64::MAX)
                    .with_expiration_timestamp(self.wall().plus(ms).0);
                self.image.apply(&MetadataEntry::at_level(token, i16::MAX));
                return Ok(String::new());
            }
            "joined" => {
                let version = FeatureLevelRecord::default().with_name(METADATA_VERSION.into());
                self.image.apply(&MetadataEntry::at_level(version.with_feature_level(25), i16::MAX));
                return Ok(String::new());
            }
            "tick" => {
                self.now += next()?.parse::<i64>()?;
                String::new()
            }
            "again" => {
                if self.authentication.begin_reauthentication(Millis(self.now)) { "yes" } else { "no" }.into()
            }
            "handshake" => {
                let name = next()?;
                let version = args.take_key("v").map_or(Ok(1), str::parse)?;
                let done = self.authentication.handshake(&self.rules, &name, version);
                done.map_or_else(|failure| refused(&failure), |()| "ok".into())
            }
            "token" => match self.token(next()?.replace('|', "\0").as_bytes()) {
                Ok((token, lifetime)) => format!("< {} lifetime={lifetime}", show(&token)),
                Err(failure) => refused(&failure),
            },
            "login" => {
                let login = PasswordCredentials::new(mechanism(&next()?)?, &next()?, &next()?);
                self.login(Client::with_password(&login, &[200; 32]))
            }
            "token_login" => {
                let id = next()?;
                let password = BASE64_STANDARD.encode(token::hmac("secret", &id));
                let login = PasswordCredentials::new(SaslMechanism::ScramSha256, &id, &password);
                self.login(Client::with_password(
                    &PasswordCredentials { is_token: true, ..login },
                    &[200; 32],
                ))
            }
            "bearer" => {
                let claims = [("sub".to_owned(), Claim::Text(next()?))].into();
                let token = unsigned_token(&claims, self.wall(), next()?.parse()?);
                self.login(Client::with_token(&token, &BTreeMap::new()))
            }
            other => return Err(format!("unknown command {other}").into()),
        };
        args.reject_next()?;
        let gap = if answer.is_empty() { "" } else { "\n" };
        Ok(format!("{answer}{gap}{}", self.state()))
    }
}

#[test]
fn only_tokens_of_gssapi_read_files() {
    let mut connection = Connection::default();
    for (mechanism, reads_files) in [(SaslMechanism::Gssapi, true), (SaslMechanism::ScramSha256, false)] {
        connection.enable(mechanism, 0);
        assert!(!connection.authentication.reads_files());
        connection.authentication.handshake(&connection.rules, mechanism.name(), 1).expect("enabled");
        assert_eq!(connection.authentication.reads_files(), reads_files);
        connection.authentication = Authentication::default();
    }
}

fn mechanisms() -> impl Strategy<Value = SaslMechanism> {
    prop::sample::select(vec![SaslMechanism::Plain, SaslMechanism::ScramSha256, SaslMechanism::ScramSha512])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(10, 48)))]

    #[test]
    fn accepts_exactly_the_password(
        mechanism in mechanisms(), name in "[ -~]{1,12}", password in "[ -~]{1,12}", other in "[ -~]{1,12}",
    ) {
        for (tried, right) in [(&password, true), (&other, other == password)] {
            let mut connection = Connection::default();
            connection.user(&name, &password);
            connection.enable(mechanism, 0);
            connection.authentication.handshake(&connection.rules, mechanism.name(), 1).expect("enabled");
            let login = PasswordCredentials::new(mechanism, &name, tried);
            let shown = connection.login(Client::with_password(&login, &[200; 32]));
            prop_assert_eq!(connection.authentication.principal().is_some(), right, "{}", shown);
            prop_assert_eq!(shown.ends_with("satisfied"), right);
        }
    }

    #[test]
    fn refuses_long_tokens(mechanism in mechanisms(), length in 4096_usize..100_000) {
        let mut connection = Connection::default();
        connection.user("ann", &"x".repeat(length));
        connection.enable(mechanism, 0);
        connection.authentication.handshake(&connection.rules, mechanism.name(), 1).expect("enabled");
        let token = match mechanism {
            SaslMechanism::Plain => format!("\0ann\0{}", "x".repeat(length)),
            _ => format!("n,,n=ann,r={}", "x".repeat(length)),
        };
        prop_assert!(connection.token(token.as_bytes()).is_err());
    }

    #[test]
    fn never_lets_random_tokens_in(
        mechanism in mechanisms(), tokens in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..60), 1..4),
    ) {
        let mut connection = Connection::default();
        connection.user("ann", "secret");
        connection.enable(mechanism, 0);
        connection.authentication.handshake(&connection.rules, mechanism.name(), 1).expect("enabled");
        for token in tokens {
            let _ = connection.token(&token);
        }
        prop_assert_eq!(connection.authentication.principal(), None);
    }

    #[test]
    fn never_lets_changed_proofs_in(at in 0usize..200, bit in 0u8..8) {
        let mut connection = Connection::default();
        connection.user("ann", "secret");
        connection.enable(SaslMechanism::ScramSha256, 0);
        connection.authentication.handshake(&connection.rules, "SCRAM-SHA-256", 1).expect("enabled");
        let login = PasswordCredentials::new(SaslMechanism::ScramSha256, "ann", "secret");
        let (mut client, first) = Client::with_password(&login, &[1; 32]);
        let (challenge, _) = connection.token(&first).expect("a challenge");
        let mut proof = client.answer(&challenge).expect("valid").expect("a proof");
        let at = at % proof.len();
        proof[at] ^= 1 << bit;
        prop_assert!(connection.token(&proof).is_err());
        prop_assert_eq!(connection.authentication.principal(), None);
    }
}
