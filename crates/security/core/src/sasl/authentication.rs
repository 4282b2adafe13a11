//! The authentication state of a connection on a SASL listener.
//!
//! A client first sends SaslHandshake to select a mechanism, and then exchanges tokens. With version 0 of the
//! handshake, the tokens are raw frames without a request header (KIP-43). With version 1, they are wrapped
//! in SaslAuthenticate (KIP-152). If the session has a limited lifetime, the client re-authenticates before
//! it expires, starting with another SaslHandshake (KIP-368).
//!
//! The connection's handler asks [`Authentication::stage`] how to interpret the next frame, and calls the
//! method that advances the state:
//!
//! | Stage | Method | Next stage |
//! |---|---|---|
//! | `Handshake` | `handshake` | `RawToken` after version 0, otherwise `Token` |
//! | `RawToken`, `Token` | `token` | unchanged until the mechanism has finished, then `Requests` |
//! | `Requests` | `begin_reauthentication` | `Handshake`, during which the old session is kept |
//!
//! A *token* here is any SASL message, whose contents only the mechanism (`Exchange`) understands.

use ottla_config::{SaslListener, SaslMechanism};
use ottla_types::Millis;

use super::{
    TokenError,
    exchange::{Exchange, Identity, Refusal, SaslContext, Step},
};
use crate::Principal;

/// Minimum time between re-authentications of a connection, in milliseconds. Earlier attempts are refused.
const MIN_INTERVAL: i64 = 1000;
/// The name of an unknown mechanism is truncated to this many characters in error messages.
const MAX_LOGGED_CHARS: usize = 100;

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

/// The server's response to a token that has not failed the exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenResponse {
    /// Token for the client.
    pub token: Vec<u8>,
    /// Time in milliseconds until the client must authenticate again. 0 if there is no limit, or if the
    /// exchange has not ended.
    pub lifetime_ms: i64,
    /// Why the client's OAuth token is invalid. The client must acknowledge this response, and then gets an
    /// [`AuthenticationFailure`].
    pub problem: Option<TokenError>,
}

/// Why authentication failed. The connection must be closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthenticationFailure {
    /// Message for the client.
    pub message: String,
    /// Details for the log only, because they could help an attacker.
    pub details: Option<String>,
}

impl AuthenticationFailure {
    fn new(message: String) -> Self {
        Self { message, details: None }
    }
}

/// The authentication state of one connection.
#[derive(Debug, Default)]
pub struct Authentication {
    progress: Progress,
    session: Option<Session>,
    /// When the client last started to re-authenticate.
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
    /// The client tries to re-authenticate with a different mechanism, so its next token will be rejected.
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
            Progress::Tokens { framed: true, .. } | Progress::OtherMechanism { framed: true, .. } => {
                Stage::Token
            }
            Progress::Tokens { .. } | Progress::OtherMechanism { .. } => Stage::RawToken,
            Progress::Done => Stage::Requests,
        }
    }

    /// True if the next token is a GSSAPI token, for which the Kerberos library reads and locks files.
    pub fn reads_files(&self) -> bool {
        matches!(self.progress, Progress::Tokens { mechanism: SaslMechanism::Gssapi, .. })
    }

    /// Returns the client's principal, or `None` until it has authenticated for the first time.
    pub fn principal(&self) -> Option<&Principal> {
        self.session.as_ref().map(|session| &session.principal)
    }

    /// True if the session expired before `now` without re-authentication, so that requests must be refused.
    pub fn is_expired(&self, now: Millis) -> bool {
        self.session.as_ref().and_then(|session| session.expires).is_some_and(|expires| now > expires)
    }

    /// Starts the re-authentication of a client. Returns false if that is not allowed, because the session
    /// does not expire or the previous re-authentication started less than a second ago.
    pub fn begin_reauthentication(&mut self, now: Millis) -> bool {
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
    pub fn handshake(
        &mut self,
        listener: &SaslListener,
        mechanism: &str,
        version: i16,
    ) -> Result<(), AuthenticationFailure> {
        let refuse = || {
            let shown: String = mechanism.chars().take(MAX_LOGGED_CHARS).collect();
            AuthenticationFailure::new(format!("Unsupported SASL mechanism {}", shown.escape_debug()))
        };
        let chosen = listener.mechanism(mechanism).ok_or_else(refuse)?.mechanism;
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

    /// Processes a token from the client.
    ///
    /// # Errors
    /// Authentication has failed.
    pub fn token(
        &mut self,
        listener: &SaslListener,
        token: &[u8],
        sasl_context: &SaslContext<'_>,
    ) -> Result<TokenResponse, AuthenticationFailure> {
        let failure = AuthenticationFailure::new;
        let (mechanism, exchange) = match &mut self.progress {
            Progress::Tokens { mechanism, exchange, .. } => (*mechanism, exchange),
            Progress::OtherMechanism { message, .. } => return Err(failure(std::mem::take(message))),
            Progress::Handshake | Progress::Done => return Err(failure("Unexpected SASL token".into())),
        };
        // The mechanism may have been disabled since the handshake.
        let mechanism_config = listener.mechanism(mechanism.name());
        let mechanism_config = mechanism_config
            .ok_or_else(|| failure(format!("Unsupported SASL mechanism {}", mechanism.name())))?;
        match exchange.step(token, mechanism_config, sasl_context) {
            Ok(Step::Challenge(token)) => Ok(TokenResponse { token, lifetime_ms: 0, problem: None }),
            Ok(Step::Refused(token, problem)) => {
                Ok(TokenResponse { token, lifetime_ms: 0, problem: Some(problem) })
            }
            Ok(Step::Done(token, identity)) => {
                let lifetime = lifetime(&identity, mechanism_config.max_reauth_ms, sasl_context.wall);
                self.succeed(mechanism, identity.principal, lifetime.map(|ms| sasl_context.now.plus(ms)))?;
                Ok(TokenResponse { token, lifetime_ms: lifetime.unwrap_or(0), problem: None })
            }
            Err(Refusal::Public(message)) => Err(failure(message)),
            Err(Refusal::LogOnly(details)) => {
                let again = if self.session.is_some() { "re-" } else { "" };
                let message = format!(
                    "Authentication failed during {again}authentication due to invalid credentials with SASL mechanism {}",
                    mechanism.name()
                );
                Err(AuthenticationFailure { message, details: Some(details) })
            }
        }
    }

    /// Starts the authenticated session. Fails if a re-authentication would change the principal.
    fn succeed(
        &mut self,
        mechanism: SaslMechanism,
        principal: Principal,
        expires: Option<Millis>,
    ) -> Result<(), AuthenticationFailure> {
        // Compare only the names, because a client may switch from a password to a token of the same user.
        if let Some(before) = self.principal().filter(|before| before.as_str() != principal.as_str()) {
            let name = |principal: &Principal| format!("{}.{}", principal.kind(), principal.name());
            let before = name(before);
            let after = name(&principal);
            let message = format!("Cannot change principals during re-authentication from {before}: {after}");
            return Err(AuthenticationFailure::new(message));
        }
        self.session = Some(Session { mechanism, principal, expires });
        self.progress = Progress::Done;
        Ok(())
    }
}

/// Returns the session lifetime in milliseconds: the credential's remaining lifetime or
/// `connections.max.reauth.ms`, whichever is smaller. `None` if neither is limited.
fn lifetime(identity: &Identity, max_reauth_ms: i64, wall: Millis) -> Option<i64> {
    let credential = identity.expires.map(|expires| expires.since(wall).max(0));
    let configured = Some(max_reauth_ms).filter(|ms| *ms > 0);
    credential.into_iter().chain(configured).min()
}
