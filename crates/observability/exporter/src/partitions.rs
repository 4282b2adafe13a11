//! Metrics of the partitions on this broker: Kafka's `ReplicaManager`, `LogManager`, `Partition` and `Log`,
//! and the partition metrics of kafka_exporter.

use std::sync::Arc;

use ottla_metadata::{Image, Partition};
use ottla_metrics::{Labels, Metrics, MetricsWriter};
use ottla_replica_manager::{PartitionView, Replica, ReplicaManager};
use ottla_types::{NO_LEADER, NodeId};

use crate::{Detail, liveness::BrokerLiveness};

/// A snapshot of a replica on this broker.
struct ReplicaSnapshot {
    labels: Labels,
    node: NodeId,
    /// The partition as the metadata describes it.
    assigned: Arc<Partition>,
    /// Number of in-sync replicas on running brokers.
    in_sync: usize,
    view: PartitionView,
    size: u64,
    segments: usize,
    min_isr: usize,
    has_lost_records: bool,
}

/// Name of a metric, its help, and its value.
type Gauge<T> = (&'static str, &'static str, fn(&T) -> i64);

/// Metrics of every replica.
const OF_REPLICAS: [Gauge<ReplicaSnapshot>; 10] = [
    ("kafka_log_log_size", "Bytes of all segments", |held| held.size as i64),
    ("kafka_log_log_numlogsegments", "Number of segments", |held| held.segments as i64),
    ("kafka_log_log_logstartoffset", "First offset of the log", |held| held.view.log_start),
    ("kafka_log_log_logendoffset", "Offset of the next record", |held| held.view.log_end),
    ("kafka_cluster_partition_replicascount", "Replicas, on the leader", |held| {
        held.on_leader(held.replicas() as i64)
    }),
    ("kafka_cluster_partition_insyncreplicascount", "In-sync replicas, on the leader", |held| {
        held.on_leader(held.in_sync as i64)
    }),
    ("kafka_cluster_partition_underreplicated", "1 if a replica is not in sync, on the leader", |held| {
        held.is_under_replicated().into()
    }),
    ("kafka_cluster_partition_underminisr", "1 if below min.insync.replicas, on the leader", |held| {
        held.is_under_min_isr().into()
    }),
    ("kafka_cluster_partition_atminisr", "1 if exactly at min.insync.replicas, on the leader", |held| {
        held.is_at_min_isr().into()
    }),
    ("kafka_cluster_partition_laststableoffsetlag", "Records above the last stable offset", |held| {
        held.view.high_watermark - held.view.last_stable_offset
    }),
];

/// Metrics of kafka_exporter. Only the leader exports them, so that sums over all brokers are correct.
const OF_LEADERS: [Gauge<ReplicaSnapshot>; 6] = [
    ("kafka_topic_partition_current_offset", "High watermark", |held| held.view.high_watermark),
    ("kafka_topic_partition_oldest_offset", "First offset", |held| held.view.log_start),
    ("kafka_topic_partition_leader_is_preferred", "1 if the preferred replica leads", |held| {
        (held.assigned.preferred_replica() == held.node).into()
    }),
    ("kafka_topic_partition_replicas", "Number of replicas", |held| held.assigned.replicas.len() as i64),
    ("kafka_topic_partition_in_sync_replica", "Number of in-sync replicas", |held| held.in_sync as i64),
    ("kafka_topic_partition_under_replicated_partition", "1 if a replica is not in sync", |held| {
        (held.in_sync < held.assigned.replicas.len()).into()
    }),
];

/// Metrics of the whole broker: sums over its replicas.
const OF_BROKER: [Gauge<ReplicaSnapshot>; 5] = [
    ("leadercount", "Partitions that this broker leads", |held| held.on_leader(1)),
    ("underreplicatedpartitions", "Leader partitions with an out-of-sync replica", |held| {
        held.is_under_replicated().into()
    }),
    ("underminisrpartitioncount", "Leader partitions below min.insync.replicas", |held| {
        held.is_under_min_isr().into()
    }),
    ("atminisrpartitioncount", "Leader partitions exactly at min.insync.replicas", |held| {
        held.is_at_min_isr().into()
    }),
    ("reassigningpartitions", "Leader partitions that are being reassigned", |held| {
        let Partition { adding_replicas, removing_replicas, .. } = &*held.assigned;
        held.on_leader((!adding_replicas.is_empty() || !removing_replicas.is_empty()).into())
    }),
];

impl ReplicaSnapshot {
    fn new(replica: &Replica, assigned: &Arc<Partition>, node: NodeId, liveness: &BrokerLiveness) -> Self {
        let name = replica.name();
        Self {
            labels: Labels::new(&[("topic", &name.topic), ("partition", &name.partition)]),
            node,
            assigned: assigned.clone(),
            in_sync: liveness.in_sync(assigned),
            view: replica.view(),
            size: replica.size(),
            segments: replica.segment_count(),
            min_isr: replica.settings().min_insync_replicas,
            has_lost_records: replica.has_lost_records(),
        }
    }

    fn on_leader(&self, value: i64) -> i64 {
        if self.view.is_leader { value } else { 0 }
    }

    /// Returns the number of replicas, without those that a reassignment adds.
    fn replicas(&self) -> usize {
        self.assigned.replicas.len() - self.assigned.adding_replicas.len()
    }

    fn is_under_replicated(&self) -> bool {
        self.view.is_leader && self.in_sync < self.replicas()
    }

