//! Java system properties that were meant for Kafka's JVM, such as `-Djavax.net.ssl.trustStore=...` in
//! `KAFKA_OPTS`.
//!
//! Some of these properties restrict which clients or peers are trusted, so silently ignoring them would
//! weaken security. Ottla either honors such a property or refuses to start.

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

/// Prefixes of options that name a file with more options.
const OPTION_FILES: &[&str] = &["@", "-XX:VMOptionsFile="];

const CHECK_REVOCATION: &str = "com.sun.net.ssl.checkRevocation";
const TRUST_STORE: &str = "javax.net.ssl.trustStore";
const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";
const ALLOWED_MODULES: &str = "org.apache.kafka.allowed.login.modules";
const DISALLOWED_MODULES: &str = "org.apache.kafka.disallowed.login.modules";

/// Prefixes of Java's security-related properties. An unknown property with such a prefix is refused.
const GUARDED: &[&str] = &[
    "com.sun.net.ssl.",
    "com.sun.security.",
    "https.cipherSuites",
    "https.protocols",
    "java.security.",
    "javax.net.ssl.",
    "javax.security.",
    "jdk.certpath.",
    "jdk.disabled.",
    "jdk.security.",
    "jdk.tls.",
    "jsse.",
    "sun.security.",
];

/// Properties that Ottla honors.
const HONORED: &[&str] = &[
    CHECK_REVOCATION,
    "java.security.auth.login.config",
    "java.security.krb5.conf",
    TRUST_STORE,
    "javax.net.ssl.trustStorePassword",
    ALLOWED_URLS,
    ALLOWED_MODULES,
    DISALLOWED_MODULES,
];

/// Prefixes of properties that are safe to ignore, whatever their value.
const HARMLESS: &[&str] = &[
    // These choose where Java looks up revocation status. Ottla only uses the files in
    // `ottla.ssl.crl.location`.
    "com.sun.security.crl.",
    "com.sun.security.enableCRLDP",
    "com.sun.security.ocsp.",
    // Ottla fetches no certificates, has no DHE, never renegotiates, and refuses client assertions.
    "com.sun.security.enableAIAcaIssuers",
    "jdk.tls.ephemeralDHKeySize",
    "jdk.tls.rejectClientInitiatedRenegotiation",
    "sun.security.ssl.allowUnsafeRenegotiation",
    "org.apache.kafka.sasl.oauthbearer.allowed.files",
    // Kafka's listeners do not use this key store, which is usually set for JMX.
    "javax.net.ssl.keyStore",
    // These choose among Java's implementations, or tune them.
    "java.security.egd",
    "javax.net.ssl.sessionCacheSize",
    "javax.security.auth.useSubjectCredsOnly",
    "jdk.tls.acknowledgeCloseNotify",
    "jsse.enableSNIExtension",
    "sun.security.jgss.lib",
    "sun.security.jgss.native",
];

/// The system properties in the environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JvmProperties {
    /// `javax.net.ssl.trustStore`: the trust store for connections that have none of their own.
    trust_store: Option<KeyStoreConfig>,
    checks_revocation: bool,
    allowed_urls: Option<Vec<String>>,
    allowed_modules: Option<Vec<String>>,
    disallowed_modules: Vec<String>,
}

impl JvmProperties {
    /// Reads the properties that Ottla honors.
    pub fn read(environment: &[(String, String)]) -> Self {
        let text = |name: &str| property(environment, name).map(str::to_owned);
        let list = |name: &str| {
            property(environment, name).map(|text| text.split(',').map(str::to_owned).collect::<Vec<_>>())
        };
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
            allowed_urls: list(ALLOWED_URLS),
            allowed_modules: list(ALLOWED_MODULES),
            disallowed_modules: list(DISALLOWED_MODULES).unwrap_or_default(),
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

    /// Refuses a login module that the lists forbid. As in Kafka, a list of allowed modules takes precedence.
    pub(crate) fn check_module(&self, key: &'static str, class: &str) -> Result<(), RuleViolation> {
        let has = |list: &[String]| list.iter().any(|listed| listed == class);
        let name = match &self.allowed_modules {
            Some(allowed) if !has(allowed) => ALLOWED_MODULES,
            None if has(&self.disallowed_modules) => DISALLOWED_MODULES,
            _ => return Ok(()),
        };
        let problem = format!("the system property {name} does not allow the login module {class}");
        Err(RuleViolation::new(key, problem, "change that property, or use another SASL mechanism"))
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

/// Returns an error for each restrictive option that Ottla does not honor. The errors omit the values, which
/// may be passwords.
pub(crate) fn refusals(environment: &[(String, String)]) -> Vec<ConfigError> {
    let refusal = |(variable, option): (&str, &str)| {
        let (option_name, problem, remedy) =
            match OPTION_FILES.iter().find(|begin| option.starts_with(**begin)) {
                Some(begin) => (
                    format!("{begin}FILE"),
                    "Ottla does not read files with Java options, which may restrict clients",
                    "write the options into the variable",
                ),
                None => {
                    let (name, _) = split(option)?;
                    let problem = "Ottla cannot honor this Java property, and ignoring it may be unsafe";
                    (format!("-D{name}"), problem, remedy(name, property(environment, name)?)?)
                }
            };
        let place = format!("environment variable {variable}: {option_name}");
        Some(ConfigError::Rule { place, problem: problem.into(), remedy: remedy.into() })
    };
    options(environment).filter_map(refusal).collect()
}

/// Returns the advice for a property that is refused. `None` if Ottla may start with this value.
fn remedy(name: &str, value: &str) -> Option<&'static str> {
    let begins = |list: &[&str]| list.iter().any(|begin| name.starts_with(begin));
    let is_guarded = begins(GUARDED) || name.starts_with("org.apache.kafka.") && name.contains("allowed");
    if !is_guarded || HONORED.contains(&name) || begins(HARMLESS) || name.ends_with(".debug") {
        return None;
    }
    let is = |words: &[&str]| words.iter().any(|word| value.eq_ignore_ascii_case(word));
    let (is_harmless, remedy) = match name {
        "javax.net.ssl.trustStoreType" => {
            (is(&["", "JKS", "JCEKS", "PKCS12"]), "convert the trust store to PKCS12")
        }
        "jdk.tls.client.protocols" | "jdk.tls.server.protocols" | "https.protocols" => (
            value.is_empty() || value.contains("TLSv1.2") && value.contains("TLSv1.3"),
            "remove it, and set ssl.enabled.protocols",
        ),
        "jdk.tls.client.cipherSuites" | "jdk.tls.server.cipherSuites" | "https.cipherSuites" => {
            (value.is_empty(), "remove it, and set ssl.cipher.suites")
        }
        "java.security.krb5.realm" | "java.security.krb5.kdc" => {
            (value.is_empty(), "remove it, and name a file with this setting in -Djava.security.krb5.conf")
        }
        // Without a value, this property turns the security manager on.
        "java.security.manager" => {
            (is(&["allow", "disallow"]), "remove it, and restrict the process instead")
        }
        _ => (value.is_empty(), "remove it if the restrictions in docs/tls.md and docs/sasl.md are enough"),
    };
    (!is_harmless).then_some(remedy)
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
