//! Conversations of clients with the broker, and hostile pushes.

use ottla_metadata::{Image, MetadataEntry};
use ottla_metrics::Labels;
use proptest::prelude::*;

use super::*;
use crate::otlp::{
    Gauge, KeyValue, Metric as Sent, MetricsData, NumberDataPoint, Resource, ResourceMetrics, ScopeMetrics,
    Sum,
};

const CLIENT: Client<'_> =
    Client { id: Some("billing"), software: ("librdkafka", "2.5.0"), address: "10.0.0.7", port: 4711 };

/// A broker with client metrics subscriptions.
struct Setting {
    telemetry: Arc<Telemetry>,
    image: Image,
}

impl Setting {
    fn new(max_bytes: usize) -> Self {
        let mut last = 0;
        let random = move || {
            last += 1;
            last
        };
        Self { telemetry: Telemetry::new(max_bytes, Box::new(random)), image: Image::new() }
    }

    /// Sets a value of a subscription.
    fn set(&mut self, subscription: &'static str, name: &'static str, value: &'static str) {
        self.image.apply(&MetadataEntry::at_level(
            ottla_codec::persisted::metadata::ConfigRecord {
                resource_type: 16,
                resource_name: subscription.into(),
                name: name.into(),
                value: Some(value.into()),
                ..Default::default()
            },
            33,
        ));
    }

    fn subscribe(&self, id: Uuid, now: i64) -> Result<(Uuid, ClientSubscription), ErrorCode> {
        self.telemetry.subscribe(id, &CLIENT, &self.image.configs, Millis(now))
    }

    fn push(&self, id: Uuid, push: Push<'_>, now: i64) -> Result<(), ErrorCode> {
        self.telemetry.push(id, &CLIENT, &push, &self.image.configs, Millis(now))
    }

    /// Returns name, labels and value of all samples of the only client.
    fn samples(&self, now: i64) -> Vec<(String, Labels, f64)> {
        let clients = self.telemetry.clients(Millis(now));
        let metrics = clients.iter().flat_map(|client| &client.metrics);
        metrics
            .flat_map(|(name, metric)| metric.samples().map(|(l, v)| (name.clone(), l.clone(), v)))
            .collect()
    }
}

fn empty(subscription_id: i32) -> Push<'static> {
    Push { subscription_id, terminating: false, compression: 0, metrics: &[] }
}

/// Encodes metrics. A metric with a temporality is a sum.
fn encode(metrics: &[(&str, &str, f64, Option<i32>)]) -> Vec<u8> {
    let metrics = metrics.iter().map(|(name, topic, value, temporality)| {
        let attributes = vec![KeyValue::new("topic", topic)];
        let data_points = vec![NumberDataPoint { attributes, as_double: Some(*value), as_int: None }];
        let (gauge, sum) = match temporality {
            None => (Some(Gauge { data_points }), None),
            Some(kind) => {
                (None, Some(Sum { data_points, aggregation_temporality: *kind, is_monotonic: true }))
            }
        };
        Sent { name: (*name).to_owned(), gauge, sum }
    });
    let resource = Some(Resource { attributes: vec![KeyValue::new("group_id", "g")] });
    let scope_metrics = vec![ScopeMetrics { metrics: metrics.collect() }];
    MetricsData { resource_metrics: vec![ResourceMetrics { resource, scope_metrics }] }.encode_to_vec()
}

#[test]
fn joins_matching_subscriptions() {
    let mut setting = Setting::new(1000);
    let (id, wanted) = setting.subscribe(Uuid::nil(), 0).expect("accepted");
    assert!(wanted.metrics.is_empty() && wanted.interval_ms == 300_000 && !id.is_nil());
    setting.set("one", "metrics", "a,b");
    setting.set("one", "interval.ms", "5000");
    setting.set("two", "metrics", "b,c");
    setting.set("two", "match", "client_id=bill.*,client_source_port=4711,client_software_name=librdkafka");
    setting.set("other", "metrics", "d");
    setting.set("other", "match", "client_id=ill");
    // The subscriptions have changed, so the client may ask at once.
    let (same, wanted) = setting.subscribe(id, 1).expect("accepted");
    assert_eq!((same, wanted.interval_ms), (id, 5000));
    assert_eq!(wanted.metrics.join(" "), "a b c");
    setting.set("three", "metrics", "*");
    assert_eq!(setting.subscribe(id, 2).expect("accepted").1.metrics.join(" "), "*");
}

