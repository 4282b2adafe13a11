//! Detects a restored cluster that is configured less safely than the cluster that it replaces.
//!
//! Settings such as the authorizer, the security of listeners and `delete.topic.enable` protect a cluster's
//! data, but they are not in the metadata log, so restoring the metadata does not bring them back. A backup
//! therefore stores a summary of these "guards", without secrets, and a restore refuses a configuration whose
//! guards are weaker.

use crate::{
    BrokerConfig, ClientAuth, REVOCATION_LISTS, SecurityProtocol, preserved_topic_configs::Values,
    sasl::prefixed,
};

const AUTHORIZER: &str = "authorizer.class.name";
const WITHOUT_ACLS: &str = "allow.everyone.if.no.acl.found";
const SUPER_USERS: &str = "super.users";
const CONSOLE: &str = "ottla.console.mode";
const DELETIONS: &str = "delete.topic.enable";
/// Guards that each listener has. They are stored under the key `<guard>:<listener>`.
const AUTHENTICATION: &str = "logins";
const TLS: &str = "TLS";

/// Settings whose defaults may admit more clients or delete data earlier. If the lost cluster set one, the
/// new cluster must set it too, but any value is accepted as a deliberate choice.
const MUST_STAY_SET: &[&str] = &[
    "offsets.retention.minutes",
    "ottla.remote.delete.grace.ms",
    "sasl.kerberos.principal.to.local.rules",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "ssl.principal.mapping.rules",
    REVOCATION_LISTS,
];

/// The settings in [`MUST_STAY_SET`] that can differ between listeners, each with the SASL mechanism that
/// uses it. Those without a mechanism belong to TLS.
const PER_LISTENER: &[(&str, &str)] = &[
    ("sasl.kerberos.principal.to.local.rules", "GSSAPI"),
    ("sasl.oauthbearer.expected.audience", "OAUTHBEARER"),
    ("sasl.oauthbearer.expected.issuer", "OAUTHBEARER"),
    ("ssl.principal.mapping.rules", ""),
    (REVOCATION_LISTS, ""),
];

/// Returns the guards of a node's configuration.
pub fn of(config: &BrokerConfig) -> Values {
    let BrokerConfig { authorizer, layers, listeners, .. } = config;
    let mut guards = Values::new();
    guards.insert(AUTHORIZER.into(), authorizer.is_enabled.to_string());
    guards.insert(WITHOUT_ACLS.into(), authorizer.allows_without_acls.to_string());
    guards.insert(SUPER_USERS.into(), authorizer.super_users.join(";"));
    guards.insert(CONSOLE.into(), layers.text(CONSOLE).unwrap_or_default());
    guards.insert(DELETIONS.into(), layers.flag(DELETIONS).to_string());
    let own = listeners.listeners.iter().map(|one| (&one.endpoint.name, one.protocol));
    let controllers = listeners.protocols.iter().filter(|(name, _)| listeners.controllers.contains(name));
    for (name, protocol) in own.chain(controllers.map(|(name, protocol)| (name, *protocol))) {
        let has_tls = matches!(protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl);
        let needs_certificate =
            has_tls && layers.tls_config(name, protocol).client_auth == ClientAuth::Required;
        let needs_auth = protocol.sasl() && !accepts_unsigned_tokens(config, name);
        guards.insert(format!("{TLS}:{name}"), has_tls.to_string());
        guards.insert(format!("{AUTHENTICATION}:{name}"), (needs_certificate || needs_auth).to_string());
        let sasl = config.sasl.listeners.get(name);
        for &(key, mechanism) in PER_LISTENER {
            let applies = match mechanism {
                "" => has_tls,
                _ => sasl.is_some_and(|sasl| sasl.mechanism(mechanism).is_some()),
            };
            if applies {
                let names = [prefixed(name, mechanism, key), prefixed(name, "", key), key.to_owned()];
                let is_set = names.iter().any(|name| layers.explicit_text(name).is_some());
                guards.insert(format!("{key}:{name}"), is_set.to_string());
            }
        }
    }
    for key in MUST_STAY_SET {
        // The setting may have a listener prefix.
        let name = layers.explicit_names().find(|name| name.ends_with(key));
        if let Some(text) = name.and_then(|name| layers.explicit_text(name)) {
            guards.insert((*key).to_owned(), text.to_owned());
        }
    }
    guards
}

