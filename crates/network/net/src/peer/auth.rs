//! Authenticates connections to other nodes with SASL (KIP-152).

use std::{fmt, ops::RangeInclusive, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use ottla_codec::{
    Request, StrBytes,
    messages::{SaslAuthenticateRequest, SaslHandshakeRequest},
};
use ottla_config::{KerberosLogin, SaslCredentials, TokenSource};
use ottla_security_core::sasl::{Client, Random, SecurityContext};
use parking_lot::Mutex;

use super::{PeerError, connection::PeerConnection, target::Target};

/// Maximum number of characters of a peer's error message in the log.
const MAX_ERROR_CHARS: usize = 200;

/// Provides credentials that external systems issue. The real implementation is in `ottla-sasl-providers`.
pub trait Credentials: Send + Sync {
    /// Returns a valid OAuth token for the node at `host`. `random` adds jitter to the time at which a new
    /// token is refreshed.
    ///
    /// # Errors
    /// A message for the log.
    fn token<'a>(
        &'a self,
        source: &'a TokenSource,
        host: &'a str,
        random: u64,
    ) -> BoxFuture<'a, Result<String, String>>;

    /// Begins a Kerberos exchange with the node at `host`. May block.
    ///
    /// # Errors
    /// A message for the log.
    fn ticket(&self, auth: &KerberosLogin, host: &str) -> Result<Box<dyn SecurityContext>, String>;
}

/// The SASL credentials with which this node authenticates to other nodes.
pub struct SaslAuthenticator {
    /// The current settings. New connections use them.
    settings: ArcSwap<SaslCredentials>,
    credentials: Arc<dyn Credentials>,
    random: Mutex<Box<dyn FnMut() -> u64 + Send>>,
}

impl fmt::Debug for SaslAuthenticator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.settings.fmt(f)
    }
}

impl SaslAuthenticator {
    /// Creates the authenticator. `random` must return unpredictable numbers.
    pub fn new(
        settings: Arc<SaslCredentials>,
        credentials: Arc<dyn Credentials>,
        random: Box<dyn FnMut() -> u64 + Send>,
    ) -> Self {
        Self { settings: ArcSwap::new(settings), credentials, random: Mutex::new(random) }
    }

    /// Replaces the credentials for new connections.
    pub(super) fn replace(&self, settings: &Arc<SaslCredentials>) {
        self.settings.store(settings.clone());
    }

    /// Authenticates a new connection. Returns its lifetime, if the peer limits it (KIP-368).
    pub(super) async fn authenticate(
        &self,
        connection: &PeerConnection,
        target: &Target,
        client_id: &str,
    ) -> Result<Option<Duration>, PeerError> {
        let settings = self.settings.load_full();
        let mechanism = settings.mechanism().name();
        // With version 0 of the handshake, SASL tokens would be sent without a request header.
        let version = version_of::<SaslHandshakeRequest>(connection, 1..=1)?;
        let handshake = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism));
        let response = connection.request(version, client_id, &handshake).await?;
        if response.error_code != 0 {
            let enabled: Vec<&str> = response.mechanisms.iter().map(|name| name.as_str()).collect();
            return Err(PeerError::AuthenticationFailed(match enabled.join(", ").as_str() {
                "" => format!(
                    "the listener has no SASL, so it refuses {mechanism}. Use the security protocol PLAINTEXT or \
                     SSL, or the port of a listener with SASL"
                ),
                enabled => format!("the listener supports {enabled}, and not {mechanism}"),
            }));
        }
        let version = version_of::<SaslAuthenticateRequest>(connection, 0..=2)?;
        let wait = target.credential_waits.clone();
        let (mut client, mut token) =
            self.begin(&settings, &target.address.0).await.map_err(PeerError::AuthenticationFailed)?;
        drop(wait);
        loop {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
            let response = connection.request(version, client_id, &request).await?;
            if response.error_code != 0 {
                let message =
                    response.error_message.unwrap_or_default().chars().take(MAX_ERROR_CHARS).collect();
                return Err(PeerError::AuthenticationFailed(message));
            }
            let step = blocking(move || client.answer(&response.auth_bytes).map(|next| (client, next)));
            let (same, next) = step.await.flatten().map_err(PeerError::AuthenticationFailed)?;
            client = same;
            match next {
                Some(next) => token = next,
                None => {
                    let lifetime = u64::try_from(response.session_lifetime_ms).ok().filter(|ms| *ms > 0);
                    return Ok(lifetime.map(Duration::from_millis));
                }
            }
        }
    }

    /// Begins an exchange with the node at `host`. Returns the first message, too.
    async fn begin(&self, settings: &SaslCredentials, host: &str) -> Result<(Client, Vec<u8>), String> {
        match settings {
            SaslCredentials::Password(auth) => Ok(Client::with_password(auth, &self.random())),
            SaslCredentials::Bearer(auth) => {
                let random = self.random.lock()();
                let token = self.credentials.token(&auth.source, host, random).await?;
                Ok(Client::with_token(&token, &auth.extensions))
            }
            SaslCredentials::Kerberos(auth) => {
                let credentials = self.credentials.clone();
                let auth = auth.clone();
                let host = host.to_owned();
                blocking(move || Client::with_ticket(credentials.ticket(&auth, &host)?)).await.flatten()
            }
        }
    }

    fn random(&self) -> Random {
        let mut bytes = Random::default();
        let mut random = self.random.lock();
        bytes.as_chunks_mut().0.fill_with(|| random().to_le_bytes());
        bytes
    }
}

/// Runs code that would occupy a worker for too long. SCRAM computes thousands of hashes, and Kerberos asks a
/// server for tickets.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|_| "this node is stopping".to_owned())
}

fn version_of<R: Request>(connection: &PeerConnection, ours: RangeInclusive<i16>) -> Result<i16, PeerError> {
    connection.common_version(R::KEY, ours)
}
