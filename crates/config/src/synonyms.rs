//! Config synonyms: keys for the same setting in different units, and the broker keys that provide the
//! defaults of topic keys.

use crate::{key::Scope, table};

/// Returns a broker key followed by its lower-precedence synonyms, in order of precedence.
///
/// As in Kafka, higher-precedence synonyms are left out: `log.retention.ms` is not a synonym of
/// `log.retention.hours`.
pub fn of_broker_key(name: &str) -> Vec<&str> {
    match name {
        "log.roll.ms" => vec![name, "log.roll.hours"],
        "log.roll.jitter.ms" => vec![name, "log.roll.jitter.hours"],
        "log.flush.interval.ms" => vec![name, "log.flush.scheduler.interval.ms"],
        "log.retention.ms" => vec![name, "log.retention.minutes", "log.retention.hours"],
        "log.retention.minutes" => vec![name, "log.retention.hours"],
        name => match table::listener_base(name) {
            Some(base) => vec![name, base],
            None => vec![name],
        },
    }
}

/// Returns the broker key that sets the default of a topic key. `None` if only topics have the key.
pub fn of_topic_key(name: &str) -> Option<&'static str> {
    table::find(Scope::Topic, name)?.broker_key
}

/// Returns the milliseconds per unit of a broker key. The unit is the last part of the name.
pub(crate) fn unit_ms(name: &str) -> i64 {
    match name.rsplit('.').next() {
        Some("hours") => 3_600_000,
        Some("minutes") => 60_000,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_topic_keys_to_keys_of_same_type() {
        for key in table::of(Scope::Topic) {
            if let Some(broker) = of_topic_key(key.name) {
                let broker = table::find(Scope::Broker, broker).expect(broker);
                assert_eq!(broker.kind, key.kind, "{}", key.name);
                assert!(
                    broker.default_text().is_none_or(|text| Some(text) == key.default_text()),
                    "{}",
                    key.name
                );
            }
        }
    }

    #[test]
    fn returns_only_synonyms_of_lower_rank() {
        assert_eq!(of_broker_key("log.retention.minutes"), ["log.retention.minutes", "log.retention.hours"]);
        assert_eq!(of_broker_key("log.retention.hours"), ["log.retention.hours"]);
        assert_eq!(of_broker_key("log.flush.scheduler.interval.ms"), ["log.flush.scheduler.interval.ms"]);
        let prefixed = "listener.name.a.plain.sasl.jaas.config";
        assert_eq!(of_broker_key(prefixed), [prefixed, "sasl.jaas.config"]);
    }
}
