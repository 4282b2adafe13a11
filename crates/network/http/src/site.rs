//! The one rule for logins over HTTP: a visitor needs the credentials that a Kafka client needs (ADR 0065).

use ottla_config::{BrokerConfig, ClientAuth, Listener, SaslMechanism, SecurityProtocol, TlsConfig};
use ottla_metadata::Image;

/// The settings of an HTTP listener that serves users.
#[derive(Clone, Debug, Default)]
pub struct Site {
    /// The words in its keys `ottla.NAME.*`. The last one is that of `listener.name.WORD.*`.
    pub name: &'static str,
    /// Further names under which visitors reach it.
    pub host_names: Vec<String>,
    /// True if it uses TLS.
    pub has_tls: bool,
    /// The Kafka listener whose logins it accepts. `None` stands for all listeners for clients.
    pub login_listener: Option<String>,
}

/// A way in which a visitor can become a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entrance {
    /// Each visitor is `User:ANONYMOUS`.
    Open,
    /// The visitor's certificate names the user.
    Certificate,
    /// The visitor has a password or an OAuth token.
    Password {
        /// The Kafka listener that checks it.
        listener: String,
        /// True if the visitor needs a certificate, too.
        needs_certificate: bool,
    },
}

impl Site {
    /// Returns the protocol whose rules select the site's TLS settings.
    pub fn tls_protocol(&self, config: &BrokerConfig) -> SecurityProtocol {
        // If users have no certificates, the general `ssl.client.auth` is meant for nodes. The site then
        // ignores that key, as a listener with SASL does (KIP-684).
        let has_certificates = self.listeners(config).iter().any(|it| it.protocol == SecurityProtocol::Ssl);
        if has_certificates { SecurityProtocol::Ssl } else { SecurityProtocol::SaslSsl }
    }

    fn listeners<'a>(&self, config: &'a BrokerConfig) -> Vec<&'a Listener> {
        let Some(name) = &self.login_listener else { return config.listeners.for_users().collect() };
        config.listeners.listeners.iter().filter(|it| it.endpoint.name.eq_ignore_ascii_case(name)).collect()
    }

    /// Returns the ways to log in. The error tells why there is none, with the remedy.
    pub(crate) fn entrances(&self, config: &BrokerConfig, image: &Image) -> Result<Vec<Entrance>, String> {
        if self.login_listener.is_none() && !is_protected(config, image) {
            return Ok(vec![Entrance::Open]);
        }
        let all: Vec<_> = self.listeners(config).into_iter().map(|it| self.entrance(config, it)).collect();
        if all.iter().any(Result::is_ok) {
            return Ok(all.into_iter().flatten().collect());
        }
        let mut reasons: Vec<_> = all.into_iter().filter_map(Result::err).collect();
        if let Some(name) = &self.login_listener
            && reasons.is_empty()
        {
            reasons.push(format!("This node has no listener {name}."));
        }
        reasons.push(self.alternative(config));
        Err(reasons.join(" "))
    }

    /// Advises other listeners with passwords. Any other kind could let in more visitors than the operator
    /// expects: everybody, or all holders of certificates for nodes.
    fn alternative(&self, config: &BrokerConfig) -> String {
        let of_broker = config.listeners.listeners.iter().filter(|it| !it.is_controller);
        let usable =
            of_broker.filter(|it| matches!(self.entrance(config, it), Ok(Entrance::Password { .. })));
        let names: Vec<_> = usable.map(|it| it.endpoint.name.as_str()).collect();
        if names.is_empty() {
            return "For logins with passwords, add a listener with SASL.".into();
        }
        let key = format!("ottla.{}.login.listener", self.name);
        format!(
            "To accept all passwords of another listener, also those of nodes, set {key} to {}.",
            names.join(" or ")
        )
    }

    /// Returns the way in which the users of a listener log in, or the reason why they cannot.
    fn entrance(&self, config: &BrokerConfig, listener: &Listener) -> Result<Entrance, String> {
        let name = &listener.endpoint.name;
        if !has_logins(config, name, listener.protocol) {
            // A firewall may protect such a listener. So only the operator can open the site in the same way.
            return match self.login_listener {
                Some(_) => Ok(Entrance::Open),
                None => Err(format!("The cluster has ACLs or logins, but clients of {name} do not log in.")),
            };
        }
        if !listener.protocol.sasl() {
            return self.check_trust(config, listener).map(|()| Entrance::Certificate);
        }
        let mut mechanisms = config.sasl.listeners.get(name).into_iter().flat_map(|it| &it.mechanisms);
        if mechanisms.all(|it| it.mechanism == SaslMechanism::Gssapi) {
            return Err(format!("The listener {name} has none of PLAIN, SCRAM and OAUTHBEARER. Add one."));
        }
        let needs_certificate = listener.protocol == SecurityProtocol::SaslSsl
            && config.layers.tls_config(name, listener.protocol).client_auth == ClientAuth::Required;
        if needs_certificate {
            self.check_trust(config, listener)?;
        }
        Ok(Entrance::Password { listener: name.clone(), needs_certificate })
    }

    /// Checks that the site accepts the same certificates as a listener, under the same names.
    fn check_trust(&self, config: &BrokerConfig, listener: &Listener) -> Result<(), String> {
        let name = &listener.endpoint.name;
        let site = self.name;
        if !self.has_tls {
            return Err(format!("Clients of {name} use certificates. Set ottla.{site}.ssl.enable=true."));
        }
        let site = site.rsplit('.').next().unwrap_or(site);
        let other = config.layers.tls_config(name, listener.protocol);
        let own = config.layers.tls_config(site, self.tls_protocol(config));
        let TlsConfig { key_store, key, key_password, .. } = other.clone();
        if other != (TlsConfig { key_store, key, key_password, ..own }) {
            return Err(format!(
                "Clients of {name} use certificates, but the {site} has other TLS settings. Make the keys \
                 listener.name.{site}.ssl.* the same as that listener's. Only the key store may differ."
            ));
        }
        Ok(())
    }
}

/// True if the cluster has ACLs, or a listener with logins.
fn is_protected(config: &BrokerConfig, image: &Image) -> bool {
    use SecurityProtocol::{SaslPlaintext, SaslSsl, Ssl};
    // A controller does not know whether the brokers ask for certificates.
    let may_have_logins =
        |name: &str, protocol| (protocol == Ssl && !config.is_broker) || has_logins(config, name, protocol);
    let mut others = image.brokers.values().flat_map(|broker| &broker.listeners);
    config.authorizer.is_enabled
        || config.listeners.listeners.iter().any(|it| may_have_logins(&it.endpoint.name, it.protocol))
        || others.any(|at| {
            let protocol =
                [Ssl, SaslPlaintext, SaslSsl].into_iter().find(|it| it.id() == at.security_protocol);
            protocol.is_some_and(|protocol| may_have_logins(&at.name, protocol))
        })
}

fn has_logins(config: &BrokerConfig, listener: &str, protocol: SecurityProtocol) -> bool {
    match protocol {
        SecurityProtocol::Ssl => config.layers.tls_config(listener, protocol).client_auth != ClientAuth::None,
        other => other.sasl(),
    }
}

#[cfg(test)]
pub(crate) mod tests;