    fn is_under_min_isr(&self) -> bool {
        self.view.is_leader && self.in_sync < self.assigned.effective_min_isr(self.min_isr)
    }

    fn is_at_min_isr(&self) -> bool {
        self.view.is_leader && self.in_sync == self.assigned.effective_min_isr(self.min_isr)
    }
}

/// Writes the broker-wide metrics of replicas, and the per-topic and per-partition ones that `detail` allows.
pub(crate) fn write(
    text: &mut MetricsWriter,
    replicas: &ReplicaManager,
    metrics: &Metrics,
    liveness: &BrokerLiveness,
    detail: Detail,
) {
    let image = replicas.image();
    let node = replicas.node();
    let mut snapshot = Vec::new();
    let mut assigned_here = 0_usize;
    for topic in image.topics.iter() {
        let hosted = replicas.topic_by_id(topic.id);
        for (index, assigned) in topic.iter().filter(|(_, assigned)| assigned.is_replica(node)) {
            assigned_here += 1;
            let replica = hosted.as_ref().and_then(|hosted| hosted.partition(index));
            let online = replica.filter(|replica| !replica.is_offline());
            snapshot.extend(online.map(|replica| ReplicaSnapshot::new(replica, assigned, node, liveness)));
        }
    }
    let mut gauge = |name: &str, help: &str, value: i64| {
        text.gauge(&format!("kafka_server_replicamanager_{name}"), help).value(value);
    };
    for (name, help, value) in OF_BROKER {
        gauge(name, help, snapshot.iter().map(value).sum());
    }
    gauge("partitioncount", "Replicas on this broker", assigned_here as i64);
    let offline = assigned_here - snapshot.len();
    gauge("offlinereplicacount", "Replicas in failed log directories", offline as i64);
    for (name, help, counter) in [
        ("isrshrinks", "Times that an ISR has shrunk", &metrics.isr_shrinks),
        ("isrexpands", "Times that an ISR has expanded", &metrics.isr_expands),
    ] {
        text.counter(&format!("kafka_server_replicamanager_{name}_total"), help).value(counter.get());
    }
    text.gauge("kafka_server_replicafetchermanager_maxlag", "Largest lag of a follower here, in records")
        .sample(&Labels::new(&[("clientId", &"Replica")]), replicas.max_lag());
    text.gauge("kafka_log_logmanager_offlinelogdirectorycount", "Log directories that have failed")
        .value(replicas.failed_dirs());
    text.gauge("ottla_replicas_with_lost_records", "Replicas that lack records which they had on disk")
        .value(snapshot.iter().filter(|snapshot| snapshot.has_lost_records).count());
    text.counter("ottla_replica_losses_total", "Replicas that were found with lost records")
        .value(replicas.losses());
    text.gauge("ottla_replicas_size_bytes", "Bytes of the segments of all replicas")
        .value(snapshot.iter().map(|snapshot| snapshot.size).sum::<u64>());
    write_leaders(text, &image, node, liveness, detail);
    if detail >= Detail::Partition {
        write_each(text, OF_REPLICAS, snapshot.iter());
        write_each(text, OF_LEADERS, snapshot.iter().filter(|snapshot| snapshot.view.is_leader));
    }
}

/// Writes the metrics that also cover offline partitions. Each leader exports its own partitions, and the
/// running broker with the lowest id exports the offline ones. An isolated broker sees only itself and
/// therefore exports -1 as the leader of all other brokers' partitions, so queries must take the maximum for
/// each partition.
fn write_leaders(
    text: &mut MetricsWriter,
    image: &Image,
    node: NodeId,
    liveness: &BrokerLiveness,
    detail: Detail,
) {
    let partitions = image.topics.iter().flat_map(|topic| topic.partitions.iter());
    text.gauge("ottla_offline_partitions", "Partitions of the cluster without a running leader")
        .value(partitions.filter(|partition| liveness.is_offline(partition)).count());
    if detail < Detail::Topic {
        return;
    }
    let shows_offline = liveness.brokers(image).into_iter().min().is_none_or(|lowest| lowest == node);
    let shown_leader = |partition: &Partition| match liveness.is_offline(partition) {
        true => shows_offline.then_some(NO_LEADER),
        false => (partition.leader == node).then_some(node),
    };
    let shown = image.topics.iter().filter(|it| it.partition(0).is_some_and(|it| shown_leader(it).is_some()));
    text.gauge("kafka_topic_partitions", "Partitions of a topic")
        .by("topic", shown.map(|topic| (&topic.name, topic.partition_count())));
    if detail < Detail::Partition {
        return;
    }
    let mut leaders = text.gauge("kafka_topic_partition_leader", "Node id of the leader, or -1 if offline");
    for topic in image.topics.iter() {
        for (index, partition) in topic.iter() {
            if let Some(leader) = shown_leader(partition) {
                leaders.sample(&Labels::new(&[("topic", &topic.name), ("partition", &index)]), leader);
            }
        }
    }
}

fn write_each<'a>(
    text: &mut MetricsWriter,
    gauges: impl IntoIterator<Item = Gauge<ReplicaSnapshot>>,
    snapshot: impl Iterator<Item = &'a ReplicaSnapshot> + Clone,
) {
    for (name, help, value) in gauges {
        text.gauge(name, help).samples(snapshot.clone().map(|replica| (&replica.labels, value(replica))));
    }
}
