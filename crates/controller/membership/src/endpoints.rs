//! Addresses that this node advertises for its listeners.

use std::{collections::BTreeMap, sync::Arc};

use ottla_config::{BrokerConfig, SecurityProtocol};
use ottla_metadata::Endpoint;
use ottla_net::Bound;

/// Ports of open listeners, by name.
pub type Ports = BTreeMap<Arc<str>, u16>;

/// Returns the ports of bound listeners.
pub fn ports(bound: &[Bound]) -> Ports {
    let port = |bound: &Bound| Some((bound.name().clone(), bound.local_addr().ok()?.port()));
    bound.iter().filter_map(port).collect()
}

/// Returns the endpoints of the broker's open listeners. If a configured port is 0, the port comes from
/// `open`.
pub fn of_broker(config: &BrokerConfig, open: &Ports) -> Vec<Endpoint> {
    let listeners = &config.listeners;
    let is_open = |at: &&ottla_config::Endpoint| {
        open.contains_key(at.name.as_str()) && !listeners.controllers.contains(&at.name)
    };
    let advertised = listeners.advertised.iter().filter(is_open);
    advertised.map(|at| endpoint(config, open, at, at.host.is_empty())).collect()
}

/// Returns the endpoints of the controller's listeners. If a configured port is 0, the port comes from
/// `open`.
pub fn of_controller(config: &BrokerConfig, open: &Ports) -> Vec<Endpoint> {
    let listeners = &config.listeners;
    let endpoints = listeners.controllers.iter().filter_map(|name| {
        let advertised = listeners.advertised.iter().find(|endpoint| endpoint.name == *name);
        let configured = || listeners.listeners.iter().find(|listener| listener.endpoint.name == *name);
        let at = advertised.or_else(|| configured().map(|listener| &listener.endpoint))?;
        // These addresses mean all interfaces, so no other node can connect to them.
        let all_interfaces = matches!(at.host.as_str(), "" | "0.0.0.0" | "::");
        Some(endpoint(config, open, at, all_interfaces))
    });
    endpoints.collect()
}

fn endpoint(
    config: &BrokerConfig,
    open: &Ports,
    at: &ottla_config::Endpoint,
    use_host_name: bool,
) -> Endpoint {
    // Without `advertised.listeners`, this is the address of the listener. It may be open on another port, if
    // a dynamic address was in use.
    let is_own = config.listeners.listeners.iter().any(|listener| listener.endpoint == *at);
    let port = match open.get(at.name.as_str()) {
        Some(port) if at.port == 0 || is_own => *port,
        _ => at.port,
    };
    Endpoint {
        name: at.name.as_str().into(),
        host: if use_host_name { host_name().into() } else { at.host.as_str().into() },
        port,
        security_protocol: config.listeners.protocol(&at.name).unwrap_or(SecurityProtocol::Plaintext).id(),
    }
}

/// Returns the machine's name if it resolves, as in Kafka. Otherwise, returns `localhost`.
fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = name.trim();
    let resolves = !name.is_empty() && std::net::ToSocketAddrs::to_socket_addrs(&(name, 0)).is_ok();
    if resolves { name.to_owned() } else { "localhost".to_owned() }
}
