//! Deliveries to share groups: Kafka's `ShareGroupMetrics`, `SharePartitionMetrics` and `ShareSessionCache`,
//! and the backlog of each group.

use std::{sync::Arc, time::Duration};

use ottla_metrics::{Labels, MetricsWriter};
use ottla_report::{BlockingKey, SharePartitionLimit, SharePartitionReport};
use ottla_share_core::delivery::{DeliveryDiagnostics, WindowLimit};
use ottla_share_manager::{Backlog, Deliveries, QueueProgress, QueueStatus};
use tokio::{task::spawn_blocking, time::timeout};

use crate::{Detail, coordinators::write_recent};

/// Timeout for reading the states of share partitions, which may need disk I/O. If it expires, the page omits
/// them.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum bytes of a per-partition metric line, excluding its group and topic labels.
const LINE: usize = 120;

/// Returns the share partitions that this broker leads, sorted by group, topic and partition.
/// `None` if a disk is too slow.
pub(crate) async fn describe(deliveries: &Arc<Deliveries>) -> Option<Vec<QueueStatus>> {
    let deliveries = deliveries.clone();
    let reading = spawn_blocking(move || {
        let mut statuses = deliveries.statuses();
        statuses.sort_unstable_by(|one, other| order(one).cmp(&order(other)));
        // A recreated topic can be loaded under both its old and its new id, but a metrics page must not
        // contain a sample twice.
        statuses.dedup_by(|one, other| order(one) == order(other));
        statuses
    });
    timeout(TIMEOUT, reading).await.ok().and_then(Result::ok)
}

fn order(status: &QueueStatus) -> (&str, &str, i32) {
    (&status.key.group, &status.topic, status.key.partition.partition)
}

/// Converts the status of a share partition to its form in a report.
pub(crate) fn to_report(status: QueueStatus) -> SharePartitionReport {
    let Backlog { progress, start, lag, oldest_ms, open_transaction_offset } = status.backlog;
    let QueueProgress { settings, stats, diagnostics, dead_letter_error, write_error, .. } = progress;
    SharePartitionReport {
        group: status.key.group.to_string(),
        topic: status.topic.to_string(),
        partition: status.key.partition.partition,
        lag,
        open: stats.delivered,
        retries: diagnostics.retries,
        waiting_for_dead_letter: stats.archiving,
        held: diagnostics.held,
        waiting_for_retry: stats.waiting,
        waiting_for_key: stats.blocked,
        blocking_key: diagnostics.key.map(|key| BlockingKey {
            offset: key.offset,
            waiting: key.waiting,
            has_failed: key.has_failed,
        }),
        start,
        oldest_ms,
        full: diagnostics.limit.map(|limit| match limit {
            WindowLimit::Span => SharePartitionLimit::Span,
            WindowLimit::Locks => SharePartitionLimit::Locks,
            WindowLimit::Waiting => SharePartitionLimit::Waiting,
            WindowLimit::Memory => SharePartitionLimit::Memory,
        }),
        open_transaction_offset,
        dead_letter_topic: settings.dead_letters.as_ref().map(|letters| letters.topic.to_string()),
        dead_letters: status.dead_letters,
        dead_letter_error,
        write_error: write_error.map(|code| code.to_string()),
        load_error: status.load_error.map(|code| code.to_string()),
        ..SharePartitionReport::default()
    }
}

/// Writes the broker-wide metrics.
pub(crate) fn write_counts(text: &mut MetricsWriter, deliveries: &Deliveries) {
    let counts = deliveries.counts();
    let acknowledged =
        [&counts.accepted, &counts.released, &counts.rejected, &counts.renewed].map(|it| it.get());
    let name = "kafka_server_sharegroupmetrics_recordacknowledgements_total";
    text.counter(name, "Records that share consumers have acknowledged")
        .by("ackType", ["Accept", "Release", "Reject", "Renew"].into_iter().zip(acknowledged));
    let name = "kafka_server_sharepartitionmetrics_acquisitionlocktimeout_total";
    text.counter(name, "Records whose locks have expired").value(counts.expired_locks.get());
    let name = "kafka_server_sharegroupmetrics_deadletterqueuerecordcount_count";
    text.counter(name, "Records whose dead letters are written").value(counts.dead_letters.get());
    let name = "kafka_server_sharegroupmetrics_deadletterqueuefailedproducerequests_total";
    text.counter(name, "Failed attempts to write dead letters").value(counts.failed_dead_letters.get());
    let name = "kafka_server_sharesessioncache_sharesessionevictions_total";
    text.counter(name, "Share sessions that the broker has removed").value(counts.session_evictions.get());
    for (name, help, counter) in [
        ("acquired_records", "Deliveries of records to share consumers", &counts.acquired),
        ("failed_loads", "Failed loads of share partitions", &counts.failed_loads),
        (
            "unpacked_batches",
            "Batches that were unpacked to send only some of their records",
            &counts.unpacked_batches,
        ),
        ("failed_state_writes", "Failed writes to share coordinators", &counts.failed_writes),
    ] {
        text.counter(&format!("ottla_share_{name}_total"), help).value(counter.get());
    }
    let sessions = deliveries.session_counts();
    text.gauge("kafka_server_sharesessioncache_sharesessionscount", "Share sessions")
        .value(sessions.sessions);
    text.gauge("kafka_server_sharesessioncache_sharepartitionscount", "Partitions of all share sessions")
        .value(sessions.partitions);
    let help = "Milliseconds to load a share partition from its coordinator";
    write_recent(text, "ottla_share_partition_load_time", help, &counts.load_times);
}

