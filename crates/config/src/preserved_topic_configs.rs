//! Preserves the effective configuration of topics across a backup and restore.
//!
//! A topic inherits most of its configs from the broker's `server.properties`. If the new cluster has
//! different defaults, such as a shorter retention, it could delete the records of a restored topic.
//! Inherited values that would change are therefore turned into overrides on the topic.

use std::collections::BTreeMap;

use crate::{Layers, Overrides, Scope, Value, outdated, table, topic::effective};

/// Values by key.
pub type Values = BTreeMap<String, String>;

/// Returns the values that topics inherit from a broker, by topic key.
pub fn inherited(layers: &Layers) -> Values {
    let mut values = Values::new();
    for key in table::of(Scope::Topic).filter(|key| key.broker_key.is_some()) {
        if let Some(value) = effective(key, &Overrides::new(), layers) {
            values.insert(key.name.to_owned(), value.to_string());
        }
    }
    values
}

/// Returns the overrides that make a topic behave as before on a broker with `layers`: its `own` overrides,
/// plus those `inherited` values for which this broker has a different default. All of them are valid for
/// creating a topic.
pub fn topic_configs(own: &Values, inherited: &Values, layers: &Layers) -> Values {
    let usable = |(name, text): (&String, &String)| {
        let value = outdated::topic_value(table::find(Scope::Topic, name)?, text)?;
        Some((name.clone(), value.to_string()))
    };
    let mut configs: Values = own.iter().filter_map(usable).collect();
    for (name, text) in inherited {
        let Some(key) = table::find(Scope::Topic, name) else { continue };
        let present = effective(key, &Overrides::new(), layers);
        if Value::parse(key, text).is_ok_and(|earlier| Some(earlier) != present) {
            configs.entry(name.clone()).or_insert_with(|| text.clone());
        }
    }
    configs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Origin, Settings};

    #[test]
    fn pins_value_only_when_the_new_default_differs() {
        let mut settings = Settings::default();
        settings.set("log.retention.hours", "-1", Origin::Argument);
        settings.set("log.cleanup.policy", "compact,delete", Origin::Argument);
        settings.set("message.max.bytes", "5", Origin::Argument);
        let old = Layers::static_only(settings);
        let own = Values::from([("max.message.bytes".to_owned(), "7".to_owned())]);
        assert_eq!(topic_configs(&own, &inherited(&old), &old), own);

        let configs = topic_configs(&own, &inherited(&old), &Layers::static_only(Settings::default()));
        let lines: Vec<String> = configs.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(lines, ["cleanup.policy=compact,delete", "max.message.bytes=7", "retention.ms=-1"]);
    }

    #[test]
    fn returns_valid_values_when_the_topic_had_outdated_ones() {
        let own = [("message.format.version", "3.0"), ("segment.bytes", "20000")];
        let own = own.map(|(name, text)| (name.to_owned(), text.to_owned())).into();
        let configs = topic_configs(&own, &Values::new(), &Layers::static_only(Settings::default()));
        assert_eq!(configs, Values::from([("segment.bytes".to_owned(), "1048576".to_owned())]));
    }
}
