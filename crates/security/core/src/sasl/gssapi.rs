//! GSSAPI (RFC 4752): the client proves its identity with a Kerberos ticket.
//!
//! The system's Kerberos library does the cryptography, behind the traits [`Kerberos`] and
//! [`SecurityContext`]. This module implements the SASL messages around it. After mutual authentication, both
//! sides agree to use no GSSAPI security layer, because protecting the connection is left to TLS.

use std::fmt;

use ottla_config::{KerberosIdentity, KerberosServerConfig};

use super::exchange::{Identity, Refusal, SaslContext, Step};
use crate::KerberosNameRules;

/// The bit that means "no security layer".
const NO_PROTECTION: u8 = 1;

/// The system's Kerberos library.
pub trait Kerberos: fmt::Debug + Send + Sync {
    /// Begins an exchange with a client. `identity` has the keys of this server.
    ///
    /// # Errors
    /// A message for the log.
    fn accept(&self, identity: &KerberosIdentity) -> Result<Box<dyn SecurityContext>, String>;
}

/// One side of an exchange in the Kerberos library. Errors are messages for the log.
pub trait SecurityContext: fmt::Debug + Send {
    /// Processes a token from the peer and returns the response, which may be empty. A client begins with an
    /// empty token.
    fn step(&mut self, token: &[u8]) -> Result<Vec<u8>, String>;

    /// True once mutual authentication is complete.
    fn is_established(&self) -> bool;

    /// Returns the principals of the client and of the server, such as `ann@EXAMPLE.COM`.
    fn principals(&self) -> Result<(String, String), String>;

    /// Signs a message for the other side.
    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String>;

    /// Checks a signed message of the other side, and returns its content.
    fn unwrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String>;
}

/// The server's side of an exchange.
#[derive(Debug, Default)]
pub(super) enum Server {
    /// The client has not sent a token.
    #[default]
    New,
    /// The security context needs more tokens before it is established.
    Negotiating(Box<dyn SecurityContext>),
    /// The context is established, and the client must acknowledge its last token with an empty one.
    Established(Box<dyn SecurityContext>),
    /// The server has offered its security layers, and the client must choose one.
    Offered(Box<dyn SecurityContext>),
}

impl Server {
    /// Processes a token from the client.
    pub(super) fn step(
        &mut self,
        token: &[u8],
        config: &KerberosServerConfig,
        sasl_context: &SaslContext<'_>,
    ) -> Result<Step, Refusal> {
        let step = match std::mem::take(self) {
            Self::New => sasl_context
                .kerberos
                .ok_or_else(|| "this node has no Kerberos library".to_owned())
                .and_then(|kerberos| kerberos.accept(&config.identity))
                .and_then(|context| self.negotiate(context, token)),
            Self::Negotiating(context) => self.negotiate(context, token),
            Self::Established(context) => self.offer(context),
            Self::Offered(context) => choose(context, token, config),
        };
        step.map_err(Refusal::LogOnly)
    }

    /// Passes a client token to the Kerberos library. If that establishes the context without a response for
    /// the client, the security layer is offered at once.
    fn negotiate(&mut self, mut context: Box<dyn SecurityContext>, token: &[u8]) -> Result<Step, String> {
        let response = context.step(token)?;
        *self = match (context.is_established(), response.is_empty()) {
            (false, _) => Self::Negotiating(context),
            (true, false) => Self::Established(context),
            (true, true) => return self.offer(context),
        };
        Ok(Step::Challenge(response))
    }

    /// Offers "no security layer" as the only option.
    fn offer(&mut self, mut context: Box<dyn SecurityContext>) -> Result<Step, String> {
        let offer = context.wrap(&[NO_PROTECTION, 0, 0, 0])?;
        *self = Self::Offered(context);
        Ok(Step::Challenge(offer))
    }
}

/// Checks the client's last message, which contains the chosen security layer and an authorization id. Like
/// Kafka, this server ignores that id.
fn choose(
    mut context: Box<dyn SecurityContext>,
    token: &[u8],
    config: &KerberosServerConfig,
) -> Result<Step, String> {
    let message = context.unwrap(token)?;
    if message.len() < 4 || message[0] != NO_PROTECTION {
        return Err("the client wants GSSAPI to protect the connection, which Kafka does not support".into());
    }
    let (client, server) = context.principals()?;
    let realm = server.rsplit_once('@').map_or("", |(_, realm)| realm);
    let user = KerberosNameRules::parse(&config.local_rules).and_then(|names| names.user(&client, realm));
    let user = user.map_err(|why| {
        format!("Failed to set name for '{client}' based on Kerberos authentication rules: {why}")
    })?;
    Ok(Step::Done(Vec::new(), Identity::user(&user)))
}

/// The client's side of an exchange.
#[derive(Debug)]
pub(super) struct Client {
    context: Box<dyn SecurityContext>,
    has_chosen: bool,
}

