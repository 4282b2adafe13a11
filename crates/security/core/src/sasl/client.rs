//! The client side of a SASL exchange, with which this process authenticates to a node.
//!
//! A constructor returns the first message. The caller sends it, passes each response of the server to
//! [`Client::answer`], and sends what that returns, until it returns `None`. The states depend on the
//! mechanism:
//!
//! - PLAIN has a single message, so it begins in `Last`.
//! - SCRAM begins in `First`, where it answers the server's salt and nonce with the proof of the password. In
//!   `Proven`, it checks that the server knows the credential too.
//! - OAUTHBEARER begins in `Token`, and succeeds on an empty response. Any other response is an error, which
//!   the client must acknowledge before the exchange fails (`Refused`).
//! - GSSAPI stays in `Ticket`, and leaves the steps to `gssapi::Client`.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use ottla_config::{PasswordCredentials, SaslMechanism, Secret};
use subtle::ConstantTimeEq;

use super::{
    Random, SecurityContext, bearer, gssapi, plain,
    scram::{ClientFinal, ClientFirst, Hash, MIN_ITERATIONS, ServerFirst, random_text},
};

/// Maximum SCRAM iteration count that a server may request. More would block a thread for too long.
const MAX_ITERATIONS: i32 = 1 << 17;
/// A server's error message is truncated to this many characters for the log.
const MAX_LOGGED_CHARS: usize = 200;

/// A client's exchange with a server.
#[derive(Debug)]
pub struct Client(State);

#[derive(Debug)]
enum State {
    /// The server's next response ends the exchange.
    Last,
    /// The first message of SCRAM was sent.
    First { hash: Hash, password: Secret, nonce: String, bare: String },
    /// The proof was sent, and the server must answer with this signature.
    Proven { signature: Vec<u8> },
    /// An OAuth token was sent. The server's response is empty unless the token is invalid.
    Token,
    /// The server's error response was acknowledged, so the server must now fail the exchange.
    Refused(String),
    /// A GSSAPI exchange is in progress.
    Ticket(gssapi::Client),
}

impl Client {
    /// Begins an exchange with a user name and a password. Returns the first token for the server, too.
    pub fn with_password(credentials: &PasswordCredentials, random: &Random) -> (Self, Vec<u8>) {
        let hash = match credentials.mechanism {
            SaslMechanism::ScramSha256 => Hash::Sha256,
            SaslMechanism::ScramSha512 => Hash::Sha512,
            // The other mechanisms have constructors of their own.
            _ => return (Self(State::Last), plain::message(&credentials.username, &credentials.password.0)),
        };
        let nonce = random_text(random);
        let extension = if credentials.is_token { ",tokenauth=true" } else { "" };
        let message = ClientFirst::write(&credentials.username, &nonce) + extension;
        let bare = message["n,,".len()..].to_owned();
        let password = credentials.password.clone();
        (Self(State::First { hash, password, nonce, bare }), message.into_bytes())
    }

    /// Begins an exchange with an OAuth token. Also returns the first message for the server.
    pub fn with_token(token: &str, extensions: &BTreeMap<String, String>) -> (Self, Vec<u8>) {
        (Self(State::Token), bearer::message(token, extensions))
    }

    /// Begins an exchange with a Kerberos ticket. Returns the first token for the server, too.
    ///
    /// # Errors
    /// The Kerberos library's message if it has no ticket and cannot obtain one.
    pub fn with_ticket(context: Box<dyn SecurityContext>) -> Result<(Self, Vec<u8>), String> {
        let (client, token) = gssapi::Client::new(context)?;
        Ok((Self(State::Ticket(client)), token))
    }

    /// Returns the response to a challenge from the server, or `None` if the exchange has succeeded.
    ///
    /// # Errors
    /// A message for the log, for example if the server's message is malformed or the server does not know
    /// the password.
    pub fn answer(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        match std::mem::replace(&mut self.0, State::Last) {
            State::Last => Ok(None),
            State::First { hash, password, nonce, bare } => {
                self.prove(hash, &password, &nonce, &bare, challenge).map(Some).map_err(str::to_owned)
            }
            State::Proven { signature } => {
                let given = challenge.strip_prefix(b"v=").and_then(|text| BASE64_STANDARD.decode(text).ok());
                let given = given.ok_or("the last SCRAM message of the server is malformed")?;
                match bool::from(given.ct_eq(&signature)) {
                    true => Ok(None),
                    false => Err("the server has not proven that it knows the credential".into()),
                }
            }
            State::Token if challenge.is_empty() => Ok(None),
            State::Token => {
                self.0 = State::Refused(
                    String::from_utf8_lossy(challenge).chars().take(MAX_LOGGED_CHARS).collect(),
                );
                Ok(Some(bearer::confirmation()))
            }
            State::Refused(why) => Err(format!("the server refused the token: {why}")),
            State::Ticket(mut client) => {
                let answer = client.answer(challenge);
                self.0 = State::Ticket(client);
                answer
            }
        }
    }

    /// Responds to the server's first SCRAM message with the proof of the password, and stores the signature
    /// that the server must return. `bare` is the client's first message without its GS2 header.
    fn prove(
        &mut self,
        hash: Hash,
        password: &Secret,
        nonce: &str,
        bare: &str,
        challenge: &[u8],
    ) -> Result<Vec<u8>, &'static str> {
        let first =
            ServerFirst::parse(challenge).ok_or("the first SCRAM message of the server is malformed")?;
        if !first.nonce.starts_with(nonce) {
            return Err("the first SCRAM message of the server has a wrong nonce");
        }
        // With a low iteration count, a rogue server could quickly brute-force the password from the proof.
        if !(MIN_ITERATIONS..=MAX_ITERATIONS).contains(&first.iterations) {
            return Err("the server's SCRAM iteration count is too low or too high");
        }
        let salted = hash.salted_password(&password.0, &first.salt, first.iterations);
        let without_proof = ClientFinal::write_without_proof(first.nonce);
        let challenge = str::from_utf8(challenge).expect("parsed as ASCII");
        let auth_message = format!("{bare},{challenge},{without_proof}");
        let client_key = hash.client_key(&salted);
        let signature = hash.hmac(&hash.digest(&client_key), auth_message.as_bytes());
        let proof: Vec<u8> = client_key.iter().zip(&signature).map(|(a, b)| a ^ b).collect();
        let expected = hash.hmac(&hash.server_key(&salted), auth_message.as_bytes());
        self.0 = State::Proven { signature: expected };
        Ok(format!("{without_proof},p={}", BASE64_STANDARD.encode(proof)).into_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_too_few_and_too_many_iterations() {
        let credentials = PasswordCredentials::new(SaslMechanism::ScramSha256, "ann", "secret");
        for (iterations, accepted) in [(1, false), (4095, false), (4096, true), (1 << 18, false)] {
            let (mut client, _) = Client::with_password(&credentials, &[1; 32]);
            let challenge = ServerFirst::write(&format!("{}1", random_text(&[1; 32])), b"salt", iterations);
            assert_eq!(client.answer(challenge.as_bytes()).is_ok(), accepted, "{iterations}");
        }
    }

    #[test]
    fn confirms_the_error_before_a_token_is_refused() {
        let (mut client, _) = Client::with_token("a.b.c", &BTreeMap::new());
        assert_eq!(client.answer(b"{\"status\":\"invalid_token\"}"), Ok(Some(vec![1])));
        assert!(client.answer(b"").is_err(), "a server must not accept the token now");
        let (mut client, _) = Client::with_token("a.b.c", &BTreeMap::new());
        assert_eq!(client.answer(b""), Ok(None));
    }
}
