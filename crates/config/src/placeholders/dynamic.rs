//! Resolves config provider placeholders, such as `${file:/run/secrets/tls:password}`, in dynamic broker
//! configs (KIP-421).
//!
//! Dynamic values come from admin clients. If a placeholder were resolved in any setting, a client could read
//! the broker's files and environment variables, because the value would come back in a DescribeConfigs
//! response or an error message (CVE-2026-112375). Placeholders are therefore only allowed in the secret
//! `ssl.*` settings and in the passwords of `sasl.jaas.config`, and their values are kept apart from the
//! configuration:
//!
//! 1. When a client requests a change, [`check`] refuses placeholders in any other place.
//! 2. When the broker applies dynamic configs, [`Secrets::read`] resolves the placeholders into a separate
//!    map. The configuration itself ([`crate::Layers`]) keeps the text as it was written.
//! 3. Only the code that reads the TLS and SASL settings exchanges that text for the secret, with
//!    [`Secrets::reveal`].

use std::collections::BTreeMap;

use super::{PROVIDERS, Providers, placeholder, replace};
use crate::{
    jaas::{Secret, parse_module},
    key::ConfigType,
    overrides::Overrides,
    table,
};

/// Maximum number of placeholders in the dynamic configs of a broker. Further ones are not resolved.
const MAX_PLACEHOLDERS: usize = 256;

/// The resolved placeholders of dynamic configs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Secrets {
    /// Maps each text with placeholders to its secret, or to the reason why it could not be resolved.
    by_text: BTreeMap<String, Result<Secret, String>>,
    /// One message for each text that could not be resolved.
    pub(crate) problems: Vec<String>,
}

impl Secrets {
    /// Resolves the placeholders with the providers that the process was started with.
    pub(crate) fn read(providers: &Providers, cluster: &Overrides, broker: &Overrides) -> Self {
        let mut secrets = Self::default();
        let mut total = 0;
        // A client must not make the broker call Kubernetes, whose Secrets include the node's private key.
        let mut refuse = |_: &str| Err("only server.properties can refer to Kubernetes Secrets".to_owned());
        for (name, value) in broker.iter().chain(cluster) {
            for text in secret_parts(name, value) {
                let placeholder_count =
                    count(&text, |provider| providers.names().any(|name| name == provider));
                if placeholder_count == 0 || secrets.by_text.contains_key(&text) {
                    continue;
                }
                total += placeholder_count;
                let secret = if total <= MAX_PLACEHOLDERS {
                    replace(&text, providers, &mut refuse).map(|filled| Secret(filled.unwrap_or_default()))
                } else {
                    Err(format!("a broker's dynamic values may have at most {MAX_PLACEHOLDERS} placeholders"))
                };
                if let Err(problem) = &secret {
                    secrets.problems.push(format!("The placeholder in {name} has no value: {problem}"));
                }
                secrets.by_text.insert(text, secret);
            }
        }
        secrets
    }

    /// Returns the secret that a text resolves to, or the reason why it could not be resolved. A text without
    /// placeholders is returned unchanged.
    pub(crate) fn reveal<'a>(&'a self, text: &'a str) -> Result<&'a str, &'a str> {
        match self.by_text.get(text) {
            Some(Ok(secret)) => Ok(&secret.0),
            Some(Err(problem)) => Err(problem),
            None => Ok(text),
        }
    }
}

/// True for the login module options that may contain placeholders. The other options may appear in logs.
pub(crate) fn is_password_option(option: &str) -> bool {
    option == "password" || option.starts_with("user_")
}

/// Refuses new values with placeholders that would never be resolved. This check does not call any provider.
///
/// The configs of one broker resource (this broker's, or the cluster-wide defaults) change from `before` to
/// `after`, and `other` holds those of the other resource.
pub(crate) fn check(
    providers: &Providers,
    before: &Overrides,
    after: &Overrides,
    other: &Overrides,
) -> Result<(), String> {
    let is_declared = |provider: &str| providers.names().any(|name| name == provider);
    let is_dynamic = |provider: &str| {
        let lists = [after, other].into_iter().filter_map(|values| values.get(PROVIDERS));
        lists.flat_map(|list| list.split(',')).any(|name| name.trim() == provider)
    };
    // Unknown keys are not checked, because they have no effect here and may belong to plug-ins of Kafka
    // brokers in the same cluster.
    let known = after.iter().filter(|(name, _)| table::find_broker(name).is_some());
    for (name, value) in known.filter(|(name, value)| before.get(*name) != Some(*value)) {
        if count(value, |provider| !is_declared(provider) && is_dynamic(provider)) > 0 {
            return Err(format!(
                "The placeholder in {name} needs a config provider that server.properties declares. Dynamic values \
                 of {PROVIDERS} have no effect"
            ));
        }
        let allowed: usize = secret_parts(name, value).iter().map(|text| count(text, is_declared)).sum();
        if count(value, is_declared) > allowed {
            return Err(format!(
                "The dynamic value of {name} cannot have this placeholder. Only passwords, keys and certificates \
                 in ssl.* can, and the quoted options password and user_* in sasl.jaas.config. Set the value itself"
            ));
        }
    }
    Ok(())
}

/// Returns the parts of a value that may have placeholders.
fn secret_parts(name: &str, value: &str) -> Vec<String> {
    match table::find_broker(name) {
        // The module is parsed first, so that no syntax error quotes a secret.
        Some(key) if key.name == "sasl.jaas.config" => {
            let options = parse_module(value).unwrap_or_default().options.into_iter();
            options.filter(|(option, _)| is_password_option(option)).map(|(_, text)| text.0).collect()
        }
        Some(key) if key.kind == ConfigType::Password && key.name.starts_with("ssl.") => {
            vec![value.to_owned()]
        }
        _ => Vec::new(),
    }
}

