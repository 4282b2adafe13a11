//! Validates `listeners`, `advertised.listeners` and the controller listeners.

use core::net::Ipv4Addr;

use crate::{
    broker::BrokerConfig,
    listeners::Endpoint,
    rule::{MessagePrefix, RuleViolation},
    settings::Layers,
};

pub(super) fn check(config: &BrokerConfig, layers: &Layers, violations: &mut Vec<RuleViolation>) {
    // Malformed listeners are left out of `config`, so if there are any, some checks are skipped because they
    // would only report follow-on errors.
    let is_well_formed = !violations.iter().any(|violation| {
        matches!(violation.key, "listeners" | "advertised.listeners" | "listener.security.protocol.map")
    });
    distinct_listeners(config, layers, violations);
    if is_well_formed {
        controller_listeners(config, violations);
        controller_names_are_served(config, violations);
    }
    inter_broker_differs_from_controllers(config, layers, violations);
    advertised(config, violations);
    if is_well_formed && config.is_broker {
        advertised_is_served(config, violations);
        inter_broker_is_advertised(config, violations);
    }
}

/// Checks that the node has controller listeners, and other listeners, only as its roles allow.
fn controller_listeners(config: &BrokerConfig, violations: &mut Vec<RuleViolation>) {
    let listeners = &config.listeners;
    if listeners.controllers.is_empty() || listeners.listeners.is_empty() {
        return;
    }
    let any = listeners.listeners.iter().any(|listener| listener.is_controller);
    let all = listeners.listeners.iter().all(|listener| listener.is_controller);
    let first = &listeners.controllers[0];
    if config.is_controller && !any {
        violations.push(RuleViolation::new(
            "listeners",
            "controller.listener.names must contain at least one value appearing in the 'listeners' configuration \
             when running the KRaft controller role",
            format!("add {first}://:9093 to listeners"),
        ));
    }
    if config.is_controller && !config.is_broker && !all {
        violations.push(RuleViolation::new(
            "listeners",
            "The listeners config must only contain KRaft controller listeners from controller.listener.names when \
             process.roles=controller",
            "remove the other listeners, or set process.roles=broker,controller",
        ));
    }
    if config.is_broker && !config.is_controller && any {
        violations.push(RuleViolation::new(
            "listeners",
            "controller.listener.names must not contain a value appearing in the 'listeners' configuration \
             when running KRaft with just the broker role",
            format!("remove {first} from listeners, or set process.roles=broker,controller"),
        ));
    }
}

/// Checks that a controller listens on each of `controller.listener.names`. If it listens on none of them,
/// `controller_listeners` reports that instead.
fn controller_names_are_served(config: &BrokerConfig, violations: &mut Vec<RuleViolation>) {
    let listeners = &config.listeners;
    let is_served = |name: &&String| listeners.listeners.iter().any(|it| it.endpoint.name == **name);
    let (served, missing): (Vec<_>, Vec<_>) = listeners.controllers.iter().partition(is_served);
    if config.is_controller
        && !served.is_empty()
        && let Some(name) = missing.first()
    {
        violations.push(RuleViolation::new(
            "listeners",
            "controller.listener.names must only contain values appearing in the 'listeners' configuration \
             when running the KRaft controller role",
            format!("add {name} to listeners, or remove it from controller.listener.names"),
        ));
    }
}

fn inter_broker_differs_from_controllers(
    config: &BrokerConfig,
    layers: &Layers,
    violations: &mut Vec<RuleViolation>,
) {
    let listeners = &config.listeners;
    let named = layers.text("inter.broker.listener.name").map(|name| name.to_uppercase());
    if let Some(name) = named.filter(|name| listeners.controllers.contains(name)) {
        violations.push(RuleViolation::new(
            "inter.broker.listener.name",
            format!("inter.broker.listener.name must not be a listener of the controller, but it is {name}"),
            "name the listener for connections between brokers, such as PLAINTEXT",
        ));
    }
}

/// Checks that listeners have different names and ports. Port 0 may repeat.
fn distinct_listeners(config: &BrokerConfig, layers: &Layers, violations: &mut Vec<RuleViolation>) {
    let endpoints: Vec<&Endpoint> =
        config.listeners.listeners.iter().map(|listener| &listener.endpoint).collect();
    let listed = format!("listeners: [{}]", layers.list("listeners").join(", "));
    let mut refuse = |problem: String, remedy: String| {
        violations
            .push(RuleViolation::new("listeners", problem, remedy).with_prefix(MessagePrefix::Listeners));
    };
    for (index, one) in endpoints.iter().enumerate() {
        if endpoints[..index].iter().any(|other| other.name == one.name) {
            let problem = format!("Each listener must have a different name, {listed}");
            refuse(problem, format!("rename one of the listeners {}", one.name));
        }
    }
    for (index, one) in endpoints.iter().enumerate() {
        let port = one.port;
        if port == 0 || endpoints[..index].iter().any(|other| other.port == port) {
            continue;
        }
        let hosts: Vec<&str> =
            endpoints.iter().filter(|it| it.port == port).map(|it| it.host.as_str()).collect();
        if let Some(problem) = shared_port(&hosts, port, &listed) {
            refuse(problem, format!("give one of the listeners on port {port} another port"));
        }
    }
}