impl Client {
    /// Begins an exchange. Returns the first token for the server, too.
    pub(super) fn new(mut context: Box<dyn SecurityContext>) -> Result<(Self, Vec<u8>), String> {
        let token = context.step(&[])?;
        Ok((Self { context, has_chosen: false }, token))
    }

    /// Returns the response to a challenge from the server, or `None` if the exchange has succeeded.
    pub(super) fn answer(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        if self.has_chosen {
            return Ok(None);
        }
        if !self.context.is_established() {
            // The response must be sent even if it is empty.
            return self.context.step(challenge).map(Some);
        }
        let offer = self.context.unwrap(challenge)?;
        if offer.len() != 4 || offer[0] & NO_PROTECTION == 0 {
            return Err(
                "the server wants GSSAPI to protect the connection, which Kafka does not support".into()
            );
        }
        self.has_chosen = true;
        self.context.wrap(&[NO_PROTECTION, 0, 0, 0]).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::Image;

    use super::*;

    /// A library without cryptography. The client's token is its principal, and signed messages begin with
    /// `signed `.
    #[derive(Debug)]
    struct Fake;

    #[derive(Debug)]
    struct FakeContext {
        is_client: bool,
        /// Number of tokens that this side needs.
        missing: usize,
        client: String,
    }

    impl Kerberos for Fake {
        fn accept(&self, _: &KerberosIdentity) -> Result<Box<dyn SecurityContext>, String> {
            Ok(Box::new(FakeContext { is_client: false, missing: 1, client: String::new() }))
        }
    }

    impl SecurityContext for FakeContext {
        fn step(&mut self, token: &[u8]) -> Result<Vec<u8>, String> {
            self.missing -= 1;
            if self.is_client {
                return Ok(if self.missing == 0 { Vec::new() } else { self.client.clone().into() });
            }
            self.client = String::from_utf8(token.to_vec()).map_err(|e| e.to_string())?;
            match self.client.contains('@') {
                // Principals with a host component expect a response token.
                true => Ok(if self.client.contains('/') { b"server".to_vec() } else { Vec::new() }),
                false => Err("Invalid token was supplied".into()),
            }
        }

        fn is_established(&self) -> bool {
            self.missing == 0
        }

        fn principals(&self) -> Result<(String, String), String> {
            Ok((self.client.clone(), "kafka/host@REALM".into()))
        }

        fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
            Ok([b"signed ", message].concat())
        }

        fn unwrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
            message
                .strip_prefix(b"signed ")
                .map(<[u8]>::to_vec)
                .ok_or("A token had an invalid signature".into())
        }
    }

    fn step(server: &mut Server, token: &[u8]) -> Result<Step, Refusal> {
        let config =
            KerberosServerConfig { local_rules: vec!["DEFAULT".into()], ..KerberosServerConfig::default() };
        let image = Image::new();
        let sasl_context = SaslContext { kerberos: Some(&Fake), ..SaslContext::of(&image) };
        server.step(token, &config, &sasl_context)
    }

    #[test]
    fn client_and_server_agree() {
        for (principal, missing) in [("ann@REALM", 1), ("ann/host@REALM", 2)] {
            // The context of a client that needs no response from the server is established immediately.
            let context = FakeContext { is_client: true, missing, client: principal.into() };
            let (mut client, _) = Client::new(Box::new(context)).expect("a token");
            let mut server = Server::default();
            let mut token = principal.as_bytes().to_vec();
            let identity = loop {
                match step(&mut server, &token).expect("accepted") {
                    Step::Challenge(answer) => {
                        token = client.answer(&answer).expect("valid").expect("a token")
                    }
                    Step::Refused(..) => unreachable!("only OAUTHBEARER has this step"),
                    Step::Done(answer, identity) => {
                        assert_eq!(client.answer(&answer), Ok(None));
                        break identity;
                    }
                }
            };
            assert_eq!(identity, Identity::user("ann"));
        }
    }

    #[test]
    fn refuses_other_protections_and_invalid_tokens() {
        let refused = |tokens: &[&[u8]]| {
            let mut server = Server::default();
            let (last, first) = tokens.split_last().expect("a token");
            first.iter().for_each(|token| drop(step(&mut server, token).expect("accepted")));
            step(&mut server, last).is_err()
        };
        assert!(refused(&[b"ann"]));
        assert!(refused(&[b"ann@REALM", b"\x01\0\0\0"]));
        assert!(refused(&[b"ann@REALM", b"signed \x02\0\0\0"]));
        assert!(refused(&[b"ann@REALM", b"signed \x01"]));
        assert!(refused(&[b"ann@OTHER", b"signed \x01\0\0\0"]));
        assert!(!refused(&[b"ann@REALM", b"signed \x01\0\0\0any id"]));
    }
}
