//! The TLS settings of a listener, which also apply to connections to the same listener on other nodes.
//!
//! This module reads the key stores, trust stores and certificate revocation lists (CRLs), and reloads them
//! when they change. `ottla-tls` builds the rustls configurations from them, and `session` encrypts and
//! decrypts the bytes of a client connection.

mod compatibility;
#[cfg(any(test, feature = "conversation"))]
pub mod conversation;
mod decrypted;
mod files;
pub(crate) mod session;

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use arc_swap::ArcSwap;
use ottla_config::{ClientAuth, REVOCATION_LISTS, TlsConfig};
use ottla_security_core::PrincipalRules;
use ottla_tls::{CertificateNames, RevocationLists, Settings, SettingsError};
use rustls::{CertificateError, ClientConfig, ServerConfig, pki_types::CertificateDer};
use tracing::{info, warn};

pub use files::read_file;
use files::{FileState, states};

/// Error in the TLS settings of a listener.
#[derive(Debug, thiserror::Error)]
#[error("listener {listener}: {problem}")]
pub struct TlsError {
    /// Name of the listener.
    listener: Arc<str>,
    /// A description that names the setting or file, and says how to fix it.
    problem: String,
}

impl TlsError {
    fn new(listener: &str, problem: SettingsError) -> Self {
        Self { listener: listener.into(), problem: problem.0 }
    }

    /// Returns the description without the name of the listener.
    pub fn problem(&self) -> &str {
        &self.problem
    }
}

/// TLS settings of a listener. They can be replaced at runtime, which affects only new connections.
#[derive(Debug)]
pub struct Tls {
    listener: Arc<str>,
    /// True if this process has the listener. Otherwise it only connects to the listener on other nodes.
    accepts: bool,
    current: ArcSwap<ActiveTlsSettings>,
    /// True if the last update failed to load the CRL files.
    has_unusable_lists: AtomicBool,
}

/// The settings in effect. Each instance has its own session cache, so no TLS session is resumed after a
/// change.
#[derive(Debug)]
struct ActiveTlsSettings {
    stores: Arc<Stores>,
    lists: Arc<LoadedRevocationLists>,
    server: Option<Arc<ServerConfig>>,
    client: Arc<ClientConfig>,
}

/// The key store, the trust store and all other settings except the revocation lists, with the files that
/// they were read from.
#[derive(Debug)]
struct Stores {
    files: Vec<FileState>,
    settings: Settings,
    principal_rules: PrincipalRules,
}

/// Revocation lists, and the files that they were read from.
#[derive(Debug, Default)]
struct LoadedRevocationLists {
    files: Vec<FileState>,
    revoked: Arc<RevocationLists>,
}

impl Tls {
    /// Reads keys, certificates and revocation lists. `accepts` is true if this process has the listener.
    ///
    /// # Errors
    /// The setting or file that cannot be used.
    pub fn new(listener: &str, config: TlsConfig, accepts: bool) -> Result<Arc<Self>, TlsError> {
        let error = |problem| TlsError::new(listener, problem);
        let stores = Stores::read(listener, config).map_err(error)?;
        let lists = LoadedRevocationLists::read(&stores, stores.settings.config()).map_err(error)?;
        lists.log(listener, &stores, &LoadedRevocationLists::default());
        let current = ArcSwap::from_pointee(ActiveTlsSettings::new(stores, lists, accepts).map_err(error)?);
        Ok(Arc::new(Self { listener: listener.into(), accepts, current, has_unusable_lists: false.into() }))
    }

    /// Applies changed settings and reloads changed files, which does blocking I/O. Returns false if nothing
    /// has changed.
    ///
    /// # Errors
    /// The new revocation lists, or the other new settings, are unusable. The two are updated independently,
    /// so only the one that failed keeps its old state.
    pub fn update(&self, config: TlsConfig) -> Result<bool, TlsError> {
        let current = self.current.load_full();
        let error = |problem| TlsError::new(&self.listener, problem);
        let new_stores = self.next_stores(&current.stores, config.clone());
        let stores = new_stores.as_ref().unwrap_or(&current.stores).clone();
        let is_unchanged = current.lists.files == states(&config.revocation_lists);
        let new_lists = if is_unchanged {
            Ok(current.lists.clone())
        } else {
            LoadedRevocationLists::read(&stores, &config)
        };
        let lists = new_lists.as_ref().unwrap_or(&current.lists).clone();
        self.has_unusable_lists.store(new_lists.is_err(), Relaxed);
        let has_new_lists = !Arc::ptr_eq(&lists, &current.lists);
        if has_new_lists {
            lists.log(&self.listener, &stores, &current.lists);
        }
        let has_changed = has_new_lists || !Arc::ptr_eq(&stores, &current.stores);
        if has_changed {
            self.current.store(Arc::new(ActiveTlsSettings::new(stores, lists, self.accepts).map_err(error)?));
        }
        new_lists.and(new_stores).map(|_| has_changed).map_err(error)
    }

