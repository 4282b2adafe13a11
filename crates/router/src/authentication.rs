//! Authenticates the clients of listeners with SASL.
//!
//! Until a client has authenticated, and again while it re-authenticates, the router passes its frames to
//! [`Authenticator::serve`] instead of to the handlers of the APIs. This file decodes these frames and
//! encodes the responses, while `ottla_security_core::sasl` implements the mechanisms. The connection's
//! [`Stage`] says which frame must come next:
//!
//! 1. `Handshake`: a SaslHandshake, which selects the mechanism.
//! 2. `Token`: the mechanism's messages (*tokens*), each in a SaslAuthenticate request. After version 0 of
//!    SaslHandshake the stage is `RawToken` instead, in which tokens have no Kafka header.
//! 3. `Requests`: the client has authenticated, and the router serves its requests.
//!
//! A failed step or an unexpected request closes the connection after a delay.

pub(crate) mod passwords;

use bytes::{BufMut, Bytes, BytesMut};
use futures::FutureExt;
use ottla_codec::{Encodable, api, header};
use ottla_config::{BrokerConfig, SaslListener, SaslMechanism};
use ottla_net::{CallOutcome, Frame, blocking::block_in_place};
use ottla_sasl_providers::kerberos;
use ottla_security_core::sasl::{
    Authentication, AuthenticationFailure, Random, SaslContext, Stage, TokenError, scram::TokenCredentials,
};
use ottla_types::Clock;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{debug, info};

use crate::{
    Session, SigningKeys,
    api::{
        sasl_authenticate::{SaslAuthenticate, has_lifetime},
        sasl_handshake::SaslHandshake,
    },
    prelude::*,
};

/// Authenticates clients with the current configuration and credentials.
pub struct Authenticator {
    configs: watch::Receiver<Arc<BrokerConfig>>,
    image: Arc<ImageCell>,
    keys: Arc<SigningKeys>,
    token_credentials: TokenCredentials,
    clock: Arc<dyn Clock>,
    random: Mutex<Box<dyn FnMut() -> u64 + Send>>,
}

/// The parsed header and the undecoded body of a request.
struct Request {
    key: i16,
    version: i16,
    correlation_id: i32,
    body: Bytes,
}

/// A failed authentication, which closes the connection.
struct RejectedStep {
    message: String,
    /// The response to send before closing, if any.
    response: Option<Bytes>,
}

impl From<String> for RejectedStep {
    fn from(message: String) -> Self {
        Self { message, response: None }
    }
}

type StepResult = Result<Bytes, RejectedStep>;

impl Authenticator {
    /// Creates an authenticator. `configs` is this node's configuration, including dynamic values. `random`
    /// must return unpredictable numbers.
    #[must_use]
    pub fn new(
        configs: watch::Receiver<Arc<BrokerConfig>>,
        image: Arc<ImageCell>,
        keys: Arc<SigningKeys>,
        clock: Arc<dyn Clock>,
        random: Box<dyn FnMut() -> u64 + Send>,
    ) -> Self {
        let token_credentials = TokenCredentials::new(|work| block_in_place(work));
        Self { configs, image, keys, token_credentials, clock, random: Mutex::new(random) }
    }

    /// Returns the maximum size in bytes of a client's frame before the client has authenticated.
    pub(crate) fn frame_max_bytes(&self, listener: &str) -> usize {
        self.listener_config(listener).max_receive_bytes
    }

    fn listener_config(&self, listener: &str) -> Arc<SaslListener> {
        // A listener that is missing from the configuration has no mechanisms, so it rejects all clients.
        self.configs.borrow().sasl.listeners.get(listener).cloned().unwrap_or_default()
    }

    fn random(&self) -> Random {
        let mut bytes = Random::default();
        let mut random = self.random.lock();
        bytes.as_chunks_mut().0.fill_with(|| random().to_le_bytes());
        bytes
    }

