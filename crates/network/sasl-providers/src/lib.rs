//! The parts of SASL that need other systems: Kerberos, identity providers for OAuth, and AWS.
//!
//! [`kerberos`] and [`signing_keys`] are used to authenticate clients, and [`SystemCredentials`] to
//! authenticate this process to other nodes. The SASL messages and rules are in `ottla-security-core`.

pub mod http;
pub mod kerberos;
mod msk;
mod oauth;

use std::sync::Arc;

use futures::{FutureExt, future::BoxFuture};
use ottla_config::{ClientSecurity, KerberosLogin, TokenSource};
use ottla_net::{
    Tls,
    peer::{Credentials, PeerSecurity, SaslAuthenticator},
};
use ottla_security_core::sasl::SecurityContext;
use ottla_types::Clock;

pub use msk::MskSigner;
use oauth::Tokens;
pub use oauth::signing_keys;

/// Prepares the connections of a tool or a mirror, and reads their key stores. `random` must return
/// unpredictable numbers.
///
/// # Errors
/// The TLS setting or the file that cannot be used.
pub fn client_security(
    settings: ClientSecurity,
    msk: MskSigner,
    clock: Arc<dyn Clock>,
    random: Box<dyn FnMut() -> u64 + Send>,
) -> Result<PeerSecurity, String> {
    // `false`: a client only opens connections, and accepts none.
    let tls = settings.tls.map(|tls| Tls::new("client", tls, false)).transpose();
    let credentials = Arc::new(SystemCredentials { clock, tokens: Tokens::default(), msk: Some(msk) });
    let auth = settings.auth.map(|auth| SaslAuthenticator::new(Arc::new(auth), credentials, random));
    Ok(PeerSecurity::new(tls.map_err(|error| error.problem().to_owned())?, auth))
}

/// Gets tokens from identity providers, and tickets from the system's Kerberos library.
pub struct SystemCredentials {
    clock: Arc<dyn Clock>,
    tokens: Tokens,
    msk: Option<MskSigner>,
}

impl SystemCredentials {
    /// Creates the credential source for one SASL configuration, whose most recent token it caches.
    pub fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { clock, tokens: Tokens::default(), msk: None })
    }
}

impl Credentials for SystemCredentials {
    fn token<'a>(
        &'a self,
        source: &'a TokenSource,
        host: &'a str,
        random: u64,
    ) -> BoxFuture<'a, Result<String, String>> {
        match (source, &self.msk) {
            (TokenSource::MskIam, Some(msk)) => msk.token(host, &*self.clock).boxed(),
            _ => self.tokens.get(source, &*self.clock, random).boxed(),
        }
    }

    fn ticket(&self, login: &KerberosLogin, host: &str) -> Result<Box<dyn SecurityContext>, String> {
        kerberos::connect(login, host)
    }
}