#[test]
fn accepts_one_request_per_interval() {
    let mut setting = Setting::new(1000);
    setting.set("one", "interval.ms", "5000");
    let (id, wanted) = setting.subscribe(Uuid::nil(), 0).expect("accepted");
    let push = empty(wanted.id);
    assert_eq!(setting.subscribe(id, 4999).err(), Some(ErrorCode::THROTTLING_QUOTA_EXCEEDED));
    assert_eq!(setting.push(id, push, 10), Ok(()), "the first push may come early");
    assert_eq!(setting.push(id, push, 5009), Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED));
    assert_eq!(setting.push(id, push, 5010), Ok(()));
    assert_eq!(
        setting.push(id, Push { terminating: true, ..push }, 5011),
        Ok(()),
        "the last push may come early"
    );
    assert_eq!(setting.push(id, push, 50_000), Err(ErrorCode::INVALID_REQUEST));
    setting.telemetry.disconnected(id);
    assert_eq!(setting.push(id, push, 50_001), Ok(()), "the client has connected again");
    assert_eq!(setting.push(Uuid::nil(), push, 0), Err(ErrorCode::INVALID_REQUEST));
}

#[test]
fn lets_client_ask_at_once_when_subscription_is_unknown() {
    let setting = Setting::new(10);
    let (id, wanted) = setting.subscribe(Uuid::nil(), 0).expect("accepted");
    assert_eq!(setting.push(id, empty(wanted.id ^ 1), 1), Err(ErrorCode::UNKNOWN_SUBSCRIPTION_ID));
    assert_eq!(
        setting.telemetry.counts(Millis(1)),
        TelemetryCounts { instances: 1, unknown_subscriptions: 1 }
    );
    assert!(setting.subscribe(id, 2).is_ok());
    assert!(setting.subscribe(id, 3).is_err());
    let later = 300_001;
    let odd = Push { compression: 5, ..empty(wanted.id) };
    assert_eq!(setting.push(id, odd, later), Err(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE));
    let large = Push { metrics: &[0; 11], ..empty(wanted.id) };
    assert_eq!(setting.push(id, large, 2 * later), Err(ErrorCode::TELEMETRY_TOO_LARGE));
    let malformed = Push { metrics: &[0; 10], ..empty(wanted.id) };
    assert_eq!(setting.push(id, malformed, 3 * later), Err(ErrorCode::INVALID_RECORD));
    assert_eq!(setting.telemetry.counts(Millis(9 * later)).instances, 0, "the client has expired");
}

#[test]
fn adds_up_changes_and_replaces_values() {
    let setting = Setting::new(1000);
    let (id, wanted) = setting.subscribe(Uuid::nil(), 0).expect("accepted");
    let sent = [
        ("org.apache.kafka.a", "t", 5.0, None),
        ("org.apache.kafka.b", "t", 5.0, Some(otlp::DELTA)),
        ("org.apache.kafka.c.total", "t", 5.0, Some(2)),
    ];
    let later = sent.map(|(name, topic, _, kind)| (name, topic, 2.0, kind));
    for (metrics, codec, now) in [(sent, Codec::Zstd, 0), (later, Codec::Lz4, 300_000)] {
        let metrics = ottla_records::compression::compress(codec, None, &encode(&metrics));
        let push = Push { metrics: &metrics, compression: codec.code() as i8, ..empty(wanted.id) };
        assert_eq!(setting.push(id, push, now), Ok(()));
    }
    let topic = Labels::new(&[("topic", &"t")]);
    let expected = [("a", 2.0), ("b_total", 7.0), ("c_total", 2.0)];
    let expected = expected.map(|(name, value)| (format!("org_apache_kafka_{name}"), topic.clone(), value));
    assert_eq!(setting.samples(300_000), expected);
    let clients = setting.telemetry.clients(Millis(300_000));
    let about = [
        ("client_software_name", "librdkafka"),
        ("client_software_version", "2.5.0"),
        ("client_source_address", "10.0.0.7"),
        ("group_id", "g"),
    ];
    let about = about.into_iter().fold(Labels::default(), |all, (name, value)| all.with(name, value));
    assert_eq!(clients[0].attributes, about);
    assert!(setting.samples(1_200_001).is_empty(), "the metrics have expired");
}

