//! Maps `KAFKA_*` environment variables to settings, as the Docker images of Apache, Confluent, Bitnami and
//! wurstmeister do (ADR 0072).
//!
//! `tables` lists the variables that need special treatment. `bitnami` derives SASL and TLS settings from
//! Bitnami's variables. `zookeeper` converts the addresses of a ZooKeeper-based broker.

pub(crate) mod bitnami;
mod tables;
pub(crate) mod zookeeper;

use self::tables::{KUBERNETES_SERVICE_MARKERS, NOT_KEYS, OLD_AUTHORIZERS, REFUSED, RENAMED};
use crate::{
    authorizer::STANDARD, client_keys::ClientKeyKind, error::ConfigError, jvm, listeners::Endpoint,
    origin::Origin, settings::Settings, table, value::Value,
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
/// Returns a warning for each variable that is meant for a client.
pub(crate) fn read(environment: &[(String, String)], into: &mut Settings) -> Vec<String> {
    let mut warnings = Vec::new();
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
            _ if is_client_value(&key, text) => {
                warnings
                    .push(format!("environment variable {variable} has no effect: it is invalid for {key}"));
                continue;
            }
            _ => text,
        };
        into.set(key, text, Origin::Variable(variable.as_str().into()));
    }
    warnings
}

/// True if clients have this setting too, it does not concern security, and a broker would reject the value.
/// An application in the same shell may need such a value, as in `KAFKA_COMPRESSION_TYPE=none`.
fn is_client_value(key: &str, text: &str) -> bool {
    let is_invalid = table::find_broker(key).is_some_and(|known| Value::parse(known, text).is_err());
    is_invalid && !text.contains("${") && ClientKeyKind::of(key) == ClientKeyKind::Unrelated
}

/// Returns an error for each of the [`REFUSED`] variables that is set.
pub(crate) fn refusals(environment: &[(String, String)]) -> impl Iterator<Item = ConfigError> {
    let set = REFUSED.iter().filter(move |(name, _)| value_of(environment, name).is_some());
    set.map(|(name, remedy)| refuse(name, "Ottla does not support this variable", *remedy))
}

fn refuse(variable: &str, problem: impl Into<String>, remedy: impl Into<String>) -> ConfigError {
    let place = Origin::Variable(variable.into()).to_string();
    ConfigError::Rule { place, problem: problem.into(), remedy: remedy.into() }
}

/// Returns the value of a variable, unless it is missing or empty.
fn value_of<'a>(environment: &'a [(String, String)], variable: &str) -> Option<&'a String> {
    environment.iter().find(|(name, text)| name == variable && !text.is_empty()).map(|(_, text)| text)
}

/// Gives the internal topics one replica by default.
pub(crate) fn use_one_replica(settings: &mut Settings) {
    for topic in ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"] {
        settings.set_default(&format!("{topic}.replication.factor"), "1");
    }
    settings.set_default("transaction.state.log.min.isr", "1");
    settings.set_default("share.coordinator.state.topic.min.isr", "1");
}

/// Returns the trimmed text of a key, unless it is missing or blank.
pub(crate) fn non_blank<'a>(settings: &'a Settings, key: &str) -> Option<&'a str> {
    settings.text(key).map(str::trim).filter(|text| !text.is_empty())
}

/// Returns the non-empty entries of a comma-separated list.
pub(crate) fn entries<'a>(settings: &'a Settings, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    settings.text(key).unwrap_or_default().split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// Parses a list of listeners, skipping malformed entries.
pub(crate) fn endpoints(settings: &Settings, key: &str) -> Vec<Endpoint> {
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