    /// Serves a frame from a client that is authenticating or re-authenticating.
    pub(crate) fn serve(&self, session: &mut Session, frame: Bytes) -> CallOutcome {
        let sasl_config = self.listener_config(&session.listener);
        let Some(sasl) = session.sasl.as_deref_mut() else { return CallOutcome::Close };
        let again = if sasl.principal().is_some() { "re-" } else { "" };
        let attempts = if again.is_empty() {
            &session.auth_counts.first
        } else {
            &session.auth_counts.reauthentications
        };
        let result = match sasl.stage() {
            Stage::RawToken => self.serve_raw_token(sasl, &sasl_config, &frame),
            stage => Request::parse(frame).map_err(RejectedStep::from).and_then(|request| {
                match (stage, request.key) {
                    (Stage::Handshake, api::SASL_HANDSHAKE) => handshake(sasl, &sasl_config, request),
                    (Stage::Token, api::SASL_AUTHENTICATE) => {
                        self.serve_authenticate(sasl, &sasl_config, request)
                    }
                    (_, key) => Err(request.unexpected(key, stage)),
                }
            }),
        };
        match result {
            Ok(result) => {
                if sasl.stage() == Stage::Requests {
                    attempts.successful.add(1);
                    session.principal = sasl.principal().cloned();
                    debug!("Authenticated {} as {:?}", session.peer, session.principal);
                }
                CallOutcome::Now(result.into())
            }
            Err(RejectedStep { message, response }) => {
                attempts.failed.add(1);
                info!("Failed {again}authentication with {} ({message})", session.peer);
                self.close_after_delay(response)
            }
        }
    }

    /// Sends the final response and closes the connection, after a delay that slows down password guessing.
    fn close_after_delay(&self, response: Option<Bytes>) -> CallOutcome {
        let delay = self.configs.borrow().connections.failed_authentication_delay_ms;
        let delayed = async move {
            tokio::time::sleep(millis(delay)).await;
            response.map(Frame::from)
        };
        CallOutcome::Last(delayed.boxed())
    }

    /// Serves a SASL token that is not wrapped in a Kafka request, as clients send it after version 0 of
    /// SaslHandshake.
    fn serve_raw_token(
        &self,
        sasl: &mut Authentication,
        sasl_config: &SaslListener,
        token: &[u8],
    ) -> StepResult {
        let accepted = self
            .check(sasl, sasl_config, token)
            .map_err(|failure| RejectedStep::from(log_message(&failure)))?;
        let mut frame = BytesMut::with_capacity(4 + accepted.token.len());
        frame.put_u32(u32::try_from(accepted.token.len()).expect("tokens are short"));
        frame.put_slice(&accepted.token);
        Ok(frame.freeze())
    }

    /// Serves a SaslAuthenticate request.
    fn serve_authenticate(
        &self,
        sasl: &mut Authentication,
        sasl_config: &SaslListener,
        request: Request,
    ) -> StepResult {
        let (request_header, request) = request.decode::<SaslAuthenticate>()?;
        match self.check(sasl, sasl_config, &request.auth_bytes) {
            Ok(accepted) => {
                let lifetime = if has_lifetime(request_header.version) { accepted.lifetime_ms } else { 0 };
                let response = SaslAuthenticateResponse::default()
                    // As in Kafka, the message is empty and not null.
                    .with_error_message(Some(StrBytes::default()))
                    .with_auth_bytes(accepted.token.into())
                    .with_session_lifetime_ms(lifetime);
                request_header.encode_response(&response)
            }
            Err(failure) => {
                let response = SaslAuthenticateResponse::default()
                    .with_error_code(ErrorCode::SASL_AUTHENTICATION_FAILED.0)
                    .with_error_message(Some(StrBytes::from_string(failure.message.clone())));
                Err(RejectedStep {
                    message: log_message(&failure),
                    response: Some(request_header.encode_response(&response)?),
                })
            }
        }
    }

