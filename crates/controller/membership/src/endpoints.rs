//! Addresses that this node advertises for its listeners.

use std::{collections::BTreeMap, sync::Arc};

use dns_lookup::AddrInfoHints;
use ottla_config::{BrokerConfig, SecurityProtocol};
use ottla_metadata::Endpoint;
use ottla_net::BoundListener;

/// Ports of open listeners, by name.
pub type Ports = BTreeMap<Arc<str>, u16>;

/// Returns the ports of bound listeners.
pub fn ports(bound: &[BoundListener]) -> Ports {
    let port = |bound: &BoundListener| Some((bound.name().clone(), bound.local_addr().ok()?.port()));
    bound.iter().filter_map(port).collect()
}

/// Returns the endpoints of the broker's open listeners. If a configured port is 0, the port comes from
/// `open`.
pub fn of_broker(config: &BrokerConfig, open: &Ports) -> Vec<Endpoint> {
    let listeners = &config.listeners;
    let is_open = |at: &&ottla_config::Endpoint| {
        open.contains_key(at.name.as_str()) && !listeners.controllers.contains(&at.name)
    };
    listeners
        .advertised
        .iter()
        .filter(is_open)
        .map(|at| endpoint(config, open, at, at.host.is_empty()))
        .collect()
}

/// Returns the endpoints of the controller's listeners. If a configured port is 0, the port comes from
/// `open`.
pub fn of_controller(config: &BrokerConfig, open: &Ports) -> Vec<Endpoint> {
    let listeners = &config.listeners;
    let endpoints = listeners.controllers.iter().filter_map(|name| {
        let advertised = listeners.advertised.iter().find(|endpoint| endpoint.name == *name);
        let configured = || listeners.listeners.iter().find(|listener| listener.endpoint.name == *name);
        let address = advertised.or_else(|| configured().map(|listener| &listener.endpoint))?;
        let is_first = listeners.controllers.first() == Some(name);
        let own_voter = config.quorum.voters.iter().find(|voter| is_first && voter.id == config.node_id);
        Some(match own_voter {
            // Advertise the voter's configured address, which the other nodes already use. They may be unable
            // to resolve this machine's host name.
            Some(voter) if is_wildcard(&address.host) && !is_wildcard(&voter.host) => {
                let address =
                    ottla_config::Endpoint { name: name.clone(), host: voter.host.clone(), port: voter.port };
                endpoint(config, open, &address, false)
            }
            _ => endpoint(config, open, address, is_wildcard(&address.host)),
        })
    });
    endpoints.collect()
}

/// True if the host means all interfaces, so that no other node can connect to it.
fn is_wildcard(host: &str) -> bool {
    matches!(host, "" | "0.0.0.0" | "::")
}

/// Builds the endpoint to advertise for `address`. With `use_host_name`, the machine's name
/// replaces its host.
fn endpoint(
    config: &BrokerConfig,
    open: &Ports,
    address: &ottla_config::Endpoint,
    use_host_name: bool,
) -> Endpoint {
    // Without `advertised.listeners`, `address` is the listener's own address. The listener may be
    // bound to a different port than `address` names, if a dynamically configured address was
    // already in use.
    let is_own = config.listeners.listeners.iter().any(|listener| listener.endpoint == *address);
    let port = match open.get(address.name.as_str()) {
        Some(port) if address.port == 0 || is_own => *port,
        _ => address.port,
    };
    Endpoint {
        name: address.name.as_str().into(),
        host: if use_host_name { host_name().into() } else { address.host.as_str().into() },
        port,
        security_protocol: config
            .listeners
            .protocol(&address.name)
            .unwrap_or(SecurityProtocol::Plaintext)
            .id(),
    }
}

/// Returns the machine's canonical name, as in Kafka. Returns `localhost` if the name does not resolve.
fn host_name() -> String {
    let canonical = dns_lookup::get_hostname().ok().and_then(|name| {
        let hints = AddrInfoHints { flags: libc::AI_CANONNAME, ..AddrInfoHints::default() };
        let first = dns_lookup::getaddrinfo(Some(&name), None, Some(hints)).ok()?.next()?.ok()?;
        Some(first.canonname.unwrap_or(name))
    });
    canonical.unwrap_or_else(|| "localhost".to_owned())
}
