//! Keeps the latest metrics of each client.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    sync::Arc,
};

use ottla_metrics::Labels;
use ottla_types::{Millis, show_id};
use uuid::Uuid;

use crate::{
    lru::LruMap,
    names,
    otlp::{DELTA, KeyValue, MetricsData, NumberDataPoint},
    subscriptions::Client,
};

/// Maximum size in bytes of one client's metrics, both in memory and on the metrics page. Further metrics of
/// the client are ignored.
const MAX_CLIENT: usize = 1 << 20;
/// Maximum size in bytes of all clients' metrics, both in memory and on the metrics page. Beyond it, the
/// least recently active client is evicted.
const MAX_TOTAL: usize = 64 << 20;
/// Estimated memory in bytes of a client, a metric or a sample, not counting its strings.
const OVERHEAD: usize = 100;
/// Shortest time in milliseconds until the metrics of an idle client expire. It is at least three push
/// intervals.
const EXPIRY_MS: i64 = 60_000;
/// Time in milliseconds until the metrics of a terminated client expire. It is long enough for Prometheus to
/// scrape them at least once.
const LAST_EXPIRY_MS: i64 = 120_000;
/// Maximum number of resource attributes with which a client can describe itself. Further ones are ignored.
const MAX_ATTRIBUTES: usize = 32;
/// Maximum length of a metric's name in bytes. Metrics with longer names are ignored.
const MAX_NAME: usize = 256;
/// A sample is removed after it has been missing from this many pushes.
const MISSED: u64 = 3;

/// The metrics of all clients.
#[derive(Default)]
pub(crate) struct MetricsStore {
    clients: LruMap<Arc<ClientMetrics>>,
    bytes: usize,
}

/// The latest metrics of one client.
#[derive(Clone, Debug, Default)]
pub struct ClientMetrics {
    /// Labels of each sample: the client's instance id and its client id.
    pub labels: Labels,
    /// Further attributes of the client, such as its software, address, group and rack.
    pub attributes: Labels,
    /// Metrics by their names in Prometheus.
    pub metrics: BTreeMap<String, Metric>,
    /// Number of pushes.
    pushes: u64,
    bytes: usize,
    expires: Millis,
}

/// A metric of one client.
#[derive(Clone, Debug, Default)]
pub struct Metric {
    /// True if the metric only grows.
    pub is_counter: bool,
    samples: HashMap<Labels, Sample>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    value: f64,
    /// The last push with this sample.
    push: u64,
}

/// Returns the time at which the metrics of a push expire.
pub(crate) fn expiry(interval_ms: i32, terminating: bool, now: Millis) -> Millis {
    now.plus(if terminating { LAST_EXPIRY_MS } else { EXPIRY_MS.max(3 * i64::from(interval_ms)) })
}

impl MetricsStore {
    /// Adds a push to the metrics of a client.
    pub(crate) fn add(
        &mut self,
        id: Uuid,
        client: &Client<'_>,
        data: MetricsData,
        expires: Millis,
        now: Millis,
    ) {
        let existing = self.clients.remove(id);
        self.bytes -= existing.as_ref().map_or(0, |existing| existing.bytes);
        let existing = existing.filter(|existing| now <= existing.expires);
        let mut metrics = existing.map(Arc::unwrap_or_clone).unwrap_or_default();
        metrics.expires = expires;
        metrics.update(id, client, data);
        self.bytes += metrics.bytes;
        self.clients.insert(id, Arc::new(metrics));
        while self.bytes > MAX_TOTAL
            && let Some(idle) = self.clients.remove_oldest()
        {
            self.bytes -= idle.bytes;
        }
    }

    /// Removes expired metrics and returns the others.
    pub(crate) fn clients(&mut self, now: Millis) -> Vec<Arc<ClientMetrics>> {
        self.clients.retain(|client| now <= client.expires);
        self.bytes = self.clients.values().map(|client| client.bytes).sum();
        self.clients.values().cloned().collect()
    }
}

