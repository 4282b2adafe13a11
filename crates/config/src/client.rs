//! The security settings with which a command line tool or a mirror connects to a cluster.

use crate::{
    BrokerConfig, JvmProperties, SaslCredentials, SecurityProtocol, TlsConfig, TokenSource,
    bearer::TOKEN_URL, client_tls_config, java_trim,
};

/// `security.protocol`, `ssl.*` and `sasl.*` of a client.
#[derive(Clone, Debug)]
pub struct ClientSecurity {
    /// `None` without TLS.
    pub tls: Option<TlsConfig>,
    /// `None` without SASL.
    pub auth: Option<SaslCredentials>,
    /// The endpoint that issues the OAuth tokens, as it was written.
    token_url: Option<String>,
}

impl ClientSecurity {
    /// Reads the settings. `get` looks up a client property, and must also return empty values.
    ///
    /// # Errors
    /// A message that names the unusable setting and says how to fix it.
    pub fn read<'a>(get: &dyn Fn(&str) -> Option<&'a str>) -> Result<Self, String> {
        let text = |key: &str| get(key).map(java_trim).filter(|text| !text.is_empty()).map(str::to_owned);
        let name = get("security.protocol").map_or("PLAINTEXT", java_trim);
        let protocol = SecurityProtocol::parse(name).ok_or_else(|| {
            format!(
                "Invalid value {name} for configuration security.protocol: String must be one of (case \
                 insensitive): PLAINTEXT, SASL_PLAINTEXT, SASL_SSL, SSL"
            )
        })?;
        let has_tls = matches!(protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl);
        let auth = protocol.sasl().then(|| SaslCredentials::of_client(&text)).transpose()?;
        let security =
            Self { tls: has_tls.then(|| client_tls_config(get)), auth, token_url: text(TOKEN_URL) };
        if !has_tls && security.token_source() == Some(&TokenSource::MskIam) {
            return Err("MSK accepts IAM only over TLS. Set security.protocol to SASL_SSL".to_owned());
        }
        Ok(security)
    }

    fn token_source(&self) -> Option<&TokenSource> {
        let Some(SaslCredentials::Bearer(bearer)) = &self.auth else { return None };
        Some(&bearer.source)
    }

    /// Applies Java's properties to the TLS connections, including those to a token endpoint.
    #[must_use]
    pub fn with_java(mut self, java: &JvmProperties) -> Self {
        if let Some(SaslCredentials::Bearer(bearer)) = &mut self.auth
            && let TokenSource::Provider(provider) = &mut bearer.source
        {
            provider.tls = java.apply(provider.tls.clone());
        }
        Self { tls: self.tls.map(|tls| java.apply(tls)), ..self }
    }

    /// Adapts settings that a client has sent to this broker, such as those of a mirror.
    ///
    /// # Errors
    /// The settings would make the broker send out one of its files, or call a URL that its operator has not
    /// allowed (as in CVE-2025-27817).
    pub fn on_broker(self, config: &BrokerConfig) -> Result<Self, String> {
        let java = &config.layers.static_config.jvm;
        let url = self.token_url.as_deref().unwrap_or_default();
        match self.token_source() {
            Some(TokenSource::File(_)) => {
                return Err(format!("{TOKEN_URL} may not name a file of the brokers. Use a token endpoint"));
            }
            Some(TokenSource::Provider(_)) if !config.mirror_token_urls.iter().any(|it| it == url) => {
                // The query may contain a secret.
                let url = url.split('?').next().unwrap_or_default();
                return Err(format!(
                    "this broker may not request tokens from {url}. Add the exact URL to \
                     ottla.mirror.allowed.token.urls in the configuration file of each broker"
                ));
            }
            Some(TokenSource::Provider(_)) => java
                .check_url("the mirror", TOKEN_URL, url)
                .map_err(|violation| format!("{}: {}", violation.problem, violation.remedy))?,
            _ => {}
        }
        Ok(self.with_java(java))
    }
}
