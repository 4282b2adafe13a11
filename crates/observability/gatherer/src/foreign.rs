//! Collects diagnosis input for Apache Kafka brokers, which do not provide Ottla's reports.

use ottla_balancer_core::{Cluster, Dir, Topic};
use ottla_diagnosis::{Broker, Facts, Placement};
use ottla_report::{Disk, Report, TopicState};

/// Gives an empty report to each broker that the metadata identifies as Apache Kafka, so that it counts as
/// running.
pub(crate) fn mark(facts: &mut Facts) {
    let Some(layout) = &facts.layout else { return };
    for broker in facts.brokers.iter_mut().filter(|broker| layout.foreign.contains(&broker.id)) {
        broker.is_foreign = true;
        facts.reports.entry(broker.id).or_default();
    }
}

/// Completes `facts` for Apache Kafka brokers, using the responses to standard admin requests.
pub fn add_foreign(facts: &mut Facts, cluster: &Cluster) {
    for broker in facts.brokers.iter_mut().filter(|broker| !broker.is_fenced) {
        // Only Ottla brokers report their view of the network.
        let is_own = facts.network.iter().any(|it| it.id == broker.id);
        if is_own || (facts.reports.contains_key(&broker.id) && !broker.is_foreign) {
            continue;
        }
        facts.reports.remove(&broker.id);
        if let Some(known) = cluster.broker(broker.id).filter(|known| known.running) {
            broker.is_foreign = true;
            let disks = known.dirs.iter().map(disk).collect();
            facts.reports.insert(broker.id, Report { disks, ..Report::default() });
        }
    }
    let brokers = &facts.brokers;
    facts.layout.get_or_insert_with(|| Report {
        states: cluster.topics.iter().map(|topic| state(cluster, brokers, topic)).collect(),
        shares: cluster.loads().iter().map(|load| (load.broker, load.replicas, load.leaders)).collect(),
        has_throttle: cluster.has_own_throttle(),
        ..Report::default()
    });
}

fn disk(dir: &Dir) -> Disk {
    Disk {
        path: dir.path.clone(),
        space: Some((dir.total_bytes, dir.free_bytes)),
        is_offline: dir.offline,
        is_cordoned: dir.cordoned,
        ..Disk::default()
    }
}

fn state(cluster: &Cluster, brokers: &[Broker], topic: &Topic) -> TopicState {
    let has_racks = brokers.windows(2).any(|pair| pair[0].rack != pair[1].rack);
    let mut state = TopicState { name: topic.name.to_string(), ..TopicState::default() };
    for partition in &topic.partitions {
        let registered = partition.target().filter_map(|id| brokers.iter().find(|it| it.id == id));
        let racks: Vec<_> = registered.map(|broker| broker.rack.as_deref()).collect();
        let replicas = || partition.replicas.iter();
        let placement = Placement {
            has_leader: cluster.runs(partition.leader),
            replicas: replicas().filter(|it| it.in_sync || !partition.adding.contains(&it.broker)).count(),
            in_sync: replicas().filter(|it| it.in_sync && cluster.runs(it.broker)).count(),
            is_moving: partition.is_reassigned(),
            racks: if has_racks { &racks } else { &[] },
        };
        state.add(partition.index, placement.conditions(&|| topic.min_in_sync));
    }
    state
}
