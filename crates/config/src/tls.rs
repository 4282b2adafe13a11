//! The TLS settings of a client or a listener: `ssl.*`, optionally with a listener prefix
//! (`listener.name.internal.ssl.*`).

use ottla_types::{ClientAuth, KeyStoreConfig, REVOCATION_LISTS, TlsConfig};

use crate::{
    SecurityProtocol,
    fields::FromValue,
    key::Scope,
    settings::Layers,
    table,
    value::{Value, java_trim},
};

/// Reads the TLS settings of a client. `get` looks up a client property, and must also return empty values.
pub fn client_tls_config<'a>(get: &dyn Fn(&str) -> Option<&'a str>) -> TlsConfig {
    let text_or_empty = |key: &str| get(key).map(|text| java_trim(text).to_owned());
    let text = |key: &str| text_or_empty(key).filter(|text| !text.is_empty());
    let list = |key: &str, default: &str| {
        let items = get(key).unwrap_or(default).split(',').map(str::trim);
        items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
    };
    TlsConfig {
        key_store: KeyStoreConfig::of_keys(text_or_empty),
        key: text("ssl.keystore.key"),
        key_password: text("ssl.key.password"),
        trust_store: KeyStoreConfig::of_trust(text_or_empty),
        revocation_lists: list(REVOCATION_LISTS, ""),
        protocols: list("ssl.enabled.protocols", "TLSv1.2,TLSv1.3"),
        cipher_suites: list("ssl.cipher.suites", ""),
        // An empty value turns the check off.
        checks_host_names: get("ssl.endpoint.identification.algorithm")
            .is_none_or(|name| !name.trim().is_empty()),
        // Kafka restricts only what the next certificate of a listener may be.
        allow_dn_changes: true,
        allow_san_changes: true,
        ..TlsConfig::default()
    }
}

impl Layers {
    /// Reads the TLS settings of a listener. A setting with the listener's prefix overrides the unprefixed
    /// one.
    pub fn tls_config(&self, listener: &str, protocol: SecurityProtocol) -> TlsConfig {
        let prefix = format!("listener.name.{}.", listener.to_lowercase());
        let value = |key: &str| {
            let own = self.explicit_text(&format!("{prefix}{key}"));
            let parse =
                |text| Value::parse(table::find(Scope::Broker, key).expect("a broker key"), text).ok();
            own.and_then(parse).or_else(|| self.value(key))
        };
        let text_or_empty = |key: &str| value(key).map(|value| value.to_string());
        let text = |key: &str| text_or_empty(key).filter(|text| !text.is_empty());
        // An unresolved config provider placeholder is left as it is, so opening the key store will fail.
        let reveal = |text: String| self.secrets.reveal(&text).unwrap_or(&text).to_owned();
        let secret = |key: &str| text(key).map(reveal);
        let list = |key: &str| Vec::from_value(value(key));
        let flag = |key: &str| value(key) == Some(Value::Boolean(true));
        let revealed = |store: KeyStoreConfig| KeyStoreConfig {
            password: store.password.map(reveal),
            certificates: store.certificates.map(reveal),
            ..store
        };
        // KIP-684: a SASL listener requests client certificates only if `ssl.client.auth` is set with its
        // prefix.
        let auth_key = "ssl.client.auth";
        let is_requested = !protocol.sasl() || self.explicit_text(&format!("{prefix}{auth_key}")).is_some();
        let client_auth = match text(auth_key).as_deref() {
            Some("required") if is_requested => ClientAuth::Required,
            Some("requested") if is_requested => ClientAuth::Requested,
            _ => ClientAuth::None,
        };
        self.static_config.jvm.apply(TlsConfig {
            key_store: revealed(KeyStoreConfig::of_keys(text_or_empty)),
            key: secret("ssl.keystore.key"),
            key_password: secret("ssl.key.password"),
            trust_store: revealed(KeyStoreConfig::of_trust(text_or_empty)),
            revocation_lists: list(REVOCATION_LISTS),
            demands_revocation_lists: false,
            client_auth,
            protocols: list("ssl.enabled.protocols"),
            cipher_suites: list("ssl.cipher.suites"),
            checks_host_names: text("ssl.endpoint.identification.algorithm").is_some(),
            principal_rules: text("ssl.principal.mapping.rules").unwrap_or_default(),
            allow_dn_changes: flag("ssl.allow.dn.changes"),
            allow_san_changes: flag("ssl.allow.san.changes"),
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
        Layers::static_only(settings).tls_config("INTERNAL", protocol)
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
        let location = |name| layers.tls_config(name, SecurityProtocol::Ssl).key_store.location;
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
