//! Derives from the node's Kafka listeners how the clients of a *site* must authenticate (ADR 0065). A site
//! is an HTTP listener that serves users, such as the console or the schema registry.
//!
//! A site must not be a way around the cluster's security, so its clients need the same credentials as Kafka
//! clients. If the cluster has neither ACLs nor authentication, the site is open too. Otherwise each client
//! listener, or only the one that the site's setting `authentication.listener` names, contributes one method:
//!
//! | Kafka listener | Method of the site |
//! |---|---|
//! | SASL, with a mechanism other than Kerberos | a password or token, plus a certificate if the listener requires one |
//! | SSL with client certificates | a certificate |
//! | no authentication | open, but only if `authentication.listener` names this listener |
//!
//! A method with certificates also requires that the site has the same TLS settings as the listener. If no
//! method remains, nobody can authenticate, and the error tells the operator what to change.

use ottla_config::{BrokerConfig, ClientAuth, Listener, SaslMechanism, SecurityProtocol, TlsConfig};
use ottla_metadata::Image;

/// The settings of an HTTP listener that serves users.
#[derive(Clone, Debug, Default)]
pub struct Site {
    /// The `NAME` in the site's settings `ottla.NAME.*`, such as `schema.registry`. Its last word is the
    /// listener name for the site's TLS settings, as in `listener.name.registry.ssl.*`.
    pub name: &'static str,
    /// Additional host names under which clients reach the site.
    pub host_names: Vec<String>,
    /// True if it uses TLS.
    pub has_tls: bool,
    /// The Kafka listener whose credentials the site accepts, or `None` for all client listeners.
    pub login_listener: Option<String>,
}

/// An authentication method that a site accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthMethod {
    /// No authentication: every client is `User:ANONYMOUS`.
    Open,
    /// The client's certificate identifies the user.
    Certificate,
    /// The client presents a password or an OAuth token.
    Password {
        /// The Kafka listener that checks it.
        listener: String,
        /// True if the client also needs a certificate.
        needs_certificate: bool,
    },
}

impl Site {
    /// Returns the protocol whose rules select the site's TLS settings.
    pub fn tls_protocol(&self, config: &BrokerConfig) -> SecurityProtocol {
        // If users do not authenticate with certificates, the general `ssl.client.auth` is meant for nodes.
        // The site then ignores that setting, as a SASL listener does (KIP-684).
        let has_certificates = self.listeners(config).iter().any(|it| it.protocol == SecurityProtocol::Ssl);
        if has_certificates { SecurityProtocol::Ssl } else { SecurityProtocol::SaslSsl }
    }

    fn listeners<'a>(&self, config: &'a BrokerConfig) -> Vec<&'a Listener> {
        let Some(name) = &self.login_listener else { return config.listeners.for_clients().collect() };
        config.listeners.listeners.iter().filter(|it| it.endpoint.name.eq_ignore_ascii_case(name)).collect()
    }

    /// Returns the accepted authentication methods. If there are none, the error says why and how to fix it.
    pub(crate) fn auth_methods(
        &self,
        config: &BrokerConfig,
        image: &Image,
    ) -> Result<Vec<AuthMethod>, String> {
        if self.login_listener.is_none() && !is_protected(config, image) {
            return Ok(vec![AuthMethod::Open]);
        }
        let all: Vec<_> = self.listeners(config).into_iter().map(|it| self.auth_method(config, it)).collect();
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

    /// Suggests other listeners for `authentication.listener`, but only ones with passwords. Any other kind
    /// could admit more clients than the operator expects: everybody, or every holder of a node certificate.
    fn alternative(&self, config: &BrokerConfig) -> String {
        let of_broker = config.listeners.listeners.iter().filter(|it| !it.is_controller);
        let usable =
            of_broker.filter(|it| matches!(self.auth_method(config, it), Ok(AuthMethod::Password { .. })));
        let names: Vec<_> = usable.map(|it| it.endpoint.name.as_str()).collect();
        if names.is_empty() {
            return "For password authentication, add a listener with SASL.".into();
        }
        let key = format!("ottla.{}.authentication.listener", self.name);
        format!(
            "To accept all passwords of another listener, including those of nodes, set {key} to {}.",
            names.join(" or ")
        )
    }

    /// Returns how the users of a listener authenticate to the site, or the reason why they cannot.
    fn auth_method(&self, config: &BrokerConfig, listener: &Listener) -> Result<AuthMethod, String> {
        let name = &listener.endpoint.name;
        if !authenticates_clients(config, name, listener.protocol) {
            // Such a listener may be protected by a firewall, so the site is open only if the operator names
            // the listener explicitly.
            return match self.login_listener {
                Some(_) => Ok(AuthMethod::Open),
                None => Err(format!(
                    "The cluster uses ACLs or authentication, but clients of {name} do not authenticate."
                )),
            };
        }
        if !listener.protocol.sasl() {
            return self.check_trust(config, listener).map(|()| AuthMethod::Certificate);
        }
        let mut mechanisms = config.sasl.listeners.get(name).into_iter().flat_map(|it| &it.mechanisms);
        if mechanisms.all(|it| it.mechanism == SaslMechanism::Gssapi) {
            return Err(format!("Listener {name} does not offer PLAIN, SCRAM or OAUTHBEARER. Add one."));
        }
        let needs_certificate = listener.protocol == SecurityProtocol::SaslSsl
            && config.layers.tls_config(name, listener.protocol).client_auth == ClientAuth::Required;
        if needs_certificate {
            self.check_trust(config, listener)?;
        }
        Ok(AuthMethod::Password { listener: name.clone(), needs_certificate })
    }

    /// Checks that the site accepts the same certificates as a listener, and maps them to the same
    /// principals.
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
                "Clients of {name} use certificates, but the {site} has other TLS settings. Make \
                 listener.name.{site}.ssl.* the same as that listener's. Only the key store may differ."
            ));
        }
        Ok(())
    }
}

/// True if the cluster uses ACLs, or has a listener that authenticates clients.
fn is_protected(config: &BrokerConfig, image: &Image) -> bool {
    use SecurityProtocol::{SaslPlaintext, SaslSsl, Ssl};
    // A controller does not know whether the brokers require client certificates.
    let may_authenticate = |name: &str, protocol| {
        (protocol == Ssl && !config.is_broker) || authenticates_clients(config, name, protocol)
    };
    let mut others = image.brokers.values().flat_map(|broker| &broker.listeners);
    config.authorizer.is_enabled
        || config.listeners.listeners.iter().any(|it| may_authenticate(&it.endpoint.name, it.protocol))
        || others.any(|at| {
            let protocol =
                [Ssl, SaslPlaintext, SaslSsl].into_iter().find(|it| it.id() == at.security_protocol);
            protocol.is_some_and(|protocol| may_authenticate(&at.name, protocol))
        })
}

fn authenticates_clients(config: &BrokerConfig, listener: &str, protocol: SecurityProtocol) -> bool {
    match protocol {
        SecurityProtocol::Ssl => config.layers.tls_config(listener, protocol).client_auth != ClientAuth::None,
        other => other.sasl(),
    }
}

#[cfg(test)]
pub(crate) mod tests;
