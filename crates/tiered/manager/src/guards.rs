//! Lets a restore detect that the new cluster would protect the restored data less than the lost cluster did.
//!
//! A node's *guards* are its security settings, such as the authorizer, the super users, and TLS and
//! authentication on each listener. They come from the node's files and are in no metadata record, so a
//! restore cannot bring them back. Brokers therefore store them in the bucket ([`of`]), and the restore
//! compares the new node's configuration with them ([`weakened`]).
//!
//! `ottla_config::guards` covers the plain settings. This file adds the PLAIN users and client trust stores
//! that the node accepts.

use std::{collections::BTreeSet, fs};

use ottla_config::{
    BrokerConfig, ClientAuth, KeyStoreConfig, SaslMechanism, SecurityProtocol, guards,
    preserved_topic_configs::Values,
};

/// The key of this entry among a backup's guards. Its value has one line for each user and trust store.
const KEY: &str = "admitted";

/// Returns the guards to store in the bucket, which contain no passwords. Reads the files of the trust
/// stores.
#[must_use]
pub fn of(config: &BrokerConfig) -> Values {
    let mut all = guards::of(config);
    all.insert(KEY.to_owned(), Vec::from_iter(admitted_lines(config)).join("\n"));
    all
}

/// Returns a sentence for each way in which this configuration protects the data less than any of the `lost`
/// nodes did.
#[must_use]
pub fn weakened(lost: &[Values], config: &BrokerConfig) -> Vec<String> {
    let new = guards::of(config);
    let admitted = admitted_lines(config);
    let mut weaknesses = BTreeSet::new();
    for node in lost {
        weaknesses.extend(guards::weakened(node, &new));
        let Some(old_lines) = node.get(KEY) else { continue };
        let added = admitted.iter().filter(|line| !old_lines.lines().any(|old| old == *line));
        weaknesses.extend(added.map(|line| format!("the lost cluster did not have {line}")));
    }
    weaknesses.into_iter().collect()
}

/// Returns a line for each PLAIN user, and for the trust store of each listener that checks client
/// certificates.
fn admitted_lines(config: &BrokerConfig) -> BTreeSet<String> {
    let mechanisms = config.sasl.listeners.values().flat_map(|listener| &listener.mechanisms);
    let plain = mechanisms.filter(|settings| settings.mechanism == SaslMechanism::Plain);
    let users = plain.flat_map(|settings| settings.users.keys());
    let mut lines: BTreeSet<_> =
        users.map(|user| format!("the PLAIN user {}", user.escape_debug())).collect();
    for listener in &config.listeners.listeners {
        if matches!(listener.protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl) {
            let tls = config.layers.tls_config(&listener.endpoint.name, listener.protocol);
            if tls.client_auth != ClientAuth::None {
                lines.insert(describe(&tls.trust_store));
            }
        }
    }
    lines
}

/// Identifies a trust store by its contents. A CRC is enough, because it only has to reveal a mistake.
fn describe(store: &KeyStoreConfig) -> String {
    let bytes = match (&store.certificates, &store.location) {
        (Some(text), _) => Ok(text.clone().into_bytes()),
        (None, Some(path)) => fs::read(path),
        (None, None) => return "the system's trust store for clients".to_owned(),
    };
    match bytes {
        Ok(bytes) => format!("the trust store with the CRC-32C {:08x}", crc32c::crc32c(&bytes)),
        Err(_) => "an unreadable trust store".to_owned(),
    }
}
