//! Handles dynamic configs that another version has stored but that this version would refuse.
//!
//! Between versions, keys are removed and their valid ranges change. An outdated value stays in the metadata
//! so that a rollback remains possible, but it must not block changes to other keys (KAFKA-19851).

use crate::{
    key::{Key, Range, Scope},
    overrides::{BrokerResource, Overrides, misplaced},
    state, table,
    value::{Value, java_trim},
};

/// Returns the effective value of a topic's stored config, or `None` if it is unusable and the topic inherits
/// the broker's default instead.
///
/// A number below the minimum is raised to the minimum, which is closer to the operator's intent than the
/// default. This is only done if both have the same sign, because negative numbers mean "no limit".
pub fn topic_value(key: &Key, text: &str) -> Option<Value> {
    Value::parse(key, text).ok().or_else(|| {
        let Range::AtLeast(least) = key.range else { return None };
        let number: i64 = java_trim(text).parse().ok()?;
        (number < least && number.is_negative() == least.is_negative()).then_some(Value::Number(least))
    })
}

/// Returns the configs of a broker resource that take effect. As in Kafka, the others are dropped, so that
/// the next lower layer applies.
#[must_use]
pub fn usable_by_broker(mut values: Overrides, resource: BrokerResource) -> Overrides {
    values.retain(|name, text| !state::is_key(name) && broker_problem(name, text, resource).is_none());
    values
}

/// Returns the reason why brokers ignore a stored value. The reason does not quote the value.
pub fn broker_problem(name: &str, text: &str, resource: BrokerResource) -> Option<&'static str> {
    let key = table::find_broker(name)?;
    if misplaced(name, key, resource).is_some() {
        return Some("it is ignored, because it cannot be set dynamically at this level");
    }
    Value::parse(key, text).is_err().then_some("it is ignored, because it is invalid")
}

/// If this version would refuse a topic's stored value, returns a description of how it is treated instead.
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

/// Returns the values to validate when a resource changes from `before` to `after`.
///
/// These are the changed values, plus the unchanged ones that are valid, because some values constrain each
/// other. For brokers, the unchanged values are left out, because `validate_broker_change` checks those
/// constraints on the broker's merged configuration.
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
        assert_eq!(layers.explicit_text("cordoned.log.dirs"), None);
    }

    #[test]
    fn keeps_configuration_when_only_unusable_values_come() {
        let config = Arc::new(BrokerConfig::default());
        let next = config.reconfigure(&values(&[("log.segment.bytes", "14")]), &Overrides::new());
        assert!(Arc::ptr_eq(&config, &next));
    }
}
