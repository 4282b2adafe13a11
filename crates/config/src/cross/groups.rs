//! Checks the keys of consumer groups and Streams groups.

use crate::{
    groups::{CONSUMER_ASSIGNORS, PROTOCOLS, STREAMS_ASSIGNORS, assignor, limit_key, serves},
    key::{Key, Scope},
    refused::foreign_class,
    rule::Rule,
    settings::Layers,
    table,
    value::has_duplicates,
};

pub(super) fn check(layers: &Layers, rules: &mut Vec<Rule>) {
    if !serves(layers, "classic") && !layers.list(PROTOCOLS).is_empty() {
        rules.push(Rule::new(PROTOCOLS, "Disabling the 'classic' protocol is not supported.", "add classic"));
    }
    for kind in ["consumer", "streams"] {
        for name in ["heartbeat.interval.ms", "session.timeout.ms", "assignment.interval.ms"] {
            rules.extend(limits(layers, kind, name));
        }
        let (heartbeat, session) =
            (key(kind, "heartbeat.interval.ms").name, key(kind, "session.timeout.ms").name);
        if layers.number(heartbeat) >= layers.number(session) {
            let problem = format!("{heartbeat} must be less than {session}");
            rules.push(Rule::new(heartbeat, problem, "use at most a third of the session timeout"));
        }
    }
    for name in ["num.standby.replicas", "task.offset.interval.ms", "num.warmup.replicas"] {
        rules.extend(limits(layers, "streams", name));
    }
    let tags = key("streams", "rack.aware.assignment.tags");
    if layers.set_text(tags.name).is_some_and(|text| has_duplicates(tags, text)) {
        let problem = format!("{} must not contain duplicate tag keys.", tags.name);
        rules.push(Rule::new(tags.name, problem, "name each tag once"));
    }
    assignors(layers, CONSUMER_ASSIGNORS, rules);
    assignors(layers, STREAMS_ASSIGNORS, rules);
}

fn key(kind: &str, name: &str) -> &'static Key {
    table::find(Scope::Broker, &format!("group.{kind}.{name}")).expect("a broker key")
}

/// Checks that the limits of a setting are in order, and that the broker's value is between them.
fn limits(layers: &Layers, kind: &str, name: &str) -> Option<Rule> {
    let value = key(kind, name).name;
    let (min, max) = (limit_key(kind, "min", name), limit_key(kind, "max", name));
    let broken = |key: &'static str, than: &str, limit: &str| {
        let remedy =
            format!("change one of them: they are {} and {}", layers.number(key), layers.number(limit));
        Rule::new(key, format!("{key} must be {than} than or equal to {limit}"), remedy)
    };
    let is_less = |low: &str, high: &str| layers.number(low) < layers.number(high);
    match (min, max) {
        (Some(min), Some(max)) if is_less(max, min) => Some(broken(max, "greater", min)),
        (Some(min), _) if is_less(value, min) => Some(broken(value, "greater", min)),
        (_, Some(max)) if is_less(max, value) => Some(broken(value, "less", max)),
        _ => None,
    }
}

/// Refuses assignors that are not Kafka's own. Ignoring one would move partitions against its rules.
fn assignors(layers: &Layers, key: &'static str, rules: &mut Vec<Rule>) {
    let mut names = Vec::new();
    for text in layers.list(key) {
        match assignor(key, &text) {
            Some(name) if names.contains(&name) => {
                let problem =
                    format!("Assignor name '{name}' is already registered by another configured assignor");
                rules.push(Rule::new(key, problem, "name each assignor once"));
            }
            Some(name) => names.push(name),
            None => {
                let own = table::find(Scope::Broker, key).and_then(Key::default_text).unwrap_or_default();
                rules.push(foreign_class(key, &text, format!("name only Kafka's own assignors: {own}")));
            }
        }
    }
}
