//! Checks whether a running broker can apply new dynamic configs (KIP-226), with Kafka's error messages. The
//! broker makes this check before it forwards the change to the controller.

use crate::{
    broker::BrokerConfig,
    key::Scope,
    outdated,
    overrides::{BrokerResource, Overrides},
    placeholders::dynamic,
    rule::{MessagePrefix, RuleViolation},
    settings::Layers,
    table,
    validate::{tiering, validate_broker_overrides},
    value::Value,
};

/// Sizes of thread pools. One change may at most double or halve a size.
const THREADS: &[&str] = &[
    "background.threads",
    "num.io.threads",
    "num.network.threads",
    "num.recovery.threads.per.data.dir",
    "num.replica.fetchers",
    "remote.log.manager.copier.thread.pool.size",
    "remote.log.manager.expiration.thread.pool.size",
    "remote.log.manager.follower.thread.pool.size",
    "remote.log.reader.threads",
];
const CLEANER: &str = "log.cleaner.threads";
const NETWORK: &str = "num.network.threads";

/// Checks the complete new configs of a broker resource (`new_configs`) against this broker's current
/// configuration. Kafka responds with INVALID_REQUEST if they are refused.
///
/// # Errors
/// Kafka's message for the first violated rule.
pub fn validate_broker_change(
    current: &Layers,
    new_configs: &Overrides,
    resource: BrokerResource,
) -> Result<(), String> {
    let (before, other) = match resource {
        BrokerResource::One => (&current.broker, &current.cluster),
        BrokerResource::Default => (&current.cluster, &current.broker),
    };
    dynamic::check(&current.static_config.providers, before, new_configs, other)?;
    validate_broker_overrides(&outdated::to_check(Scope::Broker, before, new_configs), resource)?;
    let next = match resource {
        BrokerResource::One => {
            Layers::new(current.static_config.clone(), current.cluster.clone(), new_configs.clone())
        }
        BrokerResource::Default => {
            Layers::new(current.static_config.clone(), new_configs.clone(), current.broker.clone())
        }
    };
    check_startup_rules(current, &next)?;
    let refused = thread_count_problem(current, &next)
        .or_else(|| listener_threads_problem(current, new_configs))
        .or_else(|| tiering::check_changed_defaults(&next).err())
        .or_else(|| reporters_problem(current, &next))
        .or_else(|| protocols_problem(current, &next))
        .or_else(|| mechanisms_problem(current, &next));
    refused.map_or(Ok(()), |problem| {
        Err(format!(
            "Invalid value org.apache.kafka.common.config.ConfigException: {problem} for configuration Invalid dynamic \
             configuration"
        ))
    })
}

/// Refuses values with which a broker would not start. Ignores rules that the current values already violate.
fn check_startup_rules(current: &Layers, next: &Layers) -> Result<(), String> {
    let violations_of = |layers: &Layers| BrokerConfig::resolve(layers).err().unwrap_or_default();
    let before = violations_of(current);
    let new: Option<RuleViolation> = violations_of(next).into_iter().find(|rule| !before.contains(rule));
    let failed = |problem: String| Err(format!("requirement failed: {problem}"));
    match new {
        // Kafka detects these errors in different code, which adds no prefix to their messages.
        Some(rule) if rule.key == "max.connections.per.ip.overrides" || rule.key.starts_with("group.") => {
            Err(rule.problem)
        }
        Some(RuleViolation { key, problem, prefix, .. }) => match prefix {
            MessagePrefix::Requirement => failed(problem),
            MessagePrefix::Listeners => Err(format!(
                "Error creating broker listeners from '[{}]': {problem}",
                next.list(key).join(", ")
            )),
            MessagePrefix::None => Err(problem),
        },
        None => cleaner_buffer_problem(next).map_or(Ok(()), failed),
    }
}

/// Refuses a deduplication buffer that leaves each cleaner thread 1 MiB or less.
fn cleaner_buffer_problem(next: &Layers) -> Option<String> {
    let key = "log.cleaner.dedupe.buffer.size";
    // A size that the memory budget has chosen must not block changes of other keys.
    if next.derived_value(key).is_some() {
        return None;
    }
    let each = next.number(key).checked_div(next.number(CLEANER))?;
    let problem = "log.cleaner.dedupe.buffer.size must be at least 1MB per cleaner thread.";
    (each <= 1 << 20).then(|| problem.to_owned())
}

