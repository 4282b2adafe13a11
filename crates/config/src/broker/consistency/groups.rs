//! Validates the settings of consumer, Streams and share groups.

use crate::{
    groups::{PROTOCOLS, limit_key, serves},
    key::{Key, Scope},
    rule::RuleViolation,
    settings::Layers,
    table,
    value::has_duplicates,
};

pub(super) fn check(layers: &Layers, violations: &mut Vec<RuleViolation>) {
    if !serves(layers, "classic") && !layers.list(PROTOCOLS).is_empty() {
        violations.push(RuleViolation::new(
            PROTOCOLS,
            "Disabling the 'classic' protocol is not supported.",
            "add classic",
        ));
    }
    for kind in ["consumer", "share", "streams"] {
        for name in ["heartbeat.interval.ms", "session.timeout.ms", "assignment.interval.ms"] {
            violations.extend(limits(layers, kind, name));
        }
        let heartbeat = key(kind, "heartbeat.interval.ms").name;
        let session = key(kind, "session.timeout.ms").name;
        if layers.number(heartbeat) >= layers.number(session) {
            let problem = format!("{heartbeat} must be less than {session}");
            violations.push(RuleViolation::new(
                heartbeat,
                problem,
                "use at most a third of the session timeout",
            ));
        }
    }
    for name in ["num.standby.replicas", "task.offset.interval.ms", "num.warmup.replicas"] {
        violations.extend(limits(layers, "streams", name));
    }
    let tags = key("streams", "rack.aware.assignment.tags");
    if layers.explicit_text(tags.name).is_some_and(|text| has_duplicates(tags, text)) {
        let problem = format!("{} must not contain duplicate tag keys.", tags.name);
        violations.push(RuleViolation::new(tags.name, problem, "name each tag once"));
    }
    deliveries(layers, violations);
}

/// Checks the limits on record delivery in share groups. As in Kafka, the message names the setting that must
/// be larger first.
fn deliveries(layers: &Layers, violations: &mut Vec<RuleViolation>) {
    let mut at_least = |high: &str, low: &str| {
        let high = key("share", high).name;
        let low = key("share", low).name;
        if layers.number(high) < layers.number(low) {
            violations.push(out_of_order(layers, high, "greater", low));
        }
    };
    for name in ["delivery.count.limit", "partition.max.record.locks", "record.lock.duration.ms"] {
        at_least(&format!("max.{name}"), name);
        at_least(name, &format!("min.{name}"));
    }
    at_least("max.share.sessions", "max.size");
}

/// Returns the error that `key` must be `than` (`greater` or `less`) than or equal to `limit`.
fn out_of_order(layers: &Layers, key: &'static str, than: &str, limit: &str) -> RuleViolation {
    let remedy = format!("change one of them: they are {} and {}", layers.number(key), layers.number(limit));
    RuleViolation::new(key, format!("{key} must be {than} than or equal to {limit}"), remedy)
}

/// Returns the broker key `group.<kind>.<name>`, which must exist.
fn key(kind: &str, name: &str) -> &'static Key {
    table::find(Scope::Broker, &format!("group.{kind}.{name}")).expect("a broker key")
}

/// Checks that the minimum of a setting does not exceed its maximum, and that the broker's value is between
/// them.
fn limits(layers: &Layers, kind: &str, name: &str) -> Option<RuleViolation> {
    let value = key(kind, name).name;
    let min = limit_key(kind, "min", name);
    let max = limit_key(kind, "max", name);
    let broken = |key: &'static str, than: &str, limit: &str| out_of_order(layers, key, than, limit);
    let is_less = |low: &str, high: &str| layers.number(low) < layers.number(high);
    match (min, max) {
        (Some(min), Some(max)) if is_less(max, min) => Some(broken(max, "greater", min)),
        (Some(min), _) if is_less(value, min) => Some(broken(value, "greater", min)),
        (_, Some(max)) if is_less(max, value) => Some(broken(value, "less", max)),
        _ => None,
    }
}
