//! Metrics that clients have pushed (KIP-714).
//!
//! They are served on a separate page, so that a client can neither inflate nor corrupt the page with the
//! broker's metrics.

use std::{collections::BTreeMap, sync::Arc};

use ottla_client_metrics::{ClientMetrics, Metric, TelemetryCounts};
use ottla_metrics::{Labels, MetricsWriter};

/// Writes the page.
pub(crate) fn write(mut text: MetricsWriter, clients: &[Arc<ClientMetrics>]) {
    text.gauge("kafka_client_info", "Software, address and other attributes of a client")
        .samples(clients.iter().map(|client| (client.labels.and(&client.attributes), 1)));
    // The samples of one metric must be contiguous on the page, so they are first collected from all clients.
    let mut families = BTreeMap::<&str, Vec<(&Labels, &Metric)>>::new();
    for client in clients {
        for (name, metric) in &client.metrics {
            families.entry(name).or_default().push((&client.labels, metric));
        }
    }
    for (name, metrics) in families {
        let help = "Pushed by clients";
        let is_counter = metrics.iter().all(|(_, metric)| metric.is_counter);
        let mut family = if is_counter { text.counter(name, help) } else { text.gauge(name, help) };
        for (client, metric) in metrics {
            family.samples(metric.samples().map(|(labels, value)| (client.and(labels), value)));
        }
    }
    text.finish();
}

/// Writes the broker's own metrics about telemetry.
pub(crate) fn write_counts(text: &mut MetricsWriter, counts: TelemetryCounts) {
    let name = "kafka_server_client_metrics_instance_count";
    text.gauge(name, "Clients that ask for subscriptions or push metrics").value(counts.instances);
    let name = "kafka_server_client_metrics_unknown_subscription_request_count";
    text.counter(name, "Pushes with an outdated subscription id").value(counts.unknown_subscriptions);
}
