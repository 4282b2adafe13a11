//! Java system properties that were meant for Kafka's JVM, such as `-Djavax.net.ssl.trustStore=...` in
//! `KAFKA_OPTS`.
//!
//! Some of these properties restrict which clients or peers are trusted. Ottla honors the common ones, and
//! refuses to start with an option that could do so in a way that it cannot see.

use crate::{
    KeyStoreConfig, TlsConfig,
    error::ConfigError,
    jaas::{LoginModule, Secret},
    rule::RuleViolation,
};

/// Variables from which Kafka's scripts or the JVM take options. Later ones override earlier ones.
const VARIABLES: &[&str] = &[
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
    "_JAVA_OPTIONS",
];

const CHECK_REVOCATION: &str = "com.sun.net.ssl.checkRevocation";
const TRUST_STORE: &str = "javax.net.ssl.trustStore";
const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";

/// Prefixes of the options that prevent startup, each with advice. The files may distrust certificates, and
/// the realm decides whose Kerberos principals become local users.
const REFUSED: &[(&str, &str)] = &[
    ("@", "write the options of this file into the variable"),
    ("-XX:VMOptionsFile", "write the options of this file into the variable"),
    ("-Djava.security.properties", "remove it if the restrictions in docs/tls.md are enough"),
    ("-Djava.security.krb5.realm", "remove it, and name a file with the realm in -Djava.security.krb5.conf"),
];

/// Prefixes of the properties that concern security and have no effect, but whose absence admits nobody.
const IGNORED: &[&str] =
    &["https.", "java.security.manager", "jdk.certpath.", "jdk.tls.", "org.apache.kafka.allowed."];

/// The system properties in the environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JvmProperties {
    /// `javax.net.ssl.trustStore`: the trust store for connections that have none of their own.
    trust_store: Option<KeyStoreConfig>,
    checks_revocation: bool,
    allowed_urls: Option<Vec<String>>,
}

impl JvmProperties {
    /// Reads the properties that Ottla honors.
    pub fn read(environment: &[(String, String)]) -> Self {
        let text = |name: &str| property(environment, name).map(str::to_owned);
        let trust_store = text(TRUST_STORE).filter(|path| !path.is_empty()).map(|path| KeyStoreConfig {
            // As in Java, the file's content determines whether it is JKS or PKCS12.
            format: "JKS".into(),
            location: Some(path),
            password: text("javax.net.ssl.trustStorePassword"),
            certificates: None,
        });
        Self {
            trust_store,
            checks_revocation: text(CHECK_REVOCATION).is_some_and(|flag| flag.eq_ignore_ascii_case("true")),
            allowed_urls: text(ALLOWED_URLS).map(|urls| urls.split(',').map(str::to_owned).collect()),
        }
    }

    /// Applies the properties to TLS settings: the default trust store, and revocation checking.
    pub fn apply(&self, tls: TlsConfig) -> TlsConfig {
        let jvm_store = if tls.trust_store.is_set() { None } else { self.trust_store.clone() };
        let trust_store = jvm_store.unwrap_or(tls.trust_store);
        TlsConfig { trust_store, demands_revocation_lists: self.checks_revocation, ..tls }
    }

    /// Refuses the URL of an identity provider if it is missing from the list of allowed URLs, or if Java
    /// would check the provider's certificate for revocation, which Ottla cannot do. `error_prefix` is the
    /// prefix of the error message.
    pub(crate) fn check_url(
        &self,
        error_prefix: &str,
        key: &'static str,
        url: &str,
    ) -> Result<(), RuleViolation> {
        if self.checks_revocation && url.to_lowercase().starts_with("https:") {
            let problem =
                format!("{error_prefix}: Ottla does not support -D{CHECK_REVOCATION} for identity providers");
            return Err(RuleViolation::new(
                key,
                problem,
                "remove that property. ottla.ssl.crl.location works without it",
            ));
        }
        let is_listed = |urls: &Vec<String>| urls.iter().any(|allowed| allowed == url || allowed == "*");
        if self.allowed_urls.as_ref().is_none_or(is_listed) {
            return Ok(());
        }
        let problem =
            format!("{error_prefix}: the system property {ALLOWED_URLS} does not allow the URL in {key}");
        Err(RuleViolation::new(key, problem, "add the URL to that property, or correct the setting"))
    }

    /// Adds the JVM's default trust store to the options of an OAuth login module, unless the module has its
    /// own.
    pub(crate) fn apply_default_trust_store(&self, module: &mut LoginModule) {
        let Some(store) = &self.trust_store else { return };
        if KeyStoreConfig::of_trust(|key| module.option(key).map(str::to_owned)).is_set() {
            return;
        }
        let format = Some(store.format.clone());
        for (end, value) in [("type", &format), ("location", &store.location), ("password", &store.password)]
        {
            module
                .options
                .extend(value.clone().map(|value| (format!("ssl.truststore.{end}"), Secret(value))));
        }
    }
}

/// Returns the value of a system property. As in Java, the last occurrence wins.
pub(crate) fn property<'a>(environment: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let named = options(environment).filter_map(|(_, option)| split(option)).filter(|(own, _)| *own == name);
    named.map(|(_, value)| value).last()
}

/// Returns an error for each [`REFUSED`] option. The errors omit the values, which may be passwords.
pub(crate) fn refusals(environment: &[(String, String)]) -> impl Iterator<Item = ConfigError> {
    options(environment).filter_map(|(variable, option)| {
        let (name, remedy) = REFUSED.iter().find(|(prefix, _)| option.starts_with(*prefix))?;
        Some(ConfigError::Rule {
            place: format!("environment variable {variable}: {name}"),
            problem: "Ottla cannot honor this Java option, which may restrict who can connect".into(),
            remedy: (*remedy).into(),
        })
    })
}

/// Returns a warning for each [`IGNORED`] property.
pub(crate) fn warnings(environment: &[(String, String)]) -> impl Iterator<Item = String> {
    options(environment).filter_map(|(variable, option)| {
        let (name, _) = split(option)?;
        let is_ignored = IGNORED.iter().any(|prefix| name.starts_with(*prefix));
        is_ignored
            .then(|| format!("environment variable {variable}: -D{name} has no effect: Ottla has no JVM"))
    })
}

/// Returns all options in the JVM's order, each with its variable.
fn options(environment: &[(String, String)]) -> impl Iterator<Item = (&str, &str)> {
    let set = VARIABLES.iter().filter_map(|variable| environment.iter().find(|(name, _)| name == variable));
    set.flat_map(|(name, text)| text.split_whitespace().map(move |option| (name.as_str(), unquoted(option))))
}

/// Splits `-Dname=value`. `None` for other options.
fn split(option: &str) -> Option<(&str, &str)> {
    let property = option.strip_prefix("-D")?;
    let (name, value) = property.split_once('=').unwrap_or((property, ""));
    Some((unquoted(name), unquoted(value)))
}

/// Removes quotes. The JVM accepts them in its own variables.
fn unquoted(text: &str) -> &str {
    text.trim_matches(['"', '\''])
}
