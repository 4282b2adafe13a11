//! Maps `KAFKA_*` environment variables to settings, as the Docker images of Apache, Confluent, Bitnami and
//! wurstmeister do (ADR 0072).
//!
//! `tables` lists the variables that need special treatment. `bitnami` derives SASL and TLS settings from
//! Bitnami's variables. `zookeeper` converts the configuration of a single ZooKeeper-based broker, and
//! refuses that of a broker in a larger cluster.

pub(crate) mod bitnami;
mod tables;
pub(crate) mod zookeeper;

use self::tables::{
    KUBERNETES_SERVICE_MARKERS, NON_BROKER_PREFIXES, NOT_KEYS, OLD_AUTHORIZERS, REFUSED, RENAMED,
    SENSITIVE_WORDS,
};
use crate::{
    authorizer::STANDARD,
    error::{ConfigError, ConfigErrors},
    flat_source::FlatSource,
    jvm,
    key::Scope,
    listeners::Endpoint,
    origin::Origin,
    remote,
    settings::Settings,
    table,
};

/// Prefix of the variables that set a key in Bitnami's image.
const CFG: &str = "KAFKA_CFG_";

/// Returns the key that a variable sets, if any. `_` means `.`, `__` means `_`, and `___` means `-`.
pub fn key_of(variable: &str) -> Option<String> {
    let of_listener = variable.contains("_LISTENER_NAME_") || variable.ends_with("_CLIENT_AUTH");
    let of_service = !of_listener && KUBERNETES_SERVICE_MARKERS.iter().any(|part| variable.contains(part));
    if of_service || NOT_KEYS.contains(&variable) || bitnami::is_bitnami_variable(variable) {
        return None;
    }
    if let Some((_, key)) = RENAMED.iter().find(|(name, _)| *name == variable) {
        return Some((*key).to_owned());
    }
    let listener = variable.strip_prefix("KAFKA_TLS_").and_then(|rest| rest.strip_suffix("_CLIENT_AUTH"));
    if let Some(listener) = listener {
        return Some(format!("listener.name.{}.ssl.client.auth", listener.to_lowercase()));
    }
    let rest = variable.strip_prefix(CFG).or_else(|| variable.strip_prefix("KAFKA_"))?;
    let mut key = rest.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_");
    if variable.starts_with(CFG) {
        // Bitnami's image keeps the underscore in the listener names `SASL_SSL` and `SASL_PLAINTEXT`.
        key = key.replace("name.sasl.ssl.", "name.sasl_ssl.");
        key = key.replace("name.sasl.plaintext.", "name.sasl_plaintext.");
    }
    (!key.is_empty()).then_some(key)
}

/// Applies the variables to `into`. Bitnami's `KAFKA_CFG_*` variables override the plain `KAFKA_*` ones.
pub(crate) fn read(environment: &[(String, String)], into: &mut FlatSource) {
    let is_renamed = |variable: &str| RENAMED.iter().any(|(name, _)| *name == variable);
    let mut ranked: Vec<_> = environment.iter().collect();
    ranked.sort_by_key(|(variable, _)| (is_renamed(variable), variable.starts_with(CFG)));
    for (variable, text) in ranked {
        let Some(key) = key_of(variable) else { continue };
        let text = match key.as_str() {
            // Testcontainers for .NET adds a comma at the end, which Kafka 4.4 refuses.
            "advertised.listeners" => text.strip_suffix(',').unwrap_or(text),
            "authorizer.class.name" if OLD_AUTHORIZERS.contains(&text.trim()) => STANDARD,
            // Kubernetes sets KAFKA_PORT for a service with the name kafka.
            _ if key.ends_with("port") && text.starts_with("tcp://") => continue,
            _ if text.is_empty() && is_renamed(variable) => continue,
            _ => text,
        };
        into.set(key, text, Origin::Variable(variable.as_str().into()));
    }
}

