//! The state of a connection on a listener with SASL.
//!
//! A client first sends SaslHandshake with a mechanism, then tokens. After version 0 of the handshake, tokens
//! are frames without a request header (KIP-43). After version 1, they are in SaslAuthenticate (KIP-152). If
//! the session has a limited lifetime, the client begins again with SaslHandshake before its end (KIP-368).

use ottla_config::{SaslListener, SaslMechanism};
use ottla_types::Millis;

use super::{
    TokenError,
    exchange::{Exchange, Identity, Refusal, Step, Surroundings},
};
use crate::Principal;

/// Minimum time between two authentications of a connection, in milliseconds. Earlier ones are refused.
const MIN_INTERVAL: i64 = 1000;
/// Maximum number of characters of an unknown mechanism's name in messages.
const SHOWN: usize = 100;

/// The kind of frame that a connection expects next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// SaslHandshake. ApiVersions may come before it.
    Handshake,
    /// A token without a request header.
    RawToken,
    /// A token in SaslAuthenticate.
    Token,
    /// Any request, because the client has authenticated.
    Requests,
}

/// Answer to a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// Token for the client.
    pub token: Vec<u8>,
    /// Time in milliseconds until the client must authenticate again. 0 if there is no limit, or if the
    /// exchange has not ended.
    pub lifetime_ms: i64,
    /// The reason why the client's token is invalid. The client must confirm the answer, and then gets a
    /// [`Failure`].
    pub problem: Option<TokenError>,
}

/// Reason why a client has not authenticated. Its connection must be closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Message for the client.
    pub message: String,
    /// More details for the log. An attacker must not see them.
    pub details: Option<String>,
}

impl Failure {
    fn new(message: String) -> Self {
        Self { message, details: None }
    }
}

/// The authentication of one connection.
#[derive(Debug, Default)]
pub struct Authentication {
    progress: Progress,
    session: Option<Session>,
    /// Time when the client last began to authenticate again.
    restarted: Option<Millis>,
}

#[derive(Debug, Default)]
enum Progress {
    #[default]
    Handshake,
    Tokens {
        mechanism: SaslMechanism,
        exchange: Exchange,
        framed: bool,
    },
    /// The client wants to authenticate again with another mechanism. Its next token is refused.
    OtherMechanism {
        message: String,
        framed: bool,
    },
    Done,
}

/// An authenticated session.
#[derive(Debug)]
struct Session {
    mechanism: SaslMechanism,
    principal: Principal,
    expires: Option<Millis>,
}

impl Authentication {
    /// Returns the kind of the next frame.
    pub fn stage(&self) -> Stage {
        match self.progress {
            Progress::Handshake => Stage::Handshake,
            Progress::Tokens { framed, .. } | Progress::OtherMechanism { framed, .. } => {
                if framed {
                    Stage::Token
                } else {
                    Stage::RawToken
                }
            }
            Progress::Done => Stage::Requests,
        }
    }

    /// True if the next token is one of GSSAPI. The Kerberos library then reads and locks files.
    pub fn reads_files(&self) -> bool {
        matches!(self.progress, Progress::Tokens { mechanism: SaslMechanism::Gssapi, .. })
    }

    /// Returns the identity of the client. `None` before its first success.
    pub fn principal(&self) -> Option<&Principal> {
        self.session.as_ref().map(|session| &session.principal)
    }

    /// True if the client should have authenticated again before `now`. Its requests are then refused.
    pub fn is_expired(&self, now: Millis) -> bool {
        self.session.as_ref().and_then(|session| session.expires).is_some_and(|expires| now > expires)
    }

    /// Begins a new authentication of an authenticated client. Returns false if the client must not do that:
    /// its session has no limit, or the last time was less than a second ago.
    pub fn restart(&mut self, now: Millis) -> bool {
        let is_limited = self.session.as_ref().is_some_and(|session| session.expires.is_some());
        let is_early = self.restarted.is_some_and(|last| now.since(last) < MIN_INTERVAL);
        if !is_limited || is_early {
            return false;
        }
        self.restarted = Some(now);
        self.progress = Progress::Handshake;
        true
    }

