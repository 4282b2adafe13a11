//! Finds the subscriptions of a client, and computes their id.

use std::sync::Arc;

use ottla_config::{ClientProperty, Subscription};
use ottla_metadata::{ConfigValues, Configs, ResourceType};
use ottla_types::show_id;
use uuid::Uuid;

/// Push interval of clients without a subscription, in milliseconds.
const DEFAULT_INTERVAL_MS: i32 = 300_000;
/// Stands for all metrics.
const ALL: &str = "*";

/// The client of a request, with the properties that subscriptions can name.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    /// The client id, if the request has one.
    pub id: Option<&'a str>,
    /// Name and version of the client's software.
    pub software: (&'a str, &'a str),
    /// IP address of the client.
    pub address: &'a str,
    /// Port of the client.
    pub port: u16,
}

/// The metrics that a client must push.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSubscription {
    /// Prefixes of metrics, in Kafka's order. `*` means all metrics. The client pushes nothing if there are
    /// none.
    pub metrics: Vec<Arc<str>>,
    /// Time between two pushes.
    pub interval_ms: i32,
    /// Id of the subscriptions. It changes with their values.
    pub id: i32,
}

/// All subscriptions.
#[derive(Default)]
pub(crate) struct Subscriptions {
    /// The configuration at the last request.
    seen: Arc<Configs>,
    values: Vec<(Arc<str>, Arc<ConfigValues>)>,
    /// Subscriptions with their metrics. Invalid ones are left out.
    valid: Vec<(Subscription, Vec<Arc<str>>)>,
    version: u64,
}

impl Subscriptions {
    /// Updates the subscriptions if the configuration has changed. Returns their version, which grows with
    /// each change.
    pub(crate) fn refresh(&mut self, configs: &Arc<Configs>) -> u64 {
        if Arc::ptr_eq(&self.seen, configs) {
            return self.version;
        }
        self.seen = Arc::clone(configs);
        let own = configs.iter().filter(|(resource, _)| resource.kind == ResourceType::CLIENT_METRICS);
        let values: Vec<_> =
            own.map(|(resource, values)| (Arc::clone(&resource.name), Arc::clone(values))).collect();
        if values != self.values {
            let valid = values.iter().filter_map(|(_, values)| Subscription::read(values));
            let with_names = valid.map(|one| {
                let metrics = one.metrics.iter().map(|name| name.as_str().into()).collect();
                (one, metrics)
            });
            self.valid = with_names.collect();
            self.values = values;
            self.version += 1;
        }
        self.version
    }

    /// Returns the metrics that a client must push.
    pub(crate) fn for_client(&self, instance: Uuid, client: &Client<'_>) -> ClientSubscription {
        let instance_id = show_id(instance);
        let port = client.port.to_string();
        let value = |property| match property {
            ClientProperty::InstanceId => Some(instance_id.as_str()),
            ClientProperty::ClientId => client.id,
            ClientProperty::SoftwareName => Some(client.software.0),
            ClientProperty::SoftwareVersion => Some(client.software.1),
            ClientProperty::SourceAddress => Some(client.address),
            ClientProperty::SourcePort => Some(port.as_str()),
        };
        let matching = self.valid.iter().filter(|(subscription, _)| {
            let mut conditions = subscription.conditions.iter();
            conditions
                .all(|condition| value(condition.property).is_some_and(|value| condition.matches(value)))
        });
        let mut metrics = Vec::<Arc<str>>::new();
        let mut interval_ms = DEFAULT_INTERVAL_MS;
        for (subscription, names) in matching {
            interval_ms = interval_ms.min(subscription.interval_ms);
            for name in names {
                if !metrics.contains(name) {
                    metrics.push(Arc::clone(name));
                }
            }
        }
        match metrics.iter().position(|name| **name == *ALL) {
            Some(all) => metrics = vec![metrics.swap_remove(all)],
            None => sort_as_java(&mut metrics),
        }
        let id = subscription_id(&metrics, interval_ms, instance);
        ClientSubscription { metrics, interval_ms, id }
    }
}

/// Computes the id of a client's subscriptions as Kafka does, so that a client can move between Kafka and
/// Ottla brokers.
fn subscription_id(metrics: &[Arc<str>], interval_ms: i32, instance: Uuid) -> i32 {
    let text = format!("[{}]{interval_ms}", metrics.join(", "));
    let (high, low) = instance.as_u64_pair();
    let mixed = high ^ low;
    (crc32c::crc32c(text.as_bytes()) ^ (mixed >> 32) as u32 ^ mixed as u32) as i32
}

/// Sorts the strings into the iteration order of a Java `HashSet` to which they were added. The subscription
/// id depends on this order.
fn sort_as_java(texts: &mut [Arc<str>]) {
    // The hash table has at least 16 buckets, and doubles when it is more than three quarters full.
    let mut buckets = 16;
    while texts.len() * 4 > buckets * 3 {
        buckets *= 2;
    }
    texts.sort_by_key(|text| {
        let hash =
            text.encode_utf16().fold(0_u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
        (hash ^ (hash >> 16)) as usize & (buckets - 1)
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorts_like_a_hash_set_of_java() {
        // Java 17 printed these orders.
        let mut texts: Vec<Arc<str>> =
            ["org.apache.kafka.producer.", "org.apache.kafka.consumer.", "a", "b", "zz"]
                .map(Arc::from)
                .to_vec();
        sort_as_java(&mut texts);
        assert_eq!(texts.join(" "), "org.apache.kafka.producer. zz a org.apache.kafka.consumer. b");
        let mut texts: Vec<Arc<str>> = (0..20).map(|n| format!("metric.{}", n * 7919).into()).collect();
        sort_as_java(&mut texts);
        assert_eq!(texts[..3].join(" "), "metric.23757 metric.95028 metric.39595");
    }
}
