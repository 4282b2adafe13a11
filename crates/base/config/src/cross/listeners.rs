//! Rules for `listeners`, `advertised.listeners` and the listeners of controllers.

use crate::{broker::BrokerConfig, listeners::Endpoint, rule::Rule, settings::Layers};

pub(super) fn check(config: &BrokerConfig, layers: &Layers, rules: &mut Vec<Rule>) {
    // Malformed listeners are missing in `config`. Further checks would only report consequences of the first
    // error.
    let is_whole = !rules.iter().any(|rule| {
        matches!(rule.key, "listeners" | "advertised.listeners" | "listener.security.protocol.map")
    });
    if is_whole {
        controller_listeners(config, rules);
    }
    inter_broker_differs_from_controllers(config, layers, rules);
    distinct_listeners(config, rules);
    advertised(config, rules);
    if is_whole && config.is_broker {
        advertised_is_served(config, rules);
        inter_broker_is_advertised(config, rules);
    }
}

fn controller_listeners(config: &BrokerConfig, rules: &mut Vec<Rule>) {
    let listeners = &config.listeners;
    if listeners.controllers.is_empty() || listeners.listeners.is_empty() {
        return;
    }
    let any = listeners.listeners.iter().any(|listener| listener.is_controller);
    let all = listeners.listeners.iter().all(|listener| listener.is_controller);
    let first = &listeners.controllers[0];
    if config.is_controller && !any {
        rules.push(Rule::new(
            "listeners",
            "controller.listener.names must contain at least one value appearing in the 'listeners' configuration \
             when running the KRaft controller role",
            format!("add {first}://:9093 to listeners"),
        ));
    }
    if config.is_controller && !config.is_broker && !all {
        rules.push(Rule::new(
            "listeners",
            "The listeners config must only contain KRaft controller listeners from controller.listener.names when \
             process.roles=controller",
            "remove the other listeners, or set process.roles=broker,controller",
        ));
    }
    if config.is_broker && !config.is_controller && any {
        rules.push(Rule::new(
            "listeners",
            "The controller.listener.names config must not contain a value appearing in the 'listeners' configuration \
             when running KRaft with just the broker role",
            format!("remove {first} from listeners, or set process.roles=broker,controller"),
        ));
    }
}

fn inter_broker_differs_from_controllers(config: &BrokerConfig, layers: &Layers, rules: &mut Vec<Rule>) {
    let listeners = &config.listeners;
    let named = layers.text("inter.broker.listener.name").map(|name| name.to_uppercase());
    if let Some(name) = named.filter(|name| config.is_broker && listeners.controllers.contains(name)) {
        rules.push(Rule::new(
            "inter.broker.listener.name",
            format!("inter.broker.listener.name must not be a listener of the controller, but it is {name}"),
            "name the listener for connections between brokers, such as PLAINTEXT",
        ));
    }
}

fn distinct_listeners(config: &BrokerConfig, rules: &mut Vec<Rule>) {
    let endpoints: Vec<&Endpoint> =
        config.listeners.listeners.iter().map(|listener| &listener.endpoint).collect();
    let shown = || endpoints.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    for (index, one) in endpoints.iter().enumerate() {
        for other in &endpoints[..index] {
            if one.name == other.name {
                rules.push(Rule::new(
                    "listeners",
                    format!("Each listener must have a different name, listeners: {}", shown()),
                    format!("rename one of the listeners {}", one.name),
                ));
            }
            // An IPv4 and an IPv6 listener may share a port.
            if one.port == other.port && one.port != 0 && one.host.contains(':') == other.host.contains(':') {
                rules.push(Rule::new(
                    "listeners",
                    format!(
                        "If you have two listeners on the same port then one needs to be IPv4 and the other IPv6, \
                         listeners: {}, port: {}",
                        shown(),
                        one.port
                    ),
                    "give one of the listeners another port",
                ));
            }
        }
    }
}

/// Checks `advertised.listeners`. Like Kafka, checks them on controllers, too.
fn advertised(config: &BrokerConfig, rules: &mut Vec<Rule>) {
    let advertised = &config.listeners.advertised;
    for (index, endpoint) in advertised.iter().enumerate() {
        if advertised[..index].iter().any(|other| other.name == endpoint.name) {
            let shown: Vec<String> = advertised.iter().map(ToString::to_string).collect();
            rules.push(Rule::new(
                "advertised.listeners",
                format!("Each listener must have a different name, listeners: {}", shown.join(",")),
                format!("remove one of the addresses of {}", endpoint.name),
            ));
        }
        if endpoint.host == "0.0.0.0" {
            rules.push(Rule::new(
                "advertised.listeners",
                "advertised.listeners cannot use the nonroutable meta-address 0.0.0.0. Use a routable IP address.",
                format!("set advertised.listeners={}://localhost:{} or a name clients can reach", endpoint.name, endpoint.port),
            ));
        }
    }
}

/// Checks that `listeners` contains every advertised listener.
fn advertised_is_served(config: &BrokerConfig, rules: &mut Vec<Rule>) {
    let listeners = &config.listeners;
    for endpoint in &listeners.advertised {
        if listeners.listeners.iter().all(|listener| listener.endpoint.name != endpoint.name)
            && !listeners.controllers.contains(&endpoint.name)
        {
            rules.push(Rule::new(
                "advertised.listeners",
                format!(
                    "advertised.listeners listener names must be equal to or a subset of the ones defined in \
                     listeners, but {} is not one of them",
                    endpoint.name
                ),
                format!(
                    "add {}://:{} to listeners, or advertise another listener",
                    endpoint.name, endpoint.port
                ),
            ));
        }
    }
}

fn inter_broker_is_advertised(config: &BrokerConfig, rules: &mut Vec<Rule>) {
    let listeners = &config.listeners;
    let Some(name) = &listeners.inter_broker else { return };
    if listeners.protocol(name).is_some()
        && listeners.advertised.iter().all(|endpoint| endpoint.name != *name)
    {
        let options: Vec<&str> = listeners.advertised.iter().map(|endpoint| endpoint.name.as_str()).collect();
        rules.push(Rule::new(
            "inter.broker.listener.name",
            format!(
                "inter.broker.listener.name must be a listener name defined in advertised.listeners. The valid \
                 options based on currently configured listeners are {}",
                options.join(",")
            ),
            match options.first() {
                Some(option) => format!("set inter.broker.listener.name={option}"),
                None => format!("add {name}://:9092 to listeners"),
            },
        ));
    }
}