    /// Reads changed settings and stores, and checks whether they may replace the current ones.
    fn next_stores(&self, current: &Arc<Stores>, config: TlsConfig) -> Result<Arc<Stores>, SettingsError> {
        if *current.settings.config() == config && current.files == Stores::states(&config) {
            return Ok(current.clone());
        }
        let next = Stores::read(&self.listener, config)?;
        // Stores that pass this check can be combined with any lists.
        ActiveTlsSettings::new(next.clone(), Arc::default(), self.accepts)?;
        check_certificate_names(&current.settings.names(), &next.settings.names(), next.settings.config())
            .map_err(SettingsError)?;
        Ok(next)
    }

    /// Checks whether new settings can be used, which does blocking I/O. On the inter-broker listener, they
    /// must also be compatible with the old settings, which the other brokers still use.
    ///
    /// # Errors
    /// The reason why they cannot be used.
    pub fn validate(&self, config: TlsConfig, is_between_brokers: bool) -> Result<(), TlsError> {
        let current = self.current.load_full();
        if *current.stores.settings.config() == config {
            return Ok(());
        }
        let error = |problem| TlsError::new(&self.listener, problem);
        let next = self.next_stores(&current.stores, config).map_err(error)?;
        if is_between_brokers {
            compatibility::check(&current.stores.settings, &next.settings).map_err(error)?;
        }
        LoadedRevocationLists::read(&next, next.settings.config()).map(drop).map_err(error)
    }

    /// Returns the earliest expiry time of the revocation lists, in seconds since the Unix epoch. `None` if
    /// none of them expires.
    pub fn revocation_lists_expiry(&self) -> Option<u64> {
        self.current.load().lists.revoked.next_update()
    }

    /// True if the previous revocation lists are still in use, because the current files failed to load.
    pub fn has_unusable_lists(&self) -> bool {
        self.has_unusable_lists.load(Relaxed)
    }

    /// Returns the settings for clients that connect now. `None` if this process does not have the listener.
    pub fn server(&self) -> Option<Arc<ServerConfig>> {
        self.current.load().server.clone()
    }

    /// True if clients may send certificates.
    pub(crate) fn asks_for_certificates(&self) -> bool {
        self.current.load().stores.settings.config().client_auth != ClientAuth::None
    }

    /// True if a certificate that was accepted under `config` may have been revoked since: there are
    /// revocation lists, and `config` is no longer the current configuration.
    pub(crate) fn may_have_revoked_since(&self, config: &Arc<ServerConfig>) -> bool {
        let current = self.current.load();
        !current.lists.revoked.is_empty()
            && !current.server.as_ref().is_some_and(|newest| Arc::ptr_eq(newest, config))
    }

    pub(crate) fn config(&self) -> TlsConfig {
        self.current.load().stores.settings.config().clone()
    }

    /// Returns the settings for connections to other nodes.
    pub(crate) fn client(&self) -> Arc<ClientConfig> {
        self.current.load().client.clone()
    }

    /// Checks the certificates of an open connection again, as a new handshake would. Returns the name of
    /// the user, or `None` if the client has no certificate or needs none.
    ///
    /// # Errors
    /// The chain has expired, is revoked, or is no longer trusted.
    pub fn current_user(&self, chain: &[CertificateDer<'_>]) -> Result<Option<String>, String> {
        let Some((own, others)) = chain.split_first() else { return Ok(None) };
        let current = self.current.load_full();
        let verifier = current.stores.settings.client_verifier(&current.lists.revoked).map_err(|it| it.0)?;
        if !verifier.offer_client_auth() {
            return Ok(None);
        }
        let now = current.client.time_provider.current_time().ok_or("the time is unknown")?;
        verifier.verify_client_cert(own, others, now).map_err(|why| cause(&std::io::Error::other(why)))?;
        self.user(own).map(Some)
    }

    /// Returns the name of the user with this certificate.
    ///
    /// # Errors
    /// Kafka's message if the certificate is malformed or no rule matches its name.
    pub fn user(&self, certificate: &[u8]) -> Result<String, String> {
        let names = CertificateNames::read(certificate).ok_or("the certificate's names are malformed")?;
        let name = names.subject;
        self.current.load().stores.principal_rules.user(&name).map_err(|why| {
            format!("Failed to map name for '{name}' based on SSL principal mapping rules. {why}")
        })
    }
}

/// Describes why a handshake failed. Unwraps our own verification errors, which rustls would print inside the
/// names of its types.
pub(crate) fn cause(error: &std::io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(why))) => {
            format!("invalid peer certificate: {why}")
        }
        _ => error.to_string(),
    }
}

