//! Metrics of tiered storage: uploads, remote reads, deletions, and their lag.

use ottla_metrics::MetricsWriter;
use ottla_tiered_manager::{Progress, Tiering, TieringMetrics};

use crate::Detail;

/// Kafka's names and the help texts, in the order of `TopicCounts::all`.
const COUNTERS: [(&str, &str); 10] = [
    ("remotefetchrequests", "Reads of remote records"),
    ("remotefetchbytes", "Bytes of remote reads"),
    ("remotefetcherrors", "Failed reads of remote records"),
    ("remotecopyrequests", "Attempts to upload a segment"),
    ("remotecopybytes", "Bytes of uploaded segments"),
    ("remotecopyerrors", "Failed attempts to upload a segment"),
    ("remotedeleterequests", "Attempts to delete a remote segment"),
    ("remotedeleteerrors", "Failed attempts to delete remote segments"),
    ("buildremotelogauxstaterequests", "Attempts of followers to start from the bucket"),
    ("buildremotelogauxstateerrors", "Failed attempts of followers to start from the bucket"),
];

/// Name, help text and value of a gauge.
type GaugeSpec = (&'static str, &'static str, fn(&Progress) -> u64);

/// The gauges of Kafka's `BrokerTopicMetrics`.
const KAFKA_GAUGES: &[GaugeSpec] = &[
    ("remotecopylagbytes", "Bytes of sealed segments that await upload", |of| of.copy_lag.bytes),
    ("remotecopylagsegments", "Sealed segments that await upload", |of| of.copy_lag.segments),
    ("remotedeletelagbytes", "Remote bytes that must be deleted", |of| of.delete_lag.bytes),
    ("remotedeletelagsegments", "Remote segments that must be deleted", |of| of.delete_lag.segments),
    ("remotelogsizebytes", "Bytes of remote segments", |of| of.remote.bytes),
    ("remotelogmetadatacount", "Remote segments", |of| of.remote.segments),
];

const OWN_GAUGES: &[GaugeSpec] = &[
    (
        "oldest_pending_record_age_seconds",
        "Time for which the oldest record has been waiting for its upload",
        |of| of.uncopied_ms.unsigned_abs() / 1000,
    ),
    ("upload_lag_seconds", "Time for which an upload has been continuously due", |of| {
        of.behind_ms.unsigned_abs() / 1000
    }),
];

/// Writes all metrics of tiered storage. Samples without a topic cover the whole broker.
pub(crate) fn write(text: &mut MetricsWriter, tiering: &Tiering, detail: Detail) {
    let counts = tiering.counts();
    let has_topics = detail >= Detail::Topic;
    let total = counts.total();
    let topics = if has_topics { counts.topics() } else { Default::default() };
    for (at, (name, help)) in COUNTERS.into_iter().enumerate() {
        let name = format!("kafka_server_brokertopicmetrics_{name}_total");
        let mut family = text.counter(&name, help);
        family.value(total.all()[at].get());
        family.by("topic", topics.iter().map(|(topic, counts)| (topic, counts.all()[at].get())));
    }
    let topics = tiering.progress();
    let total = topics.values().copied().fold(Progress::default(), Progress::combined_with);
    let topics = if has_topics { topics } else { Default::default() };
    for (prefix, gauges) in [("kafka_server_brokertopicmetrics", KAFKA_GAUGES), ("ottla_remote", OWN_GAUGES)]
    {
        for (name, help, value) in gauges {
            let name = format!("{prefix}_{name}");
            let mut family = text.gauge(&name, help);
            family.value(value(&total));
            family.by("topic", topics.iter().map(|(topic, progress)| (topic, value(progress))));
        }
    }
    write_reader(text, counts);
    let bucket = tiering.bucket();
    text.gauge("ottla_remote_upload_bytes", "Memory that uploads have reserved").value(bucket.upload_bytes());
    text.counter("ottla_remote_retried_writes_total", "Retried uploads of parts and objects")
        .value(bucket.repeated_writes());
}

fn write_reader(text: &mut MetricsWriter, counts: &TieringMetrics) {
    let queue = "kafka_log_remote_remotestoragethreadpool_remotelogreadertaskqueuesize";
    text.gauge(queue, "Queued downloads").value(counts.pending_reads.get());
    for (name, help, gauge) in [
        ("deleted_topics", "Deleted topics in their grace period", &counts.deleted_topics),
        ("orphaned_topics", "Missing or untiered topics with objects", &counts.orphaned_topics),
        ("pending_leaders", "Leaders yet to compare their log with the bucket", &counts.pending_leaders),
        ("missing_segments", "Needed segments that the bucket lacks", &counts.missing_segments),
        ("running_reads", "Downloads in progress", &counts.running_reads),
        ("not_owner", "1 if this cluster does not own the bucket", &counts.not_owner),
        (
            "deletions_suspended",
            "1 if deletions are suspended because of a cloned disk or rolled-back metadata",
            &counts.deletions_suspended,
        ),
        (
            "unverified_partitions",
            "Replicas that cannot verify their remote segments",
            &counts.unverified_partitions,
        ),
        ("cache_bytes", "Bytes of remote records in the cache", &counts.cache_bytes),
        ("unready_partitions", "Replicas whose remote segments are unknown", &counts.unready_partitions),
    ] {
        text.gauge(&format!("ottla_remote_{name}"), help).value(gauge.get());
    }
    for (name, help, counter) in [
        ("resumed_partitions", "Leaders whose log was behind remote storage", &counts.resumed_partitions),
        ("repaired_segments", "Segments that a scrub has repaired", &counts.repaired_segments),
        ("cache_hits", "Remote reads from the cache", &counts.cache_hits),
        ("cache_misses", "Remote reads that needed a download", &counts.cache_misses),
        ("corrupt_objects", "Objects found missing or corrupt", &counts.corrupt),
        ("throttled_fetches", "Remote reads above the fetch quota", &counts.fetch_throttled),
    ] {
        text.counter(&format!("ottla_remote_{name}_total"), help).value(counter.get());
    }
}
