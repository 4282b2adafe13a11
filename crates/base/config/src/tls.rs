//! TLS settings of a listener: `ssl.*`, also with the listener's prefix (`listener.name.internal.ssl.*`).

use crate::{SecurityProtocol, key::Scope, settings::Layers, table, value::Value};

/// The key that names the files with revocation lists.
pub const REVOCATION_LISTS: &str = "ottla.ssl.crl.location";

/// Place and format of a key store or a trust store.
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
    /// Reads the settings `ssl.keystore.*`. `get` returns the value of a key, also an empty one.
    pub fn of_keys(get: impl Fn(&str) -> Option<String>) -> Self {
        Self::read("certificate.chain", |end| get(&format!("ssl.keystore.{end}")))
    }

    /// Reads the settings `ssl.truststore.*`. `get` returns the value of a key, also an empty one.
    pub fn of_trust(get: impl Fn(&str) -> Option<String>) -> Self {
        Self::read("certificates", |end| get(&format!("ssl.truststore.{end}")))
    }

    /// True if any setting besides the format is there.
    pub(crate) fn is_set(&self) -> bool {
        self.location.is_some() || self.certificates.is_some() || self.password.is_some()
    }

    fn read(certificates: &str, get: impl Fn(&str) -> Option<String>) -> Self {
        let text = |end| get(end).filter(|text| !text.is_empty());
        let format = text("type").unwrap_or("JKS".into()).to_uppercase();
        let location = text("location");
        // The password of a file may be empty. Without such a file, an empty value means that there is no
        // password.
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
    /// `ssl.keystore.key`: the private key as PEM text, if `key_store` is no file.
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
    /// True if other nodes must prove their host names: `ssl.endpoint.identification.algorithm` is not empty.
    pub checks_host_names: bool,
    /// `ssl.principal.mapping.rules`.
    pub principal_rules: String,
    /// `ssl.allow.dn.changes`.
    pub allow_dn_changes: bool,
    /// `ssl.allow.san.changes`.
    pub allow_san_changes: bool,
    /// `ottla.ssl.kernel.enable`: true if the kernel may encrypt responses (kTLS).
    pub kernel_may_encrypt: bool,
}