impl ActiveTlsSettings {
    fn new(
        stores: Arc<Stores>,
        lists: Arc<LoadedRevocationLists>,
        accepts: bool,
    ) -> Result<Self, SettingsError> {
        let server = accepts.then(|| stores.settings.server(&lists.revoked)).transpose()?.map(Arc::new);
        let client = Arc::new(stores.settings.client(&lists.revoked)?);
        Ok(Self { stores, lists, server, client })
    }
}

impl Stores {
    fn read(listener: &str, config: TlsConfig) -> Result<Arc<Self>, SettingsError> {
        // Read the file metadata before the contents, so that the next update notices a change between the
        // two reads.
        let files = Self::states(&config);
        let settings = Settings::read(listener, config, &read_file)?;
        let principal_rules = PrincipalRules::parse(&settings.config().principal_rules)
            .map_err(|why| SettingsError(format!("ssl.principal.mapping.rules: {why}")))?;
        Ok(Arc::new(Self { files, settings, principal_rules }))
    }

    fn states(config: &TlsConfig) -> Vec<FileState> {
        states(config.key_store.location.iter().chain(&config.trust_store.location))
    }
}

impl LoadedRevocationLists {
    fn read(stores: &Stores, config: &TlsConfig) -> Result<Arc<Self>, SettingsError> {
        let files = states(&config.revocation_lists);
        Ok(Arc::new(Self { files, revoked: Arc::new(stores.settings.read_lists(config, &read_file)?) }))
    }

    /// Logs the revocation lists. Warns about each CA without a list that is trusted or had a list in `old`.
    fn log(&self, listener: &str, stores: &Stores, old: &Self) {
        if self.revoked.is_empty() {
            return;
        }
        let ca_names: BTreeSet<_> = stores.settings.ca_names().chain(old.revoked.issuers()).collect();
        let listed: BTreeSet<_> = self.revoked.issuers().collect();
        for ca in ca_names.difference(&listed) {
            warn!(
                "Listener {listener}: the CA {ca} has no list in {REVOCATION_LISTS}, so its certificates are refused. \
                 Add its current list"
            );
        }
        for list in self.revoked.describe() {
            info!("Listener {listener} has read the revocation list of {list}");
        }
    }
}

/// Rejects new certificates whose distinguished name or subject alternative names do not match the old ones,
/// unless the settings allow that, because clients may reject them too.
fn check_certificate_names(
    old: &[Option<CertificateNames>],
    new: &[Option<CertificateNames>],
    config: &TlsConfig,
) -> Result<(), String> {
    if old.is_empty() || new.is_empty() || (config.allow_dn_changes && config.allow_san_changes) {
        return Ok(());
    }
    if old.len() != new.len() {
        return Err(format!(
            "Keystore entries do not match, existing store contains {} entries, new store contains {} entries. Set \
             ssl.allow.dn.changes=true and ssl.allow.san.changes=true to permit the change",
            old.len(),
            new.len()
        ));
    }
    for (old, new) in old.iter().zip(new).filter_map(|(old, new)| old.as_ref().zip(new.as_ref())) {
        if !config.allow_dn_changes && old.subject != new.subject {
            return Err(format!(
                "Keystore DistinguishedName does not match: existing={}, new={}. Set ssl.allow.dn.changes=true to \
                 permit the change",
                old.subject, new.subject
            ));
        }
        if !config.allow_san_changes && old.alternatives.iter().any(|name| !new.alternatives.contains(name)) {
            return Err(
                "Keystore SubjectAltNames do not match: the new certificate lacks names of the existing \
                        one. Set ssl.allow.san.changes=true to permit the change"
                    .into(),
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod attack_tests;
#[cfg(test)]
mod revocation_tests;
#[cfg(test)]
pub(crate) mod tests;