/// Writes the per-group metrics. `statuses` come from [`describe`], and `max_bytes` limits the total size of
/// the per-partition lines.
pub(crate) fn write_share_partitions(
    text: &mut MetricsWriter,
    statuses: &[QueueStatus],
    detail: Detail,
    max_bytes: usize,
) {
    write_topics(text, statuses);
    if detail >= Detail::Partition {
        let left = |bytes_left: &mut usize, status| {
            *bytes_left = bytes_left.checked_sub(2 * (LINE + labels(status).text_len()))?;
            Some(())
        };
        let shown = statuses.iter().scan(max_bytes, left).count();
        let help = "Share partitions without metrics of their own, because of ottla.metrics.groups.max.bytes";
        text.gauge("ottla_metrics_omitted_share_partitions", help).value(statuses.len() - shown);
        write_partitions(text, &statuses[..shown]);
    }
}

/// Writes one sample per group and topic for each metric, aggregated over the share partitions in `statuses`.
fn write_topics(text: &mut MetricsWriter, statuses: &[QueueStatus]) {
    let all = || statuses.chunk_by(|one, other| one.key.group == other.key.group && one.topic == other.topic);
    let name = "ottla_share_stalled_partitions";
    text.gauge(name, "Share partitions that cannot load, or have too many waiting records")
        .samples(all().map(|topic| (labels(&topic[0]), topic.iter().filter(|it| is_stalled(it)).count())));
    text.counter("ottla_share_dead_letters_total", "Written dead letters of a share group")
        .samples(all().map(|topic| (labels(&topic[0]), topic[0].dead_letters_of_topic)));
    // Topics with a partition that failed to load are omitted, so that an unknown backlog does not look like
    // a small one.
    let loaded = || all().filter(|topic| topic.iter().all(|status| status.load_error.is_none()));
    let mut sums = |name: &str, help: &str, value: fn(&Backlog) -> i64| {
        let sum =
            |topic: &[QueueStatus]| topic.iter().map(|it| value(&it.backlog)).fold(0, i64::saturating_add);
        text.gauge(name, help).samples(loaded().map(|topic| (labels(&topic[0]), sum(topic))));
    };
    sums("ottla_share_lag", "Records that a share group has not finished", |it| it.lag);
    sums("ottla_share_open_records", "Records that were delivered and are not finished", |it| {
        it.progress.stats.delivered
    });
    sums("ottla_share_waiting_retries", "Records in retry backoff", |it| it.progress.stats.waiting);
    sums("ottla_share_blocked_records", "Records that wait for their key", |it| it.progress.stats.blocked);
    sums("ottla_share_waiting_dead_letters", "Records whose dead letters are not written yet", |it| {
        it.progress.stats.archiving
    });
    let name = "ottla_share_oldest_open_record_age_seconds";
    let oldest_ms = |topic: &[QueueStatus]| topic.iter().map(|it| it.backlog.oldest_ms).fold(0, i64::max);
    text.gauge(name, "Age of the oldest record that a share group has not finished")
        .samples(loaded().map(|topic| (labels(&topic[0]), oldest_ms(topic) as f64 / 1000.0)));
}

/// True if no consumer holds records or can acquire any. Reaching a limit is not sufficient, because a busy
/// share partition with few keys also reaches the limits.
fn is_stalled(status: &QueueStatus) -> bool {
    let DeliveryDiagnostics { limit, held, .. } = status.backlog.progress.diagnostics;
    status.load_error.is_some()
        || (held == 0 && matches!(limit, Some(WindowLimit::Waiting | WindowLimit::Memory)))
}

fn write_partitions(text: &mut MetricsWriter, statuses: &[QueueStatus]) {
    let of_partition = |it: &QueueStatus| labels(it).with("partition", it.key.partition.partition);
    let all = || statuses.iter().map(|it| (of_partition(it), it.backlog.progress.stats));
    let name = "kafka_server_sharepartitionmetrics_inflightmessagecount";
    text.gauge(name, "Offsets from the start offset to the end of the delivered records")
        .samples(all().map(|(labels, stats)| (labels, stats.end - stats.start)));
    let name = "kafka_server_sharepartitionmetrics_inflightbatchcount";
    text.gauge(name, "Ranges in which the leader tracks these offsets")
        .samples(all().map(|(labels, stats)| (labels, stats.ranges)));
}

fn labels(status: &QueueStatus) -> Labels {
    Labels::new(&[("group", &status.key.group), ("topic", &status.topic)])
}
