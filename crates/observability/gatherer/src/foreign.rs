//! Facts about brokers of Apache Kafka, which give no reports.

use ottla_balancer_core::{Cluster, Dir, Topic};
use ottla_diagnosis::{Facts, Placement};
use ottla_report::{Disk, Report, TopicState};

/// Fills the gaps in the facts from the answers to Kafka's admin requests.
pub fn add_foreign(facts: &mut Facts, cluster: &Cluster) {
    for broker in facts.brokers.iter_mut().filter(|broker| !broker.is_fenced) {
        // Only Ottla tells its view of the network.
        let is_own =
            facts.reports.contains_key(&broker.id) || facts.network.iter().any(|it| it.id == broker.id);
        if let Some(known) = cluster.broker(broker.id).filter(|known| known.running && !is_own) {
            broker.is_foreign = true;
            let disks = known.dirs.iter().map(disk).collect();
            facts.reports.insert(broker.id, Report { disks, ..Report::default() });
        }
    }
    facts.layout.get_or_insert_with(|| Report {
        states: cluster.topics.iter().map(|topic| state(cluster, topic)).collect(),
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

fn state(cluster: &Cluster, topic: &Topic) -> TopicState {
    let has_racks = cluster.brokers.windows(2).any(|pair| pair[0].rack != pair[1].rack);
    let mut state = TopicState { name: topic.name.to_string(), ..TopicState::default() };
    for partition in &topic.partitions {
        let racks: Vec<_> = partition.target().map(|id| cluster.broker(id)?.rack.as_deref()).collect();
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
