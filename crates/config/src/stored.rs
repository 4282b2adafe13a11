//! Dynamic values that another version has stored, and that this version would refuse.
//!
//! Keys get removed, and their limits change. Such a value stays in the metadata, for the way back. It must
//! not block changes of other keys (KAFKA-19851).

use crate::{
    key::{Key, Range, Scope},
    overrides::{BrokerResource, Overrides, misplaced},
    state, table,
    value::{Value, java_trim},
};

/// Returns the meaning of a topic's stored value. `None` if the topic inherits its value instead.
///
/// A number below the minimum counts as the minimum, which is nearer to its purpose than the default. The
/// signs must match, because negative numbers mean "no limit".
pub fn topic_value(key: &Key, text: &str) -> Option<Value> {
    Value::parse(key, text).ok().or_else(|| {
        let Range::AtLeast(least) = key.range else { return None };
        let number: i64 = java_trim(text).parse().ok()?;
        (number < least && number.is_negative() == least.is_negative()).then_some(Value::Number(least))
    })
}

/// Returns the values of a broker resource that have an effect. As in Kafka, the next layer replaces others.
#[must_use]
pub fn usable_by_broker(mut values: Overrides, resource: BrokerResource) -> Overrides {
    values.retain(|name, text| !state::is_key(name) && broker_problem(name, text, resource).is_none());
    values
}

/// Returns the reason why brokers ignore a stored value. The reason does not quote the value.
pub fn broker_problem(name: &str, text: &str, resource: BrokerResource) -> Option<&'static str> {
    let key = table::find_broker(name)?;
    if misplaced(name, key, resource).is_some() {
        return Some("it is ignored, because the key cannot be set there");
    }
    Value::parse(key, text).is_err().then_some("it is ignored, because it is invalid")
}

/// Returns the effect of a stored value of a topic, if this version would refuse the value.
pub fn topic_problem(name: &str, text: &str) -> Option<String> {
    if state::is_key(name) {
        return None;
    }
    let Some(key) = table::find(Scope::Topic, name) else {
        return Some(format!("it is ignored ({})", table::removed(name).unwrap_or("the key is unknown")));
    };
    Value::parse(key, text).err()?;
    Some(match topic_value(key, text) {
        Some(least) => format!("it counts as the minimum, {least}"),
        None => "it is ignored, because it is invalid".to_owned(),
    })
}

/// Returns the values to check when a resource changes from `before` to `after`.
///
/// Valid old values are among them, because some values limit each other. For brokers, the layers have these.
pub fn to_check(scope: Scope, before: &Overrides, after: &Overrides) -> Overrides {
    let mut values = after.clone();
    values.retain(|name, text| {
        let is_valid = || table::find(scope, name).is_some_and(|key| Value::parse(key, text).is_ok());
        before.get(name) != Some(&*text) || (scope != Scope::Broker && is_valid())
    });
    values
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{BrokerConfig, Layers, Origin, Settings};

    fn values(pairs: &[(&str, &str)]) -> Overrides {
        pairs.iter().map(|(name, text)| ((*name).into(), (*text).into())).collect()
    }

    #[test]
    fn uses_minimum_only_when_the_sign_is_the_same() {
        let own =
            values(&[("segment.bytes", "20000"), ("retention.ms", "-5"), ("delete.retention.ms", "-1")]);
        let topic = BrokerConfig::default().topic(&own);
        assert_eq!(topic.segment_bytes, 1 << 20);
        assert_eq!(topic.retention_ms, -1);
        assert_eq!(topic.delete_retention_ms, 86_400_000);
    }

    #[test]
    fn uses_the_file_when_a_dynamic_value_is_unusable() {
        let mut file = Settings::default();
        file.set("log.retention.hours", "-1", Origin::Argument);
        let cluster = values(&[("log.retention.ms", "long"), ("cordoned.log.dirs", "*")]);
        let layers = Layers::new(file.into(), cluster, values(&[("num.partitions", "7")]));
        assert_eq!(layers.number("log.retention.hours"), -1);
        assert_eq!(layers.number("num.partitions"), 1);
        assert_eq!(layers.set_text("cordoned.log.dirs"), None);
    }

    #[test]
    fn keeps_configuration_when_only_unusable_values_come() {
        let config = Arc::new(BrokerConfig::default());
        let next = config.reconfigure(&values(&[("log.segment.bytes", "14")]), &Overrides::new());
        assert!(Arc::ptr_eq(&config, &next));
    }
}
