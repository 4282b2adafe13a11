//! Builds rustls configurations from the `ssl.*` settings and the files that they refer to.

use std::sync::Arc;

use ottla_types::{ClientAuth, TlsConfig};
use rustls::{
    ClientConfig, ServerConfig, SupportedProtocolVersion,
    client::{Resumption, danger::ServerCertVerifier},
    crypto::{CryptoProvider, ring},
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
};
use tracing::warn;

use crate::{
    CertificateNames, ReadFile, RevocationLists, SettingsError, algorithms,
    keys::Keys,
    stores,
    trust::{ClientVerifier, ServerVerifier, TrustStore},
};

/// The keys, trusted certificates and cipher suites of a listener or a client.
///
/// Revocation lists are loaded separately, so that an unusable key store cannot block a new list, or vice
/// versa.
#[derive(Debug)]
pub struct Settings {
    config: TlsConfig,
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
    trust: Arc<TrustStore>,
    keys: Option<Arc<Keys>>,
}

impl Settings {
    /// Reads the key store and the trust store. `listener` identifies the listener in logged warnings.
    ///
    /// # Errors
    /// If a setting or a file cannot be used.
    pub fn read(listener: &str, config: TlsConfig, files: ReadFile<'_>) -> Result<Self, SettingsError> {
        let identities = stores::identities(&config, files)?;
        let versions = versions(listener, &config)?;
        let provider = Arc::new(provider(listener, &config, &versions)?);
        let trust =
            TrustStore::new(stores::trusted(&config, files)?, provider.signature_verification_algorithms);
        let keys = Keys::new(identities, &provider)?;
        Ok(Self { config, provider, versions, trust: Arc::new(trust), keys })
    }

    /// Reads the revocation lists that `config` names.
    ///
    /// # Errors
    /// If a file cannot be used, or if `config` requires revocation lists but names none.
    pub fn read_lists(
        &self,
        config: &TlsConfig,
        files: ReadFile<'_>,
    ) -> Result<RevocationLists, SettingsError> {
        RevocationLists::read(config, &self.trust, files)
    }

    /// Returns the configuration from which these settings were built.
    pub fn config(&self) -> &TlsConfig {
        &self.config
    }

    /// Returns the names in each of this node's certificates, or `None` for a malformed certificate.
    pub fn names(&self) -> Vec<Option<CertificateNames>> {
        self.keys.as_ref().map_or_else(Vec::new, |keys| keys.names())
    }

    /// Returns the names of the trusted CAs.
    pub fn ca_names(&self) -> impl Iterator<Item = String> {
        self.trust.ca_names()
    }

    /// Returns the verifier for client certificates.
    ///
    /// # Errors
    /// If `ssl.client.auth` requests certificates, but no certificate is trusted.
    pub fn client_verifier(
        &self,
        lists: &Arc<RevocationLists>,
    ) -> Result<Arc<dyn ClientCertVerifier>, SettingsError> {
        if self.config.client_auth == ClientAuth::None {
            return Ok(WebPkiClientVerifier::no_client_auth());
        }
        let required = self.config.client_auth == ClientAuth::Required;
        Ok(Arc::new(ClientVerifier::new(self.trust.clone(), lists.clone(), required)?))
    }

    /// Returns the verifier for the certificates of other nodes.
    pub fn node_verifier(&self, lists: &Arc<RevocationLists>) -> Arc<dyn ServerCertVerifier> {
        Arc::new(ServerVerifier::nodes(self.trust.clone(), lists.clone(), self.config.checks_host_names))
    }

    /// Returns the verifier for the certificates of identity providers.
    pub(crate) fn identity_provider_verifier(&self) -> Arc<dyn ServerCertVerifier> {
        Arc::new(ServerVerifier::identity_providers(self.trust.clone(), self.config.checks_host_names))
    }

    /// Returns the server configuration, for incoming connections.
    ///
    /// # Errors
    /// The listener has no key, or trusts no certificate.
    pub fn server(&self, lists: &Arc<RevocationLists>) -> Result<ServerConfig, SettingsError> {
        let keys = self.keys.clone().ok_or_else(|| {
            let remedy = "Set ssl.keystore.location, or ssl.keystore.key and ssl.keystore.certificate.chain";
            SettingsError(format!("SSL needs a certificate. {remedy}"))
        })?;
        let builder = ServerConfig::builder_with_provider(self.provider.clone());
        let builder = builder.with_protocol_versions(&self.versions).map_err(unusable)?;
        let mut server =
            builder.with_client_cert_verifier(self.client_verifier(lists)?).with_cert_resolver(keys);
        // Resuming a session skips certificate verification, so it would keep working after a list has
        // expired.
        if !lists.is_empty() && self.config.client_auth != ClientAuth::None {
            server.session_storage = Arc::new(NoServerSessionStorage {});
            server.send_tls13_tickets = 0;
        }
        Ok(server)
    }

