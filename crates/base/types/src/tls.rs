//! TLS settings. They are outside of `ottla-config`, so that adding a setting there does not rebuild
//! `ottla-tls`.

/// The setting that lists the files with certificate revocation lists.
pub const REVOCATION_LISTS: &str = "ottla.ssl.crl.location";

/// Location and format of a key store or a trust store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyStoreConfig {
    /// `ssl.keystore.type` or `ssl.truststore.type`, in upper case: JKS, JCEKS, PKCS12 or PEM.
    pub format: String,
    /// Path of the file.
    pub location: Option<String>,
    /// Password of the file.
    pub password: Option<String>,
    /// Certificates as PEM text, instead of a file.
    pub certificates: Option<String>,
}

impl KeyStoreConfig {
    /// Reads the settings `ssl.keystore.*`. `get` must return a setting's value even if it is empty.
    pub fn of_keys(get: impl Fn(&str) -> Option<String>) -> Self {
        Self::read("certificate.chain", |end| get(&format!("ssl.keystore.{end}")))
    }

    /// Reads the settings `ssl.truststore.*`. `get` must return a setting's value even if it is empty.
    pub fn of_trust(get: impl Fn(&str) -> Option<String>) -> Self {
        Self::read("certificates", |end| get(&format!("ssl.truststore.{end}")))
    }

    /// True if any setting other than the format is present.
    pub fn is_set(&self) -> bool {
        self.location.is_some() || self.certificates.is_some() || self.password.is_some()
    }

    /// Reads a store's settings. `get` takes the end of a setting's name, and `certificates` is the end of
    /// the name that holds PEM certificates.
    fn read(certificates: &str, get: impl Fn(&str) -> Option<String>) -> Self {
        let text = |end| get(end).filter(|text| !text.is_empty());
        let format = text("type").unwrap_or("JKS".into()).to_uppercase();
        let location = text("location");
        // A store file that is not PEM may have an empty password. In all other cases, an empty value means
        // that there is no password.
        let password = if location.is_some() && format != "PEM" { get("password") } else { text("password") };
        Self { format, location, password, certificates: text(certificates) }
    }
}

/// Certificates that a listener requests from its clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// Clients send no certificate.
    #[default]
    None,
    /// Clients may send a certificate.
    Requested,
    /// Connections without a certificate are refused.
    Required,
}

/// TLS settings of a listener, and of connections to the same listener on other nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsConfig {
    /// The store with this node's certificates.
    pub key_store: KeyStoreConfig,
    /// `ssl.keystore.key`: the private key as PEM text, if `key_store` is not a file.
    pub key: Option<String>,
    /// `ssl.key.password`.
    pub key_password: Option<String>,
    /// The store with the trusted certificates.
    pub trust_store: KeyStoreConfig,
    /// `ottla.ssl.crl.location`: paths of files with revocation lists. Empty if revocation is not checked.
    pub revocation_lists: Vec<String>,
    /// True if Java's option `checkRevocation` is on. Settings without revocation lists are refused then.
    pub demands_revocation_lists: bool,
    /// `ssl.client.auth`.
    pub client_auth: ClientAuth,
    /// `ssl.enabled.protocols`, such as `TLSv1.3`.
    pub protocols: Vec<String>,
    /// `ssl.cipher.suites`. Empty for all.
    pub cipher_suites: Vec<String>,
    /// True if the host names of other nodes are verified: `ssl.endpoint.identification.algorithm` is not
    /// empty.
    pub checks_host_names: bool,
    /// `ssl.principal.mapping.rules`.
    pub principal_rules: String,
    /// `ssl.allow.dn.changes`.
    pub allow_dn_changes: bool,
    /// `ssl.allow.san.changes`.
    pub allow_san_changes: bool,
}