/// Counts the placeholders whose provider name satisfies `is_provider`.
fn count(text: &str, is_provider: impl Fn(&str) -> bool) -> usize {
    let all = std::iter::successors(placeholder(text), |(_, _, behind)| placeholder(behind));
    all.filter_map(|(_, inside, _)| inside.split_once(':')).filter(|(name, _)| is_provider(name)).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        BrokerConfig, BrokerResource, ConfigSources, LoadedConfig, ReadFile, SecurityProtocol,
        describe_broker, load, validate_broker_change,
    };

    const PASSWORD: &str = "listener.name.s.ssl.keystore.password";
    const JAAS: &str = "listener.name.s.plain.sasl.jaas.config";
    const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

    fn started() -> LoadedConfig {
        let overrides = [
            "config.providers=file,k8s",
            "config.providers.k8s.class=io.strimzi.kafka.KubernetesSecretConfigProvider",
            "config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider",
            "config.providers.file.param.allowed.paths=/run",
            "listeners=PLAINTEXT://127.0.0.1:1,S://127.0.0.1:2,CONTROLLER://127.0.0.1:3",
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,S:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "listener.name.s.sasl.enabled.mechanisms=PLAIN",
            &format!("{JAAS}={PLAIN} user_old=\"old\";"),
        ]
        .map(str::to_owned);
        let environment = [("HOME".to_owned(), "/home/ann".to_owned())];
        let files = ReadFile(|_| Ok("pw=se\"cret".to_owned()));
        load(&ConfigSources {
            overrides: &overrides,
            environment: &environment,
            files,
            kubernetes_secrets: Some(|_, _| Ok([("key".into(), "private".into())].into())),
            ..ConfigSources::default()
        })
        .unwrap()
    }

    fn values(pairs: &[(&str, &str)]) -> Overrides {
        pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    fn with(pairs: &[(&str, &str)]) -> BrokerConfig {
        started().broker.with_dynamic_configs(&Overrides::new(), &values(pairs))
    }

    fn password(config: &BrokerConfig) -> String {
        config.layers.tls_config("S", SecurityProtocol::Ssl).key_store.password.unwrap()
    }

    #[test]
    fn does_not_warn_when_keys_belong_to_a_provider() {
        let warnings = started().warnings;
        assert!(!warnings.iter().any(|line| line.contains(PROVIDERS)), "{warnings:?}");
    }

    #[test]
    fn shows_secret_only_to_tls_when_it_has_a_placeholder() {
        let config = with(&[(PASSWORD, "${file:/run/a:pw}"), ("ssl.cipher.suites", "${file:/run/a:pw}")]);
        assert_eq!(password(&config), "se\"cret");
        let shown = format!("{:?} {:?}", config.layers, describe_broker(&config.layers));
        assert!(!shown.contains("\"cret") && !shown.contains("/home/ann"));
    }

    #[test]
    fn ignores_providers_when_dynamic_values_declare_them() {
        let class = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";
        let own = [(PROVIDERS, "env"), ("config.providers.env.class", class), (PASSWORD, "${env:HOME}")];
        assert_eq!(password(&with(&own)), "${env:HOME}");
        let refused =
            validate_broker_change(&started().broker.layers, &values(&own), BrokerResource::One).unwrap_err();
        assert!(refused.contains("server.properties declares"), "{refused}");
        let wider =
            with(&[("config.providers.file.param.allowed.paths", "/"), (PASSWORD, "${file:/etc/a:pw}")]);
        assert_eq!(password(&wider), "${file:/etc/a:pw}");
        assert!(wider.layers.placeholder_errors()[0].contains("allowed.paths"));
    }

    #[test]
    fn keeps_old_users_when_a_placeholder_has_no_value() {
        let jaas = |key: &str| format!("{PLAIN} user_ann=\"${{file:/run/a:{key}}}\";");
        let module =
            crate::sasl::login_module(&with(&[(JAAS, &jaas("pw"))]).layers, "S", crate::SaslMechanism::Plain);
        assert_eq!(module.unwrap().option("user_ann"), Some("se\"cret"));
        let config = with(&[(JAAS, &jaas("missing"))]);
        assert_eq!(config.sasl, started().broker.sasl);
        assert!(config.layers.placeholder_errors()[0].contains("has no key missing"));
    }

    #[test]
    fn refuses_placeholder_when_its_value_could_be_shown() {
        let now = started().broker.layers;
        let verdict =
            |name, value: &str| validate_broker_change(&now, &values(&[(name, value)]), BrokerResource::One);
        let text = "${file:/run/a:pw}";
        assert_eq!(verdict(PASSWORD, text), Ok(()));
        assert_eq!(verdict(JAAS, &format!("{PLAIN} user_ann=\"{text}\";")), Ok(()));
        for (name, value) in [
            ("log.cleaner.threads", text),
            ("listener.name.s.ssl.keystore.location", text),
            (JAAS, text),
            (JAAS, &format!("{PLAIN} username=\"{text}\";")),
        ] {
            assert!(
                verdict(name, value).unwrap_err().contains("cannot have this placeholder"),
                "{name}={value}"
            );
        }
    }

    #[test]
    fn reads_no_kubernetes_secret_when_the_value_is_dynamic() {
        let config = with(&[(PASSWORD, "${k8s:ns/node:key}")]);
        assert!(config.layers.placeholder_errors()[0].contains("only server.properties"));
    }

    #[test]
    fn reads_no_file_when_there_are_too_many_placeholders() {
        let config = with(&[(PASSWORD, &"${file:/run/a:pw}".repeat(MAX_PLACEHOLDERS + 1))]);
        assert!(config.layers.placeholder_errors()[0].contains("at most"));
    }
}
