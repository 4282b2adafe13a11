//! Security settings of connections: `security.protocol`, `ssl.*` and `sasl.*`.

use std::sync::Arc;

use ottla_config::{ClientSecurity, JvmProperties};
use ottla_net::peer::PeerSecurity;
use ottla_sasl_providers::{MskSigner, client_security};
use ottla_types::SystemClock;

use super::settings::{Settings, config};
use crate::{Exception, JAVA, Result, random::random};

impl Settings {
    /// Returns the TLS and SASL configuration for connections, reading the key and certificate files.
    ///
    /// # Errors
    /// The setting or the file that cannot be used.
    pub(super) fn security(&self) -> Result<PeerSecurity> {
        let settings = ClientSecurity::read(&|key| self.get(key)).map_err(config)?;
        let settings = settings.with_java(JAVA.get_or_init(JvmProperties::default));
        let msk = MskSigner { identity: ottla_bucket::aws_identity, allowed_domains: None };
        client_security(settings, msk, Arc::new(SystemClock::new()), random()).map_err(Exception::kafka)
    }
}

#[cfg(test)]
mod tests {
    use ottla_config::{SaslCredentials, TokenSource};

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
            "security.protocol=SASL_PLAINTEXT",
            "sasl.mechanism=OAUTHBEARER",
            "sasl.oauthbearer.token.endpoint.url=https://login/token",
            &format!("sasl.jaas.config={oauth}LoginModule required clientId=a clientSecret=b;"),
            &format!("sasl.login.callback.handler.class={oauth}LoginCallbackHandler"),
        ]);
        let java = JvmProperties::read(&[("KAFKA_OPTS".into(), "-Djavax.net.ssl.trustStore=/java".into())]);
        let security = ClientSecurity::read(&|key| settings.get(key)).expect("valid").with_java(&java);
        let Some(SaslCredentials::Bearer(auth)) = security.auth else { panic!("no token") };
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
