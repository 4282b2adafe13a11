//! Makes the configurations of rustls from the `ssl.*` keys and their files.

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
    CertificateNames, Files, RevocationLists, SettingsError, algorithms,
    keys::Keys,
    stores,
    trust::{Clients, Servers, Trust},
};

/// The keys, trusted certificates and cipher suites of a listener or a client.
///
/// Revocation lists are apart, so that an unusable key store cannot hold back a new list, nor the reverse.
#[derive(Debug)]
pub struct Settings {
    config: TlsConfig,
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
    trust: Arc<Trust>,
    keys: Option<Arc<Keys>>,
}

impl Settings {
    /// Reads the key store and the trust store. Warnings in the log have the name `listener`.
    ///
    /// # Errors
    /// The setting or file that cannot be used.
    pub fn read(listener: &str, config: TlsConfig, files: Files<'_>) -> Result<Self, SettingsError> {
        let identities = stores::identities(&config, files)?;
        let versions = versions(listener, &config)?;
        let provider = Arc::new(provider(listener, &config, &versions)?);
        let trust = Trust::new(stores::trusted(&config, files)?, provider.signature_verification_algorithms);
        let keys = Keys::new(identities, &provider)?;
        Ok(Self { config, provider, versions, trust: Arc::new(trust), keys })
    }

    /// Reads the revocation lists that `config` names.
    ///
    /// # Errors
    /// A file cannot be used, or `config` demands lists and names none.
    pub fn read_lists(&self, config: &TlsConfig, files: Files<'_>) -> Result<RevocationLists, SettingsError> {
        RevocationLists::read(config, &self.trust, files)
    }

    /// Returns the keys from which these settings were read.
    pub fn config(&self) -> &TlsConfig {
        &self.config
    }

    /// Returns the names in this node's certificates. `None` stands for a malformed one.
    pub fn names(&self) -> Vec<Option<CertificateNames>> {
        self.keys.as_ref().map_or_else(Vec::new, |keys| keys.names())
    }

    /// Returns the names of the trusted CAs.
    pub fn ca_names(&self) -> impl Iterator<Item = String> {
        self.trust.ca_names()
    }

    /// Returns the checks for certificates of clients.
    ///
    /// # Errors
    /// `ssl.client.auth` asks for certificates, and none is trusted.
    pub fn client_verifier(
        &self,
        lists: &Arc<RevocationLists>,
    ) -> Result<Arc<dyn ClientCertVerifier>, SettingsError> {
        if self.config.client_auth == ClientAuth::None {
            return Ok(WebPkiClientVerifier::no_client_auth());
        }
        let required = self.config.client_auth == ClientAuth::Required;
        Ok(Arc::new(Clients::new(self.trust.clone(), lists.clone(), required)?))
    }

    /// Returns the checks for certificates of other nodes.
    pub fn node_verifier(&self, lists: &Arc<RevocationLists>) -> Arc<dyn ServerCertVerifier> {
        Arc::new(Servers::nodes(self.trust.clone(), lists.clone(), self.config.checks_host_names))
    }

    /// Returns the checks for certificates of identity providers.
    pub(crate) fn provider_verifier(&self) -> Arc<dyn ServerCertVerifier> {
        Arc::new(Servers::identity_providers(self.trust.clone(), self.config.checks_host_names))
    }

    /// Returns the configuration for connections of clients.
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
        // A resumed session has no check of certificates, so it would outlast an expired list.
        if !lists.is_empty() && self.config.client_auth != ClientAuth::None {
            server.session_storage = Arc::new(NoServerSessionStorage {});
            server.send_tls13_tickets = 0;
        }
        Ok(server)
    }

    /// Returns the configuration for connections to other nodes.
    ///
    /// # Errors
    /// The cipher suites do not fit the versions of TLS.
    pub fn client(&self, lists: &Arc<RevocationLists>) -> Result<ClientConfig, SettingsError> {
        let mut client = self.client_with(self.node_verifier(lists))?;
        if !lists.is_empty() {
            client.resumption = Resumption::disabled();
        }
        Ok(client)
    }

    /// Returns the configuration for a trial of these settings. It checks neither host names nor revocation.
    ///
    /// # Errors
    /// The cipher suites do not fit the versions of TLS.
    pub fn trial_client(&self) -> Result<ClientConfig, SettingsError> {
        self.client_with(Arc::new(Servers::nodes(self.trust.clone(), Arc::default(), false)))
    }

    /// Returns the configuration for connections to an identity provider. rustls' own rules check its chain.
    ///
    /// # Errors
    /// The settings demand revocation lists, or the cipher suites do not fit the versions of TLS.
    pub fn provider_client(&self) -> Result<ClientConfig, SettingsError> {
        if self.config.demands_revocation_lists {
            let problem =
                "Ottla cannot obey -Dcom.sun.net.ssl.checkRevocation for identity providers. Remove it";
            return Err(SettingsError(problem.into()));
        }
        self.client_with(self.provider_verifier())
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

/// Returns the cryptography with the configured cipher suites of these versions. rustls chooses a key by the
/// suites that it shares with the client, also by those of other versions.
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
    let known: Vec<String> = provider.cipher_suites.iter().map(name).collect();
    for unknown in config.cipher_suites.iter().filter(|wanted| !known.contains(wanted)) {
        warn!(
            "Listener {listener}: ignoring cipher suite {unknown}, which is unknown, not secure, or of a disabled version"
        );
    }
    let all = provider.cipher_suites.clone();
    let wanted = |wanted: &String| all.iter().find(|suite| name(suite) == *wanted).copied();
    provider.cipher_suites = config.cipher_suites.iter().filter_map(wanted).collect();
    if provider.cipher_suites.is_empty() {
        let problem = "ssl.cipher.suites has no supported cipher suite. Supported are";
        return Err(SettingsError(format!("{problem} {}", known.join(", "))));
    }
    Ok(provider)
}

/// Returns the configured versions of TLS.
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
