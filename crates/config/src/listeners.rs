//! Listeners: their addresses, their security protocols, and which ones belong to the controller.

use std::fmt;

use crate::{
    reader::ConfigReader,
    rule::{MessagePrefix, RuleViolation},
    settings::Layers,
};

/// The security protocols of listeners, in the order of their wire ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SecurityProtocol {
    /// No encryption, no authentication.
    Plaintext,
    /// TLS.
    Ssl,
    /// SASL without encryption.
    SaslPlaintext,
    /// SASL over TLS.
    SaslSsl,
}

impl SecurityProtocol {
    /// Parses Kafka's name of a protocol, in upper or lower case.
    pub fn parse(name: &str) -> Option<Self> {
        let all = [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];
        all.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }

    /// Returns Kafka's name of the protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// True if clients must authenticate with SASL first.
    pub fn sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }

    /// Returns the number of the protocol in metadata records (`RegisterBrokerRecord`).
    pub fn id(self) -> i16 {
        self as i16
    }
}

/// The name and address of a listener. An empty host means all addresses in `listeners`, and the name of this
/// machine in `advertised.listeners`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Name of the listener, in upper case.
    pub name: String,
    /// Host name or IP address. IPv6 addresses have no brackets.
    pub host: String,
    /// Port. For listeners, 0 lets the kernel choose.
    pub port: u16,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, host, port } = self;
        if host.contains(':') {
            write!(f, "{name}://[{host}]:{port}")
        } else {
            write!(f, "{name}://{host}:{port}")
        }
    }
}

impl Endpoint {
    /// Parses `NAME://host:port`.
    pub fn parse(text: &str) -> Option<Self> {
        let (name, address) = text.split_once("://")?;
        let (host, port) = parse_host_port(address)?;
        (!name.is_empty()).then(|| Self { name: name.to_uppercase(), host, port })
    }
}

/// Parses `host:port`. IPv6 addresses may have brackets. The host may be empty.
pub(crate) fn parse_host_port(text: &str) -> Option<(String, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let host = match host.strip_prefix('[') {
        Some(inside) => inside.strip_suffix(']')?,
        None => host,
    };
    let is_number = port.bytes().all(|byte| byte.is_ascii_digit());
    let is_host = host.chars().all(|c| c == ':' || is_name_char(c));
    if is_number && is_host { Some((host.to_owned(), port.parse().ok()?)) } else { None }
}

/// Parses the address of another server, `host:port`. Kafka also accepts a name before it, as in
/// `PLAINTEXT://host:port`.
pub(crate) fn parse_server(text: &str) -> Option<(String, u16)> {
    let behind_name = text.split_once("://").filter(|(name, _)| name.chars().all(is_name_char));
    parse_host_port(behind_name.map_or(text, |(_, address)| address))
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-%._".contains(c)
}

/// A listener of this process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// Name and address.
    pub endpoint: Endpoint,
    /// Its security protocol.
    pub protocol: SecurityProtocol,
    /// True if `controller.listener.names` contains its name.
    pub is_controller: bool,
}

/// All listeners of the process and their purposes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listeners {
    /// `listeners`, in their order.
    pub listeners: Vec<Listener>,
    /// `advertised.listeners`: addresses for clients and other brokers.
    pub advertised: Vec<Endpoint>,
    /// Name of the inter-broker listener. `None` on a node without the broker role.
    pub inter_broker: Option<String>,
    /// Name of the listener on which this node connects to brokers. On a node without the broker role, only
    /// the console makes such connections.
    pub to_brokers: String,
    /// `controller.listener.names`. Brokers connect to the first one.
    pub controllers: Vec<String>,
    /// `listener.security.protocol.map`.
    pub protocols: Vec<(String, SecurityProtocol)>,
}

impl Listeners {
    /// Returns the security protocol of a listener.
    pub fn protocol(&self, name: &str) -> Option<SecurityProtocol> {
        self.protocols.iter().find(|(existing, _)| existing == name).map(|(_, protocol)| *protocol)
    }