    /// Handles SaslHandshake. `version` is the version of this request.
    ///
    /// # Errors
    /// The mechanism is not enabled.
    pub fn handshake(&mut self, rules: &SaslListener, mechanism: &str, version: i16) -> Result<(), Failure> {
        let refuse = || {
            let shown: String = mechanism.chars().take(SHOWN).collect();
            Failure::new(format!("Unsupported SASL mechanism {}", shown.escape_debug()))
        };
        let chosen = rules.mechanism(mechanism).ok_or_else(refuse)?.mechanism;
        let framed = version >= 1;
        self.progress = match &self.session {
            Some(session) if session.mechanism != chosen => {
                let message = format!(
                    "SASL mechanism '{mechanism}' requested by client is not supported for re-authentication of \
                     mechanism '{}'",
                    session.mechanism.name()
                );
                Progress::OtherMechanism { message, framed }
            }
            _ => Progress::Tokens { mechanism: chosen, exchange: Exchange::new(chosen), framed },
        };
        Ok(())
    }

    /// Checks a token of the client.
    ///
    /// # Errors
    /// The client has not authenticated.
    pub fn token(
        &mut self,
        rules: &SaslListener,
        token: &[u8],
        around: &Surroundings<'_>,
    ) -> Result<Accepted, Failure> {
        let failure = Failure::new;
        let (mechanism, exchange) = match &mut self.progress {
            Progress::Tokens { mechanism, exchange, .. } => (*mechanism, exchange),
            Progress::OtherMechanism { message, .. } => return Err(failure(std::mem::take(message))),
            Progress::Handshake | Progress::Done => return Err(failure("Unexpected SASL token".into())),
        };
        // The mechanism may have been disabled since the handshake.
        let own = rules.mechanism(mechanism.name());
        let own = own.ok_or_else(|| failure(format!("Unsupported SASL mechanism {}", mechanism.name())))?;
        match exchange.step(token, own, around) {
            Ok(Step::Challenge(token)) => Ok(Accepted { token, lifetime_ms: 0, problem: None }),
            Ok(Step::Refused(token, problem)) => {
                Ok(Accepted { token, lifetime_ms: 0, problem: Some(problem) })
            }
            Ok(Step::Done(token, identity)) => {
                let lifetime = lifetime(&identity, own.max_reauth_ms, around.wall);
                self.succeed(mechanism, identity.principal, lifetime.map(|ms| around.now.plus(ms)))?;
                Ok(Accepted { token, lifetime_ms: lifetime.unwrap_or(0), problem: None })
            }
            Err(Refusal::Told(message)) => Err(failure(message)),
            Err(Refusal::Hidden(details)) => {
                let again = if self.session.is_some() { "re-" } else { "" };
                let message = format!(
                    "Authentication failed during {again}authentication due to invalid credentials with SASL mechanism {}",
                    mechanism.name()
                );
                Err(Failure { message, details: Some(details) })
            }
        }
    }

    fn succeed(
        &mut self,
        mechanism: SaslMechanism,
        principal: Principal,
        expires: Option<Millis>,
    ) -> Result<(), Failure> {
        // A client may change from a password to a token of the same user.
        if let Some(before) = self.principal().filter(|before| before.as_str() != principal.as_str()) {
            let name = |principal: &Principal| format!("{}.{}", principal.kind(), principal.name());
            let before = name(before);
            let after = name(&principal);
            let message = format!("Cannot change principals during re-authentication from {before}: {after}");
            return Err(Failure::new(message));
        }
        self.session = Some(Session { mechanism, principal, expires });
        self.progress = Progress::Done;
        Ok(())
    }
}

/// Returns the milliseconds until the client must authenticate again: the smaller of the credential's rest
/// and `connections.max.reauth.ms`. `None` if neither is limited.
fn lifetime(identity: &Identity, max_reauth_ms: i64, wall: Millis) -> Option<i64> {
    let credential = identity.expires.map(|expires| expires.since(wall).max(0));
    let configured = Some(max_reauth_ms).filter(|ms| *ms > 0);
    credential.into_iter().chain(configured).min()
}