fn accepts_unsigned_tokens(config: &BrokerConfig, listener: &str) -> bool {
    let mechanisms = config.sasl.listeners.get(listener).into_iter().flat_map(|one| &one.mechanisms);
    mechanisms.filter_map(|mechanism| mechanism.bearer.as_ref()).any(|bearer| bearer.keys.is_none())
}

/// True if a node with these guards has an authorizer, or a listener that authenticates its clients.
pub fn restrict_access(guards: &Values) -> bool {
    guards
        .iter()
        .any(|(key, value)| value == "true" && (key == AUTHORIZER || key.starts_with(AUTHENTICATION)))
}

/// Returns one sentence for each way in which the `new` guards are weaker than those of the `lost` cluster.
pub fn weakened(lost: &Values, new: &Values) -> Vec<String> {
    let mut weaknesses = weaker_authorizer(lost, new);
    for (key, _) in new.iter().filter(|(_, value)| *value == "false") {
        let Some((guard, listener)) = key.split_once(':') else { continue };
        // A listener with a new name could be the replacement of any old listener, so it must have every
        // guard that one of them had.
        let any_had = || lost.iter().any(|(key, value)| key.starts_with(guard) && value == "true");
        if lost.get(key).map_or_else(any_had, |value| value == "true") {
            weaknesses
                .push(format!("listener {listener} does not require {guard}, but the lost cluster did"));
        }
    }
    let opens_console = matches!(
        (text(lost, CONSOLE), text(new, CONSOLE)),
        ("off", "on" | "read-only") | ("read-only", "on")
    );
    let allows_deletions = text(lost, DELETIONS) == "false" && text(new, DELETIONS) == "true";
    let forgotten =
        MUST_STAY_SET.iter().copied().filter(|key| lost.contains_key(*key) && !new.contains_key(*key));
    let keys = forgotten.chain(opens_console.then_some(CONSOLE)).chain(allows_deletions.then_some(DELETIONS));
    weaknesses.extend(keys.map(|key| format!("the lost cluster had {key}={}", text(lost, key))));
    weaknesses
}

/// Like [`weakened`], for the authorizer's settings. They only matter if the lost cluster enforced ACLs.
fn weaker_authorizer(lost: &Values, new: &Values) -> Vec<String> {
    let mut weaknesses = Vec::new();
    if text(lost, AUTHORIZER) != "true" {
        return weaknesses;
    }
    if text(new, AUTHORIZER) != "true" {
        weaknesses.push(format!("{AUTHORIZER} is not set, but the lost cluster enforced ACLs"));
    }
    if text(lost, WITHOUT_ACLS) != "true" && text(new, WITHOUT_ACLS) == "true" {
        weaknesses.push(format!("the lost cluster had {WITHOUT_ACLS}=false"));
    }
    for user in text(new, SUPER_USERS).split_terminator(';') {
        if !text(lost, SUPER_USERS).split(';').any(|known| known == user) {
            weaknesses.push(format!("{user} was not among the lost cluster's {SUPER_USERS}"));
        }
    }
    weaknesses
}

fn text<'a>(guards: &'a Values, key: &str) -> &'a str {
    guards.get(key).map_or("", String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(lost: &str, new: &str) -> usize {
        let parse = |line: &str| -> Values {
            let pairs = line.split(' ').filter_map(|pair| pair.split_once('='));
            pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
        };
        weakened(&parse(lost), &parse(new)).len()
    }

    #[test]
    fn objects_only_when_the_new_guard_is_weaker() {
        for (strong, weak) in [
            ("authorizer.class.name=true", "authorizer.class.name=false"),
            ("authorizer.class.name=true", "authorizer.class.name=true allow.everyone.if.no.acl.found=true"),
            ("authorizer.class.name=true super.users=a", "authorizer.class.name=true super.users=b;a"),
            ("logins:A=true logins:B=false", "logins:A=false logins:B=false"),
            ("TLS:A=true TLS:B=false", "TLS:RENAMED=false"),
            ("ottla.console.mode=read-only", "ottla.console.mode=on"),
            ("delete.topic.enable=false", "delete.topic.enable=true"),
            ("sasl.oauthbearer.expected.audience=kafka", ""),
        ] {
            assert_eq!(
                [count(strong, weak), count(weak, strong), count(strong, strong)],
                [1, 0, 0],
                "{weak}"
            );
        }
    }
}