/// Refuses a change that resizes a thread pool by more than a factor of two.
fn thread_count_problem(current: &Layers, next: &Layers) -> Option<String> {
    let pools = THREADS.iter().find_map(|key| pool_size_problem(key, current.number(key), next.number(key)));
    pools.or_else(|| cleaner_threads_problem(current.number(CLEANER), next.number(CLEANER)))
}

fn pool_size_problem(key: &str, old: i64, new: i64) -> Option<String> {
    let problem = if new < old / 2 {
        format!("value should be at least half the current value {old}")
    } else if new > old * 2 {
        format!("value should not be greater than double the current value {old}")
    } else {
        return None;
    };
    Some(format!("Dynamic thread count update validation failed for {key}={new}, {problem}"))
}

fn cleaner_threads_problem(old: i64, new: i64) -> Option<String> {
    if new < 1 && new != old {
        return Some("Log cleaner threads should be at least 1".into());
    }
    let problem = if new < old / 2 {
        "reduced to less than half"
    } else if new > old * 2 {
        "increased to more than double"
    } else {
        return None;
    };
    Some(format!("Log cleaner threads cannot be {problem} the current value {old}"))
}

/// Checks the network threads of single listeners (`listener.name.<name>.num.network.threads`).
fn listener_threads_problem(current: &Layers, new_configs: &Overrides) -> Option<String> {
    let key = table::find_broker(NETWORK)?;
    let own = new_configs.iter().filter(|(name, _)| table::listener_base(name) == Some(NETWORK));
    own.filter_map(|(name, text)| {
        let number = |text: &str| match Value::parse(key, text) {
            Ok(Value::Number(number)) => Some(number),
            _ => None,
        };
        let old = current.explicit_text(name).and_then(number).unwrap_or_else(|| current.number(NETWORK));
        pool_size_problem(NETWORK, old, number(text)?)
    })
    .next()
}

/// Refuses new metrics reporters, because their Java classes cannot be loaded.
fn reporters_problem(current: &Layers, next: &Layers) -> Option<String> {
    const KEY: &str = "metric.reporters";
    let known = current.list(KEY);
    let is_new =
        |class: &String| !known.contains(class) && class != "org.apache.kafka.common.metrics.JmxReporter";
    next.list(KEY).iter().any(is_new).then(|| {
        format!(
            "Validation of dynamic config update of Set({KEY}) failed with class class \
             kafka.server.DynamicMetricsReporters"
        )
    })
}

/// Refuses a new security protocol for an open listener.
fn protocols_problem(current: &Layers, next: &Layers) -> Option<String> {
    let current = BrokerConfig::resolve(current).ok()?;
    let next = BrokerConfig::resolve(next).ok()?;
    let changed = next.listeners.listeners.iter().find(|listener| {
        current
            .listeners
            .protocol(&listener.endpoint.name)
            .is_some_and(|protocol| protocol != listener.protocol)
    })?;
    let name = &changed.endpoint.name;
    Some(format!("Security protocol cannot be updated for existing listener ListenerName({name})"))
}