impl Metric {
    /// Returns the samples with their labels, without those of the client.
    pub fn samples(&self) -> impl Iterator<Item = (&Labels, f64)> {
        self.samples.iter().map(|(labels, sample)| (labels, sample.value))
    }
}

impl ClientMetrics {
    /// Merges a push into the client's metrics, and removes the samples that the last [`MISSED`] pushes
    /// lacked.
    fn update(&mut self, id: Uuid, client: &Client<'_>, data: MetricsData) {
        self.pushes += 1;
        let labels = Labels::default()
            .with(names::OWN[0], show_id(id))
            .with(names::OWN[1], client.id.unwrap_or_default());
        if self.labels != labels {
            // A different client id starts different time series. It can also be longer, which could make the
            // existing samples exceed the size limit.
            self.metrics.clear();
            self.labels = labels;
        }
        let resources = data.resource_metrics.iter().filter_map(|one| one.resource.as_ref());
        let attributes = resources.flat_map(|resource| &resource.attributes);
        self.attributes = about(client, attributes.take(MAX_ATTRIBUTES).cloned().collect());
        self.bytes = OVERHEAD + self.labels.text_len() + self.attributes.text_len() + self.metrics_bytes();
        let scopes = data.resource_metrics.into_iter().flat_map(|resource| resource.scope_metrics);
        let metrics = scopes.flat_map(|scope| scope.metrics);
        for metric in metrics.filter(|metric| metric.name.len() <= MAX_NAME) {
            let (points, is_counter, is_delta) = match (metric.gauge, metric.sum) {
                (Some(gauge), _) => (gauge.data_points, false, false),
                (None, Some(sum)) => {
                    (sum.data_points, sum.is_monotonic, sum.aggregation_temporality == DELTA)
                }
                (None, None) => continue,
            };
            self.record(names::metric(&metric.name, is_counter), is_counter, is_delta, &points);
        }
        let oldest = self.pushes.saturating_sub(MISSED);
        self.metrics.retain(|_, metric| {
            metric.samples.retain(|_, sample| sample.push > oldest);
            !metric.samples.is_empty()
        });
    }

    /// Records the values of a metric. Deltas are accumulated, because Prometheus needs totals.
    fn record(&mut self, name: String, is_counter: bool, is_delta: bool, points: &[NumberDataPoint]) {
        // A push can have hundreds of thousands of points, so the metric is looked up only once.
        let mut metric = self.metrics.remove(&name).unwrap_or_default();
        metric.is_counter = is_counter;
        for point in points {
            let labels = names::labels(&point.attributes);
            let bytes = self.sample_bytes(&name, &labels);
            let sample = match metric.samples.entry(labels) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(_) if self.bytes + bytes > MAX_CLIENT => continue,
                Entry::Vacant(new) => {
                    self.bytes += bytes;
                    new.insert(Sample::default())
                }
            };
            sample.value = if is_delta { sample.value + point.value() } else { point.value() };
            sample.push = self.pushes;
        }
        if !metric.samples.is_empty() {
            self.metrics.insert(name, metric);
        }
    }

    fn metrics_bytes(&self) -> usize {
        let samples = self
            .metrics
            .iter()
            .flat_map(|(name, metric)| metric.samples.keys().map(|labels| self.sample_bytes(name, labels)));
        samples.sum()
    }

    /// Returns the size of a sample. The page repeats the labels of the client for each sample.
    fn sample_bytes(&self, name: &str, labels: &Labels) -> usize {
        2 * OVERHEAD + name.len() + self.labels.text_len() + labels.text_len()
    }
}

/// Returns the attributes of a client as labels. Those that the broker knows override the ones that the
/// client has sent.
fn about(client: &Client<'_>, mut attributes: Vec<KeyValue>) -> Labels {
    let from_broker = [
        ("client_software_name", client.software.0),
        ("client_software_version", client.software.1),
        ("client_source_address", client.address),
    ];
    attributes.extend(from_broker.map(|(name, value)| KeyValue::new(name, value)));
    names::labels(&attributes)
}
