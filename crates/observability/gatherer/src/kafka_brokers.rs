//! Completes the input of the diagnosis for brokers that run Apache Kafka.
//!
//! The diagnosis relies on each broker's response to the private request OttlaReport, and takes a missing
//! report for a broker that does not answer. Kafka does not support that request, so this file builds reports
//! in its place. [`mark`] only keeps such brokers from looking dead. `ottla cluster status` also calls
//! [`add_kafka_brokers`], which derives their disks from standard admin requests, and likewise the states of
//! all topics (`layout`) if no Ottla broker has reported them.

use ottla_balancer_core::{Cluster, Dir, Topic};
use ottla_diagnosis::{Broker, ClusterSnapshot, Placement};
use ottla_report::{LogDirReport, Report, TopicState};

/// Gives an empty report to each broker that the metadata identifies as Apache Kafka, so that it counts as
/// running.
pub(crate) fn mark(snapshot: &mut ClusterSnapshot) {
    let Some(layout) = &snapshot.layout else { return };
    for broker in snapshot.brokers.iter_mut().filter(|broker| layout.kafka_brokers.contains(&broker.id)) {
        broker.is_kafka_only = true;
        snapshot.reports.entry(broker.id).or_default();
    }
}

/// Completes `snapshot` for Apache Kafka brokers, using the responses to standard admin requests.
pub fn add_kafka_brokers(snapshot: &mut ClusterSnapshot, cluster: &Cluster) {
    for broker in snapshot.brokers.iter_mut().filter(|broker| !broker.is_fenced) {
        // Only Ottla brokers report their view of the network.
        let is_ottla = snapshot.network.iter().any(|it| it.id == broker.id);
        if is_ottla || (snapshot.reports.contains_key(&broker.id) && !broker.is_kafka_only) {
            continue;
        }
        snapshot.reports.remove(&broker.id);
        if let Some(described) = cluster.broker(broker.id).filter(|described| described.running) {
            broker.is_kafka_only = true;
            let disks = described.dirs.iter().map(disk).collect();
            snapshot.reports.insert(broker.id, Report { disks, ..Report::default() });
        }
    }
    let brokers = &snapshot.brokers;
    snapshot.layout.get_or_insert_with(|| Report {
        states: cluster.topics.iter().map(|topic| state(cluster, brokers, topic)).collect(),
        replica_counts: cluster.loads().iter().map(|it| (it.broker, it.replicas, it.leaders)).collect(),
        has_throttle: cluster.has_own_throttle(),
        ..Report::default()
    });
}

fn disk(dir: &Dir) -> LogDirReport {
    LogDirReport {
        path: dir.path.clone(),
        space: Some((dir.total_bytes, dir.free_bytes)),
        is_offline: dir.offline,
        is_cordoned: dir.cordoned,
        ..LogDirReport::default()
    }
}

/// Finds the abnormal partitions of a topic, as an Ottla broker would for its report.
fn state(cluster: &Cluster, brokers: &[Broker], topic: &Topic) -> TopicState {
    let has_racks = brokers.windows(2).any(|pair| pair[0].rack != pair[1].rack);
    let mut state = TopicState { name: topic.name.to_string(), ..TopicState::default() };
    state.replicas = topic.partitions.first().map_or(0, |first| first.target().count());
    for partition in &topic.partitions {
        let registered = partition.target().filter_map(|id| brokers.iter().find(|it| it.id == id));
        let racks: Vec<_> = registered.map(|broker| broker.rack.as_deref()).collect();
        let replicas = || partition.replicas.iter();
        let placement = Placement {
            has_leader: cluster.is_running(partition.leader),
            replicas: replicas().filter(|it| it.in_sync || !partition.adding.contains(&it.broker)).count(),
            in_sync: replicas().filter(|it| it.in_sync && cluster.is_running(it.broker)).count(),
            is_moving: partition.is_reassigning(),
            racks: if has_racks { &racks } else { &[] },
        };
        state.add(partition.index, placement.conditions(&|| topic.min_in_sync));
    }
    state
}
