//! Converts the names of OpenTelemetry to those of Prometheus.

use std::collections::BTreeMap;

use ottla_metrics::Labels;

use crate::otlp::KeyValue;

/// The labels that the broker adds to each metric.
pub(crate) const OWN: [&str; 2] = ["client_instance_id", "client_id"];

/// Prefix of the metrics of Kafka's clients.
const KAFKA: &str = "org.apache.kafka.";

/// Converts the name of a metric, for example to `org_apache_kafka_consumer_connection_creation_total`.
///
/// Names outside Kafka's namespace get the prefix `client_`, so that no client can imitate a metric of the
/// broker.
pub(crate) fn metric(name: &str, is_counter: bool) -> String {
    let mut converted = if name.starts_with(KAFKA) { String::new() } else { "client_".to_owned() };
    converted.extend(name.chars().map(valid));
    if is_counter && !converted.ends_with("_total") {
        converted.push_str("_total");
    }
    converted
}

/// Converts attributes to labels. Omits those in [`OWN`], and keeps only the last of several with the same
/// name.
pub(crate) fn labels(attributes: &[KeyValue]) -> Labels {
    let named: BTreeMap<_, _> = attributes.iter().map(|one| (label(&one.key), one)).collect();
    let others = named.iter().filter(|(name, _)| !OWN.contains(&name.as_str()));
    others.fold(Labels::default(), |all, (name, attribute)| all.with(name, attribute.text()))
}

/// Converts the name of a label. Prometheus reserves names that begin with two underscores.
fn label(name: &str) -> String {
    let name: String = name.chars().map(valid).collect();
    let name = name.trim_start_matches('_');
    if name.starts_with(|first: char| first.is_ascii_alphabetic()) {
        name.to_owned()
    } else {
        format!("key_{name}")
    }
}

fn valid(c: char) -> char {
    if c.is_ascii_alphanumeric() { c } else { '_' }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_names_of_metrics() {
        for (name, is_counter, converted) in [
            (
                "org.apache.kafka.consumer.connection.creation.total",
                true,
                "org_apache_kafka_consumer_connection_creation_total",
            ),
            (
                "org.apache.kafka.producer.record.queue.time.avg",
                false,
                "org_apache_kafka_producer_record_queue_time_avg",
            ),
            ("kafka_brokers", false, "client_kafka_brokers"),
            ("9 é\n", true, "client_9____total"),
        ] {
            assert_eq!(metric(name, is_counter), converted);
        }
    }

    #[test]
    fn converts_attributes_to_labels() {
        let attributes = [("topic", "a"), ("to.pic", "b"), ("to-pic", "c"), ("client_id", "x"), ("__1", "d")]
            .map(|(key, value)| KeyValue::new(key, value));
        let expected = Labels::new(&[("key_1", &"d"), ("to_pic", &"c"), ("topic", &"a")]);
        assert_eq!(labels(&attributes), expected);
    }
}