#[test]
fn removes_samples_that_clients_no_longer_push() {
    let setting = Setting::new(1000);
    let (id, wanted) = setting.subscribe(Uuid::nil(), 0).expect("accepted");
    for (topic, now, left) in [("old", 0, 1), ("new", 1, 2), ("new", 2, 2), ("new", 3, 1)] {
        let metrics = encode(&[("a", topic, 1.0, None)]);
        setting.push(id, Push { metrics: &metrics, ..empty(wanted.id) }, now * 300_000).expect("accepted");
        assert_eq!(setting.samples(now * 300_000).len(), left);
    }
}

#[test]
fn limits_metrics_of_one_client() {
    let setting = Setting::new(1 << 30);
    let (id, wanted) = setting.subscribe(Uuid::nil(), 0).expect("accepted");
    let topics: Vec<String> = (0..20_000).map(|n| n.to_string()).collect();
    let metrics: Vec<_> = topics.iter().map(|topic| ("a", topic.as_str(), 1.0, None)).collect();
    let metrics = encode(&metrics);
    setting.push(id, Push { metrics: &metrics, ..empty(wanted.id) }, 0).expect("accepted");
    assert!((1000..6000).contains(&setting.samples(0).len()));
}

#[test]
fn limits_size_of_page_when_client_id_is_long() {
    let setting = Setting::new(1 << 30);
    let (id, wanted) = setting.subscribe(Uuid::nil(), 0).expect("accepted");
    let topics: Vec<String> = (0..5000).map(|n| n.to_string()).collect();
    let metrics: Vec<_> = topics.iter().map(|topic| ("a", topic.as_str(), 1.0, None)).collect();
    let metrics = encode(&metrics);
    let push = Push { metrics: &metrics, ..empty(wanted.id) };
    setting.push(id, push, 0).expect("accepted");
    let long = "x".repeat(30_000);
    let client = Client { id: Some(&long), ..CLIENT };
    setting.telemetry.push(id, &client, &push, &setting.image.configs, Millis(300_000)).expect("accepted");
    // The page repeats the client id for each sample.
    assert!((1..35).contains(&setting.samples(300_000).len()));
}

#[test]
fn ignores_metrics_with_long_names() {
    let setting = Setting::new(1 << 20);
    let (id, wanted) = setting.subscribe(Uuid::nil(), 0).expect("accepted");
    let [long, longest] = [257, 256].map(|len| "a".repeat(len));
    let metrics = encode(&[(&long, "t", 1.0, None), (&longest, "t", 1.0, None)]);
    setting.push(id, Push { metrics: &metrics, ..empty(wanted.id) }, 0).expect("accepted");
    let names: Vec<_> = setting.samples(0).into_iter().map(|(name, ..)| name).collect();
    assert_eq!(names, [format!("client_{longest}")]);
}

proptest! {
    #[test]
    fn survives_arbitrary_pushes(metrics in proptest::collection::vec(any::<u8>(), 0..200), compression: i8) {
        let setting = Setting::new(100);
        let (id, wanted) = setting.subscribe(Uuid::nil(), 0).expect("accepted");
        let _ = setting.push(id, Push { metrics: &metrics, compression, ..empty(wanted.id) }, 0);
        setting.samples(0);
    }
}