    /// Returns the listeners that are meant for clients. The inter-broker and controller listeners may be
    /// behind a firewall, so they are only returned if there is no other.
    pub fn for_clients(&self) -> impl Iterator<Item = &Listener> {
        let rank = |it: &Listener| (it.is_controller, self.inter_broker.as_ref() == Some(&it.endpoint.name));
        let best = self.listeners.iter().map(rank).min();
        self.listeners.iter().filter(move |it| Some(rank(it)) == best)
    }

    /// Keeps the current address of each listener that is already `open`.
    pub(crate) fn keep_addresses(&mut self, open: &Self) {
        for listener in &mut self.listeners {
            let mut existing = open.listeners.iter().map(|existing| &existing.endpoint);
            if let Some(existing) = existing.find(|existing| existing.name == listener.endpoint.name) {
                listener.endpoint = existing.clone();
            }
        }
        for endpoint in &mut self.advertised {
            if let Some(existing) = open.advertised.iter().find(|existing| existing.name == endpoint.name) {
                *endpoint = existing.clone();
            }
        }
    }

    /// Reads the listener settings, and adds their violations to `from`. If `advertised.listeners` is not
    /// set, all listeners except those of the controller are advertised.
    pub(crate) fn read(from: &mut ConfigReader<'_>) -> Self {
        let is_broker = from.has_role("broker");
        let layers = from.layers;
        let violations = &mut from.violations;
        let controllers = names(&layers.list("controller.listener.names"));
        let endpoints = read_endpoints(layers, "listeners", violations);
        let protocols = read_protocols(layers, &controllers, &endpoints, violations);
        let protocol = |name: &str| {
            protocols.iter().find(|(existing, _)| existing == name).map(|(_, protocol)| *protocol)
        };
        let mut listeners = Vec::new();
        for endpoint in &endpoints {
            let Some(protocol) = protocol(&endpoint.name) else {
                let problem = format!("No security protocol defined for listener {}", endpoint.name);
                let remedy = format!("add {}:PLAINTEXT to listener.security.protocol.map", endpoint.name);
                violations.push(
                    RuleViolation::new("listeners", problem, remedy).with_prefix(MessagePrefix::Listeners),
                );
                continue;
            };
            listeners.push(Listener {
                endpoint: endpoint.clone(),
                protocol,
                is_controller: controllers.contains(&endpoint.name),
            });
        }
        let advertised =
            if layers.explicit_text("advertised.listeners").is_some_and(|text| !text.trim().is_empty()) {
                read_endpoints(layers, "advertised.listeners", violations)
            } else {
                endpoints.iter().filter(|endpoint| !controllers.contains(&endpoint.name)).cloned().collect()
            };
        // A Kafka controller starts even if the inter-broker settings are invalid, so errors only count on
        // brokers.
        let mut ignored = Vec::new();
        let inter_broker_name =
            inter_broker(layers, &protocols, if is_broker { violations } else { &mut ignored });
        let to_brokers = inter_broker_name.clone().unwrap_or_else(|| "PLAINTEXT".into());
        Self {
            listeners,
            advertised,
            inter_broker: if is_broker { inter_broker_name } else { None },
            to_brokers,
            controllers,
            protocols,
        }
    }
}

fn names(list: &[String]) -> Vec<String> {
    list.iter().map(|name| name.to_uppercase()).collect()
}

fn read_endpoints(layers: &Layers, key: &'static str, violations: &mut Vec<RuleViolation>) -> Vec<Endpoint> {
    let mut endpoints = Vec::new();
    for text in layers.list(key) {
        match Endpoint::parse(&text) {
            Some(endpoint) => endpoints.push(endpoint),
            None => {
                let problem = format!("Unable to parse {text} to a broker endpoint");
                let remedy = "write it as NAME://host:port, for example PLAINTEXT://localhost:9092";
                violations
                    .push(RuleViolation::new(key, problem, remedy).with_prefix(MessagePrefix::Listeners));
            }
        }
    }
    endpoints
}

