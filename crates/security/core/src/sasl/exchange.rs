//! The server side of a SASL exchange, for all mechanisms.

use ottla_config::{SaslMechanism, SaslMechanismConfig};
use ottla_metadata::Image;
use ottla_types::Millis;

use super::{KeySets, Random, TokenError, bearer, gssapi, plain, scram};
use crate::Principal;

/// Maximum size of a PLAIN or SCRAM token in bytes. Longer ones are rejected before they are parsed, because
/// parts of a SCRAM message stay in memory until the client responds.
const MAX_TOKEN: usize = 4 << 10;
/// Maximum size in bytes of an OAuth token or a Kerberos ticket. Longer ones are refused before they are
/// parsed.
const MAX_TICKET: usize = 64 << 10;

/// The external inputs that are needed to verify a token.
#[derive(Clone, Copy, Debug)]
pub struct SaslContext<'a> {
    /// The cluster's metadata, which has the credentials of users.
    pub image: &'a Image,
    /// `delegation.token.secret.key`. `None` if there are no delegation tokens.
    pub token_secret: Option<&'a str>,
    /// Cache of the SCRAM credentials derived from delegation tokens.
    pub token_credentials: &'a scram::TokenCredentials,
    /// The keys that verify OAUTHBEARER tokens.
    pub keys: &'a KeySets,
    /// The system's Kerberos library. `None` if there is none.
    pub kerberos: Option<&'a dyn gssapi::Kerberos>,
    /// Wall clock time. Credentials expire by this clock.
    pub wall: Millis,
    /// Monotonic time. Sessions expire by this clock.
    pub now: Millis,
    /// Random bytes. Use them for one token only.
    pub random: Random,
}

#[cfg(test)]
impl<'a> SaslContext<'a> {
    /// Returns inputs for tests: time 0, no identity provider keys, and `secret` as the delegation token
    /// secret.
    pub(super) fn of(image: &'a Image) -> Self {
        Self {
            image,
            token_secret: Some("secret"),
            token_credentials: Box::leak(Box::default()),
            keys: Box::leak(Box::default()),
            kerberos: None,
            wall: Millis(0),
            now: Millis(0),
            random: [0; 32],
        }
    }
}

/// The outcome of a step that has not failed the exchange.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The client must send another token.
    Challenge(Vec<u8>),
    /// The OAuth token is invalid. The client receives this error response and must acknowledge it, after
    /// which the exchange fails.
    Refused(Vec<u8>, TokenError),
    /// The client has authenticated.
    Done(Vec<u8>, Identity),
}

/// The authenticated identity that results from a successful exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) principal: Principal,
    /// Wall clock time at which the credential expires.
    pub(super) expires: Option<Millis>,
}

impl Identity {
    pub(super) fn user(name: &str) -> Self {
        Self { principal: Principal::user(name), expires: None }
    }
}

/// Reason why a client is refused.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The client gets this message.
    Public(String),
    /// The client gets a generic message instead of this one, which could help an attacker.
    LogOnly(String),
}

/// An exchange in progress.
#[derive(Debug)]
pub(super) enum Exchange {
    Plain,
    Scram(scram::Server),
    Bearer(bearer::Server),
    Kerberos(gssapi::Server),
}

impl Exchange {
    pub(super) fn new(mechanism: SaslMechanism) -> Self {
        match mechanism {
            SaslMechanism::Plain => Self::Plain,
            SaslMechanism::ScramSha256 => Self::Scram(scram::Server::new(scram::Hash::Sha256)),
            SaslMechanism::ScramSha512 => Self::Scram(scram::Server::new(scram::Hash::Sha512)),
            SaslMechanism::OauthBearer => Self::Bearer(bearer::Server::default()),
            SaslMechanism::Gssapi => Self::Kerberos(gssapi::Server::default()),
        }
    }

    /// Processes a token from the client.
    pub(super) fn step(
        &mut self,
        token: &[u8],
        config: &SaslMechanismConfig,
        sasl_context: &SaslContext<'_>,
    ) -> Result<Step, Refusal> {
        let max_bytes = match self {
            Self::Plain | Self::Scram(_) => MAX_TOKEN,
            Self::Bearer(_) | Self::Kerberos(_) => MAX_TICKET,
        };
        if token.len() > max_bytes {
            return Err(Refusal::LogOnly(format!("the token has more than {max_bytes} bytes")));
        }
        let missing = || Refusal::LogOnly("the mechanism is not configured".into());
        match self {
            Self::Plain => plain::check(token, &config.users),
            Self::Scram(server) => server.step(token, config, sasl_context),
            Self::Bearer(server) => {
                server.step(token, config.bearer.as_ref().ok_or_else(missing)?, sasl_context)
            }
            Self::Kerberos(server) => {
                server.step(token, config.kerberos.as_ref().ok_or_else(missing)?, sasl_context)
            }
        }
    }
}
