//! The parts of SASL that need other systems: Kerberos, and identity providers for OAuth.
//!
//! [`kerberos`] and [`signing_keys`] are used to authenticate clients, and [`SystemCredentials`] to
//! authenticate this process to other nodes. The SASL messages and rules are in `ottla-security-core`.

pub mod http;
pub mod kerberos;
mod oauth;

use std::sync::Arc;

use futures::{FutureExt, future::BoxFuture};
use ottla_config::{KerberosLogin, TokenSource};
use ottla_net::peer::Credentials;
use ottla_security_core::sasl::SecurityContext;
use ottla_types::Clock;

use oauth::Tokens;
pub use oauth::signing_keys;

/// Gets tokens from identity providers, and tickets from the system's Kerberos library.
pub struct SystemCredentials {
    clock: Arc<dyn Clock>,
    tokens: Tokens,
}

impl SystemCredentials {
    /// Creates the credential source for one SASL configuration, whose most recent token it caches.
    pub fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { clock, tokens: Tokens::default() })
    }
}

impl Credentials for SystemCredentials {
    fn token<'a>(&'a self, source: &'a TokenSource, random: u64) -> BoxFuture<'a, Result<String, String>> {
        self.tokens.get(source, &*self.clock, random).boxed()
    }

    fn ticket(&self, login: &KerberosLogin, host: &str) -> Result<Box<dyn SecurityContext>, String> {
        kerberos::connect(login, host)
    }
}