impl TlsConfig {
    /// Reads the settings of a listener. Values with its prefix override those without.
    pub fn of_listener(layers: &Layers, listener: &str, protocol: SecurityProtocol) -> Self {
        let prefix = format!("listener.name.{}.", listener.to_lowercase());
        let value = |key: &str| {
            let own = layers.set_text(&format!("{prefix}{key}"));
            let parse =
                |text| Value::parse(table::find(Scope::Broker, key).expect("a broker key"), text).ok();
            own.and_then(parse).or_else(|| layers.value(key))
        };
        let whole = |key: &str| value(key).map(|value| value.to_string());
        let text = |key: &str| whole(key).filter(|text| !text.is_empty());
        // A placeholder without a value stays as it is, so the key store cannot be opened.
        let reveal = |text: String| layers.secrets.reveal(&text).unwrap_or(&text).to_owned();
        let secret = |key: &str| text(key).map(reveal);
        let list = |key: &str| match value(key) {
            Some(Value::List(items)) => items.into_iter().filter(|item| !item.is_empty()).collect(),
            _ => Vec::new(),
        };
        let flag = |key: &str| value(key) == Some(Value::Boolean(true));
        let revealed = |store: KeyStoreConfig| KeyStoreConfig {
            password: store.password.map(reveal),
            certificates: store.certificates.map(reveal),
            ..store
        };
        // KIP-684: with SASL, certificates of clients are only requested if the listener's own key says so.
        let auth_key = "ssl.client.auth";
        let is_requested = !protocol.sasl() || layers.set_text(&format!("{prefix}{auth_key}")).is_some();
        let client_auth = match text(auth_key).filter(|_| is_requested).as_deref() {
            Some("required") => ClientAuth::Required,
            Some("requested") => ClientAuth::Requested,
            _ => ClientAuth::None,
        };
        layers.fixed.jvm.apply(Self {
            key_store: revealed(KeyStoreConfig::of_keys(whole)),
            key: secret("ssl.keystore.key"),
            key_password: secret("ssl.key.password"),
            trust_store: revealed(KeyStoreConfig::of_trust(whole)),
            revocation_lists: list(REVOCATION_LISTS),
            demands_revocation_lists: false,
            client_auth,
            protocols: list("ssl.enabled.protocols"),
            cipher_suites: list("ssl.cipher.suites"),
            checks_host_names: text("ssl.endpoint.identification.algorithm").is_some(),
            principal_rules: text("ssl.principal.mapping.rules").unwrap_or_default(),
            allow_dn_changes: flag("ssl.allow.dn.changes"),
            allow_san_changes: flag("ssl.allow.san.changes"),
            kernel_may_encrypt: layers.value("ottla.ssl.kernel.enable") == Some(Value::Boolean(true)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Origin, Overrides, Settings};

    fn config(protocol: SecurityProtocol, pairs: &[(&str, &str)]) -> TlsConfig {
        let mut settings = Settings::default();
        for (key, value) in pairs {
            settings.set(*key, *value, Origin::Argument);
        }
        TlsConfig::of_listener(&Layers::fixed_only(settings), "INTERNAL", protocol)
    }

    #[test]
    fn prefers_values_with_the_listeners_prefix() {
        let pairs = [
            ("ssl.keystore.location", "/all"),
            ("ssl.truststore.location", "/trust"),
            ("listener.name.internal.ssl.keystore.location", "/own"),
            ("listener.name.internal.ssl.endpoint.identification.algorithm", ""),
            ("listener.name.other.ssl.truststore.location", "/other"),
            ("ottla.ssl.crl.location", "/all"),
            ("listener.name.internal.ottla.ssl.crl.location", "/root, /issuer"),
        ];
        let tls = config(SecurityProtocol::Ssl, &pairs);
        assert_eq!(tls.key_store.location.as_deref(), Some("/own"));
        assert_eq!(tls.trust_store.location.as_deref(), Some("/trust"));
        assert_eq!(tls.revocation_lists, ["/root", "/issuer"]);
        assert!(!tls.checks_host_names);
        assert_eq!(tls.protocols, ["TLSv1.2", "TLSv1.3"]);
    }

    #[test]
    fn keeps_general_value_beside_dynamic_value_of_a_listener() {
        let mut settings = Settings::default();
        settings.set("ssl.keystore.location", "/all", Origin::Argument);
        let dynamic = [("listener.name.internal.ssl.keystore.location".into(), "/own".into())];
        let layers = Layers::new(settings.into(), Overrides::new(), dynamic.into());
        let location = |name| TlsConfig::of_listener(&layers, name, SecurityProtocol::Ssl).key_store.location;
        assert_eq!(location("INTERNAL").as_deref(), Some("/own"));
        assert_eq!(location("OTHER").as_deref(), Some("/all"));
    }

    #[test]
    fn keeps_empty_password_when_the_store_needs_one() {
        let password = |location, format| {
            let pairs = [
                ("ssl.keystore.password", ""),
                ("ssl.keystore.location", location),
                ("ssl.keystore.type", format),
            ];
            config(SecurityProtocol::Ssl, &pairs).key_store.password
        };
        assert_eq!(password("/keys", "PKCS12").as_deref(), Some(""));
        assert_eq!((password("/keys", "PEM"), password("", "PKCS12")), (None, None));
    }

    #[test]
    fn requests_certificates_with_sasl_only_by_own_key() {
        let general = "ssl.client.auth";
        let own = "listener.name.internal.ssl.client.auth";
        let auth = |protocol, key| config(protocol, &[(key, "required")]).client_auth;
        assert_eq!(auth(SecurityProtocol::Ssl, general), ClientAuth::Required);
        assert_eq!(auth(SecurityProtocol::SaslSsl, general), ClientAuth::None);
        assert_eq!(auth(SecurityProtocol::SaslSsl, own), ClientAuth::Required);
    }
}
