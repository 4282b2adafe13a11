//! Typed client metrics subscriptions (KIP-714).

use crate::{key::Scope, overrides::Overrides, pattern::Pattern, table, value::Value};

/// A property of clients that `match` can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientProperty {
    /// `client_instance_id`: the id of the client's process, in base64.
    InstanceId,
    /// `client_id`
    ClientId,
    /// `client_software_name`, from ApiVersions.
    SoftwareName,
    /// `client_software_version`, from ApiVersions.
    SoftwareVersion,
    /// `client_source_address`: the IP address.
    SourceAddress,
    /// `client_source_port`
    SourcePort,
}

/// One entry of a subscription's `match` list, such as `client_id=billing-.*`.
#[derive(Clone, Debug)]
pub struct ClientCondition {
    /// The property.
    pub property: ClientProperty,
    pattern: Pattern,
}

/// A client metrics subscription.
#[derive(Clone, Debug)]
pub struct Subscription {
    /// `metrics`: prefixes of the metrics to push. `*` means all metrics.
    pub metrics: Vec<String>,
    /// `interval.ms`: time between two pushes.
    pub interval_ms: i32,
    /// `match`: the conditions that a client must meet, at most one per property.
    pub conditions: Vec<ClientCondition>,
}

impl ClientCondition {
    /// Parses a condition. Returns `None` if the property is unknown or the pattern is invalid.
    ///
    /// Patterns have RE2's syntax. Unlike Java's, it has no lookaround and no backreferences.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        // Java's `split` drops empty parts at the end.
        let (property, pattern) = text.trim_end_matches('=').split_once('=')?;
        let property = match property.trim() {
            "client_instance_id" => ClientProperty::InstanceId,
            "client_id" => ClientProperty::ClientId,
            "client_software_name" => ClientProperty::SoftwareName,
            "client_software_version" => ClientProperty::SoftwareVersion,
            "client_source_address" => ClientProperty::SourceAddress,
            "client_source_port" => ClientProperty::SourcePort,
            _ => return None,
        };
        if pattern.contains('=') {
            return None;
        }
        let pattern = Pattern::new(pattern.trim())?;
        Some(Self { property, pattern })
    }

    /// True if the pattern matches the whole value.
    #[must_use]
    pub fn matches(&self, value: &str) -> bool {
        self.pattern.matches(value)
    }
}

impl Subscription {
    /// Reads the configs of a subscription. Returns `None` if one of them is invalid. Ottla's controller
    /// refuses such values, but a Kafka controller may have stored them, because it accepts more patterns.
    #[must_use]
    pub fn read(values: &Overrides) -> Option<Self> {
        let value = |name| {
            let key = table::find(Scope::ClientMetrics, name).expect("the table has all keys");
            let text = values.get(name).map(|text| &**text).or(key.default_text());
            Value::parse(key, text.unwrap_or_default()).ok()
        };
        let (Value::List(metrics), Value::Number(interval), Value::List(patterns)) =
            (value("metrics")?, value("interval.ms")?, value("match")?)
        else {
            return None;
        };
        let mut conditions: Vec<ClientCondition> = Vec::new();
        for pattern in patterns {
            let condition = ClientCondition::parse(&pattern)?;
            // If a property occurs several times, the last condition wins.
            conditions.retain(|known| known.property != condition.property);
            conditions.push(condition);
        }
        Some(Self { metrics, interval_ms: i32::try_from(interval).ok()?, conditions })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_conditions_as_kafka_does() {
        for (text, value, matches) in [
            ("client_id=billing-.*", "billing-7", true),
            ("client_id=billing-.*", "my-billing-7", false),
            (" client_software_version = 4\\.[0-9]+ ", "4.10", true),
            ("client_source_port=1|12", "123", false),
            ("client_id=a==", "a", true),
        ] {
            let condition = ClientCondition::parse(text).expect(text);
            assert_eq!(condition.matches(value), matches, "{text} with {value}");
        }
        for invalid in
            ["", "client_id", "client_id=", "id=a", "client_id=a=b", "client_id=(", "client_id=a)(b"]
        {
            assert!(ClientCondition::parse(invalid).is_none(), "{invalid}");
        }
    }

    #[test]
    fn reads_subscription_with_defaults() {
        let values = |values: &[(&str, &str)]| {
            values.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect::<Overrides>()
        };
        let read = Subscription::read(&values(&[("metrics", "a., b.")])).expect("valid");
        assert_eq!((read.metrics, read.interval_ms), (vec!["a.".to_owned(), "b.".to_owned()], 300_000));
        assert!(read.conditions.is_empty());
        let read = Subscription::read(&values(&[("match", "client_id=a,client_id=b")])).expect("valid");
        assert!(read.conditions.len() == 1 && read.conditions[0].matches("b"));
        assert!(Subscription::read(&values(&[("match", "client_id=(?=a)")])).is_none());
    }
}