    /// Returns the configuration for connections to other nodes.
    ///
    /// # Errors
    /// If none of the cipher suites works with the enabled TLS versions.
    pub fn client(&self, lists: &Arc<RevocationLists>) -> Result<ClientConfig, SettingsError> {
        let mut client = self.client_with(self.node_verifier(lists))?;
        if !lists.is_empty() {
            client.resumption = Resumption::disabled();
        }
        Ok(client)
    }

    /// Returns a client configuration for testing these settings with an in-memory handshake. It checks
    /// neither host names nor revocation.
    ///
    /// # Errors
    /// If none of the cipher suites works with the enabled TLS versions.
    pub fn trial_client(&self) -> Result<ClientConfig, SettingsError> {
        self.client_with(Arc::new(ServerVerifier::nodes(self.trust.clone(), Arc::default(), false)))
    }

    /// Returns the configuration for connections to an identity provider, whose chain is verified by rustls'
    /// standard rules.
    ///
    /// # Errors
    /// If the settings require revocation lists, or if none of the cipher suites works with the enabled TLS
    /// versions.
    pub fn identity_provider_client(&self) -> Result<ClientConfig, SettingsError> {
        if self.config.demands_revocation_lists {
            let problem =
                "Ottla does not support -Dcom.sun.net.ssl.checkRevocation for identity providers. Remove it";
            return Err(SettingsError(problem.into()));
        }
        self.client_with(self.identity_provider_verifier())
    }

    fn client_with(&self, verifier: Arc<dyn ServerCertVerifier>) -> Result<ClientConfig, SettingsError> {
        let builder = ClientConfig::builder_with_provider(self.provider.clone());
        let builder = builder.with_protocol_versions(&self.versions).map_err(unusable)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
        Ok(match self.keys.clone() {
            Some(keys) => builder.with_client_cert_resolver(keys),
            None => builder.with_no_client_auth(),
        })
    }
}

fn unusable(error: rustls::Error) -> SettingsError {
    SettingsError(format!("the TLS settings cannot be used: {error}"))
}

/// Returns a crypto provider that is restricted to the configured cipher suites of these TLS versions. The
/// suites of other versions must be removed, because rustls would take them into account when it chooses a
/// key.
#[expect(deprecated, reason = "ring is faster than the library that rustls recommends (docs/adr/0001)")]
pub(crate) fn provider(
    listener: &str,
    config: &TlsConfig,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<CryptoProvider, SettingsError> {
    let mut provider = ring::default_provider();
    provider.signature_verification_algorithms =
        algorithms::extend(provider.signature_verification_algorithms);
    provider.cipher_suites.retain(|suite| versions.contains(&suite.version()));
    if config.cipher_suites.is_empty() {
        return Ok(provider);
    }
    let name =
        |suite: &rustls::SupportedCipherSuite| format!("{:?}", suite.suite()).replace("TLS13_", "TLS_");
    let supported: Vec<String> = provider.cipher_suites.iter().map(name).collect();
    for unknown in config.cipher_suites.iter().filter(|wanted| !supported.contains(wanted)) {
        warn!(
            "Listener {listener}: ignoring cipher suite {unknown}, which is unknown, not secure, or of a disabled version"
        );
    }
    let all = provider.cipher_suites.clone();
    let wanted = |wanted: &String| all.iter().find(|suite| name(suite) == *wanted).copied();
    provider.cipher_suites = config.cipher_suites.iter().filter_map(wanted).collect();
    if provider.cipher_suites.is_empty() {
        let problem = "ssl.cipher.suites has no supported cipher suite. The supported suites are";
        return Err(SettingsError(format!("{problem} {}", supported.join(", "))));
    }
    Ok(provider)
}

/// Returns the configured TLS versions.
fn versions(
    listener: &str,
    config: &TlsConfig,
) -> Result<Vec<&'static SupportedProtocolVersion>, SettingsError> {
    let mut versions = Vec::new();
    for name in &config.protocols {
        match name.as_str() {
            "TLSv1.3" => versions.push(&rustls::version::TLS13),
            "TLSv1.2" => versions.push(&rustls::version::TLS12),
            _ => warn!("Listener {listener}: ignoring protocol {name}, which is unknown or not secure"),
        }
    }
    if versions.is_empty() {
        return Err(SettingsError("ssl.enabled.protocols must contain TLSv1.2 or TLSv1.3".into()));
    }
    Ok(versions)
}