/// Returns the problem if these hosts cannot share a port. Only one IPv4 and one IPv6 address can.
fn shared_port(hosts: &[&str], port: u16, listed: &str) -> Option<String> {
    let ipv4 = hosts.iter().filter(|host| host.parse::<Ipv4Addr>().is_ok()).count();
    let ipv6 = hosts.iter().filter(|host| host.contains(':')).count();
    let names = hosts.len() - ipv4 - ipv6;
    if hosts.len() == 1 || (ipv4 == 1 && ipv6 == 1 && names == 0) {
        None
    } else if names > 1 {
        Some(format!("Each listener must have a different port, {listed}"))
    } else if ipv4 + ipv6 == 2 {
        Some(format!(
            "If you have two listeners on the same port then one needs to be IPv4 and the other IPv6, {listed}, \
             port: {port}"
        ))
    } else {
        Some(format!(
            "Each listener must have a different port unless exactly one listener has an IPv4 address and the \
             other IPv6 address, {listed}, port: {port}"
        ))
    }
}

/// Checks `advertised.listeners`, also on controllers, as Kafka does.
fn advertised(config: &BrokerConfig, violations: &mut Vec<RuleViolation>) {
    let advertised = &config.listeners.advertised;
    for (index, endpoint) in advertised.iter().enumerate() {
        if advertised[..index].iter().any(|other| other.name == endpoint.name) {
            let listed: Vec<String> = advertised.iter().map(ToString::to_string).collect();
            violations.push(RuleViolation::new(
                "advertised.listeners",
                format!("Each listener must have a different name, listeners: {}", listed.join(",")),
                format!("remove one of the addresses of {}", endpoint.name),
            ));
        }
        if endpoint.host == "0.0.0.0" {
            violations.push(RuleViolation::new(
                "advertised.listeners",
                "advertised.listeners cannot use the nonroutable meta-address 0.0.0.0. Use a routable IP address.",
                format!("set advertised.listeners={}://localhost:{} or a name clients can reach", endpoint.name, endpoint.port),
            ));
        }
    }
}

/// Checks that `listeners` contains every advertised listener.
fn advertised_is_served(config: &BrokerConfig, violations: &mut Vec<RuleViolation>) {
    let listeners = &config.listeners;
    let served: Vec<&str> = listeners.listeners.iter().map(|it| it.endpoint.name.as_str()).collect();
    let of_brokers = || listeners.advertised.iter().filter(|it| !listeners.controllers.contains(&it.name));
    let advertised_names: Vec<&str> = of_brokers().map(|endpoint| endpoint.name.as_str()).collect();
    for endpoint in of_brokers() {
        if !served.contains(&endpoint.name.as_str()) {
            violations.push(RuleViolation::new(
                "advertised.listeners",
                format!(
                    "advertised.listeners listener names must be equal to or a subset of the ones defined in \
                     listeners. Found {}. The valid options based on the current configuration are {}",
                    advertised_names.join(","),
                    served.join(",")
                ),
                format!(
                    "add {}://:{} to listeners, or advertise another listener",
                    endpoint.name, endpoint.port
                ),
            ));
        }
    }
}

fn inter_broker_is_advertised(config: &BrokerConfig, violations: &mut Vec<RuleViolation>) {
    let listeners = &config.listeners;
    let Some(name) = &listeners.inter_broker else { return };
    if listeners.protocol(name).is_some()
        && listeners.advertised.iter().all(|endpoint| endpoint.name != *name)
    {
        let options: Vec<&str> = listeners.advertised.iter().map(|endpoint| endpoint.name.as_str()).collect();
        let problem = if options.is_empty() {
            let hint = if config.is_controller {
                " Perhaps all listeners appear in controller.listener.names?"
            } else {
                ""
            };
            format!("There must be at least one broker advertised listener.{hint}")
        } else {
            format!(
                "inter.broker.listener.name must be a listener name defined in advertised.listeners. The valid \
                 options based on currently configured listeners are {}",
                options.join(",")
            )
        };
        violations.push(RuleViolation::new(
            "inter.broker.listener.name",
            problem,
            match options.first() {
                Some(option) => format!("set inter.broker.listener.name={option}"),
                None => format!("add {name}://:9092 to listeners"),
            },
        ));
    }
}
