//! Metrics of tiered storage: uploads, remote reads, deletions, and their lag.

use ottla_metrics::{Labels, MetricsWriter};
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

const GAUGES: [GaugeSpec; 8] = [
    (
        "kafka_server_brokertopicmetrics_remotecopylagbytes",
        "Bytes of sealed segments that await upload",
        |of| of.copy_lag.bytes,
    ),
    ("kafka_server_brokertopicmetrics_remotecopylagsegments", "Sealed segments that await upload", |of| {
        of.copy_lag.segments
    }),
    ("kafka_server_brokertopicmetrics_remotedeletelagbytes", "Remote bytes that must be deleted", |of| {
        of.delete_lag.bytes
    }),
    (
        "kafka_server_brokertopicmetrics_remotedeletelagsegments",
        "Remote segments that must be deleted",
        |of| of.delete_lag.segments,
    ),
    ("kafka_server_brokertopicmetrics_remotelogsizebytes", "Bytes of remote segments", |of| of.remote.bytes),
    ("kafka_server_brokertopicmetrics_remotelogmetadatacount", "Remote segments", |of| of.remote.segments),
    (
        "ottla_remote_oldest_pending_record_age_seconds",
        "Time for which the oldest record has been waiting for its upload",
        |of| of.uncopied_ms.unsigned_abs() / 1000,
    ),
    ("ottla_remote_upload_lag_seconds", "Time for which an upload has been continuously due", |of| {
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
        for (topic, counts) in &topics {
            family.sample(&Labels::new(&[("topic", topic)]), counts.all()[at].get());
        }
    }
    let topics = tiering.progress();
    let total = topics.values().copied().fold(Progress::default(), Progress::combined_with);
    let topics = if has_topics { topics } else { Default::default() };
    for (name, help, value) in GAUGES {
        let mut family = text.gauge(name, help);
        family.value(value(&total));
        for (topic, progress) in &topics {
            family.sample(&Labels::new(&[("topic", topic)]), value(progress));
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
    for (name, help, gauge) in [
        (queue, "Queued downloads", &counts.pending_reads),
        ("ottla_remote_deleted_topics", "Deleted topics in their grace period", &counts.deleted_topics),
        ("ottla_remote_orphaned_topics", "Missing or untiered topics with objects", &counts.orphaned_topics),
        (
            "ottla_remote_pending_leaders",
            "Pending leaders that have not compared their log with remote storage yet",
            &counts.pending_leaders,
        ),
        ("ottla_remote_missing_segments", "Needed segments that the bucket lacks", &counts.missing_segments),
        ("ottla_remote_running_reads", "Downloads in progress", &counts.running_reads),
        ("ottla_remote_not_owner", "1 if this cluster does not own the bucket", &counts.not_owner),
        (
            "ottla_remote_deletions_suspended",
            "1 if deletions are suspended because of a cloned disk or rolled-back metadata",
            &counts.deletions_suspended,
        ),
        (
            "ottla_remote_unverified_partitions",
            "Replicas that cannot verify their remote segments",
            &counts.unverified_partitions,
        ),
        ("ottla_remote_cache_bytes", "Bytes of remote records in the cache", &counts.cache_bytes),
        (
            "ottla_remote_unready_partitions",
            "Replicas whose remote segments are unknown",
            &counts.unready_partitions,
        ),
    ] {
        text.gauge(name, help).value(gauge.get());
    }
    for (name, help, counter) in [
        (
            "ottla_remote_resumed_partitions_total",
            "Leaders whose log was behind remote storage",
            &counts.resumed_partitions,
        ),
        (
            "ottla_remote_repaired_segments_total",
            "Segments that a scrub has repaired",
            &counts.repaired_segments,
        ),
        ("ottla_remote_cache_hits_total", "Remote reads from the cache", &counts.cache_hits),
        ("ottla_remote_cache_misses_total", "Remote reads that needed a download", &counts.cache_misses),
        ("ottla_remote_corrupt_objects_total", "Objects found missing or corrupt", &counts.corrupt),
        (
            "ottla_remote_throttled_fetches_total",
            "Remote reads above the fetch quota",
            &counts.fetch_throttled,
        ),
    ] {
        text.counter(name, help).value(counter.get());
    }
}