/// Refuses values with which a listener could not offer an enabled SASL mechanism. That is only a warning at
/// startup, but in a running broker it would lock out the clients of that mechanism.
fn mechanisms_problem(current: &Layers, next: &Layers) -> Option<String> {
    let unavailable = |layers| Some(BrokerConfig::resolve(layers).ok()?.sasl.unavailable);
    let before = unavailable(current)?;
    unavailable(next)?.into_iter().find(|problem| !before.contains(problem))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Origin, Settings};

    fn overrides(pairs: &[(&str, &str)]) -> Overrides {
        pairs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect()
    }

    /// Returns the layers of a broker that was started with five I/O threads and has these dynamic configs.
    fn running(cluster: &[(&str, &str)], broker: &[(&str, &str)]) -> Layers {
        let mut fixed = Settings::default();
        for (key, value) in [
            ("process.roles", "broker,controller"),
            ("node.id", "1"),
            ("controller.listener.names", "CONTROLLER"),
            ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
            ("log.dirs", "/a,/b"),
            ("num.io.threads", "5"),
        ] {
            fixed.set(key, value, Origin::Argument);
        }
        Layers::new(fixed.into(), overrides(cluster), overrides(broker))
    }

    fn one(current: &Layers, key: &str, value: &str) -> Result<(), String> {
        validate_broker_change(current, &overrides(&[(key, value)]), BrokerResource::One)
    }

    fn all(current: &Layers, key: &str, value: &str) -> Result<(), String> {
        validate_broker_change(current, &overrides(&[(key, value)]), BrokerResource::Default)
    }

    #[test]
    fn limits_change_of_thread_pools_to_half_and_double() {
        let key = "num.io.threads";
        let current = running(&[], &[]);
        let fits: Vec<i64> = (1..20).filter(|count| one(&current, key, &count.to_string()).is_ok()).collect();
        assert_eq!(fits, (2..=10).collect::<Vec<_>>(), "five threads may become two to ten");
        // The limits are relative to the current dynamic value, and also apply when that value is removed.
        let current = running(&[], &[(key, "10")]);
        assert!(one(&current, key, "20").is_ok() && one(&current, key, "4").is_err());
        assert!(validate_broker_change(&current, &overrides(&[]), BrokerResource::One).is_ok());
        let current = running(&[], &[(key, "20")]);
        assert!(validate_broker_change(&current, &overrides(&[]), BrokerResource::One).is_err());
        // A cluster-wide default has no effect on a broker that overrides it.
        assert!(all(&current, key, "1000").is_ok() && all(&running(&[], &[]), key, "1000").is_err());
    }

    #[test]
    fn ignores_rules_that_were_broken_before() {
        let current = running(&[("log.roll.ms", "0")], &[]);
        assert!(one(&current, "log.segment.bytes", "2000000").is_ok());
        let message = "requirement failed: log.roll.ms must be greater than or equal to 1";
        assert_eq!(one(&running(&[], &[]), "log.roll.ms", "0"), Err(message.into()));
    }

    #[test]
    fn checks_rules_between_keys() {
        let current = running(&[], &[]);
        for (key, value, why) in [
            ("log.local.retention.ms", "999999999999", "Value must not be more than log.retention.ms"),
            (
                "log.local.retention.ms",
                "-1",
                "Value must not be -1 as log.retention.ms value is set as 604800000.",
            ),
            ("log.remote.copy.lag.ms", "999999999999", "Value must not exceed log.local.retention.ms"),
            (
                "listener.security.protocol.map",
                "PLAINTEXT:SSL,CONTROLLER:PLAINTEXT",
                "cannot be updated for existing",
            ),
            ("listener.security.protocol.map", "x", "Unable to parse x in listener.security.protocol.map"),
            (
                "listeners",
                "A://:70000",
                "from '[A://:70000]': Unable to parse A://:70000 to a broker endpoint",
            ),
            ("listeners", "CONTROLLER://:9093", "at least one broker advertised listener. Perhaps all"),
            ("cordoned.log.dirs", "/a,/c", "Missing entries : /c"),
            ("cordoned.log.dirs", "/a,*", "must not contain other values"),
            ("log.cleaner.threads", "0", "at least 1"),
            (
                "listener.name.plaintext.num.network.threads",
                "7",
                "num.network.threads=7, value should not be greater",
            ),
        ] {
            let refused = one(&current, key, value).expect_err(key);
            assert!(refused.contains(why), "{key}={value}: {refused}");
        }
        for (key, value) in [
            ("cordoned.log.dirs", "/b"),
            ("cordoned.log.dirs", "*"),
            ("log.local.retention.bytes", "-1"),
            ("log.cleaner.threads", "2"),
            ("listener.name.plaintext.num.partitions", "5"),
        ] {
            assert_eq!(one(&current, key, value), Ok(()), "{key}={value}");
        }
    }
}
