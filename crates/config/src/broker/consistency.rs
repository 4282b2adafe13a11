//! Validates settings that depend on each other, with Kafka's rules and error messages.

use crate::{
    broker::BrokerConfig,
    rule::{MessagePrefix, RuleViolation},
    settings::Layers,
    unsupported,
};

mod groups;
mod listeners;

/// Appends every violated rule to `violations`.
pub(crate) fn check(config: &BrokerConfig, layers: &Layers, violations: &mut Vec<RuleViolation>) {
    not_empty(layers, violations);
    node_id(config, layers, violations);
    listeners::check(config, layers, violations);
    voters(config, layers, violations);
    auto_join(config, violations);
    cordoned(config, layers, violations);
    limits(config, layers, violations);
    groups::check(layers, violations);
    violations.extend(unsupported::violations(layers));
}

/// Checks that required settings are present, and that lists which need an entry are not empty.
fn not_empty(layers: &Layers, violations: &mut Vec<RuleViolation>) {
    let values = [
        ("process.roles", "[broker, controller]", "use broker,controller for a node that is both"),
        ("listeners", "any non-empty value", "remove the line to use the default (PLAINTEXT://:9092)"),
        (
            "advertised.listeners",
            "any non-empty value",
            "remove it, or name the addresses clients connect to",
        ),
        ("log.dirs", "any non-empty value", "name a directory"),
        ("log.dir", "any non-empty value", "name a directory"),
        ("controller.listener.names", "any non-empty value", "use CONTROLLER"),
        (
            "group.coordinator.rebalance.protocols",
            "[consumer, classic, share, streams]",
            "remove it to use the default (classic,consumer,streams)",
        ),
    ];
    for (key, valid, remedy) in values {
        if layers.explicit_text(key).is_some() && layers.list(key).is_empty() {
            let problem = format!("Configuration '{key}' must not be empty. Valid values include: {valid}");
            violations.push(RuleViolation::new(key, problem, remedy).with_prefix(MessagePrefix::None));
        }
    }
    let required = [
        ("process.roles", "set it to broker,controller for a node that is both"),
        ("node.id", "give every node of the cluster a unique id, for example node.id=1"),
        ("controller.listener.names", "set it to CONTROLLER and give listeners an entry of that name"),
    ];
    for (key, remedy) in required {
        if layers.explicit_text(key).is_none() {
            let problem = format!("Missing required configuration \"{key}\" which has no default value.");
            violations.push(RuleViolation::new(key, problem, remedy));
        }
    }
}

fn node_id(config: &BrokerConfig, layers: &Layers, violations: &mut Vec<RuleViolation>) {
    let broker_id = layers.number("broker.id");
    if broker_id >= 0 && layers.explicit_text("node.id").is_some() && broker_id != i64::from(config.node_id) {
        violations.push(RuleViolation::new(
            "broker.id",
            "`node.id` and `broker.id` must be set to the same value. `broker.id` is deprecated, please use `node.id` \
             instead.",
            "remove broker.id",
        ));
    }
}

/// Checks that the quorum's voters fit this node's id and roles.
fn voters(config: &BrokerConfig, layers: &Layers, violations: &mut Vec<RuleViolation>) {
    const KEY: &str = "controller.quorum.voters";
    let quorum = &config.quorum;
    let ids: Vec<String> = quorum.voters.iter().map(|voter| voter.id.to_string()).collect();
    let is_voter = quorum.voters.iter().any(|voter| voter.id == config.node_id);
    let id = config.node_id;
    let voter_ids = ids.join(",");
    // A missing node id is reported by `not_empty` alone.
    let has_node_id = layers.explicit_text("node.id").is_some();
    if config.is_controller && has_node_id && !ids.is_empty() && !is_voter {
        violations.push(RuleViolation::new(
            KEY,
            format!(
                "If process.roles contains the 'controller' role, the node id {id} must be included in the set of \
                 voters {KEY}=Set({voter_ids})"
            ),
            format!("add {id}@host:port, the address of this process's controller listener"),
        ));
    }
    if config.is_broker && !config.is_controller && is_voter {
        violations.push(RuleViolation::new(
            KEY,
            format!(
                "If process.roles contains just the 'broker' role, the node id {id} must not be included in the set \
                 of voters {KEY}=Set({voter_ids})"
            ),
            "give this broker another node.id, or set process.roles=broker,controller",
        ));
    }
    // A combined broker and controller needs no voters, because it then forms a quorum on its own.
    if config.is_broker && !config.is_controller && ids.is_empty() && quorum.bootstrap_servers.is_empty() {
        violations.push(RuleViolation::new(
            KEY,
            "If using process.roles, either controller.quorum.bootstrap.servers must contain the set of bootstrap \
             controllers or controller.quorum.voters must contain a parseable set of controllers.",
            "set controller.quorum.bootstrap.servers=host:port of a controller",
        ));
    }
}