/// Returns an error for each variable that concerns security, identity or storage but would have no effect.
pub(crate) fn refusals(settings: &Settings) -> Vec<ConfigError> {
    let refusal = |(key, setting): (&str, &crate::Setting)| {
        let Origin::Variable(variable) = &setting.origin else { return None };
        if setting.text.is_empty() {
            return None;
        }
        if let Some((_, remedy)) = REFUSED.iter().find(|(name, _)| **name == **variable) {
            return Some(refuse(variable, "Ottla does not support this variable", *remedy));
        }
        let is_known = table::find_broker(key).is_some()
            || table::removed(key).is_some()
            || remote::plug_in_key(settings, key).is_some()
            || NON_BROKER_PREFIXES.iter().any(|first| format!("{key}.").starts_with(&format!("{first}.")));
        if is_known {
            return None;
        }
        let meant = meant_key(settings, key);
        if !is_sensitive(key) && !meant.as_deref().is_some_and(is_sensitive) {
            return None;
        }
        let remedy = match meant {
            Some(meant) => format!("write {} instead, or remove the variable", variable_of(&meant)),
            None => "remove the variable, or use a setting from docs/CONFIG.md instead".to_owned(),
        };
        let problem = format!("{key} is unknown, but seems to affect security, identity or storage");
        Some(refuse(variable, problem, remedy))
    };
    settings.iter().filter_map(refusal).flat_map(|errors| errors.0).collect()
}

/// True if the key contains one of the [`SENSITIVE_WORDS`].
fn is_sensitive(key: &str) -> bool {
    let key = format!(".{key}.");
    SENSITIVE_WORDS.iter().any(|word| key.contains(&format!(".{word}.")))
}

/// Returns the known key that was probably meant by an unknown one.
fn meant_key(settings: &Settings, key: &str) -> Option<String> {
    // `key_of` has turned underscores in listener names and hyphens in mechanism names into dots.
    let mut repaired = key.replace(".scram.sha.", ".scram-sha-");
    for listener in
        endpoints(settings, "listeners").iter().chain(&endpoints(settings, "advertised.listeners"))
    {
        let name = format!("listener.name.{}.", listener.name.to_lowercase());
        repaired = repaired.replace(&name.replace('_', "."), &name);
    }
    match table::find_broker(&repaired) {
        Some(_) => Some(repaired),
        None => crate::closest(key, table::of(Scope::Broker).map(|known| known.name)).map(str::to_owned),
    }
}

fn refuse(variable: &str, problem: impl Into<String>, remedy: impl Into<String>) -> ConfigErrors {
    error(Origin::Variable(variable.into()).to_string(), problem.into(), remedy.into())
}

fn error(place: String, problem: String, remedy: String) -> ConfigErrors {
    ConfigErrors(vec![ConfigError::Rule { place, problem, remedy }])
}

/// Returns the trimmed text of a key, unless it is missing or blank.
fn non_blank<'a>(settings: &'a Settings, key: &str) -> Option<&'a str> {
    settings.text(key).map(str::trim).filter(|text| !text.is_empty())
}

/// Returns the non-empty entries of a comma-separated list.
fn entries<'a>(settings: &'a Settings, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    settings.text(key).unwrap_or_default().split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// Parses a list of listeners, skipping malformed entries.
fn endpoints(settings: &Settings, key: &str) -> Vec<Endpoint> {
    entries(settings, key).filter_map(Endpoint::parse).collect()
}

/// Returns the path of the JAAS file, which Kafka's JVM gets as a system property, usually in `KAFKA_OPTS`.
pub fn login_file(environment: &[(String, String)]) -> Option<&str> {
    jvm::property(environment, "java.security.auth.login.config")
}

/// Returns the path of the Kerberos configuration, which Kafka's JVM gets as a system property, usually in
/// `KAFKA_OPTS`.
pub fn kerberos_config(environment: &[(String, String)]) -> Option<&str> {
    jvm::property(environment, "java.security.krb5.conf")
}

/// Returns the variable that sets a key.
pub(crate) fn variable_of(key: &str) -> String {
    let name = key.replace('_', "__").replace('-', "___").replace('.', "_");
    format!("KAFKA_{}", name.to_uppercase())
}

#[cfg(test)]
mod tests;