/// Parses `listener.security.protocol.map`, skipping and reporting malformed entries.
fn read_protocols(
    layers: &Layers,
    controllers: &[String],
    endpoints: &[Endpoint],
    violations: &mut Vec<RuleViolation>,
) -> Vec<(String, SecurityProtocol)> {
    const KEY: &str = "listener.security.protocol.map";
    let text = layers.text(KEY).unwrap_or_default();
    let mut protocols = Vec::new();
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let Some((name, protocol)) = entry.rsplit_once(':') else {
            let problem = format!("Unable to parse {entry} in {KEY}");
            violations.push(
                RuleViolation::new(KEY, problem, "write entries as NAME:PROTOCOL")
                    .with_prefix(MessagePrefix::None),
            );
            continue;
        };
        match SecurityProtocol::parse(protocol.trim()) {
            Some(protocol) => protocols.push((name.trim().to_uppercase(), protocol)),
            None => {
                let problem = format!("Invalid security protocol `{protocol}` defined in {KEY}");
                let remedy = "use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";
                violations.push(RuleViolation::new(KEY, problem, remedy).with_prefix(MessagePrefix::None));
            }
        }
    }
    let mut names = controllers.iter().chain(endpoints.iter().map(|endpoint| &endpoint.name));
    let is_secure = names.any(|name| ["SSL", "SASL_PLAINTEXT", "SASL_SSL"].contains(&name.as_str()));
    if layers.explicit_text(KEY).is_none() && !is_secure {
        // As in Kafka, the default map assigns PLAINTEXT to all controller listeners, unless some listener is
        // named after a protocol with encryption or authentication.
        let unmapped =
            controllers.iter().filter(|name| protocols.iter().all(|(existing, _)| existing != *name));
        let added: Vec<_> = unmapped.map(|name| (name.clone(), SecurityProtocol::Plaintext)).collect();
        protocols.extend(added);
    }
    protocols
}

/// Returns the name of the inter-broker listener: `inter.broker.listener.name`, or else the listener that is
/// named after `security.inter.broker.protocol`.
fn inter_broker(
    layers: &Layers,
    protocols: &[(String, SecurityProtocol)],
    violations: &mut Vec<RuleViolation>,
) -> Option<String> {
    let named = layers.text("inter.broker.listener.name").filter(|name| !name.is_empty());
    if named.is_some() && layers.explicit_text("security.inter.broker.protocol").is_some() {
        violations.push(RuleViolation::new(
            "security.inter.broker.protocol",
            "Only one of inter.broker.listener.name and security.inter.broker.protocol should be set.",
            "remove security.inter.broker.protocol",
        ));
    }
    let Some(name) = named else { return layers.text("security.inter.broker.protocol") };
    let name = name.to_uppercase();
    if protocols.iter().all(|(existing, _)| *existing != name) {
        violations.push(RuleViolation::new(
            "inter.broker.listener.name",
            format!(
                "Listener with name {name} defined in inter.broker.listener.name not found in \
                 listener.security.protocol.map."
            ),
            format!("add {name}:PLAINTEXT to the map, or name one of its listeners"),
        ));
    }
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_prints_endpoints() {
        for text in ["PLAINTEXT://:9092", "TC-0://localhost:0", "A://[::1]:9093", "B://0.0.0.0:1"] {
            assert_eq!(Endpoint::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(Endpoint::parse("plain://h:1").unwrap().name, "PLAIN");
        assert_eq!(Endpoint::parse("A://::1:9093").unwrap().host, "::1");
        for text in [
            "",
            "A",
            "A://",
            "A://h",
            "A:h:1",
            "://h:1",
            "A://h:70000",
            "A://h:-1",
            "A://h h:1",
            "A://[::1:9",
            "A://h:+1",
            "A://B://h:1",
        ] {
            assert_eq!(Endpoint::parse(text), None, "{text}");
        }
    }

    #[test]
    fn parses_servers_with_and_without_name() {
        let server = |host: &str, port| Some((host.to_owned(), port));
        for text in ["localhost:1", "CONTROLLER://localhost:1", "://localhost:1"] {
            assert_eq!(parse_server(text), server("localhost", 1), "{text}");
        }
        assert_eq!(parse_server("A-1://[::1]:9093"), server("::1", 9093));
        for text in ["a:1;2@b:2", "a b:1", "A B://h:1", "A://B://h:1", "h", "h:", "h:+1", "h:70000"] {
            assert_eq!(parse_server(text), None, "{text}");
        }
    }
}
