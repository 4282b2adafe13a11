//! Deliveries to share groups: Kafka's `ShareGroupMetrics`, `SharePartitionMetrics` and `ShareSessionCache`,
//! and the backlog of each group.

use std::{sync::Arc, time::Duration};

use ottla_metrics::{Labels, Text};
use ottla_share_manager::{Deliveries, QueueStatus};
use tokio::{task::spawn_blocking, time::timeout};

use crate::Detail;

/// Timeout for the states of share partitions, which may need a disk. Afterwards, the page has none.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum bytes of a line about a partition, without its group and topic.
const LINE: usize = 120;

/// Returns the loaded share partitions, sorted by group, topic and partition.
pub(crate) async fn describe(deliveries: &Arc<Deliveries>) -> Vec<QueueStatus> {
    let deliveries = deliveries.clone();
    let reading = spawn_blocking(move || {
        let mut queues = deliveries.statuses();
        queues.sort_unstable_by(|one, other| order(one).cmp(&order(other)));
        // A topic that was created again can be loaded under both ids, and a page must not repeat a sample.
        queues.dedup_by(|one, other| order(one) == order(other));
        queues
    });
    timeout(TIMEOUT, reading).await.ok().and_then(Result::ok).unwrap_or_default()
}

fn order(queue: &QueueStatus) -> (&str, &str, i32) {
    (&queue.key.group, &queue.topic, queue.key.partition.partition)
}

/// Writes the values of the whole broker.
pub(crate) fn write_counts(text: &mut Text, deliveries: &Deliveries) {
    let counts = deliveries.counts();
    let name = "kafka_server_sharegroupmetrics_recordacknowledgements_total";
    let mut acknowledged = text.counter(name, "Records that share consumers have acknowledged");
    for (kind, counter) in [
        ("Accept", &counts.accepted),
        ("Release", &counts.released),
        ("Reject", &counts.rejected),
        ("Renew", &counts.renewed),
    ] {
        acknowledged.sample(&Labels::new(&[("ackType", &kind)]), counter.get());
    }
    for (name, help, counter) in [
        (
            "kafka_server_sharepartitionmetrics_acquisitionlocktimeout_total",
            "Records whose locks have expired",
            &counts.expired_locks,
        ),
        (
            "kafka_server_sharegroupmetrics_deadletterqueuerecordcount_count",
            "Records whose dead letters are written",
            &counts.dead_letters,
        ),
        (
            "kafka_server_sharegroupmetrics_deadletterqueuefailedproducerequests_total",
            "Failed attempts to write dead letters",
            &counts.failed_dead_letters,
        ),
        (
            "kafka_server_sharesessioncache_sharesessionevictions_total",
            "Share sessions that the broker has removed",
            &counts.session_evictions,
        ),
        ("ottla_share_acquired_records_total", "Deliveries of records to share consumers", &counts.acquired),
        (
            "ottla_share_failed_state_writes_total",
            "Failed writes to share coordinators",
            &counts.failed_writes,
        ),
    ] {
        text.counter(name, help).value(counter.get());
    }
    let sessions = deliveries.session_counts();
    text.gauge("kafka_server_sharesessioncache_sharesessionscount", "Share sessions")
        .value(sessions.sessions);
    text.gauge("kafka_server_sharesessioncache_sharepartitionscount", "Partitions of all share sessions")
        .value(sessions.partitions);
    for (kind, value) in ["avg", "max"].into_iter().zip(counts.load_times.average_and_maximum()) {
        let name = format!("ottla_share_partition_load_time_{kind}");
        text.gauge(&name, "Milliseconds to load a share partition from its coordinator").value(value);
    }
}

/// Writes the values of groups. `queues` come from [`describe`]. `max_bytes` limits the lines about
/// partitions.
pub(crate) fn write_queues(text: &mut Text, queues: &[QueueStatus], detail: Detail, max_bytes: usize) {
    let topics =
        || queues.chunk_by(|one, other| one.key.group == other.key.group && one.topic == other.topic);
    let mut sums = |name: &str, help: &str, value: fn(&QueueStatus) -> i64| {
        let mut family = text.gauge(name, help);
        for topic in topics() {
            family.sample(&labels(&topic[0]), topic.iter().map(value).fold(0, i64::saturating_add));
        }
    };
    sums("ottla_share_lag", "Records that a share group has not finished", |queue| queue.lag);
    sums("ottla_share_open_records", "Records that were delivered and are not finished", |queue| queue.open);
    sums("ottla_share_waiting_dead_letters", "Records whose dead letters are not written yet", |queue| {
        queue.waiting_for_dead_letter
    });
    let name = "ottla_share_oldest_open_record_age_seconds";
    let mut ages = text.gauge(name, "Age of the oldest record that a share group has not finished");
    for topic in topics() {
        let oldest_ms = topic.iter().map(|queue| queue.oldest_open_ms).fold(0, i64::max);
        ages.sample(&labels(&topic[0]), oldest_ms as f64 / 1000.0);
    }
    if detail >= Detail::Partition {
        let left = |room: &mut usize, queue| {
            *room = room.checked_sub(2 * (LINE + labels(queue).text_len()))?;
            Some(())
        };
        let shown = queues.iter().scan(max_bytes, left).count();
        let help = "Share partitions without metrics of their own, because of ottla.metrics.groups.max.bytes";
        text.gauge("ottla_metrics_omitted_share_partitions", help).value(queues.len() - shown);
        write_partitions(text, &queues[..shown]);
    }
}

fn write_partitions(text: &mut Text, queues: &[QueueStatus]) {
    let of_partition = |queue: &QueueStatus| labels(queue).with("partition", queue.key.partition.partition);
    let name = "kafka_server_sharepartitionmetrics_inflightmessagecount";
    let mut offsets = text.gauge(name, "Offsets from the start offset to the end of the delivered records");
    for queue in queues {
        offsets.sample(&of_partition(queue), queue.in_flight);
    }
    let name = "kafka_server_sharepartitionmetrics_inflightbatchcount";
    let mut ranges = text.gauge(name, "Ranges in which the leader tracks these offsets");
    for queue in queues {
        ranges.sample(&of_partition(queue), queue.in_flight_batches);
    }
}

fn labels(queue: &QueueStatus) -> Labels {
    Labels::new(&[("group", &queue.key.group), ("topic", &queue.topic)])
}
