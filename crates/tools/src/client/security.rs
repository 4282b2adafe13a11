//! Security settings of connections: `security.protocol`, `ssl.*` and `sasl.*`.

use std::sync::Arc;

use ottla_config::{
    JvmProperties, SaslCredentials, SecurityProtocol, TokenSource, client_tls_config, java_trim,
};
use ottla_net::{
    Tls,
    peer::{PeerSecurity, SaslAuthenticator},
};
use ottla_sasl_providers::SystemCredentials;
use ottla_types::SystemClock;

use super::settings::{Settings, config};
use crate::{
    JAVA,
    exception::{Exception, Result},
    random::random,
};

impl Settings {
    /// Returns the TLS and SASL configuration for connections, reading the key and certificate files.
    ///
    /// # Errors
    /// The setting or the file that cannot be used.
    pub(super) fn security(&self) -> Result<PeerSecurity> {
        let java = JAVA.get_or_init(JvmProperties::default);
        let name = self.get("security.protocol").unwrap_or("PLAINTEXT");
        let protocol = SecurityProtocol::parse(name).ok_or_else(|| {
            config(format!(
                "Invalid value {name} for configuration security.protocol: String must be one of (case insensitive): \
                 PLAINTEXT, SASL_PLAINTEXT, SASL_SSL, SSL"
            ))
        })?;
        let tls = match protocol {
            SecurityProtocol::Ssl | SecurityProtocol::SaslSsl => {
                let unusable = |error: ottla_net::TlsError| Exception::kafka(error.problem());
                Some(
                    // `false`: a tool only opens connections, and accepts none.
                    Tls::new("client", java.apply(client_tls_config(&|key| self.get(key))), false)
                        .map_err(unusable)?,
                )
            }
            _ => None,
        };
        let auth = match protocol.sasl() {
            true => {
                let credentials = SystemCredentials::new(Arc::new(SystemClock::new()));
                Some(SaslAuthenticator::new(Arc::new(self.auth(java)?), credentials, random()))
            }
            false => None,
        };
        Ok(PeerSecurity::new(tls, auth))
    }

    /// Returns the SASL credentials. Java's properties also apply to the TLS connection to a token provider.
    fn auth(&self, java: &JvmProperties) -> Result<SaslCredentials> {
        let mut auth = SaslCredentials::of_client(&|key| self.text(key)).map_err(config)?;
        if let SaslCredentials::Bearer(bearer) = &mut auth
            && let TokenSource::Provider(provider) = &mut bearer.source
        {
            provider.tls = java.apply(provider.tls.clone());
        }
        Ok(auth)
    }

    /// Returns a value, or `None` if it is empty.
    fn text(&self, key: &str) -> Option<String> {
        self.get(key).map(java_trim).filter(|text| !text.is_empty()).map(str::to_owned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(pairs: &[&str]) -> Option<String> {
        let mut settings = Settings::default();
        settings.set_all(pairs);
        settings.security().err().map(|error| error.to_string())
    }

    #[test]
    fn gives_javas_trust_store_to_the_identity_provider() {
        let oauth = "org.apache.kafka.common.security.oauthbearer.OAuthBearer";
        let mut settings = Settings::default();
        settings.set_all(&[
            "sasl.mechanism=OAUTHBEARER",
            "sasl.oauthbearer.token.endpoint.url=https://login/token",
            &format!("sasl.jaas.config={oauth}LoginModule required clientId=a clientSecret=b;"),
            &format!("sasl.login.callback.handler.class={oauth}LoginCallbackHandler"),
        ]);
        let java = JvmProperties::read(&[("KAFKA_OPTS".into(), "-Djavax.net.ssl.trustStore=/java".into())]);
        let Ok(SaslCredentials::Bearer(auth)) = settings.auth(&java) else { panic!("no token") };
        let TokenSource::Provider(provider) = auth.source else { panic!("no provider") };
        assert_eq!(provider.tls.trust_store.location.as_deref(), Some("/java"));
    }

    #[test]
    fn names_the_setting_that_is_wrong() {
        let module = "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required";
        let auth = format!("{module} username=\"a\" password=\"b\";");
        let half = format!("{module} username=\"a\";");
        assert_eq!(error(&[]), None);
        assert_eq!(error(&["security.protocol=sasl_plaintext", "sasl.mechanism=SCRAM-SHA-512", &auth]), None);
        for (pairs, text) in [
            (&["security.protocol=TLS"][..], "configuration security.protocol"),
            (
                &["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=EXTERNAL"],
                "Set sasl.mechanism to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, GSSAPI",
            ),
            (
                &["security.protocol=SASL_PLAINTEXT"],
                "Set sasl.jaas.config to com.sun.security.auth.module.Krb5LoginModule",
            ),
            (&["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN"], "'KafkaClient' entry"),
            (&["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", &half], "username and password"),
            (&["security.protocol=SSL", "ssl.truststore.location=/missing"], "/missing"),
            (&["security.protocol=SSL", "ottla.ssl.crl.location=/missing"], "/missing cannot be read"),
        ] {
            let error = error(pairs).expect("is refused");
            assert!(error.contains(text), "{error}");
        }
    }
}
