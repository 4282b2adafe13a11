//! Requests by API (Kafka's `RequestMetrics`), and connections by listener.

use std::sync::Arc;

use ottla_metrics::{
    AuthCounts, Counter, FetchSessionCounts, Histogram, Labels, MetricsWriter, QUANTILES, RequestLatencies,
    RequestMetrics, SoftwareCounts,
};
use ottla_net::Admission;
use ottla_types::ErrorCode;

type TimeOf = fn(&RequestLatencies) -> &Histogram;

/// Request latencies: the suffix of the metric's name, its help text, and the histogram.
const TIMES: [(&str, &str, TimeOf); 3] = [
    ("totaltimems", "Milliseconds from the arrival of a request to its response", |times| &times.total),
    ("localtimems", "Milliseconds in the handler of a request", |times| &times.local),
    ("remotetimems", "Milliseconds of waiting for records, disks or other brokers", |times| &times.remote),
];

type CounterOf = fn(&AuthCounts) -> &Counter;

/// Authentication counters: the suffix of the metric's name, its help text, and the counter.
const AUTH_COUNTERS: [(&str, &str, CounterOf); 5] = [
    ("successful_authentication_total", "Authenticated clients", |it| &it.first.successful),
    ("failed_authentication_total", "Failed SASL and TLS handshakes", |it| &it.first.failed),
    ("successful_reauthentication_total", "Reauthentications", |it| &it.reauthentications.successful),
    ("failed_reauthentication_total", "Failed reauthentications", |it| &it.reauthentications.failed),
    ("expired_connections_killed_count", "Connections that outlived their session", |it| &it.expired),
];

/// Requests that Kafka lets wait in a "purgatory", for records or for other replicas.
const WAITING: [&str; 3] = ["Produce", "Fetch", "DeleteRecords"];

pub(crate) fn write(text: &mut MetricsWriter, requests: &RequestMetrics) {
    let used = requests.used();
    let mut family =
        text.counter("kafka_network_requestmetrics_requests_total", "Requests by API and version");
    for (name, api) in &used {
        for (version, count) in api.versions() {
            family.sample(&Labels::new(&[("request", name), ("version", &version)]), count);
        }
    }
    let help = "Error codes in responses by API. NONE is success";
    let mut family = text.counter("kafka_network_requestmetrics_errors_total", help);
    for (request, api) in &used {
        for (code, count) in api.errors() {
            let labels = Labels::new(&[("request", request), ("error", &ErrorCode(code).name())]);
            family.sample(&labels, count);
        }
    }
    let help = "Milliseconds that responses have told clients to wait";
    let mut family = text.gauge("kafka_network_requestmetrics_throttletimems", help);
    for (request, api) in &used {
        for ((quantile, _), ms) in QUANTILES.into_iter().zip(api.throttle_times()) {
            family.sample(&Labels::new(&[("request", request), ("quantile", &quantile)]), ms);
        }
    }
    for (kind, help, time) in TIMES {
        let name = format!("kafka_network_requestmetrics_{kind}");
        let mut family = text.gauge(&name, help);
        for (request, api) in &used {
            let Some(values) = api.times().and_then(|times| time(times).quantiles()) else { continue };
            for ((quantile, _), micros) in QUANTILES.into_iter().zip(values) {
                let labels = Labels::new(&[("request", request), ("quantile", &quantile)]);
                family.sample(&labels, micros as f64 / 1000.0);
            }
        }
        let counts = used.iter().map(|(request, api)| (request, api.versions().map(|it| it.1).sum::<u64>()));
        text.counter(&format!("{name}_count"), "Requests by API").by("request", counts);
    }
}

pub(crate) fn write_connections<'a>(
    text: &mut MetricsWriter,
    admissions: impl Iterator<Item = &'a Arc<Admission>>,
) {
    let mut listeners: Vec<_> = admissions.flat_map(|admission| admission.connections()).collect();
    listeners.sort_by(|a, b| a.0.cmp(&b.0));
    // Kafka has a series per network thread. Here, all listeners share one pool of threads, with number 0.
    let labels = |listener: &Arc<str>| Labels::new(&[("listener", listener), ("networkProcessor", &0)]);
    let all = || listeners.iter().map(|(listener, count)| (labels(listener), count));
    let prefix = "kafka_server_socket_server_metrics";
    text.gauge(&format!("{prefix}_connection_count"), "Open connections by listener")
        .samples(all().map(|(labels, count)| (labels, count.open)));
    text.counter(&format!("{prefix}_connection_creation_total"), "Accepted connections by listener")
        .samples(all().map(|(labels, count)| (labels, count.accepted)));
    for (kind, help, counter) in AUTH_COUNTERS {
        text.counter(&format!("{prefix}_{kind}"), help)
            .samples(all().map(|(labels, count)| (labels, counter(&count.auth_counts).get())));
    }
    let expired: u64 = listeners.iter().map(|(_, count)| count.auth_counts.expired.get()).sum();
    let name = "kafka_network_socketserver_expiredconnectionskilledcount";
    text.gauge(name, "Connections that outlived their session, on all listeners").value(expired);
}

/// Writes the number of requests with a version that this node does not serve.
pub(crate) fn write_unsupported(text: &mut MetricsWriter, requests: u64) {
    let help = "Requests whose connection was closed, because their version is not served";
    text.counter("ottla_unsupported_version_requests_total", help).value(requests);
}

/// Writes the connection counts of clients that have reported their software name and version.
pub(crate) fn write_software(text: &mut MetricsWriter, software: &SoftwareCounts) {
    let name = "kafka_server_socket_server_metrics_connections_software";
    let mut family = text.gauge(name, "Open connections by the software of the client");
    for ((listener, software), count) in software.connections() {
        let labels = Labels::new(&[
            ("clientSoftwareName", &software.name),
            ("clientSoftwareVersion", &software.version),
            ("listener", &listener),
            ("networkProcessor", &0),
        ]);
        family.sample(&labels, count);
    }
}

/// Writes the number of delayed requests, which Kafka keeps in "purgatories".
pub(crate) fn write_waiting(text: &mut MetricsWriter, requests: &RequestMetrics) {
    let waiting = WAITING.map(|name| (name, requests.api(name).waiting()));
    for name in ["purgatorysize", "numdelayedoperations"] {
        let name = format!("kafka_server_delayedoperationpurgatory_{name}");
        text.gauge(&name, "Delayed requests").by("delayedOperation", waiting);
    }
}

pub(crate) fn write_sessions(text: &mut MetricsWriter, counts: &FetchSessionCounts) {
    let prefix = "kafka_server_fetchsessioncache";
    text.gauge(&format!("{prefix}_numincrementalfetchsessions"), "Fetch sessions")
        .value(counts.sessions.get());
    text.gauge(&format!("{prefix}_numincrementalfetchpartitionscached"), "Partitions of all fetch sessions")
        .value(counts.partitions.get());
    let name = format!("{prefix}_incrementalfetchsessionevictions_total");
    text.counter(&name, "Fetch sessions evicted by other sessions").value(counts.evictions.get());
}