fn auto_join(config: &BrokerConfig, violations: &mut Vec<RuleViolation>) {
    if config.quorum.auto_join && !config.is_controller {
        violations.push(RuleViolation::new(
            "controller.quorum.auto.join.enable",
            "controller.quorum.auto.join.enable is only supported when process.roles contains the 'controller' role.",
            "remove it, because only controllers join the quorum",
        ));
    }
}

fn cordoned(config: &BrokerConfig, layers: &Layers, violations: &mut Vec<RuleViolation>) {
    const KEY: &str = "cordoned.log.dirs";
    let named = layers.list(KEY);
    let dirs = &config.dirs.log_dirs;
    let missing: Vec<&str> = named.iter().filter(|dir| !dirs.contains(dir)).map(String::as_str).collect();
    let problem = if named.iter().any(|dir| dir == "*") {
        let problem = "When cordoned.log.dirs is set to *, it must not contain other values";
        (named.len() > 1).then(|| problem.to_owned())
    } else {
        (!missing.is_empty()).then(|| {
            format!(
                "All entries in cordoned.log.dirs must be present in log.dirs or log.dir. Missing entries : {}",
                missing.join(", ")
            )
        })
    };
    violations.extend(
        problem.map(|problem| RuleViolation::new(KEY, problem, "name directories of log.dirs, or * for all")),
    );
}

/// Checks sizes, counts and timeouts, most of which must not exceed a related setting.
fn limits(config: &BrokerConfig, layers: &Layers, violations: &mut Vec<RuleViolation>) {
    let mut must = |holds: bool, key: &'static str, problem: &str, remedy: &str| {
        if !holds {
            violations.push(RuleViolation::new(key, problem, remedy));
        }
    };
    let retention = ["log.retention.ms", "log.retention.minutes", "log.retention.hours"]
        .into_iter()
        .find_map(|key| Some((key, layers.maybe_number(key)?)));
    let (key, value) = retention.expect("log.retention.hours has a default");
    must(
        value != 0,
        key,
        "log.retention.ms must be unlimited (-1) or, greater than or equal to 1",
        "use -1 (unlimited), or at least 1",
    );
    let roll = layers.maybe_number("log.roll.ms");
    must(
        roll.is_none_or(|ms| ms >= 1),
        "log.roll.ms",
        "log.roll.ms must be greater than or equal to 1",
        "use 1 or more",
    );
    let queued = config.sockets.queued_max_request_bytes;
    must(
        queued.is_none_or(|bytes| bytes >= i64::from(config.sockets.request_max_bytes)),
        "queued.max.request.bytes",
        "queued.max.request.bytes must be larger or equal to socket.request.max.bytes",
        "use -1 to let the broker choose, or lower socket.request.max.bytes",
    );
    let connections = &config.connections;
    must(
        connections.max_connections_per_ip > 0 || !connections.max_connections_per_ip_overrides.is_empty(),
        "max.connections.per.ip",
        "max.connections.per.ip can be set to zero only if max.connections.per.ip.overrides property is set.",
        "use 1 or more, or set max.connections.per.ip.overrides",
    );
    let idle = connections.connections_max_idle_ms;
    let delay = layers.number("connection.failed.authentication.delay.ms");
    must(
        idle < 0 || delay < idle,
        "connections.max.idle.ms",
        &format!(
            "connection.failed.authentication.delay.ms={delay} should always be less than connections.max.idle.ms={idle} \
             to prevent failed authentication responses from timing out"
        ),
        "raise connections.max.idle.ms, or set it to -1 to keep idle connections open",
    );
    let wait = layers.number("replica.fetch.wait.max.ms");
    must(
        layers.number("replica.socket.timeout.ms") >= wait,
        "replica.fetch.wait.max.ms",
        "replica.socket.timeout.ms should always be at least replica.fetch.wait.max.ms to prevent unnecessary socket \
         timeouts",
        "lower replica.fetch.wait.max.ms, or raise replica.socket.timeout.ms",
    );
    must(
        wait <= config.replica_lag_time_max_ms,
        "replica.lag.time.max.ms",
        "replica.fetch.wait.max.ms should always be less than or equal to replica.lag.time.max.ms to prevent frequent \
         changes in ISR",
        "raise replica.lag.time.max.ms, or lower replica.fetch.wait.max.ms",
    );
}
