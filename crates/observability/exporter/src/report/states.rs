//! Computes the health of all topics from this broker's metadata.

use std::{cell::LazyCell, collections::BTreeMap};

use ottla_balancer_core::{ThrottleRates, ThrottledReplicas};
use ottla_diagnosis::Placement;
use ottla_metadata::Image;
use ottla_replica_manager::{Replica, ReplicaManager};
use ottla_report::{Report, TopicState};

use crate::liveness::BrokerLiveness;

/// Adds the abnormal partitions of each topic, and each broker's numbers of replicas and leaders, to a
/// report.
pub(super) fn add(report: &mut Report, replicas: &ReplicaManager, liveness: &BrokerLiveness) {
    let image = replicas.image();
    let config = replicas.config();
    let all_racks = || image.brokers.values().map(|broker| &broker.rack);
    let has_racks = all_racks().min() != all_racks().max();
    let mut replica_counts = BTreeMap::<i32, (usize, usize)>::new();
    let mut racks = Vec::new();
    for topic in image.topics.iter() {
        let mut state = TopicState { name: topic.name.to_string(), ..TopicState::default() };
        let minimum = LazyCell::new(|| config.topic(image.configs.topic(&topic.name)).min_insync_replicas);
        state.replicas =
            topic.partition(0).map_or(0, |first| first.replicas.len() - first.removing_replicas.len());
        for (index, partition) in topic.iter() {
            racks.clear();
            if has_racks {
                let staying =
                    partition.replicas.iter().filter(|id| !partition.removing_replicas.contains(id));
                racks.extend(staying.filter_map(|id| image.broker(*id)).map(|broker| broker.rack.as_deref()));
            }
            let placement = Placement {
                has_leader: !liveness.is_offline(partition),
                replicas: partition.replicas.len() - partition.adding_replicas_catching_up().count(),
                in_sync: liveness.in_sync(partition),
                is_moving: !partition.adding_replicas.is_empty() || !partition.removing_replicas.is_empty(),
                racks: &racks,
            };
            state.add(index, placement.conditions(&|| *minimum));
            for id in &partition.replicas {
                let counts = replica_counts.entry(*id).or_default();
                *counts = (counts.0 + 1, counts.1 + usize::from(*id == partition.leader));
            }
        }
        report.states.push(state);
    }
    report.states.sort_by(|one, other| one.name.cmp(&other.name));
    report
        .replica_counts
        .extend(replica_counts.into_iter().map(|(id, (replicas, leaders))| (id, replicas, leaders)));
    report.kafka_brokers.extend(image.alive_brokers().filter(|it| !it.runs_ottla()).map(|it| it.id));
    report.has_throttle = has_throttle(&image);
}

/// True if a replication throttle that the balancer has set is still configured.
fn has_throttle(image: &Image) -> bool {
    let mut lists =
        image.configs.iter().flat_map(|(_, values)| ThrottledReplicas::KEYS.map(|key| values.get(key)));
    let running = image.alive_brokers().map(|broker| image.configs.broker(broker.id));
    let rates = running.flat_map(|values| ThrottleRates::KEYS.map(|key| values.get(key)));
    lists.any(|list| list.is_some_and(|list| ottla_balancer_core::is_own_list(list)))
        || rates.filter_map(|rate| rate?.parse().ok()).any(ottla_balancer_core::is_own_rate)
}

/// True if the replica's partition has too few in-sync replicas for its high watermark to advance.
pub(crate) fn is_below_minimum(image: &Image, replica: &Replica) -> bool {
    let partition = image.partition(&replica.name().topic, replica.name().partition);
    partition.is_some_and(|it| it.isr.len() < it.effective_min_isr(replica.settings().min_insync_replicas))
}