    /// Passes a client's token to its SASL mechanism, together with the current credentials and signing keys.
    fn check(
        &self,
        sasl: &mut Authentication,
        sasl_config: &SaslListener,
        token: &[u8],
    ) -> Result<ottla_security_core::sasl::TokenResponse, AuthenticationFailure> {
        let image = self.image.load();
        let config = self.configs.borrow().clone();
        // The Kerberos library is loaded only if the listener has GSSAPI enabled.
        let kerberos =
            sasl_config.mechanism(SaslMechanism::Gssapi.name()).and_then(|_| kerberos::library().ok());
        let context = SaslContext {
            token_secret: config.tokens.secret_text(),
            token_credentials: &self.token_credentials,
            image: &image,
            keys: &self.keys.load(),
            kerberos,
            wall: self.clock.wall(),
            now: self.clock.ticks(),
            random: self.random(),
        };
        let accepted = sasl.token(sasl_config, token, &context)?;
        if let Some(problem) = &accepted.problem {
            info!("Refused an OAuth token: {problem}");
            if matches!(problem, TokenError::NoKey(_)) {
                self.keys.request_refresh();
            }
        }
        Ok(accepted)
    }
}

/// Serves a SaslHandshake request. The response lists the listener's mechanisms, even if it has an error.
fn handshake(sasl: &mut Authentication, sasl_config: &SaslListener, request: Request) -> StepResult {
    let (request_header, request) = request.decode::<SaslHandshake>()?;
    let names = sasl_config.mechanisms.iter().map(|own| StrBytes::from_static_str(own.mechanism.name()));
    let response = SaslHandshakeResponse::default().with_mechanisms(names.collect());
    match sasl.handshake(sasl_config, &request.mechanism, request_header.version) {
        Ok(()) => request_header.encode_response(&response),
        Err(failure) => {
            let response = response.with_error_code(ErrorCode::UNSUPPORTED_SASL_MECHANISM.0);
            Err(RejectedStep {
                message: log_message(&failure),
                response: Some(request_header.encode_response(&response)?),
            })
        }
    }
}

/// Returns the message for the log.
fn log_message(failure: &AuthenticationFailure) -> String {
    match &failure.details {
        Some(details) => format!("{}: {details}", failure.message),
        None => failure.message.clone(),
    }
}

impl Request {
    fn parse(mut frame: Bytes) -> Result<Self, String> {
        let (key, version, correlation_id) = header::peek(&frame).map_err(|e| e.to_string())?;
        if !matches!(key, api::API_VERSIONS | api::SASL_HANDSHAKE | api::SASL_AUTHENTICATE) {
            return Err(format!("Unexpected Kafka request with API key {key} during SASL authentication"));
        }
        header::parse(&mut frame).map_err(|e| e.to_string())?;
        Ok(Self { key, version, correlation_id, body: frame })
    }

    fn decode<H: Handler>(mut self) -> Result<(Self, H::Request), String> {
        if !H::VERSIONS.contains(&self.version) {
            return Err(format!("Version {} is not supported for API key {}", self.version, self.key));
        }
        let body = ottla_codec::decode(self.key, self.version, &mut self.body).map_err(|e| e.to_string())?;
        Ok((self, body))
    }

    fn encode_response<R: Encodable>(&self, response: &R) -> StepResult {
        let frame = ottla_codec::encode_response(self.key, self.version, self.correlation_id, response);
        frame.map_err(|e| e.to_string().into())
    }

    /// Rejects a request that is not allowed at this stage of authentication.
    fn unexpected(&self, key: i16, stage: Stage) -> RejectedStep {
        let code = ErrorCode::ILLEGAL_SASL_STATE.0;
        let response = match (stage, key) {
            (Stage::Token, api::SASL_HANDSHAKE) => {
                self.encode_response(&SaslHandshakeResponse::default().with_error_code(code)).ok()
            }
            (Stage::Token, api::API_VERSIONS) => {
                self.encode_response(&ApiVersionsResponse::default().with_error_code(code)).ok()
            }
            _ => None,
        };
        let message = format!("Unexpected Kafka request with API key {key} during SASL authentication");
        RejectedStep { message, response }
    }
}

#[cfg(test)]
mod tests;
