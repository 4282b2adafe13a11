//! Changes a topic's replication factor.
//!
//! The new factor is applied to a copy of the cluster snapshot: surplus replicas are removed, and missing
//! ones are placed on fictitious dead brokers. The planner then replaces these like any lost replica, which
//! takes racks and disks into account.

use std::collections::BTreeMap;

use ottla_types::NodeId;

use super::{
    model::{Model, Withheld},
    report, required,
};
use crate::{Broker, Cluster, FactorChange, Goals, Move, Partition, Plan, Problem, Reason, Replica, Topic};

/// Plans the moves that change a topic's replication factor. Partitions that are already moving are left to a
/// later plan, unless the lower factor allows their move to complete.
pub(super) fn plan(cluster: &Cluster, goals: &Goals, factor: &FactorChange, withheld: &Withheld) -> Plan {
    let before = cluster.loads();
    let mut unchanged = Plan { after: before.clone(), before, ..Plan::default() };
    let Some(topic_index) = cluster.topics.iter().position(|topic| topic.name == factor.topic) else {
        return unchanged;
    };
    let topic = &cluster.topics[topic_index];
    // A moving partition is resized only if its reassignment is blocked, and it already has enough healthy
    // replicas for the lower factor.
    let needs_resize = |one: &&Partition| match one.is_moving() {
        true => {
            cluster.is_blocked(one)
                && cluster.healthy_replicas(one) >= factor.replicas
                && one.target().count() > factor.replicas
        }
        false => one.replicas.len() != factor.replicas,
    };
    let changed =
        topic.partitions.iter().filter(needs_resize).filter(|one| !withheld.contains(&(topic.id, one.index)));
    let changed: BTreeMap<_, _> = changed.map(|one| (one.index, one)).collect();
    unchanged.problems.extend(obstacle(cluster, topic, factor, &changed));
    if !unchanged.problems.is_empty() {
        return unchanged;
    }
    let mut resized = cluster.clone();
    let mut counts = unchanged.before.iter().map(|load| (load.broker, load.replicas)).collect();
    for partition in
        resized.topics[topic_index].partitions.iter_mut().filter(|one| changed.contains_key(&one.index))
    {
        resize(cluster, partition, factor.replicas, &mut counts);
    }
    // Dead brokers are treated as leaving, because a reassignment that keeps one would never complete.
    let brokers = resized.topics[topic_index].partitions.iter().flat_map(Partition::brokers);
    let goals = Goals { leaving: brokers.filter(|id| !cluster.is_running(*id)).collect(), ..goals.clone() };
    let in_scope =
        |other_topic: &Topic, one: &Partition| other_topic.id == topic.id && changed.contains_key(&one.index);
    let mut model = Model::new(&resized, &goals, Some(&in_scope), withheld);
    required::evict(&mut model);
    let Plan { moves, problems, failed_dirs, mut after, .. } = report::report(&model, &resized);
    if !problems.is_empty() {
        return Plan { problems, ..unchanged };
    }
    let mut placed: BTreeMap<_, _> =
        moves.into_iter().filter(|one| one.topic_id == topic.id).map(|one| (one.index, one)).collect();
    // The model's moves start from the resized copy, so `from` is reset to the real replicas. A partition
    // that only loses replicas may have no move in the model.
    let moves = resized.topics[topic_index].partitions.iter().filter_map(|resized_partition| {
        let from = changed.get(&resized_partition.index)?.brokers().collect();
        let one = placed
            .remove(&resized_partition.index)
            .unwrap_or_else(|| Move::from_reassignment(topic, resized_partition));
        Some(Move { from, reason: Reason::Factor, ..one })
    });
    after.retain(|load| cluster.broker(load.broker).is_some());
    Plan { moves: moves.collect(), failed_dirs, after, ..unchanged }
}

/// Returns the reason why these partitions of a topic cannot get the factor.
fn obstacle(
    cluster: &Cluster,
    topic: &Topic,
    factor: &FactorChange,
    changed: &BTreeMap<i32, &Partition>,
) -> Option<Problem> {
    let minimum = topic.min_in_sync.max(1);
    let brokers = cluster.brokers.iter().filter(|broker| broker.running && !broker.is_cordoned()).count();
    let offline = changed.values().filter(|one| !cluster.is_running(one.leader)).count();
    let topic = topic.name.clone();
    if changed.is_empty() {
        None
    } else if factor.replicas < minimum {
        Some(Problem::BelowMinimum { factor: factor.clone(), minimum })
    } else if brokers < factor.replicas {
        Some(Problem::FactorTooHigh { factor: factor.replicas, brokers })
    } else {
        (offline > 0).then_some(Problem::Offline { partitions: offline, topic })
    }
}

/// Gives a partition `factor` replicas. `counts` holds the number of replicas on each broker, and is
/// decremented for each removed replica.
fn resize(cluster: &Cluster, partition: &mut Partition, factor: usize, counts: &mut BTreeMap<NodeId, usize>) {
    partition.adding.clear();
    partition.removing.clear();
    while partition.replicas.len() > factor {
        // The replica with the highest rank is removed, so in-sync replicas are removed last.
        let rank = |replica: &Replica| {
            let id = replica.broker;
            let is_cordoned = cluster.broker(id).is_some_and(Broker::is_cordoned);
            let in_rack =
                partition.brokers().filter(|other| cluster.rack(*other) == cluster.rack(id)).count();
            let health = (!replica.in_sync, !cluster.is_running(id), replica.dir.is_none());
            (health, is_cordoned, in_rack, id != partition.leader, counts.get(&id).copied())
        };
        let ranked = partition.replicas.iter().map(rank).zip(0..);
        let Some((_, at)) = ranked.max() else { break };
        counts.entry(partition.replicas.remove(at).broker).and_modify(|count| *count -= 1);
    }
    if partition.replica(partition.leader).is_none() {
        partition.leader = partition.replicas.iter().find(|it| it.in_sync).map_or(-1, |it| it.broker);
    }
    // The fictitious dead brokers have negative ids, which no real broker has.
    let missing = (NodeId::MIN..).take(factor - partition.replicas.len());
    partition.replicas.extend(missing.map(|broker| Replica { broker, ..Replica::default() }));
}
